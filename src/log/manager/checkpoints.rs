//! Writes the offset checkpoints of the log directories.
//!
//! Checkpoints know a partition by its name only. A new log must not inherit the offsets of a deleted log of
//! the same name, so a directory gets no new log until its checkpoints have forgotten all deleted ones.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;

use super::{Logs, ManagedDir};
use crate::log::checkpoint::{
    HIGH_WATERMARK_CHECKPOINT, LOG_START_OFFSET_CHECKPOINT, RECOVERY_POINT_CHECKPOINT,
};
use crate::log::dirs::LogDir;
use crate::log::dirs::context::Checkpointer;
use crate::log::error::unless_disk_full;
use crate::log::{LogError, LogManager, UnifiedLog};

impl ManagedDir {
    fn write_checkpoint(&self, name: &str, logs: &ArcSwap<Logs>) -> Result<(), LogError> {
        // Until the logs are loaded, the file knows more than we do.
        if !self.loaded.load(Ordering::Acquire) {
            return Ok(());
        }
        let _checkpointing = self.checkpointing.lock();
        let offset_of = |log: &UnifiedLog| match name {
            RECOVERY_POINT_CHECKPOINT => Some(log.recovery_point()),
            HIGH_WATERMARK_CHECKPOINT => Some(log.high_watermark()),
            // A log start offset is left out if the first segment's name tells it.
            _ => Some(log.log_start_offset()).filter(|start| *start > log.segments()[0].base_offset()),
        };
        let offsets = logs
            .load()
            .values()
            .filter(|log| self.holds(log))
            .filter_map(|log| Some((log.topic_partition().clone(), offset_of(log)?)))
            .collect();
        self.dir.write_checkpoint(name, &offsets)
    }

    /// Writes all four checkpoints, without the logs that have left the directory.
    pub(super) fn write_checkpoints(&self, logs: &ArcSwap<Logs>) -> Result<(), LogError> {
        // The count is read first, because a log that is deleted from now on may still be written.
        let deletions = self.deletions.load(Ordering::Acquire);
        if !self.loaded.load(Ordering::Acquire) {
            return Ok(());
        }
        self.dir
            .update_cleaner_checkpoint(|offsets| offsets.retain(|tp, _| self.has(&logs.load(), tp)))?;
        self.write_checkpoint(RECOVERY_POINT_CHECKPOINT, logs)?;
        self.write_checkpoint(LOG_START_OFFSET_CHECKPOINT, logs)?;
        self.write_checkpoint(HIGH_WATERMARK_CHECKPOINT, logs)?;
        self.forgotten.fetch_max(deletions, Ordering::AcqRel);
        Ok(())
    }
}

impl LogManager {
    pub fn checkpoint_high_watermarks(&self) -> Result<(), LogError> {
        self.checkpoint_all(HIGH_WATERMARK_CHECKPOINT)
    }

    pub fn checkpoint_recovery_points(&self) -> Result<(), LogError> {
        self.checkpoint_all(RECOVERY_POINT_CHECKPOINT)
    }

    pub fn checkpoint_log_start_offsets(&self) -> Result<(), LogError> {
        self.checkpoint_all(LOG_START_OFFSET_CHECKPOINT)
    }

    /// Tries every directory, and returns the first error.
    fn checkpoint_all(&self, name: &str) -> Result<(), LogError> {
        let results = self.online_dirs().map(|dir| self.checkpoint_dir(dir, name));
        results.fold(Ok(()), Result::and)
    }

    pub(super) fn checkpoint_dir(&self, dir: &ManagedDir, name: &str) -> Result<(), LogError> {
        dir.write_checkpoint(name, &self.logs)
    }

    /// Removes deleted logs from the checkpoints. After a full disk or a crash, the next new log does it.
    pub fn forget_deletions(&self) -> Result<(), LogError> {
        self.online_dirs()
            .map(|dir| unless_disk_full(self.prepare_for_new_log(dir)).map(drop))
            .fold(Ok(()), Result::and)
    }

    pub(super) fn prepare_for_new_log(&self, dir: &ManagedDir) -> Result<(), LogError> {
        if dir.forgotten.load(Ordering::Acquire) < dir.deletions.load(Ordering::Acquire) {
            dir.write_checkpoints(&self.logs)?;
        }
        Ok(())
    }
}

/// The result holds only weak references, because a log may outlive its manager and the directory locks.
pub(super) fn new_checkpointer(logs: &Arc<ArcSwap<Logs>>, dirs: &[Arc<ManagedDir>]) -> Checkpointer {
    let dirs: Vec<_> = dirs.iter().map(Arc::downgrade).collect();
    let logs = Arc::downgrade(logs);
    Box::new(move |log_dir: &LogDir| {
        let mut dirs = dirs.iter().filter_map(Weak::upgrade);
        match (logs.upgrade(), dirs.find(|dir| dir.dir.path() == log_dir.path())) {
            (Some(logs), Some(dir)) => dir.write_checkpoints(&logs),
            _ => Ok(()),
        }
    })
}
