//! Runs the operations of one loaded shard: batches and appends their records, and responds once the records
//! are committed. The driver is synchronous; `task` feeds it events and the high watermark.
//!
//! ```text
//!       committed            written             next
//!  ---------|--- `deferred` ----|---- `batch` ----|
//!           high watermark      end of the log
//! ```
//!
//! A turn handles the events that have arrived and the timers that are due, and ends with `settle`.
//!
//! What an operation leaves to do after the commit is its `CommitWaiter`. The waiter moves from `batch` to
//! `deferred` when the batch is appended, and to `finished` when its result is known. A failed append is
//! reverted in the shard. A timeout is not, because the records may still be committed.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::log::{PartitionLog, error_code};
use super::shard::{
    CoordinatorShard, Effect, OperationContext, Outcome, Token, TopicChanges, TransactionEnd,
    TransactionalAppend,
};
use super::timer::{TimerEvent, TimerQueue};
use kavka_concepts::TopicPartition;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_log::TransactionCheck;
use kavka_metadata::MetadataImage;
use kavka_protocol::ErrorCode;
use kavka_record::compression::Compression;
use kavka_record::control_record::{ControlRecordType, EndTransactionMarker, control_batch};
use kavka_record::reader::DECODED_SIZE_MAX;
use kavka_record::{BatchBuilder, BatchOptions, NO_PRODUCER_ID, RECORD_BATCH_OVERHEAD};
use kavka_telemetry::{error, warn};

/// Receives the result of a write: committed, or the reason why not.
pub(crate) type Completion = Box<dyn FnOnce(Result<(), ErrorCode>) + Send>;
/// A write runs on the shard and returns an `Outcome`. The `response` in that is the callback that answers
/// the caller, or `None` if no caller waits.
pub(crate) type WriteOperation<S> =
    Box<dyn FnOnce(&mut S, &OperationContext) -> Outcome<S, Option<Completion>> + Send>;
/// A read is given the shard and the committed offset.
pub(crate) type ReadOperation<S> = Box<dyn FnOnce(&S, i64) + Send>;

pub(crate) enum ShardEvent<S: CoordinatorShard> {
    Write {
        /// A reply to park before the operation runs.
        parked: Option<(Token, oneshot::Sender<S::Reply>)>,
        operation: WriteOperation<S>,
    },
    Read(ReadOperation<S>),
    EndTransaction {
        end: TransactionEnd,
        answer: Completion,
    },
}

/// The parts of an operation that wait for its records to be committed.
struct CommitWaiter<S: CoordinatorShard> {
    /// The work that the shard continues with, in `on_appended`.
    pending: Option<S::Pending>,
    answer: Option<Completion>,
    /// The operation's parked reply, which is dropped if the operation fails.
    parked: Option<Token>,
}

/// Waiters that succeed when the high watermark reaches `offset`, or time out at `deadline_ms`.
struct AwaitingCommit<S: CoordinatorShard> {
    offset: i64,
    deadline_ms: MonotonicMs,
    waiting: Vec<CommitWaiter<S>>,
}

/// A key and a value.
type EncodedRecord = (Bytes, Option<Bytes>);

struct OpenBatch<S: CoordinatorShard> {
    base_offset: i64,
    transaction: Option<TransactionalAppend>,
    records: Vec<EncodedRecord>,
    size: usize,
    waiting: Vec<CommitWaiter<S>>,
}

/// The log has records that the shard has not seen, so the shard must be loaded again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OutOfSync;

#[derive(Debug, Clone)]
pub(crate) struct AppendConfig {
    pub compression: Compression,
    /// Kafka's group coordinator writes 0 into every batch, and its transaction coordinator -1.
    pub base_sequence: i32,
    /// An operation that is not committed within this time fails with REQUEST_TIMED_OUT.
    pub write_timeout_ms: i64,
}

