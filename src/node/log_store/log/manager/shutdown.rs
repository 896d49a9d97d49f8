//! The clean shutdown of the log directories.
//!
//! A directory gets `.kafka_cleanshutdown` only if all its logs were loaded, closed and synced without an
//! error, or if it had that file before and nothing was served since. The next start then trusts them unread.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{ManagedDir, NO_BROKER_EPOCH, in_parallel};
use crate::checkpoint::{CLEAN_SHUTDOWN, format_clean_shutdown};
use crate::{LogError, LogManager};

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
        self.store_deleted_topics(dir);
        self.store_known_damage(dir);
        self.close_logs(dir)?;
        dir.dir.journal.remove(&dir.dir)?;
        let is_loaded = dir.loaded.load(Ordering::Acquire);
        if is_loaded {
            dir.write_checkpoints(&self.logs)?;
        } else if !dir.had_clean_shutdown {
            // The recovery of these logs has not finished, so the next start must not trust them.
            return Ok(());
        }
        let broker_epoch = if self.has_unreported_loss() {
            // Records are missing, and the controller has not been told yet. Without an epoch in the file,
            // the next start does not tell the controller that this shutdown was clean.
            NO_BROKER_EPOCH
        } else if broker_epoch == NO_BROKER_EPOCH && !is_loaded {
            // The broker has neither registered nor loaded these logs since its last clean shutdown. So the
            // controller still knows the broker by the epoch of that shutdown.
            dir.previous_broker_epoch
        } else {
            broker_epoch
        };
        let (path, text) = (
            dir.path().join(CLEAN_SHUTDOWN),
            format_clean_shutdown(broker_epoch),
        );
        dir.dir.with_reserve(|| dir.dir.write_text(&path, &text))
    }

    /// Closes the logs in two passes: the first writes, and the second syncs and renames. With many logs to
    /// sync, the whole file system is synced instead, twice: between the passes, so that new files are
    /// durable before they replace old ones, and after the second, so that the renames are durable.
    fn close_logs(&self, dir: &ManagedDir) -> Result<(), LogError> {
        let logs = self.current_and_future_logs_in(dir);
        let threads = self.recovery_threads.load(Ordering::Relaxed);
        let unsynced = AtomicUsize::new(0);
        in_parallel(&logs, threads, |log| {
            if log.is_closed() {
                return Ok(());
            }
            let needs_sync = log.finish_writing()?;
            unsynced.fetch_add(usize::from(needs_sync), Ordering::Relaxed);
            Ok(())
        })?;
        let is_synced = if unsynced.into_inner() >= SYNCED_TOGETHER_MIN {
            sync_file_system(dir)?
        } else {
            false
        };
        in_parallel(&logs, threads, |log| log.finish_closing(is_synced))?;
        if is_synced {
            sync_file_system(dir)?;
        }
        Ok(())
    }
}

/// Returns false if the file system cannot be synced as a whole. An error takes the directory offline,
/// because a later sync of each file could succeed although its pages were lost.
fn sync_file_system(dir: &ManagedDir) -> Result<bool, LogError> {
    let lock = dir.lock.lock();
    let Some(lock_file) = lock.as_ref() else {
        return Ok(false);
    };
    let synced = lock_file.sync_file_system();
    synced.map_err(|error| dir.dir.fail(dir.path(), "flushing", error))
}
