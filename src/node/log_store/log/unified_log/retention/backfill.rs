//! Keeps a backfill, that is, records which come with timestamps older than the retention, long enough for
//! somebody to read it.
//!
//! The time of a segment's last append is that of its file, so it outlasts a restart, and each replica has
//! its own.

use std::sync::Arc;

use crate::segment::LogSegment;
use crate::{LogError, Retention, UnifiedLog};

const SPARED_MS_MAX: i64 = 24 * 3_600_000;

impl Retention {
    /// True if a segment with such a last append must not expire by time yet, whatever its timestamps are.
    pub fn spares(self, last_append_ms: i64, now_ms: i64) -> bool {
        now_ms.saturating_sub(last_append_ms) <= self.spared_ms()
    }

    fn spared_ms(self) -> i64 {
        self.ms.min(SPARED_MS_MAX)
    }
}

impl UnifiedLog {
    /// Judges the first of `segments`. One whose file is lost has nothing to be read.
    pub(super) fn is_spared(
        &self,
        segments: &[Arc<LogSegment>],
        retention: Retention,
        now_ms: i64,
    ) -> Result<bool, LogError> {
        let clock = &*self.files.context.clock;
        let last_append_ms = |segment: &LogSegment| self.unless_lost(segment, segment.last_append_ms(clock));
        let is_spared = last_append_ms(&segments[0])?.is_some_and(|ms| retention.spares(ms, now_ms));
        // The wait for a file from the future begins when it is noticed, and those waits must not add up.
        if is_spared && segments[0].is_dated_ahead() {
            for segment in &segments[1..] {
                last_append_ms(segment)?;
            }
        }
        Ok(is_spared)
    }

    /// `segment.ms` goes by timestamps. So a producer whose old timestamps stand still would keep one segment
    /// active, and spared, until that is full.
    pub(super) fn roll_lasting_backfill(&self, now_ms: i64) -> Result<(), LogError> {
        let (active, retention) = (self.active_segment(), self.retention());
        let has_lasted =
            self.files.context.clock.monotonic_ms() - active.created_ms() > retention.spared_ms();
        if retention.ms < 0 || !has_lasted || active.size() == 0 || self.log_dir().is_full() {
            return Ok(());
        }
        let active = [active];
        if self.age_ms(&active, retention.ms, now_ms)? > retention.ms
            && self.is_spared(&active, retention, now_ms)?
        {
            self.roll()?;
        }
        Ok(())
    }
}