/// An upper bound for the size of a record without its key and value.
const RECORD_OVERHEAD_MAX: usize = 32;
/// Batches are cut here even where the topic allows more.
const BATCH_BYTES: usize = 512 * 1024;
/// Further timers that are due wait for the next turn, so that events and commits are handled in between.
const TIMERS_PER_TURN: usize = 1000;

pub(crate) struct ShardDriver<S: CoordinatorShard> {
    topic_partition: TopicPartition,
    leader_epoch: i32,
    config: AppendConfig,
    log: Arc<dyn PartitionLog>,
    clock: Arc<dyn Clock>,
    shard: S,
    timers: TimerQueue<S::Timer>,
    parked: HashMap<Token, oneshot::Sender<S::Reply>>,
    batch: Option<OpenBatch<S>>,
    deferred: VecDeque<AwaitingCommit<S>>,
    finished: VecDeque<(CommitWaiter<S>, Result<(), ErrorCode>)>,
    /// The high watermark, as far as the shard has been told.
    committed: i64,
    /// The end of the log.
    written: i64,
    /// The offset of the next record. The shard has applied all records below it.
    next: i64,
    /// The offset for which the last write that timed out was waiting.
    timed_out: i64,
    out_of_sync: bool,
    /// Only the first of a series of failed appends is logged, because clients retry many times a second.
    is_failing: bool,
}

impl<S: CoordinatorShard> ShardDriver<S> {
    /// The shard has replayed the log up to `written`, and all of that is committed.
    pub fn new(
        topic_partition: TopicPartition,
        leader_epoch: i32,
        config: AppendConfig,
        log: Arc<dyn PartitionLog>,
        clock: Arc<dyn Clock>,
        shard: S,
        written: i64,
    ) -> Self {
        Self {
            topic_partition,
            leader_epoch,
            config,
            log,
            clock,
            shard,
            timers: TimerQueue::default(),
            parked: HashMap::new(),
            batch: None,
            deferred: VecDeque::new(),
            finished: VecDeque::new(),
            committed: written,
            written,
            next: written,
            timed_out: written,
            out_of_sync: false,
            is_failing: false,
        }
    }

    #[cfg(test)]
    pub fn shard(&self) -> &S {
        &self.shard
    }

    pub fn set_leader_epoch(&mut self, leader_epoch: i32) {
        self.leader_epoch = leader_epoch;
    }

    fn begin_operation(&mut self) -> OperationContext {
        let now_ms = self.clock.now_ms();
        self.shard.set_time(now_ms);
        OperationContext {
            now_ms,
            monotonic_ms: self.clock.monotonic_ms(),
            expiry_ms: self.clock.expiry_ms(),
            next_offset: self.next,
        }
    }

    pub fn start(&mut self, image: &Arc<MetadataImage>) {
        let context = self.begin_operation();
        let outcome = self.shard.on_loaded(&context, image);
        self.apply_without_caller(outcome);
    }

    pub fn on_metadata_update(&mut self, image: &Arc<MetadataImage>, changes: &TopicChanges) {
        let effects = self.shard.on_metadata_update(image, changes);
        self.run_effects(effects);
    }

    pub fn handle(&mut self, event: ShardEvent<S>) {
        match event {
            ShardEvent::Write { parked, operation } => {
                let mut parked_token = None;
                if let Some((token, sender)) = parked {
                    self.parked.insert(token, sender);
                    parked_token = Some(token);
                }
                let context = self.begin_operation();
                let outcome = operation(&mut self.shard, &context);
                self.apply(outcome, parked_token);
            }
            ShardEvent::Read(operation) => operation(&self.shard, self.committed),
            ShardEvent::EndTransaction { end, answer } => self.end_transaction(end, answer),
        }
    }

    /// Fires the timers that are due, and fails the writes that have timed out.
    pub fn on_time(&mut self) {
        let now_ms = self.clock.monotonic_ms();
        for _ in 0..TIMERS_PER_TURN {
            let Some(event) = self.timers.pop_due(now_ms) else {
                break;
            };
            let context = self.begin_operation();
            let outcome = self.shard.on_timer(&context, event);
            self.apply_without_caller(outcome);
        }
        let late = self.deferred.partition_point(|entry| entry.deadline_ms <= now_ms);
        if let Some(last) = self.deferred.range(..late).next_back() {
            self.timed_out = last.offset;
        }
        self.complete_deferred(late, Err(ErrorCode::RequestTimedOut));
    }

