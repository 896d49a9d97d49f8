//! A log's leader epochs and their file, `leader-epoch-checkpoint`.
//!
//! A new leader's epoch costs no write. The file only has to be right below the recovery point, because a
//! start after a crash reads the later epochs from the batches. `flush` and `close` bring it up to date.

use super::WriterState;
use crate::checkpoint::{LEADER_EPOCH_CHECKPOINT, format_epochs};
use crate::error::unless_disk_full;
use crate::leader_epoch_cache::{EpochEntry, LeaderEpochCache};
use crate::{LogError, UnifiedLog};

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
        self.assign_epoch(&mut *self.lock_open()?, epoch, start_offset)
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
            // Records below the local log start are in remote storage. They count as durable too, even if a
            // crash has taken the recovery point back below them.
            let durable_end = self.recovery_point().max(self.local_log_start_offset());
            let has_durable_records = durable_end > self.log_start_offset();
            unless_disk_full(self.write_epochs(writer, has_durable_records))?;
        }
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
