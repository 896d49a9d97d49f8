//! Closes a log so that the next start has nothing to recover.
//!
//! Closing has two halves: `finish_writing` and `finish_closing`. Between them, a shutdown can sync thousands
//! of logs with one sync of the file system.

use std::sync::atomic::Ordering;

use super::WriterState;
use super::epochs::EpochFile;
use crate::checkpoint::{LEADER_EPOCH_CHECKPOINT, format_epochs};
use crate::{LogError, UnifiedLog};
use kavka_io::disk::OpenMode;

/// The new epoch file keeps this name until it is synced.
const NEW_EPOCH_FILE: &str = "leader-epoch-checkpoint.tmp";

impl UnifiedLog {
    pub fn close(&self) -> Result<(), LogError> {
        self.finish_writing()?;
        // Nobody has synced the file system, so the log syncs its own files.
        self.finish_closing(false)
    }

    /// Refuses further appends and writes all that a start needs. Returns true if anything needs a sync.
    pub(crate) fn finish_writing(&self) -> Result<bool, LogError> {
        let _locks = (self.flushing.lock(), self.removal.lock(), self.preparing.lock());
        let mut writer = self.lock_open()?;
        self.is_closed.store(true, Ordering::Release);
        self.log_dir()
            .with_reserve(|| self.write_pending_files(&mut writer))?;
        let has_unsynced_small_files =
            writer.epoch_file.is_stale || writer.epoch_file.is_unsynced || writer.is_topic_id_unsynced;
        let has_unsynced_records = self.recovery_point() < self.log_end_offset();
        Ok(has_unsynced_small_files
            || has_unsynced_records
            || self.files.dir.is_dirty()
            || self
                .segments()
                .iter()
                .any(|segment| segment.has_unsynced_indexes()))
    }

    fn write_pending_files(&self, writer: &mut WriterState) -> Result<(), LogError> {
        let (files, active, segments) = (&self.files, self.active_segment(), self.segments());
        files.take_snapshot(&mut writer.producer_state)?;
        self.write_new_epoch_file(&mut writer.epoch_file)?;
        active
            .seal_if_used()
            .map_err(files.write_failed("closing", &active))?;
        for segment in segments.iter() {
            // This makes the next start rebuild a damaged transaction index. After the mark,
            // `write_pending_entries` removes the offset index, and a start that misses that file rebuilds
            // all indexes. Removing the transaction index would not do, because a sound segment may have
            // none.
            if segment.txn_index.was_found_damaged() {
                segment.mark_indexes_unusable();
            }
            segment
                .write_pending_entries()
                .map_err(files.write_failed("closing", segment))?;
        }
        Ok(())
    }

    /// Writes the epochs to `NEW_EPOCH_FILE` if the old file is outdated. `is_stale` then stays set, which
    /// tells `finish_closing` that there is a new file.
    fn write_new_epoch_file(&self, epoch_file: &mut EpochFile) -> Result<(), LogError> {
        // `differs_from` is the offset from which the epoch file is behind the epochs in memory. Epochs
        // without batches are not worth a write, because a start drops them.
        let differs_from = epoch_file.differs_from.take();
        epoch_file.is_stale |= differs_from.is_some_and(|from| from < self.log_end_offset());
        if !epoch_file.is_stale {
            return Ok(());
        }
        let path = self.files.path(NEW_EPOCH_FILE);
        let text = format_epochs(self.epochs.read().entries());
        let created = self.files.disk().open(&path, OpenMode::CreateTruncate);
        let written = created.and_then(|file| file.write_all_at(text.as_bytes(), 0));
        written.map_err(|error| self.log_dir().write_failed(&path, "writing", error))
    }

    /// Gives the new epoch file its final name, and syncs and closes the files. With `is_synced`, the caller
    /// has synced the file system instead, and syncs it again afterwards for that rename.
    pub(crate) fn finish_closing(&self, is_synced: bool) -> Result<(), LogError> {
        let _removal = self.removal.lock();
        let mut writer = self.writer.lock();
        let files = &self.files;
        if writer.epoch_file.is_stale {
            if !is_synced {
                files.sync_file(&files.path(NEW_EPOCH_FILE))?;
            }
            files.rename(&files.path(NEW_EPOCH_FILE), &files.path(LEADER_EPOCH_CHECKPOINT))?;
            writer.epoch_file = EpochFile::default();
        }
        for segment in self.segments().iter() {
            if !is_synced {
                // An idle log costs no sync.
                if self
                    .end_offset_of(segment)
                    .is_some_and(|end| end > self.recovery_point())
                {
                    segment.flush_log().map_err(files.failed("closing", segment))?;
                }
                segment
                    .flush_indexes()
                    .map_err(files.failed("closing", segment))?;
            }
            segment.handles().for_each(|handle| handle.close());
        }
        if !is_synced {
            self.sync_small_files(&mut writer)?;
            self.sync_names()?;
        }
        self.recovery_point
            .store(self.log_end_offset(), Ordering::Release);
        self.remove_mark()?;
        self.write_inventory(writer)
    }

    /// Refuses further changes, because the log is about to be deleted or replaced. Reads go on.
    pub fn mark_closed(&self) {
        let _locks = (self.removal.lock(), self.preparing.lock(), self.writer.lock());
        self.is_closed.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// The error for an operation on a closed log.
    pub(crate) fn closed(&self) -> LogError {
        LogError::Closed {
            topic_partition: self.topic_partition.clone(),
        }
    }
}
