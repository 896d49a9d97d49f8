//! AlterShareGroupOffsets (key 91), version 0: sets the start offsets of an empty share group, and forgets
//! what it has delivered (KIP-932). It creates the group if there is none.

use std::collections::BTreeMap;

use indexmap::IndexMap;
use uuid::Uuid;

use super::{check_share_version, error_fields};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::share::StateAnswer;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use kavka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kavka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

/// A topic of the request, with its error if it is refused as a whole.
type CheckedTopic<'a> = (&'a AlterShareGroupOffsetsRequestTopic, Option<ErrorCode>);

pub async fn handle(
    context: &RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Reply<AlterShareGroupOffsetsResponse>, ApiError> {
    check_share_version(context)?;
    context.authorize(AclOperation::Read, ResourceType::Group, &request.group_id)?;
    let image = context.broker.metadata.image();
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
    // If a log was cut back to offset 40, `share/rewind.rs` moves a stored start of 100 back to 40. It must
    // not do that if an administrator has just chosen the 100. The only broker of a cluster rules that out
    // until it has noted a reset, so the note must come before the reset.
    context.broker.share_partitions.note_reset();
    let (coordinator, persister) = (&context.broker.group_coordinator, &context.broker.share_persister);
    let altered =
        coordinator.alter_share_group_offsets(persister, &request.group_id, start_offsets.collect());
    let results = altered.await?;
    // Kafka answers the topics that it refuses first.
    let topics = refused.into_iter().chain(accepted);
    Ok(Reply::Value(response(&image, topics, &results)))
}

/// `results` has an entry for each partition of an accepted topic, unless that partition does not exist.
fn response<'a>(
    image: &MetadataImage,
    checked: impl Iterator<Item = CheckedTopic<'a>>,
    results: &BTreeMap<(Uuid, i32), Result<StateAnswer, ApiError>>,
) -> AlterShareGroupOffsetsResponse {
    let failed = |code: ErrorCode| error_fields::<()>(&Err(code.into()));
    let mut topics = IndexMap::new();
    for (topic, refusal) in checked {
        let topic_id = image.topics.id_of(&topic.topic_name).unwrap_or_default();
        for asked in &topic.partitions {
            let result = results.get(&(topic_id, asked.partition_index));
            let (error_code, message) = match (refusal, result) {
                (Some(code), _) => failed(code),
                (None, Some(result)) => error_fields(result),
                (None, None) => failed(ErrorCode::UnknownTopicOrPartition),
            };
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
    AlterShareGroupOffsetsResponse::default().with_responses(topics.into_values().collect())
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
