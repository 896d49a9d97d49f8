//! ConsumerGroupHeartbeat (key 68), versions 0-1: a member joins, stays in or leaves a consumer group
//! (KIP-848).
//!
//! In version 1 a client can subscribe by pattern and generates its own member id (KIP-1082). The request
//! needs `group.version` 1.

use std::time::Duration;

use crate::context::ClientInformation;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

/// librdkafka (seen in 2.15.1) leaves its group for good if `unsubscribe()` and `subscribe()` are called
/// while it is revoking partitions. Apache Kafka hides that fault: its coordinator lingers before an append,
/// so a quick series of such calls is over before the response that starts the revocation arrives. To hide it
/// too, kavka delays each response that carries an assignment to librdkafka by this long.
const LIBRDKAFKA_ASSIGNMENT_DELAY: Duration = Duration::from_millis(5);

pub async fn handle(
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<Reply<ConsumerGroupHeartbeatResponse>, ApiError> {
    let coordinator = &context.broker.group_coordinator;
    if !coordinator.serves_consumer_protocol() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    context.authorize_use_of_group(&request.group_id)?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        context.authorize(AclOperation::Describe, ResourceType::Topic, topic)?;
    }
    let client_id = StrBytes::from_string(context.client_id_or_empty().to_owned());
    let client_host = StrBytes::from_string(context.client_host());
    let needs_member_id = context.api_version >= 1;
    let response = coordinator
        .consumer_group_heartbeat(
            client_id,
            client_host,
            context.requester(),
            needs_member_id,
            request,
        )
        .await;
    let client = context.connection.client_information.get();
    if response.assignment.is_some() && client.is_some_and(ClientInformation::is_librdkafka) {
        tokio::time::sleep(LIBRDKAFKA_ASSIGNMENT_DELAY).await;
    }
    Ok(Reply::Value(response))
}

impl ErrorResponse<ConsumerGroupHeartbeatRequest> for ConsumerGroupHeartbeatResponse {
    fn error_response(
        _context: &RequestContext,
        _request: &ConsumerGroupHeartbeatRequest,
        error: &ApiError,
    ) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(None)
            .with_member_id(None)
    }
}

#[cfg(test)]
#[path = "consumer_group_heartbeat_test.rs"]
mod consumer_group_heartbeat_test;
