//! One transactional id: its producer, its current transaction, and the transitions that it allows. Pure.
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | idle | InitProducerId | Empty |
//! | idle, Ongoing | partitions or offsets are added | Ongoing |
//! | Ongoing | EndTxn | PrepareCommit, PrepareAbort |
//! | Ongoing | InitProducerId or a timeout, which both raise the epoch | PrepareAbort |
//! | idle | EndTxn that aborts, in version 2 only | PrepareAbort |
//! | PrepareCommit, PrepareAbort | all markers are written | CompleteCommit, CompleteAbort |
//!
//! The idle states are Empty, CompleteCommit and CompleteAbort. An id that stays idle expires. Kafka's states
//! Dead and PrepareEpochFence are never written and are not needed here.
//!
//! The rules for ending a transaction depend on a [`TransactionVersion`]. EndTxn uses the client's version
//! (`client_version`). An abort by the coordinator uses the cluster's version (`server_version`).
//!
//! A producer is fenced by raising its epoch. So that this is always possible, no producer is given the epoch
//! `i16::MAX`. The epoch below it is exhausted: instead of a higher one, the producer gets a new producer
//! id in epoch 0. The caller supplies that id as `new_producer_id`, after a first call has asked for it.

use std::collections::BTreeSet;

use self::TransactionDecision::{Done, NeedsProducerId, Refused, Transition};
use self::TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
use crate::runtime::ProducerIdAndEpoch;
use kavka_concepts::TopicPartition;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ErrorCode, StrBytes};

pub const NO_PRODUCER_ID: i64 = -1;
pub const NO_PRODUCER_EPOCH: i16 = -1;
const NO_TIMESTAMP: i64 = -1;
/// Kafka stores this timeout for a two-phase commit (KIP-939), which only its producer may end.
const NO_TIMEOUT: i32 = i32::MAX;

/// Levels of the feature `transaction.version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum TransactionVersion {
    #[default]
    V0,
    /// Records are written in the flexible format.
    V1,
    /// Every end raises the epoch, so that a late request cannot affect the next transaction (KIP-890).
    V2,
}

impl TransactionVersion {
    pub const FEATURE_NAME: &'static str = "transaction.version";

    pub(crate) fn finalized_in(image: &MetadataImage) -> Self {
        Self::from_level(image.features.level(Self::FEATURE_NAME))
    }

    /// A level above 2 does not occur: the cluster cannot finalize one that this node does not support.
    pub(crate) fn from_level(level: i16) -> Self {
        match level {
            ..=0 => Self::V0,
            1 => Self::V1,
            _ => Self::V2,
        }
    }

    pub fn level(self) -> i16 {
        self as i16
    }

    pub fn supports_epoch_bump(self) -> bool {
        self >= Self::V2
    }

