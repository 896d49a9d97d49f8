//! The groups in which a handshake agrees on its keys, with Java's names for them.

use aws_lc_rs::agreement::{self, ECDH_P521, EphemeralPrivateKey, PublicKey, UnparsedPublicKey};
use aws_lc_rs::rand::SystemRandom;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved};

use super::signature::KeyType;

#[derive(Debug)]
pub(super) struct ExchangeGroup {
    pub name: &'static str,
    pub group: &'static dyn SupportedKxGroup,
    /// Java's names for the group's elliptic curve.
    pub curve_names: &'static [&'static str],
    pub curve_bits: u32,
}

/// In the order of preference.
pub(super) fn groups() -> [ExchangeGroup; 7] {
    let x25519: (&[&str], u32) = (&["XDH", "X25519"], 255);
    let (p256, p384) = (
        (KeyType::P256.java_names(), 256),
        (KeyType::P384.java_names(), 384),
    );
    let group = |name, group: &'static dyn SupportedKxGroup, (curve_names, curve_bits)| ExchangeGroup {
        name,
        group,
        curve_names,
        curve_bits,
    };
    [
        group("X25519MLKEM768", kx_group::X25519MLKEM768, x25519),
        group("x25519", kx_group::X25519, x25519),
        group("secp256r1", kx_group::SECP256R1, p256),
        group("secp384r1", kx_group::SECP384R1, p384),
        group("secp521r1", &P521Group, (KeyType::P521.java_names(), 521)),
        group("SecP256r1MLKEM768", kx_group::SECP256R1MLKEM768, p256),
        group("SecP384r1MLKEM1024", kx_group::SECP384R1MLKEM1024, p384),
    ]
}

/// rustls lacks this group. It is needed in TLS 1.2, where a server uses a certificate with a P-521 key only
/// if the client offers this group.
#[derive(Debug)]
struct P521Group;

impl SupportedKxGroup for P521Group {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let failed = |_| Error::FailedToGetRandomBytes;
        let private = EphemeralPrivateKey::generate(&ECDH_P521, &SystemRandom::new()).map_err(failed)?;
        let public = private.compute_public_key().map_err(failed)?;
        Ok(Box::new(P521Exchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct P521Exchange {
    private: EphemeralPrivateKey,
    public: PublicKey,
}

impl ActiveKeyExchange for P521Exchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = Error::from(PeerMisbehaved::InvalidKeyShare);
        // TLS allows only uncompressed points, which begin with the byte 4. The library checks that the point
        // is on the curve.
        if !peer.starts_with(&[4]) {
            return Err(invalid);
        }
        let peer = UnparsedPublicKey::new(&ECDH_P521, peer);
        agreement::agree_ephemeral(self.private, peer, invalid, |secret| {
            Ok(SharedSecret::from(secret))
        })
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
