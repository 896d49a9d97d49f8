//! Loads a private key of this node for signing.

use std::sync::Arc;

use rsa::pkcs1::DecodeRsaPrivateKey;
use rsa::pkcs8::{DecodePrivateKey, EncodePublicKey};
use rsa::traits::PublicKeyParts;
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Sha256, Sha384, Sha512};

use crate::SystemRandom;

/// Some generators make an RSA key of this size when asked for 2048 bits. aws-lc-rs refuses to sign with such
/// a key, so the slower crate `rsa` does.
pub(crate) const SHORT_RSA_BITS: u32 = 2047;

type Sign = fn(&rsa::PrivateKey, &[u8]) -> rsa::Result<Vec<u8>>;

/// The preferred scheme comes first.
const SHORT_RSA_SCHEMES: [(SignatureScheme, Sign); 6] = [
    (SignatureScheme::RSA_PSS_SHA512, |key, message| {
        key.pss_sign_with_rng::<Sha512, _>(&mut SystemRandom, message)
    }),
    (SignatureScheme::RSA_PSS_SHA384, |key, message| {
        key.pss_sign_with_rng::<Sha384, _>(&mut SystemRandom, message)
    }),
    (SignatureScheme::RSA_PSS_SHA256, |key, message| {
        key.pss_sign_with_rng::<Sha256, _>(&mut SystemRandom, message)
    }),
    (SignatureScheme::RSA_PKCS1_SHA512, |key, message| {
        key.pkcs1v15_sign_with_rng::<Sha512, _>(&mut SystemRandom, message)
    }),
    (SignatureScheme::RSA_PKCS1_SHA384, |key, message| {
        key.pkcs1v15_sign_with_rng::<Sha384, _>(&mut SystemRandom, message)
    }),
    (SignatureScheme::RSA_PKCS1_SHA256, |key, message| {
        key.pkcs1v15_sign_with_rng::<Sha256, _>(&mut SystemRandom, message)
    }),
];

pub(crate) fn load(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    match rustls::crypto::aws_lc_rs::sign::any_supported_type(key) {
        Ok(key) => Some(key),
        Err(_) => Some(Arc::new(ShortRsaKey::new(key)?)),
    }
}

#[derive(Debug)]
struct ShortRsaKey(Arc<rsa::PrivateKey>);

impl ShortRsaKey {
    fn new(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let key = match key {
            PrivateKeyDer::Pkcs1(_) => rsa::PrivateKey::from_pkcs1_der(key.secret_der()).ok()?,
            _ => rsa::PrivateKey::from_pkcs8_der(key.secret_der()).ok()?,
        };
        (key.n().bit_width() == SHORT_RSA_BITS).then(|| Self(Arc::new(key)))
    }
}

impl SigningKey for ShortRsaKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (scheme, sign) = SHORT_RSA_SCHEMES
            .into_iter()
            .find(|(scheme, _)| offered.contains(scheme))?;
        let key = self.0.clone();
        Some(Box::new(ShortRsaSigner { key, scheme, sign }))
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        let encoded = self.0.as_public_key().to_public_key_der().ok()?;
        Some(encoded.into_vec().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::RSA
    }
}

#[derive(Debug)]
struct ShortRsaSigner {
    key: Arc<rsa::PrivateKey>,
    scheme: SignatureScheme,
    sign: Sign,
}

