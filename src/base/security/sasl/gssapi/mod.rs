//! GSSAPI (RFC 4752): a client shows a Kerberos ticket, and `short_names` turns its principal into a user.
//!
//! ```text
//! client                               server
//! ticket                          ->
//!                                 <-   proof of the server     (if the client asks for it)
//! empty token                     ->                           (likewise)
//!                                 <-   signed offer of security layers
//! signed choice, authorization id ->
//! ```
//!
//! `credentials` reads the options of Java's login module, and `library` does the cryptography.

mod client;
mod credentials;
mod krb5_conf;
mod library;
mod server;
mod short_names;

pub use client::client;
pub use krb5_conf::restart_with_java_krb5_conf;
pub use server::server;
pub(crate) use short_names::pattern_warnings;

use super::mechanism::SaslError;
use library::GssError;

/// Kafka never wraps its requests, so this is the only layer that either side takes.
const NO_SECURITY_LAYER: u8 = 1;

/// An offer and a choice both begin with the bits of the layers and three bytes of a buffer size.
fn check_security_layers(message: &[u8]) -> Result<(), SaslError> {
    match message {
        [layers, _, _, _, ..] if layers & NO_SECURITY_LAYER != 0 => Ok(()),
        _ => Err(invalid(
            "the other side does not agree to GSSAPI without a security layer",
        )),
    }
}

fn invalid(reason: impl ToString) -> SaslError {
    SaslError::Invalid(reason.to_string())
}

impl From<GssError> for SaslError {
    fn from(error: GssError) -> Self {
        invalid(error)
    }
}

#[cfg(test)]
mod gssapi_test;
