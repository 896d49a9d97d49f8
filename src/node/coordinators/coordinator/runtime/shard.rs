//! The interface between the runtime and a coordinator's state machine. Pure.
//!
//! An operation on a shard returns an `Outcome`. The runtime applies its records to the shard at once,
//! appends them, and responds when they are committed.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use super::timer::TimerEvent;
use kavka_log::VerificationGuard;
use kavka_metadata::{MetadataDelta, MetadataImage};
use kavka_protocol::{ErrorCode, WireError};

/// A shard looks for expired entries in slices of at most this many. Requests are served between two slices,
/// and the shard has few uncommitted tombstones that it must be able to `revert`.
pub(crate) const EXPIRY_SLICE: usize = 1000;

/// Identifies a parked reply: the response to a request that waits for a later operation, such as JoinGroup.
pub type Token = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    pub producer_id: i64,
    pub producer_epoch: i16,
}

impl ProducerIdAndEpoch {
    pub fn new(producer_id: i64, producer_epoch: i16) -> Self {
        Self {
            producer_id,
            producer_epoch,
        }
    }
}

/// The transaction that records are part of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionalAppend {
    pub producer: ProducerIdAndEpoch,
    /// Shows the log that the transaction was verified with its coordinator (KIP-890), so that the records
    /// may open it on this partition. The guard is `None` if the transaction is already open there.
    pub guard: Option<VerificationGuard>,
}

/// The content of a transaction marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionEnd {
    pub producer: ProducerIdAndEpoch,
    pub coordinator_epoch: i32,
    pub committed: bool,
    /// From version 2, the marker's epoch must be above that of the transaction's records (KIP-890).
    pub transaction_version: i16,
}

#[derive(Debug, Clone, Copy)]
pub struct OperationContext {
    pub now_ms: i64,
    pub monotonic_ms: MonotonicMs,
    /// The time by which things may expire, which is earlier while the wall clock is in doubt.
    pub expiry_ms: i64,
    /// Offset that the operation's first record will have.
    pub next_offset: i64,
}

/// An action that the runtime takes at once, whether or not the operation's records are committed.
/// `T` is the shard's timer event, and `R` its parked reply.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect<T, R> {
    /// Starts a timer, replacing one with the same key.
    Schedule { after_ms: i64, event: T },
    /// Starts a timer unless one with the same key is running.
    ScheduleIfAbsent { after_ms: i64, event: T },
    /// Cancels the timer with the key of this event.
    Cancel(T),
    /// Sends a parked reply, unless it was already sent or dropped.
    Reply(Token, R),
}

/// The topics that a metadata update created, changed or deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicChanges {
    pub topics: BTreeMap<Uuid, Arc<str>>,
    pub(crate) has_new_topics: bool,
}

impl TopicChanges {
    pub fn of(delta: &MetadataDelta) -> Self {
        let topics = delta.topics_delta();
        let existed = |id: Uuid| delta.previous().topics.by_id(id).is_some();
        let changed = topics
            .changed_topics()
            .map(|topic| (topic.id, topic.name.clone()));
        let deleted = topics
            .deleted_topics()
            .map(|topic| (topic.id, topic.name.clone()));
        Self {
            topics: changed.chain(deleted).collect(),
            has_new_topics: topics.changed_topics().any(|topic| !existed(topic.id)),
        }
    }

    pub fn merge(&mut self, later: TopicChanges) {
        self.topics.extend(later.topics);
        self.has_new_topics |= later.has_new_topics;
    }
}

/// The result of an operation.
pub struct Outcome<S: CoordinatorShard, T> {
    pub records: Vec<S::Record>,
    /// False if the operation has already changed the shard itself, so that the records are only written.
    pub replay: bool,
    /// True if the records must all be in one batch.
    pub atomic: bool,
    /// Set if the records are part of a producer's transaction.
    pub transaction: Option<TransactionalAppend>,
    /// The runtime hands this to `on_appended` when the records are committed or have failed.
    pub pending: Option<S::Pending>,
    pub effects: Vec<Effect<S::Timer, S::Reply>>,
    /// The caller gets this when the records are committed.
    pub response: T,
}

