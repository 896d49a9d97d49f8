//! Moves a log to another log directory. The future log grows there and then replaces the current log.
//!
//! ```text
//!  step and its folders              what a start after a crash does
//!  1  from/t-0, to/t-0.<id>-future   goes on copying; an unassigned copy of a compacted log starts again
//!  2  from/t-0, to/t-0               keeps the log that has all records, and renames the other to -stray
//!  3  from/t-0.<id>-delete, to/t-0   removes what is left
//! ```
//!
//! The replica layer copies the records and decides when to swap. The future log is durable before step 2.
//! Kafka does not sync it, and refuses to start at step 2.
//!
//! `is_assigned` tells whether the metadata places the replica in the directory where a log lies. `changes`
//! is the manager's lock for creating, deleting and moving logs.
//!
//! Invariants: a partition has at most one future log, and is not compacted while it has one.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{ManagedDir, set_log};
use crate::checkpoint::PARTITION_METADATA;
use crate::cleaner::manager::checkpoint_cleaned;
use crate::dirs::LogDir;
use crate::dirs::deferred::Deletion;
use crate::dirs::folder::Folder;
use crate::{LogError, LogManager, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_telemetry::{info, warn};

/// For how many partitions that do not exist here yet a preferred directory is remembered.
const PREFERRED_MAX: usize = 10_000;

/// Tells whether the metadata assigns a log to the directory in which it lies.
pub(crate) struct IsAssigned(Box<dyn Fn(&UnifiedLog) -> bool + Send + Sync>);

impl fmt::Debug for IsAssigned {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("IsAssigned")
    }
}

impl LogManager {
    /// Must be called before the logs are loaded, because a partition can have two of them.
    pub fn set_assigned(&self, is_assigned: impl Fn(&UnifiedLog) -> bool + Send + Sync + 'static) {
        *self.is_assigned.lock() = Some(IsAssigned(Box::new(is_assigned)));
    }

    /// Finds the entry of `log.dirs` that has this absolute path.
    pub fn find_log_dir(&self, absolute: &Path) -> Option<&PathBuf> {
        let matches = |dir: &&PathBuf| {
            std::path::absolute(dir).is_ok_and(|dir| dir.as_os_str() == absolute.as_os_str())
        };
        self.log_dirs().iter().find(matches)
    }

    /// A topic's name may be too long for the folder of a move (KAFKA-4893).
    pub fn can_be_moved(topic_partition: &TopicPartition) -> bool {
        Folder::future_name_fits(topic_partition)
    }

    pub fn has_offline_log_dirs(&self) -> bool {
        self.live_log_dirs().len() < self.log_dirs().len()
    }

    pub fn future(&self, topic_partition: &TopicPartition) -> Option<Arc<UnifiedLog>> {
        self.future_logs.load().get(topic_partition).cloned()
    }

    pub fn all_futures(&self) -> Vec<Arc<UnifiedLog>> {
        self.future_logs.load().values().cloned().collect()
    }

    /// Chooses the directory for a partition that does not exist here yet. As in Kafka, a restart forgets it.
    pub fn set_preferred_log_dir(&self, topic_partition: &TopicPartition, log_dir: &Path) {
        let mut preferred = self.preferred_dirs.lock();
        if preferred.len() < PREFERRED_MAX || preferred.contains_key(topic_partition) {
            preferred.insert(topic_partition.clone(), log_dir.to_path_buf());
        }
    }

    pub(super) fn managed_dir(&self, log_dir: &Path) -> Result<Arc<ManagedDir>, LogError> {
        let found = self.dirs.iter().find(|dir| dir.path() == log_dir);
        let dir = found.ok_or_else(|| LogError::DirectoryOffline {
            dir: log_dir.to_path_buf(),
        })?;
        dir.dir.check_online()?;
        Ok(Arc::clone(dir))
    }

    /// Creates an empty future log, and pauses the partition's compaction. A copy that is taken partly before
    /// and partly after a cleaning could hold a value without its tombstone.
    pub fn create_future(&self, current: &UnifiedLog, log_dir: &Path) -> Result<Arc<UnifiedLog>, LogError> {
        let topic_partition = current.topic_partition();
        loop {
            // Pausing may wait for a running cleaning, so the lock is taken only afterwards.
            self.cleaner.manager.pause(topic_partition);
            let _changes = self.changes.lock();
            // Another move may have ended before the lock was taken, and lifted the pause. The loop then
            // pauses again.
            if self.cleaner.manager.is_paused(topic_partition) {
                let made = self.make_future(current, log_dir);
                self.resume_cleaning_unless_moving(topic_partition);
                return made;
            }
        }
    }

