//! `delegation.token.secret.key`, from which every node derives the same HMAC for a token id (KIP-48). Pure.

use aws_lc_rs::hmac;
use bytes::Bytes;

use kavka_config::KafkaConfig;

pub struct TokenSecret(hmac::Key);

impl TokenSecret {
    /// Returns `None` if delegation tokens are switched off.
    pub fn of(config: &KafkaConfig) -> Option<Self> {
        let secret = config.original("delegation.token.secret.key")?.trim();
        (!secret.is_empty()).then(|| Self(hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes())))
    }

    pub fn hmac(&self, token_id: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.0, token_id.as_bytes()).as_ref())
    }

    /// The comparison takes constant time.
    pub fn is_hmac_of(&self, token_id: &str, candidate: &[u8]) -> bool {
        hmac::verify(&self.0, token_id.as_bytes(), candidate).is_ok()
    }
}