impl Signer for ShortRsaSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        (self.sign)(&self.key, message).map_err(|_| Error::General("the key could not sign".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use rsa::pkcs8::DecodePublicKey;

    use super::*;

    /// Made for this test alone, of two primes of 1024 bits.
    const RSA_OF_2047_BITS: &str = "\
        MIIEuwIBADANBgkqhkiG9w0BAQEFAASCBKUwggShAgEAAoIBAElgE0XVuaMQwCkPoHlNNZyadTXiVM1hu0ZN75Xc859euVUFjICe\
        cYNS4mN9sVJ2t8t50MrJBPI9VHRB9IK3I7WaIrK4RjWl0Ix9R59aB/Yi2xluRcWqDXkj7LGpP3mxfXfy4rtPwtGUb00mgY+f3eKz\
        laDDMt+CDnu6Z6BZZO36y2I2eBa4b5Te9YU5Sl1TgpbOYbwpUxEpvqN97h/TbsnpNzpzcNAI6Z9u0WrIeiQRT/55FrNupUnfarpt\
        GSXmsolpXcpBIasOniIssc/ECjHcqoZLfkDfjqmngH3lvp5XnAvJRrOOuCMI140BDBW8o0TIaalrWc02np4p4m5MOocCAwEAAQKC\
        AQAIovhhxfBd00DrFF3NKVtgHYYiW4ujyRckBVRoDWPXpGyoJ0kMcpnl3UGseEUA8dxcZPBAjjy4zqM8M+8125ymaYggBTSuZ+AO\
        SUi+5vf87slfSu2HgKapVaMsnkFMb6nXDo3FgnPp+1DGgfvKDgUuA/levNsmF8bgpWZBJ4SLxlMZp2ggm2vemdiTd2Fj4YB3SHBS\
        ySwOb95zEBi4hGwoiupfOfjb5k8hUK3Rx4gWiy2hI6slC7QocOxylA6OSf2BG9WKQOkZGD58IRwQc2QJH3hdrmcGiGlDI42yK/vQ\
        UcC0uEN2+RpMKffN1jhLF3f5GMinrJvwefeTMFs4fMeRAoGBAIsFHyObYt+q1YA9ohtk9dbS4qfh6zT48ZaOTNXko6U/wSxvi0bv\
        RswSYH7PHrd5NT33jxtDLpXFuljUpc1Yk7SAcTFbfPxK/0HXnc/kJLr2Yv9mAJ4MuFm3fKb+KQIpU95w2oRR6hjw7pZzdWUroaiX\
        PhVpffRBtZXvquBr5HQVAoGBAIceJyJNr0hMFDzitI7nR0qzwx5u3j9LQzYfdiEr0Q0CQW6+0Mwp7cEsKG+ZB52x/GNjufw2FFjr\
        c4852yuZiQbTfrCT/ISevN9/eIIotBFsE5qgocz9rgRPQupM6AMAWHb4BYThD1+ih4FJ7jYaf8Oi1EbTw5g3vqBOIAPGAY8rAoGA\
        fLXIfGG9bdZLlrIzhQ2pt+AQcfgpzqhv2NaouMxVvT0XJqydrbGiuhjWNYvKC18RUxiMaTF4TeVFyMBiSHbocekzIcrnsU/58m/h\
        YwhPpuS2ZFR1w1K34cvHZ+rikMzQLuDgNglhzqP79D15F5vvdlTO3dh3pDF6GxoYGSDQnQ0CgYA4pTB81hqc8aAuYlCV9GnT7Ibp\
        dEtiN5hG0WvBvk/W51ItLnv0i8NsD6ooFvy1ZM/NjxqCnN1s5dC9g+DZZ3Wl0faz6mab5ryB6jvIPW44O5oAYkVS3isdDWmdNn6x\
        +2wa/CG8Mmoyir3KOwdN0VAs4U+jHdZLM1uMcxRC4Lj4nwKBgCRGeW9N3O4CdIstVNClKRxrO1WqAZM4zow5NJ57c6y93L2zwIDB\
        kNTbUr9tLCOvhfc2fUp42p6N+WyNQhh2BmR01Ahtt2QN2QpEltgHbeLWBdXon4AO7B4arIbUIV+lbQl9XAueDfS+y/xlOJlJ1n6K\
        D2sTf9zP/SV0OLEmSedB";

    #[test]
    fn rsa_key_of_2047_bits_signs() {
        let der = base64::prelude::BASE64_STANDARD.decode(RSA_OF_2047_BITS).unwrap();
        let key = PrivateKeyDer::try_from(der).unwrap();
        assert!(rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).is_err());
        let key = load(&key).unwrap();
        let public = rsa::PublicKey::from_public_key_der(&key.public_key().unwrap()).unwrap();
        let sign = |scheme| key.choose_scheme(&[scheme]).unwrap().sign(b"message").unwrap();
        for (scheme, _) in SHORT_RSA_SCHEMES {
            assert_eq!(sign(scheme).len(), 256);
        }
        let pss = sign(SignatureScheme::RSA_PSS_SHA256);
        public.pss_verify::<Sha256>(b"message", &pss).unwrap();
        let pkcs1 = sign(SignatureScheme::RSA_PKCS1_SHA256);
        public.pkcs1v15_verify::<Sha256>(b"message", &pkcs1).unwrap();
    }
}
