//! Kafka's two measures of use: the sampled `Rate` and the `TokenBucket`. Pure.
//!
//! Clients see the throttle times, so the arithmetic must be Kafka's.

use std::collections::VecDeque;

use kavka_io::clock::MonotonicMs;

/// The time over which use is measured: a number of samples of equal length.
#[derive(Debug, Clone, Copy)]
pub struct QuotaWindow {
    samples: i64,
    sample_ms: i64,
}

impl QuotaWindow {
    /// Kafka averages throttle times over the default window of its metrics.
    pub(super) const METRICS: Self = Self::new(2, 30);

    /// Both numbers must be positive.
    pub const fn new(samples: i32, sample_seconds: i32) -> Self {
        Self {
            samples: samples as i64,
            sample_ms: sample_seconds as i64 * 1000,
        }
    }

    pub(super) fn sample_ms(self) -> i32 {
        i32::try_from(self.sample_ms).unwrap_or(i32::MAX)
    }

    /// A rate is never measured over less than this, so a new client may use that much at once.
    pub(super) fn shortest_ms(self) -> i64 {
        self.sample_ms.saturating_mul(self.samples - 1)
    }

    fn whole_ms(self) -> i64 {
        self.sample_ms.saturating_mul(self.samples)
    }
}

impl Default for QuotaWindow {
    fn default() -> Self {
        // These are the defaults of `quota.window.num` and `quota.window.size.seconds`.
        Self::new(11, 1)
    }
}

#[derive(Debug)]
struct RateSample {
    start_ms: MonotonicMs,
    last_event_ms: MonotonicMs,
    sum: f64,
    events: f64,
}

#[derive(Debug, Default)]
pub(super) struct SampledRate {
    /// The oldest sample comes first.
    samples: VecDeque<RateSample>,
}

impl SampledRate {
    /// A negative value takes back what was recorded.
    pub(super) fn record(&mut self, window: QuotaWindow, now_ms: MonotonicMs, value: f64) {
        if let Some(current) = self.samples.back_mut()
            && now_ms - current.start_ms < window.sample_ms
        {
            current.sum += value;
            current.events += 1.0;
            current.last_event_ms = now_ms;
            return;
        }
        // Up to `window.samples + 1` samples are kept, because the oldest may still reach into the window.
        if self.samples.len() as i64 > window.samples {
            self.samples.pop_front();
        }
        self.samples.push_back(RateSample {
            start_ms: now_ms,
            last_event_ms: now_ms,
            sum: value,
            events: 1.0,
        });
    }

    pub(super) fn per_second(&self, window: QuotaWindow, now_ms: MonotonicMs) -> f64 {
        self.sum(window, now_ms) * 1000.0 / self.elapsed_ms(window, now_ms)
    }

    /// Without a value in the window this is NaN, as in Kafka.
    pub(super) fn average(&self, window: QuotaWindow, now_ms: MonotonicMs) -> f64 {
        let events: f64 = self.within(window, now_ms).map(|sample| sample.events).sum();
        self.sum(window, now_ms) / events
    }

    /// Returns the pause after which the rate would be down to `limit`.
    pub(super) fn throttle_time_ms(&self, window: QuotaWindow, now_ms: MonotonicMs, limit: f64) -> i32 {
        // The recorded use would be within the limit if it were spread over this time.
        let needed_ms = self.sum(window, now_ms) * 1000.0 / limit;
        // A shortcut for most clients: `elapsed_ms` is never below `shortest_ms`, so the result would be 0.
        if needed_ms <= window.shortest_ms() as f64 {
            return 0;
        }
        (needed_ms - self.elapsed_ms(window, now_ms)).max(0.0).round() as i32
    }

    fn within(&self, window: QuotaWindow, now_ms: MonotonicMs) -> impl Iterator<Item = &RateSample> {
        let samples = self.samples.iter();
        samples.skip_while(move |sample| now_ms - sample.last_event_ms >= window.whole_ms())
    }

    fn sum(&self, window: QuotaWindow, now_ms: MonotonicMs) -> f64 {
        self.within(window, now_ms).map(|sample| sample.sum).sum()
    }

    /// A short history is filled up with whole empty samples. For example, 2.3 seconds count as 10.3 in a
    /// window of eleven samples of one second.
    fn elapsed_ms(&self, window: QuotaWindow, now_ms: MonotonicMs) -> f64 {
        let oldest = self.within(window, now_ms).next();
        let elapsed_ms = oldest.map_or(0, |sample| now_ms - sample.start_ms);
        let filled_ms = window.shortest_ms().saturating_add(elapsed_ms % window.sample_ms);
        elapsed_ms.max(filled_ms).max(1) as f64
    }
}

/// The bucket starts full, holds one window's worth of tokens and may go into debt (KIP-599).
#[derive(Debug, Default)]
pub(super) struct TokenBucket {
    /// The tokens that were left by the last use, and its time.
    last_use: Option<(f64, MonotonicMs)>,
}

impl TokenBucket {
    pub(super) fn tokens(&self, window: QuotaWindow, now_ms: MonotonicMs, limit: f64) -> f64 {
        let refill = |ms: i64| ms as f64 / 1000.0 * limit;
        let burst = refill(window.whole_ms());
        self.last_use.map_or(burst, |(tokens, at_ms)| {
            burst.min(tokens + refill(now_ms - at_ms))
        })
    }

    pub(super) fn take(&mut self, window: QuotaWindow, now_ms: MonotonicMs, limit: f64, tokens: f64) {
        self.last_use = Some((self.tokens(window, now_ms, limit) - tokens, now_ms));
    }

    /// Returns the time until the bucket is out of debt.
    pub(super) fn throttle_time_ms(&self, window: QuotaWindow, now_ms: MonotonicMs, limit: f64) -> i32 {
        let debt = -self.tokens(window, now_ms, limit);
        (debt / limit * 1000.0).max(0.0).round() as i32
    }
}
