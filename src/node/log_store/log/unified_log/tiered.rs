//! What a log does differently if its topic is tiered.
//!
//! ```text
//!  log_start_offset      local_log_start_offset      tiered_end            log_end_offset
//!       [ in remote storage only ][ there and on disk ][ on disk only ]
//! ```
//!
//! The log start offset of a tiered log is never derived from its first local segment, because that could be
//! too high. Such an offset would spread to all replicas and have remote segments deleted. One that is too
//! low is harmless, and the leader corrects it.
//!
//! Of the log's locks, `reading` keeps truncations out, and `removal` keeps any segment from being removed.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::leader_epoch_cache::{EpochEntry, LeaderEpochCache};
use crate::segment::transaction_index::collect_aborted;
use crate::segment::{LogSegment, floor_segment};
use crate::{AbortedTxn, LogError, UnifiedLog};
use kavka_config::tiering::TierPolicy;

/// All that an empty log needs in order to go on where remote storage ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalBeginning {
    pub log_start_offset: i64,
    /// The offset of the next record.
    pub offset: i64,
    pub epochs: Vec<EpochEntry>,
    pub producer_snapshot: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalSegment {
    pub offsets: Range<i64>,
    pub size_bytes: u64,
    pub largest_timestamp_ms: i64,
    pub last_append_ms: i64,
}

/// A log at one moment.
#[derive(Debug, Clone, Default)]
pub struct LogOutline {
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
    pub epochs: Vec<EpochEntry>,
    /// The last is the active one.
    pub segments: Vec<LocalSegment>,
    /// How often the log has been truncated. Another count later shows that the outline is outdated.
    pub truncations: u64,
    /// The moment from which the log counts as tiered. It is no time, but a number that `replica/tiering/`
    /// counts up. With `None`, no local segment is deleted on the grounds that remote storage has a copy.
    pub tiered_since: Option<u64>,
    /// Where the leader's local segments begin, or 0 if the leader was not asked.
    pub leader_local_start: i64,
}

impl LogOutline {
    pub fn local_log_start_offset(&self) -> i64 {
        let first = self.segments.first().map_or(0, |segment| segment.offsets.start);
        first.max(self.log_start_offset)
    }
}

impl UnifiedLog {
    /// Returns `None` unless tiering is switched on for the topic.
    pub fn tier_policy(&self) -> Option<TierPolicy> {
        self.files.context.tier_policy(&self.topic_partition.topic)
    }

    /// The first offset that can be read from disk.
    pub fn local_log_start_offset(&self) -> i64 {
        self.segments.load()[0].base_offset().max(self.log_start_offset())
    }

    pub fn has_remote_part(&self) -> bool {
        // This never holds for a log that is not tiered, because its start rises before its segments go.
        self.segments.load()[0].base_offset() > self.log_start_offset()
    }

    pub fn epoch_entries(&self) -> Vec<EpochEntry> {
        self.epochs.read().entries().to_vec()
    }

    pub fn outline(&self) -> Result<LogOutline, LogError> {
        self.log_dir().check_online()?;
        let _reading = self.reading.read();
        // The segments are taken after the offsets, so that they reach at least as far.
        let mut outline = LogOutline {
            last_stable_offset: self.last_stable_offset(),
            high_watermark: self.high_watermark(),
            truncations: self.truncations(),
            tiered_since: self.tiered_since(),
            leader_local_start: self.tiers.leader_local_start.load(Ordering::Acquire),
            ..LogOutline::default()
        };
        let (log_end_offset, segments) = (self.log_end_offset(), self.segments());
        outline.log_start_offset = self.log_start_offset();
        outline.epochs = self.epoch_entries();
        let retention_ms = self.setting(|config| config.retention_ms);
        for (index, segment) in segments.iter().enumerate() {
            let end = segments
                .get(index + 1)
                .map_or(log_end_offset, |next| next.base_offset());
            // The age of a segment whose file is lost is not known, so it does not expire.
            let largest = self.unless_lost(segment, segment.newest_record_ms(retention_ms))?;
            let last_append =
                self.unless_lost(segment, segment.last_append_ms(&*self.files.context.clock))?;
            outline.segments.push(LocalSegment {
                offsets: segment.base_offset()..end.max(segment.base_offset()),
                size_bytes: segment.size(),
                largest_timestamp_ms: largest.unwrap_or(i64::MAX),
                last_append_ms: last_append.unwrap_or(i64::MAX),
            });
        }
        Ok(outline)
    }

    /// Adds the epochs of remote records, which the epoch file has lost. It does nothing if the log has
    /// changed since `outline`.
    pub fn prepend_epochs(&self, earlier: &[EpochEntry], outline: &LogOutline) -> Result<(), LogError> {
        let mut writer = self.lock_open()?;
        if self.truncations() != outline.truncations || self.epoch_entries().first() != outline.epochs.first()
        {
            return Ok(());
        }
        // The closure returns whether the epoch file must be written.
        self.change_epochs(&mut writer, |epochs| {
            *epochs = LeaderEpochCache::from_entries([earlier, epochs.entries()].concat());
            epochs.truncate_from_start(self.log_start_offset());
            true
        })
    }

