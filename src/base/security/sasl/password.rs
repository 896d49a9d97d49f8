//! The name and password with which PLAIN and SCRAM log in, and the comparison of secrets. Pure.

use aws_lc_rs::hmac;

use super::jaas::{PLAIN_MODULE, SCRAM_MODULE};
use super::mechanism::{LoginModule, SaslError};

/// It has no `Debug`, because it holds a password.
#[derive(Clone)]
pub(super) struct PasswordLogin {
    pub username: String,
    pub password: String,
    /// The name is the id of a delegation token, and the password is its HMAC.
    pub is_token: bool,
}

impl PasswordLogin {
    /// As in Kafka, the first module that has an option wins, even if it is the other mechanism's.
    pub fn of(modules: &[LoginModule]) -> Self {
        let option = |name: &str| {
            let mut modules = modules
                .iter()
                .filter(|module| [PLAIN_MODULE, SCRAM_MODULE].contains(&module.class.as_str()));
            modules
                .find_map(|module| module.options.get(name).cloned())
                .unwrap_or_default()
        };
        Self {
            username: option("username"),
            password: option("password"),
            is_token: option("tokenauth").eq_ignore_ascii_case("true"),
        }
    }

    /// A single node never logs in anywhere, so missing options fail the login and not the start.
    pub fn check_complete(&self) -> Result<(), SaslError> {
        if self.username.is_empty() || self.password.is_empty() {
            return Err(SaslError::Invalid(
                "the JAAS configuration lacks the option username or password".to_owned(),
            ));
        }
        Ok(())
    }
}

/// The time of this comparison does not tell where the two differ. HMAC serves only to hash both to one
/// length and to compare the hashes in constant time, so its key can be empty.
pub fn secrets_are_equal(left: &[u8], right: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &[]);
    hmac::verify(&key, left, hmac::sign(&key, right).as_ref()).is_ok()
}

/// A client may not act for another user.
pub(super) fn check_authorization_id(authorization_id: &str, username: &str) -> Result<(), SaslError> {
    if authorization_id.is_empty() || authorization_id == username {
        return Ok(());
    }
    Err(SaslError::Refused(
        "Authentication failed: Client requested an authorization id that is different from username"
            .to_owned(),
    ))
}
