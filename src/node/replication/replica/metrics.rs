//! The metrics of partitions and replication, under the names of Kafka's MBeans. No file is touched for them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::{Partition, ReplicaError, ReplicaManager};
use kavka_io::striped::Striped;
use kavka_log::{LogAppendInfo, LogError, UnifiedLog};
use kavka_metrics::{Meter, Page};

const SERVER: &str = "kafka.server";
const NO_LABELS: &[(&str, &str)] = &[];

/// As in Kafka, a request counts once for each of its partitions.
#[derive(Debug, Default)]
pub(crate) struct PartitionRequests {
    all: Meter,
    failed: Meter,
}

impl PartitionRequests {
    /// As in Kafka, an error is no failure if it is part of ordinary life, or has a metric of its own.
    pub fn count(&self, error: Option<&ReplicaError>) {
        self.all.add(1);
        match error {
            None
            | Some(
                ReplicaError::NotLeaderOrFollower { .. }
                | ReplicaError::UnknownTopicOrPartition { .. }
                | ReplicaError::FencedLeaderEpoch { .. }
                | ReplicaError::UnknownLeaderEpoch { .. }
                | ReplicaError::OffsetOutOfRange { .. }
                | ReplicaError::KafkaStorage { .. }
                | ReplicaError::Log(
                    LogError::OffsetOutOfRange { .. }
                    | LogError::RecordTooLarge { .. }
                    | LogError::RecordBatchTooLarge { .. },
                ),
            ) => {}
            Some(_) => self.failed.add(1),
        }
    }
}

/// What was produced and consumed. Only `fetches` includes replication.
#[derive(Debug, Default)]
pub(crate) struct ClientTraffic {
    bytes_in: Meter,
    messages_in: Meter,
    pub bytes_out: Meter,
    conversions: Meter,
    pub produces: PartitionRequests,
    pub fetches: PartitionRequests,
}

impl ClientTraffic {
    /// As in Kafka, a topic always shows the first three meters, and the others once they have counted.
    const ALWAYS_SHOWN: usize = 3;
    /// The names of the values of `totals`.
    const NAMES: [&str; 8] = [
        "BytesInPerSec",
        "MessagesInPerSec",
        "BytesOutPerSec",
        "ProduceMessageConversionsPerSec",
        "TotalProduceRequestsPerSec",
        "FailedProduceRequestsPerSec",
        "TotalFetchRequestsPerSec",
        "FailedFetchRequestsPerSec",
    ];

    fn totals(&self) -> [f64; 8] {
        let Self {
            bytes_in,
            messages_in,
            bytes_out,
            conversions,
            produces,
            fetches,
        } = self;
        [
            bytes_in,
            messages_in,
            bytes_out,
            conversions,
            &produces.all,
            &produces.failed,
            &fetches.all,
            &fetches.failed,
        ]
        .map(Meter::total)
    }

    pub fn count_copy(&self, bytes: usize, records: usize) {
        self.produces.count(None);
        self.bytes_in.add(bytes);
        self.messages_in.add(records);
    }

    pub fn count_append(&self, info: &LogAppendInfo, converted_records: usize) {
        if converted_records > 0 {
            self.conversions.add(converted_records);
        }
        if info.valid_bytes > 0 {
            self.bytes_in.add(info.valid_bytes);
            self.messages_in
                .add((info.last_offset - info.first_offset + 1) as usize);
        }
    }
}

/// The counters to which every partition adds.
#[derive(Debug, Default)]
pub(crate) struct BrokerTraffic {
    pub replication_bytes_in: Meter,
    pub replication_bytes_out: Meter,
    pub all_topics: ClientTraffic,
}

#[derive(Debug, Default)]
pub(crate) struct ReplicaCounters {
    pub isr_shrinks: Meter,
    pub isr_expands: Meter,
    /// Threads count in several stripes, so that they do not contend. A reader sums them.
    pub traffic: Striped<BrokerTraffic>,
    /// How often a fetch has looked at a partition, and how often it has read one.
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

