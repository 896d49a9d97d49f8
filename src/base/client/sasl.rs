//! Logs a new connection in to another node (Kafka's `SaslClientAuthenticator`).

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::connection::Connection;
use super::{Address, ClientError, LoginFailure};
use kavka_io::clock::{Clock, SystemClock};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kavka_security::sasl::SaslClient;
use kavka_security::sasl::mechanism::SaslError;
use kavka_telemetry::{log_limiter::LogLimiter, warn};

const ANY_VERSION: i16 = i16::MAX;
/// A connection is replaced after this part of its session.
const RENEWAL_PERCENT: u32 = 80;
/// Amazon MSK says this with the error code of a wrong login.
const TOO_MANY_LOGINS: &str = "Too many connects";
/// Callers retry a failed login many times a second, and most of them do so quietly.
static WARNINGS: LogLimiter = LogLimiter::new(1, 10_000);

#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(transparent)]
    Mechanism(#[from] SaslError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error("that listener does not use SASL")]
    NoSasl,
    #[error("that listener offers only {0:?}")]
    OtherMechanisms(Vec<String>),
    #[error("it answered {0:?}")]
    Refused(String),
}

/// Returns the time from which the connection must not be used for new requests, if its session expires.
pub(super) async fn log_in(
    connection: &mut Connection,
    address: &Address,
    client: &SaslClient,
) -> Result<Option<Instant>, ClientError> {
    exchange_tokens(connection, &address.host, client)
        .await
        .map_err(|cause| {
            let reason = cause.to_string();
            let failure = match cause {
                LoginError::Refused(reason) if reason.contains(TOO_MANY_LOGINS) => LoginFailure::TooFrequent,
                LoginError::Refused(_) => LoginFailure::Refused,
                LoginError::Request(ClientError::Disconnected { .. }) => LoginFailure::ConnectionBroke,
                _ => LoginFailure::Other,
            };
            let error = ClientError::Login {
                address: address.clone(),
                mechanism: client.mechanism_name.clone(),
                reason,
                failure,
            };
            if failure != LoginFailure::TooFrequent && WARNINGS.admits_now() {
                warn!("{error}");
            }
            error
        })
}

async fn agree_on_mechanism(connection: &mut Connection, client: &SaslClient) -> Result<(), LoginError> {
    let handshake = SaslHandshakeRequest::default().with_mechanism(client.mechanism_name.clone().into());
    let response = connection.send(ANY_VERSION, |_| handshake).await?;
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::None => Ok(()),
        ErrorCode::IllegalSaslState => Err(LoginError::NoSasl),
        _ => {
            let offered = response.mechanisms.iter().map(ToString::to_string).collect();
            Err(LoginError::OtherMechanisms(offered))
        }
    }
}

async fn exchange_tokens(
    connection: &mut Connection,
    host: &str,
    client: &SaslClient,
) -> Result<Option<Instant>, LoginError> {
    agree_on_mechanism(connection, client).await?;
    let mut exchange = client.mechanism.start(host);
    let (mut challenge, mut renewal) = (Bytes::new(), None);
    loop {
        // A step may block, so `exchange` moves to another thread for it, and comes back with the next token.
        let token;
        (token, exchange) = tokio::task::spawn_blocking(move || {
            (exchange.step(&challenge, SystemClock::new().now_ms()), exchange)
        })
        .await?;
        let Some(token) = token? else {
            // The login is complete.
            return Ok(renewal);
        };
        // The session cannot have begun before this moment.
        let sent = Instant::now();
        let request = SaslAuthenticateRequest::default().with_auth_bytes(token.into());
        let response = connection.send(ANY_VERSION, |_| request).await?;
        let code = ErrorCode::from_code(response.error_code);
        if code.is_error() {
            exchange.on_refusal(SystemClock::new().now_ms());
            let reason = response.error_message.as_deref().unwrap_or(code.message());
            return Err(LoginError::Refused(reason.to_owned()));
        }
        if response.session_lifetime_ms > 0 {
            let lifetime = Duration::from_millis(response.session_lifetime_ms.unsigned_abs());
            renewal = sent.checked_add(lifetime / 100 * RENEWAL_PERCENT);
        }
        challenge = response.auth_bytes;
    }
}
