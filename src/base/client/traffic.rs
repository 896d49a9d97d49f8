//! Counts the requests, responses and bytes on the connections of one connector.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub struct Traffic {
    pub(super) outgoing: FrameCounts,
    pub(super) incoming: FrameCounts,
}

#[derive(Debug, Default)]
pub(super) struct FrameCounts {
    frames: AtomicU64,
    bytes: AtomicU64,
}

impl FrameCounts {
    pub(super) fn add(&self, bytes: usize) {
        self.frames.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl Traffic {
    /// The totals, under the names that each of Kafka's channels has for them.
    pub fn totals(&self) -> [(&'static str, f64); 4] {
        let totals = [
            ("request-total", &self.outgoing.frames),
            ("outgoing-byte-total", &self.outgoing.bytes),
            ("response-total", &self.incoming.frames),
            ("incoming-byte-total", &self.incoming.bytes),
        ];
        totals.map(|(name, total)| (name, total.load(Ordering::Relaxed) as f64))
    }
}