    fn total(&self, meter: fn(&BrokerTraffic) -> &Meter) -> f64 {
        self.traffic.iter().map(|traffic| meter(traffic).total()).sum()
    }

    fn collect(&self, page: &mut Page) {
        for (kind, name, total) in [
            ("ReplicaManager", "IsrShrinksPerSec", self.isr_shrinks.total()),
            ("ReplicaManager", "IsrExpandsPerSec", self.isr_expands.total()),
            (
                "BrokerTopicMetrics",
                "ReplicationBytesInPerSec",
                self.total(|traffic| &traffic.replication_bytes_in),
            ),
            (
                "BrokerTopicMetrics",
                "ReplicationBytesOutPerSec",
                self.total(|traffic| &traffic.replication_bytes_out),
            ),
        ] {
            page.counter((SERVER, kind, name), [(NO_LABELS, total)]);
        }
        self.collect_client_traffic(page);
    }

    /// Each meter has one sample without labels for all topics together, and one for each topic.
    fn collect_client_traffic(&self, page: &mut Page) {
        let by_topic = self.by_topic.lock().clone();
        let stripes = Vec::from_iter(self.traffic.iter().map(|stripe| stripe.all_topics.totals()));
        let of_all_topics =
            std::array::from_fn(|column| stripes.iter().map(|totals| totals[column]).sum::<f64>());
        let mut rows = vec![(Vec::new(), of_all_topics)];
        for (topic, traffic) in &by_topic {
            if let Some(traffic) = traffic.upgrade() {
                rows.push((vec![("topic", &**topic)], traffic.totals()));
            }
        }
        for (column, name) in ClientTraffic::NAMES.into_iter().enumerate() {
            let samples = rows.iter().map(|(labels, totals)| (&labels[..], totals[column]));
            let is_always_shown = column < ClientTraffic::ALWAYS_SHOWN;
            let is_shown =
                |(labels, total): &(&[_], f64)| is_always_shown || labels.is_empty() || *total > 0.0;
            page.counter((SERVER, "BrokerTopicMetrics", name), samples.filter(is_shown));
        }
    }
}

/// For each value of `gauges_of`: its name for one partition, and the name of its sum over the broker.
const PARTITION_GAUGES: [(Option<&str>, Option<&str>); 8] = [
    (None, Some("LeaderCount")),
    (None, Some("ReassigningPartitions")),
    (Some("UnderReplicated"), Some("UnderReplicatedPartitions")),
    (Some("UnderMinIsr"), Some("UnderMinIsrPartitionCount")),
    (Some("AtMinIsr"), Some("AtMinIsrPartitionCount")),
    (Some("InSyncReplicasCount"), None),
    (Some("ReplicasCount"), None),
    (Some("LastStableOffsetLag"), None),
];

/// The names of the values of `gauges_of_log`.
const LOG_GAUGES: [&str; 4] = ["Size", "LogStartOffset", "LogEndOffset", "NumLogSegments"];

fn gauges_of_log(log: &UnifiedLog) -> [f64; 4] {
    [
        log.size_in_bytes() as f64,
        log.log_start_offset() as f64,
        log.log_end_offset() as f64,
        log.number_of_segments() as f64,
    ]
}

/// Only the leader reports a partition, so that a sum over all brokers counts it once.
fn gauges_of(partition: &Partition) -> [usize; 8] {
    let log = partition.log();
    let (configured_min_isr, stable_lag) = (log.config().min_insync_replicas, log.last_stable_offset_lag());
    let state = partition.state();
    if !state.is_leader() {
        return [0; 8];
    }
    let registration = state.registration();
    let (adding, removing) = (
        registration.adding_replicas.len(),
        registration.removing_replicas.len(),
    );
    let replication_factor = registration.replicas.len().saturating_sub(adding);
    let in_sync = state.isr().len();
    let min_isr = state.effective_min_isr(configured_min_isr);
    let leader_count = 1;
    let is_reassigning = adding + removing > 0;
    let is_under_replicated = in_sync < replication_factor;
    [
        leader_count,
        usize::from(is_reassigning),
        usize::from(is_under_replicated),
        usize::from(in_sync < min_isr),
        usize::from(in_sync == min_isr),
        in_sync,
        replication_factor,
        usize::try_from(stable_lag).unwrap_or(0),
    ]
}