    pub fn on_high_watermark(&mut self, high_watermark: i64) {
        let committed = high_watermark.min(self.written);
        if committed <= self.committed {
            return;
        }
        assert!(
            committed <= self.next,
            "a record is applied before it is committed"
        );
        self.committed = committed;
        self.shard.commit(committed);
        let done = self.deferred.partition_point(|entry| entry.offset <= committed);
        self.complete_deferred(done, Ok(()));
    }

    /// True if `on_high_watermark` has something to do.
    pub fn is_behind(&self, high_watermark: i64) -> bool {
        high_watermark.min(self.written) > self.committed
    }

    /// The monotonic time at which `on_time` should be called next.
    pub fn next_deadline_ms(&self) -> Option<MonotonicMs> {
        let write_timeout = self.deferred.front().map(|first| first.deadline_ms);
        match (write_timeout, self.timers.next_deadline_ms()) {
            (Some(write_timeout), Some(timer)) => Some(write_timeout.min(timer)),
            (write_timeout, timer) => write_timeout.or(timer),
        }
    }

    /// Ends a turn: appends the batch and delivers the results. It repeats, since a result can cause new
    /// records.
    pub fn settle(&mut self, high_watermark: &dyn Fn() -> i64) -> Result<(), OutOfSync> {
        loop {
            while let Some((waiter, result)) = self.finished.pop_front() {
                self.deliver(waiter, result);
            }
            if self.batch.is_none() {
                break;
            }
            // If the append fails, its waiters get the error in the next pass.
            let _ = self.flush();
            self.on_high_watermark(high_watermark());
        }
        if self.out_of_sync { Err(OutOfSync) } else { Ok(()) }
    }

    /// Answers all unfinished operations with NOT_COORDINATOR.
    pub fn unload(mut self) {
        let effects = self.shard.on_unloaded();
        self.run_effects(effects);
        if let Some(batch) = self.batch.take() {
            self.complete(batch.waiting, Err(ErrorCode::NotCoordinator));
        }
        self.complete_deferred(self.deferred.len(), Err(ErrorCode::NotCoordinator));
        for (waiter, result) in std::mem::take(&mut self.finished) {
            if let Some(answer) = waiter.answer {
                answer(result);
            }
        }
        // The remaining parked replies are dropped with `self`, so their callers return NOT_COORDINATOR too.
    }

    /// Gives the result to the waiters of the oldest `count` entries of `deferred`.
    fn complete_deferred(&mut self, count: usize, result: Result<(), ErrorCode>) {
        let waiters = self.deferred.drain(..count).flat_map(|entry| entry.waiting);
        self.finished.extend(waiters.map(|waiter| (waiter, result)));
    }

    fn complete(&mut self, waiting: Vec<CommitWaiter<S>>, result: Result<(), ErrorCode>) {
        self.finished
            .extend(waiting.into_iter().map(|waiter| (waiter, result)));
    }

    fn deliver(&mut self, waiter: CommitWaiter<S>, result: Result<(), ErrorCode>) {
        if let Some(pending) = waiter.pending {
            let context = self.begin_operation();
            let outcome = self.shard.on_appended(&context, pending, result);
            self.apply_without_caller(outcome);
        }
        if let Some(answer) = waiter.answer {
            answer(result);
        }
        if result.is_err() {
            self.forget_parked(waiter.parked);
        }
    }

    /// Drops a parked reply. The request that waits for it then returns the error of its operation instead.
    fn forget_parked(&mut self, parked: Option<Token>) {
        if let Some(token) = parked {
            self.parked.remove(&token);
        }
    }

