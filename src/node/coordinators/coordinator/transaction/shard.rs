//! The transactional ids of one partition of `__transaction_state`. Pure.
//!
//! An operation returns a record, and the state changes only when that is replayed. The markers of a
//! transaction are handed to the [`MarkerSink`] once its decision to commit or abort is committed.
//!
//! Kafka answers CONCURRENT_TRANSACTIONS while a transition is being written. Here a request that arrives
//! meanwhile sees the new state, and succeeds only when that state is committed.
//!
//! Idle ids expire. A timer starts a round over all ids, which goes in slices of `EXPIRY_SLICE` ids, so that
//! requests are served in between.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kavka_io::clock::MonotonicMs;

use super::records::TransactionRecord;
use super::transaction_state::{
    NO_PRODUCER_ID, TransactionDecision, TransactionMetadata, TransactionState, TransactionVersion,
};
use crate::runtime::ProducerIdAndEpoch;
use crate::runtime::shard::{CoordinatorShard, EXPIRY_SLICE, Effect, OperationContext, Outcome};
use crate::runtime::timer::TimerEvent;
use kavka_collections::timeline::TimelineMap;
use kavka_concepts::TopicPartition;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiError, ErrorCode, StrBytes, WireError};

pub(crate) type TransactionOutcome<T> = Outcome<TransactionShard, T>;

/// A decided transaction whose partitions need markers.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TransactionMarkers {
    pub transactional_id: StrBytes,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The time of the decision, which distinguishes the transactions of a producer that keeps its epoch.
    pub decided_ms: i64,
    pub commit: bool,
    pub transaction_version: TransactionVersion,
    pub partitions: BTreeSet<TopicPartition>,
}

/// Starts writing the markers of a transaction. It must not block.
pub(crate) trait MarkerSink: Send + Sync + 'static {
    fn send(&self, markers: TransactionMarkers);
}

#[derive(Debug, Clone)]
pub(crate) struct TransactionShardConfig {
    pub transactional_id_expiration_ms: i64,
    /// How often to look for ids that expired.
    pub expiration_check_interval_ms: i64,
}

/// The response of an operation, or its request to be run again with a fresh producer id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Attempt<T> {
    Ready(T),
    NeedsProducerId,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExpirationTimer;

impl TimerEvent for ExpirationTimer {
    type Key = ();

    fn key(&self) {}
}

/// What an operation leaves for `on_appended`, which runs when its records are committed or have failed.
/// Despite the name, that may also be the next slice of the expiry.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct MarkersDue(AfterAppend);

#[derive(Debug, Clone, PartialEq)]
enum AfterAppend {
    /// These transactions are decided, and need their markers.
    SendMarkers(Vec<Arc<TransactionMetadata>>),
    /// The records are the tombstones of one slice of the expiry, and more ids follow.
    StartNextSlice,
}

impl MarkersDue {
    fn of(decided: Vec<Arc<TransactionMetadata>>) -> Self {
        Self(AfterAppend::SendMarkers(decided))
    }
}

pub(crate) struct TransactionShard {
    config: Arc<TransactionShardConfig>,
    sink: Arc<dyn MarkerSink>,
    transactions: TimelineMap<StrBytes, Arc<TransactionMetadata>>,
    /// The id with which the next slice of the expiry begins. Between rounds it is the empty string,
    /// which sorts before every id.
    expiry_next: StrBytes,
    loaded_ms: MonotonicMs,
}

impl TransactionShard {
    pub fn new(config: Arc<TransactionShardConfig>, sink: Arc<dyn MarkerSink>) -> Self {
        Self {
            config,
            sink,
            transactions: TimelineMap::default(),
            expiry_next: StrBytes::new(),
            loaded_ms: MonotonicMs::START,
        }
    }

    pub fn get(&self, transactional_id: &StrBytes) -> Option<&Arc<TransactionMetadata>> {
        self.transactions.get(transactional_id)
    }

    /// The state after the records below `committed`.
    pub fn get_at(&self, transactional_id: &StrBytes, committed: i64) -> Option<&Arc<TransactionMetadata>> {
        self.transactions.get_at(transactional_id, committed)
    }

    fn known(&self, transactional_id: &StrBytes) -> Result<&Arc<TransactionMetadata>, ApiError> {
        let known = self.transactions.get(transactional_id);
        known.ok_or_else(|| ErrorCode::InvalidProducerIdMapping.into())
    }
}

