//! ExpireDelegationToken (key 40), versions 1-2: the owner or a renewer ends a token (KIP-48).
//!
//! - 2: flexible.

use super::token_requests;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

pub async fn handle(
    context: &RequestContext,
    request: ExpireDelegationTokenRequest,
) -> Result<Reply<ExpireDelegationTokenResponse>, ApiError> {
    // The first closure runs on the active controller and decides the new expiry time. The second one builds
    // the response from that time.
    token_requests::change_expiry(
        context,
        request,
        |state, request, caller, now_ms| {
            state.expire_delegation_token(caller, &request.hmac, request.expiry_time_period_ms, now_ms)
        },
        |expiry_ms| ExpireDelegationTokenResponse::default().with_expiry_timestamp_ms(expiry_ms),
    )
    .await
}

impl ErrorResponse<ExpireDelegationTokenRequest> for ExpireDelegationTokenResponse {
    fn error_response(_: &RequestContext, _: &ExpireDelegationTokenRequest, error: &ApiError) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_expiry_timestamp_ms(token_requests::error_timestamp(error))
    }
}
