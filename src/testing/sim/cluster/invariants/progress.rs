//! Once the faults are over and an operator, if the run has one, has done its work, the cluster recovers: it
//! elects leaders, repairs damage, finishes its moves and returns to its preferred leaders, and all replicas
//! become equal.

use super::super::log_files::{self, StoredBatch};
use super::super::world::World;
use super::{PartitionInvariants, compaction, configs, directories, exactly_once, registration};
use crate::isolation::note;
use kavka_api::cluster::troubles;
use kavka_concepts::node_report::{StoreRequest, TroubleKind};
use kavka_io::disk::Disk;
use kavka_log::FetchIsolation;

pub fn is_fully_replicated(world: &World) -> bool {
    let image = world.metadata();
    let mut partitions = image.topics.partitions();
    partitions.all(|(_, _, partition)| {
        partition.has_leader()
            && partition.isr.len() == partition.replicas.len()
            && !partition.is_reassigning()
    })
}

pub fn await_recovery(world: &mut World) {
    let runs = |world: &World| {
        let mut nodes = world.machines.values().map(|machine| machine.node.as_ref());
        nodes.all(|node| node.is_some_and(|node| node.stopping_since_ms.is_none()))
    };
    world.run_until("all nodes run", runs);
    world.run_until("all brokers are unfenced", World::are_all_unfenced);
    world.run_until("all replicas are in sync", is_fully_replicated);
}

/// The clients must have ended.
pub fn await_equal_replicas(world: &mut World) {
    let step_ms = 100;
    world.run_until_none("the log directories are tidy", step_ms, directories::disorder);
    world.run_until_none("each log has its topic's configs", step_ms, configs::outdated_log);
    let names = Vec::from_iter(world.invariants.borrow().partitions.keys().cloned());
    for name in names {
        let is_settled = |world: &World| has_settled(world, &world.invariants.borrow().partitions[&name]);
        world.run_until(&format!("{name} has settled"), is_settled);
        check_final_logs(world, &world.invariants.borrow().partitions[&name]);
    }
}

/// Describes a replica of this broker whose files differ from the committed batches, or lack one.
pub fn unsound_segment(world: &World, id: i32) -> Option<String> {
    let (invariants, disk) = (world.invariants.borrow(), &world.machines[&id].disk);
    invariants.partitions.iter().find_map(|(name, partition)| {
        let Some(log) = partition.log(id) else {
            return Some(format!("{name} is not loaded"));
        };
        let (committed, start) = (&partition.committed, log.log_start_offset());
        if partition.configs.was_compacted && !log_files::has_only_whole_batches(disk, &log.dir()) {
            return Some(format!("{name} has bytes that are no batch"));
        }
        let mut batches = log_files::batches_of(partition.segments_on(disk));
        batches.retain(|batch| (start..committed.end_offset).contains(&batch.header.last_offset()));
        let wrong = batches
            .iter()
            .find(|batch| !batch.is_intact() || !committed.contains(batch));
        let all = committed.batches.values().map(|it| &it.batch);
        let mut expected = all.filter(|batch| batch.header.last_offset() >= start);
        // Damage below the log start needs no repair, but it ends the walk through its file. The node is
        // asked only for a batch that is whole in a file, so that this judge finds no damage to repair.
        let lies_behind_damage = |batch: &StoredBatch| {
            let files = partition.segments_on(disk).into_iter();
            let mut files = files.filter_map(|segment| disk.read(&segment.path).ok());
            let read = || log.read_bytes(batch.header.last_offset(), 1, FetchIsolation::LogEnd, true);
            files.any(|file| file.windows(batch.bytes.len()).any(|it| it == batch.bytes))
                && read().is_ok_and(|served| served == batch.bytes)
        };
        let missing = expected.find(|batch| {
            !partition.configs.was_compacted && !batches.contains(batch) && !lies_behind_damage(batch)
        });
        Some(format!(
            "{name} is damaged at {}",
            wrong.or(missing)?.header.base_offset
        ))
    })
}

