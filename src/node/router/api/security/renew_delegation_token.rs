//! RenewDelegationToken (key 39), versions 1-2: the owner or a renewer extends a token (KIP-48).
//!
//! - 2: flexible.

use super::token_requests;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

pub async fn handle(
    context: &RequestContext,
    request: RenewDelegationTokenRequest,
) -> Result<Reply<RenewDelegationTokenResponse>, ApiError> {
    // The first closure runs on the active controller and decides the new expiry time. The second one builds
    // the response from that time.
    token_requests::change_expiry(
        context,
        request,
        |state, request, caller, now_ms| {
            state.renew_delegation_token(caller, &request.hmac, request.renew_period_ms, now_ms)
        },
        |expiry_ms| RenewDelegationTokenResponse::default().with_expiry_timestamp_ms(expiry_ms),
    )
    .await
}

impl ErrorResponse<RenewDelegationTokenRequest> for RenewDelegationTokenResponse {
    fn error_response(_: &RequestContext, _: &RenewDelegationTokenRequest, error: &ApiError) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_expiry_timestamp_ms(token_requests::error_timestamp(error))
    }
}