    fn run_effects(&mut self, effects: Vec<Effect<S::Timer, S::Reply>>) {
        for effect in effects {
            match effect {
                Effect::Schedule { after_ms, event } => {
                    let deadline_ms = self.clock.monotonic_ms().saturating_add(after_ms.max(0));
                    self.timers.schedule(deadline_ms, event);
                }
                Effect::ScheduleIfAbsent { after_ms, event } => {
                    let deadline_ms = self.clock.monotonic_ms().saturating_add(after_ms.max(0));
                    self.timers.schedule_if_absent(deadline_ms, event);
                }
                Effect::Cancel(event) => self.timers.cancel(&event.key()),
                Effect::Reply(token, reply) => {
                    if let Some(sender) = self.parked.remove(&token) {
                        // The client may have disconnected.
                        let _ = sender.send(reply);
                    }
                }
            }
        }
    }

    /// For an operation that no request has started, such as a timer. It has no response or parked reply.
    fn apply_without_caller(&mut self, outcome: Outcome<S, ()>) {
        self.apply(outcome.map(|()| None), None);
    }

    /// Runs an operation's effects at once, and adds its records to the batch.
    fn apply(&mut self, outcome: Outcome<S, Option<Completion>>, parked: Option<Token>) {
        self.run_effects(outcome.effects);
        let waiter = CommitWaiter {
            pending: outcome.pending,
            answer: outcome.response,
            parked,
        };
        if outcome.records.is_empty() {
            self.wait_for_earlier_records(waiter);
            return;
        }
        let is_transactional = outcome.transaction.is_some();
        let added = self.add_to_batch(
            outcome.records,
            outcome.replay,
            outcome.atomic,
            outcome.transaction,
        );
        if let Err(error) = added {
            // An operation may have changed the shard itself, instead of by replay. That is undone here.
            let effects = self.shard.revert(self.next);
            self.run_effects(effects);
            self.finished.push_back((waiter, Err(error)));
            return;
        }
        match &mut self.batch {
            Some(batch) => batch.waiting.push(waiter),
            None => self.finished.push_back((waiter, Ok(()))),
        }
        if is_transactional {
            // The log may refuse this producer, so no other operation may share the batch.
            let _ = self.flush();
        }
    }

    /// An operation without records may have read uncommitted state, so it waits too.
    fn wait_for_earlier_records(&mut self, waiter: CommitWaiter<S>) {
        if waiter.pending.is_none() && waiter.answer.is_none() {
            // Nobody waits: the operation was a timer, or it was refused and has already responded.
            self.forget_parked(waiter.parked);
            return;
        }
        // Pending work always waits, because the shard may ask for the same wait again as soon as it fails.
        if S::fails_fast_while_stalled() && self.committed < self.timed_out && waiter.pending.is_none() {
            self.finished.push_back((waiter, Err(ErrorCode::RequestTimedOut)));
        } else if let Some(batch) = &mut self.batch {
            batch.waiting.push(waiter);
        } else if self.committed < self.written {
            self.defer(vec![waiter]);
        } else {
            self.finished.push_back((waiter, Ok(())));
        }
    }

    /// Makes the waiters wait until all that is written so far is committed.
    fn defer(&mut self, waiting: Vec<CommitWaiter<S>>) {
        let deadline_ms = self.clock.monotonic_ms() + self.config.write_timeout_ms;
        self.deferred.push_back(AwaitingCommit {
            offset: self.written,
            deadline_ms,
            waiting,
        });
    }

    /// Fails if the batch would be too large to append, or to load again.
    fn build_batch(&self, records: &[EncodedRecord], options: BatchOptions) -> Result<Bytes, ErrorCode> {
        let (partition, now_ms) = (&self.topic_partition, self.clock.now_ms());
        // A load refuses to decompress a record above this size, so such a record must never be written.
        let is_unloadable = |record| size_of_record(record) > DECODED_SIZE_MAX;
        if options.compression != Compression::None && records.iter().any(is_unloadable) {
            error!(%partition, "a record is larger than the {DECODED_SIZE_MAX} bytes that can be loaded");
            return Err(ErrorCode::RecordListTooLarge);
        }
        let mut builder = BatchBuilder::new(options);
        for (key, value) in records {
            builder.append(now_ms, Some(key), value.as_deref(), &[]);
        }
        let batch = builder.build().map_err(|error| {
            error!(%partition, %error, "a batch of coordinator records cannot be built");
            ErrorCode::UnknownServerError
        })?;
        if batch.len() > self.log.max_message_bytes(partition) {
            error!(%partition, bytes = batch.len(), "a batch is larger than max.message.bytes");
            return Err(ErrorCode::RecordListTooLarge);
        }
        Ok(batch)
    }

