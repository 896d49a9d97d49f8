//! DescribeTopicPartitions (key 75), version 0: lists partitions and eligible leader replicas (KIP-966).
//!
//! Topics are sorted by name, as Java sorts. A page ends at the limit of the request or at
//! `max.request.partition.size.limit`, and the cursor says where the next page begins.

use std::collections::BTreeSet;

use super::cluster_view::{ClusterView, broker_ids};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::topic_name;
use kavka_metadata::TopicImage;
use kavka_metadata::partition::{NO_LEADER, PartitionRegistration};
use kavka_protocol::internal_topics::is_internal;
use kavka_protocol::messages::describe_topic_partitions_request::Cursor as RequestCursor;
use kavka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kavka_protocol::messages::{
    BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> Result<Reply<DescribeTopicPartitionsResponse>, ApiError> {
    let image = context.broker.metadata.for_clients();
    let view = ClusterView {
        image: &image,
        listener: context.listener_name(),
    };
    // A request for all topics leaves out those that are denied, and their denial is not logged.
    let is_all = request.topics.is_empty();
    let may_describe = |name: &StrBytes| match is_all {
        true => context.is_authorized_quietly(AclOperation::Describe, ResourceType::Topic, name),
        false => context.is_authorized(AclOperation::Describe, ResourceType::Topic, name),
    };
    let wanted = wanted_topics(view, &request)?;
    let (topics, denied): (BTreeSet<_>, BTreeSet<_>) = wanted.into_iter().partition(may_describe);
    let limit = context
        .broker
        .config
        .max_request_partition_size_limit
        .min(request.response_partition_limit)
        .max(1);
    let mut response = page(view, topics, request.cursor.as_ref(), limit as usize, is_all);
    for topic in &mut response.topics {
        if let Some(name) = &topic.name {
            topic.topic_authorized_operations = context.authorized_operations(ResourceType::Topic, name);
        }
    }
    if !is_all {
        response.topics.extend(denied.into_iter().map(|name| {
            DescribeTopicPartitionsResponseTopic::default()
                .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
                .with_name(Some(TopicName(name)))
        }));
    }
    Ok(Reply::Value(response))
}

/// Returns the requested topics from the cursor on, sorted by name.
fn wanted_topics(
    view: ClusterView<'_>,
    request: &DescribeTopicPartitionsRequest,
) -> Result<BTreeSet<StrBytes>, ApiError> {
    // Without a cursor, this is the empty string, which sorts before every name.
    let from = request
        .cursor
        .as_ref()
        .map_or("", |cursor| cursor.topic_name.as_str());
    let topics: BTreeSet<StrBytes> = if request.topics.is_empty() {
        let all = view.image.topics.iter().filter(|topic| &*topic.name >= from);
        all.map(|topic| StrBytes::from_string(topic.name.to_string()))
            .collect()
    } else {
        let named = request.topics.iter().filter(|topic| topic.name.as_str() >= from);
        named.map(|topic| topic.name.0.clone()).collect()
    };
    let Some(cursor) = &request.cursor else {
        return Ok(topics);
    };
    if !request.topics.is_empty() && !topics.contains(&cursor.topic_name.0) {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!(
                "DescribeTopicPartitionsRequest topic list should contain the cursor topic: {}",
                cursor.topic_name.as_str()
            ),
        ));
    }
    if cursor.partition_index < 0 {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!(
                "DescribeTopicPartitionsRequest cursor partition must be valid: {}",
                cursor.partition_index
            ),
        ));
    }
    Ok(topics)
}

/// Describes at most `limit` partitions of `topics`, from the cursor on. `is_all` says that the request named
/// no topics, so that it gets no error for an unknown one.
fn page(
    view: ClusterView<'_>,
    topics: BTreeSet<StrBytes>,
    cursor: Option<&RequestCursor>,
    limit: usize,
    is_all: bool,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse::default();
    let mut left = limit;
    for name in topics {
        if left == 0 {
            response.next_cursor = Some(cursor_at(name, 0));
            break;
        }
        let Some(image) = view.image.topics.by_name(&name) else {
            if !is_all {
                response.topics.push(missing(name));
            }
            continue;
        };
        let first = match cursor {
            Some(cursor) if cursor.topic_name.0 == name => cursor.partition_index as usize,
            _ => 0,
        };
        let end = image.partitions.len().min(first.saturating_add(left));
        let topic = existing(view, image, first, end);
        left -= topic.partitions.len();
        response.topics.push(topic);
        if end < image.partitions.len() {
            response.next_cursor = Some(cursor_at(name, end as i32));
            break;
        }
    }
    response
}

fn cursor_at(topic: StrBytes, partition: i32) -> Cursor {
    let mut cursor = Cursor::default();
    cursor.topic_name = TopicName(topic);
    cursor.partition_index = partition;
    cursor
}

fn existing(
    view: ClusterView<'_>,
    image: &TopicImage,
    first: usize,
    end: usize,
) -> DescribeTopicPartitionsResponseTopic {
    let mut topic = DescribeTopicPartitionsResponseTopic::default();
    topic.name = Some(TopicName(StrBytes::from_string(image.name.to_string())));
    topic.topic_id = image.id;
    topic.is_internal = is_internal(&image.name);
    topic.partitions = (first..end)
        .filter_map(|index| image.partitions.get_key_value(&(index as i32)))
        .map(|(index, registration)| partition(view, *index, registration))
        .collect();
    topic
}

fn missing(name: StrBytes) -> DescribeTopicPartitionsResponseTopic {
    let error = match topic_name::validate(&name) {
        Ok(()) => ErrorCode::UnknownTopicOrPartition,
        Err(_) => ErrorCode::InvalidTopicException,
    };
    let mut topic = DescribeTopicPartitionsResponseTopic::default();
    topic.error_code = error.code();
    topic.is_internal = is_internal(&name);
    topic.name = Some(TopicName(name));
    topic
}

fn partition(
    view: ClusterView<'_>,
    index: i32,
    registration: &PartitionRegistration,
) -> DescribeTopicPartitionsResponsePartition {
    let mut partition = DescribeTopicPartitionsResponsePartition::default();
    partition.partition_index = index;
    // A leader that lacks the client's listener is shown as no leader.
    partition.leader_id = BrokerId(
        view.node(registration.leader)
            .map_or(NO_LEADER, |node| node.broker.id),
    );
    partition.leader_epoch = registration.leader_epoch;
    partition.replica_nodes = broker_ids(&registration.replicas);
    partition.isr_nodes = broker_ids(&registration.isr);
    partition.offline_replicas = view.offline_replicas(registration);
    partition.eligible_leader_replicas = Some(broker_ids(&registration.elr));
    partition.last_known_elr = Some(broker_ids(&registration.last_known_elr));
    partition
}

impl ErrorResponse<DescribeTopicPartitionsRequest> for DescribeTopicPartitionsResponse {
    fn error_response(
        _: &RequestContext,
        request: &DescribeTopicPartitionsRequest,
        error: &ApiError,
    ) -> Self {
        let mut response = Self::default();
        response.topics = request
            .topics
            .iter()
            .map(|asked| {
                let mut topic = DescribeTopicPartitionsResponseTopic::default();
                topic.error_code = error.code.code();
                topic.name = Some(asked.name.clone());
                topic
            })
            .collect();
        response
    }
}

#[cfg(test)]
#[path = "describe_topic_partitions_test.rs"]
mod describe_topic_partitions_test;
