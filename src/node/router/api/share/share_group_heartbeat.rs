//! ShareGroupHeartbeat (key 76), version 1: a member joins, stays in or leaves a share group (KIP-932).
//!
//! Unlike in Kafka, the first response to a new group usually has its partitions already, and a member that
//! waits for partitions is given a short heartbeat interval.

use super::check_share_version;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::{AclOperation, ResourceType};

/// The length of a UUID with its hyphens.
const MEMBER_ID_LENGTH_MAX: usize = 36;

pub async fn handle(
    context: &RequestContext,
    request: ShareGroupHeartbeatRequest,
) -> Result<Reply<ShareGroupHeartbeatResponse>, ApiError> {
    check_share_version(context)?;
    context.authorize_use_of_group(&request.group_id)?;
    if !(1..=MEMBER_ID_LENGTH_MAX).contains(&request.member_id.encode_utf16().count()) {
        return Err(ErrorCode::InvalidRequest.into());
    }
    for topic in request.subscribed_topic_names.iter().flatten() {
        context.authorize(AclOperation::Describe, ResourceType::Topic, topic)?;
    }
    let client_id = StrBytes::from_string(context.client_id_or_empty().to_owned());
    let client_host = StrBytes::from_string(context.client_host());
    let (coordinator, persister) = (&context.broker.group_coordinator, &context.broker.share_persister);
    let response = coordinator.share_group_heartbeat(persister, client_id, client_host, request);
    Ok(Reply::Value(response.await?))
}

impl ErrorResponse<ShareGroupHeartbeatRequest> for ShareGroupHeartbeatResponse {
    fn error_response(
        _context: &RequestContext,
        _request: &ShareGroupHeartbeatRequest,
        error: &ApiError,
    ) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message.clone().map(StrBytes::from_string))
            .with_member_id(None)
    }
}
