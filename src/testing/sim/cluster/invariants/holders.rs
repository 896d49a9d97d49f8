//! Finds out which committed records a fault has cost: those that no replica holds any more.
//!
//! A replica holds a record if its log reaches that far without a hole. The bytes behind a hole that a power
//! loss has torn do not count, because no recovery can trust them. So a recovered log must end at its hole,
//! compacted or not. The bytes that the journal has of a log count as part of it.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::super::log_files::{self, StoredBatch};
use super::super::machine::Machine;
use super::committed_records::CommittedRecords;
use kavka_concepts::TopicPartition;
use kavka_io::sim_disk::SimDisk;
use kavka_log::{FetchIsolation, UnifiedLog};

#[derive(Default)]
pub struct Holders {
    topic_id: Uuid,
    /// The offsets of the destroyed batches of each replica that has not been recovered since.
    holes: BTreeMap<i32, BTreeSet<i64>>,
    pub has_seen_destruction: bool,
}

struct Holding {
    /// The replica has all committed records below this offset.
    end_offset: i64,
    /// The leader epoch of its last record, committed or not.
    last_epoch: i32,
}

impl Holders {
    pub fn new(topic_id: Uuid) -> Self {
        Self {
            topic_id,
            ..Self::default()
        }
    }

    /// Notes the intact batches of broker `id` that a fault has destroyed, from its log before and after.
    pub fn observe_destruction(&mut self, id: i32, before: &[StoredBatch], after: &[StoredBatch]) {
        let survivors = after.iter().filter(|batch| batch.is_intact());
        let survivors = BTreeSet::from_iter(survivors.map(StoredBatch::id));
        let is_destroyed = |batch: &&StoredBatch| batch.is_intact() && !survivors.contains(&batch.id());
        for batch in before.iter().filter(is_destroyed) {
            self.holes.entry(id).or_default().insert(batch.header.base_offset);
            self.has_seen_destruction = true;
        }
    }

    /// Panics if the log that broker `id` has recovered goes on behind a destroyed batch.
    pub fn observe_recovery(&mut self, id: i32, log: &UnifiedLog) {
        let destroyed = self.holes.remove(&id).unwrap_or_default();
        let offsets = log.local_log_start_offset()..log.log_end_offset();
        // A destroyed batch may be back: during a move between log directories, a start may take the copy in
        // the log's place, and that copy may be whole.
        let is_there = |offset: i64| {
            let (max_bytes, min_one_batch) = (1, true);
            let bytes = log
                .read_bytes(offset, max_bytes, FetchIsolation::LogEnd, min_one_batch)
                .unwrap_or_default();
            StoredBatch::all_in(&bytes).any(|batch| batch.header.base_offset == offset && batch.is_intact())
        };
        let is_hole = |offset: &&i64| offsets.contains(*offset) && !is_there(**offset);
        if let Some(offset) = destroyed.iter().find(is_hole) {
            let name = log.topic_partition();
            panic!("{name} on broker {id} goes on behind a hole at offset {offset}: it has {offsets:?}");
        }
    }

    /// Tells `committed` from which offset on its records may be lost, after what faults have destroyed.
    pub fn excuse_losses(
        &self,
        name: &TopicPartition,
        replicas: &[i32],
        machines: &BTreeMap<i32, Machine>,
        committed: &mut CommittedRecords,
    ) {
        if !self.has_seen_destruction {
            return;
        }
        let holding = |id: &i32| self.holding(*id, &machines[id].disk, name, committed);
        let holdings = Vec::from_iter(replicas.iter().map(holding));
        let end_offset = holdings.iter().map(|holding| holding.end_offset).max();
        let offset = end_offset.unwrap_or(0).max(committed.durable_end);
        committed.excuse_from(offset, "no replica holds them");
        if let Some(mut offset) = first_with_stronger_rival(&holdings, committed) {
            if !committed.has_lost_synced_copy {
                offset = offset.max(committed.durable_end);
            }
            committed.excuse_from(
                offset,
                "a later leader committed them, and a rival has a higher epoch",
            );
        }
    }

    /// After a replica has lost synced bytes, only what another one has synced is safe from a power loss.
    pub fn lower_durable_end(
        &self,
        name: &TopicPartition,
        replicas: &[i32],
        synced_disks: &BTreeMap<i32, SimDisk>,
        committed: &mut CommittedRecords,
    ) {
        let synced_end = |id: &i32| self.holding(*id, &synced_disks[id], name, committed).end_offset;
        let end_offset = replicas.iter().map(synced_end).max().unwrap_or(0);
        committed.durable_end = committed.durable_end.min(end_offset);
        committed.has_lost_synced_copy = true;
    }

    pub fn holds_all(&self, machine: &Machine, name: &TopicPartition, committed: &CommittedRecords) -> bool {
        self.holding(machine.host, &machine.disk, name, committed)
            .end_offset
            >= committed.end_offset
    }

    fn holding(
        &self,
        id: i32,
        disk: &SimDisk,
        name: &TopicPartition,
        committed: &CommittedRecords,
    ) -> Holding {
        let first_destroyed = self.holes.get(&id).and_then(BTreeSet::first);
        let hole = first_destroyed.copied().unwrap_or(i64::MAX);
        // A log forks at its first batch that is not a committed one. Nothing from there on counts as held.
        let (mut end_offset, mut last_epoch, mut has_forked) = (0, -1, false);
        for segment in log_files::replayed_segments(disk, name, self.topic_id) {
            // What is missing below the segment was deleted or compacted on purpose, so it counts as held.
            // But a log with a hole ends after its last whole batch, before what compaction has removed
            // there.
            if !has_forked && segment.base_offset <= hole {
                end_offset = segment.base_offset.max(end_offset);
            }
            for batch in segment
                .batches
                .iter()
                .filter(|batch| batch.header.base_offset < hole)
            {
                last_epoch = batch.header.partition_leader_epoch;
                has_forked |= !committed.contains(batch);
                if !has_forked {
                    end_offset = batch.header.next_offset();
                }
            }
        }
        Holding {
            end_offset: end_offset.min(hole),
            last_epoch,
        }
    }
}

/// Returns the first offset that may be lost although a replica still holds it.
///
/// For example, a record is written in epoch 1 and committed only by the leader of epoch 3, while a stale
/// replica, the rival, has another record of epoch 2 in its place. If every log that went on in epoch 3 is
/// destroyed, the rival has the highest last epoch and wins. Disks and metadata would look the same if the
/// rival's record had been committed instead, so no election could do better.
fn first_with_stronger_rival(holdings: &[Holding], committed: &CommittedRecords) -> Option<i64> {
    let mut batches = committed.batches.iter();
    let found = batches.find(|(offset, batch)| {
        let (holders, others): (Vec<_>, Vec<_>) =
            holdings.iter().partition(|held| held.end_offset > **offset);
        let best_epoch = holders.iter().map(|holder| holder.last_epoch).max();
        let is_rival = |other: &&Holding| {
            let beats_holders = best_epoch.is_some_and(|best| best < other.last_epoch);
            beats_holders && other.last_epoch < batch.committed_in
        };
        others.iter().any(is_rival)
    });
    found.map(|(offset, _)| *offset)
}
