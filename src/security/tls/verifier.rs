//! Plugs the key store and the trust store into the handshakes of rustls.

use std::sync::{Arc, LazyLock};

use rustls::client::ResolvesClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::distinguished_name::canonical;
use super::trust::{self, CertificateFault, PeerRole, TrustAnchors, TrustError};
use super::{crypto_provider, der, host_name};

/// Java refuses a handshake message of more than 32 KiB.
const ISSUER_NAMES_BYTES_MAX: usize = 30_000;

static SYSTEM_ANCHORS: LazyLock<TrustAnchors> = LazyLock::new(|| {
    let certificates = rustls_native_certs::load_native_certs().certs;
    TrustAnchors::new(certificates.iter().map(|certificate| certificate.to_vec()))
});

/// Like Java, rustls then sends the alert certificate_unknown, whatever the fault is.
impl From<TrustError> for Error {
    fn from(error: TrustError) -> Self {
        CertificateError::Other(OtherError(Arc::new(error))).into()
    }
}

#[derive(Debug)]
pub(super) struct PeerVerifier {
    /// With `None`, the authorities of the system are trusted.
    anchors: Option<Arc<TrustAnchors>>,
    algorithms: WebPkiSupportedAlgorithms,
    issuer_names: Vec<DistinguishedName>,
    checks_host: bool,
    requires_certificate: bool,
}

impl PeerVerifier {
    pub(super) fn of_servers(anchors: Option<Arc<TrustAnchors>>, checks_host: bool) -> Self {
        Self {
            anchors,
            algorithms: crypto_provider().signature_verification_algorithms,
            issuer_names: Vec::new(),
            checks_host,
            requires_certificate: true,
        }
    }

    pub(super) fn of_clients(anchors: Option<Arc<TrustAnchors>>, requires_certificate: bool) -> Self {
        let mut verifier = Self::of_servers(anchors, false);
        verifier.requires_certificate = requires_certificate;
        let names: Vec<_> = verifier
            .anchors()
            .certificates()
            .map(|anchor| anchor.subject().as_raw().to_vec())
            .collect();
        if names.iter().map(|name| name.len() + 2).sum::<usize>() <= ISSUER_NAMES_BYTES_MAX {
            verifier.issuer_names = names.into_iter().map(DistinguishedName::from).collect();
        }
        verifier
    }

    fn anchors(&self) -> &TrustAnchors {
        match &self.anchors {
            Some(anchors) => anchors,
            None => &SYSTEM_ANCHORS,
        }
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (leaf, host, now) = (trust::parse(leaf)?, host.to_str(), now.as_secs() as i64);
        self.anchors()
            .verify(&leaf, intermediates, PeerRole::Server, now, &self.algorithms)?;
        if self.checks_host && !host_name::is_for_host(&leaf, &host) {
            return Err(CertificateFault::WrongHost(host.into_owned()).of(&leaf).into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let schemes = self
            .algorithms
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signed.scheme);
        let candidates = schemes.flat_map(|(_, algorithms)| algorithms.iter().copied());
        let leaf = trust::parse(leaf)?;
        match trust::verify_signature(candidates, &leaf, message, signed.signature()) {
            Ok(()) => Ok(HandshakeSignatureValid::assertion()),
            Err(CertificateFault::BadSignature) => Err(CertificateError::BadSignature.into()),
            Err(fault) => Err(fault.of(&leaf).into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let leaf = trust::parse(leaf)?;
        if !trust::has_supported_key(&leaf) {
            return Err(CertificateFault::UnsupportedSignature.of(&leaf).into());
        }
        verify_tls13_signature_with_raw_key(message, &leaf.public_key().raw.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.issuer_names
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (leaf, now) = (trust::parse(leaf)?, now.as_secs() as i64);
        self.anchors()
            .verify(&leaf, intermediates, PeerRole::Client, now, &self.algorithms)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Picks one of the keys of a key store for a peer.
#[derive(Debug)]
pub(super) struct KeyChooser(pub Vec<Arc<CertifiedKey>>);

impl KeyChooser {
    /// Returns the keys that the peer can verify. Those whose certificates allow the role come first.
    fn usable(&self, schemes: &[SignatureScheme], role: PeerRole) -> Vec<&Arc<CertifiedKey>> {
        let mut keys: Vec<_> = self
            .0
            .iter()
            .filter(|key| key.key.choose_scheme(schemes).is_some())
            .collect();
        keys.sort_by_key(|key| !leaf_of(key).is_some_and(|leaf| trust::may_act_as(&leaf, role)));
        keys
    }
}

fn leaf_of(key: &CertifiedKey) -> Option<X509Certificate<'_>> {
    der::certificate(key.cert.first()?)
}

impl ResolvesServerCert for KeyChooser {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut keys = self.usable(hello.signature_schemes(), PeerRole::Server);
        if let Some(host) = hello.server_name() {
            keys.sort_by_key(|key| !leaf_of(key).is_some_and(|leaf| host_name::is_for_host(&leaf, host)));
        }
        // With a key that does not fit, rustls sends handshake_failure, as Java does.
        keys.first().copied().or(self.0.first()).cloned()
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
        self.usable(schemes, PeerRole::Client)
            .into_iter()
            .find(is_wanted)
            .cloned()
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
