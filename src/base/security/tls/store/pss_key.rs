//! Signs with a key whose certificate confines it to RSA-PSS. rustls has no such signer, and it can name
//! these schemes only in TLS 1.3.

use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as aws, KeyPair, RsaEncoding, RsaKeyPair};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

use super::der;
use crate::tls::scheme::SCHEMES;
use crate::tls::signature::{HashFunction, KeyType, SignatureMethod, SubjectKey};

#[derive(Debug)]
pub(super) struct PssKey(Vec<PssSigner>);

impl PssKey {
    /// `private` is PKCS#8 or PKCS#1. Returns `None` unless it belongs to `public`.
    pub(super) fn new(private: &[u8], public: &SubjectKey<'_>) -> Option<Self> {
        // The third field of PKCS#8 is an octet string with the PKCS#1 key. In PKCS#1 itself it is a number.
        let [_version, _algorithm, wrapped] = der::fields(private)?;
        let pkcs1 = if wrapped.tag == der::OCTET_STRING {
            wrapped.content
        } else {
            private
        };
        let pair = Arc::new(RsaKeyPair::from_der(pkcs1).ok()?);
        // `signing` has a scheme's method and the type of key that it needs. This picks the schemes
        // `rsa_pss_pss_*` whose parameters the certificate allows.
        let signers = SCHEMES.iter().filter_map(|scheme| match scheme.signing? {
            (SignatureMethod::RsaPss(pss), KeyType::RsaPss(_)) if public.allows_pss(pss) => Some(PssSigner {
                pair: pair.clone(),
                scheme: scheme.id(),
                hash: pss.hash,
            }),
            _ => None,
        });
        (pair.public_key().as_ref() == public.encoded).then(|| Self(signers.collect()))
    }
}

impl SigningKey for PssKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let signer = self.0.iter().find(|signer| offered.contains(&signer.scheme))?;
        Some(Box::new(signer.clone()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

#[derive(Debug, Clone)]
struct PssSigner {
    pair: Arc<RsaKeyPair>,
    scheme: SignatureScheme,
    hash: HashFunction,
}

impl Signer for PssSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let encoding: &dyn RsaEncoding = match self.hash {
            HashFunction::Sha512 => &aws::RSA_PSS_SHA512,
            HashFunction::Sha384 => &aws::RSA_PSS_SHA384,
            _ => &aws::RSA_PSS_SHA256,
        };
        let mut signature = vec![0; self.pair.public_modulus_len()];
        let signed = self
            .pair
            .sign(encoding, &SystemRandom::new(), message, &mut signature);
        signed.map_err(|_| Error::General("the key could not sign".to_owned()))?;
        Ok(signature)
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