    /// The aborted transactions that overlap `offsets` and whose markers are on disk, and the offset from
    /// which those markers were looked for. The segments that end at or below `markers_from` are left out.
    pub fn locally_aborted(
        &self,
        offsets: Range<i64>,
        markers_from: i64,
    ) -> Result<(i64, Vec<AbortedTxn>), LogError> {
        let _reading = self.reading.read();
        let segments = self.segments();
        let segments = &segments[floor_segment(&segments, markers_from).unwrap_or(0)..];
        let aborted = collect_aborted(segments, offsets).map_err(Into::into);
        Ok((segments[0].base_offset(), self.after_read(&segments[0], aborted)?))
    }

    /// Empties this log, which then goes on where the segments of `other` begin.
    pub fn restart_like(&self, other: &UnifiedLog) -> Result<(), LogError> {
        // Retention raises the log start before it removes a segment. The first segment is therefore read
        // first: the other way round, a log that is not tiered could seem to have remote records.
        let (first_base, start) = (other.segments()[0].base_offset(), other.log_start_offset());
        self.truncate_fully_and_start_at(start, None)?;
        // If `other` has a remote part, this log also needs the epochs and producers of those records.
        if first_base <= start {
            return Ok(());
        }
        let beginning = {
            let _removal = other.removal.lock();
            let (log_start_offset, offset) = (other.log_start_offset(), other.local_log_start_offset());
            // The remote part may have been deleted before the lock was taken.
            if log_start_offset >= offset {
                return self.truncate_fully_and_start_at(log_start_offset, None);
            }
            LocalBeginning {
                log_start_offset,
                offset,
                epochs: other.epoch_entries(),
                // No local segment lies before `offset`, so there is none to replay.
                producer_snapshot: other.producer_snapshot_at(&[], offset)?,
            }
        };
        self.begin_anew(&beginning)
    }

    /// Counts the leading segments that lie below the log start, or are tiered and past the local retention.
    pub(super) fn count_locally_expired(
        &self,
        segments: &[Arc<LogSegment>],
        policy: TierPolicy,
        now_ms: i64,
    ) -> Result<usize, LogError> {
        // Only flushed segments go, because a flush also makes their epochs durable, which could not be
        // rebuilt without them. A full disk is the exception: a flush may fail there, and only this deletion
        // can help.
        let durable_end = if self.log_dir().is_full() {
            i64::MAX
        } else {
            self.recovery_point()
        };
        let tiered_end = self.tiered_end().min(durable_end);
        let mut bytes_after: i64 = segments.iter().map(|segment| segment.size() as i64).sum();
        for (index, segment) in segments.iter().enumerate().take(super::SEGMENTS_A_STEP) {
            let next_base = segments.get(index + 1).map(|next| next.base_offset());
            let end_offset = next_base.unwrap_or(self.log_end_offset());
            bytes_after -= segment.size() as i64;
            let is_expired = match next_base {
                // The active segment is never copied, so only the log start can pass it.
                None => segment.size() > 0 && end_offset <= self.log_start_offset(),
                Some(_) if end_offset <= self.log_start_offset() => true,
                Some(_) => {
                    end_offset <= tiered_end
                        && self.is_past_local_retention(segment, bytes_after, policy, now_ms)?
                }
            };
            if !is_expired {
                return Ok(index);
            }
        }
        Ok(segments.len().min(super::SEGMENTS_A_STEP))
    }

    /// Only a closed segment is copied, so one that is past the local retention must not stay active.
    pub(super) fn roll_for_local_retention(&self, policy: TierPolicy, now_ms: i64) -> Result<(), LogError> {
        let segments = self.segments();
        // While there are closed segments, those expire first.
        let [active] = segments.as_slice() else {
            return Ok(());
        };
        let bytes_after = 0;
        if active.size() > 0 && self.is_past_local_retention(active, bytes_after, policy, now_ms)? {
            self.roll()?;
        }
        Ok(())
    }

    /// `bytes_after` is the size of the later segments, which would remain on disk without this one.
    fn is_past_local_retention(
        &self,
        segment: &LogSegment,
        bytes_after: i64,
        policy: TierPolicy,
        now_ms: i64,
    ) -> Result<bool, LogError> {
        if policy.is_copy_disabled {
            return Ok(false);
        }
        // Either limit is enough, and a negative one is never reached.
        if policy.local_retention_bytes >= 0 && bytes_after >= policy.local_retention_bytes {
            return Ok(true);
        }
        if policy.local_retention_ms < 0 {
            return Ok(false);
        }
        let time_ms = match segment.newest_record_ms(policy.local_retention_ms) {
            // A timestamp in the future must not keep the segment on disk for ever.
            Ok(largest) if largest > now_ms => segment.modified_ms(),
            largest => largest,
        };
        match self.unless_lost(segment, time_ms)? {
            Some(time_ms) => Ok(now_ms.saturating_sub(time_ms) > policy.local_retention_ms),
            // A segment whose file is lost counts as old.
            None => Ok(true),
        }
    }
}
