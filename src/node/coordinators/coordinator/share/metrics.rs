//! The share coordinator's metrics, of Kafka's type `share-coordinator-metrics`.

use std::collections::BTreeMap;
use std::time::Duration;

use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;

use kavka_metrics::Page;
use kavka_protocol::internal_topics::SHARE_GROUP_STATE_TOPIC;

/// As in Kafka, an average and a maximum cover the current window and the one before it.
const WINDOW_MS: i64 = 30_000;

#[derive(Default, Clone, Copy)]
struct LatencyWindow {
    /// The time of the window's writes, divided by `WINDOW_MS`.
    index: i64,
    count: u64,
    sum: Duration,
    max: Duration,
}

#[derive(Default)]
struct Writes {
    total: u64,
    /// Windows with an even index use the first slot, and those with an odd index the second.
    windows: [LatencyWindow; 2],
}

#[derive(Default)]
pub(super) struct ShareCoordinatorMetrics {
    writes: Mutex<Writes>,
    pruned_offsets: Mutex<BTreeMap<i32, i64>>,
}

impl ShareCoordinatorMetrics {
    pub fn record_write(&self, now_ms: MonotonicMs, latency: Duration) {
        let index = now_ms.since_start() / WINDOW_MS;
        let mut writes = self.writes.lock();
        writes.total += 1;
        let window = &mut writes.windows[usize::from(index % 2 != 0)];
        if window.index != index {
            *window = LatencyWindow {
                index,
                ..Default::default()
            };
        }
        window.count += 1;
        window.sum += latency;
        window.max = window.max.max(latency);
    }

    pub fn record_pruning(&self, partition: i32, offset: i64) {
        self.pruned_offsets.lock().insert(partition, offset);
    }

    /// `states` has the state of each partition that this node coordinates.
    pub fn collect(&self, page: &mut Page, now_ms: MonotonicMs, states: &BTreeMap<i32, &str>) {
        collect_partition_counts(page, states);
        self.collect_writes(page, now_ms);
        let mut pruned = self.pruned_offsets.lock();
        // A partition that has moved to another node is forgotten.
        pruned.retain(|partition, _| states.contains_key(partition));
        collect_pruned_offsets(page, &pruned);
    }

    fn collect_writes(&self, page: &mut Page, now_ms: MonotonicMs) {
        let (total, windows) = {
            let writes = self.writes.lock();
            (writes.total, writes.windows)
        };
        let previous_index = now_ms.since_start() / WINDOW_MS - 1;
        let recent = || windows.iter().filter(|window| window.index >= previous_index);
        let writes: u64 = recent().map(|window| window.count).sum();
        let sum: Duration = recent().map(|window| window.sum).sum();
        let max = recent().map(|window| window.max).max().unwrap_or_default();
        let average_ms = sum.as_secs_f64() * 1000.0 / writes.max(1) as f64;
        page.value(mbean("write-total"), total as f64);
        page.value(mbean("write-latency-avg"), average_ms);
        page.value(mbean("write-latency-max"), max.as_secs_f64() * 1000.0);
    }
}

/// The domain, the type and the name of a metric.
fn mbean(name: &str) -> (&str, &str, &str) {
    ("kafka.server", "share-coordinator-metrics", name)
}

fn collect_partition_counts(page: &mut Page, states: &BTreeMap<i32, &str>) {
    let counts = ["loading", "active", "failed"].map(|state| {
        let count = states.values().filter(|other| **other == state).count();
        ([("state", state)], count as f64)
    });
    let samples = counts.iter().map(|(labels, count)| (&labels[..], *count));
    page.gauge(mbean("num-partitions"), samples);
}

fn collect_pruned_offsets(page: &mut Page, pruned: &BTreeMap<i32, i64>) {
    let partitions: Vec<String> = pruned.keys().map(i32::to_string).collect();
    let labels: Vec<_> = partitions
        .iter()
        .map(|index| [("topic", SHARE_GROUP_STATE_TOPIC), ("partition", index.as_str())])
        .collect();
    let samples = labels.iter().zip(pruned.values());
    page.gauge(
        mbean("last-pruned-offset"),
        samples.map(|(labels, offset)| (&labels[..], *offset as f64)),
    );
}
