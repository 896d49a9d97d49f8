//! Fills the *future log*, the copy in another log directory, and puts it in the place of the current log.

use std::path::Path;
use std::sync::Arc;

use super::Partition;
use super::follower::{append_replicated, follow_offsets};
use crate::log::{FetchIsolation, LogError, LogManager, UnifiedLog};
use crate::replica::DivergingEpoch;

impl Partition {
    /// The log directory. If the logs are being swapped, this waits for the result.
    pub(crate) fn log_dir_after_swap(&self) -> Arc<Path> {
        let _role = self.role.read();
        self.log.load().parent_dir()
    }

    /// Copies about `max_bytes` more, and returns the number of bytes copied.
    pub(crate) fn copy_to_future(&self, future: &UnifiedLog, max_bytes: usize) -> Result<usize, LogError> {
        let current = self.log();
        truncate_like(future, &current)?;
        let records = current.read_bytes(future.log_end_offset(), max_bytes, FetchIsolation::LogEnd, true)?;
        // The fetcher may have truncated and refilled the current log since the check.
        if truncate_like(future, &current)? {
            return Ok(0);
        }
        let copied = append_replicated(future, &records, i32::MAX)?;
        follow_offsets(future, current.high_watermark(), current.log_start_offset())?;
        Ok(copied)
    }

    /// Copies the rest and swaps the logs, while appends and reads wait. Returns whether it swapped.
    pub(crate) fn replace_with_future(
        &self,
        logs: &LogManager,
        max_bytes: usize,
        may_swap: impl FnOnce() -> bool,
    ) -> Result<bool, LogError> {
        let Some(future) = logs.future(self.topic_partition()) else {
            return Ok(false);
        };
        // This leaves little to flush under the lock.
        future.flush()?;
        let _role = self.role.write();
        if !may_swap() {
            return Ok(false);
        }
        let current = self.log();
        while self.copy_to_future(&future, max_bytes)? > 0 {}
        if future.log_end_offset() != current.log_end_offset() {
            return Ok(false);
        }
        // The newest epoch may have no records yet.
        for (epoch, start_offset) in current.leader_epochs() {
            if future.latest_epoch() < Some(epoch) {
                future.maybe_assign_epoch_start_offset(epoch, start_offset)?;
            }
        }
        self.log
            .store(logs.replace_current_with_future(self.topic_partition())?);
        self.state().forget_file_positions();
        self.waiters.on_state_change();
        Ok(true)
    }
}

/// Removes from `future` the records that `current` no longer has. Returns whether its end moved.
fn truncate_like(future: &UnifiedLog, current: &UnifiedLog) -> Result<bool, LogError> {
    let end_before = future.log_end_offset();
    loop {
        let shared_epoch = future.latest_epoch().min(current.latest_epoch());
        let shared_end = match shared_epoch.and_then(|epoch| current.end_offset_for_epoch(epoch)) {
            Some((epoch, end_offset)) => {
                DivergingEpoch { epoch, end_offset }.truncation_offset(future.end_offset_for_epoch(epoch))
            }
            None => current.log_end_offset(),
        };
        if shared_end >= future.log_end_offset() {
            break;
        }
        future.truncate_to(shared_end)?;
    }
    if future.log_end_offset() < current.log_start_offset() {
        future.truncate_fully_and_start_at(current.log_start_offset(), None)?;
    }
    Ok(future.log_end_offset() != end_before)
}
