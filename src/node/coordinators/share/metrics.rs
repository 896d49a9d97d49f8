//! The metrics of share sessions, windows and dead letters, under the names of Kafka's MBeans.

use std::sync::Arc;

use super::service::SharePartitionService;
use super::share_partition::{Confirmation, Outcome, SharePartition};
use super::window::{AcknowledgeType, Acknowledgement};
use kavka_metrics::{Histogram, Meter, Page};

const SERVER: &str = "kafka.server";
const GROUPS: &str = "ShareGroupMetrics";
const NO_LABELS: &[(&str, &str)] = &[];

#[derive(Debug, Default)]
pub(super) struct RequestMeters {
    all: Meter,
    failed: Meter,
}

impl RequestMeters {
    pub(super) fn count(&self, has_failed: bool) {
        self.all.add(1);
        if has_failed {
            self.failed.add(1);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Meters {
    pub fetches: RequestMeters,
    acknowledgements: RequestMeters,
    /// The records that were accepted, released, rejected and renewed.
    records: [Meter; 4],
    pub evictions: Meter,
    pub dropped_letters: Meter,
    pub load_time: Histogram,
}

/// The meters of one group, which live as long as the group has a share partition on this broker.
#[derive(Debug, Default)]
pub(super) struct GroupMeters {
    pub letters: Meter,
    pub letter_requests: RequestMeters,
}

impl SharePartitionService {
    /// Waits for the outcomes of one request's acknowledgements, and counts them.
    pub async fn confirm(&self, confirmations: Vec<Confirmation>) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(confirmations.len());
        for mut confirmation in confirmations {
            let outcome = confirmation.outcome().await;
            if outcome.is_ok() {
                self.meters.count_records(&confirmation.acknowledgements);
            }
            outcomes.push(outcome);
        }
        if !outcomes.is_empty() {
            self.meters
                .acknowledgements
                .count(outcomes.iter().any(Result::is_err));
        }
        outcomes
    }

    pub fn collect_metrics(&self, page: &mut Page) {
        let table = self.table.lock();
        let (sessions, session_partitions) = table.sessions.size();
        let partitions = Vec::from_iter(table.partitions.values().cloned());
        drop(table);
        for (name, count) in [
            ("ShareSessionsCount", sessions),
            ("SharePartitionsCount", session_partitions),
        ] {
            page.gauge((SERVER, "ShareSessionCache", name), [(NO_LABELS, count as f64)]);
        }
        self.meters.collect(page);
        collect_of_partitions(&partitions, page);
        collect_of_groups(&partitions, page);
    }
}

impl Meters {
    fn count_records(&self, acknowledgements: &[Acknowledgement]) {
        let [accepted, released, rejected, renewed] = &self.records;
        for (offsets, kind) in acknowledgements.iter().flat_map(Acknowledgement::parts) {
            let meter = match kind {
                AcknowledgeType::Gap => continue,
                AcknowledgeType::Accept => accepted,
                AcknowledgeType::Release => released,
                AcknowledgeType::Reject => rejected,
                AcknowledgeType::Renew => renewed,
            };
            let count = offsets.end.saturating_sub(offsets.start);
            meter.add(usize::try_from(count).unwrap_or(0));
        }
    }

    fn collect(&self, page: &mut Page) {
        const TOPICS: &str = "BrokerTopicMetrics";
        for (kind, name, meter) in [
            (
                "ShareSessionCache",
                "ShareSessionEvictionsPerSec",
                &self.evictions,
            ),
            (TOPICS, "TotalShareFetchRequestsPerSec", &self.fetches.all),
            (TOPICS, "FailedShareFetchRequestsPerSec", &self.fetches.failed),
            (
                TOPICS,
                "TotalShareAcknowledgementRequestsPerSec",
                &self.acknowledgements.all,
            ),
            (
                TOPICS,
                "FailedShareAcknowledgementRequestsPerSec",
                &self.acknowledgements.failed,
            ),
        ] {
            page.counter((SERVER, kind, name), [(NO_LABELS, meter.total())]);
        }
        let dropped = [(NO_LABELS, self.dropped_letters.total())];
        page.counter(("kavka.share", "DeadLetters", "DroppedPerSec"), dropped);
        let labels = ["Accept", "Release", "Reject", "Renew"].map(|kind| [("ackType", kind)]);
        let records = labels.iter().zip(&self.records);
        let samples = records.map(|(labels, meter)| (&labels[..], meter.total()));
        page.counter((SERVER, GROUPS, "RecordAcknowledgementsPerSec"), samples);
        let load_time = (SERVER, GROUPS, "PartitionLoadTimeMs");
        page.histogram(load_time, [(NO_LABELS, &self.load_time)]);
    }
}

fn collect_of_partitions(partitions: &[Arc<SharePartition>], page: &mut Page) {
    let indexes = Vec::from_iter(partitions.iter().map(|shared| shared.key.partition.to_string()));
    let mut rows = Vec::new();
    for (shared, index) in partitions.iter().zip(&indexes) {
        let topic = &*shared.partition.topic_partition().topic;
        let labels = [
            ("group", &*shared.key.group_id),
            ("topic", topic),
            ("partition", index),
        ];
        // The window holds the records in flight. A run is a range of them with the same state.
        let (offsets, runs) = shared
            .state
            .lock()
            .window
            .as_ref()
            .map_or((0, 0), |window| window.size());
        rows.push((
            labels,
            [offsets as f64, runs as f64, shared.expired_locks.total()],
        ));
    }
    // Each row has the three values of one partition, and each metric takes one column of all rows.
    let column = |position: usize| {
        rows.iter()
            .map(move |(labels, values)| (&labels[..], values[position]))
    };
    let [offsets, runs, expired_locks] = [0, 1, 2].map(column);
    let mbean = |name| (SERVER, "SharePartitionMetrics", name);
    page.gauge(mbean("InFlightMessageCount"), offsets);
    page.gauge(mbean("InFlightBatchCount"), runs);
    page.counter(mbean("AcquisitionLockTimeoutPerSec"), expired_locks);
}

fn collect_of_groups(partitions: &[Arc<SharePartition>], page: &mut Page) {
    let mut rows = Vec::new();
    // The partitions are sorted by group, and those of one group share their meters.
    for of_group in partitions.chunk_by(|one, other| one.key.group_id == other.key.group_id) {
        let (group_id, meters) = (&*of_group[0].key.group_id, &of_group[0].group_meters);
        let requests = &meters.letter_requests;
        if requests.all.total() > 0.0 {
            rows.push((
                [("group", group_id)],
                [&meters.letters, &requests.all, &requests.failed],
            ));
        }
    }
    let names = [
        "DeadLetterQueueRecordCount",
        "DeadLetterQueueTotalProduceRequestsPerSec",
        "DeadLetterQueueFailedProduceRequestsPerSec",
    ];
    for (index, name) in names.into_iter().enumerate() {
        let samples = rows
            .iter()
            .map(|(labels, meters)| (&labels[..], meters[index].total()));
        page.counter((SERVER, GROUPS, name), samples);
    }
}
