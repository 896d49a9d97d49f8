//! Creates, renews, expires and sweeps delegation tokens (KIP-48, KIP-373). Pure.
//!
//! All times here are the wall clock, and principals have the form `User:name`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::state::{ControllerResult, ControllerState};
use kavka_concepts::DelegationToken;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::RemoveDelegationTokenRecord;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::sasl::TokenSecret;

pub struct TokenCreation {
    pub token_id: String,
    pub owner: Arc<str>,
    pub requester: Arc<str>,
    pub renewers: Vec<Arc<str>>,
    pub max_lifetime_ms: i64,
}

impl ControllerState {
    /// The response is the token and its HMAC.
    pub fn create_delegation_token(
        &self,
        creation: TokenCreation,
        now_ms: i64,
    ) -> Result<ControllerResult<(DelegationToken, Bytes)>, ApiError> {
        let hmac = self.token_secret()?.hmac(&creation.token_id);
        let config = self.static_config();
        let max_timestamp = end_of_period(
            now_ms,
            creation.max_lifetime_ms,
            config.delegation_token_max_lifetime_ms,
        );
        let token = DelegationToken {
            owner: creation.owner,
            requester: creation.requester,
            renewers: creation.renewers,
            issue_timestamp: now_ms,
            max_timestamp,
            expiration_timestamp: max_timestamp
                .min(now_ms.saturating_add(config.delegation_token_expiry_time_ms)),
        };
        // Apache Kafka could not read a record with a longer string.
        if token
            .principals()
            .any(|principal| principal.len() > i16::MAX as usize)
        {
            return Err(ErrorCode::UnknownServerError.into());
        }
        Ok(ControllerResult::atomic(
            vec![token.to_record(&creation.token_id)],
            (token, hmac),
        ))
    }

    /// The response is the new expiry time.
    pub fn renew_delegation_token(
        &self,
        caller: &str,
        hmac: &[u8],
        period_ms: i64,
        now_ms: i64,
    ) -> Result<ControllerResult<i64>, ApiError> {
        let (token_id, token) = self.find_token(hmac)?;
        check_not_expired(token, now_ms)?;
        check_renewer(token, caller)?;
        let expiry_ms = end_of_period(
            now_ms,
            period_ms,
            self.static_config().delegation_token_expiry_time_ms,
        );
        Ok(set_expiry(token_id, token, expiry_ms))
    }

    /// A negative period removes the token at once. The response is the new expiry time.
    pub fn expire_delegation_token(
        &self,
        caller: &str,
        hmac: &[u8],
        period_ms: i64,
        now_ms: i64,
    ) -> Result<ControllerResult<i64>, ApiError> {
        let (token_id, token) = self.find_token(hmac)?;
        check_renewer(token, caller)?;
        if period_ms < 0 {
            return Ok(ControllerResult::atomic(vec![removal(token_id)], now_ms));
        }
        check_not_expired(token, now_ms)?;
        Ok(set_expiry(token_id, token, now_ms.saturating_add(period_ms)))
    }

    pub(crate) fn expired_token_removals(&self, now_ms: i64) -> impl Iterator<Item = VersionedRecord> {
        let tokens = self.image().delegation_tokens.by_token_id.iter();
        tokens
            .filter(move |(_, token)| check_not_expired(token, now_ms).is_err())
            .map(|(token_id, _)| removal(token_id))
    }

    /// Who has asked for a token in the name of another knows its HMAC, so such a token goes too.
    pub(super) fn token_removals_of(&self, principals: &BTreeSet<String>) -> Vec<VersionedRecord> {
        let tokens = self.image().delegation_tokens.by_token_id.iter();
        tokens
            .filter(|(_, it)| principals.contains(&*it.owner) || principals.contains(&*it.requester))
            .map(|(token_id, _)| removal(token_id))
            .collect()
    }

    fn token_secret(&self) -> Result<TokenSecret, ErrorCode> {
        let secret = TokenSecret::of(self.static_config()).ok_or(ErrorCode::DelegationTokenAuthDisabled)?;
        match self.metadata_version().is_delegation_token_supported() {
            true => Ok(secret),
            false => Err(ErrorCode::UnsupportedVersion),
        }
    }

    fn find_token(&self, hmac: &[u8]) -> Result<(&str, &DelegationToken), ErrorCode> {
        let secret = self.token_secret()?;
        let mut tokens = self.image().delegation_tokens.by_token_id.iter();
        let (token_id, token) = tokens
            .find(|(token_id, _)| secret.is_hmac_of(token_id, hmac))
            .ok_or(ErrorCode::DelegationTokenNotFound)?;
        Ok((&**token_id, &**token))
    }
}

/// A period that is not positive asks for the longest one.
fn end_of_period(now_ms: i64, period_ms: i64, period_max_ms: i64) -> i64 {
    let granted_ms = if period_ms > 0 {
        period_ms.min(period_max_ms)
    } else {
        period_max_ms
    };
    now_ms.saturating_add(granted_ms)
}

fn check_not_expired(token: &DelegationToken, now_ms: i64) -> Result<(), ErrorCode> {
    match token.max_timestamp.min(token.expiration_timestamp) < now_ms {
        true => Err(ErrorCode::DelegationTokenExpired),
        false => Ok(()),
    }
}

fn check_renewer(token: &DelegationToken, caller: &str) -> Result<(), ErrorCode> {
    match token.is_owner_or_renewer(caller) {
        true => Ok(()),
        false => Err(ErrorCode::DelegationTokenOwnerMismatch),
    }
}

fn set_expiry(token_id: &str, token: &DelegationToken, expiry_ms: i64) -> ControllerResult<i64> {
    let changed = DelegationToken {
        expiration_timestamp: expiry_ms.min(token.max_timestamp),
        ..token.clone()
    };
    ControllerResult::atomic(vec![changed.to_record(token_id)], changed.expiration_timestamp)
}

fn removal(token_id: &str) -> VersionedRecord {
    let record = RemoveDelegationTokenRecord {
        token_id: token_id.to_owned().into(),
        ..Default::default()
    };
    let record_version = 0;
    (record.into(), record_version)
}
