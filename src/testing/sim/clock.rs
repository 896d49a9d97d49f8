//! The clock of one simulated node, which runs a little faster or slower than the simulation's time.

use std::sync::atomic::{AtomicI64, Ordering};

use kavka_io::clock::{Clock, MonotonicMs};

const WALL_CLOCK_START_MS: i64 = 1_700_000_000_000;

pub struct DriftingClock {
    speed_percent: i64,
    monotonic_ms: AtomicI64,
}

impl DriftingClock {
    pub fn new(speed_percent: i64) -> Self {
        Self {
            speed_percent,
            monotonic_ms: AtomicI64::new(0),
        }
    }

    pub fn set(&self, simulation_ms: i64) {
        self.monotonic_ms
            .store(simulation_ms * self.speed_percent / 100, Ordering::Relaxed);
    }

    /// The time of the simulation at which this clock reaches `monotonic_ms`. The division rounds up.
    pub fn simulation_ms(&self, monotonic_ms: MonotonicMs) -> i64 {
        monotonic_ms
            .since_start()
            .saturating_mul(100)
            .saturating_add(self.speed_percent - 1)
            / self.speed_percent
    }
}

impl Clock for DriftingClock {
    fn now_ms(&self) -> i64 {
        WALL_CLOCK_START_MS + self.monotonic_ms().since_start()
    }

    fn monotonic_ms(&self) -> MonotonicMs {
        MonotonicMs::at(self.monotonic_ms.load(Ordering::Relaxed))
    }
}
