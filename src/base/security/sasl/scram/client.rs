//! The client's side of a SCRAM login. It succeeds only if the server proves that it has the credential, too.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;

use super::messages::{ServerFirst, escape, parse_server_final};
use super::{MAX_ITERATIONS, MIN_ITERATIONS, NonceSource, ScramMechanism, invalid};
use crate::sasl::mechanism::{ClientExchange, ClientMechanism, SaslError};
use crate::sasl::password::{PasswordLogin, secrets_are_equal};

/// The client uses neither channel binding nor an authorization id.
const GS2_HEADER: &str = "n,,";

#[derive(Clone)]
pub(crate) struct ScramClient {
    mechanism: ScramMechanism,
    login: PasswordLogin,
    new_nonce: NonceSource,
    /// All nodes send the same salt, so one derivation serves all connections.
    cache: Arc<Mutex<SaltedPassword>>,
    keeps_first_salt: bool,
    state: ScramClientState,
}

#[derive(Default)]
struct SaltedPassword {
    salt: Vec<u8>,
    iterations: i32,
    bytes: Vec<u8>,
    /// If true, it is not derived again for another salt.
    is_final: bool,
}

/// `bare` is the first message without the GS2 header (`client-first-message-bare` in RFC 5802).
#[derive(Clone)]
enum ScramClientState {
    Initial,
    SentFirst { nonce: String, bare: String },
    SentFinal { server_signature: Bytes },
}

impl ScramClient {
    pub(in crate::sasl) fn new(
        mechanism: ScramMechanism,
        login: PasswordLogin,
        new_nonce: NonceSource,
    ) -> Self {
        Self {
            mechanism,
            login,
            new_nonce,
            cache: Arc::default(),
            keeps_first_salt: false,
            state: ScramClientState::Initial,
        }
    }

    /// After its first login, this client is refused once its credential has been stored anew, even with the
    /// same password, because each credential has a salt of its own.
    pub(in crate::sasl) fn for_one_credential(self) -> Self {
        Self {
            keeps_first_salt: true,
            ..self
        }
    }

    fn first_message(&self) -> Result<(String, ScramClientState), SaslError> {
        self.login.check_complete()?;
        let nonce = (self.new_nonce)()?;
        let extension = if self.login.is_token {
            ",tokenauth=true"
        } else {
            ""
        };
        let bare = format!("n={},r={nonce}{extension}", escape(&self.login.username));
        Ok((
            format!("{GS2_HEADER}{bare}"),
            ScramClientState::SentFirst { nonce, bare },
        ))
    }

    fn final_message(
        &self,
        nonce: &str,
        bare: &str,
        challenge: &[u8],
    ) -> Result<(String, ScramClientState), SaslError> {
        let first = ServerFirst::parse(challenge)
            .filter(|first| first.nonce.starts_with(nonce))
            .ok_or_else(|| invalid("the server's first message is malformed"))?;
        if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&first.iterations) {
            return Err(invalid(format!(
                "the server asks for {} iterations",
                first.iterations
            )));
        }
        let salted = self.salted_password(&first.salt, first.iterations);
        let without_proof = format!("c={},r={}", STANDARD.encode(GS2_HEADER), first.nonce);
        let auth_message = format!("{bare},{},{without_proof}", first.text);
        let proof = STANDARD.encode(self.mechanism.client_proof(&salted, &auth_message));
        let credential = self.mechanism.credential(&salted, &first.salt, first.iterations);
        let server_signature = self.mechanism.server_signature(&credential, &auth_message);
        Ok((
            format!("{without_proof},p={proof}"),
            ScramClientState::SentFinal { server_signature },
        ))
    }

    fn salted_password(&self, salt: &[u8], iterations: i32) -> Vec<u8> {
        let mut cache = self.cache.lock();
        if !cache.is_final && (cache.salt != salt || cache.iterations != iterations) {
            let bytes = self
                .mechanism
                .salted_password(&self.login.password, salt, iterations);
            *cache = SaltedPassword {
                salt: salt.to_vec(),
                iterations,
                bytes,
                is_final: false,
            };
        }
        cache.bytes.clone()
    }
}

impl ClientMechanism for ScramClient {
    fn start(&self, _: &str) -> Box<dyn ClientExchange> {
        Box::new(self.clone())
    }
}

impl ClientExchange for ScramClient {
    fn step(&mut self, challenge: &[u8], _: i64) -> Result<Option<Vec<u8>>, SaslError> {
        let (message, next) = match &self.state {
            ScramClientState::Initial => self.first_message()?,
            ScramClientState::SentFirst { nonce, bare } => self.final_message(nonce, bare, challenge)?,
            ScramClientState::SentFinal { server_signature } => {
                return match parse_server_final(challenge) {
                    Some(signature) if secrets_are_equal(&signature, server_signature) => {
                        self.cache.lock().is_final = self.keeps_first_salt;
                        Ok(None)
                    }
                    _ => Err(invalid("the server did not prove that it has the credential")),
                };
            }
        };
        self.state = next;
        Ok(Some(message.into_bytes()))
    }
}
