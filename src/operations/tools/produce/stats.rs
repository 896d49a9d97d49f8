//! The figures of `producer-perf-test`, in the lines that Kafka's tool prints. Pure.

/// The percentiles of a long test rest on about this many latencies.
const SAMPLES: u64 = 500_000;
const MIB: f64 = (1 << 20) as f64;

#[derive(Debug, Default)]
struct Period {
    began_ms: i64,
    records: u64,
    bytes: u64,
    latency_sum_ms: i64,
    latency_max_ms: i64,
}

impl Period {
    fn new(began_ms: i64) -> Self {
        Self {
            began_ms,
            ..Self::default()
        }
    }

    /// Records per second, MiB per second, and the mean and the highest latency.
    fn figures(&self, now_ms: i64) -> [f64; 4] {
        let seconds = (now_ms - self.began_ms).max(1) as f64 / 1000.0;
        [
            self.records as f64 / seconds,
            self.bytes as f64 / seconds / MIB,
            self.latency_sum_ms as f64 / self.records as f64,
            self.latency_max_ms as f64,
        ]
    }
}

#[derive(Debug)]
pub(super) struct Stats {
    total: Period,
    window: Period,
    interval_ms: i64,
    /// True for the second set of figures, which leaves out the records of the warm-up.
    is_steady_state: bool,
    /// One record of this many is a sample for the percentiles.
    sampling: u64,
    latencies_ms: Vec<i64>,
}

impl Stats {
    pub(super) fn new(expected_records: u64, interval_ms: i64, is_steady_state: bool, now_ms: i64) -> Self {
        Self {
            total: Period::new(now_ms),
            window: Period::new(now_ms),
            interval_ms,
            is_steady_state,
            sampling: (expected_records / SAMPLES).max(1),
            latencies_ms: Vec::new(),
        }
    }

    /// Counts an acknowledged record. Returns a report if it ends an interval.
    pub(super) fn add(&mut self, bytes: usize, sent_ms: i64, now_ms: i64) -> Option<String> {
        let latency_ms = now_ms - sent_ms;
        if self.total.records.is_multiple_of(self.sampling) {
            self.latencies_ms.push(latency_ms);
        }
        for period in [&mut self.total, &mut self.window] {
            period.records += 1;
            period.bytes += bytes as u64;
            period.latency_sum_ms += latency_ms;
            period.latency_max_ms = period.latency_max_ms.max(latency_ms);
        }
        if now_ms - self.window.began_ms < self.interval_ms {
            return None;
        }
        let window = std::mem::replace(&mut self.window, Period::new(now_ms));
        let is_first_window = window.records == self.total.records;
        let begins_steady_state = self.is_steady_state && is_first_window;
        let [rate, mib, mean, max] = window.figures(now_ms);
        Some(format!(
            "{}{} records sent, {rate:.1} records/sec ({mib:.2} MB/sec), {mean:.1} ms avg latency, \
             {max:.1} ms max latency.",
            if begins_steady_state {
                "In steady state.\n"
            } else {
                ""
            },
            window.records,
        ))
    }

    pub(super) fn summary(&mut self, now_ms: i64) -> String {
        self.latencies_ms.sort_unstable();
        let [p50, p95, p99, p999] = [500, 950, 990, 999].map(|per_mille| {
            let sample = self.latencies_ms.get(self.latencies_ms.len() * per_mille / 1000);
            sample.copied().unwrap_or(0)
        });
        let [rate, mib, mean, max] = self.total.figures(now_ms);
        format!(
            "{}{} records sent, {rate:.6} records/sec ({mib:.2} MB/sec), {mean:.2} ms avg latency, \
             {max:.2} ms max latency, {p50} ms 50th, {p95} ms 95th, {p99} ms 99th, {p999} ms 99.9th.",
            self.total.records,
            if self.is_steady_state { " steady state" } else { "" },
        )
    }
}

#[cfg(test)]
mod stats_test {
    use super::*;

    #[test]
    fn an_interval_and_the_summary_have_their_own_figures() {
        let mut stats = Stats::new(3, 1000, true, 0);
        assert_eq!(stats.add(1 << 20, 0, 10), None);
        assert_eq!(
            stats.add(1 << 20, 970, 1000).unwrap(),
            "In steady state.\n2 records sent, 2.0 records/sec (2.00 MB/sec), 20.0 ms avg latency, \
             30.0 ms max latency."
        );
        assert_eq!(stats.add(1 << 20, 1000, 1005), None);
        assert_eq!(
            stats.summary(2000),
            "3 steady state records sent, 1.500000 records/sec (1.50 MB/sec), 15.00 ms avg latency, \
             30.00 ms max latency, 10 ms 50th, 30 ms 95th, 30 ms 99th, 30 ms 99.9th."
        );
    }
}
