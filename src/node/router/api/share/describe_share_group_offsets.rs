//! DescribeShareGroupOffsets (key 90), versions 0-1: returns how far share groups have come (KIP-932).
//!
//! Version 1 adds the lag: the records from the start offset on that are not finished (KIP-1226). As in
//! Kafka, a partition whose state is missing or cannot be read has the start offset -1 and no error.
//!
//! kavka's console adds a private tagged field to this request, to ask for a group's
//! [records in flight](kavka_concepts::in_flight).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use super::{check_share_version, error_fields};
use crate::pipeline::repeats::Repeats;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_coordinator::futures::join_all;
use kavka_coordinator::share::{NO_OFFSET, SharePartitionKey, StateOperation};
use kavka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as AskedGroup, DescribeShareGroupOffsetsRequestTopic as AskedTopic,
};
use kavka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use kavka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupId, TopicName,
};
use kavka_protocol::private_tags::IN_FLIGHT_TAG;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

/// The time for reading the state of all groups of a request.
const STATE_TIMEOUT: Duration = Duration::from_secs(20);
/// The value of a lag, or of a count of finished records, that is not known.
const UNKNOWN_COUNT: i32 = -1;

pub async fn handle(
    context: &RequestContext,
    request: DescribeShareGroupOffsetsRequest,
) -> Result<Reply<DescribeShareGroupOffsetsResponse>, ApiError> {
    check_share_version(context)?;
    let deadline = Instant::now() + STATE_TIMEOUT;
    let (mut groups, mut seen, mut repeats) = (Vec::new(), HashSet::new(), Repeats::new());
    for AskedGroup { group_id, topics, .. } in request.groups {
        if !context.is_authorized(AclOperation::Describe, ResourceType::Group, &group_id) {
            groups.push(failed(&group_id, ErrorCode::GroupAuthorizationFailed));
            continue;
        }
        // Asking for all topics of one group again and again would let a small request cause a huge response.
        // `repeats` counts the partitions of such answers, and fails the request beyond a limit.
        let mut is_repeated = false;
        if topics.is_none() {
            is_repeated = !seen.insert(group_id.clone());
        }
        let describer = GroupDescriber {
            context,
            group_id: &group_id,
            deadline,
        };
        let described = match topics {
            Some(topics) => describer.named_topics(topics).await,
            None => describer.all_topics().await,
        };
        let (error_code, error_message) = error_fields(&described);
        let topics = described.unwrap_or_default();
        if is_repeated {
            repeats.add(topics.iter().map(|topic| topic.partitions.len()).sum())?;
        }
        groups.push(
            DescribedGroup::default()
                .with_group_id(group_id)
                .with_topics(topics)
                .with_error_code(error_code)
                .with_error_message(error_message),
        );
    }
    let mut response = DescribeShareGroupOffsetsResponse::default().with_groups(groups);
    if request.unknown_tagged_fields.contains_key(&IN_FLIGHT_TAG) {
        add_records_in_flight(context, &mut response);
    }
    Ok(Reply::Value(response))
}

/// Adds nothing unless the response has exactly one group, and that group has no error. So the client is
/// known to be allowed to describe it.
fn add_records_in_flight(context: &RequestContext, response: &mut DescribeShareGroupOffsetsResponse) {
    if let [group] = response.groups.as_slice()
        && group.error_code == ErrorCode::None.code()
    {
        let is_visible =
            |topic: &str| context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, topic);
        let in_flight = context
            .broker
            .share_partitions
            .in_flight(&group.group_id, is_visible);
        // `in_flight` contains no map, whose keys JSON could refuse, so this cannot fail.
        let answer = serde_json::to_vec(&in_flight).unwrap_or_default();
        response
            .unknown_tagged_fields
            .insert(IN_FLIGHT_TAG, answer.into());
    }
}

struct GroupDescriber<'a> {
    context: &'a RequestContext,
    group_id: &'a GroupId,
    deadline: Instant,
}

