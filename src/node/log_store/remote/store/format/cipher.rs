//! Encrypts remote segments, chunk by chunk, with AES-256-GCM and a new key for each segment.
//!
//! That key is encrypted with RSA-OAEP under one of the node's key pairs, and stored in the manifest, the
//! object that describes the segment. A stored chunk is its nonce, the encrypted bytes and the tag. The
//! format is that of Aiven's plug-in for tiered storage.

use std::collections::BTreeMap;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rsa::pkcs8::{DecodePrivateKey, DecodePublicKey};
use sha3::Sha3_512;

use crate::store::damaged;
use kavka_buckets::{StoreError, StoreResult};
use kavka_config::ConfigError;
use kavka_config::store_settings::KeyPairFiles;
use kavka_security::SystemRandom;

const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
/// What encryption adds to a chunk: the nonce and the tag.
pub(crate) const OVERHEAD_BYTES: usize = NONCE_LEN + TAG_BYTES;
/// A new segment gets this much additional authenticated data. A manifest that is read may have more.
const AAD_BYTES: usize = 32;
const AAD_BYTES_MAX: usize = 256;
const SHOWN_ID_CHARS_MAX: usize = 64;

/// A segment's key as its manifest has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WrappedKey {
    /// The key pair's id, a colon, and the encrypted key in base64.
    pub(crate) data_key: String,
    /// GCM's additional authenticated data, which is the same for all chunks of the segment.
    pub(crate) aad: Vec<u8>,
}

pub(crate) struct Cipher {
    key: LessSafeKey,
    aad: Vec<u8>,
}

/// The node's key pairs, by their ids.
pub(crate) struct KeyRing(BTreeMap<String, (rsa::PublicKey, rsa::PrivateKey)>);

fn cannot_encrypt<E>(_: E) -> StoreError {
    StoreError::Unavailable("the segment cannot be encrypted".to_owned())
}

fn random<const N: usize>() -> StoreResult<[u8; N]> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(cannot_encrypt)?;
    Ok(bytes)
}

fn read_pem<T>(path: &Path, kind: &str, parse: impl Fn(&[u8]) -> Option<T>) -> Result<T, ConfigError> {
    let failed = |reason| ConfigError::File {
        path: path.to_owned(),
        reason,
    };
    let text = kavka_config::text::read(path).map_err(|error| failed(error.to_string()))?;
    let lines = text
        .lines()
        .map(str::trim)
        .skip_while(|line| !line.starts_with("-----BEGIN"));
    let body: String = lines
        .skip(1)
        .take_while(|line| !line.starts_with("-----END"))
        .collect();
    let key = STANDARD.decode(body).ok().and_then(|der| parse(&der));
    key.ok_or_else(|| failed(format!("it is not the PEM of {kind}")))
}

impl KeyRing {
    pub(crate) fn load(pairs: &[KeyPairFiles]) -> Result<Self, ConfigError> {
        let mut ring = BTreeMap::new();
        for KeyPairFiles { id, public, private } in pairs {
            let public = read_pem(public, "a public RSA key", |der| {
                rsa::PublicKey::from_public_key_der(der).ok()
            })?;
            let private = read_pem(private, "a private RSA key in PKCS#8", |der| {
                rsa::PrivateKey::from_pkcs8_der(der).ok()
            })?;
            // Otherwise the node would store segments that nobody can read, and delete its own copies.
            if *private.as_public_key() != public {
                return Err(ConfigError::rule(format!(
                    "The two keys of the key pair {id} do not belong together."
                )));
            }
            // A trial shows whether the pair can encrypt a segment's key.
            if public
                .oaep_encrypt_with_rng::<Sha3_512, _>(&mut SystemRandom, &[0; KEY_BYTES])
                .is_err()
            {
                return Err(ConfigError::rule(format!(
                    "The key pair {id} is too short; use at least 2048 bits."
                )));
            }
            ring.insert(id.clone(), (public, private));
        }
        Ok(Self(ring))
    }

    pub(crate) fn new_cipher(&self, pair_id: &str) -> StoreResult<(Cipher, WrappedKey)> {
        let (public, _) = self.0.get(pair_id).ok_or_else(|| cannot_encrypt(()))?;
        let (key, aad) = (random::<KEY_BYTES>()?, random::<AAD_BYTES>()?.to_vec());
        let wrapped = public.oaep_encrypt_with_rng::<Sha3_512, _>(&mut SystemRandom, &key);
        let data_key = format!("{pair_id}:{}", STANDARD.encode(wrapped.map_err(cannot_encrypt)?));
        let cipher = Cipher::new(&key, &aad).ok_or_else(|| cannot_encrypt(()))?;
        Ok((cipher, WrappedKey { data_key, aad }))
    }

    pub(crate) fn cipher_of(&self, wrapped: &WrappedKey) -> StoreResult<Cipher> {
        let undecryptable = || damaged("the segment's key cannot be decrypted");
        let (id, text) = wrapped.data_key.rsplit_once(':').ok_or_else(undecryptable)?;
        let Some((_, private)) = self.0.get(id) else {
            let id: String = id.chars().take(SHOWN_ID_CHARS_MAX).collect();
            let lack = format!(
                "the segment is encrypted with the key pair {id:?}, which encryption.key.pairs lacks"
            );
            return Err(StoreError::Unavailable(lack));
        };
        let encrypted = STANDARD.decode(text).map_err(|_| undecryptable())?;
        let key = private.oaep_decrypt_with_rng::<Sha3_512, _>(&mut SystemRandom, &encrypted);
        key.ok()
            .and_then(|key| Cipher::new(&key, &wrapped.aad))
            .ok_or_else(undecryptable)
    }
}

impl Cipher {
    fn new(key: &[u8], aad: &[u8]) -> Option<Self> {
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
        (aad.len() <= AAD_BYTES_MAX).then(|| Self {
            key,
            aad: aad.to_vec(),
        })
    }

    /// Appends the encrypted chunk to `stored`.
    pub(crate) fn seal(&self, chunk: &[u8], stored: &mut Vec<u8>) -> StoreResult<()> {
        let nonce = random::<NONCE_LEN>()?;
        stored.reserve(chunk.len() + OVERHEAD_BYTES);
        stored.extend_from_slice(&nonce);
        let start = stored.len();
        stored.extend_from_slice(chunk);
        let (nonce, aad) = (Nonce::assume_unique_for_key(nonce), Aad::from(&self.aad));
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce, aad, &mut stored[start..]);
        stored.extend_from_slice(tag.map_err(cannot_encrypt)?.as_ref());
        Ok(())
    }

    /// Decrypts a chunk where it lies.
    pub(crate) fn open<'a>(&self, stored: &'a mut [u8]) -> StoreResult<&'a [u8]> {
        let opened = stored.split_first_chunk_mut().and_then(|(nonce, rest)| {
            let (nonce, aad) = (Nonce::assume_unique_for_key(*nonce), Aad::from(&self.aad));
            self.key.open_in_place(nonce, aad, rest).ok()
        });
        Ok(opened.ok_or_else(|| damaged("a chunk cannot be decrypted"))?)
    }
}
