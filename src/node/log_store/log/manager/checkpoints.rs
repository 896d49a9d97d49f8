//! Writes the offset checkpoints of the log directories.
//!
//! Checkpoints know a partition by its name only. A new log must not inherit the offsets of a deleted log of
//! the same name, so a name does not return to a directory until its checkpoints have forgotten it.
//!
//! A checkpoint has a line for each log. In a directory with many logs it is therefore written only if it has
//! changed, and the change of one log waits for the periodic write. The exception is an offset that has gone
//! down, as by a truncation: after a crash, the old one would make the broker trust too much.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;

use super::{Logs, ManagedDir};
use crate::checkpoint::{
    HIGH_WATERMARK_CHECKPOINT, LOG_START_OFFSET_CHECKPOINT, PartitionOffsets, RECOVERY_POINT_CHECKPOINT,
};
use crate::dirs::context::{Checkpointer, Checkpoints};
use crate::dirs::{LogDir, SMALL_CHECKPOINT_ENTRIES, is_worth_rewriting};
use crate::error::unless_disk_full;
use crate::{LogError, LogManager, UnifiedLog};
use kavka_concepts::TopicPartition;

const LOG_CHECKPOINTS: [&str; 3] = [
    RECOVERY_POINT_CHECKPOINT,
    LOG_START_OFFSET_CHECKPOINT,
    HIGH_WATERMARK_CHECKPOINT,
];

/// What this process last wrote to each checkpoint, by the file's name. Only a directory with many logs
/// remembers that, in `ManagedDir::checkpointing`. That lock also lets only one thread write at a time.
pub(super) type WrittenCheckpoints = BTreeMap<&'static str, PartitionOffsets>;

/// The logs that have left a directory, by deletion or by a move, and that its checkpoints may still name.
#[derive(Debug, Default)]
pub(super) struct Departures {
    /// How many have left so far. It numbers the departures.
    count: u64,
    /// Each name with the number of its departure.
    names: BTreeMap<TopicPartition, u64>,
}

/// Dropping this takes back what [`LogManager::expect_truncations`] has announced.
pub struct ExpectedTruncations(Vec<(Arc<ManagedDir>, TopicPartition)>);

impl Drop for ExpectedTruncations {
    fn drop(&mut self) {
        for (dir, partition) in &self.0 {
            dir.expected_truncations.lock().remove(partition);
        }
    }
}

/// The log's entry in the checkpoint `name`, which is one of `LOG_CHECKPOINTS`.
fn offset_for(name: &str, log: &UnifiedLog) -> Option<i64> {
    match name {
        RECOVERY_POINT_CHECKPOINT => Some(log.recovery_point()),
        HIGH_WATERMARK_CHECKPOINT => Some(log.high_watermark()),
        _ => log_start_entry(log),
    }
}

/// A log start offset is left out if the first segment's name tells it. That of a tiered log is never left
/// out, because such a log may start below its first local segment.
fn log_start_entry(log: &UnifiedLog) -> Option<i64> {
    let may_be_tiered = log.tier_policy().is_some() || log.has_tier_mark();
    let start = log.log_start_offset();
    let needs_entry = may_be_tiered || start > log.segments()[0].base_offset();
    needs_entry.then_some(start)
}

/// True if `offsets` consists of exactly these entries, which must be sorted by partition.
fn has_same_entries<'a>(
    offsets: &PartitionOffsets,
    entries: impl Iterator<Item = (&'a TopicPartition, i64)>,
) -> bool {
    let mut stored = offsets.iter();
    for (partition, offset) in entries {
        if stored.next() != Some((partition, &offset)) {
            return false;
        }
    }
    stored.next().is_none()
}

impl ManagedDir {
    /// Must be called after a log has left the manager's `logs` and before its folder is renamed.
    pub(super) fn remember_departure(&self, partition: &TopicPartition) {
        let Departures { count, names } = &mut *self.departures.lock();
        *count += 1;
        names.insert(partition.clone(), *count);
    }

    fn listed_departures(&self) -> usize {
        self.departures.lock().names.len()
    }

    fn has_many_logs(&self) -> bool {
        self.log_count.load(Ordering::Relaxed) > SMALL_CHECKPOINT_ENTRIES
    }

