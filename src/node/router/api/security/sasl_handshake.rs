//! SaslHandshake (key 17), versions 0-1: a client chooses its SASL mechanism.
//!
//! - 1: the tokens follow in SaslAuthenticate requests (KIP-152).
//!
//! `network/login` serves the requests of a login. One that comes here is out of turn, or its listener has no
//! SASL. A client reports ILLEGAL_SASL_STATE, whereas it would retry a closed connection for ever.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use kavka_protocol::{ApiError, ErrorCode};

pub async fn handle(
    _: &RequestContext,
    _: SaslHandshakeRequest,
) -> Result<Reply<SaslHandshakeResponse>, ApiError> {
    Err(ErrorCode::IllegalSaslState.into())
}

impl ErrorResponse<SaslHandshakeRequest> for SaslHandshakeResponse {
    fn error_response(_: &RequestContext, _: &SaslHandshakeRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
