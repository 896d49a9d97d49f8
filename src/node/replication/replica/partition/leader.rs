//! What a partition does as the leader: it appends, raises the high watermark and changes the ISR.
//!
//! `role` is a lock that appends share and that a change of role takes alone. `waiters` are the requests that
//! wait for this partition. `list_for_check` makes the periodic check of ISRs and disks look at it next time.

use bytes::Bytes;

use super::Partition;
use crate::isr::replica_state::{IsrDecision, IsrProposal, PartitionState};
use crate::waiting::purgatory::NewBytes;
use crate::{ACKS_ALL, ReplicaError};
use kavka_log::producer_state::BatchStart;
use kavka_log::validator::ValidationError;
use kavka_log::{
    AppendOrigin, LogAppendInfo, LogError, PlannedAppend, Promise, TransactionCheck, UnifiedLog,
    ValidatedAppend, VerificationGuard, VerificationRequest,
};
use kavka_record::BatchHeader;
use kavka_record::effort::Allowance;
use kavka_telemetry::{info, warn};

/// `DeleteRecordsRequest.HIGH_WATERMARK`.
const DELETE_UP_TO_HIGH_WATERMARK: i64 = -1;

/// What an append has added for the fetches that wait.
fn new_bytes(origin: AppendOrigin, info: &LogAppendInfo) -> NewBytes {
    if info.duplicate {
        return NewBytes::Records(0);
    }
    match origin {
        AppendOrigin::Coordinator => NewBytes::Marker(info.valid_bytes),
        _ => NewBytes::Records(info.valid_bytes),
    }
}

fn lacks_registry(error: &LogError) -> bool {
    matches!(
        error,
        LogError::Validation(ValidationError::RegistryUnavailable(_))
    )
}

impl Partition {
    /// The result's `last_leader_epoch` is the epoch to pass to `is_replicated`.
    pub(crate) fn append_as_leader(
        &self,
        records: &Bytes,
        origin: AppendOrigin,
        required_acks: i16,
        expected_epoch: Option<i32>,
        now_ms: i64,
        check: &TransactionCheck,
    ) -> Result<LogAppendInfo, ReplicaError> {
        let batch = self
            .log()
            .validate(records.clone(), origin, now_ms, &Allowance::unlimited(), None);
        self.prepare_append(&batch.plan());
        self.append_validated(batch, required_acks, expected_epoch, now_ms, check)
    }

    /// True if the append must not run on a thread that partitions share.
    pub(crate) fn append_may_wait(&self, plan: &PlannedAppend) -> bool {
        self.may_sync_in_write() || self.log.load().append_may_wait(plan)
    }

    /// Does the waiting of a leader's append beforehand, without `role`, so that all else goes on.
    pub(crate) fn prepare_append(&self, plan: &PlannedAppend) {
        let log = self.log.load();
        if log.append_may_wait(plan) && self.is_leader() {
            // The periodic check must find this if it hangs.
            self.list_for_check();
            log.prepare_append(plan);
        }
    }

    /// The rest of `append_as_leader`. An error of the role comes before one of the validation.
    pub(crate) fn append_validated(
        &self,
        batch: ValidatedAppend,
        required_acks: i16,
        expected_epoch: Option<i32>,
        now_ms: i64,
        check: &TransactionCheck,
    ) -> Result<LogAppendInfo, ReplicaError> {
        let _role = self.role.read();
        let (log, origin) = (self.log.load(), batch.origin);
        let info = self.write_as_leader(&log, batch, required_acks, expected_epoch, now_ms, check)?;
        let raised = self.raise_high_watermark();
        self.waiters.on_append(new_bytes(origin, &info), raised);
        if let Some(high_watermark) = raised {
            self.report_to_listeners(high_watermark);
        }
        Ok(info)
    }

