//! Removes the oldest records: raises the log start offset, and deletes segments by offset, size and age.
//!
//! Invariants: the log start offset never passes the high watermark. A segment leaves the list before its
//! files are renamed. There is always an active segment. A follower deletes by age only below the log start
//! offset, which it gets from its leader.
//!
//! The ages of segments are read, and their files are renamed, without the `writer` lock. The lock `removal`
//! keeps a truncation from creating files of the same names meanwhile, and is released after every few
//! segments.
//!
//! A log is *tiered* if its topic keeps old segments in remote storage. It then has a `TierPolicy`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::roll::RollSnapshot;
use super::{SEGMENTS_A_STEP, WriterState};
use crate::config::tiering::TierPolicy;
use crate::log::dirs::partition_files::FileKind;
use crate::log::error::unless_disk_full;
use crate::log::segment::LogSegment;
use crate::log::{LogError, UnifiedLog};

impl UnifiedLog {
    /// Returns true if the log start offset moved. An offset above the high watermark is out of range.
    pub fn maybe_increment_log_start_offset(&self, offset: i64) -> Result<bool, LogError> {
        self.increment_log_start_offset(&mut *self.lock_open()?, offset)
    }

    fn increment_log_start_offset(&self, writer: &mut WriterState, offset: i64) -> Result<bool, LogError> {
        if offset > self.high_watermark() {
            return Err(self.out_of_range(offset));
        }
        if offset <= self.log_start_offset() {
            return Ok(false);
        }
        self.log_start_offset.store(offset, Ordering::Release);
        tracing::info!("{}: the log start offset is now {offset}", self.topic_partition);
        self.change_epochs(writer, |epochs| epochs.truncate_from_start(offset))?;
        writer.producer_state.on_log_start_offset_incremented(offset);
        self.publish_first_unstable(writer);
        Ok(true)
    }

    /// Applies retention, and returns the number of deleted segments.
    pub fn delete_old_segments(&self, now_ms: i64) -> Result<usize, LogError> {
        let policy = self.tier_policy();
        // Remote storage has the records below `tiered_end`, but their local segments may go only after a
        // flush. The roll of a segment asks for one, and a crash forgets that request.
        if self.tiered_end() > self.recovery_point() {
            self.flush_rolled_segments()?;
        }
        let deleted = self.delete_expired(policy, now_ms)?;
        policy.map_or(Ok(()), |policy| self.roll_for_local_retention(policy, now_ms))?;
        Ok(deleted)
    }

    /// A `policy` means that the log is tiered. Only local segments then go, and the log start offset stays,
    /// because the leader applies the retention of the whole log.
    fn delete_expired(&self, policy: Option<TierPolicy>, now_ms: i64) -> Result<usize, LogError> {
        let mut removal = self.removal.lock();
        let mut writer = self.lock_open()?;
        // A full disk has refused the producer snapshot of a roll. It is made up for here.
        if writer.lacks_snapshot && !self.log_dir().is_full() {
            writer.lacks_snapshot = !unless_disk_full(self.files.take_snapshot(&mut writer.producer_state))?;
        }
        drop(writer);
        let mut deleted = 0;
        loop {
            let expired = self.take_expired(policy, now_ms)?;
            if expired.is_empty() {
                return Ok(deleted);
            }
            for segment in &expired {
                self.delete_segment(segment)?;
                self.delete_snapshot(segment.base_offset())?;
            }
            deleted += expired.len();
            // This releases the lock for a moment, so that a waiting truncation gets its turn.
            MutexGuard::bump(&mut removal);
            // The files of a log that was closed meanwhile may be gone.
            if self.is_closed() {
                return Ok(deleted);
            }
        }
    }