    /// The caller holds `changes`, so that no future log can appear between the check and the resumption.
    fn resume_cleaning_unless_moving(&self, topic_partition: &TopicPartition) {
        if self.future(topic_partition).is_none() {
            self.cleaner.manager.resume(topic_partition);
        }
    }

    /// The caller holds `changes`.
    fn make_future(&self, current: &UnifiedLog, log_dir: &Path) -> Result<Arc<UnifiedLog>, LogError> {
        let topic_partition = current.topic_partition();
        // If the log was deleted meanwhile, its copy would be taken for that of the next log of this name.
        let is_still_current = self
            .get(topic_partition)
            .is_some_and(|log| std::ptr::eq(&*log, current));
        if !is_still_current {
            return Err(current.closed());
        }
        if let Some(future) = self.future(topic_partition) {
            return Ok(future);
        }
        if self.has_offline_log_dirs() {
            // The offline directory may already hold a future log of this partition.
            return Err(LogError::DirectoryOffline {
                dir: log_dir.to_path_buf(),
            });
        }
        let dir = self.managed_dir(log_dir)?;
        if dir.is_stalled() {
            // The creation would hang with `changes` held, and so hold up new logs in all directories.
            return Err(LogError::Storage {
                dir: log_dir.to_path_buf(),
                path: log_dir.to_path_buf(),
                operation: "moving a log to",
                source: Arc::new(std::io::Error::other("the disk does not respond")),
            });
        }
        dir.dir.check_space(&*self.context.clock)?;
        self.prepare_for_new_log(&dir, topic_partition)?;
        let name = Folder::future_name(topic_partition, self.random_id());
        let config = (*current.config()).clone();
        let future = self.create_log(&dir, &name, topic_partition.clone(), current.topic_id(), config)?;
        // A start takes a lost id from the directory's list, which may name a later topic by then.
        let files = future.files();
        files.sync_file(&files.path(PARTITION_METADATA))?;
        files.sync_folder()?;
        // The empty copy begins where the segments of the current log do.
        future.restart_like(current)?;
        set_log(&self.future_logs, topic_partition, Some(&future));
        Ok(future)
    }

    /// Empties a future log that a start has found, if the current log may have been compacted in the
    /// meantime. The copy could otherwise keep values whose tombstones are gone, or aborted records without
    /// markers.
    pub fn reset_future_if_compacted(
        &self,
        current: &UnifiedLog,
        future: &UnifiedLog,
    ) -> Result<(), LogError> {
        let is_empty = future.log_end_offset() == future.log_start_offset();
        if is_empty {
            return Ok(());
        }
        // The topic's cleanup policy may have changed since, so the cleaner's checkpoint counts too.
        let may_be_compacted = current.config().is_compacted()
            || current.log_dir().cleaned_to(current.topic_partition())?.is_some();
        if may_be_compacted {
            future.restart_like(current)?;
        }
        Ok(())
    }

    /// Cancels a move.
    pub fn delete_future(&self, topic_partition: &TopicPartition) -> Result<(), LogError> {
        let removed = {
            let _changes = self.changes.lock();
            let removed = self.take_future(topic_partition);
            self.resume_cleaning_unless_moving(topic_partition);
            removed
        };
        match removed {
            Some(future) if future.log_dir().is_online() => self.set_aside_for_deletion(&future),
            _ => Ok(()),
        }
    }

    /// Cancels the move of a log that was lost. Its copy may hold the last of its records.
    pub fn keep_future_as_stray(&self, topic_partition: &TopicPartition) -> Result<(), LogError> {
        let _changes = self.changes.lock();
        let Some(future) = self.take_future(topic_partition) else {
            return Ok(());
        };
        self.resume_cleaning_unless_moving(topic_partition);
        let renamed = self.rename_to_stray(&future)?;
        warn!(
            "{topic_partition} was lost during a move. What had been copied is kept in {}. Remove it unless you \
             need its records",
            renamed.display()
        );
        Ok(())
    }

    pub(super) fn take_future(&self, topic_partition: &TopicPartition) -> Option<Arc<UnifiedLog>> {
        set_log(&self.future_logs, topic_partition, None)
    }

    /// Deletes the log as `set_aside_without_sync` does, and makes that durable.
    pub(super) fn set_aside_for_deletion(&self, log: &UnifiedLog) -> Result<(), LogError> {
        self.set_aside_without_sync(log)?;
        log.log_dir().sync_deletions()
    }

