//! UnregisterBroker (key 64), version 0: removes the registration of a decommissioned broker.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: UnregisterBrokerRequest,
) -> Result<Reply<UnregisterBrokerResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    let caller = context.for_controller_untimed();
    let response = context
        .controller()?
        .submit(&caller, move |state, _| {
            let outcome = state.unregister_broker(request.broker_id.0)?;
            Ok(outcome.map(|()| UnregisterBrokerResponse::default()))
        })
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<UnregisterBrokerRequest> for UnregisterBrokerResponse {
    fn error_response(_: &RequestContext, _: &UnregisterBrokerRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = Some(StrBytes::from_string(error.message_or_default().to_owned()));
        response
    }
}
