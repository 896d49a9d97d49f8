//! One SASL login of a connection, frame by frame (Kafka's `SaslServerAuthenticator`). Pure.
//!
//! | state | frame | next state |
//! | --- | --- | --- |
//! | `Initial` | ApiVersions | `Handshake` if the request is valid |
//! | `Initial`, `Handshake` | SaslHandshake | `Tokens`, or `WrongMechanism` in a re-authentication |
//! | `Tokens` | SaslAuthenticate, or a bare token after version 0 | `Tokens`, until the mechanism is done |
//!
//! Any other frame fails the login.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use kavka_api::{RequestError, RequestHead, ResponseFrame, ResponseHead};
use kavka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kavka_protocol::{ApiKey, Decodable, Encodable, ErrorCode, StrBytes};
use kavka_security::Principal;
use kavka_security::sasl::mechanism::{SaslError, ServerExchange, ServerStep};
use kavka_security::sasl::scram::CredentialId;
use kavka_security::sasl::{EnabledMechanism, SaslServer};

/// The longest real login, GSSAPI after two ApiVersions requests, takes six frames.
const FRAMES_MAX: usize = 16;
/// Another request in place of a token gets an error response, but only up to this size. The response needs
/// the decoded request, which takes many times as much memory.
const REFUSED_REQUEST_BYTES_MAX: usize = 16 * 1024;

/// The result of a successful login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslSession {
    pub principal: Principal,
    pub mechanism_name: String,
    /// With `None`, the session never expires.
    pub(crate) lifetime_ms: Option<i64>,
    /// False if the client's versions cannot tell it the lifetime.
    pub(crate) can_reauthenticate: bool,
}

pub enum LoginStep {
    /// The caller answers this request, and calls [`SaslAuthenticator::versions_sent`] if it was valid.
    ApiVersions(Bytes),
    Respond(ResponseFrame),
    Done(ResponseFrame, SaslSession),
}

#[derive(Debug)]
pub struct LoginFailure {
    pub reason: String,
    pub(crate) last_answer: LastAnswer,
}

/// What the client gets before its connection is closed.
#[derive(Debug)]
pub(crate) enum LastAnswer {
    Nothing,
    Response(ResponseFrame),
    /// This request is answered with ILLEGAL_SASL_STATE and the reason.
    IllegalState(Bytes),
}

impl LoginFailure {
    pub(super) fn silent(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            last_answer: LastAnswer::Nothing,
        }
    }
}

impl From<RequestError> for LoginFailure {
    fn from(error: RequestError) -> Self {
        Self::silent(error.to_string())
    }
}

enum LoginState {
    Initial,
    Handshake,
    Tokens(TokenExchange),
    /// A re-authentication has asked for another mechanism. As in Kafka, the handshake is accepted, and the
    /// login fails at the next frame with this reason.
    WrongMechanism(String),
}

pub struct SaslAuthenticator {
    server: Arc<SaslServer>,
    state: LoginState,
    previous: Option<SaslSession>,
    frames: usize,
}

impl SaslAuthenticator {
    /// With a `previous` session this is a re-authentication, which must keep principal and mechanism.
    pub fn new(server: Arc<SaslServer>, previous: Option<SaslSession>) -> Self {
        Self {
            server,
            state: LoginState::Initial,
            previous,
            frames: 0,
        }
    }

    pub(crate) fn versions_sent(&mut self) {
        self.state = LoginState::Handshake;
    }

    /// True if the next step may wait for a file or another server.
    pub(crate) fn may_block(&self) -> bool {
        matches!(&self.state, LoginState::Tokens(tokens) if tokens.mechanism.server.may_block())
    }

    pub(crate) fn claimed_credential(&self) -> Option<CredentialId> {
        match &self.state {
            LoginState::Tokens(tokens) => tokens.exchange.claimed_credential(),
            _ => None,
        }
    }

    /// `now_ms` is the wall clock. No step may follow a failure or [`LoginStep::Done`].
    pub fn step(&mut self, frame: Bytes, now_ms: i64) -> Result<LoginStep, LoginFailure> {
        self.frames += 1;
        if self.frames > FRAMES_MAX {
            return Err(LoginFailure::silent(
                "the client sent too many requests without logging in",
            ));
        }
        match &mut self.state {
            LoginState::Tokens(tokens) if tokens.are_bare => tokens.handle_bare(&frame, now_ms),
            LoginState::Tokens(tokens) => tokens.handle_request(frame, now_ms),
            LoginState::WrongMechanism(reason) => Err(LoginFailure::silent(reason.clone())),
            LoginState::Initial | LoginState::Handshake => self.handle_before_tokens(frame),
        }
    }

