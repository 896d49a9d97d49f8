//! Heartbeat (key 12), versions 0-4: a member renews its session and learns of a rebalance.
//!
//! Version 3 adds static members (KIP-345).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

pub async fn handle(
    context: &RequestContext,
    request: HeartbeatRequest,
) -> Result<Reply<HeartbeatResponse>, ApiError> {
    context.authorize_use_of_group(&request.group_id)?;
    context.broker.group_coordinator.heartbeat(request).await?;
    Ok(Reply::Value(HeartbeatResponse::default()))
}

impl ErrorResponse<HeartbeatRequest> for HeartbeatResponse {
    fn error_response(_context: &RequestContext, _request: &HeartbeatRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