/// Writes the new state. If that is PrepareCommit or PrepareAbort, its markers become due.
fn transition<T>(
    metadata: TransactionMetadata,
    server_version: TransactionVersion,
    answer: T,
) -> TransactionOutcome<T> {
    let record = TransactionRecord::new(metadata, server_version);
    let decided = record.metadata.clone().filter(|new| new.state.is_prepared());
    let mut outcome = TransactionOutcome::with_records(vec![record], answer);
    outcome.pending = decided.map(|decided| MarkersDue::of(vec![decided]));
    outcome
}

/// Refuses a client of transaction version 2 while the cluster writes records of version 0, which have no
/// field for the client's version. The transaction stays usable after this error, whereas Apache Kafka
/// answers CONCURRENT_TRANSACTIONS for the id until it restarts.
fn check_recordable(
    client_version: TransactionVersion,
    server_version: TransactionVersion,
) -> Result<(), ApiError> {
    match client_version.record_version() > server_version.record_version() {
        true => Err(ErrorCode::UnsupportedVersion.into()),
        false => Ok(()),
    }
}

/// `client_version` follows from the request's version; `server_version` is the finalized
/// `transaction.version`.
impl TransactionShard {
    /// `new_producer_id` is `None` until an attempt has answered `NeedsProducerId`.
    ///
    /// The outer `Err` is a refusal, which writes nothing. The inner `Err` is CONCURRENT_TRANSACTIONS, which
    /// the client gets once the abort of its open transaction is committed.
    pub fn init_producer_id(
        &self,
        context: &OperationContext,
        transactional_id: &StrBytes,
        timeout_ms: i32,
        expected: Option<ProducerIdAndEpoch>,
        new_producer_id: Option<i64>,
        server_version: TransactionVersion,
    ) -> Result<TransactionOutcome<Attempt<Result<ProducerIdAndEpoch, ErrorCode>>>, ApiError> {
        // An unknown transactional id starts from fresh metadata, which uses up the new producer id.
        let created;
        let (metadata, new_producer_id) = match self.transactions.get(transactional_id) {
            Some(metadata) => (metadata.as_ref(), new_producer_id),
            None => {
                let Some(producer_id) = new_producer_id else {
                    return Ok(Outcome::of(Attempt::NeedsProducerId));
                };
                let id = StrBytes::from_string(transactional_id.to_string());
                created = TransactionMetadata::new(id, producer_id, timeout_ms, context.now_ms);
                (&created, None)
            }
        };
        match metadata.init_producer_id(
            timeout_ms,
            expected,
            new_producer_id,
            server_version,
            context.now_ms,
        ) {
            TransactionDecision::Transition(next) => {
                let answer = match next.state.is_prepared() {
                    // The open transaction is aborted first, and the client has to retry.
                    true => Err(ErrorCode::ConcurrentTransactions),
                    false => Ok(next.producer()),
                };
                Ok(transition(next, server_version, Attempt::Ready(answer)))
            }
            TransactionDecision::Done => Ok(Outcome::of(Attempt::Ready(Ok(metadata.producer())))),
            TransactionDecision::NeedsProducerId => Ok(Outcome::of(Attempt::NeedsProducerId)),
            TransactionDecision::Refused(error) => Err(error.into()),
        }
    }

    pub fn add_partitions(
        &self,
        context: &OperationContext,
        transactional_id: &StrBytes,
        producer: ProducerIdAndEpoch,
        partitions: &BTreeSet<TopicPartition>,
        client_version: TransactionVersion,
        server_version: TransactionVersion,
    ) -> Result<TransactionOutcome<()>, ApiError> {
        let metadata = self.known(transactional_id)?;
        match metadata.add_partitions(producer, partitions, client_version, context.now_ms) {
            TransactionDecision::Transition(mut next) => {
                check_recordable(client_version, server_version)?;
                if metadata.state.is_idle() {
                    next.began_ms = Some(context.monotonic_ms);
                }
                Ok(transition(next, server_version, ()))
            }
            TransactionDecision::Done => Ok(Outcome::of(())),
            // This cannot happen, because adding partitions raises no epoch.
            TransactionDecision::NeedsProducerId => Err(ErrorCode::UnknownServerError.into()),
            TransactionDecision::Refused(error) => Err(error.into()),
        }
    }