    /// Writes one checkpoint with the offsets of the directory's logs, unless it is known to hold them
    /// already.
    fn write_checkpoint(&self, name: &'static str, logs: &ArcSwap<Logs>) -> Result<(), LogError> {
        // Until the logs are loaded, the file knows more than we do.
        if !self.loaded.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut written = self.checkpointing.lock();
        let logs = logs.load_full();
        // A recovery point is lowered ahead of a truncation that `expect_truncations` has announced.
        let truncations = match name {
            RECOVERY_POINT_CHECKPOINT => self.expected_truncations.lock().clone(),
            _ => PartitionOffsets::new(),
        };
        let entries = || {
            let here = logs.iter().filter(|(_, log)| self.holds(log));
            here.filter_map(|(partition, log)| {
                let limit = truncations.get(partition).copied().unwrap_or(i64::MAX);
                Some((partition, offset_for(name, log)?.min(limit)))
            })
        };
        let is_unchanged = written
            .get(name)
            .is_some_and(|offsets| has_same_entries(offsets, entries()));
        if is_unchanged && self.dir.has_checkpoint(name) {
            // A small file is written instead, so that an idle broker still notices a dead disk.
            return self.dir.probe_writing(name);
        }
        // After a failure the file may be the old or the new one.
        written.remove(name);
        let offsets = entries()
            .map(|(partition, offset)| (partition.clone(), offset))
            .collect();
        self.dir.write_checkpoint(name, &offsets)?;
        if self.has_many_logs() {
            written.insert(name, offsets);
        }
        Ok(())
    }

    /// Writes `LOG_CHECKPOINTS` and the cleaner's checkpoint, without the logs that have left the directory.
    pub(super) fn write_checkpoints(&self, logs: &ArcSwap<Logs>) -> Result<(), LogError> {
        // The count is read first. A log that leaves from now on may still get into the files, so its
        // departure must stay listed.
        let last_departure = self.departures.lock().count;
        if !self.loaded.load(Ordering::Acquire) {
            return Ok(());
        }
        self.dir.update_cleaner_checkpoint(|offsets| {
            let logs = logs.load();
            offsets.retain(|partition, _| self.has_log_of(&logs, partition));
        })?;
        for name in LOG_CHECKPOINTS {
            self.write_checkpoint(name, logs)?;
        }
        self.departures
            .lock()
            .names
            .retain(|_, number| *number > last_departure);
        Ok(())
    }

    /// Writes the checkpoints that hold a higher offset for this partition than its log has now. It simply
    /// writes all of them if the directory has few logs, or if the log is not among its logs.
    fn lower_checkpoints(&self, partition: &TopicPartition, logs: &ArcSwap<Logs>) -> Result<(), LogError> {
        let log = logs.load().get(partition).cloned();
        let Some(log) = log.filter(|log| self.has_many_logs() && self.holds(log)) else {
            return self.write_checkpoints(logs);
        };
        // This changes no offset. It writes the cleaner's checkpoint if that is still too high, because a
        // full disk refused the write during the truncation.
        self.dir.change_cleaned_to(partition, |_| None)?;
        for name in LOG_CHECKPOINTS {
            // Only a log start offset may need no entry. The file may still have an old one that is too high.
            let offset = offset_for(name, &log).unwrap_or(log.log_start_offset());
            if self.may_be_above(name, partition, offset) {
                self.write_checkpoint(name, logs)?;
            }
        }
        Ok(())
    }

    /// True if the checkpoint has a higher offset for the partition, or if its content is not known.
    fn may_be_above(&self, name: &'static str, partition: &TopicPartition, offset: i64) -> bool {
        // The lock waits for a writer that may have collected the offsets before they went down.
        let written = self.checkpointing.lock();
        match written.get(name) {
            Some(offsets) => offsets.get(partition).is_some_and(|stored| *stored > offset),
            None => true,
        }
    }
}

impl LogManager {
    pub fn checkpoint_high_watermarks(&self) -> Result<(), LogError> {
        self.checkpoint_all(HIGH_WATERMARK_CHECKPOINT)
    }

    #[cfg(test)]
    pub(crate) fn checkpoint_recovery_points(&self) -> Result<(), LogError> {
        self.checkpoint_all(RECOVERY_POINT_CHECKPOINT)
    }

