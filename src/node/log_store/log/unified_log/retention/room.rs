//! Frees the space that the ordinary rules would leave taken for good on a full disk.
//!
//! Replicas that fill up together leave their leader with records that it cannot commit. Retention keeps the
//! segment with those records, and no follower can copy them until it has deleted that same segment. So the
//! leader gives up the committed part of it, and a follower then empties its log and copies only the rest.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::segment::LogSegment;
use crate::unified_log::roll::RollSnapshot;
use crate::{LogError, ReserveUse, Retention, UnifiedLog};

impl UnifiedLog {
    /// Raises a leader's log start offset to the high watermark, if only that keeps an expired segment.
    pub(crate) fn expire_up_to_high_watermark(&self, now_ms: i64) -> Result<(), LogError> {
        let _removal = self.removal.lock();
        let (segments, high_watermark, retention) =
            (self.segments(), self.high_watermark(), self.retention());
        let end_offset = segments
            .get(1)
            .map_or(self.log_end_offset(), |it| it.base_offset());
        let is_held = (self.log_start_offset() + 1..end_offset).contains(&high_watermark);
        if !is_held || self.is_closed() || self.is_follower() || self.tier_policy().is_some() {
            return Ok(());
        }
        let bytes_after = segments[1..].iter().map(|it| it.size() as i64).sum();
        if high_watermark <= self.needed_from()
            && self.is_past_retention(retention, &segments, end_offset, bytes_after, now_ms)?
        {
            self.maybe_increment_log_start_offset(high_watermark)?;
        }
        Ok(())
    }

    /// True if the disk is full, the first segment holds records below the log start, and the topic's
    /// retention wants none of the records above it.
    pub fn holds_full_disk_in_vain(&self) -> bool {
        if !self.log_dir().is_full() || self.tier_policy().is_some() {
            return false;
        }
        let (segments, retention) = (self.segments(), self.setting(Retention::of));
        let clock = &*self.files.context.clock;
        let now_ms = clock.expiry_ms();
        let mut filled = segments.iter().filter(|segment| segment.size() > 0);
        let is_old = |newest_ms: i64| (0..now_ms.saturating_sub(newest_ms)).contains(&retention.ms);
        let is_expired = |segment: &Arc<LogSegment>| {
            segment.newest_record_ms(retention.ms).is_ok_and(is_old)
                && (segment.last_append_ms(clock)).is_ok_and(|ms| !retention.spares(ms, now_ms))
        };
        segments[0].base_offset() < self.log_start_offset()
            && self.log_start_offset() < self.log_end_offset()
            && (retention.bytes == 0 || filled.all(is_expired))
    }

    /// How much is left of the reserve, while this log's directory lives on it.
    pub fn reserve_in_use(&self) -> Option<u64> {
        self.log_dir().reserve_in_use()
    }

    /// True if any of `log.dirs` was full at the last check.
    pub fn is_any_log_dir_full(&self) -> bool {
        self.files.context.is_any_log_dir_full.load(Ordering::Relaxed)
    }

    /// Starts the metadata log at `offset`, and gives the segments below it to the reserve at once. The
    /// active segment is closed, so that the next call can free it.
    pub fn free_metadata_below(&self, offset: i64, now_ms: i64) -> Result<(), LogError> {
        self.log_dir()
            .with_reserve_for(ReserveUse::LastResort, LogError::is_no_space, || {
                self.roll_at(
                    &mut *self.lock_to_grow()?,
                    self.log_end_offset(),
                    RollSnapshot::Optional,
                )
            })?;
        let before = self.segments();
        self.maybe_increment_log_start_offset(offset)?;
        self.delete_old_segments(now_ms)?;
        let first_kept = self.segments()[0].base_offset();
        for segment in before.iter().filter(|it| it.base_offset() < first_kept) {
            let removed = segment.remove_files();
            removed.map_err(self.files.failed("deleting", segment))?;
        }
        self.log_dir().check_room();
        Ok(())
    }
}
