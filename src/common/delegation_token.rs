//! The terms of a delegation token. Its principals have the form `User:name`. Pure.

use std::sync::Arc;

/// The HMAC is not stored, because it follows from the token id and the cluster's secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    pub owner: Arc<str>,
    pub requester: Arc<str>,
    pub renewers: Vec<Arc<str>>,
    pub issue_timestamp: i64,
    pub max_timestamp: i64,
    pub expiration_timestamp: i64,
}

impl DelegationToken {
    pub fn is_owner_or_renewer(&self, principal: &str) -> bool {
        &*self.owner == principal || self.renewers.iter().any(|renewer| &**renewer == principal)
    }

    /// The owner, the requester and the renewers.
    pub fn principals(&self) -> impl Iterator<Item = &str> {
        [&self.owner, &self.requester]
            .into_iter()
            .chain(&self.renewers)
            .map(|principal| &**principal)
    }
}