    /// Adds the records to the batch, and with `replay` applies them to the shard. `atomic` records stay in
    /// one batch. Transactional records start a batch of their own.
    fn add_to_batch(
        &mut self,
        records: Vec<S::Record>,
        replay: bool,
        atomic: bool,
        transaction: Option<TransactionalAppend>,
    ) -> Result<(), ErrorCode> {
        let encoded: Result<Vec<_>, _> = records.iter().map(S::encode).collect();
        let encoded = encoded.map_err(|error| {
            error!(partition = %self.topic_partition, %error, "a record cannot be encoded");
            ErrorCode::UnknownServerError
        })?;
        let max_message_bytes = self.log.max_message_bytes(&self.topic_partition);
        let total_size: usize = encoded.iter().map(size_of_record).sum();
        let fit_in_one_batch = RECORD_BATCH_OVERHEAD + total_size <= max_message_bytes;
        let stay_together = atomic || transaction.is_some() || fit_in_one_batch;
        let options = batch_options(&self.config, transaction);
        if stay_together {
            self.check_size(&encoded, max_message_bytes, options)?;
        } else {
            for record in &encoded {
                self.check_size(std::slice::from_ref(record), max_message_bytes, options)?;
            }
        }

        let batch_size_max = max_message_bytes.min(BATCH_BYTES);
        if transaction.is_some() {
            // This keeps earlier records out of the transaction's batch. `apply` keeps later ones out.
            self.flush()?;
        }
        if stay_together {
            self.make_room(total_size, batch_size_max)?;
        }
        let producer_id = transaction.map_or(NO_PRODUCER_ID, |transaction| transaction.producer.producer_id);
        for (record, encoded) in records.into_iter().zip(encoded) {
            if !stay_together {
                self.make_room(size_of_record(&encoded), batch_size_max)?;
            }
            if replay {
                self.shard.replay(self.next, producer_id, record);
            }
            self.push_record(encoded, transaction);
        }
        Ok(())
    }

    /// Refuses records that are too large for a batch of their own. This must precede their replay, or they
    /// would fail the other operations in their batch.
    fn check_size(
        &self,
        records: &[EncodedRecord],
        max_message_bytes: usize,
        options: BatchOptions,
    ) -> Result<(), ErrorCode> {
        let size: usize = records.iter().map(size_of_record).sum();
        if RECORD_BATCH_OVERHEAD + size > max_message_bytes {
            // Compression may still make them fit, so the batch is built on trial.
            self.build_batch(records, options)?;
        }
        Ok(())
    }

    /// Opens a batch if none is open.
    fn push_record(&mut self, record: EncodedRecord, transaction: Option<TransactionalAppend>) {
        let batch = self.batch.get_or_insert_with(|| OpenBatch {
            base_offset: self.next,
            transaction,
            records: Vec::new(),
            size: RECORD_BATCH_OVERHEAD,
            waiting: Vec::new(),
        });
        batch.size += size_of_record(&record);
        batch.records.push(record);
        self.next += 1;
    }

    /// Appends the batch if `size` more bytes would not fit.
    fn make_room(&mut self, size: usize, max: usize) -> Result<(), ErrorCode> {
        match &self.batch {
            Some(batch) if batch.size + size > max => self.flush(),
            _ => Ok(()),
        }
    }

