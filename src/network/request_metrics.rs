//! The rates and times of requests (Kafka's `RequestMetrics`).
//!
//! A request costs two atomic additions and its share of one reading of the clock for each write. Nothing is
//! measured on a node without a metrics listener.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

use crate::metrics::{Histogram, Page};
use crate::protocol::ApiKey;

/// The slots below this one belong to the API key of the same number.
const FETCH_CONSUMER: usize = 128;
const FETCH_FOLLOWER: usize = 129;
const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

/// A request whose answer has not been sent yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimedRequest {
    key: u16,
    version: u16,
    arrived: Instant,
}

impl TimedRequest {
    pub(super) fn new(frame: &[u8], arrived: Instant) -> Self {
        let [a, b, c, d] = frame.first_chunk().copied().unwrap_or([0xff; 4]);
        Self {
            key: u16::from_be_bytes([a, b]),
            version: u16::from_be_bytes([c, d]),
            arrived,
        }
    }
}

#[derive(Debug, Default)]
struct ApiMetrics {
    count_by_version: [AtomicU64; 32],
    total_time: Histogram,
}

/// An API takes memory, and appears on the page, from its first request on.
#[derive(Debug)]
pub struct RequestMetrics {
    slots: [OnceLock<Box<ApiMetrics>>; FETCH_FOLLOWER + 1],
}

impl RequestMetrics {
    pub(super) fn new() -> Self {
        Self {
            slots: std::array::from_fn(|_| OnceLock::new()),
        }
    }

    pub(super) fn record(&self, request: TimedRequest, is_follower: bool, now: Instant) {
        let record_in = |slot: usize| {
            let Some(slot) = self.slots.get(slot) else { return };
            let api = slot.get_or_init(Box::default);
            api.total_time.record(now - request.arrived);
            if let Some(count) = api.count_by_version.get(usize::from(request.version)) {
                count.fetch_add(1, Ordering::Relaxed);
            }
        };
        record_in(usize::from(request.key));
        // Kafka counts a fetch a second time, by who sent it.
        if request.key == ApiKey::Fetch as u16 {
            record_in(if is_follower {
                FETCH_FOLLOWER
            } else {
                FETCH_CONSUMER
            });
        }
    }

    pub fn collect_metrics(&self, page: &mut Page) {
        let versions: [String; 32] = std::array::from_fn(|version| version.to_string());
        let (mut rates, mut counts, mut times) = (Vec::new(), Vec::new(), Vec::new());
        for (slot, api) in self.slots.iter().enumerate() {
            let name = match slot {
                FETCH_CONSUMER => Some("FetchConsumer"),
                FETCH_FOLLOWER => Some("FetchFollower"),
                key => ApiKey::from_code(key as i16).map(ApiKey::name),
            };
            let (Some(name), Some(api)) = (name, api.get()) else {
                continue;
            };
            for (version, count) in versions.iter().zip(&api.count_by_version) {
                if let count @ 1.. = count.load(Ordering::Relaxed) {
                    rates.push(([("request", name), ("version", version.as_str())], count as f64));
                }
            }
            counts.push(([("request", name)], api.total_time.count() as f64));
            let quantiles = QUANTILES.map(|(_, quantile)| quantile);
            let values = api
                .total_time
                .recent_quantiles_ms(quantiles, Instant::now().into_std());
            for ((label, _), value) in QUANTILES.into_iter().zip(values) {
                times.push(([("quantile", label), ("request", name)], value));
            }
        }
        let rate = ("kafka.network", "RequestMetrics", "RequestsPerSec");
        let time = ("kafka.network", "RequestMetrics", "TotalTimeMs");
        page.counter(rate, rates.iter().map(|(labels, value)| (&labels[..], *value)));
        page.counter(time, counts.iter().map(|(labels, value)| (&labels[..], *value)));
        page.gauge(time, times.iter().map(|(labels, value)| (&labels[..], *value)));
    }
}
