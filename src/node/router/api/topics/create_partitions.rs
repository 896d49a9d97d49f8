//! CreatePartitions (key 37), versions 0-3: the active controller adds partitions to topics.

use crate::pipeline::repeats::duplicates;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kavka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    mut request: CreatePartitionsRequest,
) -> Result<Reply<CreatePartitionsResponse>, ApiError> {
    let denied = take_denied(context, &mut request);
    let asker = context.for_controller(request.timeout_ms);
    let mut response = context.controller()?.create_partitions(&asker, request).await?;
    // The response waits until this node has the new metadata, and has created its own new logs.
    context.broker.wait_until_logs_match().await;
    response.results.splice(..0, denied);
    Ok(Reply::Value(response))
}

/// Removes the topics that the client may not alter from the request, and returns their results.
fn take_denied(
    context: &RequestContext,
    request: &mut CreatePartitionsRequest,
) -> Vec<CreatePartitionsTopicResult> {
    // Repeated topics stay in the request, because the controller's error for them takes precedence.
    let invalid = duplicates(request.topics.iter().map(|topic| topic.name.clone()));
    let denied = request.topics.extract_if(.., |topic| {
        !invalid.contains(&topic.name)
            && !context.is_authorized(AclOperation::Alter, ResourceType::Topic, &topic.name)
    });
    denied
        .map(|topic| {
            CreatePartitionsTopicResult::default()
                .with_name(topic.name)
                .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
                .with_error_message(None)
        })
        .collect()
}

impl ErrorResponse<CreatePartitionsRequest> for CreatePartitionsResponse {
    fn error_response(_: &RequestContext, request: &CreatePartitionsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.results = request
            .topics
            .iter()
            .map(|asked| {
                let mut result = CreatePartitionsTopicResult::default();
                result.name = asked.name.clone();
                result.error_code = error.code.code();
                result.error_message = error.message.clone().map(StrBytes::from_string);
                result
            })
            .collect();
        response
    }
}
