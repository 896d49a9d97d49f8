//! The public keys of an identity provider (RFC 7517), and the check of a token's signature. Pure.
//!
//! A token only chooses among these keys. A key or an address in its own header is never used.

use aws_lc_rs::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;

use super::jwt::{self, Jwt, TokenError};

pub struct Jwks {
    keys: Vec<Jwk>,
}

struct Jwk {
    id: Option<String>,
    material: KeyMaterial,
}

enum KeyMaterial {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    Point { curve: String, bytes: Vec<u8> },
}

#[derive(Clone, Copy)]
enum JwsAlgorithm {
    Rsa(&'static RsaParameters),
    OnCurve(&'static str, &'static dyn VerificationAlgorithm),
}

impl JwsAlgorithm {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::OnCurve("P-256", &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::OnCurve("P-384", &signature::ECDSA_P384_SHA384_FIXED),
            "ES512" => Self::OnCurve("P-521", &signature::ECDSA_P521_SHA512_FIXED),
            "EdDSA" => Self::OnCurve("Ed25519", &signature::ED25519),
            _ => return None,
        })
    }
}

impl Jwks {
    /// Skips the keys that are not for signatures or of an unknown type, as RFC 7517 asks.
    pub fn parse(text: &str) -> Option<Self> {
        let document: Value = serde_json::from_str(text).ok()?;
        let keys = document["keys"]
            .as_array()?
            .iter()
            .filter_map(Jwk::parse)
            .collect();
        Some(Self { keys })
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn verify(&self, token: &Jwt) -> Result<(), TokenError> {
        let header = &token.header;
        let algorithm = header["alg"]
            .as_str()
            .and_then(JwsAlgorithm::named)
            .ok_or(TokenError::Algorithm)?;
        // Neither critical extensions nor a token nested in this one are supported.
        let content_type = header["cty"].as_str().unwrap_or_default().to_ascii_lowercase();
        if !header["crit"].is_null() || matches!(content_type.as_str(), "jwt" | "application/jwt") {
            return Err(TokenError::Header);
        }
        // A token without a key id is tried with every key. A key id that cannot be decoded must not get that
        // treatment. Our JSON parser gives an empty object in place of any undecodable string.
        if header["kid"].is_object() {
            return Err(TokenError::UnknownKey);
        }
        let id = header["kid"].as_str();
        let mut error = TokenError::UnknownKey;
        for key in self
            .keys
            .iter()
            .filter(|key| id.is_none() || key.id.as_deref() == id)
        {
            match key.has_signed(token, algorithm) {
                Some(true) => return Ok(()),
                Some(false) => error = TokenError::Signature,
                None => {}
            }
        }
        Err(error)
    }

    /// Strimzi's library takes only RSA and EC keys, and by default only those that say they are for signing.
    pub(super) fn parse_as_strimzi(text: &str, ignores_use: bool) -> Option<Self> {
        let document: Value = serde_json::from_str(text).ok()?;
        let all = document["keys"].as_array()?.iter();
        let taken = all.filter(|key| (ignores_use || key["use"] == "sig") && key["kty"] != "OKP");
        let keys = taken
            .filter(|key| has_consistent_use(key))
            .filter_map(Jwk::of_any_use)
            .collect();
        Some(Self { keys })
    }

    /// Only the last key with the token's key id is tried. A token without an id needs a key without one.
    pub(super) fn verify_as_strimzi(&self, token: &Jwt) -> Result<(), TokenError> {
        let algorithm = token.header["alg"].as_str().and_then(JwsAlgorithm::named);
        let key = self
            .keys
            .iter()
            .rfind(|key| key.id.as_deref() == token.header["kid"].as_str());
        match key.and_then(|key| key.has_signed(token, algorithm?)) {
            Some(true) => Ok(()),
            Some(false) => Err(TokenError::Signature),
            None => Err(TokenError::UnknownKey),
        }
    }

    pub(super) fn is_public_key(key: &Value) -> bool {
        Jwk::of_any_use(key).is_some() && key["d"].is_null()
    }
}

fn has_consistent_use(key: &Value) -> bool {
    let mut operations = key["key_ops"].as_array().into_iter().flatten();
    key["use"] != "sig" || operations.all(|operation| operation == "sign" || operation == "verify")
}

impl Jwk {
    fn parse(key: &Value) -> Option<Self> {
        let may_verify = key["key_ops"]
            .as_array()
            .is_none_or(|operations| operations.contains(&"verify".into()));
        if !may_verify || key["use"].as_str().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        Self::of_any_use(key)
    }

    fn of_any_use(key: &Value) -> Option<Self> {
        // Providers add or drop leading zeros, and aws-lc-rs wants an exact width. So a number is stripped of
        // its zeros and padded to `width` bytes. The numbers of an RSA key get no padding: their width is 0.
        let number = |name: &str, width: usize| {
            let digits: Vec<u8> = jwt::decode(key[name].as_str()?)?
                .into_iter()
                .skip_while(|byte| *byte == 0)
                .collect();
            Some([vec![0; width.saturating_sub(digits.len())], digits].concat())
        };
        // An uncompressed point is the byte 4 and then both coordinates, each of `width` bytes.
        let uncompressed = |width: usize| Some([vec![4], number("x", width)?, number("y", width)?].concat());
        let curve = key["crv"].as_str().unwrap_or_default();
        let point = |bytes| KeyMaterial::Point {
            curve: curve.to_owned(),
            bytes,
        };
        let material = match (key["kty"].as_str()?, curve) {
            ("RSA", _) => KeyMaterial::Rsa(RsaPublicKeyComponents {
                n: number("n", 0)?,
                e: number("e", 0)?,
            }),
            ("EC", "P-256") => point(uncompressed(32)?),
            ("EC", "P-384") => point(uncompressed(48)?),
            ("EC", "P-521") => point(uncompressed(66)?),
            ("OKP", "Ed25519") => point(jwt::decode(key["x"].as_str()?)?),
            _ => return None,
        };
        Some(Self {
            id: key["kid"].as_str().map(str::to_owned),
            material,
        })
    }

    /// Returns `None` if the key does not suit the algorithm.
    fn has_signed(&self, token: &Jwt, algorithm: JwsAlgorithm) -> Option<bool> {
        let message = token.signing_input.as_bytes();
        let result = match (&self.material, algorithm) {
            (KeyMaterial::Rsa(key), JwsAlgorithm::Rsa(parameters)) => {
                key.verify(parameters, message, &token.signature)
            }
            (KeyMaterial::Point { curve, bytes }, JwsAlgorithm::OnCurve(wanted, check))
                if curve == wanted =>
            {
                UnparsedPublicKey::new(check, bytes).verify(message, &token.signature)
            }
            _ => return None,
        };
        Some(result.is_ok())
    }
}
