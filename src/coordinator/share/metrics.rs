//! The share coordinator's metrics, of Kafka's type `share-coordinator-metrics`.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::metrics::Page;
use crate::protocol::internal_topics::SHARE_GROUP_STATE_TOPIC;

/// As in Kafka, an average and a maximum cover the current window and the one before it.
const WINDOW_MS: i64 = 30_000;

#[derive(Default, Clone, Copy)]
struct LatencyWindow {
    index: i64,
    count: u64,
    sum: Duration,
    max: Duration,
}

#[derive(Default)]
struct Writes {
    total: u64,
    windows: [LatencyWindow; 2],
}

#[derive(Default)]
pub(super) struct ShareCoordinatorMetrics {
    writes: Mutex<Writes>,
    pruned_offsets: Mutex<BTreeMap<i32, i64>>,
}

impl ShareCoordinatorMetrics {
    pub fn record_write(&self, now_ms: i64, latency: Duration) {
        let index = now_ms / WINDOW_MS;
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
    pub fn collect(&self, page: &mut Page, now_ms: i64, states: &BTreeMap<i32, &str>) {
        let name = |name| ("kafka.server", "share-coordinator-metrics", name);
        let labels = ["loading", "active", "failed"].map(|state| [("state", state)]);
        let count = |state: &str| states.values().filter(|other| **other == state).count() as f64;
        page.gauge(
            name("num-partitions"),
            labels.iter().map(|labels| (&labels[..], count(labels[0].1))),
        );

        let (total, windows) = {
            let writes = self.writes.lock();
            (writes.total, writes.windows)
        };
        let recent = || {
            windows
                .iter()
                .filter(|window| window.index >= now_ms / WINDOW_MS - 1)
        };
        let writes: u64 = recent().map(|window| window.count).sum();
        let sum: Duration = recent().map(|window| window.sum).sum();
        let max = recent().map(|window| window.max).max().unwrap_or_default();
        page.gauge(name("write-total"), [(&[][..], total as f64)]);
        let average_ms = sum.as_secs_f64() * 1000.0 / writes.max(1) as f64;
        page.gauge(name("write-latency-avg"), [(&[][..], average_ms)]);
        page.gauge(name("write-latency-max"), [(&[][..], max.as_secs_f64() * 1000.0)]);

        let mut pruned = self.pruned_offsets.lock();
        pruned.retain(|partition, _| states.contains_key(partition));
        let partitions: Vec<String> = pruned.keys().map(i32::to_string).collect();
        let labels: Vec<_> = partitions
            .iter()
            .map(|index| [("topic", SHARE_GROUP_STATE_TOPIC), ("partition", index.as_str())])
            .collect();
        let samples = labels.iter().zip(pruned.values());
        page.gauge(
            name("last-pruned-offset"),
            samples.map(|(labels, offset)| (&labels[..], *offset as f64)),
        );
    }
}
