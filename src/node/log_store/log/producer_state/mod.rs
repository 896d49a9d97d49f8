//! What a log knows about its idempotent and transactional producers (Kafka's ProducerStateManager). Pure.
//!
//! It holds an entry for each producer, the transactions that hold back the last stable offset, and the
//! offsets of the snapshots. `append_info` checks new batches against it, and `files` does all its I/O.
//!
//! Invariants: an open transaction is both in `ongoing_txns` and in its producer's entry. The state reflects
//! all batches below `map_end_offset`.
//!
//! A transaction's first batch needs a verification, so that a late batch opens no transaction that nobody
//! would end. The broker takes a guard from `start_verification`, asks the coordinator, and shows the guard
//! to `check_verified`. A marker that arrives meanwhile invalidates the guard, and the batch is refused.

mod append_info;
mod entry;
pub(super) mod files;
pub mod snapshot;
pub(super) mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use self::entry::RecentBatches;
use self::verification::Verifications;
use super::{
    AppendOrigin, LogError, LogOffsetMetadata, ProducerStateSummary, TransactionCheck, VerificationGuard,
    VerificationRequest,
};
use crate::segment::times::IN_SECONDS;
use kavka_concepts::TopicPartition;
use kavka_record::BatchHeader;

/// No clock of a producer is further ahead than this.
const DAY_MS: i64 = 86_400_000;

pub use append_info::{MarkerRecord, ProducerAppendInfo};
pub use entry::{BatchMetadata, BatchStart, ProducerStateEntry};

/// The number of producers that one call of `expire_some` examines.
const EXPIRED_AT_ONCE_MAX: usize = 10_000;

/// A transaction that this log holds records of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TxnMetadata {
    pub producer_id: i64,
    pub first_offset: LogOffsetMetadata,
    /// The offset of its marker once that is written.
    pub last_offset: Option<i64>,
}

/// A transaction that a marker just ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompletedTxn {
    pub producer_id: i64,
    pub first_offset: i64,
    pub last_offset: i64,
    pub is_aborted: bool,
}

/// The state of all producers of one log.
#[derive(Debug)]
pub struct ProducerState {
    topic_partition: TopicPartition,
    producer_id_expiration_ms: i64,
    /// Entries are boxed, because ascending ids leave the nodes of the tree half empty.
    producers: BTreeMap<i64, Box<ProducerStateEntry>>,
    /// The open transactions, by their first offsets.
    ongoing_txns: BTreeMap<i64, TxnMetadata>,
    /// The ended transactions whose markers are not yet below the high watermark, by their first offsets.
    unreplicated_txns: BTreeMap<i64, TxnMetadata>,
    verifications: Verifications,
    map_end_offset: i64,
    last_snapshot_offset: i64,
    /// Offsets of the `.snapshot` files.
    snapshots: BTreeSet<i64>,
}

impl ProducerState {
    pub fn new(
        topic_partition: TopicPartition,
        producer_id_expiration_ms: i32,
        snapshots: BTreeSet<i64>,
    ) -> Self {
        Self {
            topic_partition,
            producer_id_expiration_ms: i64::from(producer_id_expiration_ms),
            producers: BTreeMap::new(),
            ongoing_txns: BTreeMap::new(),
            unreplicated_txns: BTreeMap::new(),
            verifications: Verifications::default(),
            map_end_offset: 0,
            last_snapshot_offset: 0,
            snapshots,
        }
    }

    pub(crate) fn map_end_offset(&self) -> i64 {
        self.map_end_offset
    }

    pub fn snapshots(&self) -> &BTreeSet<i64> {
        &self.snapshots
    }

    pub fn entry(&self, producer_id: i64) -> Option<&ProducerStateEntry> {
        self.producers.get(&producer_id).map(Box::as_ref)
    }

    pub fn entries(&self) -> impl ExactSizeIterator<Item = &ProducerStateEntry> {
        self.producers.values().map(Box::as_ref)
    }

