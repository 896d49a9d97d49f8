//! The SCRAM credentials of users. Pure.

use std::sync::Arc;

use kavka_collections::shared_map::SharedMap;
use kavka_protocol::records::metadata::{RemoveUserScramCredentialRecord, UserScramCredentialRecord};
use kavka_security::sasl::scram::{ScramCredential, ScramMechanism};

/// Credentials by mechanism number and user.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ScramImage {
    pub by_mechanism_and_user: SharedMap<(i8, Arc<str>), Arc<ScramCredential>>,
}

impl ScramImage {
    pub fn credential(&self, mechanism: ScramMechanism, user: &str) -> Option<&Arc<ScramCredential>> {
        self.by_mechanism_and_user
            .get(&(mechanism as i8, Arc::<str>::from(user)))
    }

    pub(super) fn replay_user_scram_credential(&mut self, record: &UserScramCredentialRecord) {
        let credential = ScramCredential {
            salt: record.salt.clone(),
            stored_key: record.stored_key.clone(),
            server_key: record.server_key.clone(),
            iterations: record.iterations,
        };
        self.by_mechanism_and_user.insert(
            (record.mechanism, Arc::from(record.name.as_str())),
            Arc::new(credential),
        );
    }

    pub(super) fn replay_remove_user_scram_credential(&mut self, record: &RemoveUserScramCredentialRecord) {
        self.by_mechanism_and_user
            .remove(&(record.mechanism, Arc::<str>::from(record.name.as_str())));
    }
}