impl<S: CoordinatorShard, T> Outcome<S, T> {
    pub fn of(response: T) -> Self {
        Self {
            records: Vec::new(),
            replay: true,
            atomic: true,
            transaction: None,
            pending: None,
            effects: Vec::new(),
            response,
        }
    }

    pub fn with_records(records: Vec<S::Record>, response: T) -> Self {
        Self {
            records,
            ..Self::of(response)
        }
    }

    pub(crate) fn with_effects(
        mut self,
        effects: impl IntoIterator<Item = Effect<S::Timer, S::Reply>>,
    ) -> Self {
        self.effects.extend(effects);
        self
    }

    pub fn map<U>(self, map: impl FnOnce(T) -> U) -> Outcome<S, U> {
        Outcome {
            records: self.records,
            replay: self.replay,
            atomic: self.atomic,
            transaction: self.transaction,
            pending: self.pending,
            effects: self.effects,
            response: map(self.response),
        }
    }
}

impl<S: CoordinatorShard> Outcome<S, ()> {
    /// For records that may be too many for one batch. Their later batches may fail, so every prefix of the
    /// records must leave the shard in a valid state.
    pub(crate) fn splittable(records: Vec<S::Record>) -> Self {
        Self {
            atomic: false,
            ..Self::with_records(records, ())
        }
    }
}

impl<S: CoordinatorShard> Default for Outcome<S, ()> {
    fn default() -> Self {
        Self::of(())
    }
}

/// The state machine of one partition. It never blocks, reads a clock or draws a random number.
pub trait CoordinatorShard: Send + Sized + 'static {
    type Record: Debug + Send;
    type Timer: TimerEvent;
    type Reply: Debug + Send;
    /// The work that an operation postpones until its records are committed.
    type Pending: Send;

    /// If true, an operation without records fails at once while a record that has timed out is uncommitted.
    /// This is for operations that brokers send in batches, where one that waits holds up all the others.
    fn fails_fast_while_stalled() -> bool {
        false
    }

    /// Returns the key and the value.
    fn encode(record: &Self::Record) -> Result<(Bytes, Option<Bytes>), WireError>;
    /// Returns `None` for a record of an unknown type, which is skipped.
    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self::Record>, WireError>;

    /// Called during a load before the records of each batch, with the time at which it was written.
    fn set_batch_time(&mut self, _time_ms: i64) {}
    /// A fast path for loading that applies a record without `decode`. Returns false if it cannot.
    fn replay_raw(&mut self, _offset: i64, _producer_id: i64, _key: &[u8], _value: Option<&[u8]>) -> bool {
        false
    }
    /// Applies a record that was loaded or is about to be appended. `producer_id` is -1 outside transactions.
    fn replay(&mut self, offset: i64, producer_id: i64, record: Self::Record);
    fn replay_end_transaction_marker(&mut self, offset: i64, producer_id: i64, committed: bool);
    /// Records below this offset are committed.
    fn commit(&mut self, offset: i64);
    /// Undoes the records from this offset on, which could not be appended.
    fn revert(&mut self, offset: i64) -> Vec<Effect<Self::Timer, Self::Reply>>;

    /// Called before each operation, for a shard that needs the time while it replays that one's records.
    fn set_time(&mut self, _now_ms: i64) {}
    /// Called once after the load, before any operation.
    fn on_loaded(&mut self, context: &OperationContext, image: &Arc<MetadataImage>) -> Outcome<Self, ()>;
    fn on_metadata_update(
        &mut self,
        _image: &Arc<MetadataImage>,
        _changes: &TopicChanges,
    ) -> Vec<Effect<Self::Timer, Self::Reply>> {
        Vec::new()
    }
    /// Called last, before the shard is dropped.
    fn on_unloaded(&mut self) -> Vec<Effect<Self::Timer, Self::Reply>> {
        Vec::new()
    }
    fn on_timer(&mut self, context: &OperationContext, event: Self::Timer) -> Outcome<Self, ()>;
    /// Continues an operation's `pending` work, when its records are committed or have failed.
    fn on_appended(
        &mut self,
        context: &OperationContext,
        pending: Self::Pending,
        result: Result<(), ErrorCode>,
    ) -> Outcome<Self, ()>;
}
