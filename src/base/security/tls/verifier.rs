//! Plugs the trust store and the permitted signature schemes into the handshakes of rustls.
//!
//! `guards.client` holds when this node is the client, and `guards.server` when it is the server.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerMisbehaved,
    ProtocolVersion, SignatureScheme,
};

use super::jvm_guards::JvmGuards;
use super::signature::SignatureFault;
use super::trust::{self, CertificateFault, PeerRole, TrustAnchors, TrustDemands, TrustError};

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
    guards: Arc<JvmGuards>,
    issuer_names: Vec<DistinguishedName>,
    checks_host: bool,
    requires_certificate: bool,
}

impl PeerVerifier {
    /// For a node that connects to others and verifies servers.
    pub(super) fn of_servers(
        anchors: Option<Arc<TrustAnchors>>,
        guards: Arc<JvmGuards>,
        checks_host: bool,
    ) -> Self {
        Self {
            anchors,
            guards,
            issuer_names: Vec::new(),
            checks_host,
            requires_certificate: true,
        }
    }

    /// For a listener, which verifies its clients and tells them the issuers that it trusts.
    pub(super) fn of_clients(
        anchors: Option<Arc<TrustAnchors>>,
        guards: Arc<JvmGuards>,
        requires_certificate: bool,
    ) -> Self {
        let checks_host = false;
        let mut verifier = Self::of_servers(anchors, guards, checks_host);
        verifier.requires_certificate = requires_certificate;
        let names: Vec<_> = verifier
            .anchors()
            .certificates()
            .map(|anchor| anchor.subject().as_raw().to_vec())
            .collect();
        // Each name travels with two bytes of length. If they do not fit, none is sent, and clients may show
        // a certificate of any issuer.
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

    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        role: PeerRole,
        host: Option<&str>,
        now: UnixTime,
    ) -> Result<(), TrustError> {
        // Java's properties can forbid an algorithm only below the authorities that come with Java (`jdkCA`).
        // kavka takes the system's authorities for those, and loads them only if there is such a rule.
        let asks_for_public = self.guards.disabled.asks_for_public_authorities();
        let demands = TrustDemands {
            role,
            host,
            now_seconds: now.as_secs() as i64,
            guards: &self.guards,
            public_anchors: asks_for_public.then(|| &*SYSTEM_ANCHORS),
        };
        self.anchors()
            .verify(&trust::parse(leaf)?, intermediates, &demands)
    }

    /// rustls leaves it to the verifier to refuse a scheme that was not offered.
    fn verify_handshake(
        &self,
        role: PeerRole,
        version: ProtocolVersion,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut schemes = self.guards.towards(role).schemes.iter();
        let scheme = schemes.find(|scheme| scheme.id() == signed.scheme);
        let scheme = scheme.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let leaf = trust::parse(leaf)?;
        let is_tls13 = version == ProtocolVersion::TLSv1_3;
        match scheme.verify(&trust::key_of(&leaf)?, is_tls13, message, signed.signature()) {
            Ok(()) => Ok(HandshakeSignatureValid::assertion()),
            Err(SignatureFault::Wrong) => Err(CertificateError::BadSignature.into()),
            Err(SignatureFault::Unsupported) => Err(CertificateFault::UnsupportedSignature.of(&leaf).into()),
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
        let host = self.checks_host.then(|| host.to_str());
        self.verify_chain(leaf, intermediates, PeerRole::Server, host.as_deref(), now)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_handshake(PeerRole::Server, ProtocolVersion::TLSv1_2, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_handshake(PeerRole::Server, ProtocolVersion::TLSv1_3, message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let schemes = self.guards.client.schemes.iter();
        schemes
            .filter(|scheme| scheme.can_sign_handshake())
            .map(|scheme| scheme.id())
            .collect()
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
        self.verify_chain(leaf, intermediates, PeerRole::Client, None, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_handshake(PeerRole::Client, ProtocolVersion::TLSv1_2, message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_handshake(PeerRole::Client, ProtocolVersion::TLSv1_3, message, leaf, signed)
    }

    /// This includes the schemes that cannot sign a handshake. A client with such a key then shows its
    /// certificate and is refused. Otherwise it would show none, and be taken for anonymous.
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.guards
            .server
            .schemes
            .iter()
            .map(|scheme| scheme.id())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::jvm_guards::jvm_guards_test::guards;

    #[test]
    fn only_a_listener_asks_for_keys_that_it_will_refuse() {
        let verifier = PeerVerifier::of_clients(Some(Arc::default()), Arc::new(guards(&[]).unwrap()), false);
        assert!(ClientCertVerifier::supported_verify_schemes(&verifier).contains(&SignatureScheme::ED448));
        assert!(!ServerCertVerifier::supported_verify_schemes(&verifier).contains(&SignatureScheme::ED448));
    }
}
