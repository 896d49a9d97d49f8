//! BrokerRegistration (key 62), versions 0-4: a broker announces itself to the controller (KIP-631).
//!
//! Version 2 adds its log directories (KIP-858), 3 the epoch of its last clean shutdown (KIP-966), and 4
//! features whose lowest level is 0.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: BrokerRegistrationRequest,
) -> Result<Reply<BrokerRegistrationResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let asker = context.for_controller(context.broker.config.controller_quorum_request_timeout_ms);
    let response = context.controller()?.register_broker(&asker, request).await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<BrokerRegistrationRequest> for BrokerRegistrationResponse {
    fn error_response(_: &RequestContext, _: &BrokerRegistrationRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.broker_epoch = -1;
        response
    }
}
