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

pub(super) struct Quantile {
    /// The part of all durations that lie at or below it.
    share: f64,
    /// Its names on the page for Prometheus, and in an MBean.
    pub label: &'static str,
    pub attribute: &'static str,
}

const fn quantile(share: f64, label: &'static str, attribute: &'static str) -> Quantile {
    Quantile {
        share,
        label,
        attribute,
    }
}

pub(super) const QUANTILES: [Quantile; 6] = [
    quantile(0.5, "0.50", "50thPercentile"),
    quantile(0.75, "0.75", "75thPercentile"),
    quantile(0.95, "0.95", "95thPercentile"),
    quantile(0.98, "0.98", "98thPercentile"),
    quantile(0.99, "0.99", "99thPercentile"),
    quantile(0.999, "0.999", "999thPercentile"),
];

/// The count covers all time. The others are milliseconds of the recent past, or 0 if that is empty.
pub(super) struct Summary {
    pub count: u64,
    pub min: f64,
    pub max: f64,
    pub mean: f64,
    pub deviation: f64,
    pub quantiles: [f64; QUANTILES.len()],
}

#[derive(Debug)]
pub struct Histogram {
    counts: Vec<AtomicU64>,
    windows: Mutex<WindowStarts>,
}

/// The counts as they were when the previous and the current window began. The counts are never reset, so
/// those of the recent past are the present ones minus `previous`.
#[derive(Debug, Default)]
struct WindowStarts {
    previous: Vec<u64>,
    current: Vec<u64>,
    current_began: Option<Instant>,
}

/// All that a histogram had counted at one moment.
#[derive(Debug, Clone, Default)]
pub struct Distribution(Vec<u64>);

impl Distribution {
    /// A quantile of what was counted after `earlier`, in milliseconds, or `None` if that is nothing.
    pub fn quantile_ms_since(&self, earlier: &Self, share: f64) -> Option<f64> {
        let mut counts = self.0.clone();
        for (count, before) in counts.iter_mut().zip(&earlier.0) {
            *count = count.saturating_sub(*before);
        }
        counts
            .iter()
            .any(|count| *count > 0)
            .then(|| quantile_ms(&counts, share))
    }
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
        self.counts[bucket_of(micros)].fetch_add(1, Ordering::Relaxed);
    }

    /// Moves all that `other` has counted here.
    pub fn take_over(&self, other: &Self) {
        move_counts(&other.counts, &self.counts);
    }

    pub fn count(&self) -> u64 {
        self.counts
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .sum()
    }

    pub fn distribution(&self) -> Distribution {
        Distribution(
            self.counts
                .iter()
                .map(|count| count.load(Ordering::Relaxed))
                .collect(),
        )
    }

    /// The quantiles of the previous and the current window in milliseconds, or 0 if both are empty.
    #[cfg(test)]
    pub(crate) fn recent_quantiles_ms<const N: usize>(&self, quantiles: [f64; N], now: Instant) -> [f64; N] {
        let counts = self.roll_window_and_count(now);
        quantiles.map(|share| quantile_ms(&counts, share))
    }

    pub(super) fn summary(&self, now: Instant) -> Summary {
        let counts = self.roll_window_and_count(now);
        let filled = counts.iter().enumerate().filter(|(_, count)| **count > 0);
        let filled = Vec::from_iter(filled.map(|(bucket, count)| (highest_ms(bucket), *count as f64)));
        // The divisors are at least 1, so that an empty histogram gives 0 and not NaN.
        let total = counts.iter().sum::<u64>().max(1) as f64;
        let mean = filled.iter().fold(0.0, |sum, (ms, count)| sum + ms * count) / total;
        let squares = filled
            .iter()
            .fold(0.0, |sum, (ms, count)| sum + (ms - mean).powi(2) * count);
        Summary {
            count: self.count(),
            min: filled.first().map_or(0.0, |(ms, _)| *ms),
            max: filled.last().map_or(0.0, |(ms, _)| *ms),
            mean,
            deviation: (squares / (total - 1.0).max(1.0)).sqrt(),
            quantiles: QUANTILES.map(|quantile| quantile_ms(&counts, quantile.share)),
        }
    }

    /// Begins a new window if the current one is over. Then returns what the last two windows have counted.
    fn roll_window_and_count(&self, now: Instant) -> Vec<u64> {
        let mut windows = self.windows.lock();
        let Distribution(mut counts) = self.distribution();
        if windows.current_began.is_none_or(|began| now >= began + WINDOW) {
            windows.previous = std::mem::replace(&mut windows.current, counts.clone());
            windows.current_began = Some(now);
        }
        for (count, before) in counts.iter_mut().zip(&windows.previous) {
            *count -= before;
        }
        counts
    }
}

/// Moves each count of `from` to the same index of `to`. What is counted meanwhile is not lost.
pub fn move_counts(from: &[AtomicU64], to: &[AtomicU64]) {
    for (from, to) in from.iter().zip(to) {
        if from.load(Ordering::Relaxed) > 0 {
            to.fetch_add(from.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        }
    }
}

fn quantile_ms(counts: &[u64], share: f64) -> f64 {
    let wanted = share * counts.iter().sum::<u64>() as f64;
    let mut counted: u64 = 0;
    for (bucket, count) in counts.iter().enumerate() {
        counted += count;
        if counted as f64 >= wanted {
            return highest_ms(bucket);
        }
    }
    highest_ms(BUCKETS)
}

/// A bucket keeps the four highest bits of the time. So 0 to 15 microseconds have a bucket each, 16 to 31
/// share theirs in twos, 32 to 63 in fours, and so on.
///
/// For example, 37 is `0b1001_01`. It drops 2 bits and keeps 9, so its bucket is `2 * STEPS + 9`, or 25.
fn bucket_of(micros: u32) -> usize {
    let dropped_bits = micros.max(STEPS).ilog2() - STEPS.ilog2();
    let kept = micros >> dropped_bits;
    (dropped_bits * STEPS + kept) as usize
}

/// The longest time that `bucket_of` puts into this bucket. Bucket 25 holds 36 to 39 microseconds.
fn highest_ms(bucket: usize) -> f64 {
    let bucket = bucket as u32;
    // Once bits are dropped, `kept` is 8 to 15, which adds 1 to this quotient.
    let dropped_bits = (bucket / STEPS).saturating_sub(1);
    let kept = bucket - dropped_bits * STEPS;
    let next_bucket_micros = u64::from(kept + 1) << dropped_bits;
    (next_bucket_micros - 1) as f64 / 1000.0
}

#[cfg(test)]
mod histogram_test {
    use super::*;

    #[test]
    fn quantile_of_an_interval_leaves_out_what_came_before() {
        let histogram = Histogram::default();
        histogram.record(Duration::from_secs(1));
        let earlier = histogram.distribution();
        assert_eq!(earlier.quantile_ms_since(&earlier, 0.99), None);
        histogram.record(Duration::from_micros(3));
        assert_eq!(
            histogram.distribution().quantile_ms_since(&earlier, 0.99),
            Some(0.003)
        );
    }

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
