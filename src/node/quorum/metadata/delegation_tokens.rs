//! Delegation tokens. Their principals have the form `User:name`. Pure.

use std::sync::Arc;

use kavka_collections::shared_map::SharedMap;
use kavka_concepts::DelegationToken;
use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::{DelegationTokenRecord, RemoveDelegationTokenRecord};

/// Returns the type and the name.
pub fn split_principal(principal: &str) -> (StrBytes, StrBytes) {
    let (principal_type, name) = principal.split_once(':').unwrap_or(("", principal));
    (principal_type.to_owned().into(), name.to_owned().into())
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct DelegationTokensImage {
    pub by_token_id: SharedMap<Arc<str>, Arc<DelegationToken>>,
}

impl DelegationTokensImage {
    pub(super) fn replay_delegation_token(&mut self, record: &DelegationTokenRecord) {
        let token = DelegationToken {
            owner: Arc::from(record.owner.as_str()),
            requester: Arc::from(record.requester.as_str()),
            renewers: record
                .renewers
                .iter()
                .map(|renewer| Arc::from(renewer.as_str()))
                .collect(),
            issue_timestamp: record.issue_timestamp,
            max_timestamp: record.max_timestamp,
            expiration_timestamp: record.expiration_timestamp,
        };
        self.by_token_id
            .insert(Arc::from(record.token_id.as_str()), Arc::new(token));
    }

    pub(super) fn replay_remove_delegation_token(&mut self, record: &RemoveDelegationTokenRecord) {
        self.by_token_id.remove(record.token_id.as_str());
    }
}
