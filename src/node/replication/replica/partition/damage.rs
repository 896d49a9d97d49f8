//! What a request gets that meets damage in a partition's log.
//!
//! The log finds and remembers the damage, whoever reads it. The periodic check then has the replica hand
//! over and repair itself. Until then, a request gets an error that clients retry, if another replica has the
//! records. Only the last copy answers with CORRUPT_MESSAGE, because the Java consumer throws that error at
//! its application.

use bytes::Bytes;

use super::Partition;
use crate::ReplicaError;
use kavka_log::{FetchIsolation, LogError, UnifiedLog};

impl Partition {
    /// Turns the error of a read into the one that its request gets.
    #[cold]
    pub(super) fn on_failed_read(&self, log: &UnifiedLog, error: LogError) -> ReplicaError {
        if !matches!(error, LogError::CorruptRecord { .. }) || log.first_damaged_offset().is_none() {
            return error.into();
        }
        self.list_for_check();
        match self.state().other_isr_members(self.context.node_id) {
            0 => error.into(),
            _ => self.damaged(),
        }
    }

    /// A read passes over missing offsets without an error, since all replicas may rightly lack them. So it
    /// is refused only while a repair is possible, which will settle that.
    #[inline]
    pub(super) fn check_lacks_nothing_at(&self, log: &UnifiedLog, offset: i64) -> Result<(), ReplicaError> {
        match log.damage_from(offset) {
            Some(damage) if damage.start <= offset => self.refuse_if_repairable(log),
            _ => Ok(()),
        }
    }

    #[cold]
    fn refuse_if_repairable(&self, log: &UnifiedLog) -> Result<(), ReplicaError> {
        self.list_for_check();
        let state = self.state();
        let needed = state.effective_min_isr(log.min_insync_replicas());
        match state.other_isr_members(self.context.node_id) >= needed {
            true => Err(self.damaged()),
            false => Ok(()),
        }
    }

    /// Copies about `max_bytes` from `offset` on, and at least one batch. A coordinator keeps what it has
    /// loaded for its whole term, so these are checked even if they are fresh.
    pub(crate) fn read_for_coordinator(&self, offset: i64, max_bytes: usize) -> Result<Bytes, ReplicaError> {
        // The load has to fail if the leadership has moved.
        self.leader_offsets()?;
        let (log, min_one_batch) = (self.log(), true);
        log.end_trust_from(offset);
        let read = log.read_bytes(offset, max_bytes, FetchIsolation::LogEnd, min_one_batch);
        let bytes = read.map_err(|error| self.on_failed_read(&log, error))?;
        self.check_lacks_nothing_at(&log, offset)?;
        Ok(bytes)
    }

    fn damaged(&self) -> ReplicaError {
        let partition = self.topic_partition().to_string();
        ReplicaError::Damaged { partition }
    }
}

#[cfg(test)]
#[path = "damage_test.rs"]
mod damage_test;
