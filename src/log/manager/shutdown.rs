//! The clean shutdown of the log directories.
//!
//! A directory gets `.kafka_cleanshutdown` only if all its logs were loaded, closed and synced without an
//! error, or if it had that file before and nothing was served since. The next start then trusts them unread.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{ManagedDir, in_parallel};
use crate::log::checkpoint::{CLEAN_SHUTDOWN, format_clean_shutdown};
use crate::log::{LogError, LogManager};

/// If at least this many logs need a sync, the whole file system is synced instead of each file.
const SYNCED_TOGETHER_MIN: usize = 16;

impl LogManager {
    /// Stops all background work, closes the logs, writes the checkpoints and unlocks the directories.
    pub fn shutdown(&self, broker_epoch: i64) -> Result<(), LogError> {
        self.stop_loading();
        let _loading = self.loading.lock();
        self.cleaner.stop();
        self.all_dirs().iter().for_each(|dir| dir.dir.deferred.stop());
        for background in std::mem::take(&mut *self.background.lock()) {
            background.join();
        }
        let _changes = self.changes.lock();
        let result = in_parallel(&self.dirs, self.dirs.len(), |dir| {
            self.shutdown_dir(dir, broker_epoch)
        });
        // Dropping the file locks unlocks the directories.
        for dir in self.all_dirs() {
            dir.lock.lock().take();
        }
        result
    }

    fn shutdown_dir(&self, dir: &ManagedDir, broker_epoch: i64) -> Result<(), LogError> {
        dir.dir.check_online()?;
        dir.dir.sync_deletions()?;
        self.close_logs(dir)?;
        if dir.loaded.load(Ordering::Acquire) {
            dir.write_checkpoints(&self.logs)?;
        } else if !dir.had_clean_shutdown {
            return Ok(());
        }
        // With the epoch -1 in the file, the next start claims no clean shutdown to the controller.
        let broker_epoch = match broker_epoch {
            // Records are missing, and the controller has not been told yet.
            _ if self.has_unreported_loss() => -1,
            // The broker has not registered, so the controller still knows it by the epoch before.
            -1 if !dir.loaded.load(Ordering::Acquire) => dir.previous_broker_epoch,
            epoch => epoch,
        };
        let path = dir.path().join(CLEAN_SHUTDOWN);
        dir.dir.write_text(&path, &format_clean_shutdown(broker_epoch))
    }

    /// Closes the logs in two passes: the first writes, and the second syncs and renames. With many logs to
    /// sync, the whole file system is synced instead: before new files replace old ones, and then for their
    /// names.
    fn close_logs(&self, dir: &ManagedDir) -> Result<(), LogError> {
        let mut logs = self.all_and_future_logs();
        logs.retain(|(log, _)| dir.holds(log));
        let threads = self.config.recovery_threads_per_data_dir;
        let unsynced = AtomicUsize::new(0);
        in_parallel(&logs, threads, |(log, _)| {
            let needs_sync = !log.is_closed() && log.finish_writing()?;
            unsynced.fetch_add(usize::from(needs_sync), Ordering::Relaxed);
            Ok(())
        })?;
        // An error is final: a later sync of each file could succeed although its pages were lost.
        let sync_all = || {
            let lock = dir.lock.lock();
            let synced = lock.as_ref().map_or(Ok(false), |lock| lock.sync_file_system());
            synced.map_err(|error| dir.dir.fail(dir.path(), "flushing", error))
        };
        let is_synced = unsynced.into_inner() >= SYNCED_TOGETHER_MIN && sync_all()?;
        in_parallel(&logs, threads, |(log, _)| log.finish_closing(is_synced))?;
        if is_synced {
            sync_all()?;
        }
        Ok(())
    }
}
