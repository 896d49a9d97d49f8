//! Replication throttles (KIP-73): a byte rate that all throttled replicas of a broker share. Pure.
//!
//! A broker has one throttle for what it sends as a leader and one for what it fetches as a follower. All
//! traffic of throttled replicas counts, but only replicas outside the ISR are held back.

/// Unused time is credited up to this long, so that the pauses between fetches do not lower the rate.
const CREDIT_MAX_MS: f64 = 1_000.0;

#[derive(Debug)]
pub struct ReplicationThrottle {
    bytes_per_second: Option<u64>,
    /// Traffic is forgotten after this time. In-sync replicas could build up an endless pause otherwise.
    window_ms: i64,
    /// The time at which the recorded bytes would have passed at the allowed rate.
    exceeded_until_ms: f64,
}

impl ReplicationThrottle {
    pub fn new(window_ms: i64) -> Self {
        Self {
            bytes_per_second: None,
            window_ms,
            exceeded_until_ms: 0.0,
        }
    }

    /// `None` means no limit. A new rate takes effect at once.
    pub fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        if self.bytes_per_second != bytes_per_second {
            *self = Self {
                bytes_per_second,
                ..Self::new(self.window_ms)
            };
        }
    }

    pub fn record(&mut self, now_ms: i64, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let start_ms = self.exceeded_until_ms.max(now_ms as f64 - CREDIT_MAX_MS);
        let duration_ms = bytes as f64 * 1_000.0 / rate.max(1) as f64;
        let window_end_ms = now_ms.saturating_add(self.window_ms) as f64;
        self.exceeded_until_ms = (start_ms + duration_ms).min(window_end_ms);
    }

    pub fn is_exceeded(&self, now_ms: i64) -> bool {
        self.exceeded_until_ms > now_ms as f64
    }
}

/// Whether a topic's `*.replication.throttled.replicas` names a replica, by `partition:broker` or by `*`.
pub fn is_listed(replicas: &[String], partition: i32, broker_id: i32) -> bool {
    replicas.iter().any(|entry| match entry.trim().split_once(':') {
        Some((index, broker)) => index.parse() == Ok(partition) && broker.parse() == Ok(broker_id),
        None => entry.trim() == "*",
    })
}
