//! DescribeDelegationToken (key 41), versions 1-3: lists the tokens that the client may see (KIP-48).
//!
//! - 2: flexible.
//! - 3: the requester of each token (KIP-373).

use std::collections::HashSet;

use super::token_requests;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::DelegationToken;
use kavka_metadata::delegation_tokens::split_principal;
use kavka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kavka_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};
use kavka_security::sasl::TokenSecret;

pub async fn handle(
    context: &RequestContext,
    request: DescribeDelegationTokenRequest,
) -> Result<Reply<DescribeDelegationTokenResponse>, ApiError> {
    // The client must have authenticated, and not by a token.
    token_requests::check_allowed(context)?;
    let secret = TokenSecret::of(&context.broker.config).ok_or(ErrorCode::DelegationTokenAuthDisabled)?;
    let owners: Option<HashSet<String>> = request.owners.map(|owners| {
        owners
            .iter()
            .map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name))
            .collect()
    });
    let (caller, image) = (context.principal.to_string(), context.broker.metadata.image());
    let mut response = DescribeDelegationTokenResponse::default();
    for (token_id, token) in image.delegation_tokens.by_token_id.iter() {
        // A token's `principals` are its owner, its requester and its renewers. The filter may name any.
        let is_wanted = owners
            .as_ref()
            .is_none_or(|owners| token.principals().any(|principal| owners.contains(principal)));
        let is_visible = || {
            token.principals().any(|principal| principal == caller)
                || context.is_authorized(AclOperation::Describe, ResourceType::DelegationToken, token_id)
                || context.is_authorized(AclOperation::DescribeTokens, ResourceType::User, &token.owner)
        };
        if is_wanted && is_visible() {
            response
                .tokens
                .push(describe(token_id, token, context.api_version).with_hmac(secret.hmac(token_id)));
        }
    }
    Ok(Reply::Value(response))
}

fn describe(token_id: &str, token: &DelegationToken, version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|renewer| {
        let (principal_type, name) = split_principal(renewer);
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(principal_type)
            .with_principal_name(name)
    });
    let mut described = DescribedDelegationToken::default()
        .with_token_id(token_id.to_owned().into())
        .with_issue_timestamp(token.issue_timestamp)
        .with_expiry_timestamp(token.expiration_timestamp)
        .with_max_timestamp(token.max_timestamp)
        .with_renewers(renewers.collect());
    (described.principal_type, described.principal_name) = split_principal(&token.owner);
    if version >= 3 {
        (
            described.token_requester_principal_type,
            described.token_requester_principal_name,
        ) = split_principal(&token.requester);
    }
    described
}

impl ErrorResponse<DescribeDelegationTokenRequest> for DescribeDelegationTokenResponse {
    fn error_response(_: &RequestContext, _: &DescribeDelegationTokenRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
