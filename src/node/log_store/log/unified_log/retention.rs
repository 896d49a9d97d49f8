//! Removes the oldest records: raises the log start offset, and deletes segments by offset, size and age.
//!
//! Invariants: the log start offset never passes the high watermark. A segment leaves the list before its
//! files are renamed. There is always an active segment. A follower deletes by age only below the log start
//! offset, which it gets from its leader.
//!
//! The ages of segments are read, and their files are renamed, without the `writer` lock. The lock `removal`
//! keeps a truncation from creating files of the same names meanwhile, and is released after every few
//! segments.

mod backfill;
mod room;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::roll::RollSnapshot;
use super::{SEGMENTS_A_STEP, WriterState};
use crate::dirs::partition_files::FileKind;
use crate::error::unless_disk_full;
use crate::segment::times::IN_SECONDS;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, UnifiedLog};
use kavka_config::LogConfig;
use kavka_config::tiering::TierPolicy;
use kavka_protocol::internal_topics::CLUSTER_METADATA_TOPIC;
use kavka_telemetry::{info, warn};

/// A timestamp may be this far ahead without a warning, unless the retention is shorter.
const CLOCK_SKEW_MS: i64 = 60_000;

/// The limits of a whole log, with any remote part. A negative one is never reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    pub ms: i64,
    pub bytes: i64,
}

impl Retention {
    pub const UNLIMITED: Self = Self { ms: -1, bytes: -1 };

    fn of(config: &LogConfig) -> Self {
        match config.is_deleting() {
            true => Self {
                ms: config.retention_ms,
                bytes: config.retention_bytes,
            },
            false => Self::UNLIMITED,
        }
    }
}

impl UnifiedLog {
    /// Begins a regular check. A changed retention deletes nothing before that, so a typo can be undone.
    pub fn confirm_retention(&self) {
        let (confirmed, retention) = (&self.settings.confirmed_retention, self.setting(Retention::of));
        if confirmed.load() != retention {
            confirmed.store(retention);
            // The change may be meant to free the disk, which must not wait for a slow cleaning.
            self.set_cleaning_end(0);
        }
    }

    /// The retention by which records may be deleted now. It is unlimited from a change to the next check.
    pub fn retention(&self) -> Retention {
        let confirmed = self.settings.confirmed_retention.load();
        match confirmed == self.setting(Retention::of) {
            true => confirmed,
            false => Retention::UNLIMITED,
        }
    }

    /// True if a segment has expired by a retention that still waits for the regular check.
    pub(crate) fn awaits_retention(&self, now_ms: i64) -> Result<bool, LogError> {
        let retention = self.setting(Retention::of);
        if retention == self.retention() {
            return Ok(false);
        }
        let _removal = self.removal.lock();
        Ok(!self.is_closed() && self.count_expired(&self.segments(), retention, now_ms)? > 0)
    }

    /// Returns true if the log start offset moved. An offset above the high watermark is out of range.
    pub fn maybe_increment_log_start_offset(&self, offset: i64) -> Result<bool, LogError> {
        self.increment_log_start_offset(&mut *self.lock_open()?, offset)
    }

    pub(super) fn increment_log_start_offset(
        &self,
        writer: &mut WriterState,
        offset: i64,
    ) -> Result<bool, LogError> {
        if offset > self.high_watermark() {
            return Err(self.out_of_range(offset));
        }
        if offset <= self.log_start_offset() {
            return Ok(false);
        }
        // The note comes first, because whoever sees the new start may acknowledge it.
        self.note_log_start(offset)?;
        self.log_start_offset.store(offset, Ordering::Release);
        info!("{}: the log start offset is now {offset}", self.topic_partition);
        self.drop_epochs_below_start(writer)?;
        writer.producer_state.on_log_start_offset_incremented(offset);
        self.publish_first_unstable(writer);
        Ok(true)
    }

    /// A full disk must not refuse the deletion that would free it, so the note is then left out.
    pub(super) fn note_log_start(&self, offset: i64) -> Result<(), LogError> {
        // The metadata log finds its start by its snapshots.
        if offset > 0 && &*self.topic_partition.topic != CLUSTER_METADATA_TOPIC {
            unless_disk_full(self.files.write_start_note(&self.topic_partition, offset))?;
            self.update_inventory_soon();
        }
        Ok(())
    }

