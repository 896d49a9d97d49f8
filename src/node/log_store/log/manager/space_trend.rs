//! Foresees when a disk will be full. Pure.

use std::collections::VecDeque;

use kavka_io::clock::MonotonicMs;

const MINUTE_MS: i64 = 60_000;
const SAMPLES_MIN: usize = 11;
const SAMPLES_MAX: usize = 61;
/// A shorter span would show only the pauses between two batches.
const SPAN_MIN_MS: i64 = 3 * MINUTE_MS;

/// The usable bytes at each minute of the last hour, with the time of the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct SpaceTrend(VecDeque<(MonotonicMs, u64)>);

impl SpaceTrend {
    pub(super) fn note(&mut self, usable_bytes: u64, now_ms: MonotonicMs) {
        if self
            .0
            .back()
            .is_none_or(|(last_ms, _)| now_ms - last_ms >= MINUTE_MS)
        {
            if self.0.len() == SAMPLES_MAX {
                self.0.pop_front();
            }
            self.0.push_back((now_ms, usable_bytes));
        }
    }

    /// Goes by the slowest rate from any earlier sample to the latest. So a disk on which retention frees
    /// what was written does not count as filling between two deletions, and neither does one that has
    /// stopped.
    pub(super) fn full_in_ms(&self) -> Option<i64> {
        let (now_ms, usable) = *self.0.back().filter(|_| self.0.len() >= SAMPLES_MIN)?;
        let earlier = self
            .0
            .iter()
            .filter(|(then_ms, _)| now_ms - then_ms >= SPAN_MIN_MS);
        let rates =
            earlier.map(|(then_ms, then)| then.saturating_sub(usable) as f64 / (now_ms - then_ms) as f64);
        let bytes_per_ms = rates.reduce(f64::min).filter(|rate| *rate > 0.0)?;
        Some((usable as f64 / bytes_per_ms) as i64)
    }
}

#[cfg(test)]
mod space_trend_test {
    use super::*;

    /// The forecast in minutes, after each minute with these usable bytes.
    fn forecasts(usable: impl Iterator<Item = u64>) -> Vec<Option<i64>> {
        let mut trend = SpaceTrend::default();
        let after = (0..).zip(usable).map(|(minute, usable)| {
            trend.note(usable * MINUTE_MS as u64, MonotonicMs::at(minute * MINUTE_MS));
            Some(trend.full_in_ms()? / MINUTE_MS)
        });
        after.collect()
    }

    #[test]
    fn steady_writes_give_a_forecast_after_ten_minutes_until_they_stop() {
        let seen = forecasts((0..104).map(|minute| 1000 - 2 * minute.min(100)));
        assert_eq!(
            [seen[9], seen[10], seen[100], seen[103]],
            [None, Some(490), Some(400), None]
        );
    }

    #[test]
    fn disk_on_which_retention_keeps_up_gives_none() {
        let seen = forecasts((0..200).map(|minute| 100 - 10 * (minute % 5)));
        assert!(seen.iter().all(Option::is_none));
    }
}
