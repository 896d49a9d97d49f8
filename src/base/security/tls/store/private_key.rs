//! Decrypts PKCS#8 keys, and makes a key that can sign from a key and its certificates.

use std::sync::Arc;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt, KeyIvInit};
use pkcs8::EncryptedPrivateKeyInfoRef;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};

use super::pss_key::PssKey;
use super::{StoreError, der};
use crate::signing_key;
use crate::tls::signature::{AWS_LC_RSA_BITS_MIN, KeyType, SubjectKey};

/// 1.2.840.113549.1.12.1.3, which `openssl pkcs8 -v1 PBE-SHA1-3DES` writes.
const PBE_SHA1_3DES: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x0c, 0x01, 0x03];
/// Java has the same limit for key stores.
const ITERATIONS_MAX: u32 = 5_000_000;
/// The tag of the public key within an ECPrivateKey (RFC 5915).
const EC_PUBLIC_KEY: u8 = 0xa1;

pub(super) fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let [algorithm, data] = der::fields(encrypted).ok_or(StoreError::Damaged)?;
    let [oid, parameters] = der::fields(algorithm.encoded).ok_or(StoreError::Damaged)?;
    if oid.content == PBE_SHA1_3DES {
        return decrypt_3des(parameters.encoded, data.content, password).ok_or(StoreError::WrongKeyPassword);
    }
    let info =
        EncryptedPrivateKeyInfoRef::try_from(encrypted).map_err(|_| StoreError::UnsupportedEncryption)?;
    let derivation = info
        .encryption_algorithm
        .pbes2()
        .and_then(|scheme| scheme.kdf.pbkdf2());
    if derivation.is_none_or(|derivation| derivation.iteration_count > ITERATIONS_MAX) {
        return Err(StoreError::UnsupportedEncryption);
    }
    let key = info.decrypt(password).map_err(|_| StoreError::WrongKeyPassword)?;
    Ok(key.as_bytes().to_vec())
}

/// Triple DES has a key of 24 bytes and blocks of 8. A wrong password may leave valid padding by chance, so
/// the result must also have the three fields of a PKCS#8 key.
fn decrypt_3des(parameters: &[u8], data: &[u8], password: &str) -> Option<Vec<u8>> {
    let [salt, encoded_iterations] = der::fields(parameters)?;
    // The number of iterations is in big-endian bytes.
    let mut iterations = 0_u32;
    for byte in encoded_iterations.content {
        iterations = iterations * 256 + u32::from(*byte);
        if iterations > ITERATIONS_MAX {
            return None;
        }
    }
    let derive = |purpose, length| {
        derive_key_utf8::<sha1::Sha1>(password, salt.content, purpose, iterations as i32, length).ok()
    };
    let (key, iv) = (
        derive(Pkcs12KeyType::EncryptionKey, 24)?,
        derive(Pkcs12KeyType::Iv, 8)?,
    );
    let cipher = cbc::Decryptor::<des::TdesEde3>::new_from_slices(&key, &iv).ok()?;
    cipher
        .decrypt_padded_vec::<Pkcs7>(data)
        .ok()
        .filter(|key| der::fields::<3>(key).is_some())
}

/// Pairs a private key with its chain. It fails unless the key is that of the first certificate.
pub(super) fn certify(key: &[u8], chain: &[Vec<u8>]) -> Result<CertifiedKey, StoreError> {
    let leaf = chain
        .first()
        .and_then(|leaf| der::certificate(leaf))
        .ok_or(StoreError::Damaged)?;
    let public = SubjectKey::of(&leaf).ok_or(StoreError::UnsupportedKey)?;
    let signer: Arc<dyn SigningKey> = match public.key_type {
        KeyType::Rsa if public.bits < signing_key::SHORT_RSA_BITS => return Err(StoreError::UnsupportedKey),
        KeyType::RsaPss(_) if public.bits < AWS_LC_RSA_BITS_MIN => return Err(StoreError::UnsupportedKey),
        KeyType::RsaPss(_) => Arc::new(PssKey::new(key, &public).ok_or(StoreError::KeyMismatch)?),
        _ => ordinary_signer(key, leaf.public_key().raw)?,
    };
    Ok(CertifiedKey::new(
        chain.iter().cloned().map(Into::into).collect(),
        signer,
    ))
}

fn ordinary_signer(key: &[u8], public_key_info: &[u8]) -> Result<Arc<dyn SigningKey>, StoreError> {
    let key = match with_ec_public_key(key, public_key_info) {
        Some(key) => PrivateKeyDer::Sec1(key.into()),
        None => PrivateKeyDer::try_from(key).map_err(|_| StoreError::Damaged)?,
    };
    // The certificate's type of key is supported, so a key that cannot be loaded is not its key.
    let signer = signing_key::load(&key).ok_or(StoreError::KeyMismatch)?;
    let bits_of = |info: &[u8]| der::fields(info).map(|[_algorithm, bits]| bits.content.to_vec());
    let belongs = signer
        .public_key()
        .is_some_and(|own| bits_of(&own) == bits_of(public_key_info));
    belongs.then_some(signer).ok_or(StoreError::KeyMismatch)
}

/// Java stores an EC key without its public half. So this returns each EC key in SEC1 form, with the public
/// half from the certificate. Loading the result checks that the halves match. Other types give `None`.
fn with_ec_public_key(pkcs8: &[u8], public_key_info: &[u8]) -> Option<Vec<u8>> {
    let [_version, _algorithm, wrapped] = der::fields(pkcs8)?;
    let [version, secret] = der::fields(wrapped.content)?;
    let is_ec_private_key = wrapped.content.first() == Some(&der::SEQUENCE)
        && version.tag == der::INTEGER
        && secret.tag == der::OCTET_STRING;
    if !is_ec_private_key {
        return None;
    }
    let [_algorithm, point] = der::fields(public_key_info)?;
    let public_key = der::encode(EC_PUBLIC_KEY, &[point.encoded]);
    Some(der::encode(
        der::SEQUENCE,
        &[version.encoded, secret.encoded, &public_key],
    ))
}
