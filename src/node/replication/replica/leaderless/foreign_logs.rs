//! Reports the logs of Apache Kafka's brokers, which cannot do so themselves.
//! The controller needs the offsets and last epochs of the replicas to elect the best one. The reports wait
//! in `log_reports` for this broker's next heartbeat.
//!
//! While one of its partitions has no leader, this broker asks those brokers about their replicas, with the
//! requests of a client (`log_inquiry.rs`). Under ACLs, these requests need READ on the topic.

use std::collections::BTreeMap;
use std::time::Duration;

use super::log_inquiry::{EpochAnswer, LogInquiry};
use crate::{ClusterLinks, PartitionKey, ReplicaManager};
use kavka_client::{Address, ClientError, Peer, warn_if_denied};
use kavka_metadata::MetadataImage;
use kavka_metadata::lifecycle::log_report::LogReport;
use kavka_protocol::messages::{
    BrokerId, FetchRequest, ListOffsetsRequest, TopicName, fetch_request, list_offsets_request,
};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_protocol::{ApiKey, ErrorCode, StrBytes};
use kavka_telemetry::debug;

const INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PARTITIONS_PER_REQUEST: usize = 500;
/// A follower answers ListOffsets only for this replica id, and then with the end of its log.
const DEBUGGING_REPLICA_ID: BrokerId = BrokerId(-2);

fn key_of(report: &LogReport) -> PartitionKey {
    (report.topic_id, report.partition)
}

fn name_of(image: &MetadataImage, report: &LogReport) -> TopicName {
    let name = image.topics.name_of(report.topic_id).unwrap_or_default();
    TopicName(StrBytes::from_string(name.to_string()))
}

impl ReplicaManager {
    pub(crate) async fn report_foreign_logs(&self, links: &ClusterLinks) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let image = self.metadata.image();
            for (address, wanted) in self.unreported_foreign_logs(&image, &links.listener_name) {
                let mut peer = links.connector.peer(address);
                for page in wanted.chunks(PARTITIONS_PER_REQUEST) {
                    match inquire(&mut peer, &image, page.to_vec()).await {
                        // The board keeps the new reports beside this broker's own for the same partitions.
                        Ok(reports) => self.context.log_reports.put_beside(self.config.node_id, reports),
                        Err(error) => {
                            debug!(%error, "a broker cannot be asked for its logs");
                            break;
                        }
                    }
                }
            }
        }
    }

    /// For each broker that cannot report, the reports that the board lacks. Each names only the partition
    /// with its leader epoch, and the broker with its broker epoch. `inquire` fills in the rest.
    fn unreported_foreign_logs(
        &self,
        image: &MetadataImage,
        listener_name: &str,
    ) -> BTreeMap<Address, Vec<LogReport>> {
        let (board, mut wanted) = (&self.context.log_reports, BTreeMap::<_, Vec<_>>::new());
        let brokers = image.cluster.brokers.values();
        // A kavka that reports its own logs shows that by a signature in its incarnation id.
        for broker in brokers.filter(|broker| !broker.fenced && !broker.is_signed()) {
            let Some(listener) = broker.listener(listener_name) else {
                continue;
            };
            let mut reports = board.lacking(self.config.node_id, (broker.id, broker.epoch));
            reports.retain(|report| {
                let partition = image.topics.partition(report.topic_id, report.partition);
                partition.is_some_and(|partition| partition.replicas.contains(&broker.id))
            });
            wanted.insert(Address::new(&*listener.host, listener.port), reports);
        }
        wanted
    }
}

/// Completes the reports. Those for which the broker answers with an error are left out, and tried later.
async fn inquire(
    peer: &mut Peer,
    image: &MetadataImage,
    mut reports: Vec<LogReport>,
) -> Result<Vec<LogReport>, ClientError> {
    let starts = list_offsets(peer, image, &reports, EARLIEST).await?;
    let ends = list_offsets(peer, image, &reports, LATEST).await?;
    reports.retain(|report| starts.contains_key(&key_of(report)) && ends.contains_key(&key_of(report)));
    let start = |report: LogReport| {
        LogInquiry::new(LogReport {
            log_start_offset: starts[&key_of(&report)],
            // This is a lower bound, until an answer about an epoch tells the real one.
            high_watermark: starts[&key_of(&report)],
            log_end_offset: ends[&key_of(&report)],
            ..report
        })
    };
    let inquiries = reports.into_iter().map(start).collect();
    run_inquiries(peer, image, inquiries).await
}

