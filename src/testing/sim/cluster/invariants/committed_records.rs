//! A committed batch never changes or disappears, unless its loss is excused: `holders.rs` has found that
//! faults left it on no replica, or the cluster allows unclean elections.
//!
//! A batch is committed when a leader's high watermark has passed it. That includes every batch that was
//! acknowledged with `acks=all`. With durable acknowledgements, no power loss excuses such a batch, or any
//! before it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::super::log_files::StoredBatch;
use super::super::setup::Setup;
use super::super::workloads::producers::has_one_ack;
use crate::isolation::note;
use kavka_concepts::TopicPartition;
use kavka_log::UnifiedLog;
use kavka_record::control_record::{ControlRecordType, control_type_of};
use kavka_record::records_of;

pub struct CommittedBatch {
    pub batch: StoredBatch,
    /// The epoch of the leader that committed it, which may be later than the one that wrote it.
    pub committed_in: i32,
}

pub struct CommittedRecords {
    name: TopicPartition,
    pub batches: BTreeMap<i64, CommittedBatch>,
    pub end_offset: i64,
    /// The batches from this offset on may be lost. `i64::MAX` excuses none.
    excused_from: i64,
    /// No power loss excuses the batches below this offset. Only the loss of synced bytes lowers it.
    pub durable_end: i64,
    /// True if a replica has lost synced bytes since the last commit of a batch with `acks=all`.
    pub has_lost_synced_copy: bool,
    has_durable_acks: bool,
    has_unclean_elections: bool,
    /// After a loss, offsets are used again, and replicas and clients may contradict each other for a while.
    pub has_lost: bool,
    /// The keys of lost records, and of those that have lost their commit marker, each with the offset at
    /// which the log went on. Before the loss, compaction may have removed the key's older values.
    pub lost_keys: BTreeMap<Bytes, i64>,
}

impl CommittedRecords {
    pub fn new(name: TopicPartition, setup: &Setup) -> Self {
        let has_unclean_elections = setup.has_unclean_elections;
        Self {
            name,
            batches: BTreeMap::new(),
            end_offset: 0,
            excused_from: if has_unclean_elections { 0 } else { i64::MAX },
            durable_end: 0,
            has_lost_synced_copy: false,
            has_durable_acks: setup.has_durable_acks && !has_unclean_elections,
            has_unclean_elections,
            has_lost: has_unclean_elections,
            lost_keys: BTreeMap::new(),
        }
    }

    /// Everything below this offset must survive.
    pub fn promised_end(&self) -> i64 {
        self.end_offset.min(self.excused_from)
    }

    pub fn excuse_from(&mut self, offset: i64, reason: &str) {
        if offset < self.promised_end() {
            note(format_args!(
                "  {} may lose the offsets from {offset}: {reason}",
                self.name
            ));
            self.excused_from = offset;
        }
    }

    /// Checks the log of the newest leader, and forgets the committed batches that it lacks. They are lost
    /// for good, which fails the run unless the loss was excused. The records below `deleted_below` do not
    /// count, because they were deleted on purpose.
    ///
    /// `is_new` is true at the first check in a leader epoch. That check ends all excuses, unless the cluster
    /// allows unclean elections.
    pub fn check_leader(&mut self, id: i32, log: &UnifiedLog, is_new: bool, deleted_below: i64) {
        let end_offset = self.end_held_by(log, deleted_below);
        if end_offset < self.end_offset {
            let (name, lacking) = (&self.name, end_offset..self.end_offset);
            assert!(
                end_offset >= self.excused_from,
                "committed records are lost without an excuse: broker {id} leads {name} without the offsets \
                 {lacking:?}, and those below {} had to be durable",
                self.durable_end
            );
            note(format_args!("  {name} has lost the offsets {lacking:?}"));
            self.note_lost_keys(end_offset);
            self.batches
                .retain(|_, committed| committed.batch.header.next_offset() <= end_offset);
            (self.end_offset, self.has_lost) = (end_offset, true);
            self.durable_end = self.durable_end.min(end_offset);
        }
        if is_new && !self.has_unclean_elections {
            self.excused_from = i64::MAX;
        }
    }

    /// The offset up to which `log` has the committed batches. The search goes back from the end, to the last
    /// committed batch that the log has with the same epoch.
    fn end_held_by(&self, log: &UnifiedLog, deleted_below: i64) -> i64 {
        let mut end_offset = self.end_offset.min(log.log_end_offset());
        // After a crash, the start offset of a tiered log can fall back, so that the log again spans remote
        // records that a client has deleted. The search leaves those deleted records out.
        let deleted_remote_end = deleted_below.min(log.local_log_start_offset());
        let start = log.log_start_offset().max(deleted_remote_end);
        for (offset, committed) in self.batches.range(start..).rev() {
            let epoch = committed.batch.header.partition_leader_epoch;
            if *offset < end_offset && log.epoch_for_offset(*offset) == Some(epoch) {
                break;
            }
            end_offset = end_offset.min(*offset);
        }
        end_offset
    }