    /// Takes some of the expired segments off the list. The caller holds `removal`.
    fn take_expired(
        &self,
        policy: Option<TierPolicy>,
        now_ms: i64,
    ) -> Result<Vec<Arc<LogSegment>>, LogError> {
        let count_expired = |segments: &[Arc<LogSegment>]| match policy {
            Some(policy) => self.count_locally_expired(segments, policy, now_ms),
            None => self.count_expired(segments, now_ms),
        };
        let seen = self.segments();
        let mut count = count_expired(&seen)?;
        if count == 0 {
            return Ok(Vec::new());
        }
        // A tiered log keeps these records remotely, so it must go on knowing their producers. For that, the
        // producer snapshot at the first kept segment is made durable.
        if let Some(kept) = policy.and(seen.get(count)) {
            self.secure_producers(&seen[..count], kept.base_offset())?;
        }
        let mut writer = self.lock_open()?;
        // The active segment goes in a round of its own, so that a failed roll does not keep the others. It
        // is judged again under the lock, because it may have grown.
        if seen.len() > 1 {
            count = count.min(seen.len() - 1);
        } else {
            count = count_expired(&self.segments())?;
            if count > 0 && self.number_of_segments() == 1 {
                self.roll_at(&mut writer, self.log_end_offset(), RollSnapshot::Optional)?;
            }
        }
        let segments = self.segments();
        let (expired, kept) = segments.split_at(count.min(segments.len() - 1));
        if expired.is_empty() || kept[0].base_offset() > self.high_watermark() {
            return Ok(Vec::new());
        }
        if policy.is_none() {
            self.increment_log_start_offset(&mut writer, kept[0].base_offset())?;
        }
        self.segments.store(Arc::new(kept.to_vec()));
        Ok(expired.to_vec())
    }

    /// Counts the leading segments, at most `SEGMENTS_A_STEP`, that lie below the log start or exceed
    /// `retention.bytes` or `retention.ms`.
    fn count_expired(&self, segments: &[Arc<LogSegment>], now_ms: i64) -> Result<usize, LogError> {
        let config = self.config();
        let mut bytes_after: i64 = segments.iter().map(|segment| segment.size() as i64).sum();
        for (index, segment) in segments.iter().enumerate().take(SEGMENTS_A_STEP) {
            let next_base = segments.get(index + 1).map(|next| next.base_offset());
            let end_offset = next_base.unwrap_or(self.log_end_offset());
            // Uncommitted records always stay. So do those of `__remote_log_metadata` that are still needed.
            let kept_from = self
                .high_watermark()
                .min(self.needed_from().max(self.log_start_offset()));
            // An empty active segment stays too.
            if end_offset > kept_from || next_base.is_none() && segment.size() == 0 {
                return Ok(index);
            }
            bytes_after -= segment.size() as i64;
            if next_base.is_some_and(|next| next <= self.log_start_offset()) {
                continue;
            }
            if !config.is_deleting() {
                return Ok(index);
            }
            // The segment is expired if those after it still reach `retention.bytes`. A negative limit means
            // none.
            if (0..=bytes_after).contains(&config.retention_bytes) {
                continue;
            }
            let may_age =
                config.retention_ms >= 0 && (!self.is_follower() || end_offset <= self.log_start_offset());
            // The age comes last, because it may read the disk.
            if !may_age || self.age_ms(&segments[index..], now_ms)? <= config.retention_ms {
                return Ok(index);
            }
        }
        Ok(segments.len().min(SEGMENTS_A_STEP))
    }

    /// The age of the first of these segments. If its file is lost, it counts as old as its successor.
    fn age_ms(&self, segments: &[Arc<LogSegment>], now_ms: i64) -> Result<i64, LogError> {
        for segment in segments {
            if let Some(largest) = self.unless_lost(segment, segment.largest_timestamp())? {
                return Ok(now_ms.saturating_sub(largest));
            }
        }
        Ok(0)
    }

    /// When the newest records were written, by their timestamps or by their file, whichever is earlier.
    pub(crate) fn last_write_ms(&self) -> Option<i64> {
        let segments = self.segments();
        let last = segments.iter().rfind(|segment| segment.size() > 0)?;
        Some(last.largest_timestamp().ok()?.min(last.modified_ms().ok()?))
    }

    /// Deletes a segment that has left the list.
    pub(super) fn delete_segment(&self, segment: &Arc<LogSegment>) -> Result<(), LogError> {
        tracing::info!("deleting {} ({} bytes)", segment.path().display(), segment.size());
        self.files.delete_segment(segment, &self.config())
    }

    /// Deletes the producer snapshot at `offset`, if there is one. The caller holds `removal`, not `writer`.
    pub(super) fn delete_snapshot(&self, offset: i64) -> Result<(), LogError> {
        if self.writer.lock().producer_state.remove_snapshot(offset) {
            self.files
                .remove(&self.files.path_of(offset, FileKind::ProducerSnapshot))?;
        }
        Ok(())
    }
}
