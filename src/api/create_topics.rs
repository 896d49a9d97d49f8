//! CreateTopics (key 19), versions 2-7: the active controller creates topics.
//!
//! Version 4 lets -1 ask for the defaults (KIP-464), 5 returns the configs (KIP-525), and 7 the topic ids.

use super::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::protocol::StrBytes;
use crate::protocol::messages::create_topics_response::CreatableTopicResult;
use crate::protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};

pub async fn handle(
    context: &RequestContext,
    request: CreateTopicsRequest,
) -> Result<Reply<CreateTopicsResponse>, ApiError> {
    let asker = context.for_controller(request.timeout_ms);
    let response = context.controller()?.create_topics(&asker, request).await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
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