    /// The log goes on at `end_offset`. This adds the keys from there on to `lost_keys`, and those of the
    /// transactions whose commit markers lie there. It also lowers the offsets of earlier losses.
    fn note_lost_keys(&mut self, end_offset: i64) {
        for went_on_at in self.lost_keys.values_mut() {
            *went_on_at = end_offset.min(*went_on_at);
        }
        // The search goes backwards, so this has the producers whose next marker is a lost commit marker.
        let mut uncommitted = BTreeSet::new();
        let batches = self.batches.values().rev().map(|committed| &committed.batch);
        for StoredBatch { header, bytes } in batches.filter(|batch| batch.header.records_count > 0) {
            let (is_lost, producer_id) = (header.next_offset() > end_offset, header.producer_id);
            if header.is_control() {
                uncommitted.remove(&producer_id);
                if is_lost && control_type_of(bytes).is_ok_and(|kind| kind == ControlRecordType::Commit) {
                    uncommitted.insert(producer_id);
                }
            } else if is_lost || (header.is_transactional() && uncommitted.contains(&producer_id)) {
                let keys = records_of(bytes)
                    .unwrap()
                    .filter_map(|record| record.unwrap().key);
                self.lost_keys.extend(keys.map(|key| (key, end_offset)));
            }
        }
    }

    /// `batches` lie between the end of the committed batches and a leader's high watermark.
    pub fn extend(&mut self, batches: Vec<StoredBatch>, high_watermark: i64, committed_in: i32) {
        for batch in batches {
            let offset = batch.header.base_offset;
            if self.has_durable_acks && !has_one_ack(&batch) {
                self.durable_end = self
                    .durable_end
                    .max(batch.header.next_offset().min(high_watermark));
                self.has_lost_synced_copy = false;
            }
            self.batches
                .insert(offset, CommittedBatch { batch, committed_in });
        }
        self.end_offset = high_watermark;
    }

    pub fn contains(&self, batch: &StoredBatch) -> bool {
        let committed = self.batches.get(&batch.header.base_offset);
        committed.is_some_and(|committed| committed.batch.id() == batch.id())
    }

    /// `batch` lies below the high watermark of a replica, so consumers can read it there.
    pub fn check_readable(&self, id: i32, batch: &StoredBatch) {
        assert!(
            self.has_lost || self.contains(batch),
            "broker {id} takes (offset, epoch) {:?} of {} for committed, but it is not",
            batch.id(),
            self.name
        );
    }

    /// True if the batch at `offset` has lost its first record to a later one with this key. A broker can
    /// append, roll and compact in one turn, and that record is then never seen.
    pub fn was_compacted_at_once(&self, offset: i64, key: &[u8]) -> bool {
        let batches = self.batches.range(offset..).map(|(_, it)| &it.batch);
        let mut records = batches.flat_map(|it| records_of(&it.bytes).unwrap().map(Result::unwrap));
        self.batches.contains_key(&offset)
            && records
                .find(|it| it.offset == offset || it.key.as_deref() == Some(key))
                .is_some_and(|it| it.offset > offset)
    }

    /// `value` is that of the batch's first record.
    pub fn check_acknowledgement(&self, offset: i64, value: Option<&[u8]>) {
        let first_value = |committed: &CommittedBatch| {
            let mut records = records_of(&committed.batch.bytes).unwrap();
            records.next().unwrap().unwrap().value
        };
        let found = self.batches.get(&offset).map(first_value);
        assert!(
            self.has_lost || found.as_ref().map(Option::as_deref) == Some(value),
            "offset {offset} of {} was acknowledged for {value:?}, but the committed value is {found:?}",
            self.name
        );
    }

    /// `log` is all of a replica that is not compacted, once the cluster has settled.
    pub fn check_final_log(&self, id: i32, deleted_below: i64, log: &[StoredBatch]) {
        let is_kept = |batch: &&StoredBatch| batch.header.next_offset() > deleted_below;
        let mut found = log.iter().filter(is_kept);
        for batch in self
            .batches
            .values()
            .map(|committed| &committed.batch)
            .filter(is_kept)
        {
            let (name, offset) = (&self.name, batch.header.base_offset);
            assert!(
                found.next() == Some(batch),
                "broker {id} lacks committed offset {offset} of {name}"
            );
        }
        assert_eq!(
            found.next(),
            None,
            "broker {id} has more of {} than was committed",
            self.name
        );
    }
}