    /// The caller holds `role`.
    fn write_as_leader(
        &self,
        log: &UnifiedLog,
        mut batch: ValidatedAppend,
        required_acks: i16,
        expected_epoch: Option<i32>,
        now_ms: i64,
        check: &TransactionCheck,
    ) -> Result<LogAppendInfo, ReplicaError> {
        // The periodic check must find this write if it hangs.
        self.list_for_check();
        // The refusal of an idempotent producer's batch is remembered, so that its next batches, which are in
        // flight already, do not overtake it. `sequenced` is `None` for all other batches.
        let sequenced = match BatchHeader::parse(&batch.records) {
            Ok(header) if batch.origin == AppendOrigin::Client && header.producer_id >= 0 => {
                Some(BatchStart::from(&header))
            }
            _ => None,
        };
        let refuse = |error| match sequenced {
            Some(batch) => self.refuse_sequenced(log, batch, error),
            None => error,
        };
        let leader_epoch = self
            .epoch_for_append(required_acks, expected_epoch)
            .map_err(refuse)?;
        if let Some(batch) = sequenced {
            self.check_overtakes_nothing(batch)
                .map_err(|error| refuse(error.into()))?;
        }
        let converted = batch.converted_records();
        batch.promise = match required_acks {
            ACKS_ALL => Promise::Durable,
            _ => Promise::FlushMessages,
        };
        let appended = log.append_validated(batch, leader_epoch, now_ms, check);
        if let Err(error) = &appended {
            self.on_append_failure(error);
        }
        let mut info = appended.map_err(|error| refuse(error.into()))?;
        if let Some(batch) = sequenced {
            self.refused_batches.lock().on_appended(batch);
        }
        // Now the periodic check must watch the followers that lack the batch.
        self.list_for_check();
        // During the end of a move to another log directory, the new log gets each batch at once.
        self.update_mirror()?;
        info.last_leader_epoch = leader_epoch;
        for traffic in self.traffic() {
            traffic.count_append(&info, converted);
        }
        Ok(info)
    }

    /// Returns the leader epoch if this broker leads and enough replicas are in sync.
    pub(super) fn epoch_for_append(
        &self,
        required_acks: i16,
        expected_epoch: Option<i32>,
    ) -> Result<i32, ReplicaError> {
        let state = self.leader_state_in_epoch(expected_epoch)?;
        let required = self.log.load().min_insync_replicas();
        if required_acks == ACKS_ALL && state.is_under_min_isr(required) {
            let partition = self.topic_partition().to_string();
            return Err(ReplicaError::NotEnoughReplicas {
                partition,
                in_sync: state.isr().len(),
                required,
            });
        }
        Ok(state.leader_epoch())
    }

    /// Returns the error for an idempotent producer's refused batch. That is `error`, unless the batch is out
    /// of order only because an earlier batch was refused: then it is the earlier batch's error. A refusal
    /// that a retry may overcome is also remembered.
    fn refuse_sequenced(&self, log: &UnifiedLog, batch: BatchStart, error: ReplicaError) -> ReplicaError {
        match &error {
            ReplicaError::Log(LogError::OutOfOrderSequence { .. }) => {
                self.refused_batches.lock().repeat_for(batch).unwrap_or(error)
            }
            // The batch itself is at fault, or the log is gone for good.
            ReplicaError::Log(cause) if !cause.is_no_space() && !lacks_registry(cause) => error,
            _ => {
                let is_first = !log.knows_producer(batch.producer_id);
                self.refused_batches
                    .lock()
                    .remember(batch, is_first, error.clone(), self.context.now_ms());
                error
            }
        }
    }

    /// Remembers each producer's first uncommitted batch as refused. A leader that resigns may truncate these
    /// batches and lead again before their producers hear of it.
    pub(super) fn refuse_uncommitted_batches(&self) {
        let batches = self.log().first_uncommitted_batches();
        let now_ms = self.context.now_ms();
        let mut refused = self.refused_batches.lock();
        for batch in batches {
            let is_first = batch.sequence == 0;
            refused.remember(batch, is_first, self.not_leader(), now_ms);
        }
    }

