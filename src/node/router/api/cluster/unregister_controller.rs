//! UnregisterController (key 94), version 0: removes the registration of a decommissioned controller.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: UnregisterControllerRequest,
) -> Result<Reply<UnregisterControllerResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    let caller = context.for_controller_untimed();
    let response = context
        .controller()?
        .submit(&caller, move |state, _| {
            let outcome = state.unregister_controller(request.controller_id)?;
            Ok(outcome.map(|()| UnregisterControllerResponse::default()))
        })
        .await?;
    // The response waits until this node has applied the change to its own metadata.
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<UnregisterControllerRequest> for UnregisterControllerResponse {
    fn error_response(_: &RequestContext, _: &UnregisterControllerRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = Some(StrBytes::from_string(error.message_or_default().to_owned()));
        response
    }
}
