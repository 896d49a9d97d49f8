//! `cleaner-offset-checkpoint`: the offset up to which each compacted log of a directory is clean.
//!
//! A higher offset may wait in memory, because after a crash the cleaner only repeats its work. The exception
//! is a cleaning that leaves several clean segments, which may have a gap in the offsets between them. After
//! a restart, only this file shows that the gap is no loss of records. So the cleaner has the file written at
//! once in that case.
//!
//! The file must never hold too high an offset, because the cleaner would then drop tombstones whose values
//! it has not seen.

use super::{LogDir, is_worth_rewriting};
use crate::LogError;
use crate::checkpoint::{CLEANER_CHECKPOINT, PartitionOffsets};
use kavka_concepts::TopicPartition;

pub(super) struct CleanerCheckpoint {
    current: PartitionOffsets,
    /// What the file holds.
    written: PartitionOffsets,
    /// The number of changes of `current` since the file was written.
    unwritten_changes: usize,
}

impl CleanerCheckpoint {
    fn write(&mut self, dir: &LogDir) -> Result<(), LogError> {
        if self.current != self.written {
            dir.write_checkpoint(CLEANER_CHECKPOINT, &self.current)?;
            self.written.clone_from(&self.current);
        }
        self.unwritten_changes = 0;
        Ok(())
    }
}

impl LogDir {
    fn with_cleaner_checkpoint<T>(
        &self,
        work: impl FnOnce(&mut CleanerCheckpoint) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        let mut cached = self.cleaner_checkpoint.lock();
        if let Some(checkpoint) = &mut *cached {
            return work(checkpoint);
        }
        let written = self.read_checkpoint(CLEANER_CHECKPOINT)?;
        work(cached.insert(CleanerCheckpoint {
            current: written.clone(),
            written,
            unwritten_changes: 0,
        }))
    }

    /// The offset up to which the cleaner has compacted this partition.
    pub fn cleaned_to(&self, topic_partition: &TopicPartition) -> Result<Option<i64>, LogError> {
        self.with_cleaner_checkpoint(|checkpoint| Ok(checkpoint.current.get(topic_partition).copied()))
    }

    /// `decide` gets the partition's offset under the checkpoint's lock, and returns a new one, or `None`
    /// to keep it. The file is written at once if the offset in the file is higher than the resulting one.
    /// Otherwise the change may wait in memory until enough other changes have come together.
    pub(crate) fn change_cleaned_to(
        &self,
        partition: &TopicPartition,
        decide: impl FnOnce(Option<i64>) -> Option<i64>,
    ) -> Result<(), LogError> {
        self.with_cleaner_checkpoint(|checkpoint| {
            let old = checkpoint.current.get(partition).copied();
            let new = decide(old).or(old);
            if new != old
                && let Some(offset) = new
            {
                checkpoint.current.insert(partition.clone(), offset);
                checkpoint.unwritten_changes += 1;
            }
            // `None`, for no entry, compares as less than any offset.
            let is_overstated = checkpoint.written.get(partition).copied() > new;
            let is_due = is_worth_rewriting(checkpoint.current.len(), checkpoint.unwritten_changes);
            if is_overstated || is_due {
                checkpoint.write(self)?;
            }
            Ok(())
        })
    }

    /// Applies `change`, and writes the file if it differs from the result.
    pub(crate) fn update_cleaner_checkpoint(
        &self,
        change: impl FnOnce(&mut PartitionOffsets),
    ) -> Result<(), LogError> {
        self.with_cleaner_checkpoint(|checkpoint| {
            change(&mut checkpoint.current);
            checkpoint.write(self)
        })
    }

    /// Writes the unwritten changes. Unlike `flush_cleaner_checkpoint`, it waits for the checkpoint's lock.
    pub(crate) fn write_cleaner_checkpoint(&self) -> Result<(), LogError> {
        self.with_cleaner_checkpoint(|checkpoint| checkpoint.write(self))
    }

    /// Writes the changes that wait. It leaves them to the next call if another thread has the checkpoint,
    /// because that thread may hang on this disk.
    pub(crate) fn flush_cleaner_checkpoint(&self) -> Result<(), LogError> {
        let Some(mut cached) = self.cleaner_checkpoint.try_lock() else {
            return Ok(());
        };
        match &mut *cached {
            Some(checkpoint) if checkpoint.unwritten_changes > 0 => checkpoint.write(self),
            _ => Ok(()),
        }
    }
}
