//! Asks another replica of a partition about its log, with requests that Apache Kafka answers too.

use super::topic::{peer_of, topic_name};
use super::{TierError, Tiering};
use crate::{ClusterLinks, Partition};
use kavka_client::Peer;
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kavka_protocol::messages::metadata_request::MetadataRequestTopic;
use kavka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kavka_protocol::messages::{
    BrokerId, ListOffsetsRequest, MetadataRequest, OffsetForLeaderEpochRequest, TopicName,
};
use kavka_protocol::{ApiError, StrBytes};

/// A follower answers ListOffsets only to this id.
const DEBUGGING_REPLICA_ID: i32 = -2;
const NO_ANSWER: TierError = TierError::NotYet("another replica does not say where its log begins");

/// A replica on another broker. It answers only while it has this broker's leader epoch.
pub(super) struct OtherReplica<'a> {
    tiering: &'a Tiering,
    partition: &'a Partition,
    broker_id: i32,
    peer: Peer,
    /// The replica id in the requests: this broker's own towards the leader, and `DEBUGGING_REPLICA_ID`
    /// otherwise.
    asking_id: i32,
    pub(super) leader_epoch: i32,
}

impl<'a> OtherReplica<'a> {
    /// Returns `None` unless another broker leads.
    pub(super) fn leader(
        tiering: &'a Tiering,
        links: &ClusterLinks,
        partition: &'a Partition,
    ) -> Option<Self> {
        let (broker_id, leader_epoch) = {
            let state = partition.state();
            (state.registration().leader, state.leader_epoch())
        };
        let asking_id = tiering.parts.node_id;
        if broker_id == asking_id {
            return None;
        }
        // Only the replica id in the requests differs from that for a follower.
        let follower = Self::follower(tiering, links, partition, broker_id, leader_epoch)?;
        Some(Self {
            asking_id,
            ..follower
        })
    }

    pub(super) fn follower(
        tiering: &'a Tiering,
        links: &ClusterLinks,
        partition: &'a Partition,
        broker_id: i32,
        leader_epoch: i32,
    ) -> Option<Self> {
        Some(Self {
            tiering,
            partition,
            broker_id,
            peer: peer_of(&tiering.parts.metadata.load(), links, broker_id)?,
            asking_id: DEBUGGING_REPLICA_ID,
            leader_epoch,
        })
    }

    fn topic(&self) -> TopicName {
        TopicName(StrBytes::from_string(
            self.partition.topic_partition().topic.to_string(),
        ))
    }

    fn check(&self, error_code: i16) -> Result<(), TierError> {
        ApiError::check(error_code).map_err(|error| TierError::Answer(self.broker_id, error))
    }

    /// The offset that ListOffsets gives for `timestamp`, with its leader epoch. It is an error if there is
    /// none.
    pub(super) async fn offset(&mut self, timestamp: i64) -> Result<(i64, i32), TierError> {
        self.offset_if_any(timestamp).await?.ok_or(NO_ANSWER)
    }

    pub(super) async fn offset_if_any(&mut self, timestamp: i64) -> Result<Option<(i64, i32)>, TierError> {
        let wanted = ListOffsetsPartition::default()
            .with_partition_index(self.partition.topic_partition().partition)
            .with_current_leader_epoch(self.leader_epoch)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default()
            .with_name(self.topic())
            .with_partitions(vec![wanted]);
        let request = ListOffsetsRequest::default()
            .with_replica_id(BrokerId(self.asking_id))
            .with_topics(vec![topic]);
        let response = self
            .peer
            .send(self.tiering.request_timeout(), |_| request)
            .await?;
        let answer = response.topics.first().and_then(|topic| topic.partitions.first());
        let answer = answer.ok_or(NO_ANSWER)?;
        self.check(answer.error_code)?;
        Ok((answer.offset >= 0).then_some((answer.offset, answer.leader_epoch)))
    }

    /// The leader's largest epoch up to `epoch`, and the offset at which that ends.
    pub(super) async fn end_of(&mut self, epoch: i32) -> Result<(i32, i64), TierError> {
        let wanted = OffsetForLeaderPartition::default()
            .with_partition(self.partition.topic_partition().partition)
            .with_current_leader_epoch(self.leader_epoch)
            .with_leader_epoch(epoch);
        let topic = OffsetForLeaderTopic::default()
            .with_topic(self.topic())
            .with_partitions(vec![wanted]);
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id(BrokerId(self.asking_id))
            .with_topics(vec![topic]);
        let response = self
            .peer
            .send(self.tiering.request_timeout(), |_| request)
            .await?;
        let answer = response.topics.first().and_then(|topic| topic.partitions.first());
        let answer = answer.ok_or(NO_ANSWER)?;
        self.check(answer.error_code)?;
        Ok((answer.leader_epoch, answer.end_offset))
    }

    /// The leader epoch that the other broker knows for the partition `index` of `__remote_log_metadata`, the
    /// catalog of remote segments.
    pub(super) async fn epoch_of_catalog(&mut self, index: i32) -> Result<i32, TierError> {
        let request = MetadataRequest::default()
            .with_allow_auto_topic_creation(false)
            .with_topics(Some(vec![
                MetadataRequestTopic::default().with_name(Some(topic_name())),
            ]));
        let response = self
            .peer
            .send(self.tiering.request_timeout(), |_| request)
            .await?;
        let topic = response.topics.first().ok_or(NO_ANSWER)?;
        self.check(topic.error_code)?;
        let partition = topic
            .partitions
            .iter()
            .find(|partition| partition.partition_index == index);
        Ok(partition.ok_or(NO_ANSWER)?.leader_epoch)
    }
}
