//! What the client of a remote store trusts: the system's authorities and the JVM's trust store together. No
//! JVM runs, but kavka reads the options that Kafka's would get from the environment, such as
//! `-Djavax.net.ssl.trustStore`.
//!
//! A server passes if either of two verifiers accepts it. The first follows the rules of the web, as the
//! clouds' own tools do. The second follows Java's rules, which also take a self-signed certificate that is
//! itself trusted. Only the second uses the JVM's options, so the options can only add to the servers that
//! pass. An option that cannot be used is therefore no reason to refuse the start.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::der;
use super::handshake::explain;
use super::jvm_guards::JvmGuards;
use super::store::StoreSettings;
use super::trust::TrustAnchors;
use super::verifier::PeerVerifier;
use kavka_config::ConfigError;
use kavka_telemetry::warn;

#[derive(Debug)]
pub struct HttpsTrust {
    /// `SSL_CERT_FILE` and `SSL_CERT_DIR` replace the system's own certificates.
    of_system: Vec<CertificateDer<'static>>,
    of_jvm: Vec<Vec<u8>>,
    /// The JVM's restrictions on certificates. If they cannot be read, only the rules of the web apply.
    guards: Option<Arc<JvmGuards>>,
}

impl HttpsTrust {
    pub fn load() -> Self {
        let warn = |error: &ConfigError| {
            warn!(
                "An option of the JVM cannot be used for the remote store, whose certificate may therefore be refused: {error}"
            );
        };
        // This makes an empty trust store an error, so that it gets a warning.
        let verifies_peers = true;
        let stores = StoreSettings::of_jvm().load(verifies_peers).inspect_err(warn);
        let anchors = stores.unwrap_or_default().anchors.unwrap_or_default();
        let of_jvm = anchors
            .certificates()
            .map(|anchor| anchor.as_raw().to_vec())
            .collect();
        Self {
            of_system: rustls_native_certs::load_native_certs().certs,
            of_jvm,
            guards: JvmGuards::of_process().inspect_err(warn).ok(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.of_system.is_empty() && self.of_jvm.is_empty()
    }

    /// The certificates in `further_pem` are trusted too.
    pub fn client_config(&self, trusts_system: bool, further_pem: &str) -> Result<ClientConfig, Error> {
        let provider = Arc::new(default_provider());
        let further = CertificateDer::pem_slice_iter(further_pem.as_bytes()).flatten();
        let of_system: &[CertificateDer<'static>] = if trusts_system { &self.of_system } else { &[] };
        let certificates: Vec<_> = of_system.iter().cloned().chain(further).collect();

        let mut verifiers: Vec<Arc<dyn ServerCertVerifier>> = Vec::new();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        // This fails if there is no root.
        if let Ok(verifier) =
            WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone()).build()
        {
            verifiers.push(verifier);
        }
        if let Some(guards) = self.guards.clone() {
            // Java's rules ignore the name constraints of an anchor and would let it sign any host, so a
            // certificate with such constraints is left out here.
            let encoded = certificates
                .iter()
                .map(|certificate| certificate.to_vec())
                .filter(|encoded| may_sign_any_name(encoded));
            let anchors = TrustAnchors::new(encoded.chain(self.of_jvm.iter().cloned()));
            let checks_host = true;
            verifiers.push(Arc::new(PeerVerifier::of_servers(
                Some(Arc::new(anchors)),
                guards,
                checks_host,
            )));
        }
        let schemes = provider.signature_verification_algorithms.supported_schemes();
        Ok(ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyVerifier { verifiers, schemes }))
            .with_no_client_auth())
    }
}

fn may_sign_any_name(encoded: &[u8]) -> bool {
    der::certificate(encoded).is_some_and(|certificate| matches!(certificate.name_constraints(), Ok(None)))
}

/// Accepts what one of its verifiers accepts.
#[derive(Debug)]
struct AnyVerifier {
    verifiers: Vec<Arc<dyn ServerCertVerifier>>,
    schemes: Vec<SignatureScheme>,
}

impl AnyVerifier {
    /// The error is that of the last verifier, which names the certificate and its fault.
    fn ask<T>(&self, verify: impl Fn(&dyn ServerCertVerifier) -> Result<T, Error>) -> Result<T, Error> {
        let mut failure = Error::from(CertificateError::UnknownIssuer);
        for verifier in &self.verifiers {
            match verify(verifier.as_ref()) {
                Ok(verified) => return Ok(verified),
                Err(error) => failure = error,
            }
        }
        Err(Error::General(format!(
            "{}; a store is checked by SSL_CERT_FILE and -Djavax.net.ssl.trustStore, and by no ssl.* setting",
            explain(&failure)
        )))
    }
}

impl ServerCertVerifier for AnyVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.ask(|verifier| verifier.verify_server_cert(leaf, intermediates, host, ocsp_response, now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ask(|verifier| verifier.verify_tls12_signature(message, leaf, signed))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.ask(|verifier| verifier.verify_tls13_signature(message, leaf, signed))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}