    /// The regular check of retention. Returns the number of deleted segments.
    pub fn delete_old_segments(&self, now_ms: i64) -> Result<usize, LogError> {
        self.confirm_retention();
        // Remote storage has the records below `tiered_end`, but their local segments may go only after a
        // flush. A roll asks for that flush, but a crash forgets the request, so it is made up for here.
        if self.tiered_end() > self.recovery_point() {
            self.flush_rolled_segments()?;
        }
        let deleted = self.delete_expired(self.retention(), now_ms)?;
        if let Some(policy) = self.tier_policy() {
            self.roll_for_local_retention(policy, now_ms)?;
        }
        self.roll_lasting_backfill(now_ms)?;
        self.warn_of_future_timestamp()?;
        Ok(deleted)
    }

    /// Only the first segment is looked at, because no later one can go before it.
    fn warn_of_future_timestamp(&self) -> Result<(), LogError> {
        let _removal = self.removal.lock();
        let (segments, retention_ms) = (self.segments(), self.retention().ms);
        let goes_by_age = retention_ms >= 0 && !self.is_follower() && !self.is_closed();
        let ahead_ms = match goes_by_age && segments[0].size() > 0 {
            true => self
                .age_ms(&segments, retention_ms, self.files.now_ms())?
                .saturating_neg(),
            false => 0,
        };
        if ahead_ms <= retention_ms.clamp(1_000, CLOCK_SKEW_MS) {
            self.future_timestamp.end();
        } else if !self.future_timestamp.stands() {
            self.future_timestamp.log(|| {
                warn!(
                    "{}: the segment at offset {} contains future timestamps, up to {} s ahead. retention.ms \
                     deletes neither it nor any later segment before then. Check the clocks of the producers",
                    self.topic_partition,
                    segments[0].base_offset(),
                    ahead_ms / 1000
                );
            });
        }
        Ok(())
    }

    /// Makes up for a missing producer snapshot, and then deletes the expired segments, a few at a time.
    ///
    /// Of a tiered log, only local segments go, and the log start offset stays, because the leader applies
    /// the retention of the whole log.
    pub fn delete_expired(&self, retention: Retention, now_ms: i64) -> Result<usize, LogError> {
        let policy = self.tier_policy();
        let mut removal = self.removal.lock();
        self.take_missing_snapshot()?;
        if self.is_needed_by_cleaner() {
            self.raise_start_past_expired(retention, now_ms)?;
            if self.is_needed_by_cleaner() {
                return Ok(0);
            }
        }
        let (mut deleted, end_offset) = (0, self.log_end_offset());
        loop {
            let expired = self.take_expired(retention, policy, now_ms)?;
            if expired.is_empty() {
                return Ok(deleted);
            }
            self.discard_inventory()?;
            for segment in &expired {
                self.delete_segment(segment)?;
                self.delete_snapshot(segment.base_offset())?;
            }
            deleted += expired.len();
            // This releases the lock for a moment, so that a waiting truncation gets its turn.
            MutexGuard::bump(&mut removal);
            // The files of a log that was closed meanwhile may be gone. And what was appended meanwhile
            // waits for the next check, or a steady producer could keep this thread from all other logs.
            if self.is_closed() || self.segments()[0].base_offset() >= end_offset {
                return Ok(deleted);
            }
        }
    }

    /// Tells retention up to which offset a cleaning reads the segments. 0 says that it has ended.
    pub(crate) fn set_cleaning_end(&self, offset: i64) {
        self.cleaning_end.store(offset, Ordering::Release);
    }

    /// A cleaning that loses a segment is aborted, so a long one would never finish. Its segments therefore
    /// stay on disk, unless all of them have expired, the retention has changed or the disk is full.
    fn is_needed_by_cleaner(&self) -> bool {
        self.log_start_offset() < self.cleaning_end.load(Ordering::Acquire) && !self.log_dir().is_full()
    }