/// Each inquiry searches for a log's last epochs by one question after the other. A round asks the next
/// question of all that are `open`, and drops those that get no answer.
async fn run_inquiries(
    peer: &mut Peer,
    image: &MetadataImage,
    mut open: Vec<LogInquiry>,
) -> Result<Vec<LogReport>, ClientError> {
    let mut complete = Vec::new();
    loop {
        let done = open.extract_if(.., |inquiry| inquiry.question().is_none());
        complete.extend(done.map(LogInquiry::into_report));
        if open.is_empty() {
            return Ok(complete);
        }
        let answers = ask_for_epochs(peer, image, &open).await?;
        open.retain(|inquiry| answers.contains_key(&key_of(&inquiry.report)));
        for inquiry in &mut open {
            let answer = answers[&key_of(&inquiry.report)];
            inquiry.take_answer(answer);
        }
    }
}

async fn list_offsets(
    peer: &mut Peer,
    image: &MetadataImage,
    reports: &[LogReport],
    timestamp: i64,
) -> Result<BTreeMap<PartitionKey, i64>, ClientError> {
    let topics = reports.chunk_by(|a, b| a.topic_id == b.topic_id).map(|of_topic| {
        let partitions = of_topic.iter().map(|report| {
            list_offsets_request::ListOffsetsPartition::default()
                .with_partition_index(report.partition)
                .with_current_leader_epoch(report.leader_epoch)
                .with_timestamp(timestamp)
        });
        list_offsets_request::ListOffsetsTopic::default()
            .with_name(name_of(image, &of_topic[0]))
            .with_partitions(partitions.collect())
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id(DEBUGGING_REPLICA_ID)
        .with_topics(topics.collect());
    let mut offsets = BTreeMap::new();
    for topic in peer.send(REQUEST_TIMEOUT, |_| request).await?.topics {
        let topic_id = image.topics.id_of(&topic.name).unwrap_or_default();
        for partition in topic.partitions {
            warn_if_denied(ApiKey::ListOffsets, partition.error_code);
            if partition.error_code == 0 && partition.offset >= 0 {
                offsets.insert((topic_id, partition.partition_index), partition.offset);
            }
        }
    }
    Ok(offsets)
}

/// Fetches beyond the end of each log, so that the answer tells where the asked epoch ends there.
async fn ask_for_epochs(
    peer: &mut Peer,
    image: &MetadataImage,
    inquiries: &[LogInquiry],
) -> Result<BTreeMap<PartitionKey, EpochAnswer>, ClientError> {
    let by_topic = inquiries.chunk_by(|a, b| a.report.topic_id == b.report.topic_id);
    let topics = by_topic.map(|of_topic| {
        let partitions = of_topic.iter().map(|inquiry| {
            fetch_request::FetchPartition::default()
                .with_partition(inquiry.report.partition)
                .with_current_leader_epoch(inquiry.report.leader_epoch)
                .with_fetch_offset(i64::MAX)
                .with_last_fetched_epoch(inquiry.question().unwrap_or(-1))
                .with_partition_max_bytes(1)
        });
        fetch_request::FetchTopic::default()
            .with_topic(name_of(image, &of_topic[0].report))
            .with_topic_id(of_topic[0].report.topic_id)
            .with_partitions(partitions.collect())
    });
    let request = FetchRequest::default().with_topics(topics.collect());
    let mut answers = BTreeMap::new();
    for topic in peer.send(REQUEST_TIMEOUT, |_| request).await?.responses {
        for partition in topic.partitions {
            warn_if_denied(ApiKey::Fetch, partition.error_code);
            let answer = match ErrorCode::from_code(partition.error_code) {
                ErrorCode::OffsetOutOfRange => EpochAnswer::NotReached,
                ErrorCode::None if partition.diverging_epoch.end_offset >= 0 => EpochAnswer::Ends {
                    epoch: partition.diverging_epoch.epoch,
                    end_offset: partition.diverging_epoch.end_offset,
                    high_watermark: partition.high_watermark,
                },
                _ => continue,
            };
            answers.insert((topic.topic_id, partition.partition_index), answer);
        }
    }
    Ok(answers)
}
