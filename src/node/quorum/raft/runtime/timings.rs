//! The rates and latencies among raft's metrics. As in Kafka, they cover the last 30 to 60 seconds. Pure.

use kavka_io::clock::MonotonicMs;

use crate::machine::node::RaftNode;
use crate::machine::roles::QuorumRole;

const WINDOW_MS: i64 = 30_000;

#[derive(Debug, Clone, Copy, Default)]
struct SampleWindow {
    /// The time divided by `WINDOW_MS`.
    index: i64,
    count: i64,
    sum: i64,
    max: i64,
}

/// The current window and the one before. A window with an even index is in the first place, and one with an
/// odd index in the second, so a new window overwrites the older of the two.
#[derive(Debug, Default)]
struct RecentSamples([SampleWindow; 2]);

impl RecentSamples {
    fn record(&mut self, now_ms: MonotonicMs, value: i64) {
        let index = now_ms.since_start() / WINDOW_MS;
        let window = &mut self.0[index as usize % 2];
        if window.index != index {
            *window = SampleWindow {
                index,
                ..SampleWindow::default()
            };
        }
        window.count += 1;
        window.sum += value;
        window.max = window.max.max(value);
    }

    fn values(&self, now_ms: MonotonicMs, field: fn(&SampleWindow) -> i64) -> impl Iterator<Item = f64> {
        let is_recent = move |window: &&SampleWindow| {
            window.count > 0 && window.index + 1 >= now_ms.since_start() / WINDOW_MS
        };
        self.0
            .iter()
            .filter(is_recent)
            .map(move |window| field(window) as f64)
    }

    fn sum(&self, now_ms: MonotonicMs) -> f64 {
        self.values(now_ms, |window| window.sum).sum()
    }

    /// Average and maximum are NaN without samples, as in Kafka.
    fn average(&self, now_ms: MonotonicMs) -> f64 {
        self.sum(now_ms) / self.values(now_ms, |window| window.count).sum::<f64>()
    }

    fn max(&self, now_ms: MonotonicMs) -> f64 {
        self.values(now_ms, |window| window.max).fold(f64::NAN, f64::max)
    }

    fn per_second(&self, now_ms: MonotonicMs) -> f64 {
        // The samples cover the window before and the past part of this one. The clock's first window has
        // none before it, and counts as one whole window.
        let covered_ms = if now_ms.since_start() < WINDOW_MS {
            WINDOW_MS
        } else {
            WINDOW_MS + now_ms.since_start() % WINDOW_MS
        };
        self.sum(now_ms) * 1000.0 / covered_ms as f64
    }
}

#[derive(Debug, Default)]
pub(super) struct QuorumTimings {
    appended_records: RecentSamples,
    fetched_records: RecentSamples,
    commit_latency_ms: RecentSamples,
    election_latency_ms: RecentSamples,
    /// The end offset and the time of a write that waits for its commit. One write is timed at a time.
    timed_write: Option<(i64, MonotonicMs)>,
    election_start_ms: Option<MonotonicMs>,
}

impl QuorumTimings {
    pub(super) fn note_write(&mut self, node: &RaftNode, base_offset: i64, end_offset: i64) {
        let now_ms = node.now.monotonic_ms;
        if node.role.is_leader() {
            self.appended_records.record(now_ms, end_offset - base_offset);
            self.timed_write.get_or_insert((end_offset, now_ms));
        } else {
            self.fetched_records.record(now_ms, end_offset - base_offset);
        }
    }

    /// The driver calls this whenever it publishes the node's state. It takes the samples of commits and
    /// elections.
    pub(super) fn note_turn(&mut self, node: &RaftNode) {
        let now_ms = node.now.monotonic_ms;
        // A write whose leadership has ended gives no sample.
        if !node.role.is_leader() {
            self.timed_write = None;
        }
        if let Some((end_offset, start_ms)) = self.timed_write
            && Some(end_offset) <= node.high_watermark
        {
            self.timed_write = None;
            self.commit_latency_ms.record(now_ms, now_ms - start_ms);
        }
        match (&node.role, self.election_start_ms) {
            (QuorumRole::Prospective(_) | QuorumRole::Candidate(_), None) => {
                self.election_start_ms = Some(now_ms)
            }
            (QuorumRole::Leader(_) | QuorumRole::Follower(_), Some(start_ms)) => {
                self.election_start_ms = None;
                self.election_latency_ms.record(now_ms, now_ms - start_ms);
            }
            _ => {}
        }
    }

    pub(super) fn gauges(&self, now_ms: MonotonicMs) -> [(&'static str, f64); 6] {
        [
            ("append-records-rate", self.appended_records.per_second(now_ms)),
            ("fetch-records-rate", self.fetched_records.per_second(now_ms)),
            ("commit-latency-avg", self.commit_latency_ms.average(now_ms)),
            ("commit-latency-max", self.commit_latency_ms.max(now_ms)),
            ("election-latency-avg", self.election_latency_ms.average(now_ms)),
            ("election-latency-max", self.election_latency_ms.max(now_ms)),
        ]
    }
}
