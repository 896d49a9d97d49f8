//! CreateDelegationToken (key 38), versions 1-3: a client gets a token with which others act for it (KIP-48).
//!
//! - 2: flexible.
//! - 3: the owner may be another user (KIP-373).

use aws_lc_rs::rand::{SystemRandom, generate};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::token_requests;
use crate::pipeline::forwarding;
use crate::{ApiError, ErrorResponse, ListenerScope, Principal, Reply, RequestContext};
use kavka_controller::security::delegation_tokens::TokenCreation;
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use kavka_security::acl::{AclOperation, ResourceType};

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
        return Ok(Reply::Value(
            forwarding::forward(context, &request, context.api_version).await?,
        ));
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
    context.broker.wait_until_published().await;
    let response = response_with_principals(context, &request)
        .with_issue_timestamp_ms(token.issue_timestamp)
        .with_expiry_timestamp_ms(token.expiration_timestamp)
        .with_max_timestamp_ms(token.max_timestamp)
        .with_token_id(token_id.into())
        .with_hmac(hmac);
    Ok(Reply::Value(response))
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
