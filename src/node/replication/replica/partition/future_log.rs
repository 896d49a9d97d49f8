//! Fills the future log, and puts it in the place of the current log.

use std::path::Path;
use std::sync::{Arc, Weak};

use super::Partition;
use super::follower::{append_replicated, follow_offsets};
use crate::DivergingEpoch;
use kavka_log::{FetchIsolation, LogError, LogManager, UnifiedLog};
use kavka_telemetry::warn;

/// The default of `replica.fetch.max.bytes`.
const CHUNK_BYTES: usize = 1024 * 1024;

/// A future log that gets each record before the record is acknowledged.
///
/// A move needs this before it tells the controller. Once the metadata names a future log's directory, a
/// start of Apache Kafka deletes the current log in its favour without comparing the two. kavka adopts it
/// too, if the old directory has failed.
pub(super) struct Mirror {
    future: Weak<UnifiedLog>,
    logs: Weak<LogManager>,
}

impl Partition {
    /// The log directory. If the logs are being swapped, this waits for the result.
    pub(crate) fn log_dir_after_swap(&self) -> Arc<Path> {
        let _role = self.role.read();
        self.log.load().parent_dir()
    }

    /// Cuts `future` back to what the current log has, copies one more chunk, and returns its size in bytes.
    pub(crate) fn copy_to_future(&self, future: &UnifiedLog) -> Result<usize, LogError> {
        let current = self.log();
        truncate_like(future, &current)?;
        let records = loop {
            let (offset, min_one_batch) = (future.log_end_offset(), true);
            let records = current.read_bytes(offset, CHUNK_BYTES, FetchIsolation::LogEnd, min_one_batch)?;
            // The fetcher may have truncated and refilled the current log since the last `truncate_like`. The
            // records then do not continue the future log, and are read again.
            let has_end_moved = truncate_like(future, &current)?;
            if !has_end_moved {
                break records;
            }
        };
        // Batches of any leader epoch are taken.
        let copied = append_replicated(future, &records, i32::MAX)?;
        follow_offsets(future, current.high_watermark(), current.log_start_offset())?;
        Ok(copied)
    }

    fn copy_rest(&self, future: &UnifiedLog) -> Result<(), LogError> {
        while self.copy_to_future(future)? > 0 {}
        Ok(())
    }

    /// Copies the rest while appends wait for the lock `mirror`. From then on each append keeps the future
    /// log complete, through `update_mirror`.
    pub(crate) fn start_mirror(
        &self,
        logs: &Arc<LogManager>,
        future: &Arc<UnifiedLog>,
    ) -> Result<(), LogError> {
        let mut mirror = self.mirror.lock();
        self.copy_rest(future)?;
        *mirror = Some(Mirror {
            future: Arc::downgrade(future),
            logs: Arc::downgrade(logs),
        });
        Ok(())
    }

    pub(crate) fn is_mirrored_to(&self, future: &UnifiedLog) -> bool {
        self.mirror
            .lock()
            .as_ref()
            .is_some_and(|mirror| std::ptr::eq(mirror.future.as_ptr(), future))
    }

    /// Copies each change of the current log. A future log that cannot follow is deleted, and its move ends.
    pub(super) fn update_mirror(&self) -> Result<(), LogError> {
        let mut mirror = self.mirror.lock();
        let Some(Mirror { future, logs }) = mirror.as_ref() else {
            return Ok(());
        };
        let (Some(future), Some(logs)) = (future.upgrade(), logs.upgrade()) else {
            return Ok(());
        };
        let name = self.topic_partition();
        let is_wanted = || {
            logs.future(name)
                .is_some_and(|wanted| Arc::ptr_eq(&wanted, &future))
        };
        match self.copy_rest(&future) {
            Ok(()) => return Ok(()),
            // The current log's directory has failed, so the future log may be all that is left, and stays.
            Err(error) if !logs.is_log_dir_online(&self.log().parent_dir()) => return Err(error),
            Err(error) if is_wanted() => {
                warn!(partition = %name, %error, "the move is cancelled because its copy cannot be written");
                // A failure takes the target directory offline, which the controller learns.
                let _ = logs.delete_future(name);
            }
            // The move was cancelled meanwhile.
            Err(_) => {}
        }
        *mirror = None;
        Ok(())
    }

    /// Copies the rest and swaps the logs, while appends and reads wait. Returns whether it swapped.
    /// `may_swap` is asked once the lock is held, so that a cancelled move can still back out.
    pub(crate) fn replace_with_future(
        &self,
        logs: &LogManager,
        may_swap: impl FnOnce() -> bool,
    ) -> Result<bool, LogError> {
        let Some(future) = logs.future(self.topic_partition()) else {
            return Ok(false);
        };
        // This leaves little to flush under the lock.
        future.flush()?;
        let _role = self.lock_role();
        if !may_swap() {
            return Ok(false);
        }
        if !self.complete_copy(&future)? {
            return Ok(false);
        }
        self.adopt_copy(logs.replace_current_with_future(self.topic_partition())?);
        Ok(true)
    }

    /// Copies the remaining records and epochs to `copy`, and returns whether it can then take the log's
    /// place. The caller holds the lock `role` exclusively, so nothing is appended meanwhile.
    pub(super) fn complete_copy(&self, copy: &UnifiedLog) -> Result<bool, LogError> {
        let current = self.log();
        self.copy_rest(copy)?;
        if copy.log_end_offset() != current.log_end_offset() {
            return Ok(false);
        }
        // The newest epoch may have no records yet.
        for (epoch, start_offset) in current.leader_epochs() {
            if copy.latest_epoch() < Some(epoch) {
                copy.maybe_assign_epoch_start_offset(epoch, start_offset)?;
            }
        }
        copy.store_commit_epoch(current.commit_epoch())?;
        copy.set_follower(!self.is_leader());
        Ok(true)
    }

    /// Makes `copy` the partition's log. Its batches may lie at other positions in its files, so the
    /// positions that were noted for the followers are forgotten.
    pub(super) fn adopt_copy(&self, copy: Arc<UnifiedLog>) {
        self.swap_log(copy);
        *self.mirror.lock() = None;
        self.state().forget_file_positions();
        self.waiters.on_state_change();
        // The copy is flushed, and the old log no longer tells when its own records are durable.
        self.raise_and_announce_high_watermark();
    }
}

/// Removes from `future` the records that `current` no longer has, and restarts `future` if it ends before
/// the local start of `current`. Returns whether the end of `future` moved.
fn truncate_like(future: &UnifiedLog, current: &UnifiedLog) -> Result<bool, LogError> {
    let end_before = future.log_end_offset();
    // As a follower does with its leader, this cuts back epoch by epoch until the two logs agree.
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
    if future.log_end_offset() < current.local_log_start_offset() {
        future.restart_like(current)?;
    }
    Ok(future.log_end_offset() != end_before)
}
