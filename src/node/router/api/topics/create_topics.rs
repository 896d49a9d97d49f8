//! CreateTopics (key 19), versions 2-7: the active controller creates topics.
//!
//! Version 4 lets -1 ask for the defaults (KIP-464), 5 returns the configs (KIP-525), and 7 the topic ids.

use crate::pipeline::repeats::duplicates;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::create_topics_response::CreatableTopicResult;
use kavka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_raft::metadata_topic_name;
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    mut request: CreateTopicsRequest,
) -> Result<Reply<CreateTopicsResponse>, ApiError> {
    let denied = take_denied(context, &mut request);
    let asker = context.for_controller(request.timeout_ms);
    let mut response = context.controller()?.create_topics(&asker, request).await?;
    // If this node is a broker too, a client can then use the new topics on it without a retry.
    context.broker.wait_until_logs_match().await;
    hide_configs(context, &mut response);
    response.topics.extend(denied);
    Ok(Reply::Value(response))
}

/// Removes the topics that the client may not create from the request, and returns their results.
fn take_denied(context: &RequestContext, request: &mut CreateTopicsRequest) -> Vec<CreatableTopicResult> {
    if context.has_cluster_permission(AclOperation::Create) {
        return Vec::new();
    }
    // Invalid topics stay in the request, because the controller's error for them takes precedence.
    let mut invalid = duplicates(request.topics.iter().map(|topic| topic.name.clone()));
    invalid.insert(metadata_topic_name());
    let denied = request.topics.extract_if(.., |topic| {
        !invalid.contains(&topic.name)
            && !context.is_authorized(AclOperation::Create, ResourceType::Topic, &topic.name)
    });
    denied
        .map(|topic| {
            CreatableTopicResult::default()
                .with_name(topic.name)
                .with_error_code(ErrorCode::TopicAuthorizationFailed.code())
                .with_error_message(Some("Authorization failed.".into()))
        })
        .collect()
}

/// The right to create a topic does not include the right to see its configs.
fn hide_configs(context: &RequestContext, response: &mut CreateTopicsResponse) {
    for topic in response.topics.iter_mut().filter(|topic| topic.error_code == 0) {
        if !context.is_authorized_quietly(AclOperation::DescribeConfigs, ResourceType::Topic, &topic.name) {
            topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
            topic.configs = Some(Vec::new());
            (topic.num_partitions, topic.replication_factor) = (-1, -1);
        }
    }
}

impl ErrorResponse<CreateTopicsRequest> for CreateTopicsResponse {
    fn error_response(_: &RequestContext, request: &CreateTopicsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.topics = request
            .topics
            .iter()
            .map(|asked| {
                let mut topic = CreatableTopicResult::default();
                topic.name = asked.name.clone();
                topic.error_code = error.code.code();
                topic.error_message = error.message.clone().map(StrBytes::from_string);
                topic
            })
            .collect();
        response
    }
}
