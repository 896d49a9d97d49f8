//! Decides whether a follower may have missed a tombstone or a transaction marker. Pure.
//!
//! The cleaner drops both after `delete.retention.ms`. A replica that was away for that long would keep the
//! deleted value for ever, or never see its transaction end, so it must fetch its whole log anew. No leader
//! says what it has dropped, so the sign is a gap in the fetched offsets. The cleaner stays below the high
//! watermark, so a member of the ISR or an eligible leader replica never sees such a gap.
//!
//! A gap is harmless during a first copy: if the leader sends a value, it has not yet cleaned that value
//! away. So the value's tombstone stays on the leader for at least `delete.retention.ms` more, and the copy
//! reaches it. That holds only if the copy makes no long pause and does not fall behind, as it can under a
//! throttle. And it holds only for one leader, because each replica cleans by itself.
//!
//! A topic's `cleanup.policy` may have become `delete` while the follower was away. A gap then counts only
//! with a sign of compaction: the follower's own cleaner has worked on the log, or a fetched batch lacks some
//! of its records. The gap could also be damage, so the old log stays as a stray. A tiered topic is never
//! fetched anew because of a gap.

use bytes::Bytes;
use kavka_io::clock::MonotonicMs;

use kavka_record::{BatchHeader, Batches};

/// Up to this size a log is fetched anew after any gap, so that no clock has to be right.
const SMALL_LOG_BYTES: u64 = 256 * 1024 * 1024;
/// The least pause that a first copy survives. It doubles with each new attempt, so that a slow copy ends
/// even if `delete.retention.ms` is tiny.
const PAUSE_MS_MIN: i64 = 500;

/// True if these batches, which were fetched from `offset` on, leave out an offset.
pub(super) fn has_gap(records: &Bytes, mut offset: i64) -> bool {
    for (header, _) in Batches::of_bytes(records).map_while(Result::ok) {
        // A compressed message of the old formats tells only its last offset, so it counts as a gap.
        if header.base_offset > offset || is_thinned(&header) {
            return true;
        }
        offset = header.next_offset();
    }
    false
}

/// True if the leader's cleaner cannot have made any gap in these batches, so that all came with a mirror's
/// copy. `last_epoch` is that of the record before `offset`.
///
/// The cleaner stays below the high watermark, but a restart can set that back. So a gap must also have been
/// written in the present epoch. One between batches was written together with the batch before it.
pub(super) fn has_only_copied_gaps(
    records: &Bytes,
    (mut offset, mut last_epoch): (i64, Option<i32>),
    high_watermark: i64,
    leader_epoch: i32,
) -> bool {
    let is_uncleaned = |offset, epoch| offset >= high_watermark && epoch == Some(leader_epoch);
    for (header, _) in Batches::of_bytes(records).map_while(Result::ok) {
        let epoch = Some(header.partition_leader_epoch);
        if (header.base_offset > offset && !is_uncleaned(offset, last_epoch))
            || (is_thinned(&header) && !is_uncleaned(header.base_offset, epoch))
        {
            return false;
        }
        (offset, last_epoch) = (header.next_offset(), epoch);
    }
    true
}

/// True if a batch lacks some of its records. That proves compaction, whereas a gap between batches may also
/// be damage.
pub(super) fn has_thinned_batch(records: &Bytes) -> bool {
    Batches::of_bytes(records)
        .map_while(Result::ok)
        .any(|(header, _)| is_thinned(&header))
}

/// A batch that spans offsets 0 to 4 has a `last_offset_delta` of 4, and five records unless some are gone.
fn is_thinned(header: &BatchHeader) -> bool {
    header.magic >= 2 && header.records_count <= header.last_offset_delta
}

/// True if a gap after a log of this size, whose newest records have this age, can hide a dropped tombstone.
/// Half of the retention is left for the difference between the clocks.
pub(super) fn may_hide_deletions(log_bytes: u64, age_ms: i64, delete_retention_ms: i64) -> bool {
    log_bytes <= SMALL_LOG_BYTES || age_ms >= delete_retention_ms / 2
}

/// Follows a copy from an empty log until it has caught up. All times are from the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct FirstCopy {
    /// The leader, and the time of its last response.
    source: Option<(i32, MonotonicMs)>,
    attempts: u32,
    /// The high watermark that the copy has to reach next, and the time at which the leader had it.
    goal: Option<(i64, MonotonicMs)>,
    /// How long it took to reach the first goal, which is to copy the whole log.
    whole_log_ms: Option<i64>,
}

