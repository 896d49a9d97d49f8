//! ExpireDelegationToken (key 40), versions 1-2: the owner or a renewer ends a token (KIP-48).
//!
//! - 2: flexible.

use super::token_requests;
use crate::api::pipeline::forwarding;
use crate::api::{ApiError, ErrorResponse, ListenerScope, Reply, RequestContext};
use crate::protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

pub async fn handle(
    context: &RequestContext,
    request: ExpireDelegationTokenRequest,
) -> Result<Reply<ExpireDelegationTokenResponse>, ApiError> {
    token_requests::check_allowed(context)?;
    if context.scope() == ListenerScope::Broker {
        return Ok(Reply::Value(
            forwarding::forward(context, &request, context.api_version).await?,
        ));
    }
    let (caller, now_ms) = (context.principal.to_string(), context.now_ms);
    let expiry_ms = context
        .controller()?
        .submit(&context.for_controller(0).without_deadline(), move |state, _| {
            state.expire_delegation_token(&caller, &request.hmac, request.expiry_time_period_ms, now_ms)
        })
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(
        ExpireDelegationTokenResponse::default().with_expiry_timestamp_ms(expiry_ms),
    ))
}

impl ErrorResponse<ExpireDelegationTokenRequest> for ExpireDelegationTokenResponse {
    fn error_response(_: &RequestContext, _: &ExpireDelegationTokenRequest, error: &ApiError) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_expiry_timestamp_ms(token_requests::error_timestamp(error))
    }
}
