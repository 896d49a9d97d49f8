//! What the requests about delegation tokens share.

use crate::pipeline::forwarding;
use crate::{ListenerScope, Reply, RequestContext};
use kavka_config::listeners::SecurityProtocol;
use kavka_controller::state::{ControllerResult, ControllerState};
use kavka_protocol::{ApiError, ErrorCode, Request};
use kavka_security::Principal;

/// Only a client that has authenticated, and not by a token, may deal with tokens.
pub(super) fn check_allowed(context: &RequestContext) -> Result<(), ApiError> {
    let protocols = &context.broker.config.listener_security_protocol_map;
    let has_authenticated_here = match protocols.get(context.listener_name()) {
        Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => true,
        Some(SecurityProtocol::Ssl) => context.principal != Principal::anonymous(),
        Some(SecurityProtocol::Plaintext) | None => false,
    };
    // For a forwarded request, the broker has checked the listener on which the client came.
    let is_authenticated = context.is_forwarded || has_authenticated_here;
    match is_authenticated && !context.principal.is_token_authenticated {
        true => Ok(()),
        false => Err(ErrorCode::DelegationTokenRequestNotAllowed.into()),
    }
}

/// Gets the request, its caller and the time, and returns the new expiry time of the token.
type DecideExpiry<R> = fn(&ControllerState, &R, &str, i64) -> Result<ControllerResult<i64>, ApiError>;

/// Renews or expires a token. A broker checks the client and forwards the request.
pub(super) async fn change_expiry<R: Request + Send + 'static>(
    context: &RequestContext,
    request: R,
    decide: DecideExpiry<R>,
    respond: fn(i64) -> R::Response,
) -> Result<Reply<R::Response>, ApiError> {
    check_allowed(context)?;
    if context.scope() == ListenerScope::Broker {
        let response = forwarding::forward(context, &request, context.api_version).await?;
        return Ok(Reply::Value(response));
    }
    let (caller, now_ms) = (context.principal.to_string(), context.now_ms);
    let expiry_ms = context
        .controller()?
        .submit(&context.for_controller_untimed(), move |state, _| {
            decide(state, &request, &caller, now_ms)
        })
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(respond(expiry_ms)))
}

/// The value for the timestamps of an error response. Kafka sends -1 with the errors that its request handler
/// finds, which are these three, and 0 with those that its controller finds.
pub(super) fn error_timestamp(error: &ApiError) -> i64 {
    match error.code {
        ErrorCode::DelegationTokenRequestNotAllowed
        | ErrorCode::DelegationTokenAuthorizationFailed
        | ErrorCode::InvalidPrincipalType => -1,
        _ => 0,
    }
}
