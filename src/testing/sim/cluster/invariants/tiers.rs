//! What a replica has deleted from its disk is in the bucket, and the log start offset rises only as far as
//! a client or the retention asks. Switching tiering off gives up only what no replica has on its disk. In
//! the end the bucket holds the live segments of tiered topics and nothing else.

use std::collections::BTreeMap;
use std::ops::Range;

use super::super::log_files::StoredBatch;
use super::super::process::WALL_CLOCK_START_MS;
use super::super::setup::TIERED_RETENTION_BYTES;
use super::super::workloads::producers::PLAIN;
use super::super::world::World;
use super::{Invariants, PartitionInvariants};
use crate::isolation::now_ms;
use kavka_concepts::ids::uuid_text;
use kavka_log::UnifiedLog;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_record::records_of;
use kavka_remote::SegmentState;
use kavka_remote::catalog::Catalog;
use kavka_remote::events::Event;

/// The check of the retention allows for this error. A broker also counts the records that are not committed
/// yet, and estimates the size of a part of a segment from its offsets.
const RETENTION_SLACK_BYTES: usize = 1000;

/// Tells how far the start of a log may rise because tiering was switched off, which drops the remote part.
#[derive(Default)]
pub struct Disks {
    /// The offsets on each broker's disk when it was last seen.
    offsets: BTreeMap<i32, Range<i64>>,
    /// At some time while tiering was off, no replica had the records below this offset on its disk.
    given_up_below: i64,
}

impl PartitionInvariants {
    /// Notes the offsets on this broker's disk. While tiering is off, it also raises `given_up_below`.
    pub(super) fn observe_disk(&mut self, id: i32, log: &UnifiedLog, replicas: &[i32]) {
        let Disks {
            offsets,
            given_up_below,
        } = &mut self.disks;
        let is_tiering_off = log.tier_policy().is_none();
        if is_tiering_off {
            let disks = replicas.iter().filter_map(|id| offsets.get(id));
            // A replica that has fallen behind another's disk has to drop its records in order to go on, so
            // its disk does not count. Of the disks 0..10, 20..50 and 30..50, the first ends below 30, and
            // the records below 20 are given up.
            let highest_start = disks.clone().map(|disk| disk.start).max().unwrap_or(0);
            let lowest_start = disks
                .filter(|disk| disk.end >= highest_start)
                .map(|disk| disk.start)
                .min();
            *given_up_below = lowest_start.unwrap_or(0).max(*given_up_below);
        }
        // The new offsets are stored only after `given_up_below` was computed. Otherwise a log start that has
        // just risen too far would raise `given_up_below`, and so pass the check in `observe_log_start`.
        offsets.insert(id, log.local_log_start_offset()..log.log_end_offset());
    }

    /// `deleted_below` is the offset up to which a client or the retention has deleted records. A log that is
    /// or was tiered may start above it only by retention or by switching tiering off. This panics if the
    /// log's start has no such reason. If it has one, `deleted_below` is raised to the start.
    pub(super) fn observe_log_start(&mut self, id: i32, log: &UnifiedLog) {
        let (name, start) = (&self.name, log.log_start_offset());
        if !self.configs.was_tiered || start <= self.deleted_below {
            return;
        }
        let kept = self.committed.batches.range(start..);
        let kept_bytes: usize = kept.map(|(_, committed)| committed.batch.bytes.len()).sum();
        // Among the tiered topics, only that of the plain producers is ever given a retention by size.
        let has_retention = *name.topic == *PLAIN.name && log.config().retention_bytes >= 0;
        let is_by_retention = has_retention && kept_bytes + RETENTION_SLACK_BYTES >= TIERED_RETENTION_BYTES;
        let mut deleted = self.committed.batches.range(self.deleted_below..start);
        let (retention_ms, wall_ms) = (log.config().retention_ms, WALL_CLOCK_START_MS + now_ms());
        let is_by_age = retention_ms >= 0
            && start <= self.committed.end_offset
            && deleted.all(|(_, it)| wall_ms - it.batch.header.max_timestamp >= retention_ms);
        let is_by_switching_off = start <= self.disks.given_up_below;
        // After a loss of committed records, offsets are used again and the start cannot be judged.
        assert!(
            self.committed.has_lost || is_by_switching_off || is_by_retention || is_by_age,
            "broker {id} starts {name} at {start}, not {}, which leaves {kept_bytes} bytes",
            self.deleted_below
        );
        self.deleted_below = start;
    }

