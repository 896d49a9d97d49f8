//! What a replica has deleted from its disk is in the bucket, and the log start offset rises only as far as
//! a client or the retention asks. Switching tiering off gives up only what no replica has on its disk. In
//! the end the bucket holds the live segments of tiered topics and nothing else.

use std::collections::BTreeMap;
use std::ops::Range;

use super::super::log_files::StoredBatch;
use super::super::setup::TIERED_RETENTION_BYTES;
use super::super::workloads::producers::PLAIN;
use super::super::world::World;
use super::PartitionInvariants;
use crate::common::ids::directory_id_text;
use crate::log::UnifiedLog;
use crate::protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use crate::record::records_of;
use crate::remote::SegmentState;
use crate::remote::catalog::Catalog;
use crate::remote::events::Event;

/// Retention also counts records that are not committed yet, and a part of a segment by its offsets.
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
        // This comes last, or a start that has just risen too far would excuse itself.
        offsets.insert(id, log.local_log_start_offset()..log.log_end_offset());
    }

    /// `deleted_below` is the offset up to which a client or the retention has deleted records. A log that is
    /// or was tiered may start above it only by retention or by switching tiering off. This panics otherwise,
    /// and raises `deleted_below` to the start.
    pub(super) fn observe_log_start(&mut self, id: i32, log: &UnifiedLog) {
        let (name, start) = (&self.name, log.log_start_offset());
        if !self.configs.was_tiered || start <= self.deleted_below {
            return;
        }
        let kept = self.committed.batches.range(start..);
        let kept_bytes: usize = kept.map(|(_, committed)| committed.batch.bytes.len()).sum();
        // Among the tiered topics, only that of the plain producers is ever given a retention.
        let has_retention = *name.topic == *PLAIN.name && log.config().retention_bytes >= 0;
        let is_by_retention = has_retention && kept_bytes + RETENTION_SLACK_BYTES >= TIERED_RETENTION_BYTES;
        let is_by_switching_off = start <= self.disks.given_up_below;
        // After a loss of committed records, offsets are used again and the start cannot be judged.
        assert!(
            self.committed.has_lost || is_by_switching_off || is_by_retention,
            "broker {id} starts {name} at {start}, not {}, which leaves {kept_bytes} bytes",
            self.deleted_below
        );
        self.deleted_below = start;
    }

    /// The batches of this replica's history between `from` and its first local one. It panics if the bucket
    /// lacks one.
    pub(super) fn read_remote(&self, log: &UnifiedLog, from: i64) -> Vec<StoredBatch> {
        let mut offset = from.max(log.log_start_offset()).max(self.deleted_below);
        let local_start = log.local_log_start_offset();
        if offset >= local_start {
            return Vec::new();
        }
        let (stored, mut batches) = (
            self.bucket
                .batches(&self.name, self.topic_id, offset..local_start),
            Vec::new(),
        );
        while offset < local_start {
            // The bucket may hold an offset from several leaders. A batch's id is its base offset and its
            // leader epoch, and the one that counts has the epoch that this replica knows for the offset.
            let epoch = log.epoch_for_offset(offset);
            let mut before = stored.range(..=(offset, i32::MAX)).rev().map(|(_, batch)| batch);
            let Some(batch) = before.find(|it| Some(it.id().1) == epoch && it.header.next_offset() > offset)
            else {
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
    world.run_until_none("the bucket holds only live segments", 250, garbage_in_bucket);
}

/// Describes a segment that should have been deleted, or an object that belongs to no segment.
fn garbage_in_bucket(world: &World) -> Option<String> {
    // The committed records of the metadata topic say which segments there are.
    let (invariants, mut catalog) = (world.invariants.borrow(), Catalog::default());
    let partitions = invariants
        .partitions
        .values()
        .filter(|it| &*it.name.topic == REMOTE_LOG_METADATA_TOPIC);
    let batches = partitions.flat_map(|partition| partition.committed.batches.values());
    for record in batches.flat_map(|committed| records_of(&committed.batch.bytes).unwrap()) {
        let record = record.unwrap();
        catalog.apply(record.offset, Event::decode(&record.value.unwrap()).unwrap());
    }
    // Each segment must still be needed. The objects that none of them claims are left in `strays`.
    let mut strays = world.bucket.keys();
    for (_, log) in catalog.logs() {
        for segment in log.segments() {
            let partition = invariants.partitions.get(&segment.partition);
            let Some(partition) = partition.filter(|partition| partition.topic_id == segment.topic_id) else {
                return Some(format!("{segment:?} has outlived its topic"));
            };
            let logs = || partition.replicas.values().map(|replica| replica.partition.log());
            let should_be_gone = match segment.state {
                // Tiering is off on all replicas.
                _ if logs().all(|log| log.tier_policy().is_none()) => true,
                SegmentState::CopyFinished => logs().all(|log| segment.offsets.end <= log.log_start_offset()),
                // A copy of records that were lost stays until the log has passed its offsets.
                SegmentState::CopyStarted => !partition.committed.has_lost,
                SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
            };
            if should_be_gone {
                let all = Vec::from_iter(log.segments().map(|it| (&it.offsets, it.state)));
                let outlines = Vec::from_iter(logs().map(|log| log.outline()));
                return Some(format!("{segment:?} stays among {all:?} beside {outlines:?}"));
            }
            let id = directory_id_text(segment.id);
            strays.retain(|key| !key.contains(&id));
        }
    }
    strays.first().map(|key| format!("{key} belongs to no segment"))
}
