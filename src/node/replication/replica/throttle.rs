//! Replication throttles (KIP-73): a byte rate that all throttled replicas of a broker share. Pure.
//!
//! A broker has one throttle for what it sends as a leader and one for what it fetches as a follower. All
//! traffic of throttled replicas counts, but only replicas outside the ISR are held back.

use kavka_io::clock::MonotonicMs;

/// What was credited passes at full speed, when a move begins or the rate changes, and producers feel that.
/// So this covers only a pause of the fetcher and a fetch.
pub(crate) const REPLICATION_CREDIT_MS: i64 = 250;
pub(crate) const TIERING_CREDIT_MS: i64 = 1_000;
/// The rate counts as reached for this long after it was exceeded.
const REACHED_MS: i64 = 3_000;

#[derive(Debug)]
pub(crate) struct ReplicationThrottle {
    bytes_per_second: Option<u64>,
    /// Traffic is forgotten after this time. In-sync replicas could build up an endless pause otherwise.
    window_ms: i64,
    /// Unused time is credited up to this long, so that the pauses between fetches do not lower the rate.
    credit_ms: i64,
    /// The longest time for which a fetch may have been held back at this rate. It is credited too.
    waited_ms: i64,
    /// The time at which the recorded bytes would have passed at the allowed rate.
    exceeded_until_ms: f64,
    reached_until_ms: MonotonicMs,
}

impl ReplicationThrottle {
    pub fn new(window_ms: i64, credit_ms: i64) -> Self {
        Self {
            bytes_per_second: None,
            window_ms,
            credit_ms,
            waited_ms: 0,
            exceeded_until_ms: 0.0,
            reached_until_ms: MonotonicMs::MIN,
        }
    }

    /// `None` means no limit. A new rate takes effect at once.
    pub fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        if self.bytes_per_second != bytes_per_second {
            (self.bytes_per_second, self.exceeded_until_ms) = (bytes_per_second, 0.0);
            self.waited_ms = 0;
        }
    }

    pub fn record(&mut self, now_ms: MonotonicMs, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let start_ms = self
            .exceeded_until_ms
            .max((now_ms - self.credit_ms.max(self.waited_ms)).since_start() as f64);
        let duration_ms = bytes as f64 * 1_000.0 / rate.max(1) as f64;
        let window_end_ms = now_ms.saturating_add(self.window_ms).since_start() as f64;
        self.exceeded_until_ms = (start_ms + duration_ms).min(window_end_ms);
        if self.is_exceeded(now_ms) {
            self.reached_until_ms = now_ms + REACHED_MS;
        }
    }

    pub fn is_reached(&self, now_ms: MonotonicMs) -> bool {
        now_ms < self.reached_until_ms || self.is_exceeded(now_ms)
    }

    /// Like `is_exceeded`, for a leader. A fetch that it holds back sleeps for as long as the follower has
    /// chosen, so the credit grows to make up for that.
    pub(crate) fn holds_back_fetch(&mut self, now_ms: MonotonicMs, max_wait_ms: u64) -> bool {
        self.waited_ms = self.waited_ms.max(self.window_ms.min(max_wait_ms as i64));
        self.is_exceeded(now_ms)
    }

    pub fn is_exceeded(&self, now_ms: MonotonicMs) -> bool {
        self.exceeded_until_ms > now_ms.since_start() as f64
    }
}

/// Whether a topic's `*.replication.throttled.replicas` names a replica, by `partition:broker` or by `*`.
pub fn is_listed(replicas: &[String], partition: i32, broker_id: i32) -> bool {
    replicas.iter().any(|entry| match entry.trim().split_once(':') {
        Some((index, broker)) => index.parse() == Ok(partition) && broker.parse() == Ok(broker_id),
        None => entry.trim() == "*",
    })
}

#[cfg(test)]
mod throttle_test {
    use super::*;

    #[test]
    fn new_rate_lets_only_a_short_burst_pass() {
        let mut throttle = ReplicationThrottle::new(11_000, REPLICATION_CREDIT_MS);
        let now_ms = MonotonicMs::at(60_000);
        for rate in [1_000, 4_000] {
            throttle.set_rate(Some(rate));
            let mut bytes = 0;
            while !throttle.is_exceeded(now_ms) {
                throttle.record(now_ms, 10);
                bytes += 10;
            }
            assert_eq!(bytes, rate / 4 + 10);
        }
        assert!(throttle.is_reached(now_ms + 1_000) && !throttle.is_reached(now_ms + REACHED_MS));
    }

    #[test]
    fn follower_gets_the_rate_however_long_its_fetches_wait() {
        for wait_ms in [100, 500, 5_000] {
            let mut throttle = ReplicationThrottle::new(11_000, REPLICATION_CREDIT_MS);
            let (mut now_ms, mut bytes) = (0, 0);
            throttle.set_rate(Some(1_000));
            while now_ms <= 100_000 {
                if throttle.holds_back_fetch(MonotonicMs::at(now_ms), wait_ms) {
                    now_ms += wait_ms as i64;
                } else {
                    throttle.record(MonotonicMs::at(now_ms), 100);
                    bytes += 100;
                }
            }
            assert!(
                (99_000..101_000).contains(&bytes),
                "{bytes} with a wait of {wait_ms} ms"
            );
        }
    }
}
