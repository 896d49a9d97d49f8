//! DeleteTopics (key 20), versions 1-6: the active controller deletes topics.
//!
//! Version 3 adds TOPIC_DELETION_DISABLED, 5 adds error messages, and 6 names topics by id, too (KIP-516).

use crate::pipeline::repeats::duplicates;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::delete_topics_request::DeleteTopicState;
use kavka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kavka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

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
    // The client may name a topic that has just been created, so this node's metadata must catch up first.
    context.broker.wait_until_logs_match().await;
    let image = context.broker.metadata.image();
    // Versions before 6 send only names. They are moved to `topics`, so that there is one list to check.
    let named = request
        .topic_names
        .drain(..)
        .map(|name| DeleteTopicState::default().with_name(Some(name)));
    request.topics.extend(named);
    let key = |topic: &DeleteTopicState| (topic.name.clone(), topic.topic_id);
    // Repeated topics stay in the request, because the controller's error for them takes precedence.
    let repeated = duplicates(request.topics.iter().map(key));
    request.topics.retain(|topic| {
        let Some(DeletionDenial { name, error }) = denial(context, &image, topic) else {
            return true;
        };
        if repeated.contains(&key(topic)) {
            return true;
        }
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

struct DeletionDenial {
    /// The topic's name, if the client may know it.
    name: Option<TopicName>,
    error: ErrorCode,
}

/// Returns `None` if the topic may be passed on to the controller.
fn denial(
    context: &RequestContext,
    image: &MetadataImage,
    topic: &DeleteTopicState,
) -> Option<DeletionDenial> {
    let deny = |name, error| Some(DeletionDenial { name, error });
    let may = |operation, name: &str| context.is_authorized(operation, ResourceType::Topic, name);
    let has_id = !topic.topic_id.is_nil();
    match &topic.name {
        Some(name) if !has_id => {
            let may_describe = may(AclOperation::Describe, name);
            let may_delete = may(AclOperation::Delete, name);
            if may_describe && may_delete {
                return None;
            }
            // Only a client that may describe the topic learns that it does not exist.
            let error = if may_describe && image.topics.by_name(name).is_none() {
                ErrorCode::UnknownTopicOrPartition
            } else {
                ErrorCode::TopicAuthorizationFailed
            };
            deny(Some(name.clone()), error)
        }
        None if has_id => match image.topics.name_of(topic.topic_id) {
            Some(name) if may(AclOperation::Delete, &name) => None,
            Some(name) => {
                let shown = may(AclOperation::Describe, &name).then(|| TopicName(name.to_string().into()));
                deny(shown, ErrorCode::TopicAuthorizationFailed)
            }
            None => deny(None, ErrorCode::UnknownTopicId),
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
