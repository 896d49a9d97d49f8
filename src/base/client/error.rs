//! The reasons why a request to another node got no response.

use std::io;
use std::time::Duration;

use super::Address;
use kavka_protocol::{ApiError, ErrorCode};

/// Amazon MSK counts the logins of each second.
const LOGIN_PAUSE: Duration = Duration::from_secs(1);

/// An error code inside a response is not a `ClientError`: the caller reads it from the response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The request was not sent.
    #[error("cannot connect to {address}: {source}")]
    Connect { address: Address, source: io::Error },
    /// The request was not sent. The other node is alive, even if it has broken the handshake off.
    #[error("cannot connect to {address}: the TLS handshake failed: {reason}")]
    HandshakeFailed {
        address: Address,
        reason: String,
        /// True if one side has refused the other's certificate, version of TLS or ciphers. False if the
        /// connection merely broke, as it does at a plaintext listener.
        is_refusal: bool,
    },
    /// The first answer was not in Kafka's protocol.
    #[error("the connection to {address} ended: {protocol}")]
    OtherProtocol {
        address: Address,
        protocol: OtherProtocol,
    },
    /// The request was not sent. The other node is alive, and may know the credentials a moment later.
    #[error("the {mechanism} login at {address} failed: {reason}")]
    Login {
        address: Address,
        mechanism: String,
        reason: String,
        failure: LoginFailure,
    },
    /// The other node may have acted on the request.
    #[error("the connection to {address} ended: {source}")]
    Disconnected { address: Address, source: io::Error },
    /// The other node may have acted on the request.
    #[error("no response came in time")]
    TimedOut,
    /// The request was not sent.
    #[error("no active controller is known")]
    NoController,
    /// The former controller may have acted on the request.
    #[error("another controller became active while the request was in flight")]
    ControllerChanged,
    #[error("the other node serves no version of {api} that this node can send")]
    UnsupportedVersion { api: &'static str },
    #[error("the request cannot be encoded: {reason}")]
    InvalidRequest { reason: String },
    #[error("the response is invalid: {reason}")]
    InvalidResponse { reason: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginFailure {
    /// The node has rejected the credentials.
    Refused,
    /// This says nothing about the credentials.
    ConnectionBroke,
    /// The node takes only so many logins a second, as Amazon MSK does. It may take this one after a pause.
    TooFrequent,
    /// For example, the listener does not offer the mechanism.
    Other,
}

/// What a port speaks in place of Kafka's protocol.
#[derive(Debug, thiserror::Error)]
pub enum OtherProtocol {
    #[error("an HTTP server answers there, not a Kafka node")]
    Http,
    #[error("that listener uses TLS, so security.protocol must be SSL or SASL_SSL")]
    Tls,
}

impl OtherProtocol {
    /// A Kafka response begins with its size. Read as a size, the bytes matched here would announce hundreds
    /// of megabytes, so they are taken for another protocol.
    pub(super) fn of_first_answer(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [b'H', b'T', b'T', b'P', ..] => Some(Self::Http),
            // A TLS alert begins with its record type and the major version.
            [0x15, 3, ..] => Some(Self::Tls),
            _ => None,
        }
    }
}

impl ClientError {
    pub(super) fn connect(address: &Address, source: io::Error) -> Self {
        let address = address.clone();
        Self::Connect { address, source }
    }

    /// How long to wait before the next login, if the node has refused this one only for coming too soon.
    pub fn login_pause(&self) -> Option<Duration> {
        matches!(self, Self::Login { failure, .. } if *failure == LoginFailure::TooFrequent)
            .then_some(LOGIN_PAUSE)
    }

    /// True if the other host refused, reset or closed the connection, as it does when the process has died.
    /// A timeout or an unreachable host says nothing about the process.
    pub fn is_peer_gone(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        matches!(self, Self::Connect { source, .. } | Self::Disconnected { source, .. }
            if matches!(source.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof))
    }

    /// True if another attempt may succeed.
    pub fn is_retriable(&self) -> bool {
        !matches!(
            self,
            Self::UnsupportedVersion { .. } | Self::InvalidRequest { .. } | Self::InvalidResponse { .. }
        )
    }

    pub fn invalid_request(reason: impl ToString) -> Self {
        Self::InvalidRequest {
            reason: reason.to_string(),
        }
    }

    pub fn invalid_response(reason: impl ToString) -> Self {
        Self::InvalidResponse {
            reason: reason.to_string(),
        }
    }
}

/// This serves callers that treat a missing response like an error code in a response.
impl From<ClientError> for ApiError {
    fn from(error: ClientError) -> Self {
        let code = match error {
            ClientError::Connect { .. }
            | ClientError::HandshakeFailed { .. }
            | ClientError::OtherProtocol { .. }
            | ClientError::Login { .. }
            | ClientError::Disconnected { .. } => ErrorCode::NetworkException,
            ClientError::TimedOut => ErrorCode::RequestTimedOut,
            ClientError::NoController | ClientError::ControllerChanged => ErrorCode::NotController,
            ClientError::UnsupportedVersion { .. } => ErrorCode::UnsupportedVersion,
            ClientError::InvalidRequest { .. } | ClientError::InvalidResponse { .. } => {
                ErrorCode::UnknownServerError
            }
        };
        Self::new(code, error.to_string())
    }
}