/// How far one partition of a fetcher is behind its leader, with the texts of its labels.
struct LabelledLag {
    client_id: String,
    partition: String,
    topic: Arc<str>,
    offsets: f64,
}

impl ReplicaManager {
    /// The bytes that were produced, and those that were consumed.
    pub fn client_traffic(&self) -> [f64; 2] {
        let counters = &self.context.counters;
        [
            counters.total(|traffic| &traffic.all_topics.bytes_in),
            counters.total(|traffic| &traffic.all_topics.bytes_out),
        ]
    }

    pub fn collect_metrics(&self, page: &mut Page) {
        self.collect_partition_metrics(page);
        self.collect_fetcher_metrics(page);
        self.context.counters.collect(page);
        if let Some(tiering) = self.context.tiering.get() {
            tiering.collect_metrics(page);
        }
        let (sessions, partitions, evictions) = self.fetch_sessions().counts();
        let cache = |name| (SERVER, "FetchSessionCache", name);
        page.value(cache("NumIncrementalFetchSessions"), sessions as f64);
        page.value(cache("NumIncrementalFetchPartitionsCached"), partitions as f64);
        page.counter(
            cache("IncrementalFetchSessionEvictionsPerSec"),
            [(NO_LABELS, evictions as f64)],
        );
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
            let labels = [
                ("topic", &*partition.topic_partition().topic),
                ("partition", index.as_str()),
            ];
            rows.push((labels, gauges_of(partition), gauges_of_log(&partition.log())));
        }
        for (column, name) in LOG_GAUGES.into_iter().enumerate() {
            let samples = rows
                .iter()
                .map(|(labels, _, of_log)| (&labels[..], of_log[column]));
            page.gauge(("kafka.log", "Log", name), samples);
        }
        for (column, (name, name_of_sum)) in PARTITION_GAUGES.into_iter().enumerate() {
            let samples = rows
                .iter()
                .map(|(labels, of_partition, _)| (&labels[..], of_partition[column] as f64));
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
        let (mut lags, mut rates, mut failed) = (Vec::new(), Vec::new(), 0);
        for handle in self.fetchers().all() {
            let fetcher = handle.fetcher.lock();
            failed += fetcher.failed_partitions();
            let own_lags = Vec::from_iter(fetcher.lags().map(|(id, lag)| (id.topic_partition.clone(), lag)));
            drop(fetcher);
            let rate = handle.fetch_rate.of(handle.fetches.total());
            // A fetcher without partitions does not count for the lowest rate.
            if !own_lags.is_empty() {
                rates.push(rate);
            }
            let client_id = format!("ReplicaFetcherThread-{}-{}", handle.index, handle.leader_id);
            for (name, lag) in own_lags {
                lags.push(LabelledLag {
                    client_id: client_id.clone(),
                    partition: name.partition.to_string(),
                    topic: name.topic,
                    offsets: lag as f64,
                });
            }
        }
        let rows: Vec<_> = lags
            .iter()
            .map(|lag| {
                let labels = [
                    ("clientId", lag.client_id.as_str()),
                    ("topic", &*lag.topic),
                    ("partition", lag.partition.as_str()),
                ];
                (labels, lag.offsets)
            })
            .collect();
        let samples = rows.iter().map(|(labels, lag)| (&labels[..], *lag));
        page.gauge((SERVER, "FetcherLagMetrics", "ConsumerLag"), samples);
        let max_lag = rows.iter().map(|(_, lag)| *lag).fold(0.0, f64::max);
        let min_rate = rates.into_iter().reduce(f64::min).unwrap_or(0.0);
        for (name, value) in [
            ("MaxLag", max_lag),
            ("MinFetchRate", min_rate),
            ("FailedPartitionsCount", failed as f64),
        ] {
            page.gauge(
                (SERVER, "ReplicaFetcherManager", name),
                [(&[("clientId", "Replica")][..], value)],
            );
        }
    }
}
