//! A log's leader epochs and their file, `leader-epoch-checkpoint`.
//!
//! A new leader's epoch costs no write, and a rising log start no sync. The file only has to be right from
//! the log start to the recovery point, because a start drops the earlier epochs, and after a crash reads the
//! later ones from the batches. `flush` and `close` bring it up to date.

use parking_lot::MutexGuard;

use super::WriterState;
use crate::checkpoint::{LEADER_EPOCH_CHECKPOINT, format_epochs};
use crate::error::unless_disk_full;
use crate::leader_epoch_cache::{EpochEntry, LeaderEpochCache};
use crate::{LogError, UnifiedLog};
use kavka_io::disk::OpenMode;
use kavka_io::threads;

/// A flush writes the file under this name first. A truncation may use the usual temporary name meanwhile.
const FLUSHED_EPOCH_FILE: &str = "leader-epoch-checkpoint.new";

/// How the file differs from the epochs in memory.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EpochFile {
    /// The two differ in epochs that start at or above this offset, which is harmless until the next flush.
    pub differs_from: Option<i64>,
    /// The file still ends with this epoch, which had no records when the log was loaded.
    pub dropped_epoch: Option<i32>,
    /// A full disk refused a change that must be written before the next append.
    pub is_stale: bool,
    /// The file was last written without a sync, which `flush` or `close` has to make up for.
    pub is_unsynced: bool,
}

impl UnifiedLog {
    pub fn latest_epoch(&self) -> Option<i32> {
        self.epochs.read().latest_epoch()
    }

    /// The largest epoch at or below `leader_epoch` and its end offset, as OffsetForLeaderEpoch answers.
    pub fn end_offset_for_epoch(&self, leader_epoch: i32) -> Option<(i32, i64)> {
        let log_end_offset = self.log_end_offset();
        self.epochs.read().end_offset_for(leader_epoch, log_end_offset)
    }

    /// Every epoch with its start offset, in order.
    pub fn leader_epochs(&self) -> Vec<(i32, i64)> {
        let pair = |entry: &EpochEntry| (entry.epoch, entry.start_offset);
        self.epochs.read().entries().iter().map(pair).collect()
    }

    /// Like [`Self::leader_epochs`], for comparing this log with those of other replicas. A log whose records
    /// were all deleted loses its last epoch when it is loaded. The result still has that epoch, because it
    /// shows how far the log had come.
    pub fn reached_epochs(&self) -> Vec<(i32, i64)> {
        let mut epochs = self.leader_epochs();
        if epochs.is_empty() {
            let dropped = self
                .lock_open()
                .ok()
                .and_then(|writer| writer.epoch_file.dropped_epoch);
            epochs.extend(dropped.map(|epoch| (epoch, self.log_end_offset())));
        }
        epochs
    }

    pub fn epoch_for_offset(&self, offset: i64) -> Option<i32> {
        self.epochs.read().epoch_for_offset(offset)
    }

    pub fn maybe_assign_epoch_start_offset(&self, epoch: i32, start_offset: i64) -> Result<(), LogError> {
        let assign = || self.assign_epoch(&mut *self.lock_open()?, epoch, start_offset);
        // Only a damaged batch puts a log ahead of its leader's epoch. That is so rare that other partitions
        // may wait for the sync that corrects the file.
        match self.latest_epoch() > Some(epoch) {
            true => threads::allowing_syncs(true, assign),
            false => assign(),
        }
    }

    pub(super) fn assign_epoch(
        &self,
        writer: &mut WriterState,
        epoch: i32,
        start_offset: i64,
    ) -> Result<(), LogError> {
        let last = self.epochs.read().entries().last().copied();
        // A new epoch at the log end can wait for the next flush. Any other change is written at once.
        let follows = last.is_none_or(|last| last.epoch < epoch && last.start_offset <= start_offset);
        if !follows || start_offset < self.log_end_offset() {
            let changes_epochs = self.epochs.read().clone().assign(epoch, start_offset);
            if changes_epochs {
                self.discard_inventory()?;
            }
            return self.change_epochs(writer, |epochs| epochs.assign(epoch, start_offset));
        }
        let has_changed = self.epochs.write().assign(epoch, start_offset);
        if has_changed {
            let from = writer.epoch_file.differs_from.get_or_insert(start_offset);
            *from = start_offset.min(*from);
        }
        Ok(())
    }

