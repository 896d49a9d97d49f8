//! Produce in two stages. The append fixes the order of the records, and then the request waits for the
//! replicas. `Appended::settle` decides each partition's result without waiting.
//!
//! The sync of `flush.messages` belongs to the second stage. So the leader and its followers sync at the same
//! time, and so do the partitions of a request and the requests of a connection.
//!
//! A batch is validated before any lock is taken. If that turns out to be long work, it begins again on the
//! blocking pool. The request waits for it, so the batches of a connection keep their order. It also waits
//! for an append that needs the disk, as for a roll. Its other partitions then prepare theirs side by side.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::schema_check::{BatchCheck, UnfitInBatch};
use crate::waiting::purgatory::{Watermark, wait_for_all};
use crate::{ACKS_ALL, Partition, ReplicaError, ReplicaManager, TopicIdPartition};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::MARK;
use kavka_log::validator::{Inspector, RECORD_ERRORS_MAX, ValidationError};
use kavka_log::{
    AppendOrigin, LogAppendInfo, LogError, PlannedAppend, TransactionCheck, UnifiedLog, VerificationGuard,
};
use kavka_protocol::internal_topics;
use kavka_record::BatchHeader;
use kavka_record::effort::{BRIEF_WORK_MAX, Effort};
use kavka_telemetry::debug;

/// One record that made its batch fail (KIP-467).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedRecord {
    pub batch_index: i32,
    pub message: Option<String>,
}

/// One partition's part of a Produce response. Unknown offsets are -1.
#[derive(Debug, Clone)]
pub struct AppendResult {
    pub error: Option<ReplicaError>,
    pub base_offset: i64,
    pub last_offset: i64,
    /// -1 unless the topic uses LogAppendTime.
    pub log_append_time_ms: i64,
    pub log_start_offset: i64,
    pub record_errors: Vec<RefusedRecord>,
    pub error_message: Option<String>,
    pub unfit: Option<Box<UnfitInBatch>>,
}

impl AppendResult {
    fn appended(info: &LogAppendInfo) -> Self {
        Self {
            error: None,
            base_offset: info.first_offset,
            last_offset: info.last_offset,
            log_append_time_ms: info.log_append_time,
            log_start_offset: info.log_start_offset,
            record_errors: Vec::new(),
            error_message: None,
            unfit: None,
        }
    }

    pub fn failed(error: ReplicaError) -> Self {
        Self {
            error: Some(error),
            base_offset: -1,
            last_offset: -1,
            log_append_time_ms: -1,
            log_start_offset: -1,
            record_errors: Vec::new(),
            error_message: None,
            unfit: None,
        }
    }

    fn read_only(name: &TopicPartition) -> Self {
        let (topic, partition) = (&name.topic, name.to_string());
        Self {
            error_message: Some(format!(
                "Topic {topic} is read-only until `kavka mirror promote` or `kavka restore` has ended its copy."
            )),
            ..Self::failed(ReplicaError::PolicyViolation { partition })
        }
    }

    /// Kafka adds the log start offset to most errors, and a message only to errors of single records.
    fn refused(error: ReplicaError, partition: Option<&Partition>) -> Self {
        // This is how a marked log refuses. Any other limit is enforced by the validator.
        if let ReplicaError::Log(LogError::RecordTooLarge {
            topic_partition, max, ..
        }) = &error
            && *max == MARK as usize
        {
            return Self::read_only(topic_partition);
        }
        let has_log_start_offset = !omits_log_start_offset(&error);
        let mut result = Self::failed(error);
        if has_log_start_offset {
            result.log_start_offset = partition
                .and_then(|partition| partition.leader_offsets().ok())
                .map_or(-1, |offsets| offsets.log_start_offset);
        }
        if let Some(ReplicaError::Log(LogError::Validation(
            ValidationError::InvalidRecord {
                message,
                record_errors,
            }
            | ValidationError::InvalidTimestamp {
                message,
                record_errors,
            },
        ))) = &mut result.error
            && !record_errors.is_empty()
        {
            result.error_message = Some(message.clone());
            result.record_errors = std::mem::take(record_errors)
                .into_iter()
                .map(|error| RefusedRecord {
                    batch_index: error.batch_index,
                    message: error.message,
                })
                .collect();
        }
        if let Some(ValidationError::RegistryUnavailable(reason)) =
            result.error.as_ref().and_then(of_validation)
        {
            result.error_message = Some(reason.clone());
        }
        result
    }
}

