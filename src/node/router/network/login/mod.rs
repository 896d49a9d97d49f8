//! Runs the SASL logins of a connection: the first one, and each re-authentication (KIP-368).
//!
//! `authenticator` decides, and this file reads, writes and keeps the limits. No frame reaches a request
//! handler before the login is complete or after the session has expired.

pub mod authenticator;
mod memory;
mod metrics;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use self::authenticator::{LastAnswer, LoginFailure, LoginStep, SaslAuthenticator, SaslSession};
use self::memory::{LoginMemory, LoginShare};
pub use self::metrics::collect_metrics;
use self::metrics::{LoginCounters, LoginEvent};
use super::connection::{ConnectionEnd, ServedConnection};
use super::sendfile::write_frame;
use kavka_api::ResponseFrame;
use kavka_io::clock::{Clock, MonotonicMs};
use kavka_protocol::{ApiError, ApiKey, ErrorCode};
use kavka_security::sasl::SaslServer;

const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);
/// The least time between two re-authentications. As in Kafka, a SaslHandshake that comes sooner is handled
/// as an ordinary request, which gets ILLEGAL_SASL_STATE.
const REAUTHENTICATION_INTERVAL_MIN_MS: i64 = 1000;
/// Logins must leave most of the blocking pool to the disks.
const BLOCKING_STEPS_MAX: usize = 8;
const LOGGED_CHARACTERS_MAX: usize = 500;

/// What the logins on one listener share.
pub struct ListenerLogin {
    pub listener_name: String,
    pub server: ArcSwap<SaslServer>,
    /// `connection.failed.authentication.delay.ms`
    failure_delay: Duration,
    clock: Arc<dyn Clock>,
    memory: LoginMemory,
    blocking_steps: Arc<Semaphore>,
    counters: LoginCounters,
}

impl ListenerLogin {
    pub fn new(
        listener_name: &str,
        server: SaslServer,
        failure_delay: Duration,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            listener_name: listener_name.to_owned(),
            server: ArcSwap::from_pointee(server),
            failure_delay,
            clock,
            memory: LoginMemory::default(),
            blocking_steps: Arc::new(Semaphore::new(BLOCKING_STEPS_MAX)),
            counters: LoginCounters::default(),
        }
    }

    /// Gives `frame` to the authenticator. A step that may block runs on the blocking pool, so the
    /// authenticator is moved in and returned.
    async fn step(
        &self,
        mut authenticator: SaslAuthenticator,
        frame: Bytes,
    ) -> Result<(LoginStep, SaslAuthenticator), LoginEnd> {
        let (may_block, clock) = (authenticator.may_block(), self.clock.clone());
        let step = move || {
            let outcome = authenticator.step(frame, clock.now_ms())?;
            Ok((outcome, authenticator))
        };
        if !may_block {
            return step();
        }
        let permit = self.blocking_steps.clone().acquire_owned().await;
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            step()
        });
        task.await.map_err(|_| ConnectionEnd::Panicked)?
    }
}

impl fmt::Debug for ListenerLogin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.listener_name)
    }
}

/// A session that has a lifetime. The times are monotonic.
pub(super) struct ExpiringSession {
    listener: Arc<ListenerLogin>,
    session: SaslSession,
    expires_ms: MonotonicMs,
    /// The earliest time of the next re-authentication.
    renewable_from_ms: MonotonicMs,
}

impl ExpiringSession {
    /// True if the request begins a re-authentication. Any other request fails once the session has expired,
    /// and the metrics count that.
    pub fn is_renewed_by(&self, request: &[u8]) -> Result<bool, ConnectionEnd> {
        let now_ms = self.listener.clock.monotonic_ms();
        if request.starts_with(&ApiKey::SaslHandshake.code().to_be_bytes())
            && now_ms >= self.renewable_from_ms
        {
            return Ok(true);
        }
        if now_ms >= self.expires_ms {
            self.listener.counters.count(LoginEvent::SessionExpired);
            return Err(ConnectionEnd::SessionExpired);
        }
        Ok(false)
    }
}