    /// Version of a `TransactionLogValue`.
    pub(crate) fn record_version(self) -> i16 {
        self.level().min(1)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TransactionState {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionState {
    pub fn id(self) -> i8 {
        self as i8
    }

    pub fn from_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Empty),
            1 => Some(Self::Ongoing),
            2 => Some(Self::PrepareCommit),
            3 => Some(Self::PrepareAbort),
            4 => Some(Self::CompleteCommit),
            5 => Some(Self::CompleteAbort),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// True if the transaction is decided, but some of its markers may be missing.
    pub(crate) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// True if no transaction is open or ending.
    pub fn is_idle(self) -> bool {
        matches!(self, Self::Empty | Self::CompleteCommit | Self::CompleteAbort)
    }

    /// True for every state that ListTransactions accepts as a filter.
    pub fn is_known_name(name: &str) -> bool {
        const NEVER_WRITTEN: [&str; 2] = ["Dead", "PrepareEpochFence"];
        NEVER_WRITTEN.contains(&name)
            || (0..=5)
                .filter_map(Self::from_id)
                .any(|state| state.name() == name)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum TransactionDecision {
    /// This new state must be written.
    Transition(TransactionMetadata),
    /// The request is a repetition and needs no change.
    Done,
    /// The epoch is exhausted, so the caller must try again with a new producer id.
    NeedsProducerId,
    Refused(ErrorCode),
}

const EXHAUSTED_EPOCH: i16 = i16::MAX - 1;

fn is_epoch_exhausted(producer_epoch: i16) -> bool {
    producer_epoch >= EXHAUSTED_EPOCH
}

#[derive(Debug, Clone, PartialEq)]
pub struct TransactionMetadata {
    pub transactional_id: StrBytes,
    pub producer_id: i64,
    /// The producer id before the last transition. Records of version 0 do not store it.
    pub previous_producer_id: i64,
    /// Replaces `producer_id` when the transaction that exhausted the epoch completes.
    pub next_producer_id: i64,
    pub producer_epoch: i16,
    /// The epoch before the last raise, by which a retry is recognised. It is not stored in the log.
    pub last_producer_epoch: i16,
    pub timeout_ms: i32,
    pub state: TransactionState,
    pub partitions: BTreeSet<TopicPartition>,
    /// -1 if there has been no transaction since InitProducerId.
    pub start_timestamp_ms: i64,
    /// When the open transaction began, if that was at this coordinator. It is not stored in the log.
    pub began_ms: Option<MonotonicMs>,
    pub last_update_timestamp_ms: i64,
    pub client_version: TransactionVersion,
}

impl TransactionMetadata {
    /// The state of an unknown transactional id before its first `init_producer_id`.
    pub fn new(transactional_id: StrBytes, producer_id: i64, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            transactional_id,
            producer_id,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            timeout_ms,
            state: Empty,
            partitions: BTreeSet::new(),
            start_timestamp_ms: NO_TIMESTAMP,
            began_ms: None,
            last_update_timestamp_ms: now_ms,
            client_version: TransactionVersion::V0,
        }
    }

    /// Returns a copy in the next state. Its timestamp never goes back. For PrepareCommit and PrepareAbort it
    /// always advances, so it identifies that decision even if the clock is set back.
    fn successor(&self, state: TransactionState, now_ms: i64) -> Self {
        let not_before_ms = match state.is_prepared() {
            true => self.last_update_timestamp_ms.saturating_add(1),
            false => self.last_update_timestamp_ms,
        };
        Self {
            state,
            previous_producer_id: self.producer_id,
            last_update_timestamp_ms: now_ms.max(not_before_ms),
            ..self.clone()
        }
    }

    pub fn producer(&self) -> ProducerIdAndEpoch {
        ProducerIdAndEpoch::new(self.producer_id, self.producer_epoch)
    }

    pub(crate) fn is_producer_epoch_exhausted(&self) -> bool {
        is_epoch_exhausted(self.producer_epoch)
    }

    /// A transaction that was loaded gets its whole timeout from `loaded_ms` on. Its stored start proves
    /// nothing, because either the clock that wrote it or this node's clock may be wrong.
    pub(crate) fn is_timed_out(&self, loaded_ms: MonotonicMs, now_ms: MonotonicMs) -> bool {
        self.state == Ongoing
            && self.timeout_ms != NO_TIMEOUT
            && now_ms - self.began_ms.unwrap_or(loaded_ms) > i64::from(self.timeout_ms)
    }

    /// Accepts the current producer id, and the exhausted previous one, whose owner may have missed the
    /// change. A transactional id that has no epoch yet accepts any.
    fn is_expected_producer(&self, expected: ProducerIdAndEpoch) -> bool {
        let is_exhausted_previous_id =
            expected.producer_id == self.previous_producer_id && is_epoch_exhausted(expected.producer_epoch);
        self.producer_epoch == NO_PRODUCER_EPOCH
            || expected.producer_id == self.producer_id
            || is_exhausted_previous_id
    }

    /// `expected` is the id and epoch that the producer says it has (KIP-360). An open transaction is aborted
    /// first.
    pub fn init_producer_id(
        &self,
        timeout_ms: i32,
        expected: Option<ProducerIdAndEpoch>,
        new_producer_id: Option<i64>,
        server_version: TransactionVersion,
        now_ms: i64,
    ) -> TransactionDecision {
        if self.state.is_prepared() {
            return Refused(ErrorCode::ConcurrentTransactions);
        }
        if expected.is_some_and(|expected| !self.is_expected_producer(expected)) {
            return Refused(ErrorCode::ProducerFenced);
        }
        if self.state == Ongoing {
            return self.fence(server_version, new_producer_id, now_ms);
        }
        let mut next = self.successor(Empty, now_ms);
        next.timeout_ms = timeout_ms;
        next.partitions.clear();
        next.start_timestamp_ms = NO_TIMESTAMP;
        let expected_epoch = expected.map(|expected| expected.producer_epoch);
        if self.is_producer_epoch_exhausted() {
            self.init_with_new_id(next, expected_epoch, new_producer_id)
        } else {
            self.init_with_same_id(next, expected_epoch)
        }
    }

    /// Fills in the producer of `next` for an InitProducerId that finds the epoch exhausted.
    fn init_with_new_id(
        &self,
        mut next: Self,
        expected_epoch: Option<i16>,
        new_producer_id: Option<i64>,
    ) -> TransactionDecision {
        // Kafka fails with this error for any other epoch, even if the request is only a retry.
        if expected_epoch.is_some_and(|epoch| epoch != self.producer_epoch) {
            return Refused(ErrorCode::UnknownServerError);
        }
        let Some(producer_id) = new_producer_id else {
            return NeedsProducerId;
        };
        next.producer_id = producer_id;
        next.producer_epoch = 0;
        next.last_producer_epoch = expected_epoch.unwrap_or(NO_PRODUCER_EPOCH);
        Transition(next)
    }

    /// Fills in the epochs of `next` for an InitProducerId that can raise the epoch.
    fn init_with_same_id(&self, mut next: Self, expected_epoch: Option<i16>) -> TransactionDecision {
        let raised = self.producer_epoch.saturating_add(1);
        match expected_epoch {
            // A new instance of the producer takes over. It resets the last epoch, so that no request of the
            // old instance passes for a retry.
            None => {
                next.producer_epoch = raised;
                next.last_producer_epoch = NO_PRODUCER_EPOCH;
            }
            Some(epoch) if self.producer_epoch == NO_PRODUCER_EPOCH || epoch == self.producer_epoch => {
                next.producer_epoch = raised;
                next.last_producer_epoch = self.producer_epoch;
            }
            // This is a retry of the request that raised the epoch, so both epochs stay as they are.
            Some(epoch) if epoch == self.last_producer_epoch => {}
            Some(_) => return Refused(ErrorCode::ProducerFenced),
        }
        Transition(next)
    }

    /// Aborts the open transaction and raises the epoch, which fences its producer.
    pub(crate) fn fence(
        &self,
        server_version: TransactionVersion,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> TransactionDecision {
        if self.state != Ongoing {
            return Refused(ErrorCode::InvalidTxnState);
        }
        let mut next = self.successor(PrepareAbort, now_ms);
        if server_version.supports_epoch_bump() {
            return self.prepare_with_raised_epoch(next, new_producer_id);
        }
        // Below version 2, even an exhausted epoch is only raised. The next InitProducerId replaces the id.
        next.producer_epoch = self.producer_epoch.saturating_add(1);
        next.client_version = TransactionVersion::V0;
        next.last_producer_epoch = NO_PRODUCER_EPOCH;
        next.next_producer_id = NO_PRODUCER_ID;
        Transition(next)
    }

    /// Fills in `next`, which is in a prepared state, by the rules of version 2. If the epoch is exhausted,
    /// it needs a new producer id for the next transaction.
    fn prepare_with_raised_epoch(&self, mut next: Self, new_producer_id: Option<i64>) -> TransactionDecision {
        next.producer_epoch = self.producer_epoch.saturating_add(1);
        next.last_producer_epoch = self.producer_epoch;
        next.client_version = TransactionVersion::V2;
        next.next_producer_id = match (self.is_producer_epoch_exhausted(), new_producer_id) {
            (false, _) => NO_PRODUCER_ID,
            (true, Some(producer_id)) => producer_id,
            (true, None) => return NeedsProducerId,
        };
        Transition(next)
    }

    fn check_producer(&self, producer: ProducerIdAndEpoch) -> Result<(), ErrorCode> {
        if self.producer_id != producer.producer_id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if self.producer_epoch != producer.producer_epoch {
            return Err(ErrorCode::ProducerFenced);
        }
        if self.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        Ok(())
    }

    pub fn add_partitions(
        &self,
        producer: ProducerIdAndEpoch,
        partitions: &BTreeSet<TopicPartition>,
        client_version: TransactionVersion,
        now_ms: i64,
    ) -> TransactionDecision {
        // Kafka checks the state before the producer, so even a fenced producer is told to retry.
        if self.state.is_prepared() {
            return Refused(ErrorCode::ConcurrentTransactions);
        }
        if let Err(error) = self.check_producer(producer) {
            return Refused(error);
        }
        if self.state == Ongoing && partitions.is_subset(&self.partitions) {
            return Done;
        }
        let mut next = self.successor(Ongoing, now_ms);
        if self.state.is_idle() {
            next.start_timestamp_ms = now_ms;
        }
        next.partitions.extend(partitions.iter().cloned());
        next.client_version = client_version;
        Transition(next)
    }

    /// Returns the partitions that the producer may write to (KIP-890).
    pub fn verify(&self, producer: ProducerIdAndEpoch) -> Result<&BTreeSet<TopicPartition>, ErrorCode> {
        self.check_producer(producer)?;
        Ok(&self.partitions)
    }

    pub fn end(
        &self,
        producer: ProducerIdAndEpoch,
        commit: bool,
        client_version: TransactionVersion,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> TransactionDecision {
        match client_version.supports_epoch_bump() {
            true => self.end_raising_epoch(producer, commit, new_producer_id, now_ms),
            false => self.end_keeping_epoch(producer, commit, now_ms),
        }
    }

    /// EndTxn in transaction versions 0 and 1.
    fn end_keeping_epoch(
        &self,
        producer: ProducerIdAndEpoch,
        commit: bool,
        now_ms: i64,
    ) -> TransactionDecision {
        if let Err(error) = self.check_producer(producer) {
            return Refused(error);
        }
        match (self.state, commit) {
            (Ongoing, _) => {
                let mut next = self.successor(prepared(commit), now_ms);
                next.client_version = TransactionVersion::V0;
                next.next_producer_id = NO_PRODUCER_ID;
                Transition(next)
            }
            (CompleteCommit, true) | (CompleteAbort, false) => Done,
            _ => Refused(ErrorCode::InvalidTxnState),
        }
    }

    /// EndTxn in transaction version 2. A request with the previous epoch is a retry of the last EndTxn.
    fn end_raising_epoch(
        &self,
        producer: ProducerIdAndEpoch,
        commit: bool,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> TransactionDecision {
        if self.state.is_prepared() {
            return Refused(ErrorCode::ConcurrentTransactions);
        }
        // The first EndTxn has raised the epoch by one, or replaced the exhausted producer id by a new one in
        // epoch 0. For example, a request in epoch 6 that finds CompleteCommit in epoch 7 is a retry.
        let is_retry_after_new_id = self.previous_producer_id == producer.producer_id
            && producer.producer_epoch == EXHAUSTED_EPOCH
            && self.producer_epoch == 0;
        let is_retry_after_raise = i32::from(self.producer_epoch) == i32::from(producer.producer_epoch) + 1;
        let is_retry = is_retry_after_new_id || is_retry_after_raise;
        if self.producer_id != producer.producer_id && !is_retry_after_new_id {
            return Refused(ErrorCode::InvalidProducerIdMapping);
        }
        if is_retry && matches!(self.state, CompleteCommit | CompleteAbort) {
            return match (self.state, commit) {
                // This is no retry: the coordinator has aborted the transaction, as it does after a timeout.
                // Applications recover from being fenced, but not from an invalid state (KAFKA-20785).
                (CompleteAbort, true) => Refused(ErrorCode::ProducerFenced),
                (CompleteCommit, false) => Refused(ErrorCode::InvalidTxnState),
                _ => Done,
            };
        }
        if producer.producer_epoch != self.producer_epoch {
            return Refused(ErrorCode::ProducerFenced);
        }
        let mut next = self.successor(prepared(commit), now_ms);
        if self.state.is_idle() {
            // The producer has added no partition. It may abort such a transaction, but not commit it.
            if commit {
                return Refused(ErrorCode::InvalidTxnState);
            }
            next.start_timestamp_ms = now_ms;
        }
        self.prepare_with_raised_epoch(next, new_producer_id)
    }

    /// Returns the state after all markers are written, or `None` if no transaction is prepared.
    pub fn complete(&self, now_ms: i64) -> Option<TransactionMetadata> {
        let state = match self.state {
            PrepareCommit => CompleteCommit,
            PrepareAbort => CompleteAbort,
            Empty | Ongoing | CompleteCommit | CompleteAbort => return None,
        };
        let mut next = self.successor(state, now_ms);
        next.partitions.clear();
        if self.client_version.supports_epoch_bump() && self.next_producer_id != NO_PRODUCER_ID {
            next.producer_id = self.next_producer_id;
            next.producer_epoch = 0;
        }
        next.next_producer_id = NO_PRODUCER_ID;
        Some(next)
    }
}

fn prepared(commit: bool) -> TransactionState {
    match commit {
        true => PrepareCommit,
        false => PrepareAbort,
    }
}

#[cfg(test)]
#[path = "transaction_state_test.rs"]
mod transaction_state_test;