fn of_validation(error: &ReplicaError) -> Option<&ValidationError> {
    match error {
        ReplicaError::Log(LogError::Validation(error)) => Some(error),
        _ => None,
    }
}

/// The errors that Kafka's `ReplicaManager.appendToLocalLog` returns without a log start offset.
fn omits_log_start_offset(error: &ReplicaError) -> bool {
    matches!(
        error,
        ReplicaError::UnknownTopicOrPartition { .. }
            | ReplicaError::NotLeaderOrFollower { .. }
            | ReplicaError::KafkaStorage { .. }
            | ReplicaError::InvalidTopic { .. }
            | ReplicaError::Log(
                LogError::RecordTooLarge { .. }
                    | LogError::RecordBatchTooLarge { .. }
                    | LogError::CorruptRecord { .. }
                    | LogError::Storage { .. }
                    | LogError::NoSpace { .. }
                    | LogError::DirectoryOffline { .. }
                    | LogError::NoLogDirectory
                    | LogError::Closed { .. }
                    | LogError::Validation(
                        ValidationError::CorruptRecord(_) | ValidationError::RecordTooLarge(_)
                    )
            )
    )
}

/// An append with `acks=all` that waits until the high watermark reaches `required_offset`.
struct PendingAppend {
    /// The position of its result in the request's results.
    index: usize,
    partition: Arc<Partition>,
    leader_epoch: i32,
    required_offset: i64,
}

impl PendingAppend {
    fn is_replicated(&self) -> Result<bool, ReplicaError> {
        self.partition
            .is_replicated(self.leader_epoch, self.required_offset)
    }
}

/// An append that has succeeded so far.
struct Written {
    partition: Arc<Partition>,
    leader_epoch: i32,
}

/// An append that waits until its log is flushed up to `end_offset`, because of `flush.messages`.
struct PendingFlush {
    /// The position of its result in the request's results.
    index: usize,
    partition: Arc<Partition>,
    log: Arc<UnifiedLog>,
    end_offset: i64,
}

/// What the appends of a request have done so far.
#[derive(Default)]
struct RequestWork {
    /// The work on this thread since it was last given up.
    spent: u64,
    /// An append has had to wait for the disk.
    has_waited: bool,
    /// When it stops waiting for schemas.
    schema_deadline: Option<Instant>,
}

/// How a batch is to be appended.
struct Admission {
    origin: AppendOrigin,
    transaction: TransactionCheck,
    schemas: Option<Box<BatchCheck>>,
}

fn inspector(check: &mut Option<Box<BatchCheck>>) -> Option<&mut dyn Inspector> {
    check.as_deref_mut().map(|check| check as &mut dyn Inspector)
}

/// The batches of a request. Most have only one.
pub type SentBatches = SmallVec<(TopicIdPartition, Bytes), 1>;
type Results = SmallVec<(TopicIdPartition, AppendResult), 1>;

/// A produce whose records are in the leader's log, but not necessarily synced or replicated.
pub struct Appended {
    results: Results,
    pending: SmallVec<PendingAppend, 1>,
    flushes: Vec<PendingFlush>,
    /// `None` if nothing has to be waited for.
    deadline: Option<Instant>,
}

impl Appended {
    fn done(results: Results) -> Self {
        Self {
            results,
            pending: SmallVec::new(),
            flushes: Vec::new(),
            deadline: None,
        }
    }

    /// Notes what the append whose result is pushed next has to wait for: its flush, and the replicas.
    fn add_waits(&mut self, written: Written, last_offset: i64, required_acks: i16) {
        let index = self.results.len();
        // The high watermark is the offset after the last committed record.
        let (log, end_offset) = (written.partition.log(), last_offset + 1);
        if required_acks != 0
            && log.syncs_appends()
            && !matches!(log.is_flushed_as_required(end_offset), Ok(true))
        {
            let partition = written.partition.clone();
            self.flushes.push(PendingFlush {
                index,
                partition,
                log,
                end_offset,
            });
        }
        if required_acks == ACKS_ALL {
            self.pending.push(PendingAppend {
                index,
                partition: written.partition,
                leader_epoch: written.leader_epoch,
                required_offset: end_offset,
            });
        }
    }

    /// True if every partition has its final result.
    pub fn is_complete(&self) -> bool {
        self.pending.is_empty() && self.flushes.is_empty()
    }