    /// Fails if an earlier batch of the producer was refused and has not come again. Once the log knows a
    /// producer, the log checks its sequence numbers itself.
    fn check_overtakes_nothing(&self, batch: BatchStart) -> Result<(), LogError> {
        // This spares nearly every append a reading of the clock.
        if self.refused_batches.lock().is_empty() {
            return Ok(());
        }
        let now_ms = self.context.now_ms();
        let overtaken = || self.refused_batches.lock().overtaken_by(batch, now_ms);
        if overtaken().is_none() || self.log.load().knows_producer(batch.producer_id) {
            return Ok(());
        }
        // Another leader may have accepted the refused batch. Once records are deleted, the log cannot tell.
        if self.log.load().log_start_offset() > 0 {
            self.refused_batches.lock().skip_if_not_retried(batch, now_ms);
        }
        let Some(expected) = overtaken() else {
            return Ok(());
        };
        let reason = format!(
            "Out of order sequence number for producer {} in partition {}: {} (incoming seq. number), \
             {expected} (seq. number of a refused batch)",
            batch.producer_id,
            self.topic_partition(),
            batch.sequence
        );
        Err(LogError::OutOfOrderSequence { reason })
    }

    /// `None` if the transaction is already open on this partition.
    pub(crate) fn start_verification(
        &self,
        request: &VerificationRequest,
        now_ms: i64,
    ) -> Result<Option<VerificationGuard>, ReplicaError> {
        let _role = self.role.read();
        self.check_leads()?;
        Ok(self.log.load().start_verification(request, now_ms)?)
    }

    /// Whether records that were appended in `leader_epoch` and end below `required_offset` may be
    /// acknowledged. `Ok(false)` means not yet.
    ///
    /// The offset alone would not do. If this broker has followed in between, the records may have been
    /// truncated, and other records may have been committed at their offsets.
    pub(crate) fn is_replicated(
        &self,
        leader_epoch: i32,
        required_offset: i64,
    ) -> Result<bool, ReplicaError> {
        let (state, log) = (self.state(), self.log.load());
        if state.was_committed_before_resigning(leader_epoch, required_offset) {
            return Ok(true);
        }
        if !state.has_led_since(leader_epoch) {
            return Err(self.not_leader());
        }
        if log.high_watermark() < required_offset {
            return Ok(false);
        }
        if state.maximal_isr_size() < state.effective_min_isr(log.min_insync_replicas()) {
            let partition = self.topic_partition().to_string();
            return Err(ReplicaError::NotEnoughReplicasAfterAppend { partition });
        }
        Ok(true)
    }

    /// Returns the new high watermark if it moved. The caller holds `role`.
    fn raise_high_watermark(&self) -> Option<i64> {
        let log = self.log.load();
        let end = log.committable_end();
        let decided = self.state().decide_high_watermark(
            end,
            log.min_insync_replicas(),
            &self.context.metadata.load().cluster,
            self.context.now_ms(),
        )?;
        // Most calls change nothing, and they should not wait for the log's writer lock.
        let current = log.high_watermark_metadata();
        if decided == current || decided.message_offset < current.message_offset {
            return None;
        }
        log.maybe_increment_high_watermark(decided)
            .map(|_| log.high_watermark())
    }

    /// The caller holds `role`.
    pub(super) fn raise_and_announce_high_watermark(&self) {
        let Some(high_watermark) = self.raise_high_watermark() else {
            return;
        };
        self.waiters.on_high_watermark(high_watermark);
        if self.context.config.has_follower_reads {
            self.waiters.wake_followers();
        }
        self.report_to_listeners(high_watermark);
    }

    /// For callers that have changed the ISR. It can wait for the disk.
    pub(crate) fn update_high_watermark(&self) {
        let _role = self.role.read();
        self.raise_and_announce_high_watermark();
    }

