//! CreateDelegationToken (key 38), versions 1-3: a client gets a token with which others act for it (KIP-48).
//!
//! - 2: flexible.
//! - 3: the owner may be another user (KIP-373).

use std::time::Duration;

use aws_lc_rs::rand::{SystemRandom, generate};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::token_requests;
use crate::pipeline::forwarding;
use crate::{ErrorResponse, ListenerScope, Reply, RequestContext};
use kavka_controller::security::delegation_tokens::TokenCreation;
use kavka_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::Principal;
use kavka_security::acl::{AclOperation, ResourceType};

const TOKEN_WAIT_MAX: Duration = Duration::from_secs(10);

pub async fn handle(
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> Result<Reply<CreateDelegationTokenResponse>, ApiError> {
    // The client must have authenticated, and not by a token.
    token_requests::check_allowed(context)?;
    let (owner, requester) = (
        owner(context, &request).to_string(),
        context.principal.to_string(),
    );
    if owner != requester && !context.is_authorized(AclOperation::CreateTokens, ResourceType::User, &owner) {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed.into());
    }
    if request
        .renewers
        .iter()
        .any(|renewer| renewer.principal_type.as_str() != "User")
    {
        return Err(ErrorCode::InvalidPrincipalType.into());
    }
    // A broker forwards the request. The controller runs this handler again, and goes on below.
    if context.scope() == ListenerScope::Broker {
        let response = forwarding::forward(context, &request, context.api_version).await?;
        if response.error_code == ErrorCode::None.code() {
            check_still_logged_in(context, &response).await?;
        }
        return Ok(Reply::Value(response));
    }
    let (token_id, now_ms) = (new_token_id()?, context.now_ms);
    let creation = TokenCreation {
        token_id: token_id.clone(),
        owner: owner.into(),
        requester: requester.into(),
        renewers: request
            .renewers
            .iter()
            .map(|renewer| format!("User:{}", renewer.principal_name).into())
            .collect(),
        max_lifetime_ms: request.max_lifetime_ms,
    };
    let (token, hmac) = context
        .controller()?
        .submit(&context.for_controller_untimed(), move |state, _| {
            state.create_delegation_token(creation, now_ms)
        })
        .await?;
    let response = response_with_principals(context, &request)
        .with_issue_timestamp_ms(token.issue_timestamp)
        .with_expiry_timestamp_ms(token.expiration_timestamp)
        .with_max_timestamp_ms(token.max_timestamp)
        .with_token_id(token_id.into())
        .with_hmac(hmac);
    check_still_logged_in(context, &response).await?;
    Ok(Reply::Value(response))
}

/// A token that is made just after its user's deletion does not go with the user, so nobody may learn its
/// HMAC. Once this node has acted on the token, it has also acted on such a deletion.
async fn check_still_logged_in(
    context: &RequestContext,
    token: &CreateDelegationTokenResponse,
) -> Result<(), ErrorCode> {
    let (broker, token_id) = (&context.broker, token.token_id.as_str());
    // A brief token can be swept before this node has seen it. It is of no use to anybody then.
    let life_ms = token.expiry_timestamp_ms.saturating_sub(token.issue_timestamp_ms);
    let wait = Duration::from_millis(life_ms.unsigned_abs()).min(TOKEN_WAIT_MAX);
    let mut published = broker.published_offset.clone();
    let is_known = |_: &i64| {
        broker
            .metadata
            .load()
            .delegation_tokens
            .by_token_id
            .contains_key(token_id)
    };
    let is_known = tokio::time::timeout(wait, published.wait_for(is_known))
        .await
        .is_ok();
    broker.wait_until_published().await;
    match context.tally.as_ref().is_some_and(|tally| tally.is_revoked()) {
        true => Err(ErrorCode::DelegationTokenRequestNotAllowed),
        false if is_known || wait < TOKEN_WAIT_MAX => Ok(()),
        false => Err(ErrorCode::RequestTimedOut),
    }
}

/// An id must never repeat, because the HMAC of a former token would then be valid again.
fn new_token_id() -> Result<String, ErrorCode> {
    loop {
        let random = generate::<[u8; 16]>(&SystemRandom::new()).map_err(|_| ErrorCode::UnknownServerError)?;
        let token_id = URL_SAFE_NO_PAD.encode(random.expose());
        // A command line would take an id that begins with a dash for a flag.
        if !token_id.starts_with('-') {
            return Ok(token_id);
        }
    }
}

fn owner(context: &RequestContext, request: &CreateDelegationTokenRequest) -> Principal {
    match &request.owner_principal_name {
        Some(name) if !name.is_empty() => Principal {
            principal_type: request.owner_principal_type.clone().unwrap_or_default(),
            ..Principal::user(name.clone())
        },
        _ => context.principal.clone(),
    }
}

fn response_with_principals(
    context: &RequestContext,
    request: &CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let owner = owner(context, request);
    let mut response = CreateDelegationTokenResponse::default()
        .with_principal_type(owner.principal_type)
        .with_principal_name(owner.name);
    if context.api_version >= 3 {
        response.token_requester_principal_type = context.principal.principal_type.clone();
        response.token_requester_principal_name = context.principal.name.clone();
    }
    response
}

impl ErrorResponse<CreateDelegationTokenRequest> for CreateDelegationTokenResponse {
    fn error_response(
        context: &RequestContext,
        request: &CreateDelegationTokenRequest,
        error: &ApiError,
    ) -> Self {
        let timestamp = token_requests::error_timestamp(error);
        response_with_principals(context, request)
            .with_error_code(error.code.code())
            .with_issue_timestamp_ms(timestamp)
            .with_expiry_timestamp_ms(timestamp)
            .with_max_timestamp_ms(timestamp)
    }
}