    /// The results in the order of the entries. They are final only if `is_complete`.
    pub fn into_results(self) -> Vec<(TopicIdPartition, AppendResult)> {
        self.results.into_vec()
    }

    /// Like `into_results`, without an allocation for a single result.
    pub fn results(&self) -> &[(TopicIdPartition, AppendResult)] {
        &self.results
    }

    /// Waits for the flushes, and then for the replicas or the timeout. Returns the results in the order of
    /// the entries.
    pub async fn completed(mut self) -> Vec<(TopicIdPartition, AppendResult)> {
        self.complete().await;
        self.into_results()
    }

    /// Like `completed`. The results are final afterwards.
    pub async fn complete(&mut self) {
        for flush in std::mem::take(&mut self.flushes) {
            let flushed = flush.partition.await_required_flush(&flush.log, flush.end_offset);
            if let Err(error) = Box::pin(flushed).await {
                let (_, result) = &mut self.results[flush.index];
                *result = AppendResult::failed(error.into());
                self.pending.retain(|pending| pending.index != flush.index);
            }
        }
        self.settle();
        // This is a loop because a new leader epoch also wakes the request, and may leave an append pending.
        while !self.pending.is_empty() && self.changed().await {
            self.settle();
        }
        // The wait is for all partitions together, so some may have been replicated although it timed out.
        self.settle();
        for pending in self.pending.drain(..) {
            let (_, result) = &mut self.results[pending.index];
            result.error = Some(ReplicaError::RequestTimedOut);
        }
    }

    /// Waits until every pending partition has had an event. Returns false if the deadline came first.
    async fn changed(&self) -> bool {
        wait_for_all(
            &self.pending,
            |pending| {
                (
                    &pending.partition.waiters,
                    Watermark::High(pending.required_offset),
                )
            },
            |pending| matches!(pending.is_replicated(), Ok(false)),
            self.deadline.unwrap_or_else(Instant::now),
        )
        .await
    }

    /// Takes the outcome of each pending append that is replicated or has failed. The others keep waiting.
    pub fn settle(&mut self) {
        let results = &mut self.results;
        self.pending.retain(|pending| match pending.is_replicated() {
            Ok(is_replicated) => !is_replicated,
            Err(error) => {
                // The offsets stay in the response, as in Kafka.
                let (_, result) = &mut results[pending.index];
                result.error = Some(error);
                false
            }
        });
    }
}

/// The guards that allow transactional batches to open their transactions.
pub type VerificationGuards = HashMap<TopicPartition, VerificationGuard>;

impl ReplicaManager {
    /// The first stage of a produce: appends each entry to its partition. It waits only for the writes, and
    /// for schemas. `is_of_node` says whether the sender may act as a node.
    pub async fn append_records(
        &self,
        timeout_ms: u64,
        required_acks: i16,
        internal_topics_allowed: bool,
        entries: SentBatches,
        guards: &VerificationGuards,
        is_of_node: impl Fn() -> bool,
    ) -> Appended {
        if !matches!(required_acks, -1..=1) {
            let invalid = ReplicaError::InvalidRequiredAcks { acks: required_acks };
            let results = entries
                .into_iter()
                .map(|(id, _)| (id, AppendResult::failed(invalid.clone())));
            return Appended::done(results.collect());
        }
        self.append_all(timeout_ms, required_acks, entries, |id, records| {
            let topic: &str = &id.topic_partition.topic;
            if !internal_topics_allowed && internal_topics::is_internal(topic) {
                let topic = topic.to_owned();
                return Err(ReplicaError::InvalidTopic { topic });
            }
            let transaction = TransactionCheck {
                must_be_verified: self.verifies_transactions(),
                guard: guards.get(&id.topic_partition).copied(),
                ..Default::default()
            };
            Ok(Admission {
                origin: AppendOrigin::Client,
                transaction,
                schemas: self.batch_check(&id.topic_partition.topic, records, &is_of_node),
            })
        })
        .await
    }

    /// Appends transaction markers, which need all in-sync replicas.
    pub async fn append_markers(
        &self,
        timeout_ms: u64,
        transaction_version: i16,
        entries: Vec<(TopicIdPartition, Bytes)>,
    ) -> Appended {
        let transaction = TransactionCheck {
            marker_version: transaction_version,
            ..Default::default()
        };
        self.append_all(timeout_ms, ACKS_ALL, entries.into(), |_, _| {
            Ok(Admission {
                origin: AppendOrigin::Coordinator,
                transaction,
                schemas: None,
            })
        })
        .await
    }