/// Describes a trouble that a node still reports, if it is of a kind that must be over after the recovery.
pub fn outdated_trouble(world: &World) -> Option<String> {
    reported_trouble(world, |kind| match kind {
        // A failed read is remembered for longer than a run waits.
        TroubleKind::StoreFails { request, .. } => *request != StoreRequest::Read,
        TroubleKind::NoQuorum { .. }
        | TroubleKind::DiskFull { .. }
        | TroubleKind::DiskStalled { .. }
        | TroubleKind::DiskFailed { .. }
        | TroubleKind::StoreLags { .. }
        | TroubleKind::ListenerMissing { .. }
        | TroubleKind::SharedAddress { .. }
        | TroubleKind::MisdatedRecords { .. }
        | TroubleKind::InternalTopicDeleted { .. }
        | TroubleKind::LeaderOutOfReach { .. }
        | TroubleKind::SlowFollower { .. }
        | TroubleKind::Move { .. } => true,
        _ => false,
    })
}

pub fn reported_trouble(world: &World, is_wanted: impl Fn(&TroubleKind) -> bool) -> Option<String> {
    world.machines.iter().find_map(|(id, machine)| {
        let node = machine.node.as_ref()?;
        let services = node.services()?;
        let report = node
            .process
            .inspect(|| troubles::known_at_once(services).into_report(*id));
        let trouble = report.troubles.iter().find(|trouble| is_wanted(&trouble.kind))?;
        Some(format!("node {id} reports {trouble:?}"))
    })
}

fn has_settled(world: &World, partition: &PartitionInvariants) -> bool {
    let (image, end_offset) = (world.metadata(), partition.committed.end_offset);
    let registration = registration(&image, &partition.name).unwrap();
    // A replica's log ends at the committed end, and any other broker has no log.
    let is_as_assigned = |id: &i32| {
        let is_replica = registration.replicas.contains(id);
        match partition.log(*id) {
            Some(log) => {
                is_replica && log.high_watermark() == end_offset && log.log_end_offset() == end_offset
            }
            None => !is_replica,
        }
    };
    let is_repaired = |id: &i32| {
        let batches = log_files::batches_of(partition.segments_on(&world.machines[id].disk));
        let start_offset = partition.log(*id).map_or(i64::MAX, |log| log.log_start_offset());
        // Damage may lie in a batch's last offset, but not in its first, so the next batch says where it
        // ends.
        let ends = batches.iter().skip(1).map(|next| next.header.base_offset);
        let mut kept = batches.iter().zip(ends.chain([i64::MAX]));
        kept.all(|(batch, end_offset)| end_offset <= start_offset || batch.is_intact())
    };
    registration.has_preferred_leader()
        && world.setup.brokers.iter().all(is_as_assigned)
        && partition.damaged.iter().all(is_repaired)
}

/// Compares each replica, with its remote segments, to the records that the simulation saw committed. If the
/// run has allowed a loss of records, the checks that such a loss would break are left out.
fn check_final_logs(world: &World, partition: &PartitionInvariants) {
    let (name, committed) = (&partition.name, &partition.committed);
    for (id, replica) in &partition.replicas {
        let log = replica.partition.log();
        let process = &world.machines[id].node.as_ref().unwrap().process;
        let batches = process.inspect(|| partition.read_both_tiers(&log, 0));
        if !partition.configs.was_compacted {
            committed.check_final_log(*id, partition.deleted_below, &batches);
        } else if !world.setup.has_unclean_elections {
            compaction::check_final_log(*id, name, committed, partition.deleted_below, &batches);
        }
    }
    if !committed.has_lost {
        exactly_once::check(name, committed, partition.deleted_below);
    }
    let bytes = committed.batches.values().map(|committed| &committed.batch.bytes);
    let checksum = bytes.fold(0, |sum, bytes| crc32c::crc32c_append(sum, bytes));
    note(format_args!(
        "{name} ends at {} with checksum {checksum:08x}",
        committed.end_offset
    ));
}