    /// Takes the expired closed segments from readers, but leaves their files. The caller holds `removal`.
    fn raise_start_past_expired(&self, retention: Retention, now_ms: i64) -> Result<(), LogError> {
        loop {
            let segments = self.segments();
            let served = &segments[floor_segment(&segments, self.log_start_offset()).unwrap_or(0)..];
            let count = self
                .count_expired(served, retention, now_ms)?
                .min(served.len() - 1);
            let mut writer = self.lock_open()?;
            if count == 0 || !self.still_asks_for(retention, None) {
                return Ok(());
            }
            self.increment_log_start_offset(&mut writer, served[count].base_offset())?;
        }
    }

    /// Takes the producer snapshot that a full disk refused at a roll, once there is space again.
    fn take_missing_snapshot(&self) -> Result<(), LogError> {
        let mut writer = self.lock_open()?;
        if writer.lacks_snapshot && !self.log_dir().is_full() {
            let is_taken = unless_disk_full(self.files.take_snapshot(&mut writer.producer_state))?;
            writer.lacks_snapshot = !is_taken;
        }
        Ok(())
    }

    /// Takes some of the expired segments off the list, and raises the log start offset past them unless the
    /// log is tiered. The caller holds `removal`, and calls this again until it returns no segment.
    fn take_expired(
        &self,
        retention: Retention,
        policy: Option<TierPolicy>,
        now_ms: i64,
    ) -> Result<Vec<Arc<LogSegment>>, LogError> {
        let count_expired = |segments: &[Arc<LogSegment>]| match policy {
            Some(policy) => self.count_locally_expired(segments, policy, now_ms),
            None => self.count_expired(segments, retention, now_ms),
        };
        let seen = self.segments();
        let mut count = count_expired(&seen)?;
        if count == 0 {
            return Ok(Vec::new());
        }
        // A tiered log keeps these records remotely, so it must go on knowing their producers. For that, the
        // producer snapshot at the first kept segment is made durable.
        if policy.is_some()
            && let Some(kept) = seen.get(count)
        {
            self.secure_producers(&seen[..count], kept.base_offset())?;
        }
        if seen.len() == 1 {
            self.prepare_roll()?;
        }
        let mut writer = self.lock_open()?;
        if seen.len() > 1 {
            // This call takes closed segments only. An expired active segment needs a roll, which may fail,
            // so it is left for a later call.
            count = count.min(seen.len() - 1);
        } else {
            // Only the active segment was seen. It may have grown since, so it is judged again under the
            // lock. If it is still expired, a roll closes it.
            count = count_expired(&self.segments())?;
            if count > 0 && self.number_of_segments() == 1 {
                self.roll_at(&mut writer, self.log_end_offset(), RollSnapshot::Optional)?;
            }
        }
        // The list is read again, because a roll may have extended it. Its last segment is the active one and
        // always stays, and the first kept segment must not begin above the high watermark.
        let segments = self.segments();
        let (expired, kept) = segments.split_at(count.min(segments.len() - 1));
        if expired.is_empty() || kept[0].base_offset() > self.high_watermark() {
            return Ok(Vec::new());
        }
        if !self.still_asks_for(retention, policy) {
            return Ok(Vec::new());
        }
        if policy.is_none() {
            self.increment_log_start_offset(&mut writer, kept[0].base_offset())?;
        }
        self.segments.store(Arc::new(kept.to_vec()));
        Ok(expired.to_vec())
    }

    /// The settings may change while retention waits for a lock or the disk, so this is its last question.
    fn still_asks_for(&self, retention: Retention, policy: Option<TierPolicy>) -> bool {
        (retention == Retention::UNLIMITED || retention == self.retention()) && policy == self.tier_policy()
    }

