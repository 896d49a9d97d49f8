//! The terms of a delegation token. Its principals have the form `User:name`. Pure.

use std::sync::Arc;

use kavka_protocol::StrBytes;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::DelegationTokenRecord;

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
    pub fn to_record(&self, token_id: &str) -> VersionedRecord {
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let record = DelegationTokenRecord {
            owner: text(&self.owner),
            requester: text(&self.requester),
            renewers: self.renewers.iter().map(|renewer| text(renewer)).collect(),
            issue_timestamp: self.issue_timestamp,
            max_timestamp: self.max_timestamp,
            expiration_timestamp: self.expiration_timestamp,
            token_id: text(token_id),
            ..DelegationTokenRecord::default()
        };
        let record_version = 0;
        (record.into(), record_version)
    }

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
