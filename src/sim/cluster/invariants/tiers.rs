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

#[derive(Default)]
pub struct Disks {
    /// The offsets on each broker's disk when it was last seen.
    offsets: BTreeMap<i32, Range<i64>>,
    /// At some time while tiering was off, no replica had the records below this offset on its disk.
    given_up_below: i64,
}

impl PartitionInvariants {
    pub(super) fn observe_disk(&mut self, id: i32, log: &UnifiedLog, replicas: &[i32]) {
        let Disks {
            offsets,
            given_up_below,
        } = &mut self.disks;
        if log.tier_policy().is_none() {
            let disks = replicas.iter().filter_map(|id| offsets.get(id));
            // A replica that has fallen behind another's disk has to drop its records in order to go on.
            let highest = disks.clone().map(|disk| disk.start).max().unwrap_or(0);
            let lowest = disks
                .filter(|disk| disk.end >= highest)
                .map(|disk| disk.start)
                .min();
            *given_up_below = lowest.unwrap_or(0).max(*given_up_below);
        }
        // This comes last, or a start that has just risen too far would excuse itself.
        offsets.insert(id, log.local_log_start_offset()..log.log_end_offset());
    }

    pub(super) fn observe_log_start(&mut self, id: i32, log: &UnifiedLog) {
        let (name, start) = (&self.name, log.log_start_offset());
        if !self.configs.was_tiered || start <= self.deleted_below {
            return;
        }
        let kept = self.committed.batches.range(start..);
        let kept_bytes: usize = kept.map(|(_, committed)| committed.batch.bytes.len()).sum();
        let has_retention = *name.topic == *PLAIN.name && log.config().retention_bytes >= 0;
        assert!(
            self.committed.has_lost
                || start <= self.disks.given_up_below
                || has_retention && kept_bytes + RETENTION_SLACK_BYTES >= TIERED_RETENTION_BYTES,
            "broker {id} starts {name} at {start}, not {}, which leaves {kept_bytes} bytes",
            self.deleted_below
        );
        self.deleted_below = start;
    }

    /// The batches of this replica's history between `from` and its first local one.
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
    let mut strays = world.bucket.keys();
    for (_, log) in catalog.logs() {
        for segment in log.segments() {
            let partition = invariants.partitions.get(&segment.partition);
            let Some(partition) = partition.filter(|partition| partition.topic_id == segment.topic_id) else {
                return Some(format!("{segment:?} has outlived its topic"));
            };
            let logs = || partition.replicas.values().map(|replica| replica.partition.log());
            let is_due = match segment.state {
                _ if logs().all(|log| log.tier_policy().is_none()) => true,
                SegmentState::CopyFinished => logs().all(|log| segment.offsets.end <= log.log_start_offset()),
                // A copy of records that were lost stays until the log has passed its offsets.
                SegmentState::CopyStarted => !partition.committed.has_lost,
                SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
            };
            if is_due {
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
