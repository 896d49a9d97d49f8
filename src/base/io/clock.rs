//! The clock, as a trait, so that tests can control time.

use std::ops::{Add, AddAssign, Sub};
use std::sync::atomic::{AtomicI64, Ordering};

use rustix::time::{ClockId, clock_gettime};

use super::platform;

/// Wall-clock time is for values that are stored or sent. Monotonic time is for every timeout and age that a
/// running process can measure, because the wall clock can jump.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch (Kafka's `Time.milliseconds()`).
    fn now_ms(&self) -> i64;
    /// The wall-clock time by which things may expire. A node's clock holds it back while it is in doubt, and
    /// gives 0, by which nothing is old, while expiry pauses. It must never be stored or sent.
    fn expiry_ms(&self) -> i64 {
        self.now_ms()
    }
    /// Like `now_ms`, but no later than the time on which most nodes agree. It is for what kavka writes into
    /// the topics of users, where a time in the future would hold up retention on all replicas.
    fn agreed_ms(&self) -> i64 {
        self.now_ms()
    }
    /// Never goes back.
    fn monotonic_ms(&self) -> MonotonicMs;
}

/// A point in monotonic time. It means nothing to another process, and cannot be compared with a time of the
/// wall clock. Adding or subtracting milliseconds gives another point, and subtracting a point gives
/// milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MonotonicMs(i64);

impl MonotonicMs {
    /// When the clock was made.
    pub const START: Self = Self(0);
    pub const MIN: Self = Self(i64::MIN);
    pub const MAX: Self = Self(i64::MAX);

    /// The point `ms` after the start, for clocks and tests.
    #[inline]
    pub const fn at(ms: i64) -> Self {
        Self(ms)
    }

    #[inline]
    pub const fn since_start(self) -> i64 {
        self.0
    }

    #[inline]
    #[must_use]
    pub const fn saturating_add(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    #[inline]
    pub const fn saturating_sub(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<i64> for MonotonicMs {
    type Output = Self;

    #[inline]
    fn add(self, ms: i64) -> Self {
        Self(self.0 + ms)
    }
}

impl AddAssign<i64> for MonotonicMs {
    #[inline]
    fn add_assign(&mut self, ms: i64) {
        self.0 += ms;
    }
}

impl Sub<i64> for MonotonicMs {
    type Output = Self;

    #[inline]
    fn sub(self, ms: i64) -> Self {
        Self(self.0 - ms)
    }
}

impl Sub for MonotonicMs {
    type Output = i64;

    #[inline]
    fn sub(self, earlier: Self) -> i64 {
        self.0 - earlier.0
    }
}

impl Sub<&Self> for MonotonicMs {
    type Output = i64;

    #[inline]
    fn sub(self, earlier: &Self) -> i64 {
        self - *earlier
    }
}

/// A point in monotonic time that threads share.
#[derive(Debug, Default)]
pub struct AtomicMonotonicMs(AtomicI64);

impl AtomicMonotonicMs {
    pub const fn new(time: MonotonicMs) -> Self {
        Self(AtomicI64::new(time.0))
    }

    #[inline]
    pub fn load(&self, order: Ordering) -> MonotonicMs {
        MonotonicMs(self.0.load(order))
    }

    #[inline]
    pub fn store(&self, time: MonotonicMs, order: Ordering) {
        self.0.store(time.0, order);
    }

    #[inline]
    pub fn fetch_max(&self, time: MonotonicMs, order: Ordering) -> MonotonicMs {
        MonotonicMs(self.0.fetch_max(time.0, order))
    }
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

    fn monotonic_ms(&self) -> MonotonicMs {
        MonotonicMs(platform::monotonic_ms() - self.start_ms)
    }
}

/// This avoids `std::time`, whose arithmetic costs more than the reading itself. A request reads the clock a
/// dozen times.
pub(super) fn read_ms(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec * 1_000 + time.tv_nsec / 1_000_000
}
