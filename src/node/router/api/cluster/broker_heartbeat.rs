//! BrokerHeartbeat (key 63), versions 0-2: a broker shows that it lives, and asks to be unfenced or to shut
//! down (KIP-631).
//!
//! Version 1 adds offline log directories (KIP-858), and 2 adds cordoned ones (KIP-1066).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: BrokerHeartbeatRequest,
) -> Result<Reply<BrokerHeartbeatResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    // A heartbeat times out if it is still in the controller's queue after half an interval.
    let timeout_ms = context.broker.config.broker_heartbeat_interval_ms / 2;
    let asker = context.for_controller(timeout_ms);
    // The controller leaves a guard in `connection.heartbeats`, whose drop tells it that the connection has
    // closed.
    let response = context
        .controller()?
        .broker_heartbeat(&asker, request, &context.connection.heartbeats)
        .await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<BrokerHeartbeatRequest> for BrokerHeartbeatResponse {
    fn error_response(_: &RequestContext, _: &BrokerHeartbeatRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.is_fenced = true;
        response
    }
}
