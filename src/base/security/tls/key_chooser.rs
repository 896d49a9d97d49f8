//! Picks the key of a key store that a peer is shown, in the order of Java's PKIX key manager.

use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Name};

use super::distinguished_name::canonical;
use super::scheme::Scheme;
use super::trust::{self, PeerRole};
use super::{der, host_name};

/// A key that signs only with the schemes that the operator permits.
#[derive(Debug)]
struct GuardedKey {
    key: Arc<dyn SigningKey>,
    permitted: Vec<SignatureScheme>,
}

impl SigningKey for GuardedKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let mut schemes = self.permitted.clone();
        schemes.retain(|scheme| offered.contains(scheme));
        self.key.choose_scheme(&schemes)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        self.key.algorithm()
    }
}

#[derive(Debug)]
pub(super) struct KeyChooser {
    keys: Vec<Arc<CertifiedKey>>,
}

impl KeyChooser {
    pub(super) fn new(keys: &[Arc<CertifiedKey>], schemes: &[&Scheme]) -> Self {
        let guarded = |certified: &Arc<CertifiedKey>| {
            let key = GuardedKey {
                key: certified.key.clone(),
                permitted: schemes.iter().map(|scheme| scheme.id()).collect(),
            };
            Arc::new(CertifiedKey::new(certified.cert.clone(), Arc::new(key)))
        };
        Self {
            keys: keys.iter().map(guarded).collect(),
        }
    }

    /// Returns the keys that the peer can verify, the best first. The dates are looked at for each handshake,
    /// so a renewed certificate takes over while the node runs. `role` is this node's own.
    fn usable(
        &self,
        schemes: &[SignatureScheme],
        role: PeerRole,
        host: Option<&str>,
    ) -> Vec<&Arc<CertifiedKey>> {
        let now_seconds = UnixTime::now().as_secs() as i64;
        // Most important first: the certificate allows this role, it is valid now, and it is for the host.
        let merits = |key: &CertifiedKey| {
            let leaf = der::certificate(key.cert.first()?)?;
            Some((
                trust::may_act_as(&leaf, role),
                trust::is_valid_at(&leaf, now_seconds),
                host.is_some_and(|host| host_name::is_for_host(&leaf, host)),
            ))
        };
        let mut keys: Vec<_> = self.keys.iter().collect();
        keys.retain(|key| key.key.choose_scheme(schemes).is_some());
        keys.sort_by_cached_key(|key| std::cmp::Reverse(merits(key)));
        keys
    }
}

impl ResolvesServerCert for KeyChooser {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let keys = self.usable(hello.signature_schemes(), PeerRole::Server, hello.server_name());
        // If no key is usable, any is returned. rustls then sends handshake_failure, as Java does.
        keys.first().copied().or(self.keys.first()).cloned()
    }
}

impl ResolvesClientCert for KeyChooser {
    /// Like Java, it sends no certificate rather than one from an issuer that the server has not named.
    fn resolve(&self, issuer_names: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let names = issuer_names
            .iter()
            .filter_map(|name| X509Name::from_der(name).ok());
        let names: Vec<_> = names.map(|(_, name)| canonical(&name)).collect();
        let is_wanted = |key: &&Arc<CertifiedKey>| {
            let mut chain = key.cert.iter().filter_map(|encoded| der::certificate(encoded));
            names.is_empty() || chain.any(|certificate| names.contains(&canonical(certificate.issuer())))
        };
        self.usable(schemes, PeerRole::Client, None)
            .into_iter()
            .find(is_wanted)
            .cloned()
    }

    fn has_certs(&self) -> bool {
        !self.keys.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::date_time_ymd;
    use rustls::crypto::aws_lc_rs::sign::any_supported_type;
    use rustls::pki_types::PrivateKeyDer;

    use super::*;
    use crate::tls::scheme::SCHEMES;
    use crate::tls::test_certificates::issue;

    #[test]
    fn certificate_that_is_valid_now_comes_first_and_then_that_of_the_host() {
        let keys = [
            ("a", 2000, 2001),
            ("a", 4000, 4001),
            ("b", 2000, 4000),
            ("a", 2000, 4000),
        ]
        .map(|(name, from, to)| {
            let identity = issue(name, None, |params| {
                (params.not_before, params.not_after) = (date_time_ymd(from, 1, 1), date_time_ymd(to, 1, 1));
            });
            let key = any_supported_type(&PrivateKeyDer::Pkcs8(identity.key.serialize_der().into())).unwrap();
            Arc::new(CertifiedKey::new(vec![identity.certificate.der().clone()], key))
        });
        let chooser = KeyChooser::new(&keys, &Vec::from_iter(&SCHEMES));
        let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256];
        assert_eq!(
            chooser.usable(&schemes, PeerRole::Server, Some("a"))[0].cert,
            keys[3].cert
        );
        assert_eq!(
            chooser.usable(&schemes, PeerRole::Server, None)[0].cert,
            keys[2].cert
        );
        assert_eq!(
            ResolvesClientCert::resolve(&chooser, &[], &schemes).unwrap().cert,
            keys[2].cert
        );
    }
}