    /// Changes the epochs, and writes the file if `change` returns true. On a full disk the write can wait
    /// for the next append, because a start drops all entries that lie outside the log.
    pub(super) fn change_epochs(
        &self,
        writer: &mut WriterState,
        change: impl FnOnce(&mut LeaderEpochCache) -> bool,
    ) -> Result<(), LogError> {
        let must_write = change(&mut self.epochs.write());
        if must_write {
            writer.epoch_file.is_stale = true;
            // A start takes the epochs of durable records from the file, so only such records need a sync.
            unless_disk_full(self.write_epochs(writer, self.has_durable_records()))?;
        }
        Ok(())
    }

    /// Records below the local log start are in remote storage. They count as durable too, even if a crash
    /// has taken the recovery point back below them.
    fn has_durable_records(&self) -> bool {
        self.recovery_point().max(self.local_log_start_offset()) > self.log_start_offset()
    }

    /// Follows a rise of the log start offset. If the start passes the recovery point, batches may go whose
    /// epochs the file lacks, so it is written at once. No durable record is left then, so it needs no sync.
    pub(super) fn drop_epochs_below_start(&self, writer: &mut WriterState) -> Result<(), LogError> {
        let drop_earlier =
            |epochs: &mut LeaderEpochCache| epochs.truncate_from_start(self.log_start_offset());
        if !self.has_durable_records() {
            return self.change_epochs(writer, drop_earlier);
        }
        if drop_earlier(&mut self.epochs.write()) {
            writer.epoch_file.differs_from = Some(0);
        }
        Ok(())
    }

    /// True if the epochs in memory, or those in the file, end with a later one than `epoch`. A start drops
    /// an empty epoch from memory only, and Apache Kafka's recovery would still find it in the file.
    pub(super) fn has_epoch_above(&self, writer: &WriterState, epoch: i32) -> bool {
        self.latest_epoch().max(writer.epoch_file.dropped_epoch) > Some(epoch)
    }

    /// Brings the file up to date for a flush, and releases the lock during the sync. The flush has to sync
    /// the folder. If the epochs change meanwhile, the file stays behind, and `differs_from` still says so.
    pub(super) fn flush_epochs(&self, writer: &mut MutexGuard<'_, WriterState>) -> Result<(), LogError> {
        let (entries, path) = (self.epoch_entries(), self.files.path(FLUSHED_EPOCH_FILE));
        let created = self.files.disk().open(&path, OpenMode::CreateTruncate);
        let written = created.and_then(|file| {
            file.write_all_at(format_epochs(&entries).as_bytes(), 0)?;
            MutexGuard::unlocked(writer, || file.sync_data())
        });
        // A log that was deleted meanwhile has another path.
        if self.is_closed() {
            return Err(self.closed());
        }
        let is_current = entries == self.epoch_entries();
        let renamed = written.and_then(|()| match is_current {
            true => self
                .files
                .disk()
                .rename(&path, &self.files.path(LEADER_EPOCH_CHECKPOINT)),
            false => Ok(()),
        });
        self.files.dir.mark_dirty();
        if renamed.is_err() || !is_current {
            let renamed = renamed.map_err(|error| self.log_dir().write_failed(&path, "writing", error));
            return renamed.and(self.files.remove(&path));
        }
        // `dropped_epoch` stays, because the old file can come back until the folder is synced.
        (writer.epoch_file.differs_from, writer.epoch_file.is_unsynced) = (None, false);
        Ok(())
    }

    pub(super) fn write_epochs_durably(&self, writer: &mut WriterState) -> Result<(), LogError> {
        self.write_epochs(writer, true)
    }

    fn write_epochs(&self, writer: &mut WriterState, sync: bool) -> Result<(), LogError> {
        let path = self.files.path(LEADER_EPOCH_CHECKPOINT);
        let text = format_epochs(self.epochs.read().entries());
        // Both replace the file by a rename, but only `write_text` syncs it.
        match sync {
            true => self.log_dir().write_text(&path, &text)?,
            false => self.files.replace(&path, text.as_bytes())?,
        }
        writer.epoch_file = EpochFile {
            is_unsynced: !sync,
            ..EpochFile::default()
        };
        Ok(())
    }
}