    /// Appends the batch. On failure it reverts the batch and fails its waiters, so callers may ignore the
    /// error.
    fn flush(&mut self) -> Result<(), ErrorCode> {
        let Some(batch) = self.batch.take() else {
            return Ok(());
        };
        let check = TransactionCheck {
            guard: batch.transaction.and_then(|transaction| transaction.guard),
            ..Default::default()
        };
        let options = batch_options(&self.config, batch.transaction);
        let built = self.build_batch(&batch.records, options);
        let appended = built.and_then(|bytes| self.append(bytes, check, self.next));
        if appended.is_ok() {
            self.defer(batch.waiting);
        } else {
            assert!(
                batch.base_offset >= self.committed,
                "a committed record is never undone"
            );
            let effects = self.shard.revert(batch.base_offset);
            self.run_effects(effects);
            self.next = batch.base_offset;
            self.complete(batch.waiting, appended);
        }
        appended
    }

    /// Appends a batch, after which the log must end at `expected`.
    fn append(&mut self, batch: Bytes, check: TransactionCheck, expected: i64) -> Result<(), ErrorCode> {
        let partition = &self.topic_partition;
        let appended = self.log.append(partition, self.leader_epoch, batch, check);
        let was_failing = std::mem::replace(&mut self.is_failing, appended.is_err());
        let end = appended.map_err(|error| {
            if !was_failing {
                warn!(%partition, %error, "the coordinator's records could not be written");
            }
            error_code(&error)
        })?;
        if end != expected {
            error!(%partition, end, expected, "the log ends elsewhere; reloading the coordinator");
            self.out_of_sync = true;
            return Err(ErrorCode::NotCoordinator);
        }
        self.written = end;
        Ok(())
    }

    /// Appends the open batch and then a transaction marker, and applies the marker.
    fn end_transaction(&mut self, end: TransactionEnd, answer: Completion) {
        let waiter = CommitWaiter {
            pending: None,
            answer: Some(answer),
            parked: None,
        };
        let _ = self.flush();
        let check = TransactionCheck {
            marker_version: end.transaction_version,
            ..Default::default()
        };
        let marker = marker_batch(end, self.clock.now_ms());
        let end_after_marker = self.next + 1;
        match marker.and_then(|batch| self.append(batch, check, end_after_marker)) {
            Ok(()) => {
                let producer_id = end.producer.producer_id;
                self.shard
                    .replay_end_transaction_marker(self.next, producer_id, end.committed);
                self.next = end_after_marker;
                self.defer(vec![waiter]);
            }
            Err(error) => self.complete(vec![waiter], Err(error)),
        }
    }
}

/// The control batch that ends a transaction.
pub(crate) fn marker_batch(end: TransactionEnd, now_ms: i64) -> Result<Bytes, ErrorCode> {
    let control_type = match end.committed {
        true => ControlRecordType::Commit,
        false => ControlRecordType::Abort,
    };
    let marker = EndTransactionMarker {
        control_type,
        coordinator_epoch: end.coordinator_epoch,
    };
    let options = BatchOptions {
        producer_id: end.producer.producer_id,
        producer_epoch: end.producer.producer_epoch,
        is_transactional: true,
        ..Default::default()
    };
    control_batch(options, control_type, &marker.value(), now_ms).map_err(|error| {
        error!(%error, "a marker cannot be built");
        ErrorCode::UnknownServerError
    })
}

fn size_of_record((key, value): &EncodedRecord) -> usize {
    RECORD_OVERHEAD_MAX + key.len() + value.as_ref().map_or(0, Bytes::len)
}

fn batch_options(config: &AppendConfig, transaction: Option<TransactionalAppend>) -> BatchOptions {
    let options = BatchOptions {
        compression: config.compression,
        base_sequence: config.base_sequence,
        ..Default::default()
    };
    match transaction {
        None => options,
        Some(TransactionalAppend { producer, .. }) => BatchOptions {
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            is_transactional: true,
            ..options
        },
    }
}

#[cfg(test)]
#[path = "driver_test.rs"]
pub(crate) mod driver_test;