    /// A partition that is not in the producer's transaction gets TRANSACTION_ABORTABLE.
    pub fn verify_partitions(
        &self,
        transactional_id: &StrBytes,
        producer: ProducerIdAndEpoch,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<TransactionOutcome<Vec<(TopicPartition, ErrorCode)>>, ApiError> {
        let added = self.known(transactional_id)?.verify(producer)?;
        let verified = partitions.iter().map(|partition| {
            let error = match added.contains(partition) {
                true => ErrorCode::None,
                false => ErrorCode::TransactionAbortable,
            };
            (partition.clone(), error)
        });
        Ok(Outcome::of(verified.collect()))
    }

    #[allow(clippy::too_many_arguments)]
    pub fn end(
        &self,
        context: &OperationContext,
        transactional_id: &StrBytes,
        producer: ProducerIdAndEpoch,
        commit: bool,
        client_version: TransactionVersion,
        new_producer_id: Option<i64>,
        server_version: TransactionVersion,
    ) -> Result<TransactionOutcome<Attempt<ProducerIdAndEpoch>>, ApiError> {
        let metadata = self.known(transactional_id)?;
        match metadata.end(producer, commit, client_version, new_producer_id, context.now_ms) {
            TransactionDecision::Transition(next) => {
                check_recordable(client_version, server_version)?;
                let answer = next_producer(&next);
                Ok(transition(next, server_version, Attempt::Ready(answer)))
            }
            TransactionDecision::Done => Ok(Outcome::of(Attempt::Ready(metadata.producer()))),
            TransactionDecision::NeedsProducerId => Ok(Outcome::of(Attempt::NeedsProducerId)),
            TransactionDecision::Refused(error) => Err(error.into()),
        }
    }

    /// Aborts a timed-out transaction, unless it has ended since `timed_out` listed it.
    pub fn abort_timed_out(
        &self,
        context: &OperationContext,
        transactional_id: &StrBytes,
        producer: ProducerIdAndEpoch,
        new_producer_id: Option<i64>,
        server_version: TransactionVersion,
    ) -> Result<TransactionOutcome<Attempt<()>>, ApiError> {
        let metadata = self.known(transactional_id)?;
        if metadata.producer() != producer || !metadata.is_timed_out(self.loaded_ms, context.monotonic_ms) {
            return Ok(Outcome::of(Attempt::Ready(())));
        }
        match metadata.fence(server_version, new_producer_id, context.now_ms) {
            TransactionDecision::Transition(next) => Ok(transition(next, server_version, Attempt::Ready(()))),
            TransactionDecision::Done => Ok(Outcome::of(Attempt::Ready(()))),
            TransactionDecision::NeedsProducerId => Ok(Outcome::of(Attempt::NeedsProducerId)),
            TransactionDecision::Refused(error) => Err(error.into()),
        }
    }

    /// Completes the transaction that was decided at `decided_ms`, now that all its markers are written.
    pub fn complete(
        &self,
        context: &OperationContext,
        transactional_id: &StrBytes,
        producer: ProducerIdAndEpoch,
        decided_ms: i64,
        server_version: TransactionVersion,
    ) -> Result<TransactionOutcome<()>, ApiError> {
        let metadata = self.known(transactional_id)?;
        let is_same_decision =
            metadata.producer() == producer && metadata.last_update_timestamp_ms == decided_ms;
        if !is_same_decision {
            return Ok(Outcome::of(()));
        }
        Ok(match metadata.complete(context.now_ms) {
            Some(next) => transition(next, server_version, ()),
            None => Outcome::of(()),
        })
    }
}

/// The id and epoch for the producer's next transaction. If the epoch is exhausted, the client is told its
/// new id now, although the metadata switches to that id only when the transaction is complete.
fn next_producer(next: &TransactionMetadata) -> ProducerIdAndEpoch {
    match next.next_producer_id {
        NO_PRODUCER_ID => next.producer(),
        producer_id => ProducerIdAndEpoch {
            producer_id,
            producer_epoch: 0,
        },
    }
}

impl TransactionShard {
    pub fn timed_out(&self, now_ms: MonotonicMs) -> Vec<(StrBytes, ProducerIdAndEpoch)> {
        let late = self
            .transactions
            .iter()
            .filter(|(_, metadata)| metadata.is_timed_out(self.loaded_ms, now_ms));
        late.map(|(id, metadata)| (id.clone(), metadata.producer()))
            .collect()
    }

    pub fn list(
        &self,
        committed: i64,
        filter: impl Fn(&TransactionMetadata) -> bool,
    ) -> Vec<Arc<TransactionMetadata>> {
        let all = self
            .transactions
            .range_at(.., committed)
            .into_iter()
            .map(|(_, metadata)| metadata);
        all.filter(|metadata| filter(metadata)).cloned().collect()
    }

