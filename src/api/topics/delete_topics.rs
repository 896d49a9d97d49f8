//! DeleteTopics (key 20), versions 1-6: the active controller deletes topics.
//!
//! Version 3 adds TOPIC_DELETION_DISABLED, 5 adds error messages, and 6 names topics by id, too (KIP-516).

use crate::api::pipeline::repeats::duplicates;
use crate::api::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::metadata::MetadataImage;
use crate::protocol::messages::delete_topics_request::DeleteTopicState;
use crate::protocol::messages::delete_topics_response::DeletableTopicResult;
use crate::protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use crate::protocol::{ErrorCode, StrBytes};
use crate::security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    mut request: DeleteTopicsRequest,
) -> Result<Reply<DeleteTopicsResponse>, ApiError> {
    let denied = take_denied(context, &mut request).await;
    let asker = context.for_controller(request.timeout_ms);
    let mut response = context.controller()?.delete_topics(&asker, request).await?;
    // The response waits briefly until this node has applied the deletion and removed its logs.
    context.broker.wait_until_logs_match().await;
    response.responses.extend(denied);
    Ok(Reply::Value(response))
}

/// Removes the topics that the client may not delete from the request, and returns their results.
async fn take_denied(
    context: &RequestContext,
    request: &mut DeleteTopicsRequest,
) -> Vec<DeletableTopicResult> {
    let mut denied = Vec::new();
    if context.has_cluster_permission(AclOperation::Delete) {
        return denied;
    }
    // The image must know the id of every topic that the client can have heard of.
    context.broker.wait_until_logs_match().await;
    let image = context.broker.metadata.image();
    let named = request
        .topic_names
        .drain(..)
        .map(|name| DeleteTopicState::default().with_name(Some(name)));
    request.topics.extend(named);
    let key = |topic: &DeleteTopicState| (topic.name.clone(), topic.topic_id);
    // Repeated topics stay in the request, because the controller's error for them takes precedence.
    let repeated = duplicates(request.topics.iter().map(key));
    request.topics.retain(|topic| {
        let Some((name, error)) = denial(context, &image, topic).filter(|_| !repeated.contains(&key(topic)))
        else {
            return true;
        };
        denied.push(
            DeletableTopicResult::default()
                .with_name(name)
                .with_topic_id(topic.topic_id)
                .with_error_code(error.code())
                .with_error_message(Some(error.message().into())),
        );
        false
    });
    denied
}

/// Returns the error, with the name of the topic if the client may know it.
fn denial(
    context: &RequestContext,
    image: &MetadataImage,
    topic: &DeleteTopicState,
) -> Option<(Option<TopicName>, ErrorCode)> {
    let may = |operation, name: &str| context.is_authorized(operation, ResourceType::Topic, name);
    match (&topic.name, topic.topic_id.is_nil()) {
        (Some(name), true) => {
            let error = match (may(AclOperation::Describe, name), may(AclOperation::Delete, name)) {
                (true, true) => return None,
                (true, false) if image.topics.by_name(name).is_none() => ErrorCode::UnknownTopicOrPartition,
                _ => ErrorCode::TopicAuthorizationFailed,
            };
            Some((Some(name.clone()), error))
        }
        (None, false) => match image.topics.name_of(topic.topic_id) {
            Some(name) if may(AclOperation::Delete, &name) => None,
            Some(name) => {
                let shown = may(AclOperation::Describe, &name).then(|| TopicName(name.to_string().into()));
                Some((shown, ErrorCode::TopicAuthorizationFailed))
            }
            None => Some((None, ErrorCode::UnknownTopicId)),
        },
        // The controller refuses an entry with both a name and an id, or with neither.
        _ => None,
    }
}

impl ErrorResponse<DeleteTopicsRequest> for DeleteTopicsResponse {
    fn error_response(context: &RequestContext, request: &DeleteTopicsRequest, error: &ApiError) -> Self {
        let mut result = DeletableTopicResult::default();
        result.error_code = error.code.code();
        if context.api_version >= 5 {
            result.error_message = error.message.clone().map(StrBytes::from_string);
        }
        let mut response = Self::default();
        if context.api_version >= 6 {
            for topic in &request.topics {
                result.name = topic.name.clone();
                result.topic_id = topic.topic_id;
                response.responses.push(result.clone());
            }
        } else {
            for name in &request.topic_names {
                result.name = Some(name.clone());
                response.responses.push(result.clone());
            }
        }
        response
    }
}
