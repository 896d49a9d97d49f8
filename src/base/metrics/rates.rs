//! Derives rates from a count when a page is made, so that counting stays one atomic addition.

use std::time::Instant;

use parking_lot::Mutex;

/// The times over which Kafka's meters decay: one, five and fifteen minutes.
const DECAY_SECONDS: [f64; 3] = [60.0, 300.0, 900.0];

#[derive(Debug, Clone)]
pub(super) struct Rates {
    began: Instant,
    last_time: Instant,
    last_count: f64,
    /// The average for each of `DECAY_SECONDS`. All begin at the first rate that is measured.
    decaying: Option<[f64; 3]>,
}

impl Rates {
    /// The count was 0 at `began`.
    pub(super) fn new(began: Instant) -> Self {
        Self {
            began,
            last_time: began,
            last_count: 0.0,
            decaying: None,
        }
    }

    /// Returns events per second: the mean since the beginning, and the three decaying averages. The
    /// events since the last call count as evenly spread.
    pub(super) fn update(&mut self, count: f64, now: Instant) -> [f64; 4] {
        let seconds = now.saturating_duration_since(self.last_time).as_secs_f64();
        if seconds > 0.0 {
            let rate = (count - self.last_count).max(0.0) / seconds;
            let averages = self.decaying.get_or_insert([rate; 3]);
            for (average, decay) in averages.iter_mut().zip(DECAY_SECONDS) {
                let weight_of_past = (-seconds / decay).exp();
                *average = rate + (*average - rate) * weight_of_past;
            }
            (self.last_time, self.last_count) = (now, count);
        }
        let age = (self.last_time - self.began).as_secs_f64();
        let [one, five, fifteen] = self.decaying.unwrap_or_default();
        let mean = if age > 0.0 { self.last_count / age } else { 0.0 };
        [mean, one, five, fifteen]
    }
}

/// For a gauge whose value is a rate. The count must be 0 when this is created.
#[derive(Debug)]
pub struct RecentRate(Mutex<Rates>);

impl Default for RecentRate {
    fn default() -> Self {
        Self(Mutex::new(Rates::new(Instant::now())))
    }
}

impl RecentRate {
    /// Events per second, over about the last minute. `count` is the total so far.
    pub fn of(&self, count: f64) -> f64 {
        let [_mean, one_minute, ..] = self.0.lock().update(count, Instant::now());
        one_minute
    }
}
