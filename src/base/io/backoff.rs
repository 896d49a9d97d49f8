//! The delay before a retry, which doubles with each failure in a row. Pure.

use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    min_ms: i64,
    max_ms: i64,
    failures: u32,
}

impl Backoff {
    pub const fn new(min_ms: i64, max_ms: i64) -> Self {
        Self {
            min_ms,
            max_ms,
            failures: 0,
        }
    }

    pub fn max_ms(&self) -> i64 {
        self.max_ms
    }

    /// The delay after a failure, for callers that count the failures themselves.
    pub fn delay_ms(&self, earlier_failures: u32) -> i64 {
        let factor = 2_i64.saturating_pow(earlier_failures);
        self.min_ms.saturating_mul(factor).min(self.max_ms)
    }

    /// Like [`Self::delay_ms`], for callers that sleep.
    pub fn delay(&self, earlier_failures: u32) -> Duration {
        Duration::from_millis(self.delay_ms(earlier_failures).unsigned_abs())
    }

    /// Counts a failure and returns how long to wait before the next attempt.
    pub fn next_delay_ms(&mut self) -> i64 {
        let delay_ms = self.delay_ms(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay_ms
    }

    /// Like [`Self::next_delay_ms`], for callers that sleep.
    pub fn next_delay(&mut self) -> Duration {
        Duration::from_millis(self.next_delay_ms().unsigned_abs())
    }

    /// Forgets the failures after a success.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod backoff_test {
    use super::*;

    #[test]
    fn delay_doubles_up_to_its_limit_until_a_success() {
        let mut backoff = Backoff::new(100, 500);
        assert_eq!(
            [(); 5].map(|()| backoff.next_delay_ms()),
            [100, 200, 400, 500, 500]
        );
        assert_eq!(backoff.delay_ms(u32::MAX), 500);
        backoff.reset();
        assert_eq!(backoff.next_delay_ms(), 100);
    }
}
