//! Asks the leaders of partitions where their logs end, for the lag of groups, or where they start.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use crate::broker_channel::{BrokerChannel, BrokerDirectory, RequestEntry};
use crate::runtime::log::error_code;
use crate::transaction::by_topic;
use kavka_client::{ClientError, Peer, warn_if_denied};
use kavka_concepts::TopicPartition;
use kavka_metadata::partition::NO_LEADER;
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_protocol::{ApiKey, ErrorCode};
use kavka_replica::{OffsetSpec, ReplicaManager};

const CONSUMER_REPLICA_ID: i32 = -1;

pub struct LeaderOffsets {
    replica_manager: Arc<ReplicaManager>,
    remote: BrokerChannel<OffsetEntry>,
    /// What is asked for, as this broker and as ListOffsets name it.
    wanted: (OffsetSpec, i64),
}

impl LeaderOffsets {
    /// For the high watermarks.
    pub fn latest(replica_manager: Arc<ReplicaManager>, brokers: BrokerDirectory) -> Self {
        Self {
            replica_manager,
            remote: BrokerChannel::new(brokers),
            wanted: (OffsetSpec::Latest, LATEST),
        }
    }

    /// For the log start offsets.
    pub(crate) fn earliest(replica_manager: Arc<ReplicaManager>, brokers: BrokerDirectory) -> Self {
        Self {
            wanted: (OffsetSpec::Earliest, EARLIEST),
            ..Self::latest(replica_manager, brokers)
        }
    }

    /// As in Kafka, the leader is asked once and its error goes to the client.
    pub async fn of(&self, partition: TopicPartition) -> Result<i64, ErrorCode> {
        let leader = self.leader_of(&partition).ok_or(ErrorCode::LeaderNotAvailable)?;
        let (spec, timestamp) = self.wanted;
        if leader != self.remote.brokers.node_id {
            let answer = self.remote.send(leader, OffsetEntry(partition, timestamp)).await;
            return answer.ok_or(ErrorCode::NetworkException)?;
        }
        let found = self.replica_manager.find_offset_as_leader(&partition, spec, None);
        let found = found.await.map_err(|error| error_code(&error))?;
        Ok(found.ok_or(ErrorCode::OffsetNotAvailable)?.offset)
    }

    fn leader_of(&self, partition: &TopicPartition) -> Option<i32> {
        let image = self.remote.brokers.metadata.load();
        let leader = image.topics.leader_of(&partition.topic, partition.partition);
        leader.filter(|leader| *leader != NO_LEADER)
    }
}

/// One partition of a ListOffsets request. The `BrokerChannel` batches the entries for the same broker.
/// All entries of a channel have the same timestamp.
struct OffsetEntry(TopicPartition, i64);

impl RequestEntry for OffsetEntry {
    type Key = TopicPartition;
    type Answer = Result<i64, ErrorCode>;

    /// The answer waits for no replication, so all entries share one convoy.
    fn convoy(&self) -> impl Hash {}

    fn key(&self) -> TopicPartition {
        self.0.clone()
    }

    async fn send(
        peer: &mut Peer,
        timeout: Duration,
        entries: &[Self],
    ) -> Result<HashMap<TopicPartition, Self::Answer>, ClientError> {
        let request = |_| {
            let asked = |index| {
                ListOffsetsPartition::default()
                    .with_partition_index(index)
                    .with_timestamp(entries[0].1)
            };
            let topics = by_topic(entries.iter().map(|entry| &entry.0)).map(|(name, partitions)| {
                ListOffsetsTopic::default()
                    .with_name(TopicName(name))
                    .with_partitions(partitions.into_iter().map(asked).collect())
            });
            ListOffsetsRequest::default()
                .with_replica_id(BrokerId(CONSUMER_REPLICA_ID))
                .with_topics(topics.collect())
        };
        let mut answers = HashMap::new();
        for topic in peer.send(timeout, request).await?.topics {
            for result in &topic.partitions {
                warn_if_denied(ApiKey::ListOffsets, result.error_code);
                let answer = match ErrorCode::from_code(result.error_code) {
                    ErrorCode::None => Ok(result.offset),
                    error => Err(error),
                };
                answers.insert(TopicPartition::new(&**topic.name, result.partition_index), answer);
            }
        }
        Ok(answers)
    }
}
