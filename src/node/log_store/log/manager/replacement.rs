//! Puts a replacement in the place of the current log.
//!
//! ```text
//!  old log            replacement         what a start after a crash does
//!  1  t-0             t-0.<id>-delete     removes the replacement, which is incomplete
//!  2  t-0             t-0.0-future        removes the replacement
//!  3  t-0.<id>-delete t-0.0-future        goes on with 4
//!  4  t-0.<id>-delete t-0                 removes what is left
//! ```
//!
//! A follower fetches its log anew if, for example, it is damaged.
//!
//! The replacement is durable and at least as long as the old log before step 2, so the checkpoints hold for
//! both. Until then it has the name of a deleted log. If it were called `-future` earlier, Apache Kafka's
//! start would adopt it although it is incomplete.

use std::sync::Arc;

use super::ManagedDir;
use crate::dirs::deferred::Deletion;
use crate::dirs::folder::{Folder, NAME_LENGTH_MAX};
use crate::error::unless_disk_full;
use crate::{LogError, LogManager, UnifiedLog};
use kavka_telemetry::warn;

/// Marks a complete replacement. The `-future` folder of a move between log directories has 32 random digits
/// in place of the zero, so the two cannot be confused.
const COMPLETE_SUFFIX: &str = ".0-future";

impl LogManager {
    /// Creates an empty log beside `current`. Fails unless the disk has space for a second copy.
    pub fn create_replacement(&self, current: &UnifiedLog) -> Result<Arc<UnifiedLog>, LogError> {
        let partition = current.topic_partition();
        let dir = self.managed_dir(&current.parent_dir())?;
        dir.dir
            .check_space_for(current.size_in_bytes(), "fetching a log again in")?;
        let name = Folder::deleted_name(partition, self.random_id());
        let config = (*current.config()).clone();
        let log = self.create_log(&dir, &name, partition.clone(), current.topic_id(), config)?;
        log.set_follower(true);
        if let Err(error) = log.truncate_fully_and_start_at(current.log_start_offset(), None) {
            self.discard_replacement(&log);
            return Err(error);
        }
        Ok(log)
    }

    pub fn discard_replacement(&self, replacement: &UnifiedLog) {
        replacement.mark_closed();
        let (folder, now_ms) = (replacement.dir(), self.context.clock.monotonic_ms());
        // A swap that fails half-way takes the directory offline. The folder is then left to the next start.
        if replacement.log_dir().is_online() {
            replacement
                .log_dir()
                .deferred
                .delete_at(now_ms, Deletion::Folder(folder));
        }
    }

    /// Takes steps 2 to 4. Nobody may append meanwhile. With `keeps_old`, the old log is not deleted, but
    /// kept in a `-stray` folder for the operator.
    pub fn swap_in_replacement(
        &self,
        current: &UnifiedLog,
        replacement: &Arc<UnifiedLog>,
        keeps_old: bool,
    ) -> Result<(), LogError> {
        let (partition, dir) = (current.topic_partition(), current.log_dir());
        assert!(replacement.log_end_offset() >= current.log_end_offset());
        replacement.update_high_watermark(replacement.high_watermark().max(current.high_watermark()));
        replacement.flush()?;
        let _changes = self.changes.lock();
        // The log may have been deleted, or moved to another directory.
        if current.is_closed() || !Arc::ptr_eq(dir, replacement.log_dir()) {
            return Err(current.closed());
        }
        self.cancel_move_of_replaced(current)?;
        // The cleaner must begin anew, because the leader may have compacted less than the old log was. With
        // the old checkpoint, a tombstone could be dropped while its value is still there.
        let forget_cleanings = || dir.update_cleaner_checkpoint(|offsets| _ = offsets.remove(partition));
        forget_cleanings()?;
        let rename = |name: &str| replacement.without_flushes(|| self.move_folder(replacement, name));
        // With one of the longest topic names the suffix does not fit, and step 2 is skipped. The old log is
        // then a stray until step 4 is done, or a crash would leave two folders that a start removes.
        let complete = format!("{partition}{COMPLETE_SUFFIX}");
        let suffix_fits = complete.len() <= NAME_LENGTH_MAX;
        if suffix_fits {
            rename(&complete)?;
        }
        current.mark_closed();
        // A cleaning of the old log may have ended since the first call, and noted its offset again. A full
        // disk is tolerated this time.
        unless_disk_full(forget_cleanings())?;
        if keeps_old {
            let stray = self.rename_to_stray(current)?;
            warn!(
                "{partition}: the leader lacks offsets, so the old log stays in {}",
                stray.display()
            );
        } else if suffix_fits {
            self.set_aside_for_deletion(current)?;
        } else {
            self.rename_to_stray(current)?;
        }
        rename(&partition.to_string())?;
        replacement.take_verifications_of(current);
        self.set_current(partition, Some(replacement));
        self.cleaner.manager.forget(partition);
        // The swap is done, so the caller must not take an error for its failure.
        if !keeps_old
            && !suffix_fits
            && let Err(error) = self.set_aside_for_deletion(current)
        {
            warn!(%error, "{partition}: the old log may stay in a -stray directory");
        }
        Ok(())
    }

    /// Cancels the log's move to another log directory, if there is one. The caller holds `changes`.
    fn cancel_move_of_replaced(&self, current: &UnifiedLog) -> Result<(), LogError> {
        let partition = current.topic_partition();
        if let Some(future) = self.take_future(partition) {
            warn!("{partition}: its move is cancelled, because the log was fetched again");
            self.cleaner.manager.resume(partition);
            if future.log_dir().is_online() {
                self.set_aside_for_deletion(&future)?;
            }
        }
        Ok(())
    }

    /// Handles a crash after step 2 or 3. It comes before the logs of the directory are loaded.
    pub(super) fn finish_interrupted_replacements(&self, dir: &ManagedDir) -> Result<(), LogError> {
        let disk = self.disk();
        let finish = || {
            for (name, _) in disk.list(dir.path())? {
                let Some(plain) = name.to_str().and_then(|name| name.strip_suffix(COMPLETE_SUFFIX)) else {
                    continue;
                };
                let (complete, plain) = (dir.path().join(&name), dir.path().join(plain));
                let has_old_log = disk.exists(&plain);
                if has_old_log {
                    disk.remove_dir_all(&complete)?;
                } else {
                    disk.rename(&complete, &plain)?;
                }
                disk.sync_dir(dir.path())?;
            }
            Ok(())
        };
        finish().map_err(|error| dir.dir.fail(dir.path(), "listing", error))
    }
}

#[cfg(test)]
#[path = "replacement_test.rs"]
mod replacement_test;
