//! How long this broker's producers have waited lately, and how long they wait while no replica moves.
//!
//! A request costs one atomic addition. All else is done by the probes of `isr/probes`, about twice a second.
//! The wait at rest is a high one among those of the last calm minutes, so that a spike which also comes
//! without moves is not blamed on them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::ReplicaManager;
use kavka_concepts::node_report::ProduceWaits;
use kavka_io::striped::Striped;
use kavka_metrics::{Distribution, Histogram};

const STRIPES: usize = 16;
/// A period has this many probes, and so lasts nearly three seconds.
const PROBES_OF_A_PERIOD: usize = 6;
/// Fewer requests in a period tell nothing.
const REQUESTS_MIN: u64 = 20;
/// At least this many of the slowest requests lie above the percentile, so that they alone do not decide it.
const OUTLIERS: f64 = 2.5;
const PERIODS_AT_REST_MAX: usize = 100;
/// A cluster is not at rest in the gap between two moves, so this many periods after one do not count.
const PERIODS_AFTER_A_MOVE: u32 = 4;

#[derive(Debug)]
pub struct WaitMeter {
    of_threads: Striped<Histogram>,
    history: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    all: Histogram,
    probes: usize,
    /// What `all` had counted at each probe of the last period, oldest first.
    earlier: VecDeque<(u64, Distribution)>,
    recent_micros: Option<u64>,
    periods_to_skip: u32,
    at_rest_micros: VecDeque<u64>,
}

impl Default for WaitMeter {
    fn default() -> Self {
        Self {
            of_threads: Striped::new(STRIPES),
            history: Mutex::default(),
        }
    }
}

impl WaitMeter {
    /// Counts the time from the arrival of a Produce request until its response was ready.
    pub fn record(&self, wait: Duration) {
        self.of_threads.own().record(wait);
    }

    /// `has_moves` is asked once in a period, and only if there are producers.
    fn on_probe(&self, has_moves: impl FnOnce() -> bool) {
        let history = &mut *self.history.lock();
        self.of_threads.iter().for_each(|it| history.all.take_over(it));
        let (count, counted) = (history.all.count(), history.all.distribution());
        if history.earlier.len() == PROBES_OF_A_PERIOD
            && let Some((count_before, before)) = history.earlier.pop_front()
        {
            let requests = count - count_before;
            let share = (1.0 - OUTLIERS / requests as f64).min(0.99);
            let wait_ms = (requests >= REQUESTS_MIN).then(|| counted.quantile_ms_since(&before, share));
            history.recent_micros = wait_ms.flatten().map(|ms| (ms * 1000.0) as u64);
        }
        history.earlier.push_back((count, counted));
        history.probes = (history.probes + 1) % PROBES_OF_A_PERIOD;
        let Some(micros) = history.recent_micros.filter(|_| history.probes == 0) else {
            return;
        };
        if has_moves() {
            history.periods_to_skip = PERIODS_AFTER_A_MOVE;
        } else if history.periods_to_skip > 0 {
            history.periods_to_skip -= 1;
        } else {
            history.at_rest_micros.truncate(PERIODS_AT_REST_MAX - 1);
            history.at_rest_micros.push_front(micros);
        }
    }

    pub fn waits(&self) -> ProduceWaits {
        let history = self.history.lock();
        let mut at_rest = Vec::from_iter(history.at_rest_micros.iter().copied());
        at_rest.sort_unstable();
        ProduceWaits {
            recent_micros: history.recent_micros,
            at_rest_micros: at_rest.get(at_rest.len().saturating_sub(1) * 9 / 10).copied(),
        }
    }
}

impl ReplicaManager {
    pub fn wait_meter(&self) -> &Arc<WaitMeter> {
        &self.context.wait_meter
    }

    /// A reassignment counts wherever it is, because it may slow down the followers of this broker.
    pub(crate) fn probe_produce_waits(&self) {
        self.context.wait_meter.on_probe(|| {
            let image = self.metadata.load();
            self.moving_replicas() > 0 || image.topics.partitions().any(|(_, _, it)| it.is_reassigning())
        });
    }
}

#[cfg(test)]
mod produce_waits_test {
    use super::*;

    /// Each period has these requests, as a count and a wait in milliseconds. Returns whole milliseconds.
    fn after(meter: &WaitMeter, periods: usize, requests: &[(u32, u64)], moves: bool) -> [Option<u64>; 2] {
        for _ in 0..periods {
            for (count, ms) in requests {
                (0..*count).for_each(|_| meter.record(Duration::from_millis(*ms)));
            }
            (0..PROBES_OF_A_PERIOD).for_each(|_| meter.on_probe(|| moves));
        }
        let waits = meter.waits();
        [waits.recent_micros, waits.at_rest_micros].map(|micros| Some(micros? / 1000))
    }

    #[test]
    fn wait_at_rest_leaves_out_moves_and_the_gaps_between_them() {
        let meter = WaitMeter::default();
        assert_eq!(after(&meter, 3, &[(980, 1), (20, 2)], false), [Some(2); 2]);
        for _ in 0..50 {
            assert_eq!(after(&meter, 2, &[(100, 8)], true), [Some(8), Some(2)]);
            assert_eq!(after(&meter, 2, &[(100, 8)], false), [Some(8), Some(2)]);
        }
        assert_eq!(after(&meter, 200, &[(100, 1)], false), [Some(1); 2]);
        assert_eq!(after(&meter, 200, &[], false), [None, Some(1)]);
    }

    #[test]
    fn few_requests_and_a_few_slow_ones_tell_nothing() {
        let meter = WaitMeter::default();
        assert_eq!(after(&meter, 3, &[(10, 500)], false), [None; 2]);
        assert_eq!(after(&meter, 3, &[(30, 1), (2, 500)], false), [Some(1); 2]);
    }
}
