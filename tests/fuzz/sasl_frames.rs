//! The frames of a PLAIN or SCRAM login. No password is valid, so no login may succeed.
#![no_main]

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kavka_client::encode_request;
use kavka_config::{KafkaConfig, ListenerSettings};
use kavka_network::login::authenticator::{LoginStep, SaslAuthenticator};
use kavka_protocol::messages::SaslHandshakeRequest;
use kavka_security::sasl::SaslServer;
use kavka_security::sasl::scram::{CredentialStore, ScramCredential, ScramIdentity, ScramMechanism};
use libfuzzer_sys::fuzz_target;

struct EveryUser;

impl CredentialStore for EveryUser {
    fn user(&self, mechanism: ScramMechanism, _: &str) -> Option<Arc<ScramCredential>> {
        Some(Arc::new(mechanism.credential(b"of no password", b"salt", 4096)))
    }

    fn token(&self, _: ScramMechanism, _: &str) -> Option<ScramIdentity> {
        None
    }
}

static SERVER: LazyLock<Arc<SaslServer>> = LazyLock::new(|| {
    let line = "org.apache.kafka.common.security.plain.PlainLoginModule required;";
    let config = KafkaConfig::development_with(&[
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256"),
        ("listener.name.users.plain.sasl.jaas.config", line),
        ("listener.name.users.scram-sha-256.sasl.jaas.config", line),
    ]);
    let store: Arc<dyn CredentialStore> = Arc::new(EveryUser);
    Arc::new(SaslServer::new(&ListenerSettings::new(&config.unwrap(), "USERS"), &store).unwrap())
});

fuzz_target!(|data: &[u8]| {
    let handshake = |name: &'static str, version| {
        let request = SaslHandshakeRequest::default().with_mechanism(name.into());
        encode_request(&request, version, 0, None).unwrap()
    };
    for beginning in [
        vec![],
        vec![handshake("PLAIN", 0)],
        vec![handshake("PLAIN", 1)],
        vec![handshake("SCRAM-SHA-256", 0)],
        vec![handshake("SCRAM-SHA-256", 0), Bytes::from("n,,n=writer,r=nonce")],
    ] {
        let mut authenticator = SaslAuthenticator::new(SERVER.clone(), None);
        let frames = data.split(|byte| *byte == 0xfe).map(Bytes::copy_from_slice);
        for frame in beginning.into_iter().chain(frames) {
            match authenticator.step(frame, 0) {
                Ok(step) => assert!(!matches!(step, LoginStep::Done(..))),
                Err(_) => break,
            }
        }
    }
});
