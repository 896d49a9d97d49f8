//! Gives a log the records back that only remote storage has, after tiering was switched off.
//!
//! A log cannot grow at its start. So the remote records and then the local ones go to a refill beside it,
//! which takes its place in the end. The replica serves and stays in sync meanwhile.

use std::sync::Arc;

use super::Partition;
use super::follower::{append_replicated, follow_offsets};
use kavka_io::disk::FileSlice;
use kavka_log::{LogError, UnifiedLog};

/// Its files are deleted when it is dropped, unless it has become the partition's log.
pub(crate) struct Refill {
    partition: Arc<Partition>,
    old: Arc<UnifiedLog>,
    new: Arc<UnifiedLog>,
    is_adopted: bool,
}

impl Refill {
    pub fn begin(
        partition: Arc<Partition>,
        old: Arc<UnifiedLog>,
        remote_bytes: u64,
    ) -> Result<Self, LogError> {
        let bytes = old.size_in_bytes().saturating_add(remote_bytes);
        old.log_dir()
            .check_space_for(bytes, "restoring remote records in")?;
        Ok(Self {
            new: partition.context.logs.create_replacement(&old)?,
            partition,
            old,
            is_adopted: false,
        })
    }

    /// True if `log` is still the partition's, its topic is no longer tiered, and it has records in remote
    /// storage alone. False while the log moves to another directory, because `finish` would cancel the move.
    pub fn is_wanted(partition: &Partition, log: &Arc<UnifiedLog>) -> bool {
        let is_in_use = Arc::ptr_eq(&partition.log(), log) && partition.stopped.get().is_none();
        let lacks_remote_records = || log.tier_policy().is_none() && log.has_remote_part();
        let is_moving = || {
            partition
                .context
                .logs
                .future(partition.topic_partition())
                .is_some()
        };
        is_in_use && lacks_remote_records() && !is_moving()
    }

    /// The offset of the next record to copy. It skips what retention has deleted from the old log meanwhile.
    pub fn next_offset(&self) -> i64 {
        self.new.log_end_offset().max(self.old.log_start_offset())
    }

    /// Appends remote records, which were read from `offset` on.
    pub fn append(&self, offset: i64, slice: &FileSlice) -> Result<(), LogError> {
        let mut records = vec![0; slice.length];
        let read = slice.file.read_at(&mut records, slice.position);
        let is_complete = read.is_ok_and(|length| slice.guard.check().is_ok() && length == slice.length);
        if !is_complete {
            let reason = format!("the records at offset {offset} cannot be read");
            return Err(LogError::CorruptRecord { reason });
        }
        // The refill ends below `offset` if `next_offset` has skipped records. It then starts anew there.
        if self.new.log_end_offset() < offset {
            self.new.truncate_fully_and_start_at(offset, None)?;
        }
        // Batches of any leader epoch are taken.
        append_replicated(&self.new, &records.into(), i32::MAX)?;
        follow_offsets(&self.new, self.old.high_watermark(), self.old.log_start_offset()).map(drop)
    }

    /// Copies some of the old log's local records, as a move to another directory does. Returns false if
    /// there was nothing to copy.
    pub fn copy_local_chunk(&self) -> Result<bool, LogError> {
        Ok(self.partition.copy_to_future(&self.new)? > 0)
    }

    /// Copies the rest and swaps the logs, while appends and reads wait. Returns whether it swapped.
    pub fn finish(mut self) -> Result<bool, LogError> {
        let (partition, new) = (&self.partition, &self.new);
        // This leaves little to flush under the lock.
        new.flush()?;
        let _role = partition.lock_role();
        if !Self::is_wanted(partition, &self.old) {
            return Ok(false);
        }
        let reaches_end = partition.complete_copy(new)?;
        let reaches_start =
            || !new.has_remote_part() && new.log_start_offset() <= self.old.log_start_offset();
        if !reaches_end || !reaches_start() {
            return Ok(false);
        }
        // A follower may be fetching the old log anew into yet another log, which is dropped now.
        partition.discard_replacement(&mut partition.updating.lock());
        let keeps_old = false;
        partition
            .context
            .logs
            .swap_in_replacement(&self.old, new, keeps_old)?;
        partition.adopt_copy(new.clone());
        self.is_adopted = true;
        Ok(true)
    }
}

impl Drop for Refill {
    fn drop(&mut self) {
        if !self.is_adopted {
            self.partition.context.logs.discard_replacement(&self.new);
        }
    }
}
