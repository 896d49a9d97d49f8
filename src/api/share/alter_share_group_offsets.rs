//! AlterShareGroupOffsets (key 91), version 0: sets the start offsets of an empty share group, and forgets
//! what it has delivered (KIP-932). It creates the group if there is none.

use indexmap::IndexMap;

use super::{check_share_version, error_fields};
use crate::api::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::protocol::ErrorCode;
use crate::protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use crate::protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use crate::security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Reply<AlterShareGroupOffsetsResponse>, ApiError> {
    check_share_version(context)?;
    context.authorize(AclOperation::Read, ResourceType::Group, &request.group_id)?;
    let image = context.broker.metadata.image();
    // Kafka answers the topics that it refuses first.
    let (mut refused, mut accepted) = (Vec::new(), Vec::new());
    for topic in &request.topics {
        if !context.is_authorized(AclOperation::Read, ResourceType::Topic, &topic.topic_name) {
            refused.push((topic, Some(ErrorCode::TopicAuthorizationFailed)));
        } else if image.topics.by_name(&topic.topic_name).is_none() {
            refused.push((topic, Some(ErrorCode::UnknownTopicOrPartition)));
        } else {
            accepted.push((topic, None));
        }
    }
    let start_offsets = accepted.iter().map(|(topic, _)| {
        let partitions = topic
            .partitions
            .iter()
            .map(|asked| (asked.partition_index, asked.start_offset));
        (topic.topic_name.0.clone(), partitions.collect())
    });
    // The only broker of a cluster knows that no group's offsets were reset, until it serves this request.
    // Its share partitions rely on that when they rewind after a loss of records, so they are told first.
    context.broker.share_partitions.note_reset();
    let (coordinator, persister) = (&context.broker.group_coordinator, &context.broker.share_persister);
    let altered =
        coordinator.alter_share_group_offsets(persister, &request.group_id, start_offsets.collect());
    let results = altered.await?;

    let mut topics = IndexMap::new();
    for (topic, refusal) in refused.into_iter().chain(accepted) {
        let topic_id = image.topics.id_of(&topic.topic_name).unwrap_or_default();
        for asked in &topic.partitions {
            let result = results
                .get(&(topic_id, asked.partition_index))
                .filter(|_| refusal.is_none());
            // A partition without a result gets its topic's refusal, or else does not exist.
            let unknown = Err(refusal.unwrap_or(ErrorCode::UnknownTopicOrPartition).into());
            let (error_code, message) = error_fields(result.unwrap_or(&unknown));
            let answered = topics.entry(&topic.topic_name).or_insert_with(|| {
                AlterShareGroupOffsetsResponseTopic::default()
                    .with_topic_name(topic.topic_name.clone())
                    .with_topic_id(topic_id)
            });
            let partition = AlterShareGroupOffsetsResponsePartition::default()
                .with_partition_index(asked.partition_index);
            answered
                .partitions
                .push(partition.with_error_code(error_code).with_error_message(message));
        }
    }
    let response = AlterShareGroupOffsetsResponse::default().with_responses(topics.into_values().collect());
    Ok(Reply::Value(response))
}

impl ErrorResponse<AlterShareGroupOffsetsRequest> for AlterShareGroupOffsetsResponse {
    fn error_response(
        _context: &RequestContext,
        _request: &AlterShareGroupOffsetsRequest,
        error: &ApiError,
    ) -> Self {
        let (error_code, message) = error_fields::<()>(&Err(error.clone()));
        Self::default()
            .with_error_code(error_code)
            .with_error_message(message)
    }
}