enum LoginEnd {
    Failed(LoginFailure),
    Closed(ConnectionEnd),
}

impl From<LoginFailure> for LoginEnd {
    fn from(failure: LoginFailure) -> Self {
        Self::Failed(failure)
    }
}

impl From<ConnectionEnd> for LoginEnd {
    fn from(end: ConnectionEnd) -> Self {
        Self::Closed(end)
    }
}

impl ServedConnection {
    /// Runs a whole login, if the listener asks for one. A re-authentication begins with its `handshake`.
    pub(super) async fn log_in(&mut self, handshake: Option<Bytes>) -> Result<(), ConnectionEnd> {
        match self.sasl.clone() {
            // The box keeps the state of a login out of the task of every connection.
            Some(listener) => Box::pin(self.log_in_within_limits(listener, handshake)).await,
            None => Ok(()),
        }
    }

    async fn log_in_within_limits(
        &mut self,
        listener: Arc<ListenerLogin>,
        handshake: Option<Bytes>,
    ) -> Result<(), ConnectionEnd> {
        // All unfinished logins of a listener share bounded memory. Above the limit the largest is evicted,
        // which closes its connection.
        let mut share = listener.memory.admit();
        let (evicted, mut shutdown) = (share.evicted.clone(), self.shutdown.clone());
        // The time at which this re-authentication began, or `None` in the first login.
        let renewed_ms = handshake.is_some().then(|| listener.clock.monotonic_ms());
        let login = async {
            match self.exchange_frames(&listener, &mut share, handshake).await {
                Ok(session) => self.begin_session(&listener, session, renewed_ms),
                Err(LoginEnd::Closed(end)) => Err(end),
                Err(LoginEnd::Failed(failure)) => {
                    let event = match renewed_ms {
                        Some(_) => LoginEvent::ReauthenticationFailed,
                        None => LoginEvent::AuthenticationFailed,
                    };
                    listener.counters.count(event);
                    sleep(listener.failure_delay).await;
                    Err(self.refuse_login(failure).await)
                }
            }
        };
        tokio::select! {
            biased;
            result = login => result,
            () = evicted.notified() => Err(ConnectionEnd::Evicted),
            () = super::wait_for_signal(&mut shutdown) => Err(ConnectionEnd::Shutdown),
            () = sleep(LOGIN_TIME_MAX + listener.failure_delay) => {
                Err(ConnectionEnd::Login(format!("it took longer than {LOGIN_TIME_MAX:?}")))
            }
        }
    }

    async fn exchange_frames(
        &mut self,
        listener: &ListenerLogin,
        share: &mut LoginShare<'_>,
        mut handshake: Option<Bytes>,
    ) -> Result<SaslSession, LoginEnd> {
        let server = listener.server.load_full();
        let previous = self.session.take().map(|expiring| expiring.session);
        let mut authenticator = SaslAuthenticator::new(server.clone(), previous);
        loop {
            let frame = match handshake.take() {
                Some(frame) => frame,
                None => self.read_login_frame(server.max_receive_size, share).await?,
            };
            // This comes before the step that checks the credential. So a deletion either fails that step, or
            // finds this connection.
            if let (Some(tally), Some(credential)) = (&self.tally, authenticator.claimed_credential()) {
                tally.set_credential(credential);
            }
            let step;
            (step, authenticator) = listener.step(authenticator, frame).await?;
            match step {
                LoginStep::ApiVersions(request) => {
                    let (response, is_valid) = self.api_versions_response(request)?;
                    // Only after an invalid ApiVersions may the client send another one.
                    if is_valid {
                        authenticator.versions_sent();
                    }
                    self.write_login_frame(response).await?;
                }
                LoginStep::Respond(response) => self.write_login_frame(response).await?,
                LoginStep::Done(response, session) => {
                    self.write_login_frame(response).await?;
                    return Ok(session);
                }
            }
        }
    }

