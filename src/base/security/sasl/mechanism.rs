//! The two sides of a SASL mechanism. They turn tokens into tokens and know nothing of requests or sockets.

use std::collections::BTreeMap;

use super::scram::CredentialId;
use crate::Principal;

/// One login module of a JAAS configuration. It has no `Debug`, because the options hold passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    pub class: String,
    pub options: BTreeMap<String, String>,
}

/// No text in here may contain a password, a key or a token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    /// The client is told this text (Kafka's `SaslAuthenticationException`).
    #[error("{0}")]
    Refused(String),
    /// Only the log gets this text. The client is told that its credentials are invalid (`SaslException`).
    #[error("{0}")]
    Invalid(String),
}

pub enum ServerStep {
    Challenge(Vec<u8>),
    Done {
        /// The last token for the client, which may be empty.
        token: Vec<u8>,
        principal: Principal,
        /// The wall clock at which the credential expires. It limits the session.
        expires_ms: Option<i64>,
    },
}

/// A mechanism as one listener has configured it.
pub trait ServerMechanism: Send + Sync {
    fn start(&self) -> Box<dyn ServerExchange>;

    /// True if a step may wait for a file or another server, so that it must run on the blocking pool.
    fn may_block(&self) -> bool {
        false
    }
}

/// One login of one client.
pub trait ServerExchange: Send {
    fn step(&mut self, token: &[u8], now_ms: i64) -> Result<ServerStep, SaslError>;

    /// The credential of the cluster that the next step will look up and check, if there is one.
    fn claimed_credential(&self) -> Option<CredentialId> {
        None
    }

    /// Why the login has failed, if the client is told something vaguer.
    fn cause_of_refusal(&self) -> Option<&str> {
        None
    }
}

/// The credentials with which this node logs in to others. Callers run all steps on the blocking pool.
pub trait ClientMechanism: Send + Sync {
    fn start(&self, server_host: &str) -> Box<dyn ClientExchange>;
}

/// One login at another node.
pub trait ClientExchange: Send {
    /// Returns the next token to send, or `None` when the login is complete. The first challenge is empty,
    /// and each further one is the server's response to the previous token.
    fn step(&mut self, challenge: &[u8], now_ms: i64) -> Result<Option<Vec<u8>>, SaslError>;

    /// Is told that the server has answered the last token with an error. It must not block.
    fn on_refusal(&mut self, _now_ms: i64) {}
}
