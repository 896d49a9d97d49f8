//! The rule that all four requests about delegation tokens share.

use crate::api::{ApiError, Principal, RequestContext};
use crate::config::SecurityProtocol;
use crate::protocol::ErrorCode;

/// Only a client that has authenticated, and not by a token, may deal with tokens.
pub(super) fn check_allowed(context: &RequestContext) -> Result<(), ApiError> {
    let is_authenticated = match context
        .broker
        .config
        .listener_security_protocol_map
        .get(context.listener_name())
    {
        // The broker has checked the listener on which the client came.
        _ if context.is_forwarded => true,
        Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => true,
        Some(SecurityProtocol::Ssl) => context.principal != Principal::anonymous(),
        Some(SecurityProtocol::Plaintext) | None => false,
    };
    match is_authenticated && !context.principal.is_token_authenticated {
        true => Ok(()),
        false => Err(ErrorCode::DelegationTokenRequestNotAllowed.into()),
    }
}

/// Kafka's handlers put -1 into the times of a refusal, but its controller leaves them at 0.
pub(super) fn error_timestamp(error: &ApiError) -> i64 {
    match error.code {
        ErrorCode::DelegationTokenRequestNotAllowed
        | ErrorCode::DelegationTokenAuthorizationFailed
        | ErrorCode::InvalidPrincipalType => -1,
        _ => 0,
    }
}
