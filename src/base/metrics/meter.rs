//! A count of events, which a page shows as one of Kafka's meters.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub struct Meter(AtomicU64);

impl Meter {
    pub fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub fn total(&self) -> f64 {
        self.0.load(Ordering::Relaxed) as f64
    }
}
