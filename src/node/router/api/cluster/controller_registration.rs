//! ControllerRegistration (key 70), version 0: a controller announces its endpoints and features (KIP-919).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{ControllerRegistrationRequest, ControllerRegistrationResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: ControllerRegistrationRequest,
) -> Result<Reply<ControllerRegistrationResponse>, ApiError> {
    // A denial gets the standard message of its error code, not the one that names the missing permission.
    context
        .authorize_cluster(AclOperation::ClusterAction)
        .map_err(|error| ApiError::new(error.code, error.code.message()))?;
    let asker = context.for_controller(context.broker.config.controller_quorum_request_timeout_ms);
    let response = context.controller()?.register_controller(&asker, request).await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<ControllerRegistrationRequest> for ControllerRegistrationResponse {
    fn error_response(_: &RequestContext, _: &ControllerRegistrationRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = error.message.clone().map(kavka_protocol::StrBytes::from_string);
        response
    }
}
