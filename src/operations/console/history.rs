//! The recent past, for graphs. Pure.

use std::collections::VecDeque;

use kavka_activity::node_view::ClientTotals;

/// A time in milliseconds since 1970, and the value then.
pub(super) type Point = (i64, f64);

pub(super) const TRAFFIC_INTERVAL_MS: i64 = 10_000;
/// A graph does not join two samples that are further apart than this. An open page samples more often, so
/// a longer pause means that the page was closed.
pub(super) const SAMPLE_STEP_MAX_MS: i64 = 60_000;
const SPAN_MS: i64 = 3_600_000;
const POINTS_MAX: usize = 360;
const SERIES_MAX: usize = 16;
/// A page that is loaded again at once adds nothing that a graph could show.
const SAMPLE_INTERVAL_MIN_MS: i64 = 2000;

/// What clients did on this broker in one interval. The bytes are those of an average second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Traffic {
    pub(super) end_ms: i64,
    pub(super) bytes_in: f64,
    pub(super) bytes_out: f64,
    /// The median and the 99th percentile, if there was a produce.
    pub(super) produce_ms: Option<(f64, f64)>,
}

#[derive(Debug, Default)]
pub(super) struct TrafficHistory {
    /// The time of the last call of `add`, and the broker's counters then.
    last: Option<(i64, ClientTotals)>,
    pub(super) intervals: VecDeque<Traffic>,
}

impl TrafficHistory {
    pub(super) fn add(&mut self, now_ms: i64, totals: ClientTotals) {
        if let Some((began_ms, before)) = self.last.take()
            && began_ms < now_ms
        {
            let rate = |now: f64, before: f64| (now - before) * 1000.0 / (now_ms - began_ms) as f64;
            let quantile = |share| {
                totals
                    .produce_times
                    .quantile_ms_since(&before.produce_times, share)
            };
            if self.intervals.len() == POINTS_MAX {
                self.intervals.pop_front();
            }
            self.intervals.push_back(Traffic {
                end_ms: now_ms,
                bytes_in: rate(totals.bytes_in, before.bytes_in),
                bytes_out: rate(totals.bytes_out, before.bytes_out),
                produce_ms: quantile(0.5).zip(quantile(0.99)),
            });
        }
        self.last = Some((now_ms, totals));
    }
}

/// What the pages of one session have sampled. No other session sees it, for its user may have other rights.
#[derive(Debug, Default)]
pub(super) struct Samples {
    /// Each series with its name. The one that has been unused for longest comes first.
    series: Vec<(String, Vec<Point>)>,
}

impl Samples {
    /// Adds a point to the series `name`, and returns its points of the last hour. A new series may push out
    /// the one that has been unused for longest.
    pub(super) fn add(&mut self, name: &str, point: Point) -> Vec<Point> {
        let (now_ms, _) = point;
        let mut points = self.take_series(name);
        points.retain(|(time_ms, _)| (0..SPAN_MS).contains(&(now_ms - time_ms)));
        let is_due = points
            .last()
            .is_none_or(|(time_ms, _)| now_ms - time_ms >= SAMPLE_INTERVAL_MIN_MS);
        if is_due {
            points.push(point);
        }
        points.drain(..points.len().saturating_sub(POINTS_MAX));
        if self.series.len() == SERIES_MAX {
            self.series.remove(0);
        }
        self.series.push((name.to_owned(), points.clone()));
        points
    }

    fn take_series(&mut self, name: &str) -> Vec<Point> {
        let Some(index) = self.series.iter().position(|(each, _)| each == name) else {
            return Vec::new();
        };
        let (_, points) = self.series.remove(index);
        points
    }
}

/// Turns the samples of a count into its growth in a second. A count that has shrunk gives no point.
pub(super) fn rates(counts: &[Point]) -> Vec<Point> {
    let mut rates = Vec::new();
    for (&(before_ms, before), &(after_ms, after)) in counts.iter().zip(counts.iter().skip(1)) {
        if after >= before && after_ms > before_ms {
            rates.push((
                after_ms,
                (after - before) * 1000.0 / (after_ms - before_ms) as f64,
            ));
        }
    }
    rates
}

#[cfg(test)]
mod history_test {
    use super::*;

    #[test]
    fn traffic_holds_the_rates_of_the_last_hour() {
        let mut history = TrafficHistory::default();
        for step in 0..400 {
            let totals = ClientTotals {
                bytes_in: step as f64 * 50.0,
                ..ClientTotals::default()
            };
            history.add(step * TRAFFIC_INTERVAL_MS, totals);
        }
        let first = history.intervals[0];
        assert_eq!((history.intervals.len(), first.end_ms), (360, 400_000));
        assert_eq!(
            (first.bytes_in, first.bytes_out, first.produce_ms),
            (5.0, 0.0, None)
        );
    }

    #[test]
    fn samples_are_bounded_in_number_age_and_series() {
        let mut samples = Samples::default();
        assert_eq!(samples.add("a", (0, 1.0)), [(0, 1.0)]);
        assert_eq!(samples.add("a", (100, 2.0)), [(0, 1.0)]);
        assert_eq!(samples.add("a", (SPAN_MS, 3.0)), [(SPAN_MS, 3.0)]);
        let lengths = (0..500).map(|step| samples.add("b", (step * 2000, 0.0)).len());
        assert_eq!(lengths.max(), Some(POINTS_MAX));
        for index in 0..100 {
            samples.add(&index.to_string(), (0, 0.0));
        }
        assert_eq!(samples.series.len(), SERIES_MAX);
    }

    #[test]
    fn count_that_shrinks_gives_no_rate() {
        let counts = [(0, 10.0), (2000, 30.0), (4000, 5.0), (5000, 6.0)];
        assert_eq!(rates(&counts), [(2000, 10.0), (5000, 1.0)]);
    }
}