    /// Closes and deletes the log: its folder is renamed to `-delete`, and removed after
    /// `file.delete.delay.ms`. If the disk is too full for the rename, it is removed at once.
    pub(super) fn set_aside_without_sync(&self, log: &UnifiedLog) -> Result<(), LogError> {
        let delay_ms = log.config().file_delete_delay_ms;
        let name = Folder::deleted_name(log.topic_partition(), self.random_id());
        log.mark_closed();
        let Some(path) = self.try_move_folder(log, &name)? else {
            let path = log.dir();
            info!("{}: deleting it at once on a full disk", log.topic_partition());
            return self
                .disk()
                .remove_dir_all(&path)
                .map_err(|error| log.log_dir().fail(&path, "deleting", error));
        };
        self.delete_folder_after(delay_ms, log.log_dir(), path);
        Ok(())
    }

    /// The folder has its `-delete` name, which is synced before any of its files goes.
    pub(super) fn delete_folder_after(&self, delay_ms: i64, dir: &LogDir, folder: PathBuf) {
        dir.mark_deletion();
        let due_ms = self.context.clock.monotonic_ms().saturating_add(delay_ms);
        dir.deferred.delete_at(due_ms, Deletion::Folder(folder));
    }

    /// Makes the future log the current one. The caller ensures that it has all records and that nobody
    /// appends.
    pub fn replace_current_with_future(
        &self,
        topic_partition: &TopicPartition,
    ) -> Result<Arc<UnifiedLog>, LogError> {
        let _changes = self.changes.lock();
        let Some(future) = self.future(topic_partition) else {
            return Err(LogError::Closed {
                topic_partition: topic_partition.clone(),
            });
        };
        let current = self.get(topic_partition);
        if let Some(current) = &current {
            // This is a last defence: another topic's records must never replace these.
            if current.topic_id() != future.topic_id() {
                return Err(LogError::InconsistentTopicId {
                    topic_partition: topic_partition.clone(),
                    topic_id: future.topic_id().unwrap_or_default(),
                    current: current.topic_id().unwrap_or_default(),
                });
            }
            // After a crash the log may have forgotten its high watermark. The records below the copy's first
            // segment were deleted or tiered, so they are committed.
            future.update_high_watermark(current.high_watermark().max(future.local_log_start_offset()));
        }
        future.flush()?;
        // This is step 2. A flush finds files by their paths, so none may run during the rename.
        future.without_flushes(|| self.move_folder(&future, &topic_partition.to_string()))?;
        // The offset up to which the log is compacted is read first, because the old directory's checkpoint
        // forgets the log once it has left.
        let cleaned_to = match &current {
            Some(current) => current.log_dir().cleaned_to(current.topic_partition()),
            None => Ok(None),
        };
        if let Some(current) = &current {
            future.take_verifications_of(current);
        }
        self.set_current(topic_partition, Some(&future));
        self.take_future(topic_partition);
        // The move is done. A later failure concerns the old directory, or only makes the next start slower.
        if let Err(error) = self.clean_up_after_move(current.as_deref(), &future, cleaned_to) {
            warn!("{topic_partition}: moved, but the clean-up failed: {error}");
        }
        // Cleaning resumes only after the clean-up has closed the old log, which may still be in the
        // cleaner's queue.
        self.cleaner.manager.resume(topic_partition);
        Ok(future)
    }

    /// Carries the log's checkpoint entries from the old directory to the new one, and deletes the old log.
    /// Each step is tried even if an earlier one has failed.
    fn clean_up_after_move(
        &self,
        current: Option<&UnifiedLog>,
        future: &UnifiedLog,
        cleaned_to: Result<Option<i64>, LogError>,
    ) -> Result<(), LogError> {
        let Some(current) = current else {
            return self.checkpoint_dir_of(future);
        };
        let old_dir = self.managed_dir(&current.parent_dir());
        if let Ok(old_dir) = &old_dir {
            // This notes that the old directory's checkpoints name a log that has left, and need a rewrite.
            old_dir.remember_departure(current.topic_partition());
        }
        let cleaner_offset_carried = match cleaned_to {
            Ok(Some(offset)) => checkpoint_cleaned(future, offset, future.truncations()),
            Ok(None) => Ok(()),
            Err(error) => Err(error),
        };
        let checkpointed = self.checkpoint_dir_of(future);
        let forgotten = old_dir.and_then(|old_dir| old_dir.write_checkpoints(&self.logs));
        let deleted = self.set_aside_for_deletion(current);
        cleaner_offset_carried
            .and(checkpointed)
            .and(forgotten)
            .and(deleted)
    }

    fn checkpoint_dir_of(&self, log: &UnifiedLog) -> Result<(), LogError> {
        let dir = self.managed_dir(&log.parent_dir())?;
        dir.write_checkpoints(&self.logs)
    }

