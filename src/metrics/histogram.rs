//! A histogram of durations. Recording is one atomic addition; all other work is done when a page is made.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Each power of two of microseconds has this many buckets, so a quantile is at most an eighth too high.
const STEPS: u32 = 8;
/// Enough for all microseconds that fit in 32 bits, which is over an hour.
const BUCKETS: usize = 240;
/// Quantiles cover at least this much of the recent past.
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Histogram {
    counts: Vec<AtomicU64>,
    windows: Mutex<WindowStarts>,
}

/// The counts as they were when the previous and the current window began.
#[derive(Debug, Default)]
struct WindowStarts {
    previous: Vec<u64>,
    current: Vec<u64>,
    current_began: Option<Instant>,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            counts: (0..BUCKETS).map(|_| AtomicU64::new(0)).collect(),
            windows: Mutex::default(),
        }
    }
}

impl Histogram {
    pub fn record(&self, duration: Duration) {
        let micros = u32::try_from(duration.as_micros()).unwrap_or(u32::MAX);
        let shift = micros.max(STEPS).ilog2() - STEPS.ilog2();
        self.counts[(shift * STEPS + (micros >> shift)) as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .sum()
    }

    /// The quantiles of the previous and the current window in milliseconds, or 0 if both are empty.
    pub fn recent_quantiles_ms<const N: usize>(&self, quantiles: [f64; N], now: Instant) -> [f64; N] {
        let mut windows = self.windows.lock();
        let mut counts: Vec<u64> = self
            .counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .collect();
        if windows.current_began.is_none_or(|began| now >= began + WINDOW) {
            windows.previous = std::mem::replace(&mut windows.current, counts.clone());
            windows.current_began = Some(now);
        }
        let mut total = 0;
        for (bucket, count) in counts.iter_mut().enumerate() {
            total += *count - windows.previous.get(bucket).unwrap_or(&0);
            *count = total;
        }
        quantiles.map(|quantile| {
            let bucket = counts.partition_point(|up_to| (*up_to as f64) < quantile * total as f64) as u32;
            let shift = (bucket / STEPS).saturating_sub(1);
            let highest_micros = (u64::from(bucket - shift * STEPS + 1) << shift) - 1;
            highest_micros as f64 / 1000.0
        })
    }
}

#[cfg(test)]
mod histogram_test {
    use super::*;

    #[test]
    fn quantiles_are_close_and_forget_old_windows() {
        let (histogram, now) = (Histogram::default(), Instant::now());
        (1..1000).for_each(|ms| histogram.record(Duration::from_millis(ms)));
        histogram.record(Duration::MAX);
        let found = histogram.recent_quantiles_ms([0.001, 0.5, 0.99, 1.0], now);
        for (found, exact) in found.into_iter().zip([1.0, 500.0, 990.0, 4_294_967.0]) {
            assert!((exact..=exact * 1.125).contains(&found), "{found} for {exact}");
        }
        histogram.record(Duration::from_micros(3));
        assert!(histogram.recent_quantiles_ms([0.5], now + WINDOW / 2)[0] > 400.0);
        assert_eq!(histogram.recent_quantiles_ms([0.5], now + WINDOW), [0.003]);
        assert_eq!(histogram.recent_quantiles_ms([0.5], now + WINDOW * 2), [0.0]);
        assert_eq!(histogram.count(), 1001);
    }
}
