//! DeleteShareGroupOffsets (key 92), version 0: deletes the state that an empty share group has for some
//! topics (KIP-932).

use uuid::Uuid;

use super::{check_share_version, error_fields};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kavka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Reply<DeleteShareGroupOffsetsResponse>, ApiError> {
    check_share_version(context)?;
    context.authorize(AclOperation::Delete, ResourceType::Group, &request.group_id)?;
    let mut names: Vec<_> = request
        .topics
        .into_iter()
        .map(|topic| topic.topic_name.0)
        .collect();
    let denied = context.take_unauthorized(AclOperation::Read, ResourceType::Topic, &mut names, |name| {
        name.as_str()
    });
    let (coordinator, persister) = (&context.broker.group_coordinator, &context.broker.share_persister);
    let results = coordinator
        .delete_share_group_offsets(persister, &request.group_id, names)
        .await?;
    let denied = denied
        .into_iter()
        .map(|name| (name, Uuid::nil(), Err(ErrorCode::TopicAuthorizationFailed.into())));
    let topics = denied.chain(results).map(|(name, topic_id, result)| {
        let (error_code, message) = error_fields(&result);
        DeleteShareGroupOffsetsResponseTopic::default()
            .with_topic_name(TopicName(name))
            .with_topic_id(topic_id)
            .with_error_code(error_code)
            .with_error_message(message)
    });
    Ok(Reply::Value(
        DeleteShareGroupOffsetsResponse::default().with_responses(topics.collect()),
    ))
}

impl ErrorResponse<DeleteShareGroupOffsetsRequest> for DeleteShareGroupOffsetsResponse {
    fn error_response(
        _context: &RequestContext,
        _request: &DeleteShareGroupOffsetsRequest,
        error: &ApiError,
    ) -> Self {
        let (error_code, message) = error_fields::<()>(&Err(error.clone()));
        Self::default()
            .with_error_code(error_code)
            .with_error_message(message)
    }
}
