//! Creates, renews, expires and describes delegation tokens.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::{Cluster, ClusterResult, Route, check};
use kavka_concepts::DelegationToken;
use kavka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kavka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kavka_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use kavka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use kavka_security::Principal;

const ANY_VERSION: i16 = i16::MAX;
/// How long `settle_token` waits. A broker of Apache Kafka that has just started takes seconds to derive the
/// credentials of its first tokens.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// It has no `Debug`, because the HMAC is a password.
#[derive(Clone)]
pub struct IssuedToken {
    pub id: String,
    pub hmac: Bytes,
    pub terms: DelegationToken,
}

impl IssuedToken {
    fn of(token: &DescribedDelegationToken) -> Self {
        let renewers = token
            .renewers
            .iter()
            .map(|renewer| principal(&renewer.principal_type, &renewer.principal_name));
        Self {
            id: token.token_id.to_string(),
            hmac: token.hmac.clone(),
            terms: DelegationToken {
                owner: principal(&token.principal_type, &token.principal_name),
                requester: principal(
                    &token.token_requester_principal_type,
                    &token.token_requester_principal_name,
                ),
                renewers: renewers.collect(),
                issue_timestamp: token.issue_timestamp,
                max_timestamp: token.max_timestamp,
                expiration_timestamp: token.expiry_timestamp,
            },
        }
    }
}

fn principal(principal_type: &str, name: &str) -> Arc<str> {
    format!("{principal_type}:{name}").into()
}

impl Cluster {
    /// Without `owner`, the token belongs to the caller. A lifetime of -1 stands for the cluster's longest.
    pub async fn create_token(
        &self,
        owner: Option<&Principal>,
        renewers: &[Principal],
        max_lifetime_ms: i64,
    ) -> ClusterResult<IssuedToken> {
        let encode = |renewer: &Principal| {
            CreatableRenewers::default()
                .with_principal_type(renewer.principal_type.clone())
                .with_principal_name(renewer.name.clone())
        };
        let request = |_| {
            let mut request = CreateDelegationTokenRequest::default()
                .with_renewers(renewers.iter().map(encode).collect())
                .with_max_lifetime_ms(max_lifetime_ms);
            if let Some(owner) = owner {
                request.owner_principal_type = Some(owner.principal_type.clone());
                request.owner_principal_name = Some(owner.name.clone());
            }
            request
        };
        let read = |response: CreateDelegationTokenResponse| {
            check(response.error_code, None)?;
            let terms = DelegationToken {
                owner: principal(&response.principal_type, &response.principal_name),
                requester: principal(
                    &response.token_requester_principal_type,
                    &response.token_requester_principal_name,
                ),
                renewers: renewers
                    .iter()
                    .map(|renewer| renewer.to_string().into())
                    .collect(),
                issue_timestamp: response.issue_timestamp_ms,
                max_timestamp: response.max_timestamp_ms,
                expiration_timestamp: response.expiry_timestamp_ms,
            };
            Ok(IssuedToken {
                id: response.token_id.to_string(),
                hmac: response.hmac,
                terms,
            })
        };
        self.call(Route::Any, request, read).await
    }

    /// Returns the new time of expiry. A period of -1 stands for the cluster's default.
    pub async fn renew_token(&self, hmac: &Bytes, period_ms: i64) -> ClusterResult<i64> {
        let request = |_| {
            RenewDelegationTokenRequest::default()
                .with_hmac(hmac.clone())
                .with_renew_period_ms(period_ms)
        };
        let read = |response: RenewDelegationTokenResponse| {
            check(response.error_code, None).map(|()| response.expiry_timestamp_ms)
        };
        self.call(Route::Any, request, read).await
    }

    /// Returns the new time of expiry. A negative period ends the token at once.
    pub async fn expire_token(&self, hmac: &Bytes, period_ms: i64) -> ClusterResult<i64> {
        let request = |_| {
            ExpireDelegationTokenRequest::default()
                .with_hmac(hmac.clone())
                .with_expiry_time_period_ms(period_ms)
        };
        let read = |response: ExpireDelegationTokenResponse| {
            check(response.error_code, None).map(|()| response.expiry_timestamp_ms)
        };
        self.call(Route::Any, request, read).await
    }

    /// The tokens that the caller may see, in the order of the response. With `owners`, only those that one
    /// of them owns, has requested or may renew.
    pub async fn describe_tokens(&self, owners: Option<&[Principal]>) -> ClusterResult<Vec<IssuedToken>> {
        let encode = |owner: &Principal| {
            DescribeDelegationTokenOwner::default()
                .with_principal_type(owner.principal_type.clone())
                .with_principal_name(owner.name.clone())
        };
        let request = |_| {
            DescribeDelegationTokenRequest::default()
                .with_owners(owners.map(|owners| owners.iter().map(encode).collect()))
        };
        let read = |response: DescribeDelegationTokenResponse| {
            check(response.error_code, None)?;
            Ok(response.tokens.iter().map(IssuedToken::of).collect())
        };
        self.call(Route::Any, request, read).await
    }

    /// Returns when each broker shows the token with this expiry (for `None`, not at all), or after a short
    /// time. [`Self::settle`], which waits until the brokers have the new metadata, is not enough: Apache
    /// Kafka derives a token's credentials only after it has announced that metadata.
    pub async fn settle_token(&self, hmac: &Bytes, expiry_ms: Option<i64>) {
        let wait_for = |id: i32| async move {
            let request = |_| DescribeDelegationTokenRequest::default().with_owners(None);
            while let Ok(response) = self.send_once(ANY_VERSION, Route::Node(id), request).await {
                let shown = response.tokens.iter().find(|token| token.hmac == *hmac);
                let is_settled = shown.map(|token| token.expiry_timestamp) == expiry_ms;
                if is_settled || response.error_code != 0 {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let wait_for_all = async {
            // The change was made, so the caller is not told if the wait fails.
            let nodes = self.nodes().await.unwrap_or_default();
            join_all(nodes.iter().map(|node| wait_for(node.id))).await
        };
        let _ = tokio::time::timeout(SETTLE_TIMEOUT, wait_for_all).await;
    }
}
