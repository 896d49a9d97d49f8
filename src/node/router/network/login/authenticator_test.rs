//! `compat-tests/security/access-control/logins.py` compares the responses with those of Apache Kafka.

use super::*;
use kavka_client::encode_request;
use kavka_protocol::messages::ApiVersionsRequest;
use kavka_security::sasl::mechanism::ServerMechanism;

const NOW_MS: i64 = 1000;

/// Accepts the token `secret`, as a credential that expires at this time.
struct OneSecret(Option<i64>);

impl ServerMechanism for OneSecret {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(Self(self.0))
    }
}

impl ServerExchange for OneSecret {
    fn step(&mut self, token: &[u8], _: i64) -> Result<ServerStep, SaslError> {
        match token {
            b"secret" => Ok(ServerStep::Done {
                token: Vec::new(),
                principal: Principal::user("writer"),
                expires_ms: self.0,
            }),
            _ => Err(SaslError::Invalid("the token is wrong".to_owned())),
        }
    }
}

fn authenticator(expires_ms: Option<i64>, max_reauth_ms: Option<i64>) -> SaslAuthenticator {
    let mechanism = EnabledMechanism {
        name: "TEST".to_owned(),
        server: Arc::new(OneSecret(expires_ms)),
        max_reauth_ms,
    };
    SaslAuthenticator::new(
        Arc::new(SaslServer {
            mechanisms: vec![Arc::new(mechanism)],
            max_receive_size: 100,
        }),
        None,
    )
}

fn handshake(version: i16) -> Bytes {
    encode_request(
        &SaslHandshakeRequest::default().with_mechanism("TEST".into()),
        version,
        0,
        None,
    )
    .unwrap()
}

fn token(text: &'static str) -> Bytes {
    encode_request(
        &SaslAuthenticateRequest::default().with_auth_bytes(text.into()),
        2,
        0,
        None,
    )
    .unwrap()
}

fn versions() -> Bytes {
    encode_request(&ApiVersionsRequest::default(), 3, 0, None).unwrap()
}

#[test]
fn session_ends_with_the_credential_or_the_configured_time_whichever_is_first() {
    for (expires_ms, max_reauth_ms, lifetime_ms) in [
        (None, None, None),
        (None, Some(50), Some(50)),
        (Some(1070), None, Some(70)),
        (Some(1070), Some(50), Some(50)),
        (Some(1030), Some(50), Some(30)),
        (Some(i64::MIN), Some(50), Some(0)),
    ] {
        let mut login = authenticator(expires_ms, max_reauth_ms);
        login.step(handshake(1), NOW_MS).unwrap();
        let step = login.step(token("secret"), NOW_MS).unwrap();
        assert!(
            matches!(step, LoginStep::Done(_, session) if session.lifetime_ms == lifetime_ms),
            "{lifetime_ms:?}"
        );
    }
}

#[test]
fn invalid_api_versions_requests_cannot_go_on_for_ever() {
    let mut login = authenticator(None, None);
    let answered = (0..100).take_while(|_| login.step(versions(), NOW_MS).is_ok());
    assert_eq!(answered.count(), FRAMES_MAX);
}

#[test]
fn random_frames_without_the_secret_never_log_in() {
    let frames = [versions(), handshake(0), handshake(1), token("guess"), token("")];
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..5000 {
        let mut login = authenticator(None, None);
        loop {
            let mut frame = random.choice(&frames).unwrap().to_vec();
            let position = random.usize(..frame.len());
            match random.u8(..4) {
                0 => frame[position] = random.u8(..),
                1 => frame.truncate(position),
                _ => {}
            }
            let Ok(step) = login.step(frame.into(), NOW_MS) else {
                break;
            };
            assert!(!matches!(step, LoginStep::Done(..)));
        }
    }
}
