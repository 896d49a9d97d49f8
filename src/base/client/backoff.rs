//! The delay before a retry, which doubles with each failure in a row. Pure.

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    min_ms: i64,
    max_ms: i64,
    next_ms: i64,
}

impl Backoff {
    pub const fn new(min_ms: i64, max_ms: i64) -> Self {
        Self {
            min_ms,
            max_ms,
            next_ms: min_ms,
        }
    }

    /// Counts a failure and returns how long to wait before the next attempt.
    pub fn next_delay_ms(&mut self) -> i64 {
        let delay_ms = self.next_ms.min(self.max_ms);
        self.next_ms = delay_ms.saturating_mul(2).max(1);
        delay_ms
    }

    /// Like [`Self::next_delay_ms`], for callers that sleep.
    pub fn next_delay(&mut self) -> Duration {
        Duration::from_millis(self.next_delay_ms().unsigned_abs())
    }

    /// Forgets the failures after a success.
    pub fn reset(&mut self) {
        self.next_ms = self.min_ms;
    }
}