    pub fn summaries(&self) -> Vec<ProducerStateSummary> {
        let summary = |entry: &ProducerStateEntry| ProducerStateSummary {
            producer_id: entry.producer_id,
            producer_epoch: entry.producer_epoch,
            last_sequence: entry.last_sequence(),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            current_txn_start_offset: entry.txn_first_offset,
        };
        self.entries().map(summary).collect()
    }

    fn is_in_transaction(&self, producer_id: i64, producer_epoch: i16) -> bool {
        self.entry(producer_id).is_some_and(|entry| {
            entry.current_txn_first_offset().is_some() && entry.producer_epoch == producer_epoch
        })
    }

    /// Returns the guard for a batch that would open a transaction, or `None` if the transaction is open. An
    /// old epoch is refused, because its guard would block the producer's current epoch.
    pub fn start_verification(
        &mut self,
        request: &VerificationRequest,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, LogError> {
        let (producer_id, producer_epoch) = (request.producer_id, request.producer_epoch);
        self.check_not_fenced(producer_id, producer_epoch)?;
        if self.is_in_transaction(producer_id, producer_epoch) {
            return Ok(None);
        }
        Ok(Some(self.verifications.start(request, now_ms)))
    }

    fn check_not_fenced(&self, producer_id: i64, producer_epoch: i16) -> Result<(), LogError> {
        if let Some(entry) = self.entry(producer_id)
            && producer_epoch < entry.producer_epoch
        {
            return Err(LogError::InvalidProducerEpoch {
                reason: format!(
                    "Epoch of producer {producer_id} is {producer_epoch}, which is smaller than the last seen epoch {}",
                    entry.producer_epoch
                ),
            });
        }
        Ok(())
    }

    /// Refuses a transactional batch that neither belongs to an open transaction nor may open one.
    pub fn check_verified(&self, batch: &BatchHeader, check: &TransactionCheck) -> Result<(), LogError> {
        if self.verifications.allows(batch, check)
            || self.is_in_transaction(batch.producer_id, batch.producer_epoch)
        {
            return Ok(());
        }
        // An application recovers from being fenced, but not from an invalid state.
        self.check_not_fenced(batch.producer_id, batch.producer_epoch)?;
        Err(LogError::InvalidTxnState {
            reason: "Record was not part of an ongoing transaction".to_owned(),
        })
    }

    pub(crate) fn verifications_mut(&mut self) -> &mut Verifications {
        &mut self.verifications
    }

    pub(crate) fn has_ongoing_transaction(&self, producer_id: i64) -> bool {
        self.entry(producer_id)
            .is_some_and(|entry| entry.current_txn_first_offset().is_some())
    }

    /// The producers of the open transactions, the oldest first.
    pub(crate) fn open_transactions(&self) -> impl Iterator<Item = &ProducerStateEntry> {
        self.ongoing_txns
            .values()
            .filter_map(|txn| self.entry(txn.producer_id))
    }

    /// The producer of the oldest open transaction.
    pub(crate) fn oldest_open_transaction(&self) -> Option<&ProducerStateEntry> {
        self.entry(self.ongoing_txns.values().next()?.producer_id)
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn ongoing_first_offsets(&self) -> Vec<i64> {
        self.ongoing_txns.keys().copied().collect()
    }

    /// Begins an append: the result checks and collects a producer's batches, and `update` then applies it.
    pub fn prepare_update(&self, producer_id: i64, origin: AppendOrigin) -> ProducerAppendInfo {
        let current = self
            .entry(producer_id)
            .cloned()
            .unwrap_or_else(|| ProducerStateEntry::empty(producer_id));
        ProducerAppendInfo {
            topic_partition: self.topic_partition.clone(),
            updated: ProducerStateEntry {
                batches: RecentBatches::NONE,
                ..current.clone()
            },
            current,
            origin,
            started: Vec::new(),
            verification: self.verifications.get(producer_id).copied(),
            ends_verification: false,
        }
    }

    pub fn update(&mut self, info: &ProducerAppendInfo) {
        if info.ends_verification {
            // A transaction began or ended, so an earlier verification does not hold for the next one.
            self.verifications.remove(info.producer_id());
        }
        let entry = self
            .producers
            .entry(info.producer_id())
            .or_insert_with(|| Box::new(ProducerStateEntry::empty(info.producer_id())));
        entry.update(&info.updated);
        for txn in &info.started {
            self.ongoing_txns.insert(txn.first_offset.message_offset, *txn);
        }
    }

    pub(crate) fn update_map_end_offset(&mut self, offset: i64) {
        self.map_end_offset = offset;
    }

    /// The last stable offset once this transaction has ended, as the transaction index records it.
    pub fn last_stable_offset(&self, completed: &CompletedTxn) -> i64 {
        // A follower appends many batches at once, so transactions that begin after the marker may be open
        // already. They must not count, because a truncation could remove them and keep the index entry.
        let mut begun_before = self
            .ongoing_txns
            .range(..completed.last_offset)
            .map(|(_, txn)| txn);
        match begun_before.find(|txn| txn.producer_id != completed.producer_id) {
            Some(still_open) => still_open.first_offset.message_offset,
            // Everything up to and including the marker is stable.
            None => completed.last_offset + 1,
        }
    }

    pub fn complete_txn(&mut self, completed: &CompletedTxn) {
        if let Some(mut txn) = self.ongoing_txns.remove(&completed.first_offset) {
            txn.last_offset = Some(completed.last_offset);
            self.unreplicated_txns.insert(completed.first_offset, txn);
        }
    }

    /// The first offset of the oldest transaction that is open or whose marker is not yet replicated.
    pub(crate) fn first_unstable_offset(&self) -> Option<LogOffsetMetadata> {
        let unreplicated = self.unreplicated_txns.values().next().map(|txn| txn.first_offset);
        let ongoing = self.ongoing_txns.values().next().map(|txn| txn.first_offset);
        match (unreplicated, ongoing) {
            (Some(ended), Some(open)) if open.message_offset < ended.message_offset => ongoing,
            _ => unreplicated.or(ongoing),
        }
    }

    pub fn on_high_watermark_updated(&mut self, high_watermark: i64) {
        self.unreplicated_txns
            .retain(|_, txn| txn.last_offset.is_none_or(|last| last >= high_watermark));
    }

    fn is_expired(&self, now_ms: i64, entry: &ProducerStateEntry) -> bool {
        // A producer that stamps in seconds would be forgotten at each check, and its retries stored twice.
        let last_ms = match entry.last_timestamp {
            seconds if IN_SECONDS.contains(&seconds) && seconds * 1000 < now_ms + DAY_MS => seconds * 1000,
            ms => ms,
        };
        entry.current_txn_first_offset().is_none()
            && now_ms.saturating_sub(last_ms) >= self.producer_id_expiration_ms
    }

    pub fn set_producer_id_expiration_ms(&mut self, producer_id_expiration_ms: i32) {
        self.producer_id_expiration_ms = i64::from(producer_id_expiration_ms);
    }

    /// Expires producers among the next few after the id `after`, so that the log's lock is held only
    /// briefly. The caller begins with `None`, and passes each result as the next `after`. The result is
    /// `None` when all producers are done, and that last call also drops the expired verifications.
    pub(crate) fn expire_some(&mut self, after: Option<i64>, now_ms: i64) -> Option<i64> {
        let ids = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let (mut last, mut expired) = (None, Vec::new());
        for (producer_id, entry) in self.producers.range(ids).take(EXPIRED_AT_ONCE_MAX) {
            last = Some(*producer_id);
            if self.is_expired(now_ms, entry) {
                expired.push(*producer_id);
            }
        }
        for producer_id in expired {
            self.producers.remove(&producer_id);
        }
        if last.is_none() {
            self.verifications
                .remove_older_than(self.producer_id_expiration_ms, now_ms);
        }
        last
    }

    /// Replaces the state by the snapshot at `offset`, leaving out expired producers.
    pub fn load_snapshot(&mut self, offset: i64, entries: Vec<ProducerStateEntry>, now_ms: i64) {
        self.clear();
        for entry in entries {
            if self.is_expired(now_ms, &entry) {
                continue;
            }
            if let Some(first_offset) = entry.current_txn_first_offset() {
                self.ongoing_txns.insert(
                    first_offset,
                    TxnMetadata {
                        producer_id: entry.producer_id,
                        first_offset: LogOffsetMetadata::offset_only(first_offset),
                        last_offset: None,
                    },
                );
            }
            self.producers.insert(entry.producer_id, Box::new(entry));
        }
        self.last_snapshot_offset = offset;
        self.map_end_offset = offset;
    }

    /// Forgets all producers, before the log is replayed from its start.
    pub(crate) fn start_empty(&mut self, first_offset: i64) {
        self.clear();
        self.last_snapshot_offset = first_offset;
        self.map_end_offset = first_offset;
    }

    fn forget_transactions(&mut self) {
        for entry in self.producers.values_mut() {
            entry.txn_first_offset = entry::NO_OFFSET;
        }
        self.ongoing_txns.clear();
    }

    fn clear(&mut self) {
        self.producers.clear();
        self.ongoing_txns.clear();
        self.unreplicated_txns.clear();
        self.verifications.clear();
    }

    pub fn truncate_fully_and_start_at(&mut self, offset: i64) {
        self.clear();
        // The caller has removed all snapshots, so a new one is due.
        self.last_snapshot_offset = 0;
        self.map_end_offset = offset;
    }

    pub(crate) fn on_log_start_offset_incremented(&mut self, log_start_offset: i64) {
        // A transaction whose marker is deleted no longer holds back the last stable offset.
        self.on_high_watermark_updated(log_start_offset);
        self.map_end_offset = self.map_end_offset.max(log_start_offset);
        self.last_snapshot_offset = self.snapshots.last().copied().unwrap_or(0);
    }

    /// The offset for a new snapshot, or `None` if the last one is up to date.
    pub(crate) fn snapshot_due(&self) -> Option<i64> {
        (self.map_end_offset > self.last_snapshot_offset).then_some(self.map_end_offset)
    }

    pub(crate) fn on_snapshot_taken(&mut self, offset: i64) {
        self.snapshots.insert(offset);
        self.last_snapshot_offset = offset;
    }

    /// Notes a snapshot's file without counting it as the last snapshot.
    pub(crate) fn on_earlier_snapshot_written(&mut self, offset: i64) {
        self.snapshots.insert(offset);
    }

    /// Forgets a snapshot. Returns true if it was known, and the caller must delete its file.
    pub(crate) fn remove_snapshot(&mut self, offset: i64) -> bool {
        self.snapshots.remove(&offset)
    }

    /// Returns the snapshots that a start removes. A snapshot at a segment's base offset stays. So does the
    /// newest snapshot if it lies above the last base offset, because a clean shutdown wrote it.
    pub(crate) fn stray_snapshots(snapshots: &BTreeSet<i64>, segment_base_offsets: &[i64]) -> Vec<i64> {
        let mut strays: Vec<i64> = snapshots
            .iter()
            .copied()
            .filter(|offset| !segment_base_offsets.contains(offset))
            .collect();
        let last_base = segment_base_offsets.last().copied();
        if let Some(&last_stray) = strays.last()
            && last_base.is_none_or(|base| last_stray > base)
        {
            strays.pop();
        }
        strays
    }
}

#[cfg(test)]
mod producer_state_test;