    /// The batches below this offset that the bucket has.
    pub fn stored_below(&self, offset: i64) -> impl Iterator<Item = StoredBatch> + use<> {
        self.bucket
            .batches(&self.name, self.topic_id, 0..offset)
            .into_values()
    }

    /// The batches of this replica's history between `from` and its first local one. It panics if the bucket
    /// lacks one.
    pub(super) fn read_remote(&self, log: &UnifiedLog, from: i64) -> Vec<StoredBatch> {
        let mut offset = from.max(log.log_start_offset()).max(self.deleted_below);
        let local_start = log.local_log_start_offset();
        if offset >= local_start {
            return Vec::new();
        }
        let stored = self
            .bucket
            .batches(&self.name, self.topic_id, offset..local_start);
        let mut batches = Vec::new();
        while offset < local_start {
            // The bucket may hold an offset from several leaders. The batch that counts has the epoch that
            // this replica knows for the offset. The keys of `stored` are base offsets with leader epochs.
            let epoch = log.epoch_for_offset(offset);
            let mut before = stored.range(..=(offset, i32::MAX)).rev().map(|(_, batch)| batch);
            let holds_offset = |batch: &&StoredBatch| {
                Some(batch.header.partition_leader_epoch) == epoch && batch.header.next_offset() > offset
            };
            let Some(batch) = before.find(holds_offset) else {
                panic!(
                    "neither a disk nor the bucket has offset {offset} of {} in epoch {epoch:?}",
                    self.name
                );
            };
            offset = batch.header.next_offset();
            batches.push(batch.clone());
        }
        batches
    }
}

/// The clients must have ended.
pub fn await_tidy_bucket(world: &mut World) {
    let step_ms = 250;
    world.run_until_none("the bucket holds only live segments", step_ms, garbage_in_bucket);
}

/// The committed records of the metadata topic say which segments there are.
fn replay_catalog(invariants: &Invariants) -> Catalog {
    let mut catalog = Catalog::default();
    let partitions = invariants
        .partitions
        .values()
        .filter(|partition| &*partition.name.topic == REMOTE_LOG_METADATA_TOPIC);
    let batches = partitions.flat_map(|partition| partition.committed.batches.values());
    for record in batches.flat_map(|committed| records_of(&committed.batch.bytes).unwrap()) {
        let record = record.unwrap();
        catalog.apply(record.offset, Event::decode(&record.value.unwrap()).unwrap());
    }
    catalog
}

/// Describes a segment that should have been deleted, or an object that belongs to no segment.
fn garbage_in_bucket(world: &World) -> Option<String> {
    let invariants = world.invariants.borrow();
    let catalog = replay_catalog(&invariants);
    // Each segment must still be needed. The objects that none of them claims are left in `strays`.
    let mut strays = world.bucket.keys();
    for (_, log) in catalog.logs() {
        for segment in log.segments() {
            let partition = invariants.partitions.get(&segment.partition);
            let Some(partition) = partition.filter(|partition| partition.topic_id == segment.topic_id) else {
                return Some(format!("{segment:?} has outlived its topic"));
            };
            let logs = || partition.replicas.values().map(|replica| replica.partition.log());
            let is_tiering_off = logs().all(|log| log.tier_policy().is_none());
            let is_obsolete = match segment.state {
                SegmentState::CopyFinished => logs().all(|log| segment.offsets.end <= log.log_start_offset()),
                // An unfinished copy is garbage, unless the partition has lost committed records: a copy of
                // lost records stays until the log has passed its offsets. So does one that begins with
                // records that only a retired segment has, because those are never copied anew.
                SegmentState::CopyStarted => {
                    let finished = log.segments().filter(|it| it.state == SegmentState::CopyFinished);
                    let twins =
                        Vec::from_iter(finished.filter(|it| it.offsets.contains(&segment.offsets.start)));
                    let has_only_retired_twins =
                        !twins.is_empty() && twins.iter().all(|it| log.is_retired(it));
                    !partition.committed.has_lost && (log.is_retired(segment) || !has_only_retired_twins)
                }
                SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
            };
            if is_tiering_off || is_obsolete {
                let all = Vec::from_iter(log.segments().map(|other| (&other.offsets, other.state)));
                let outlines = Vec::from_iter(logs().map(|log| log.outline()));
                return Some(format!("{segment:?} stays among {all:?} beside {outlines:?}"));
            }
            // The key of each object of a segment contains the segment's id.
            let id = uuid_text(segment.id);
            strays.retain(|key| !key.contains(&id));
        }
    }
    strays.first().map(|key| format!("{key} belongs to no segment"))
}