    /// Returns the response, and whether the request was valid.
    fn api_versions_response(&self, request: Bytes) -> Result<(ResponseFrame, bool), LoginFailure> {
        let Some(router) = self.handler.router() else {
            return Err(LoginFailure::silent("no API is served"));
        };
        let answer = router.api_versions_before_login(&self.context, request);
        answer.map_err(LoginFailure::from)
    }

    async fn read_login_frame(
        &mut self,
        size_max: usize,
        share: &mut LoginShare<'_>,
    ) -> Result<Bytes, LoginEnd> {
        let size = self.reader.next_size(&self.stream).await;
        let size = size
            .map_err(ConnectionEnd::Frame)?
            .ok_or(ConnectionEnd::PeerClosed)?;
        if size > size_max {
            let reason = format!("{size} bytes are more than sasl.server.max.receive.size ({size_max})");
            return Err(LoginFailure::silent(reason).into());
        }
        if !share.add_frame(size) {
            return Err(ConnectionEnd::Evicted.into());
        }
        // The frame counts against the memory for logins, and not against `queued.max.request.bytes`.
        self.reader.begin_unreserved(size);
        let frame = self.reader.next(&self.stream, &mut self.request_bytes).await;
        self.request_bytes.release();
        Ok(frame
            .map_err(ConnectionEnd::Frame)?
            .ok_or(ConnectionEnd::PeerClosed)?
            .bytes)
    }

    async fn write_login_frame(&mut self, frame: ResponseFrame) -> Result<(), ConnectionEnd> {
        write_frame(&self.stream, frame, &self.bytes_moved)
            .await
            .map_err(ConnectionEnd::Write)
    }

    /// `renewed_ms` is the time at which a re-authentication began.
    fn begin_session(
        &mut self,
        listener: &Arc<ListenerLogin>,
        session: SaslSession,
        renewed_ms: Option<MonotonicMs>,
    ) -> Result<(), ConnectionEnd> {
        // The first login replaces the connection's principal. A re-authentication keeps the user's name, so
        // the principal then differs only if the client changes between a password and a delegation token.
        if self.context.principal != session.principal {
            let in_use =
                || ConnectionEnd::Login("a request of the previous session is still running".to_owned());
            Arc::get_mut(&mut self.context).ok_or_else(in_use)?.principal = session.principal.clone();
        }
        self.audit_login(&session.mechanism_name, Ok(session.principal.to_string()));
        let counters = &listener.counters;
        if renewed_ms.is_some() {
            counters.count(LoginEvent::Reauthenticated);
        } else {
            counters.count(LoginEvent::Authenticated);
            if !session.can_reauthenticate {
                counters.count(LoginEvent::AuthenticatedWithoutReauthentication);
            }
        }
        let renewable_from_ms = match renewed_ms {
            Some(at_ms) => at_ms + REAUTHENTICATION_INTERVAL_MIN_MS,
            // The first re-authentication may come at any time.
            None => MonotonicMs::MIN,
        };
        self.session = session.lifetime_ms.map(|lifetime_ms| {
            Box::new(ExpiringSession {
                listener: listener.clone(),
                session,
                expires_ms: listener.clock.monotonic_ms().saturating_add(lifetime_ms),
                renewable_from_ms,
            })
        });
        Ok(())
    }

    async fn refuse_login(&mut self, failure: LoginFailure) -> ConnectionEnd {
        let response = match failure.last_answer {
            LastAnswer::Nothing => None,
            LastAnswer::Response(response) => Some(response),
            LastAnswer::IllegalState(request) => {
                let error = ApiError::new(ErrorCode::IllegalSaslState, failure.reason.clone());
                self.handler
                    .router()
                    .and_then(|router| router.refuse_before_login(&self.context, request, &error).ok())
            }
        };
        if let Some(response) = response {
            // An error of this write is ignored, so that the log shows the failed login in its place.
            let _ = self.write_login_frame(response).await;
        }
        ConnectionEnd::Login(failure.reason.chars().take(LOGGED_CHARACTERS_MAX).collect())
    }
}