    async fn append_all(
        &self,
        timeout_ms: u64,
        required_acks: i16,
        entries: SentBatches,
        admit: impl Fn(&TopicIdPartition, &[u8]) -> Result<Admission, ReplicaError>,
    ) -> Appended {
        let mut appended = Appended::done(Results::with_capacity(entries.len()));
        let (mut work, mut record_errors_left) = (RequestWork::default(), RECORD_ERRORS_MAX);
        let (mut entries, mut are_prepared) = (entries.into_iter(), false);
        loop {
            if work.has_waited && !are_prepared {
                are_prepared = true;
                Box::pin(self.prepare_appends(entries.as_slice())).await;
            }
            let Some((id, records)) = entries.next() else {
                break;
            };
            // Many brief batches add up to long work.
            if work.spent >= BRIEF_WORK_MAX {
                tokio::task::yield_now().await;
                work.spent = 0;
            }
            let mut result = match admit(&id, &records) {
                Err(error) => AppendResult::failed(error),
                Ok(admission) => {
                    let (result, written) = self
                        .append_to_local_log(&id, records, required_acks, admission, &mut work)
                        .await;
                    if let Some(written) = written {
                        appended.add_waits(written, result.last_offset, required_acks);
                    }
                    result
                }
            };
            // A few compressed bytes can hold many bad records, so the limit is for the whole request.
            // Each refused batch still names one of its records.
            result.record_errors.truncate(record_errors_left.max(1));
            result.record_errors.shrink_to_fit();
            record_errors_left = record_errors_left.saturating_sub(result.record_errors.len());
            appended.results.push((id, result));
        }
        // If the leader is the only in-sync replica, the records are committed already.
        appended.settle();
        if !appended.is_complete() {
            appended.deadline = Some(Instant::now() + Duration::from_millis(timeout_ms));
        }
        appended
    }

    /// Partitions that were created together also roll together, so one wait for the disk announces more.
    async fn prepare_appends(&self, entries: &[(TopicIdPartition, Bytes)]) {
        let mut jobs = Vec::new();
        for (id, records) in entries {
            let Ok(partition) = self.partition_of_topic(id, ReplicaError::UnknownTopicId) else {
                continue;
            };
            let (plan, log_dir) = (PlannedAppend::of(records), partition.log().parent_dir());
            let slot = self.gate.inline_slot(&log_dir).await;
            if slot.is_some_and(|_slot| partition.append_may_wait(&plan)) {
                let turn = self.gate.slow_turn(&log_dir).await;
                jobs.push(turn.start(move || partition.prepare_append(&plan)));
            }
        }
        for job in jobs {
            job.await;
        }
    }

    /// Notes a batch that is refused because its partition is not yet known or led here. No later batch of
    /// its producer may overtake it. `id` needs only the topic's id or only its name.
    pub fn remember_early_batch(&self, id: &TopicIdPartition, records: &[u8]) {
        let Some(batch) = BatchHeader::parse(records)
            .ok()
            .filter(BatchHeader::has_producer_id)
        else {
            return;
        };
        // The lock comes before the lookup, so that the partition cannot become hosted in between.
        let (mut early_batches, now_ms) = (self.early_batches.lock(), self.clock.monotonic_ms());
        let hosted = match id.topic_id.is_nil() {
            true => self.get_partition(&id.topic_partition).ok(),
            false => self.partition_by_key(id.key()),
        };
        match hosted {
            Some(partition) => partition
                .refused_batches
                .lock()
                .remember_early(id, &batch, now_ms),
            None => early_batches.remember(id, &batch, now_ms),
        }
    }

    /// Appends one batch, and adds what it has done on this thread to `work`.
    async fn append_to_local_log(
        &self,
        id: &TopicIdPartition,
        records: Bytes,
        required_acks: i16,
        mut admission: Admission,
        work: &mut RequestWork,
    ) -> (AppendResult, Option<Written>) {
        let partition = match self.partition_of_topic(id, ReplicaError::UnknownTopicId) {
            Ok(partition) => partition,
            Err(error) => {
                self.remember_early_batch(id, &records);
                return (AppendResult::refused(error, None), None);
            }
        };
        let appended = loop {
            let appended = self
                .validate_and_append(&partition, &records, required_acks, &mut admission, work)
                .await;
            match (
                appended.as_ref().err().and_then(of_validation),
                &mut admission.schemas,
            ) {
                (Some(ValidationError::SchemaAwaited), Some(check)) => {
                    Box::pin(check.await_schemas(&mut work.schema_deadline)).await;
                }
                _ => break appended,
            }
        };
        // Any other batch comes again, or was counted before.
        let counts = match &appended {
            Ok(info) => !info.duplicate,
            Err(error) => matches!(of_validation(error), Some(ValidationError::InvalidRecord { .. })),
        };
        let (mut result, written) = finish_append(id, partition, appended);
        result.unfit = admission
            .schemas
            .filter(|_| counts)
            .and_then(|check| check.unfit.map(Box::new));
        (result, written)
    }

