//! Reads public keys and signature algorithms by what they mean, not by their bytes, and verifies. Pure.
//!
//! aws-lc-rs verifies all that it can. It refuses RSA keys of less than 2048 bits, but some generators leave
//! the top bits of a 2048-bit key empty. Where aws-lc-rs has no algorithm for such a short key, the crate
//! `rsa` verifies.

use aws_lc_rs::digest;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    self as aws, RsaParameters, RsaPssSaltLength, RsaSignaturePadding, VerificationAlgorithm,
};
use rsa::{BoxedUint, Pkcs1v15Sign, Pss};
use x509_parser::certificate::X509Certificate;

use super::der::{self, DerElement};

pub(super) const SUPPORTED_KEYS: &str =
    "RSA of 2048 to 8192 bits, ECDSA on P-256, P-384 or P-521, and Ed25519";

/// A key of 2041 bits is the smallest that has as many bytes as one of 2048.
const RSA_BITS: std::ops::RangeInclusive<u32> = 2041..=8192;
pub(super) const AWS_LC_RSA_BITS_MIN: u32 = 2048;

const RSA_PSS: &str = "1.2.840.113549.1.1.10";
const RSA: &str = "1.2.840.113549.1.1.1";
const EC_PUBLIC_KEY: &str = "1.2.840.10045.2.1";
const ED25519: &str = "1.3.101.112";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SignatureFault {
    Unsupported,
    Wrong,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HashFunction {
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

impl HashFunction {
    fn digest(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        }
    }

    pub(super) fn java_name(self) -> &'static str {
        match self {
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
            Self::Sha384 => "SHA384",
            Self::Sha512 => "SHA512",
        }
    }

    fn parse(identifier: &[u8]) -> Option<Self> {
        match algorithm_identifier(identifier)? {
            (oid, None) if oid == "2.16.840.1.101.3.4.2.1" => Some(Self::Sha256),
            (oid, None) if oid == "2.16.840.1.101.3.4.2.2" => Some(Self::Sha384),
            (oid, None) if oid == "2.16.840.1.101.3.4.2.3" => Some(Self::Sha512),
            _ => None,
        }
    }
}