    /// Counts the leading segments, at most `SEGMENTS_A_STEP`, that lie below the log start or exceed
    /// `retention.bytes` or `retention.ms`.
    fn count_expired(
        &self,
        segments: &[Arc<LogSegment>],
        retention: Retention,
        now_ms: i64,
    ) -> Result<usize, LogError> {
        let mut bytes_after: i64 = segments.iter().map(|segment| segment.size() as i64).sum();
        for (index, segment) in segments.iter().enumerate().take(SEGMENTS_A_STEP) {
            let next_base = segments.get(index + 1).map(|next| next.base_offset());
            let end_offset = next_base.unwrap_or(self.log_end_offset());
            // Uncommitted records always stay. In `__remote_log_metadata`, so do those from `needed_from` on,
            // which may describe remote segments, unless they lie below the log start. In all other logs,
            // `needed_from` is `i64::MAX`.
            let high_watermark = self.high_watermark();
            let needed_from = self.needed_from().max(self.log_start_offset());
            let is_empty_active = next_base.is_none() && segment.size() == 0;
            if end_offset > high_watermark.min(needed_from) || is_empty_active {
                return Ok(index);
            }
            bytes_after -= segment.size() as i64;
            let is_below_start = next_base.is_some_and(|next| next <= self.log_start_offset());
            let is_expired = is_below_start
                || self.is_past_retention(retention, &segments[index..], end_offset, bytes_after, now_ms)?;
            if !is_expired {
                return Ok(index);
            }
        }
        Ok(segments.len().min(SEGMENTS_A_STEP))
    }

    /// Judges the first of `segments`, which ends at `end_offset`. The others have `bytes_after` bytes.
    fn is_past_retention(
        &self,
        retention: Retention,
        segments: &[Arc<LogSegment>],
        end_offset: i64,
        bytes_after: i64,
        now_ms: i64,
    ) -> Result<bool, LogError> {
        if retention.bytes >= 0 && bytes_after >= retention.bytes {
            return Ok(true);
        }
        if retention.ms < 0 {
            return Ok(false);
        }
        // A follower leaves it to its leader to judge the age of records that are still in the log.
        let is_readable = end_offset > self.log_start_offset();
        if self.is_follower() && is_readable {
            return Ok(false);
        }
        // The age comes last, because it may read the disk.
        let is_old = self.age_ms(segments, retention.ms, now_ms)? > retention.ms;
        Ok(is_old && !(is_readable && self.is_spared(segments, retention, now_ms)?))
    }

    /// The age of the first of these segments. If its file is lost, it counts as old as its successor.
    fn age_ms(&self, segments: &[Arc<LogSegment>], retention_ms: i64, now_ms: i64) -> Result<i64, LogError> {
        for segment in segments {
            if let Some(largest) = self.unless_lost(segment, segment.time_for_retention())? {
                let age_ms = now_ms.saturating_sub(largest);
                // Only a segment that would expire is read for this.
                if age_ms > retention_ms
                    && self.unless_lost(segment, segment.ends_misdated(retention_ms))? == Some(true)
                {
                    self.misdated_ms.store(now_ms, Ordering::Relaxed);
                    let newest_ms = self.unless_lost(segment, segment.newest_record_ms(retention_ms))?;
                    return Ok(now_ms.saturating_sub(newest_ms.unwrap_or(largest)));
                }
                return Ok(age_ms);
            }
        }
        Ok(0)
    }

    /// When retention has last met records whose timestamps cannot be right.
    pub(crate) fn misdated_ms(&self) -> Option<i64> {
        Some(self.misdated_ms.load(Ordering::Relaxed)).filter(|ms| *ms > IN_SECONDS.end)
    }

    /// When the newest records were written, by their timestamps or by their file, whichever is earlier.
    pub fn last_write_ms(&self) -> Option<i64> {
        let segments = self.segments();
        let last = segments.iter().rfind(|segment| segment.size() > 0)?;
        Some(last.largest_timestamp().ok()?.min(last.modified_ms().ok()?))
    }

    /// Deletes a segment that has left the list.
    pub(super) fn delete_segment(&self, segment: &Arc<LogSegment>) -> Result<(), LogError> {
        info!("deleting {} ({} bytes)", segment.path().display(), segment.size());
        self.files.delete_segment(segment, &self.config())
    }

    /// Deletes the producer snapshot at `offset`, if there is one. The caller holds `removal`, not `writer`.
    pub(super) fn delete_snapshot(&self, offset: i64) -> Result<(), LogError> {
        let existed = self.writer.lock().producer_state.remove_snapshot(offset);
        if existed {
            self.files
                .remove(&self.files.path_of(offset, FileKind::ProducerSnapshot))?;
        }
        Ok(())
    }
}
