//! SaslAuthenticate (key 36), versions 0-2: a client sends a SASL token.
//!
//! - 1: session lifetime (KIP-368).
//! - 2: flexible.
//!
//! `network/login` serves the requests of a login. One that comes here is out of turn, or its listener has no
//! SASL. A client reports ILLEGAL_SASL_STATE, whereas it would retry a closed connection for ever.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use kavka_protocol::{ApiError, ErrorCode};

pub async fn handle(
    _: &RequestContext,
    _: SaslAuthenticateRequest,
) -> Result<Reply<SaslAuthenticateResponse>, ApiError> {
    Err(ApiError::new(
        ErrorCode::IllegalSaslState,
        "SaslAuthenticate request received after successful authentication",
    ))
}

impl ErrorResponse<SaslAuthenticateRequest> for SaslAuthenticateResponse {
    fn error_response(_: &RequestContext, _: &SaslAuthenticateRequest, error: &ApiError) -> Self {
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(error.message.clone().map(Into::into))
    }
}
