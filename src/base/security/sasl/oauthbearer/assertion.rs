//! The JWT with which the node proves its identity to the token endpoint (KIP-1139).
//!
//! Each assertion reads its files, so they can be replaced while the node runs.

use std::path::PathBuf;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};

use super::endpoint::{ProviderError, file_setting, missing, read_file};
use super::jwt;
use crate::sasl::module_options::non_blank;
use crate::signing_key;
use crate::tls::store::{StoreError, pem_private_key};
use kavka_config::{ConfigError, ListenerSettings};

const ASSERTION_FILE: &str = "sasl.oauthbearer.assertion.file";
const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const TEMPLATE_FILE: &str = "sasl.oauthbearer.assertion.template.file";

pub(crate) enum Assertion {
    File(PathBuf),
    Signed(AssertionSigner),
}

impl Assertion {
    /// True if the client credentials grant is to send an assertion instead of a secret.
    pub fn is_configured(settings: &ListenerSettings) -> bool {
        [ASSERTION_FILE, "sasl.oauthbearer.assertion.claim.iss"]
            .iter()
            .any(|key| non_blank(settings, key).is_some())
    }

    pub fn new(settings: &ListenerSettings) -> Result<Self, ConfigError> {
        match file_setting(settings, ASSERTION_FILE)? {
            Some(path) => Ok(Self::File(path)),
            None => AssertionSigner::new(settings).map(Self::Signed),
        }
    }

    pub fn create(&self, now_ms: i64) -> Result<String, ProviderError> {
        match self {
            Self::File(path) => read_file(path),
            Self::Signed(signer) => signer.sign(&signer.signing_input(now_ms)?),
        }
    }
}

pub(crate) struct AssertionSigner {
    algorithm: String,
    key_file: PathBuf,
    passphrase: Option<String>,
    template_file: Option<PathBuf>,
    claims: Value,
    /// An assertion is valid for this long after it is made (`exp`), and this long before (`nbf`).
    valid_after_seconds: i32,
    valid_before_seconds: i32,
    includes_id: bool,
}

impl AssertionSigner {
    fn new(settings: &ListenerSettings) -> Result<Self, ConfigError> {
        let key = |name: &str| format!("sasl.oauthbearer.assertion.{name}");
        let claim = |name| Some((name, non_blank(settings, &key(&format!("claim.{name}")))?));
        let signer = Self {
            algorithm: settings.get::<String>(&key("algorithm"))?.to_uppercase(),
            key_file: file_setting(settings, KEY_FILE)?.ok_or_else(|| missing(settings, KEY_FILE))?,
            passphrase: non_blank(settings, &key("private.key.passphrase")).map(str::to_owned),
            template_file: file_setting(settings, TEMPLATE_FILE)?,
            claims: ["aud", "iss", "sub"].into_iter().filter_map(claim).collect(),
            valid_after_seconds: settings.get(&key("claim.exp.seconds"))?,
            valid_before_seconds: settings.get(&key("claim.nbf.seconds"))?,
            includes_id: settings.get(&key("claim.jti.include"))?,
        };
        // One assertion is made for the time 0 and thrown away, so that a bad file shows at the start instead
        // of at the first login.
        let trial = signer
            .signing_input(0)
            .map_err(|error| error.of_key(settings, TEMPLATE_FILE))?;
        signer
            .sign(&trial)
            .map_err(|error| error.of_key(settings, KEY_FILE))?;
        Ok(signer)
    }

    /// Returns the part of the JWT that is signed: its encoded header and claims. The template, such as
    /// `{"header":{"kid":"a"},"payload":{"sub":"b"}}`, overrides the configured claims, and what the node
    /// computes overrides the template.
    fn signing_input(&self, now_ms: i64) -> Result<String, ProviderError> {
        let (mut header, mut claims) = (json!({}), self.claims.clone());
        if let Some(path) = &self.template_file {
            let template: Value =
                serde_json::from_str(&read_file(path)?).map_err(|error| ProviderError::file(path, error))?;
            for (part, section) in [(&mut header, "header"), (&mut claims, "payload")] {
                for (name, value) in template[section].as_object().into_iter().flatten() {
                    part[name] = value.clone();
                }
            }
        }
        let now_seconds = now_ms / 1000;
        header["alg"] = json!(self.algorithm);
        header["typ"] = json!("JWT");
        claims["iat"] = json!(now_seconds);
        claims["exp"] = json!(now_seconds + i64::from(self.valid_after_seconds));
        claims["nbf"] = json!(now_seconds - i64::from(self.valid_before_seconds));
        if self.includes_id {
            let id = uuid::Builder::from_random_bytes(fastrand::u128(..).to_be_bytes()).into_uuid();
            claims["jti"] = json!(id.to_string());
        }
        Ok(jwt::signing_input(&header, &claims))
    }

    fn sign(&self, input: &str) -> Result<String, ProviderError> {
        let path = &self.key_file;
        let key =
            pem_private_key(&read_file(path)?, self.passphrase.as_deref()).map_err(|error| match error {
                StoreError::WrongKeyPassword => {
                    ProviderError::file(path, "the passphrase is missing or wrong")
                }
                StoreError::NoKey => ProviderError::file(path, "it holds no private key in PEM form"),
                error => ProviderError::file(path, error),
            })?;
        let (signature, complaint) = match self.algorithm.as_str() {
            "ES256" => (
                sign_es256(key.secret_der(), input),
                "ES256 needs a P-256 key in PKCS#8 form",
            ),
            // The only other value of `sasl.oauthbearer.assertion.algorithm` is RS256.
            _ => (
                sign_rs256(key.secret_der(), input),
                "RS256 needs an RSA key of 2048 to 4096 bits",
            ),
        };
        let signature = signature.ok_or_else(|| ProviderError::file(path, complaint))?;
        Ok(format!("{input}.{}", jwt::encode(signature)))
    }
}

fn sign_rs256(key: &[u8], input: &str) -> Option<Vec<u8>> {
    let key = signing_key::load(&PrivateKeyDer::try_from(key).ok()?)?;
    let signer = key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256])?;
    signer.sign(input.as_bytes()).ok()
}

fn sign_es256(key: &[u8], input: &str) -> Option<Vec<u8>> {
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key).ok()?;
    Some(pair.sign(&random, input.as_bytes()).ok()?.as_ref().to_vec())
}