impl GroupDescriber<'_> {
    /// Topics that the client may not describe are left out.
    async fn all_topics(&self) -> Result<Vec<DescribedTopic>, ApiError> {
        let coordinator = &self.context.broker.group_coordinator;
        let initialized = coordinator.initialized_share_partitions(self.group_id).await?;
        let image = self.context.broker.metadata.image();
        let mut topics = BTreeMap::new();
        for (topic_id, partitions) in initialized {
            if let Some(topic) = image.topics.by_id(topic_id)
                && self
                    .context
                    .is_authorized(AclOperation::Describe, ResourceType::Topic, &topic.name)
            {
                topics.insert(
                    topic_id,
                    (StrBytes::from_string(topic.name.to_string()), partitions),
                );
            }
        }
        Ok(self.existing_topics(topics).await)
    }

    async fn named_topics(&self, mut asked: Vec<AskedTopic>) -> Result<Vec<DescribedTopic>, ApiError> {
        let denied = self.context.take_unauthorized(
            AclOperation::Describe,
            ResourceType::Topic,
            &mut asked,
            |topic| topic.topic_name.as_str(),
        );
        let image = self.context.broker.metadata.image();
        let (mut existing, mut unknown) = (BTreeMap::new(), Vec::new());
        for topic in asked {
            let Some(topic_id) = image.topics.id_of(&topic.topic_name) else {
                unknown.push(without_state(topic, Ok(())));
                continue;
            };
            // Kafka throws an exception for an empty group id, no partitions, or a negative partition.
            let has_negative = topic.partitions.iter().any(|partition| *partition < 0);
            if self.group_id.is_empty() || topic.partitions.is_empty() || has_negative {
                return Err(ErrorCode::UnknownServerError.into());
            }
            let (_, partitions) = existing
                .entry(topic_id)
                .or_insert((topic.topic_name.0, BTreeSet::new()));
            partitions.extend(topic.partitions);
        }
        let mut topics = self.existing_topics(existing).await;
        topics.extend(unknown);
        topics.extend(
            denied
                .into_iter()
                .map(|topic| without_state(topic, Err(ErrorCode::TopicAuthorizationFailed.into()))),
        );
        Ok(topics)
    }

    /// Looks up all partitions side by side. `topics` has the name and the partitions for each topic id.
    async fn existing_topics(
        &self,
        topics: BTreeMap<Uuid, (StrBytes, BTreeSet<i32>)>,
    ) -> Vec<DescribedTopic> {
        let mut lookups = Vec::new();
        for (topic_id, (name, partitions)) in &topics {
            for partition in partitions {
                // `join_all` runs a limited number at a time. The large future is made only when its lookup
                // starts, so the waiting ones take little memory.
                lookups.push(async move { Box::pin(self.partition(*topic_id, name, *partition)).await });
            }
        }
        // The results are in the order of the lookups, so each topic takes the next ones.
        let mut described = join_all(lookups).await.into_iter();
        let topics = topics.into_iter().map(|(topic_id, (name, partitions))| {
            DescribedTopic::default()
                .with_topic_name(TopicName(name))
                .with_topic_id(topic_id)
                .with_partitions(described.by_ref().take(partitions.len()).collect())
        });
        topics.collect()
    }

    async fn partition(&self, topic_id: Uuid, name: &str, partition: i32) -> DescribedPartition {
        let broker = &self.context.broker;
        let key = SharePartitionKey {
            group_id: self.group_id.0.clone(),
            topic_id,
            partition,
        };
        let summary = broker
            .share_persister
            .execute(&key, StateOperation::ReadSummary, self.deadline);
        let summary = summary.await.unwrap_or_default();
        let described = DescribedPartition::default().with_partition_index(partition);
        // The lag stays unknown unless the state has a start offset and a count of finished records.
        let mut lag = i64::from(UNKNOWN_COUNT);
        if summary.start_offset != NO_OFFSET && summary.delivery_complete_count != UNKNOWN_COUNT {
            let end = broker
                .latest_offsets
                .of(TopicPartition::new(name, partition))
                .await
                .map_err(ApiError::from);
            let Ok(end) = end else {
                let (error_code, message) = error_fields(&end);
                return described.with_error_code(error_code).with_error_message(message);
            };
            lag = end
                .saturating_sub(summary.start_offset)
                .saturating_sub(summary.delivery_complete_count.into());
        }
        described
            .with_start_offset(summary.start_offset)
            .with_leader_epoch(summary.leader_epoch)
            .with_lag(lag)
    }
}

/// Gives each partition of `topic` no start offset, and the error of `result` if it has one.
fn without_state(topic: AskedTopic, result: Result<(), ApiError>) -> DescribedTopic {
    let (error_code, message) = error_fields(&result);
    let partitions = topic.partitions.into_iter().map(|partition_index| {
        DescribedPartition::default()
            .with_partition_index(partition_index)
            .with_start_offset(NO_OFFSET)
            .with_error_code(error_code)
            .with_error_message(message.clone())
    });
    DescribedTopic::default()
        .with_topic_name(topic.topic_name)
        .with_partitions(partitions.collect())
}

fn failed(group_id: &GroupId, error: ErrorCode) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group_id.clone())
        .with_error_code(error.code())
}

impl ErrorResponse<DescribeShareGroupOffsetsRequest> for DescribeShareGroupOffsetsResponse {
    fn error_response(
        _context: &RequestContext,
        request: &DescribeShareGroupOffsetsRequest,
        error: &ApiError,
    ) -> Self {
        let groups = request
            .groups
            .iter()
            .map(|group| failed(&group.group_id, error.code));
        Self::default().with_groups(groups.collect())
    }
}