    fn handle_before_tokens(&mut self, frame: Bytes) -> Result<LoginStep, LoginFailure> {
        let mut body = frame.clone();
        let head = RequestHead::decode(&mut body, None)?;
        match head.api_key {
            ApiKey::ApiVersions if matches!(self.state, LoginState::Initial) => {
                Ok(LoginStep::ApiVersions(frame))
            }
            ApiKey::SaslHandshake => self.handle_handshake(&head, body),
            key => Err(LoginFailure::silent(format!(
                "{} The client may not be configured for SASL.",
                unexpected_request(key, "handshake")
            ))),
        }
    }

    fn handle_handshake(&mut self, head: &RequestHead, body: Bytes) -> Result<LoginStep, LoginFailure> {
        let request: SaslHandshakeRequest = decode(head, body)?;
        let names = self
            .server
            .mechanisms
            .iter()
            .map(|mechanism| StrBytes::from(mechanism.name.clone()));
        let response = SaslHandshakeResponse::default().with_mechanisms(names.collect());
        let Some(mechanism) = self.server.mechanism(&request.mechanism) else {
            let response = response.with_error_code(ErrorCode::UnsupportedSaslMechanism.code());
            // RFC 4422 gives the form of a name. Any other text is quoted, which keeps it out of the report.
            let name = request.mechanism.as_str();
            let is_name = name.len() <= 20
                && name
                    .bytes()
                    .all(|it| matches!(it, b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_'));
            let quote = if is_name { "" } else { "\"" };
            return Err(LoginFailure {
                reason: format!("Unsupported SASL mechanism {quote}{name}{quote}"),
                last_answer: LastAnswer::Response(encode(head, &response)?),
            });
        };
        self.state = match self.previous.take() {
            Some(previous) if previous.mechanism_name != mechanism.name => {
                LoginState::WrongMechanism(format!(
                    "SASL mechanism '{}' requested by client is not supported for re-authentication of \
                 mechanism '{}'",
                    mechanism.name, previous.mechanism_name
                ))
            }
            previous => LoginState::Tokens(TokenExchange {
                mechanism: mechanism.clone(),
                exchange: mechanism.server.start(),
                are_bare: head.api_version == 0,
                can_reauthenticate: false,
                previous_principal: previous.map(|session| session.principal),
            }),
        };
        Ok(LoginStep::Respond(encode(head, &response)?))
    }
}

struct TokenExchange {
    mechanism: Arc<EnabledMechanism>,
    exchange: Box<dyn ServerExchange>,
    /// After version 0 of SaslHandshake, tokens travel without a Kafka request around them.
    are_bare: bool,
    /// True once the client has sent a SaslAuthenticate whose response can carry the session's lifetime.
    can_reauthenticate: bool,
    previous_principal: Option<Principal>,
}

impl TokenExchange {
    fn handle_bare(&mut self, token: &[u8], now_ms: i64) -> Result<LoginStep, LoginFailure> {
        let (token, session) = self
            .evaluate(token, now_ms)
            .map_err(|error| LoginFailure::silent(error.to_string()))?;
        let mut frame = BytesMut::new();
        frame.put_u32(token.len() as u32);
        frame.put_slice(&token);
        let frame = ResponseFrame::from_bytes(frame.freeze());
        Ok(match session {
            // GSSAPI ends with a token of the client, so nothing is sent. The other mechanisms end with a
            // token of the server, which is sent even if it is empty.
            Some(session) if self.mechanism.name == "GSSAPI" => {
                LoginStep::Done(ResponseFrame::default(), session)
            }
            Some(session) => LoginStep::Done(frame, session),
            None => LoginStep::Respond(frame),
        })
    }

    fn handle_request(&mut self, frame: Bytes, now_ms: i64) -> Result<LoginStep, LoginFailure> {
        let mut body = frame.clone();
        let head = RequestHead::decode(&mut body, None)?;
        if head.api_key != ApiKey::SaslAuthenticate {
            let mut failure = LoginFailure::silent(unexpected_request(head.api_key, "authentication"));
            if frame.len() <= REFUSED_REQUEST_BYTES_MAX {
                failure.last_answer = LastAnswer::IllegalState(frame);
            }
            return Err(failure);
        }
        let request: SaslAuthenticateRequest = decode(&head, body)?;
        let response_has_lifetime = head.api_version > 0;
        self.can_reauthenticate |= response_has_lifetime;
        let (token, session) = self
            .evaluate(&request.auth_bytes, now_ms)
            .map_err(|error| self.refusal(&head, error))?;
        let mut response = SaslAuthenticateResponse::default().with_auth_bytes(token.into());
        let Some(session) = session else {
            return Ok(LoginStep::Respond(encode(&head, &response)?));
        };
        if response_has_lifetime {
            // On the wire, 0 means that the session never expires.
            response.session_lifetime_ms = session.lifetime_ms.unwrap_or(0);
        }
        Ok(LoginStep::Done(encode(&head, &response)?, session))
    }

    fn refusal(&self, head: &RequestHead, error: SaslError) -> LoginFailure {
        // `reason` is for the log and `message` for the client, which must not learn why its credentials are
        // invalid.
        let (reason, message) = match error {
            SaslError::Refused(message) => (
                self.exchange.cause_of_refusal().unwrap_or(&message).to_owned(),
                message,
            ),
            SaslError::Invalid(cause) => {
                let phase = match self.previous_principal {
                    Some(_) => "re-authentication",
                    None => "authentication",
                };
                let message = format!(
                    "Authentication failed during {phase} due to invalid credentials with SASL mechanism {}",
                    self.mechanism.name
                );
                (format!("{message}: {cause}"), message)
            }
        };
        let response = SaslAuthenticateResponse::default()
            .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
            .with_error_message(Some(message.into()));
        LoginFailure {
            reason,
            last_answer: encode(head, &response).map_or(LastAnswer::Nothing, LastAnswer::Response),
        }
    }

    /// Returns the token for the client, with the session if it is the last one.
    fn evaluate(&mut self, token: &[u8], now_ms: i64) -> Result<(Vec<u8>, Option<SaslSession>), SaslError> {
        match self.exchange.step(token, now_ms)? {
            ServerStep::Challenge(token) => Ok((token, None)),
            ServerStep::Done {
                token,
                principal,
                expires_ms,
            } => Ok((token, Some(self.session_of(principal, expires_ms, now_ms)?))),
        }
    }

    /// `expires_ms` is the time at which the client's credential expires, if it does.
    fn session_of(
        &self,
        principal: Principal,
        expires_ms: Option<i64>,
        now_ms: i64,
    ) -> Result<SaslSession, SaslError> {
        if let Some(previous) = &self.previous_principal
            && (&previous.principal_type, &previous.name) != (&principal.principal_type, &principal.name)
        {
            return Err(SaslError::Refused(format!(
                "Cannot change principals during re-authentication from {}.{}: {}.{}",
                previous.principal_type, previous.name, principal.principal_type, principal.name
            )));
        }
        // The session ends with its credential or after `connections.max.reauth.ms`, whichever comes first.
        let credential_ms = expires_ms.map(|expires_ms| expires_ms.saturating_sub(now_ms).max(0));
        let lifetime_ms = match (credential_ms, self.mechanism.max_reauth_ms) {
            (Some(credential_ms), Some(max_ms)) => Some(credential_ms.min(max_ms)),
            (credential_ms, max_ms) => credential_ms.or(max_ms),
        };
        Ok(SaslSession {
            principal,
            mechanism_name: self.mechanism.name.clone(),
            lifetime_ms,
            can_reauthenticate: self.can_reauthenticate,
        })
    }
}

fn decode<T: Decodable>(head: &RequestHead, body: Bytes) -> Result<T, RequestError> {
    if !head.api_key.valid_versions().contains(&head.api_version) {
        return Err(RequestError::NotEnabled {
            key: head.api_key.name(),
            version: head.api_version,
        });
    }
    kavka_api::decode(head.api_key, head.api_version, body)
}

fn encode(request: &RequestHead, response: &impl Encodable) -> Result<ResponseFrame, RequestError> {
    let head = ResponseHead {
        api: request.api_key.name(),
        api_version: request.api_version,
        correlation_id: request.correlation_id,
        header_version: request.api_key.response_header_version(request.api_version),
    };
    Ok(head.encode(response)?)
}

/// Kafka's message names the API as its Java constant, such as `DESCRIBE_CLUSTER`.
fn unexpected_request(key: ApiKey, phase: &str) -> String {
    let mut constant = String::new();
    for letter in key.name().chars() {
        if letter.is_ascii_uppercase() && !constant.is_empty() {
            constant.push('_');
        }
        constant.push(letter.to_ascii_uppercase());
    }
    format!("Unexpected Kafka request of type {constant} during SASL {phase}.")
}

#[cfg(test)]
#[path = "authenticator_test.rs"]
mod authenticator_test;