    /// An `Effort` limits the work of a validation. If a brief one is not enough, both steps run on the
    /// blocking pool.
    async fn validate_and_append(
        &self,
        partition: &Arc<Partition>,
        records: &Bytes,
        required_acks: i16,
        admission: &mut Admission,
        work: &mut RequestWork,
    ) -> Result<LogAppendInfo, ReplicaError> {
        let (origin, check) = (admission.origin, admission.transaction);
        let log = partition.log();
        let (appending, now_ms) = (partition.clone(), self.clock.now_ms());
        let validated = Effort::Brief.attempt(|allowance| {
            let inspector = inspector(&mut admission.schemas);
            let batch = log.validate(records.clone(), origin, now_ms, allowance, inspector);
            work.spent += allowance.spent();
            batch
        });
        let appended = match validated {
            Some(batch) => {
                let plan = batch.plan();
                let append = move |partition: &Partition| {
                    partition.append_validated(batch, required_acks, None, now_ms, &check)
                };
                self.run_append(appending, &log, plan, work, append).await
            }
            // The validation was too long for this thread.
            None => {
                let (log_dir, clock, records) = (log.parent_dir(), self.clock.clone(), records.clone());
                // The job hands the check back with its result.
                let mut schemas = admission.schemas.take();
                // The append is a part of the job, so that rebuilt batches cannot pile up in memory.
                let append = move |effort: Effort| {
                    let batch = effort.attempt(|allowance| {
                        log.validate(
                            records.clone(),
                            origin,
                            now_ms,
                            allowance,
                            inspector(&mut schemas),
                        )
                    })?;
                    appending.prepare_append(&batch.plan());
                    let appended =
                        appending.append_validated(batch, required_acks, None, clock.now_ms(), &check);
                    Some((appended, schemas.take()))
                };
                let done = Box::pin(self.gate.run_long(&log_dir, append)).await;
                done.map(|(appended, schemas)| {
                    admission.schemas = schemas;
                    appended
                })
            }
        };
        // The gate returns `None` if the runtime has shut down.
        appended.unwrap_or(Err(ReplicaError::RequestTimedOut))
    }

    /// Appends on this thread, unless that may wait for the disk. Returns `None` if the runtime shuts down.
    async fn run_append<T: Send + 'static>(
        &self,
        partition: Arc<Partition>,
        log: &UnifiedLog,
        plan: PlannedAppend,
        work: &mut RequestWork,
        append: impl FnOnce(&Partition) -> T + Send + 'static,
    ) -> Option<T> {
        let mut is_slow = false;
        if let Some(_slot) = self.gate.inline_slot(log.parent_path()).await {
            is_slow = partition.append_may_wait(&plan);
            if !is_slow {
                return Some(append(&partition));
            }
        }
        work.has_waited |= is_slow;
        let job = move || {
            partition.prepare_append(&plan);
            append(&partition)
        };
        Box::pin(self.gate.run_on_pool(log.parent_path(), is_slow, job)).await
    }
}

/// Counts the append in the metrics, and builds its result.
fn finish_append(
    id: &TopicIdPartition,
    partition: Arc<Partition>,
    appended: Result<LogAppendInfo, ReplicaError>,
) -> (AppendResult, Option<Written>) {
    for traffic in partition.traffic() {
        traffic.produces.count(appended.as_ref().err());
    }
    match appended {
        Ok(info) => (
            AppendResult::appended(&info),
            Some(Written {
                partition,
                leader_epoch: info.last_leader_epoch,
            }),
        ),
        Err(error) => {
            debug!(partition = %id.topic_partition, %error, "append refused");
            (AppendResult::refused(error, Some(&partition)), None)
        }
    }
}

#[cfg(test)]
#[path = "delayed_produce_test.rs"]
mod delayed_produce_test;