impl FirstCopy {
    pub fn begin(&mut self, leader: i32, now_ms: MonotonicMs) {
        (self.source, self.goal, self.whole_log_ms) = (Some((leader, now_ms)), None, None);
    }

    pub fn end(&mut self) {
        self.source = None;
    }

    /// Notes that the log is fetched anew. The limit keeps the shift in `on_response` from overflowing.
    pub fn on_new_attempt(&mut self) {
        self.attempts = (self.attempts + 1).min(30);
    }

    /// Notes how far the copy has come, after `on_response`.
    pub fn on_progress(&mut self, end_offset: i64, high_watermark: i64, now_ms: MonotonicMs) {
        let (offset, since_ms) = *self.goal.get_or_insert((high_watermark, now_ms));
        if end_offset >= offset {
            self.whole_log_ms.get_or_insert(now_ms - since_ms);
            self.goal = Some((high_watermark, now_ms));
        }
    }

    /// Notes a response. Returns true if it continues the copy without a long pause or lag.
    pub fn on_response(&mut self, leader: i32, now_ms: MonotonicMs, delete_retention_ms: i64) -> bool {
        let pause_ms_max = (delete_retention_ms / 2).max(PAUSE_MS_MIN << self.attempts);
        // To begin anew is no help against a lag that is shorter than a copy of the whole log.
        let lags = (self.goal.zip(self.whole_log_ms))
            .is_some_and(|((_, since_ms), whole_log_ms)| now_ms - since_ms > pause_ms_max.max(whole_log_ms));
        let goes_on = !lags
            && self
                .source
                .is_some_and(|(source, last_ms)| source == leader && now_ms - last_ms <= pause_ms_max);
        self.source = goes_on.then_some((leader, now_ms));
        goes_on
    }
}

#[cfg(test)]
mod missed_compaction_test {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn gap_is_copied_only_above_the_high_watermark_and_in_the_present_epoch() {
        let options = kavka_record::BatchOptions {
            base_offset: 10,
            partition_leader_epoch: 3,
            ..Default::default()
        };
        let thinned = kavka_record::empty_batch(options, 12, 0).unwrap();
        assert!(has_only_copied_gaps(&thinned, (5, Some(3)), 5, 3));
        assert!(!has_only_copied_gaps(&thinned, (5, Some(3)), 6, 3));
        assert!(!has_only_copied_gaps(&thinned, (5, Some(2)), 5, 3));
        assert!(has_only_copied_gaps(&thinned, (10, Some(2)), 10, 3));
        assert!(!has_only_copied_gaps(&thinned, (10, Some(2)), 13, 3));
        assert!(!has_only_copied_gaps(&thinned, (10, Some(2)), 10, 4));
    }

    #[test]
    fn large_log_is_kept_after_a_short_absence() {
        let large = SMALL_LOG_BYTES + 1;
        assert!(!may_hide_deletions(large, DAY_MS / 4, DAY_MS));
        assert!(may_hide_deletions(large, DAY_MS, DAY_MS) && may_hide_deletions(1, 0, DAY_MS));
    }

    #[test]
    fn first_copy_ends_when_it_falls_behind_but_not_when_it_is_only_long() {
        // The copy gets one record every 100 ms, and the leader this many in a second.
        for (written_a_second, goes_on) in [(5, true), (20, false)] {
            let mut copy = FirstCopy::default();
            copy.begin(1, MonotonicMs::START);
            let has_gone_on = (0..200).all(|step| {
                let is_first_copy = copy.on_response(1, MonotonicMs::at(step * 100), 1000);
                copy.on_progress(
                    step,
                    50 + step * written_a_second / 10,
                    MonotonicMs::at(step * 100),
                );
                is_first_copy
            });
            assert_eq!(has_gone_on, goes_on);
        }
    }

    #[test]
    fn first_copy_ends_with_another_leader_or_a_long_pause() {
        for (leader, pause_ms, attempts, goes_on) in [
            (1, 400, 0, true),
            (2, 400, 0, false),
            (1, 5_000, 0, false),
            (1, 5_000, 4, true),
        ] {
            let mut copy = FirstCopy::default();
            (0..attempts).for_each(|_| copy.on_new_attempt());
            copy.begin(1, MonotonicMs::START);
            assert_eq!(copy.on_response(leader, MonotonicMs::at(pause_ms), 0), goes_on);
            assert_eq!(copy.on_response(1, MonotonicMs::at(pause_ms), 0), goes_on);
        }
    }
}
