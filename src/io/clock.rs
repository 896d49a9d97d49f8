//! The clock, as a trait, so that tests can control time.

use rustix::time::{ClockId, clock_gettime};

use super::platform;

/// Wall-clock time is for values that are stored or sent. Monotonic time is for deadlines.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch (Kafka's `Time.milliseconds()`).
    fn now_ms(&self) -> i64;
    /// Milliseconds since an arbitrary fixed start; never goes back.
    fn monotonic_ms(&self) -> i64;
}

/// The machine's clock.
#[derive(Debug)]
pub struct SystemClock {
    start_ms: i64,
}

impl SystemClock {
    pub fn new() -> Self {
        Self {
            start_ms: platform::monotonic_ms(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn now_ms(&self) -> i64 {
        read_ms(ClockId::Realtime).max(0)
    }

    fn monotonic_ms(&self) -> i64 {
        platform::monotonic_ms() - self.start_ms
    }
}

/// This avoids `std::time`, whose arithmetic costs more than the reading itself. A request reads the clock a
/// dozen times.
pub(super) fn read_ms(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec * 1_000 + time.tv_nsec / 1_000_000
}
