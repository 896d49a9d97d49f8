//! A disk that lies: the faults of one file or of the whole metadata folder, and a random run with them.
//!
//! Only one node is damaged at a time. The next fault waits until that node has restarted and may vote again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use super::faults::{any_node, inject_fault, restart_within, start_quorum};
use super::invariants::progress;
use super::quorum::{QuorumShape, SimQuorum};
use super::replica::SimReplica;
use crate::kinds::{Kind, kinds};
use kavka_io::disk::{Disk, OpenMode};
use kavka_raft::PlantedBug;
use kavka_record::Batches;

const ACTIONS: usize = 80;
const BLOCK_BYTES: usize = 128;

kinds! {
    pub enum Damage {
        EmptyDisk,
        Removal,
        Cut,
        ZeroedBlock,
        ForeignBlock,
        ReadError,
        /// The bit is in a batch's offset or epoch, which no CRC covers.
        FlippedUnguardedBit,
        FlippedBit,
    }
}

pub fn files_of(replica: &SimReplica, suffix: &str) -> Vec<PathBuf> {
    let names = replica.disk.list(&SimReplica::metadata_dir()).unwrap();
    let mut paths: Vec<_> = names
        .into_iter()
        .filter(|(name, _)| name.to_string_lossy().ends_with(suffix))
        .map(|(name, _)| SimReplica::metadata_dir().join(name))
        .collect();
    paths.sort();
    paths
}

/// Where the sound batches of a file begin.
pub fn batch_positions(replica: &SimReplica, path: &Path) -> Vec<usize> {
    let (content, mut end) = (replica.disk.read(path).unwrap(), 0);
    let sizes = Batches::new(&content).map_while(|batch| Some(batch.ok()?.0.size_in_bytes()));
    let start_of = |size| {
        end += size;
        end - size
    };
    sizes.map(start_of).collect()
}

/// Returns what was done and where, if there was something to damage.
fn damage_a_file(replica: &SimReplica, random: &mut Rng) -> Option<(Damage, String)> {
    let suffix = [
        "",
        ".log",
        ".log",
        ".checkpoint",
        "quorum-state",
        "epoch-checkpoint",
    ][random.usize(..6)];
    let path = random.choice(files_of(replica, suffix))?;
    let disk = &replica.disk;
    let length = disk.read(&path).unwrap().len();
    let batch = random.choice(batch_positions(replica, &path));
    let (kind, position) = (random.u32(..9), random.usize(..length.max(1)));
    let file = disk.open(&path, OpenMode::ReadWrite).unwrap();
    let overwrite = |mut block: Vec<u8>| {
        block.resize(BLOCK_BYTES.min(length - position), 0);
        file.write_all_at(&block, position as u64)
    };
    let (damage, done) = match (kind, batch) {
        (0, _) => (Damage::Removal, disk.remove_file(&path)),
        _ if length == 0 => return None,
        (1, _) => (Damage::Cut, file.set_len(batch.unwrap_or(position) as u64)),
        (2, _) => (Damage::ZeroedBlock, overwrite(Vec::new())),
        (3, _) => {
            let other = random.choice(files_of(replica, "")).unwrap();
            (Damage::ForeignBlock, overwrite(disk.read(&other).unwrap()))
        }
        (8, _) => (
            Damage::ReadError,
            disk.make_unreadable(&path, position..position + BLOCK_BYTES),
        ),
        // These are the last bytes of a batch's offset and of its epoch.
        (4..=6, Some(batch)) => {
            let byte = batch + if kind == 4 { 7 } else { 15 };
            let bit = 8 * byte as u64 + random.u64(..3);
            (Damage::FlippedUnguardedBit, disk.flip_bit(&path, bit))
        }
        _ => {
            let bit = 8 * position as u64 + random.u64(..3);
            (Damage::FlippedBit, disk.flip_bit(&path, bit))
        }
    };
    done.unwrap();
    Some((damage, format!("{} at {position} or {batch:?}", path.display())))
}