    fn report_to_listeners(&self, high_watermark: i64) {
        let mut listeners = self.listeners.lock();
        // Two threads can arrive here in either order, and listeners must never see the offset go back.
        if high_watermark > listeners.reported_high_watermark {
            listeners.reported_high_watermark = high_watermark;
            for listener in &listeners.all {
                listener.on_high_watermark_updated(self.topic_partition(), high_watermark);
            }
        }
    }

    pub(crate) fn shrink_isr_if_followers_lag(&self) {
        let mut state = self.state();
        if self.may_propose(&state)
            && let Some(proposal) =
                state.propose_shrink(self.log.load().log_end_offset(), self.context.now_ms())
        {
            self.context.submit_proposal(self.id.key(), proposal);
        }
    }

    pub(crate) fn end_proposal(&self, proposal: &IsrProposal, decision: IsrDecision) {
        self.change_state(|state| state.end_proposal(proposal, decision));
    }

    /// Applies `change`, and notifies whoever depends on the state. If this broker was the leader, a change
    /// of the ISR is also counted and logged.
    pub(super) fn change_state(&self, change: impl FnOnce(&mut PartitionState)) {
        let mut state = self.state();
        let (was_leader, before) = (state.is_leader(), state.isr().to_vec());
        change(&mut state);
        let after = state.isr().to_vec();
        drop(state);
        // The new state may matter to requests that wait for followers to prove that this broker still leads,
        // and to the answers of idle fetch sessions.
        self.confirmation_changed.notify_waiters();
        self.waiters.on_minor_change();
        self.list_for_check();
        if !was_leader || before == after {
            return;
        }
        let counters = &self.context.counters;
        let has_shrunk = before.iter().any(|id| !after.contains(id));
        let has_expanded = after.iter().any(|id| !before.contains(id));
        counters.isr_shrinks.add(has_shrunk.into());
        counters.isr_expands.add(has_expanded.into());
        info!(partition = %self.topic_partition(), "the ISR changed from {before:?} to {after:?}");
    }

    /// Raises the log start offset. Returns the offset that `offset` stands for, and the low watermark.
    pub fn delete_records_on_leader(&self, offset: i64) -> Result<(i64, i64), ReplicaError> {
        let _role = self.role.read();
        self.check_leads()?;
        let log = self.log();
        let config = log.config();
        if config.is_compacted() && !config.is_deleting() {
            let partition = self.topic_partition().to_string();
            return Err(ReplicaError::PolicyViolation { partition });
        }
        let offset = match offset {
            DELETE_UP_TO_HIGH_WATERMARK => log.high_watermark(),
            ..0 => return Err(self.out_of_range(offset)),
            offset => offset,
        };
        // A log of `__remote_log_metadata` must keep the records that describe remote segments.
        let (needed_from, partition) = (log.needed_from(), self.topic_partition().to_string());
        if offset > needed_from.max(log.log_start_offset()) {
            // The response has no room for a reason.
            warn!(
                "DeleteRecords of {partition} is refused: its records from offset {needed_from} on may \
                 describe remote segments, which cannot be read without them"
            );
            return Err(ReplicaError::PolicyViolation { partition });
        }
        let has_risen = log.maybe_increment_log_start_offset(offset)?;
        if has_risen {
            self.waiters.wake_followers();
        }
        Ok((offset, self.low_watermark()?))
    }

    /// The smallest log start offset of the replicas on live brokers. Only the leader knows it.
    pub(crate) fn low_watermark(&self) -> Result<i64, ReplicaError> {
        let image = self.context.metadata.load();
        Ok(self
            .leader_state()?
            .low_watermark(self.log.load().log_start_offset(), &image.cluster))
    }

    pub(super) fn announce_low_watermark(&self) {
        if let Ok(low_watermark) = self.low_watermark() {
            self.waiters.on_low_watermark(low_watermark);
        }
    }
}
