//! Limits log lines about connections and requests, so that a misbehaving client cannot fill the disk.

use std::sync::LazyLock;

use parking_lot::Mutex;

use kavka_io::clock::{Clock, MonotonicMs, SystemClock};

const LINES_PER_SECOND: u32 = 10;

#[derive(Debug)]
pub struct LogLimiter {
    lines_max: u32,
    interval_ms: i64,
    state: Mutex<LineCounts>,
}

#[derive(Debug)]
struct LineCounts {
    /// An interval begins with its first line.
    interval_end_ms: MonotonicMs,
    lines: u32,
    left_out: u64,
}

impl Default for LogLimiter {
    fn default() -> Self {
        Self::new(LINES_PER_SECOND, 1000)
    }
}

impl LogLimiter {
    /// Admits `lines_max` lines in each interval.
    pub const fn new(lines_max: u32, interval_ms: i64) -> Self {
        let counts = LineCounts {
            interval_end_ms: MonotonicMs::MIN,
            lines: 0,
            left_out: 0,
        };
        Self {
            lines_max,
            interval_ms,
            state: Mutex::new(counts),
        }
    }

    /// If a line may be logged now, returns how many were left out since the last one. The time is monotonic.
    pub fn admit(&self, now_ms: MonotonicMs) -> Option<u64> {
        let mut state = self.state.lock();
        if now_ms >= state.interval_end_ms {
            state.interval_end_ms = now_ms.saturating_add(self.interval_ms);
            state.lines = 0;
        }
        if state.lines >= self.lines_max {
            state.left_out += 1;
            return None;
        }
        state.lines += 1;
        Some(std::mem::take(&mut state.left_out))
    }

    /// Like `admit`, for a limiter of the whole process, whose callers share no clock.
    pub fn admits_now(&self) -> bool {
        static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);
        self.admit(CLOCK.monotonic_ms()).is_some()
    }
}

#[cfg(test)]
mod log_limiter_test {
    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_counted_and_told_in_the_next_second() {
        let limiter = LogLimiter::default();
        let admitted = (0..25)
            .filter(|_| limiter.admit(MonotonicMs::at(5_000)).is_some())
            .count();
        assert_eq!(admitted, LINES_PER_SECOND as usize);
        assert_eq!(limiter.admit(MonotonicMs::at(6_000)), Some(15));
        assert_eq!(limiter.admit(MonotonicMs::at(6_001)), Some(0));
    }

    #[test]
    fn single_lines_are_a_whole_interval_apart() {
        let limiter = LogLimiter::new(1, 10_000);
        let admitted = [9_999, 10_000, 19_998, 19_999].map(|now_ms| limiter.admit(MonotonicMs::at(now_ms)));
        assert_eq!(admitted, [Some(0), None, None, Some(2)]);
    }
}