/// The node keeps its directory id, and may keep the bootstrap checkpoint, as if it were formatted as before.
pub fn empty_disk(quorum: &mut SimQuorum, id: i32) {
    quorum.kill(id);
    quorum.invariants.forget_log(id);
    let keeps_checkpoint = quorum.random.bool();
    let replica = quorum.replica(id);
    replica.was_damaged = true;
    for path in files_of(replica, "") {
        if !keeps_checkpoint || !path.ends_with("00000000000000000000-0000000000.checkpoint") {
            replica.disk.remove_file(&path).unwrap();
        }
    }
    replica.disk.write_back();
    replica.disk.sync_dir(&SimReplica::metadata_dir()).unwrap();
}

fn strike(quorum: &mut SimQuorum, id: i32) {
    let mut random = quorum.random.fork();
    if random.u32(..5) == 0 {
        quorum.trace(format_args!("node {id} loses its disk"));
        empty_disk(quorum, id);
        quorum.struck.insert(Damage::EmptyDisk.name());
        return restart_within(quorum, id, 600);
    }
    let is_stopped = random.bool();
    if is_stopped {
        quorum.kill(id);
        restart_within(quorum, id, 600);
    }
    quorum.invariants.forget_log(id);
    let replica = quorum.replica(id);
    replica.disk.heal();
    (replica.was_damaged, replica.is_disk_doomed) = (true, !is_stopped);
    let damaged = damage_a_file(replica, &mut random);
    // Otherwise a power loss would be a second fault of the same files.
    replica.disk.write_back();
    replica.disk.sync_dir(&SimReplica::metadata_dir()).unwrap();
    if let Some((damage, place)) = damaged {
        quorum.trace(format_args!("the disk of node {id} has {damage:?} in {place}"));
        quorum.struck.insert(damage.name());
    }
}

/// Returns the names of the kinds of faults that have struck.
pub fn run(seed: u64, planted_bug: Option<PlantedBug>) -> BTreeSet<String> {
    let mut random = Rng::with_seed(seed);
    let shape = QuorumShape {
        voters: [3, 3, 3, 5][random.usize(..4)],
        spare_controllers: 0,
        is_static: random.bool(),
    };
    let quorum = &mut start_quorum(&mut random, shape, planted_bug);
    let (mut last_victim, mut is_founded) = (None, false);
    for _ in 0..ACTIONS {
        quorum.run_for(random.i64(0..200));
        let has_records = |id| quorum.process(id).is_some_and(|it| it.applied.end.offset > 0);
        // A voter that has never had a record cannot be told from one that has lost its disk.
        is_founded |= quorum.ids().into_iter().all(has_records);
        let is_whole = is_founded && !quorum.replicas.values().any(SimReplica::is_on_probation);
        let id = match quorum.leader() {
            Some(leader) if random.bool() => leader,
            _ => any_node(quorum),
        };
        let is_recovered = |quorum: &SimQuorum, id| {
            quorum
                .process(id)
                .is_some_and(|it| it.client.high_watermark().is_some())
        };
        match (random.u32(..20), last_victim) {
            (0..=3, Some((victim, incarnation))) if quorum.replicas[&victim].incarnation == incarnation => {
                quorum.kill(victim);
                restart_within(quorum, victim, 300);
            }
            (0..=5, _) if is_whole && is_recovered(quorum, id) => {
                let has_restarted = |(victim, before)| quorum.replicas[&victim].incarnation > before;
                if last_victim.is_none_or(has_restarted) {
                    last_victim = Some((id, quorum.replicas[&id].incarnation));
                    strike(quorum, id);
                }
            }
            (6..=8, _) => inject_fault(quorum),
            (9..=10, _) => quorum.replica(id).take_snapshot(),
            (11..=13, _) => quorum.network.mend_cuts(),
            _ => drop(quorum.append(id)),
        }
    }
    progress::heal_and_check(quorum);
    let is_whole = |quorum: &SimQuorum| !quorum.replicas.values().any(SimReplica::is_on_probation);
    assert!(quorum.reaches(3000, is_whole), "a probation does not end");
    std::mem::take(&mut quorum.struck)
}