/// Returns the identifier and the parameters. As in Java, a NULL is the same as no parameters.
fn algorithm_identifier(encoded: &[u8]) -> Option<(String, Option<DerElement<'_>>)> {
    match der::children(encoded)?[..] {
        [oid] => Some((oid.object_identifier()?, None)),
        [oid, parameters] => Some((
            oid.object_identifier()?,
            Some(parameters).filter(|parameters| parameters.encoded != der::NULL),
        )),
        _ => None,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PssParameters {
    pub hash: HashFunction,
    pub salt_bytes: u16,
}

impl PssParameters {
    /// TLS always takes a salt that is as long as the hash.
    pub(super) const fn of_handshake(hash: HashFunction) -> Self {
        let salt_bytes = match hash {
            HashFunction::Sha1 => 20,
            HashFunction::Sha256 => 32,
            HashFunction::Sha384 => 48,
            HashFunction::Sha512 => 64,
        };
        Self { hash, salt_bytes }
    }

    /// Reads RSASSA-PSS-params (RFC 4055). The mask must be made with the hash of the message.
    fn parse(parameters: DerElement<'_>) -> Option<Self> {
        const MGF1: &str = "1.2.840.113549.1.1.8";
        const HASH_TAG: u8 = 0xa0;
        const MASK_TAG: u8 = 0xa1;
        const SALT_LENGTH_TAG: u8 = 0xa2;
        const TRAILER_TAG: u8 = 0xa3;
        const DEFAULT_SALT_BYTES: u16 = 20;
        let (mut hash, mut mask_hash, mut salt_bytes) = (None, None, DEFAULT_SALT_BYTES);
        for field in der::children(parameters.encoded)? {
            let [value] = der::fields(field.encoded)?;
            match field.tag {
                HASH_TAG => hash = HashFunction::parse(value.encoded),
                MASK_TAG => {
                    let (_, of_mask) = algorithm_identifier(value.encoded).filter(|(oid, _)| oid == MGF1)?;
                    mask_hash = HashFunction::parse(of_mask?.encoded);
                }
                SALT_LENGTH_TAG => salt_bytes = value.small_integer()?,
                // The RFC allows no other trailer than 1.
                TRAILER_TAG if value.small_integer() == Some(1) => {}
                _ => return None,
            }
        }
        let hash = hash.filter(|hash| Some(*hash) == mask_hash)?;
        Some(Self { hash, salt_bytes })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SignatureMethod {
    RsaPkcs1(HashFunction),
    RsaPss(PssParameters),
    Ecdsa(HashFunction),
    Ed25519,
}

impl SignatureMethod {
    /// A certificate names its algorithm twice, inside and outside of its signed part. Returns `None` if the
    /// two differ, or if kavka lacks the algorithm.
    pub(super) fn of(certificate: &X509Certificate<'_>) -> Option<Self> {
        let [signed, outer] = der::fields(certificate.as_raw())?;
        let fields = der::children(signed.encoded)?;
        // The first SEQUENCE of the signed part, behind the version and the serial number, is the algorithm.
        let inner = fields.iter().find(|field| field.tag == der::SEQUENCE)?;
        Self::parse(outer.encoded).filter(|method| Some(*method) == Self::parse(inner.encoded))
    }

    pub(super) fn parse(identifier: &[u8]) -> Option<Self> {
        use HashFunction::{Sha1, Sha256, Sha384, Sha512};
        let (oid, parameters) = algorithm_identifier(identifier)?;
        Some(match (oid.as_str(), parameters) {
            // Java still accepts SHA-1 from a private authority.
            ("1.2.840.113549.1.1.5", None) => Self::RsaPkcs1(Sha1),
            ("1.2.840.113549.1.1.11", None) => Self::RsaPkcs1(Sha256),
            ("1.2.840.113549.1.1.12", None) => Self::RsaPkcs1(Sha384),
            ("1.2.840.113549.1.1.13", None) => Self::RsaPkcs1(Sha512),
            (RSA_PSS, Some(parameters)) => Self::RsaPss(PssParameters::parse(parameters)?),
            ("1.2.840.10045.4.3.2", None) => Self::Ecdsa(Sha256),
            ("1.2.840.10045.4.3.3", None) => Self::Ecdsa(Sha384),
            ("1.2.840.10045.4.3.4", None) => Self::Ecdsa(Sha512),
            (ED25519, None) => Self::Ed25519,
            _ => return None,
        })
    }

    /// Returns Java's name, such as `SHA256withRSA`.
    pub(super) fn java_name(self) -> String {
        match self {
            Self::RsaPkcs1(hash) => format!("{}withRSA", hash.java_name()),
            Self::Ecdsa(hash) => format!("{}withECDSA", hash.java_name()),
            Self::RsaPss(_) => "RSASSA-PSS".to_owned(),
            Self::Ed25519 => "Ed25519".to_owned(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Rsa,
    /// A key of RSA that is only for PSS. Its parameters fix the hash and the least length of the salt.
    RsaPss(Option<PssParameters>),
    P256,
    P384,
    P521,
    Ed25519,
}

impl KeyType {
    /// Returns Java's name of the algorithm, and then the names of the curve.
    pub(super) const fn java_names(self) -> &'static [&'static str] {
        match self {
            Self::Rsa => &["RSA"],
            Self::RsaPss(_) => &["RSASSA-PSS"],
            Self::P256 => &[
                "EC",
                "secp256r1",
                "NIST P-256",
                "X9.62 prime256v1",
                "1.2.840.10045.3.1.7",
            ],
            Self::P384 => &["EC", "secp384r1", "NIST P-384", "1.3.132.0.34"],
            Self::P521 => &["EC", "secp521r1", "NIST P-521", "1.3.132.0.35"],
            Self::Ed25519 => &["EdDSA", "Ed25519"],
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SubjectKey<'a> {
    pub key_type: KeyType,
    pub bits: u32,
    /// The point of a curve, or an RSAPublicKey.
    pub encoded: &'a [u8],
}

impl<'a> SubjectKey<'a> {
    /// Returns `None` if kavka cannot verify with the certificate's key.
    pub(super) fn of(certificate: &X509Certificate<'a>) -> Option<Self> {
        let [identifier, bit_string] = der::fields(certificate.tbs_certificate.subject_pki.raw)?;
        // A BIT STRING begins with the number of its unused bits.
        let encoded = bit_string.content.strip_prefix(&[0])?;
        let (oid, parameters) = algorithm_identifier(identifier.encoded)?;
        let (key_type, bits) = match (oid.as_str(), parameters) {
            (RSA, None) => (KeyType::Rsa, rsa_bits(encoded)?),
            (RSA_PSS, None) => (KeyType::RsaPss(None), rsa_bits(encoded)?),
            (RSA_PSS, Some(parameters)) => (
                KeyType::RsaPss(Some(PssParameters::parse(parameters)?)),
                rsa_bits(encoded)?,
            ),
            // Java takes only an uncompressed point, which begins with the byte 4.
            (EC_PUBLIC_KEY, Some(curve)) if encoded.starts_with(&[4]) => {
                match curve.object_identifier()?.as_str() {
                    "1.2.840.10045.3.1.7" => (KeyType::P256, 256),
                    "1.3.132.0.34" => (KeyType::P384, 384),
                    "1.3.132.0.35" => (KeyType::P521, 521),
                    _ => return None,
                }
            }
            (ED25519, None) if encoded.len() == 32 => (KeyType::Ed25519, 255),
            _ => return None,
        };
        Some(Self {
            key_type,
            bits,
            encoded,
        })
    }

    pub(super) fn allows_pss(&self, wanted: PssParameters) -> bool {
        match self.key_type {
            KeyType::Rsa | KeyType::RsaPss(None) => true,
            KeyType::RsaPss(Some(own)) => own.hash == wanted.hash && own.salt_bytes <= wanted.salt_bytes,
            _ => false,
        }
    }

    pub(super) fn verify(
        &self,
        method: SignatureMethod,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureFault> {
        use HashFunction::{Sha1, Sha256, Sha384, Sha512};
        use KeyType::{Ed25519, P256, P384, P521, Rsa};
        use SignatureMethod::{Ecdsa, RsaPkcs1, RsaPss};
        let verdict = |is_right: bool| {
            if is_right {
                Ok(())
            } else {
                Err(SignatureFault::Wrong)
            }
        };
        let is_short = self.bits < AWS_LC_RSA_BITS_MIN;
        // Java lets a key of PSS without parameters sign certificates with PKCS#1 padding, too.
        let key_type = if self.key_type == KeyType::RsaPss(None) {
            Rsa
        } else {
            self.key_type
        };
        // This owns the algorithm of PSS, the only one that is not a static.
        let with_salt;
        // The legacy algorithms of aws-lc-rs take short keys, but there is none for SHA-384 or PSS.
        let algorithm: &dyn VerificationAlgorithm = match (key_type, method) {
            (Rsa, RsaPkcs1(Sha1)) => &aws::RSA_PKCS1_1024_8192_SHA1_FOR_LEGACY_USE_ONLY,
            (Rsa, RsaPkcs1(Sha256)) => &aws::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
            (Rsa, RsaPkcs1(Sha512)) => &aws::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
            (Rsa, RsaPkcs1(Sha384)) if is_short => {
                return verdict(short_sha384_is_right(self.encoded, message, signature));
            }
            (Rsa, RsaPkcs1(Sha384)) => &aws::RSA_PKCS1_2048_8192_SHA384,
            (_, RsaPss(pss)) if self.allows_pss(pss) && is_short => {
                return verdict(short_pss_is_right(self.encoded, pss, message, signature));
            }
            (_, RsaPss(pss)) if self.allows_pss(pss) => {
                with_salt = RsaParameters::get(RsaSignaturePadding::PSS, pss.hash.digest(), KeySize::Rsa2048)
                    .ok_or(SignatureFault::Unsupported)?
                    .copy_with_pss_salt_length(RsaPssSaltLength::Custom(pss.salt_bytes));
                &with_salt
            }
            (P256, Ecdsa(Sha256)) => &aws::ECDSA_P256_SHA256_ASN1,
            (P256, Ecdsa(Sha384)) => &aws::ECDSA_P256_SHA384_ASN1,
            (P256, Ecdsa(Sha512)) => &aws::ECDSA_P256_SHA512_ASN1,
            (P384, Ecdsa(Sha256)) => &aws::ECDSA_P384_SHA256_ASN1,
            (P384, Ecdsa(Sha384)) => &aws::ECDSA_P384_SHA384_ASN1,
            (P384, Ecdsa(Sha512)) => &aws::ECDSA_P384_SHA512_ASN1,
            (P521, Ecdsa(Sha256)) => &aws::ECDSA_P521_SHA256_ASN1,
            (P521, Ecdsa(Sha384)) => &aws::ECDSA_P521_SHA384_ASN1,
            (P521, Ecdsa(Sha512)) => &aws::ECDSA_P521_SHA512_ASN1,
            (Ed25519, SignatureMethod::Ed25519) => &aws::ED25519,
            _ => return Err(SignatureFault::Wrong),
        };
        verdict(algorithm.verify_sig(self.encoded, message, signature).is_ok())
    }
}

/// Returns the modulus and the exponent without leading zeros.
fn rsa_numbers(encoded: &[u8]) -> Option<[&[u8]; 2]> {
    let [modulus, exponent] = der::fields(encoded)?;
    Some([modulus.unsigned_integer()?, exponent.unsigned_integer()?])
}

fn rsa_bits(encoded: &[u8]) -> Option<u32> {
    let [modulus, _] = rsa_numbers(encoded)?;
    let bits = u32::try_from(modulus.len() * 8).ok()? - modulus.first()?.leading_zeros();
    RSA_BITS.contains(&bits).then_some(bits)
}

/// The key for the crate `rsa`. Returns `None` if it is invalid, or its exponent has more than 8 bytes.
fn short_key(encoded: &[u8]) -> Option<rsa::PublicKey> {
    let numbers = rsa_numbers(encoded).filter(|[_, exponent]| (1..=8).contains(&exponent.len()))?;
    let [modulus, exponent] = numbers.map(BoxedUint::from_be_slice_vartime);
    rsa::PublicKey::new(modulus, exponent).ok()
}

fn short_pss_is_right(key: &[u8], pss: PssParameters, message: &[u8], signature: &[u8]) -> bool {
    let Some(key) = short_key(key) else {
        return false;
    };
    let salt_bytes = usize::from(pss.salt_bytes);
    let hash = digest::digest(pss.hash.digest(), message);
    let hash = hash.as_ref();
    let verified = match pss.hash {
        HashFunction::Sha1 => return false,
        HashFunction::Sha256 => key.verify(Pss::<sha2::Sha256>::new_with_salt(salt_bytes), hash, signature),
        HashFunction::Sha384 => key.verify(Pss::<sha2::Sha384>::new_with_salt(salt_bytes), hash, signature),
        HashFunction::Sha512 => key.verify(Pss::<sha2::Sha512>::new_with_salt(salt_bytes), hash, signature),
    };
    verified.is_ok()
}

fn short_sha384_is_right(key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let hash = digest::digest(&digest::SHA384, message);
    let padding = Pkcs1v15Sign::new::<sha2::Sha384>();
    short_key(key).is_some_and(|key| key.verify(padding, hash.as_ref(), signature).is_ok())
}

#[cfg(test)]
#[path = "signature_test.rs"]
mod signature_test;