    /// Decides between two logs of one partition, and returns the one to keep and the other. Returns `None`
    /// unless they have the same topic id.
    ///
    /// After a crash during a swap, one continues the other. It is kept, and takes over the other's log start
    /// offset and high watermark, if they are higher. A failed disk can also return with a log that has since
    /// been fetched anew into another directory. The epochs of the two may then differ, by a truncation or by
    /// compaction, and the one that the controller relies on is kept.
    pub(super) fn resolve_duplicate(
        &self,
        one: Arc<UnifiedLog>,
        other: Arc<UnifiedLog>,
    ) -> Option<(Arc<UnifiedLog>, Arc<UnifiedLog>)> {
        if !have_same_topic_id(&one, &other) {
            return None;
        }
        let mut logs = [one, other];
        // After a swap both are usually equally long, and the metadata decides.
        logs.sort_by_key(|log| (log.log_end_offset(), self.is_assigned_here(log)));
        let [shorter, longer] = &logs;
        let last_offset = shorter.log_end_offset() - 1;
        let is_empty = shorter.log_start_offset() > last_offset;
        // If the old folder could not be renamed, retention in the moved log may since have passed its end.
        let is_deleted = shorter.log_end_offset() <= longer.log_start_offset();
        // If both have the shorter log's last record in the same leader epoch, they agree up to there.
        let is_prefix = || longer.epoch_for_offset(last_offset) == shorter.epoch_for_offset(last_offset);
        // After an unclean election, the newer log can be the shorter one.
        let is_newer = !is_empty && shorter.epoch_for_offset(last_offset) > longer.latest_epoch();
        if !is_newer && (is_empty || is_deleted || is_prefix()) {
            take_over_start_and_high_watermark(longer, shorter);
        } else {
            // The sort is stable, so the longer log wins a tie.
            logs.sort_by_key(|log| (self.is_assigned_here(log), log.latest_epoch()));
        }
        let [extra, kept] = logs;
        Some((kept, extra))
    }

    fn is_assigned_here(&self, log: &UnifiedLog) -> bool {
        match &*self.is_assigned.lock() {
            Some(IsAssigned(is_assigned)) => is_assigned(log),
            None => false,
        }
    }

    /// Picks the future log to go on with, and renames the others to `-stray`. There are several if a
    /// cancelled one could not be deleted. They are only copies, so the start goes on.
    pub(super) fn keep_one_future(
        &self,
        found: &[Arc<UnifiedLog>],
        current: Option<&Arc<UnifiedLog>>,
    ) -> Option<Arc<UnifiedLog>> {
        // A copy of the current log's topic wins, then one that the metadata assigns here, then the longest.
        let rank = |future: &&Arc<UnifiedLog>| {
            let is_same_topic = current.is_some_and(|current| have_same_topic_id(current, future));
            // Without a current log, the controller may already have accepted a copy in its place.
            let is_assigned_here = current.is_none() && self.is_assigned_here(future);
            (is_same_topic, is_assigned_here, future.log_end_offset())
        };
        let kept = found.iter().max_by_key(rank)?;
        for extra in found.iter().filter(|extra| !Arc::ptr_eq(extra, kept)) {
            match self.rename_to_stray(extra) {
                Ok(renamed) => warn!(
                    "{}: the move continues with {}; the other copy in {} was renamed to {}",
                    kept.topic_partition(),
                    kept.dir().display(),
                    extra.parent_dir().display(),
                    renamed.display()
                ),
                // Its directory is offline now.
                Err(error) => {
                    warn!(
                        "{}: cannot rename a surplus copy: {error}",
                        kept.topic_partition()
                    );
                }
            }
        }
        Some(Arc::clone(kept))
    }
}

/// Keeps deleted records deleted. The kept log's checkpoints may date from before the move.
fn take_over_start_and_high_watermark(kept: &UnifiedLog, dropped: &UnifiedLog) {
    let start = kept.log_start_offset().max(dropped.log_start_offset());
    let known = kept.high_watermark().max(dropped.high_watermark());
    // The log start offset cannot pass the high watermark, so that is raised first.
    kept.update_high_watermark(known.max(start));
    if let Err(error) = kept.maybe_increment_log_start_offset(start.min(kept.high_watermark())) {
        warn!(
            "{}: cannot restore the log start offset after an interrupted move: {error}",
            kept.topic_partition()
        );
    }
}

fn have_same_topic_id(one: &UnifiedLog, other: &UnifiedLog) -> bool {
    one.topic_id().is_some() && one.topic_id() == other.topic_id()
}

#[cfg(test)]
#[path = "moves_test.rs"]
mod moves_test;