    #[cfg(test)]
    pub(crate) fn checkpoint_log_start_offsets(&self) -> Result<(), LogError> {
        self.checkpoint_all(LOG_START_OFFSET_CHECKPOINT)
    }

    /// Tries every directory, and returns the first error.
    fn checkpoint_all(&self, name: &'static str) -> Result<(), LogError> {
        let mut result = Ok(());
        for dir in self.online_dirs() {
            let written = dir.write_checkpoint(name, &self.logs);
            result = result.and(written);
        }
        result
    }

    /// The periodic write of a checkpoint. It also catches up on the deletions and cleanings that wait.
    pub(super) fn checkpoint_dir(&self, dir: &ManagedDir, name: &'static str) -> Result<(), LogError> {
        if dir.listed_departures() > 0 {
            return dir.write_checkpoints(&self.logs);
        }
        dir.write_checkpoint(name, &self.logs)?;
        dir.dir.flush_cleaner_checkpoint()
    }

    /// Announces a series of truncations, each with its log and offset. The first truncation then writes the
    /// recovery points that all of them need, so that the others need not write. Each still checks the file
    /// for itself, so a wrong announcement does no harm. This call touches no disk.
    pub fn expect_truncations(
        &self,
        truncations: impl Iterator<Item = (Arc<UnifiedLog>, i64)>,
    ) -> ExpectedTruncations {
        let mut announced = Vec::new();
        for (log, offset) in truncations {
            if offset >= 0
                && let Some(dir) = self.dirs.iter().find(|dir| dir.holds(&log))
            {
                let partition = log.topic_partition();
                dir.expected_truncations.lock().insert(partition.clone(), offset);
                announced.push((Arc::clone(dir), partition.clone()));
            }
        }
        ExpectedTruncations(announced)
    }

    /// Makes a series of deletions durable. A few deleted logs among many stay in the checkpoints until the
    /// next periodic write.
    pub fn finish_deletions(&self) -> Result<(), LogError> {
        let end_in = |dir: &ManagedDir| -> Result<(), LogError> {
            dir.dir.sync_deletions()?;
            if is_worth_rewriting(dir.log_count.load(Ordering::Relaxed), dir.listed_departures()) {
                unless_disk_full(dir.write_checkpoints(&self.logs))?;
            }
            Ok(())
        };
        let mut result = Ok(());
        for dir in self.online_dirs() {
            let ended = end_in(dir);
            result = result.and(ended);
        }
        result
    }

    /// Makes the deletion of an earlier log of this name durable, and takes its offsets out of the
    /// checkpoints.
    pub(super) fn prepare_for_new_log(
        &self,
        dir: &ManagedDir,
        partition: &TopicPartition,
    ) -> Result<(), LogError> {
        // The previous log of this name may have been in any directory. One that fails here goes offline.
        for any in self.online_dirs() {
            let _ = any.dir.sync_deletions();
        }
        dir.dir.check_online()?;
        let may_be_named = dir.departures.lock().names.contains_key(partition);
        if may_be_named {
            dir.write_checkpoints(&self.logs)?;
        }
        Ok(())
    }
}

/// Returns the callback by which a log has its checkpoints written. It holds only weak references, because a
/// log may outlive its manager, and must not keep the directories locked.
pub(super) fn new_checkpointer(logs: &Arc<ArcSwap<Logs>>, dirs: &[Arc<ManagedDir>]) -> Checkpointer {
    let dirs: Vec<_> = dirs.iter().map(Arc::downgrade).collect();
    let logs = Arc::downgrade(logs);
    Box::new(move |log_dir: &LogDir, wanted: Checkpoints<'_>| {
        let mut dirs = dirs.iter().filter_map(Weak::upgrade);
        match (logs.upgrade(), dirs.find(|dir| dir.dir.path() == log_dir.path())) {
            (Some(logs), Some(dir)) => match wanted {
                Checkpoints::TooHighFor(partition) => dir.lower_checkpoints(partition, &logs),
                Checkpoints::RecoveryPoints => dir.write_checkpoint(RECOVERY_POINT_CHECKPOINT, &logs),
            },
            _ => Ok(()),
        }
    })
}
