//! What a leader does for a copy append (`concepts/copy_append.rs`): it keeps the ticket, and writes.

use std::sync::atomic::Ordering;

use super::Partition;
use crate::error_map::replica_error;
use crate::waiting::purgatory::NewBytes;
use crate::{ACKS_ALL, ReplicaError};
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend, NO_TICKET, TAKE_TICKET};
use kavka_log::{CopiedBatches, CopyAppendError, PlannedAppend, UnifiedLog};
use kavka_protocol::{ApiError, ErrorCode};

#[derive(Default)]
pub(super) struct Ticket {
    leader_epoch: i32,
    number: u64,
}

#[derive(Debug)]
pub struct CopyRefusal {
    pub error: ApiError,
    /// The real end of the log if another was expected, and otherwise -1.
    pub log_end: i64,
}

impl From<ApiError> for CopyRefusal {
    fn from(error: ApiError) -> Self {
        Self { error, log_end: -1 }
    }
}

impl From<ReplicaError> for CopyRefusal {
    fn from(error: ReplicaError) -> Self {
        ApiError::new(replica_error(&error), error.to_string()).into()
    }
}

impl Partition {
    /// True if the append must not run on a thread that partitions share.
    pub(crate) fn copy_may_wait(&self, append: &CopyAppend) -> bool {
        let log = self.log.load();
        // A new log start replaces files.
        append.log_start > log.log_start_offset()
            || self.may_sync_in_write()
            || log.copy_may_wait(&PlannedAppend::of(&append.batches))
    }

    /// The answer holds only once `is_replicated` says so of its epoch and its log end.
    pub(crate) fn append_copy(&self, append: &CopyAppend) -> Result<CopyAnswer, CopyRefusal> {
        let batches = CopiedBatches::check(append);
        let _role = self.role.read();
        let leader_epoch = self
            .epoch_for_append(ACKS_ALL, None)
            .map_err(|error| self.copy_failed(error))?;
        let batches = batches.map_err(|error| self.copy_failed(error.into()))?;
        let records = batches
            .headers()
            .map(|header| header.records_count as usize)
            .sum();
        let log = self.log();
        // The periodic check must find this write if it hangs.
        self.list_for_check();
        let written = self.write_copy(&log, append, batches, leader_epoch);
        // Even a failed append may have written its first batches.
        let secured = self.update_mirror();
        self.raise_and_announce_high_watermark();
        secured.map_err(|error| self.copy_failed(error.into()))?;
        let answer = written.map_err(|error| self.copy_refused(error))?;
        for traffic in self.traffic() {
            traffic.count_copy(append.batches.len(), records);
        }
        Ok(answer)
    }

    fn write_copy(
        &self,
        log: &UnifiedLog,
        append: &CopyAppend,
        batches: CopiedBatches,
        leader_epoch: i32,
    ) -> Result<CopyAnswer, CopyAppendError> {
        let mut ticket = self.ticket.lock();
        let number = match append.expected_end {
            TAKE_TICKET => self.new_ticket(),
            _ if ticket.leader_epoch == leader_epoch => ticket.number,
            _ => NO_TICKET,
        };
        let new_bytes = match batches.headers().any(|header| header.is_control()) {
            true => NewBytes::Marker(append.batches.len()),
            false => NewBytes::Records(append.batches.len()),
        };
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        let written = log.append_copy(append, batches, leader_epoch, number);
        if written.is_ok() {
            *ticket = Ticket { leader_epoch, number };
        }
        if log.log_end_offset() > end {
            // Now the periodic check must watch the followers that lack the batches.
            self.list_for_check();
            self.waiters.on_append(new_bytes, None);
        }
        if log.log_start_offset() > start {
            self.waiters.wake_followers();
        }
        written
    }

    /// No two processes of a cluster have the same broker epoch, so no ticket is given out twice.
    fn new_ticket(&self) -> u64 {
        let context = &self.context;
        let broker_epoch = context.metadata.load().cluster.broker_epoch(context.node_id);
        let count = context.tickets_given.fetch_add(1, Ordering::Relaxed) + 1;
        (broker_epoch.unwrap_or(0).unsigned_abs() << 32).wrapping_add(count)
    }

    /// Only an error of the log counts as a failure. A mirror meets the others in its ordinary work.
    fn copy_refused(&self, error: CopyAppendError) -> CopyRefusal {
        let (code, log_end) = match error {
            CopyAppendError::NotMarked => (ErrorCode::InvalidTopicException, -1),
            CopyAppendError::StaleTicket => (ErrorCode::OffsetOutOfRange, -1),
            CopyAppendError::OtherEnd(log_end) => (ErrorCode::OffsetOutOfRange, log_end),
            CopyAppendError::Log(error) => {
                self.on_append_failure(&error);
                return self.copy_failed(error.into());
            }
        };
        let error = ApiError::new(code, error.to_string());
        CopyRefusal { error, log_end }
    }

    fn copy_failed(&self, error: ReplicaError) -> CopyRefusal {
        for traffic in self.traffic() {
            traffic.produces.count(Some(&error));
        }
        error.into()
    }
}
