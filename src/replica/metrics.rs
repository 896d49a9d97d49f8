//! The metrics of partitions and replication, under the names of Kafka's MBeans. No file is touched for them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::log::LogAppendInfo;
use crate::metrics::Page;
use crate::replica::{Partition, ReplicaManager};

const SERVER: &str = "kafka.server";
const NO_LABELS: &[(&str, &str)] = &[];

#[derive(Debug, Default)]
pub(crate) struct Meter(AtomicU64);

impl Meter {
    pub fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub fn total(&self) -> f64 {
        self.0.load(Ordering::Relaxed) as f64
    }
}

/// What was produced and consumed, without replication.
#[derive(Debug, Default)]
pub(crate) struct ClientTraffic {
    bytes_in: Meter,
    messages_in: Meter,
    pub bytes_out: Meter,
}

impl ClientTraffic {
    const NAMES: [&str; 3] = ["BytesInPerSec", "MessagesInPerSec", "BytesOutPerSec"];

    fn totals(&self) -> [f64; 3] {
        [&self.bytes_in, &self.messages_in, &self.bytes_out].map(Meter::total)
    }

    pub fn count_append(&self, info: &LogAppendInfo) {
        if info.valid_bytes > 0 {
            self.bytes_in.add(info.valid_bytes);
            self.messages_in
                .add((info.last_offset - info.first_offset + 1) as usize);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaCounters {
    pub isr_shrinks: Meter,
    pub isr_expands: Meter,
    pub replication_bytes_in: Meter,
    pub replication_bytes_out: Meter,
    pub all_topics: ClientTraffic,
    /// How often the pass of a fetch has looked at a partition, and how often it has read one.
    #[cfg(test)]
    pub fetch_visits: Meter,
    #[cfg(test)]
    pub fetch_reads: Meter,
    /// A topic's counters live as long as one of its partitions is hosted.
    by_topic: Mutex<BTreeMap<Arc<str>, Weak<ClientTraffic>>>,
}

impl ReplicaCounters {
    pub fn of_topic(&self, topic: &Arc<str>) -> Arc<ClientTraffic> {
        let mut by_topic = self.by_topic.lock();
        let traffic = by_topic.get(topic).and_then(Weak::upgrade).unwrap_or_default();
        by_topic.insert(topic.clone(), Arc::downgrade(&traffic));
        traffic
    }

    pub fn forget_topic(&self, topic: &str) {
        self.by_topic.lock().remove(topic);
    }

    fn collect(&self, page: &mut Page) {
        for (kind, name, meter) in [
            ("ReplicaManager", "IsrShrinksPerSec", &self.isr_shrinks),
            ("ReplicaManager", "IsrExpandsPerSec", &self.isr_expands),
            (
                "BrokerTopicMetrics",
                "ReplicationBytesInPerSec",
                &self.replication_bytes_in,
            ),
            (
                "BrokerTopicMetrics",
                "ReplicationBytesOutPerSec",
                &self.replication_bytes_out,
            ),
        ] {
            page.counter((SERVER, kind, name), [(NO_LABELS, meter.total())]);
        }
        let by_topic = self.by_topic.lock().clone();
        let mut rows = vec![(Vec::new(), self.all_topics.totals())];
        for (topic, traffic) in &by_topic {
            rows.extend(
                traffic
                    .upgrade()
                    .map(|traffic| (vec![("topic", &**topic)], traffic.totals())),
            );
        }
        for (column, name) in ClientTraffic::NAMES.into_iter().enumerate() {
            let samples = rows.iter().map(|(labels, totals)| (&labels[..], totals[column]));
            page.counter((SERVER, "BrokerTopicMetrics", name), samples);
        }
    }
}

/// For each value of `gauges_of`: its name for one partition, and the name of its sum over the broker.
const PARTITION_GAUGES: [(Option<&str>, Option<&str>); 7] = [
    (None, Some("LeaderCount")),
    (None, Some("ReassigningPartitions")),
    (Some("UnderReplicated"), Some("UnderReplicatedPartitions")),
    (Some("UnderMinIsr"), Some("UnderMinIsrPartitionCount")),
    (Some("AtMinIsr"), Some("AtMinIsrPartitionCount")),
    (Some("InSyncReplicasCount"), None),
    (Some("ReplicasCount"), None),
];

/// Only the leader reports a partition, so that a sum over all brokers counts it once.
fn gauges_of(partition: &Partition) -> [usize; 7] {
    let state = partition.state();
    if !state.is_leader() {
        return [0; 7];
    }
    let registration = state.registration();
    let (adding, removing) = (
        registration.adding_replicas.len(),
        registration.removing_replicas.len(),
    );
    let replication_factor = registration.replicas.len().saturating_sub(adding);
    let in_sync = state.isr().len();
    let min_isr = state.effective_min_isr(partition.log().config().min_insync_replicas);
    [
        1,
        (adding + removing > 0).into(),
        (in_sync < replication_factor).into(),
        (in_sync < min_isr).into(),
        (in_sync == min_isr).into(),
        in_sync,
        replication_factor,
    ]
}

impl ReplicaManager {
    pub fn collect_metrics(&self, page: &mut Page) {
        self.collect_partition_metrics(page);
        self.collect_fetcher_metrics(page);
        self.context.counters.collect(page);
        let failures = self.context.proposals.lock().failures() as f64;
        page.counter(
            (SERVER, "ReplicaManager", "FailedIsrUpdatesPerSec"),
            [(NO_LABELS, failures)],
        );
    }

    fn collect_partition_metrics(&self, page: &mut Page) {
        let (partitions, offline) = (self.online_partitions(), self.offline_partition_count());
        for (name, count) in [
            ("PartitionCount", partitions.len() + offline),
            ("OfflineReplicaCount", offline),
        ] {
            page.gauge((SERVER, "ReplicaManager", name), [(NO_LABELS, count as f64)]);
        }
        let indexes: Vec<_> = partitions
            .iter()
            .map(|partition| partition.topic_partition().partition.to_string())
            .collect();
        let mut rows = Vec::new();
        for (partition, index) in partitions.iter().zip(&indexes) {
            rows.push((
                [
                    ("partition", index.as_str()),
                    ("topic", &*partition.topic_partition().topic),
                ],
                gauges_of(partition),
            ));
        }
        for (column, (name, name_of_sum)) in PARTITION_GAUGES.into_iter().enumerate() {
            let samples = rows
                .iter()
                .map(|(labels, values)| (&labels[..], values[column] as f64));
            if let Some(name) = name_of_sum {
                let sum = samples.clone().map(|(_, value)| value).sum();
                page.gauge((SERVER, "ReplicaManager", name), [(NO_LABELS, sum)]);
            }
            if let Some(name) = name {
                page.gauge(("kafka.cluster", "Partition", name), samples);
            }
        }
    }

    fn collect_fetcher_metrics(&self, page: &mut Page) {
        let (mut lags, mut failed) = (Vec::new(), 0);
        for handle in self.fetchers().all() {
            let client_id = format!("ReplicaFetcherThread-{}-{}", handle.index, handle.leader_id);
            let fetcher = handle.fetcher.lock();
            failed += fetcher.failed_partitions();
            for (id, lag) in fetcher.lags() {
                let name = &id.topic_partition;
                lags.push((
                    client_id.clone(),
                    name.partition.to_string(),
                    name.topic.clone(),
                    lag as f64,
                ));
            }
        }
        let rows: Vec<_> = lags
            .iter()
            .map(|(client_id, index, topic, lag)| {
                (
                    [
                        ("clientId", &**client_id),
                        ("partition", &**index),
                        ("topic", &**topic),
                    ],
                    *lag,
                )
            })
            .collect();
        let samples = rows.iter().map(|(labels, lag)| (&labels[..], *lag));
        page.gauge((SERVER, "FetcherLagMetrics", "ConsumerLag"), samples);
        let max_lag = rows.iter().map(|(_, lag)| *lag).fold(0.0, f64::max);
        for (name, value) in [("MaxLag", max_lag), ("FailedPartitionsCount", failed as f64)] {
            page.gauge(
                (SERVER, "ReplicaFetcherManager", name),
                [(&[("clientId", "Replica")][..], value)],
            );
        }
    }
}
