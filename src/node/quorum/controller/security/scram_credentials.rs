//! AlterUserScramCredentials: decides which SCRAM credentials are stored or removed. Pure.
//!
//! A user's delegation tokens are removed with its last credential.
//! The number beside a record is its version.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use crate::state::{ControllerResult, ControllerState, check_batch_size};
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kavka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kavka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kavka_protocol::records::metadata::{MetadataRecord, RemoveUserScramCredentialRecord};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::sasl::scram::{MAX_ITERATIONS, MIN_ITERATIONS, ScramMechanism};

impl ControllerState {
    pub fn alter_user_scram_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Result<ControllerResult<AlterUserScramCredentialsResponse>, ApiError> {
        let deletions = request
            .deletions
            .iter()
            .map(|deletion| (&deletion.name, self.delete_credential(deletion)));
        let upsertions = request
            .upsertions
            .iter()
            .map(|upsertion| (&upsertion.name, self.upsert_credential(upsertion)));
        let mut by_user: IndexMap<&StrBytes, Result<MetadataRecord, ApiError>> = IndexMap::new();
        for (name, change) in deletions.chain(upsertions) {
            // A user who is named twice gets no change at all. An earlier error for that user stands.
            let change = match by_user.get(name) {
                None => change,
                Some(Err(_)) => continue,
                Some(Ok(_)) => Err(ApiError::new(
                    ErrorCode::DuplicateResource,
                    "A user credential cannot be altered twice in the same request",
                )),
            };
            by_user.insert(name, change);
        }
        // Kafka lists deletions, then upsertions, then errors, each in the order of a Java hash map.
        let mut changes: Vec<_> = by_user.into_iter().collect();
        sort_as_java_hash_map(&mut changes, |(name, _)| name.as_str());
        changes.sort_by_key(|(_, change)| {
            let is_upsertion = matches!(change, Ok(MetadataRecord::UserScramCredential(_)));
            // `false` sorts first.
            (change.is_err(), is_upsertion)
        });
        let (mut records, mut response) = (Vec::new(), AlterUserScramCredentialsResponse::default());
        let mut deleted_users = BTreeSet::new();
        for (name, change) in changes {
            if matches!(change, Ok(MetadataRecord::RemoveUserScramCredential(_)))
                && self.has_one_credential(name)
            {
                deleted_users.insert(format!("User:{name}"));
            }
            let mut result = AlterUserScramCredentialsResult::default()
                .with_user(name.clone())
                .with_error_message(None);
            match change {
                Ok(record) => records.push((record, 0)),
                Err(error) => {
                    result.error_code = error.code.code();
                    result.error_message = error.message.map(StrBytes::from_string);
                }
            }
            response.results.push(result);
        }
        check_batch_size(&records)?;
        let token_removals = self.token_removals_of(&deleted_users);
        if token_removals.is_empty() {
            return Ok(ControllerResult::atomic(records, response));
        }
        // No number of tokens may keep their user from being deleted, so they can take several batches. They
        // come first, so that none is left behind if a fail-over cuts the records short.
        Ok(ControllerResult::of([token_removals, records].concat(), response))
    }

    fn has_one_credential(&self, user: &str) -> bool {
        let credential = |mechanism| self.image().scram.credential(mechanism, user);
        ScramMechanism::ALL.into_iter().filter_map(credential).count() == 1
    }

    fn delete_credential(&self, deletion: &ScramCredentialDeletion) -> Result<MetadataRecord, ApiError> {
        let mechanism = self.check_user_and_mechanism(&deletion.name, deletion.mechanism)?;
        if self.image().scram.credential(mechanism, &deletion.name).is_none() {
            return Err(ApiError::new(
                ErrorCode::ResourceNotFound,
                "Attempt to delete a user credential that does not exist",
            ));
        }
        let record = RemoveUserScramCredentialRecord {
            name: deletion.name.clone(),
            mechanism: deletion.mechanism,
            ..Default::default()
        };
        Ok(record.into())
    }

    fn upsert_credential(&self, upsertion: &ScramCredentialUpsertion) -> Result<MetadataRecord, ApiError> {
        let mechanism = self.check_user_and_mechanism(&upsertion.name, upsertion.mechanism)?;
        if upsertion.iterations < MIN_ITERATIONS {
            return Err(ApiError::new(
                ErrorCode::UnacceptableCredential,
                "Too few iterations",
            ));
        }
        if upsertion.iterations > MAX_ITERATIONS {
            return Err(ApiError::new(
                ErrorCode::UnacceptableCredential,
                "Too many iterations",
            ));
        }
        // The salted password is the key of an HMAC, and Java refuses an empty key.
        if upsertion.salted_password.is_empty() {
            return Err(ErrorCode::UnknownServerError.into());
        }
        let credential =
            mechanism.credential(&upsertion.salted_password, &upsertion.salt, upsertion.iterations);
        Ok(credential.into_record(upsertion.name.clone(), mechanism).into())
    }

    fn check_user_and_mechanism(&self, name: &str, mechanism: i8) -> Result<ScramMechanism, ApiError> {
        if !self.metadata_version().is_scram_supported() {
            return Err(ApiError::new(
                ErrorCode::UnsupportedVersion,
                "The current metadata.version does not support SCRAM",
            ));
        }
        if name.is_empty() {
            return Err(ApiError::new(
                ErrorCode::UnacceptableCredential,
                "Username must not be empty",
            ));
        }
        ScramMechanism::from_code(mechanism)
            .ok_or_else(|| ApiError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
    }
}
