//! Derives the keys and proofs of SCRAM from a password. Pure.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use bytes::Bytes;

use crate::sasl::password::secrets_are_equal;
use kavka_protocol::StrBytes;
use kavka_protocol::records::metadata::UserScramCredentialRecord;

pub const MIN_ITERATIONS: i32 = 4096;
pub const MAX_ITERATIONS: i32 = 16384;

/// The numbers are those of requests and metadata records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

/// What a server keeps of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub salt: Bytes,
    pub stored_key: Bytes,
    pub server_key: Bytes,
    pub iterations: i32,
}

/// Keys do not belong in a log line.
impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("ScramCredential")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

impl ScramCredential {
    pub fn into_record(self, name: StrBytes, mechanism: ScramMechanism) -> UserScramCredentialRecord {
        UserScramCredentialRecord {
            name,
            mechanism: mechanism as i8,
            salt: self.salt,
            stored_key: self.stored_key,
            server_key: self.server_key,
            iterations: self.iterations,
            ..UserScramCredentialRecord::default()
        }
    }
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| *mechanism as i8 == code)
    }

    /// This takes milliseconds, on purpose.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let iterations = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let mut salted = vec![0; self.hmac_algorithm().digest_algorithm().output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }

    pub fn credential(self, salted_password: &[u8], salt: &[u8], iterations: i32) -> ScramCredential {
        ScramCredential {
            salt: Bytes::copy_from_slice(salt),
            stored_key: self.hash(&self.hmac(salted_password, "Client Key")),
            server_key: self.hmac(salted_password, "Server Key"),
            iterations,
        }
    }

    pub(super) fn client_proof(self, salted_password: &[u8], auth_message: &str) -> Vec<u8> {
        let client_key = self.hmac(salted_password, "Client Key");
        xor(&client_key, &self.hmac(&self.hash(&client_key), auth_message))
    }

    /// A proof is the client key XOR the signature (RFC 5802). So a second XOR gives the client key back,
    /// whose hash must be the stored key.
    pub(super) fn is_valid_proof(
        self,
        credential: &ScramCredential,
        auth_message: &str,
        proof: &[u8],
    ) -> bool {
        let signature = self.hmac(&credential.stored_key, auth_message);
        proof.len() == signature.len()
            && secrets_are_equal(&self.hash(&xor(proof, &signature)), &credential.stored_key)
    }

    pub(super) fn server_signature(self, credential: &ScramCredential, auth_message: &str) -> Bytes {
        self.hmac(&credential.server_key, auth_message)
    }

    fn hmac_algorithm(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn hash(self, data: &[u8]) -> Bytes {
        Bytes::copy_from_slice(digest::digest(self.hmac_algorithm().digest_algorithm(), data).as_ref())
    }

    fn hmac(self, key: &[u8], text: &str) -> Bytes {
        Bytes::copy_from_slice(
            hmac::sign(&hmac::Key::new(self.hmac_algorithm(), key), text.as_bytes()).as_ref(),
        )
    }
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}
