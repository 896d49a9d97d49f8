//! The signature schemes of a handshake, with Java's names for them. Pure.

use rustls::SignatureScheme;

use super::signature::HashFunction::{self, Sha1, Sha256, Sha384, Sha512};
use super::signature::{KeyType, PssParameters, SignatureFault, SignatureMethod, SubjectKey};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Scheme {
    code: u16,
    pub name: &'static str,
    /// The method, and the key that it needs in TLS 1.3. Ed448 has none, because kavka cannot verify it.
    pub signing: Option<(SignatureMethod, KeyType)>,
}

const fn scheme(code: u16, name: &'static str, method: SignatureMethod, key_type: KeyType) -> Scheme {
    Scheme {
        code,
        name,
        signing: Some((method, key_type)),
    }
}

const fn ecdsa(code: u16, name: &'static str, hash: HashFunction, curve: KeyType) -> Scheme {
    scheme(code, name, SignatureMethod::Ecdsa(hash), curve)
}

const fn pss(code: u16, name: &'static str, hash: HashFunction, key_type: KeyType) -> Scheme {
    let method = SignatureMethod::RsaPss(PssParameters::of_handshake(hash));
    scheme(code, name, method, key_type)
}

const fn pkcs1(code: u16, name: &'static str, hash: HashFunction) -> Scheme {
    scheme(code, name, SignatureMethod::RsaPkcs1(hash), KeyType::Rsa)
}

/// The schemes in the order of preference. No handshake succeeds with the last three, but a listener names
/// them all the same. A client whose certificate fits none of the named schemes sends no certificate, and
/// would then be taken for anonymous instead of being refused.
pub(super) static SCHEMES: [Scheme; 16] = [
    ecdsa(0x0503, "ecdsa_secp384r1_sha384", Sha384, KeyType::P384),
    ecdsa(0x0403, "ecdsa_secp256r1_sha256", Sha256, KeyType::P256),
    ecdsa(0x0603, "ecdsa_secp521r1_sha512", Sha512, KeyType::P521),
    scheme(0x0807, "ed25519", SignatureMethod::Ed25519, KeyType::Ed25519),
    pss(0x0806, "rsa_pss_rsae_sha512", Sha512, KeyType::Rsa),
    pss(0x0805, "rsa_pss_rsae_sha384", Sha384, KeyType::Rsa),
    pss(0x0804, "rsa_pss_rsae_sha256", Sha256, KeyType::Rsa),
    pkcs1(0x0601, "rsa_pkcs1_sha512", Sha512),
    pkcs1(0x0501, "rsa_pkcs1_sha384", Sha384),
    pkcs1(0x0401, "rsa_pkcs1_sha256", Sha256),
    pss(0x080b, "rsa_pss_pss_sha512", Sha512, KeyType::RsaPss(None)),
    pss(0x080a, "rsa_pss_pss_sha384", Sha384, KeyType::RsaPss(None)),
    pss(0x0809, "rsa_pss_pss_sha256", Sha256, KeyType::RsaPss(None)),
    Scheme {
        code: 0x0808,
        name: "ed448",
        signing: None,
    },
    pkcs1(0x0201, "rsa_pkcs1_sha1", Sha1),
    ecdsa(0x0203, "ecdsa_sha1", Sha1, KeyType::P256),
];

impl Scheme {
    pub(super) fn id(&self) -> SignatureScheme {
        self.code.into()
    }

    pub(super) fn can_sign_handshake(&self) -> bool {
        !matches!(
            self.signing,
            None | Some((SignatureMethod::RsaPkcs1(Sha1) | SignatureMethod::Ecdsa(Sha1), _))
        )
    }

    pub(super) fn verify(
        &self,
        key: &SubjectKey<'_>,
        is_tls13: bool,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureFault> {
        let (method, wanted_key_type) = match self.signing {
            Some(signing) if self.can_sign_handshake() => signing,
            _ => return Err(SignatureFault::Unsupported),
        };
        let fits = match (method, key.key_type) {
            (SignatureMethod::RsaPkcs1(_), _) if is_tls13 => false,
            // TLS 1.2 does not tie the hash to a curve.
            (SignatureMethod::Ecdsa(_), _) if !is_tls13 => true,
            // The key's own parameters do not matter here, because `key.verify` checks them.
            (_, KeyType::RsaPss(_)) => wanted_key_type == KeyType::RsaPss(None),
            (_, actual) => wanted_key_type == actual,
        };
        match fits {
            true => key.verify(method, message, signature),
            false => Err(SignatureFault::Wrong),
        }
    }
}
