//! Limits the rate at which background threads read and write.

use std::time::Duration;

use parking_lot::Mutex;

use kavka_io::clock::{Clock, MonotonicMs};

/// A callback that gets the number of bytes just read or written. It may sleep, and it returns false to stop
/// the work.
pub(crate) type Pace<'a> = &'a dyn Fn(u64) -> bool;

/// A throttled cleaning checks this often whether it should stop.
pub(super) const THROTTLE_PIECE: Duration = Duration::from_millis(100);

const WAIT_SECONDS_MAX: f64 = 86_400.0;

/// Spreads reads and writes so that all threads together stay below a rate.
#[derive(Debug)]
pub(crate) struct IoThrottle {
    budget: Mutex<IoBudget>,
}

#[derive(Debug)]
struct IoBudget {
    bytes_per_second: f64,
    /// The time by which the rate allows all the bytes that were counted so far.
    free_at_ms: f64,
}

impl IoThrottle {
    pub fn new(bytes_per_second: f64) -> Self {
        Self {
            budget: Mutex::new(IoBudget {
                bytes_per_second,
                free_at_ms: 0.0,
            }),
        }
    }

    /// A new rate ends the pauses of the old one.
    pub fn set_rate(&self, bytes_per_second: f64) {
        let mut budget = self.budget.lock();
        if budget.bytes_per_second.to_bits() != bytes_per_second.to_bits() {
            (budget.bytes_per_second, budget.free_at_ms) = (bytes_per_second, 0.0);
        }
    }

    /// Counts the bytes, and returns how long the caller must wait, which is a day at most.
    pub fn charge(&self, bytes: u64, now_ms: MonotonicMs) -> Duration {
        let mut budget = self.budget.lock();
        let cost_ms = bytes as f64 / budget.bytes_per_second * 1000.0;
        budget.free_at_ms = budget.free_at_ms.max(now_ms.since_start() as f64) + cost_ms;
        let wait_seconds = (budget.free_at_ms - now_ms.since_start() as f64) / 1000.0;
        // Kafka accepts a rate of NaN, which limits nothing.
        Duration::try_from_secs_f64(wait_seconds.clamp(0.0, WAIT_SECONDS_MAX)).unwrap_or_default()
    }

    /// Counts the bytes and waits in short sleeps, until the rate allows them or is changed. `sleep` is
    /// called at least once and returns false to stop the work. Then this returns false too.
    pub fn pace(&self, bytes: u64, clock: &dyn Clock, mut sleep: impl FnMut(Duration) -> bool) -> bool {
        let rate = || self.budget.lock().bytes_per_second.to_bits();
        let (began_ms, first_rate) = (clock.monotonic_ms(), rate());
        let until_ms = began_ms + self.charge(bytes, began_ms).as_millis() as i64;
        loop {
            let left_ms = (until_ms - clock.monotonic_ms()).max(0);
            let left = Duration::from_millis(left_ms.unsigned_abs());
            if !sleep(left.min(THROTTLE_PIECE)) {
                return false;
            }
            let is_over = left_ms == 0 || clock.monotonic_ms() >= until_ms;
            if is_over || rate() != first_rate {
                return true;
            }
        }
    }
}
