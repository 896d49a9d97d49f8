//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802), for users and for delegation tokens.
//!
//! As in Kafka, there is no channel binding, and names and passwords are not normalized.

mod client;
mod keys;
mod messages;
mod server;

use aws_lc_rs::rand::{SystemRandom, generate};

pub(super) use client::ScramClient;
pub use keys::{MAX_ITERATIONS, MIN_ITERATIONS, ScramCredential, ScramMechanism};
pub(super) use server::ScramServer;
pub use server::{CredentialId, CredentialStore, ScramIdentity};

use super::mechanism::SaslError;

type NonceSource = fn() -> Result<String, SaslError>;

pub(super) fn random_nonce() -> Result<String, SaslError> {
    let bytes = generate(&SystemRandom::new()).map_err(|_| invalid("the system gives no random numbers"))?;
    Ok(format!("{:032x}", u128::from_ne_bytes(bytes.expose())))
}

fn invalid(reason: impl Into<String>) -> SaslError {
    SaslError::Invalid(reason.into())
}

#[cfg(test)]
mod scram_test;
