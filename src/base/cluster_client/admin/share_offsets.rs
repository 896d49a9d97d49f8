//! Reads, changes and deletes the start offsets of share groups, and reads their records in flight.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::groups::{GroupOffsets, with_left_out};
use crate::{
    ByGroup, ByPartition, Cluster, ClusterError, ClusterResult, Node, Route, by_topic, check, text,
    topic_name,
};
use kavka_concepts::TopicPartition;
use kavka_concepts::in_flight::InFlight;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kavka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kavka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kavka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;
use kavka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    GroupId,
};
use kavka_protocol::private_tags::IN_FLIGHT_TAG;

const ANY_VERSION: i16 = i16::MAX;

/// The values are missing until the group has read the partition or was given an offset.
#[derive(Debug, Clone)]
pub struct ShareOffset {
    pub start_offset: Option<i64>,
    pub leader_epoch: Option<i32>,
    pub lag: Option<i64>,
}

impl Cluster {
    pub fn share_offsets<'a>(
        &'a self,
        groups: &'a [String],
    ) -> BoxFuture<'a, ByGroup<GroupOffsets<ShareOffset>>> {
        Box::pin(async move {
            let wanted = |group| {
                DescribeShareGroupOffsetsRequestGroup::default()
                    .with_group_id(group)
                    .with_topics(None)
            };
            let request = |_, groups: Vec<GroupId>| {
                DescribeShareGroupOffsetsRequest::default()
                    .with_groups(groups.into_iter().map(wanted).collect())
            };
            let read = |response: DescribeShareGroupOffsetsResponse, _: &Node| {
                let groups = response.groups.iter();
                groups
                    .map(|group| (group.group_id.to_string(), offsets_of(group)))
                    .collect()
            };
            self.call_coordinators(ANY_VERSION, groups, request, read).await
        })
    }

    /// The records in flight at one broker. `self` must come from `only_at`, which sends all requests to that
    /// broker. The question and the JSON answer travel in a tagged field of kavka's own, so Apache Kafka
    /// gives `None`.
    pub async fn in_flight(&self, group: &str) -> ClusterResult<Option<InFlight>> {
        let request = |_| {
            // Without topics, the broker looks up no offsets, so it need not be the coordinator.
            let wanted = DescribeShareGroupOffsetsRequestGroup::default()
                .with_group_id(GroupId(text(group)))
                .with_topics(Some(Vec::new()));
            let mut request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![wanted]);
            request.unknown_tagged_fields.insert(IN_FLIGHT_TAG, Bytes::new());
            request
        };
        let read = |response: DescribeShareGroupOffsetsResponse| {
            for group in &response.groups {
                check(group.error_code, group.error_message.as_ref())?;
            }
            let invalid =
                |error| ClusterError::Invalid(format!("The broker's answer makes no sense: {error}"));
            let answer = response.unknown_tagged_fields.get(&IN_FLIGHT_TAG);
            answer
                .map(|json| serde_json::from_slice(json).map_err(invalid))
                .transpose()
        };
        match self.call(Route::Any, request, read).await {
            Err(error) if error.code() == ErrorCode::UnsupportedVersion => Ok(None),
            answer => answer,
        }
    }

    /// The coordinator refuses this while the group has members. It creates a group that does not exist.
    pub fn alter_share_offsets<'a>(
        &'a self,
        group: &'a str,
        offsets: &'a [(TopicPartition, i64)],
    ) -> BoxFuture<'a, ClusterResult<ByPartition<()>>> {
        Box::pin(async move {
            let request = |_| {
                let entries = offsets.iter().map(|(partition, offset)| {
                    let entry = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(*offset);
                    (partition, entry.with_partition_index(partition.partition))
                });
                let topics = by_topic(entries).map(|(name, entries)| {
                    AlterShareGroupOffsetsRequestTopic::default()
                        .with_topic_name(name)
                        .with_partitions(entries)
                });
                AlterShareGroupOffsetsRequest::default()
                    .with_group_id(GroupId(text(group)))
                    .with_topics(topics.collect())
            };
            let read = |response: AlterShareGroupOffsetsResponse| {
                let mut results = ByPartition::new();
                if let Err(error) = check(response.error_code, response.error_message.as_ref()) {
                    // Failing the attempt makes the call look for the coordinator again.
                    if error.is_misrouted() {
                        return Err(error);
                    }
                    // Any other error of the whole request becomes the result of each partition.
                    for (partition, _) in offsets {
                        results.insert(partition.clone(), Err(error.clone()));
                    }
                }
                for topic in &response.responses {
                    for answer in &topic.partitions {
                        let partition =
                            TopicPartition::new(topic.topic_name.as_str(), answer.partition_index);
                        let result = check(answer.error_code, answer.error_message.as_ref());
                        results.entry(partition).or_insert(result);
                    }
                }
                // A partition that the response does not mention gets an error.
                Ok(with_left_out(results, offsets))
            };
            self.call_coordinator(ANY_VERSION, group, request, read).await
        })
    }

    /// Returns a result for each topic.
    pub async fn delete_share_offsets(
        &self,
        group: &str,
        topics: &[String],
    ) -> ClusterResult<BTreeMap<String, ClusterResult<()>>> {
        let entry =
            |name: &String| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name));
        let request = |_| {
            DeleteShareGroupOffsetsRequest::default()
                .with_group_id(GroupId(text(group)))
                .with_topics(topics.iter().map(entry).collect())
        };
        let read = |response: DeleteShareGroupOffsetsResponse| {
            check(response.error_code, response.error_message.as_ref())?;
            let topics = response.responses.iter();
            let results = topics.map(|topic| {
                (
                    topic.topic_name.to_string(),
                    check(topic.error_code, topic.error_message.as_ref()),
                )
            });
            Ok(results.collect())
        };
        self.call_coordinator(ANY_VERSION, group, request, read).await
    }
}

fn offsets_of(group: &DescribeShareGroupOffsetsResponseGroup) -> ClusterResult<GroupOffsets<ShareOffset>> {
    check(group.error_code, group.error_message.as_ref())?;
    let mut offsets = Vec::new();
    for topic in &group.topics {
        for answer in &topic.partitions {
            let has_begun = answer.start_offset >= 0;
            let offset = check(answer.error_code, answer.error_message.as_ref()).map(|()| ShareOffset {
                start_offset: has_begun.then_some(answer.start_offset),
                leader_epoch: (has_begun && answer.leader_epoch >= 0).then_some(answer.leader_epoch),
                lag: (has_begun && answer.lag >= 0).then_some(answer.lag),
            });
            offsets.push((
                TopicPartition::new(topic.topic_name.as_str(), answer.partition_index),
                offset,
            ));
        }
    }
    Ok(offsets)
}