    fn expire_next_slice(&mut self, now_ms: i64) -> TransactionOutcome<()> {
        let is_expired = |metadata: &TransactionMetadata| {
            metadata.state.is_idle()
                && metadata.last_update_timestamp_ms <= now_ms - self.config.transactional_id_expiration_ms
        };
        let mut rest = self.transactions.range(self.expiry_next.clone()..);
        let slice = rest.by_ref().take(EXPIRY_SLICE);
        let expired = slice.filter(|(_, metadata)| is_expired(metadata));
        let records = expired
            .map(|(id, _)| TransactionRecord::tombstone(id.clone()))
            .collect();
        let next = rest.next().map(|(id, _)| id.clone());
        // The regular timer is always set. If more ids follow, `on_appended` brings it forward.
        let mut outcome = Outcome::splittable(records).with_effects([self.next_expiration()]);
        if next.is_some() {
            outcome.pending = Some(MarkersDue(AfterAppend::StartNextSlice));
        }
        self.expiry_next = next.unwrap_or_default();
        outcome
    }

    fn next_expiration(&self) -> Effect<ExpirationTimer, ()> {
        ExpirationTimer.after(self.config.expiration_check_interval_ms)
    }
}

impl CoordinatorShard for TransactionShard {
    type Record = TransactionRecord;
    type Timer = ExpirationTimer;
    type Reply = ();
    type Pending = MarkersDue;

    fn fails_fast_while_stalled() -> bool {
        true
    }

    fn encode(record: &TransactionRecord) -> Result<(Bytes, Option<Bytes>), WireError> {
        record.encode()
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<TransactionRecord>, WireError> {
        TransactionRecord::decode(key, value)
    }

    fn replay(&mut self, offset: i64, _producer_id: i64, record: TransactionRecord) {
        match record.metadata {
            Some(metadata) => self
                .transactions
                .insert(offset, record.transactional_id, metadata),
            None => self.transactions.remove(offset, &record.transactional_id),
        }
    }

    /// Nobody writes to this topic in a transaction.
    fn replay_end_transaction_marker(&mut self, _offset: i64, _producer_id: i64, _committed: bool) {}

    fn commit(&mut self, offset: i64) {
        self.transactions.commit(offset);
    }

    fn revert(&mut self, offset: i64) -> Vec<Effect<ExpirationTimer, ()>> {
        self.transactions.revert(offset);
        Vec::new()
    }

    /// Resumes the transactions that the previous coordinator decided but did not complete.
    fn on_loaded(
        &mut self,
        context: &OperationContext,
        _image: &Arc<MetadataImage>,
    ) -> TransactionOutcome<()> {
        self.loaded_ms = context.monotonic_ms;
        let prepared = self
            .transactions
            .iter()
            .filter(|(_, metadata)| metadata.state.is_prepared());
        let due: Vec<_> = prepared.map(|(_, metadata)| metadata.clone()).collect();
        let mut outcome = TransactionOutcome::of(());
        if !due.is_empty() {
            outcome.pending = Some(MarkersDue::of(due));
        }
        outcome.effects = vec![self.next_expiration()];
        outcome
    }

    fn on_timer(&mut self, context: &OperationContext, _event: ExpirationTimer) -> TransactionOutcome<()> {
        self.expire_next_slice(context.expiry_ms)
    }

    fn on_appended(
        &mut self,
        _context: &OperationContext,
        pending: MarkersDue,
        result: Result<(), ErrorCode>,
    ) -> TransactionOutcome<()> {
        let MarkersDue(AfterAppend::SendMarkers(mut due)) = pending else {
            // A slice of the expiry has ended.
            return match result {
                Ok(()) => Outcome::of(()).with_effects([ExpirationTimer.after(0)]),
                // The expiry goes on when the regular timer fires.
                Err(_) => Outcome::of(()),
            };
        };
        // A failed append may have been reverted. Its decision is then no longer the id's state, and needs no
        // markers.
        due.retain(|decided| {
            self.get(&decided.transactional_id)
                .is_some_and(|now| Arc::ptr_eq(now, decided))
        });
        let mut outcome = TransactionOutcome::of(());
        match result {
            Ok(()) => due.iter().for_each(|decided| self.sink.send(markers_of(decided))),
            // The decision was not reverted, as after a timeout. It is in the log and may still be committed,
            // so the wait continues.
            Err(_) if !due.is_empty() => outcome.pending = Some(MarkersDue::of(due)),
            Err(_) => {}
        }
        outcome
    }
}

fn markers_of(metadata: &TransactionMetadata) -> TransactionMarkers {
    TransactionMarkers {
        transactional_id: metadata.transactional_id.clone(),
        producer_id: metadata.producer_id,
        producer_epoch: metadata.producer_epoch,
        decided_ms: metadata.last_update_timestamp_ms,
        commit: metadata.state == TransactionState::PrepareCommit,
        transaction_version: metadata.client_version,
        partitions: metadata.partitions.clone(),
    }
}

#[cfg(test)]
#[path = "shard_test.rs"]
mod shard_test;
