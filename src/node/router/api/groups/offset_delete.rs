//! OffsetDelete (key 47), version 0: deletes a group's offsets of topics that it does not consume (KIP-496).
//!
//! Partitions that are denied or do not exist are answered here, and the coordinator gets the others.

use indexmap::IndexMap;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kavka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kavka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    mut request: OffsetDeleteRequest,
) -> Result<Reply<OffsetDeleteResponse>, ApiError> {
    context.authorize(AclOperation::Delete, ResourceType::Group, &request.group_id)?;
    let image = context.broker.metadata.image();
    let mut refused = RefusedPartitions::default();
    let mut valid = Vec::with_capacity(request.topics.len());
    for topic in std::mem::take(&mut request.topics) {
        if !context.is_authorized(AclOperation::Read, ResourceType::Topic, &topic.name) {
            refused.add(&topic.name, topic.partitions, ErrorCode::TopicAuthorizationFailed);
        } else if let Some(topic) = take_valid(&image, topic, &mut refused) {
            valid.push(topic);
        }
    }
    request.topics = valid;
    // The coordinator is asked even if no topic is left, because an error of the group takes precedence.
    let deleted = context.broker.group_coordinator.delete_offsets(request).await;
    let response = match deleted {
        Ok(deleted) => OffsetDeleteResponse::default().with_topics(refused.merged_with(deleted.topics)),
        Err(error) => OffsetDeleteResponse::default().with_error_code(error.code()),
    };
    Ok(Reply::Value(response))
}

/// The errors of the partitions that are denied or do not exist, by topic in the order of the request.
#[derive(Default)]
struct RefusedPartitions {
    topics: IndexMap<TopicName, Vec<OffsetDeleteResponsePartition>>,
}

impl RefusedPartitions {
    /// A refused topic appears in the response even if the request lists no partition for it.
    fn add(&mut self, topic: &TopicName, partitions: Vec<OffsetDeleteRequestPartition>, error: ErrorCode) {
        let partitions = partitions.into_iter().map(|partition| {
            OffsetDeleteResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error.code())
        });
        self.topics.entry(topic.clone()).or_default().extend(partitions);
    }

    /// Adds the coordinator's results. As in Kafka, they are passed on unchanged if nothing was refused. A
    /// topic that the request names twice is then not merged.
    fn merged_with(self, deleted: Vec<OffsetDeleteResponseTopic>) -> Vec<OffsetDeleteResponseTopic> {
        if self.topics.is_empty() {
            return deleted;
        }
        let mut topics = self.topics;
        for topic in deleted {
            topics.entry(topic.name).or_default().extend(topic.partitions);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetDeleteResponseTopic::default()
                .with_name(name)
                .with_partitions(partitions)
        });
        topics.collect()
    }
}

/// Returns the topic with the partitions that exist, and adds the others to `refused`.
fn take_valid(
    image: &MetadataImage,
    mut topic: OffsetDeleteRequestTopic,
    refused: &mut RefusedPartitions,
) -> Option<OffsetDeleteRequestTopic> {
    let Some(known) = image.topics.by_name(&topic.name) else {
        refused.add(&topic.name, topic.partitions, ErrorCode::UnknownTopicOrPartition);
        return None;
    };
    let (valid, invalid): (Vec<_>, Vec<_>) = std::mem::take(&mut topic.partitions)
        .into_iter()
        .partition(|partition| known.partitions.contains_key(&partition.partition_index));
    if !invalid.is_empty() {
        refused.add(&topic.name, invalid, ErrorCode::UnknownTopicOrPartition);
    }
    topic.partitions = valid;
    (!topic.partitions.is_empty()).then_some(topic)
}

impl ErrorResponse<OffsetDeleteRequest> for OffsetDeleteResponse {
    fn error_response(_context: &RequestContext, _request: &OffsetDeleteRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
