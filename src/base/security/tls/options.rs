//! The protocols, ciphers and client authentication of a listener, and the configurations of rustls for them.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use rustls::server::NoServerSessionStorage;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};

use super::disabled_algorithms::AlgorithmUse;
use super::jvm_guards::{JvmGuards, SystemProperty, permitted};
use super::key_chooser::KeyChooser;
use super::key_exchange;
use super::store::Stores;
use super::verifier::PeerVerifier;
use kavka_config::{ConfigError, ListenerSettings};

const PROTOCOLS: &str = "ssl.enabled.protocols";
const CIPHER_SUITES: &str = "ssl.cipher.suites";
const CLIENT_AUTH: &str = "ssl.client.auth";
const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
/// Java knows these names, but has switched the protocols off.
const OLD_PROTOCOLS: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];

pub fn crypto_provider() -> CryptoProvider {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    CryptoProvider {
        kx_groups: key_exchange::groups().map(|known| known.group).to_vec(),
        ..provider
    }
}

/// Checks a listener's settings apart from its stores, and names the configured suites that kavka lacks.
pub fn lacking_suites(settings: &ListenerSettings<'_>) -> Result<Option<String>, ConfigError> {
    Ok(TlsOptions::without_sasl(settings)?.lacking_suites)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientAuth {
    None,
    Requested,
    Required,
}

#[derive(Debug, Clone)]
struct SharedGuards(Arc<JvmGuards>);

/// A process has one set of JVM guards, which never changes. So comparing the pointers is enough.
impl PartialEq for SharedGuards {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct TlsOptions {
    /// The permitted suites of the enabled protocols, in the order of preference.
    server_suites: Vec<SupportedCipherSuite>,
    client_suites: Vec<SupportedCipherSuite>,
    guards: SharedGuards,
    pub client_auth: ClientAuth,
    pub checks_host: bool,
    pub warnings: Vec<String>,
    /// Names the configured suites that kavka lacks.
    pub lacking_suites: Option<String>,
}

impl TlsOptions {
    pub(super) fn new(settings: &ListenerSettings<'_>, has_sasl: bool) -> Result<Self, ConfigError> {
        Self::with_guards(settings, has_sasl, JvmGuards::of_process()?)
    }

    /// SASL changes only whether a listener asks for certificates, so all else uses these options.
    pub(super) fn without_sasl(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        Self::new(settings, false)
    }

    pub(super) fn with_guards(
        settings: &ListenerSettings<'_>,
        has_sasl: bool,
        guards: Arc<JvmGuards>,
    ) -> Result<Self, ConfigError> {
        let mut warnings = Vec::from_iter(guards.warning.clone());
        let client_auth = read_client_auth(settings, has_sasl, &mut warnings)?;
        let checks_host = read_host_check(settings, &mut warnings);
        let enabled = cipher_suites(settings)?;
        // The properties `jdk.tls.{server,client}.cipherSuites` and `.protocols` are only defaults, which
        // apply if Kafka's own list is empty. `.protocols` applies only if, besides, `ssl.protocol` names no
        // version: `TLS` does not, but `TLSv1.3` does.
        let is_unset = |key| settings.get::<Vec<String>>(key).map(|names| names.is_empty());
        let has_no_version = settings
            .text("ssl.protocol")
            .is_some_and(|name| !name.starts_with("TLSv"));
        let uses_jvm_protocols = is_unset(PROTOCOLS)? && has_no_version;
        let uses_jvm_suites = is_unset(CIPHER_SUITES)?;
        let [server_suites, client_suites] = [&guards.server, &guards.client].map(|side| {
            let listed_protocols = side.protocols.as_ref().filter(|_| uses_jvm_protocols);
            let listed_suites = side.suites.as_ref().filter(|_| uses_jvm_suites);
            permitted_suites(&enabled.suites, &guards, listed_protocols, listed_suites)
        });
        Ok(Self {
            server_suites: server_suites?,
            client_suites: client_suites?,
            guards: SharedGuards(guards),
            lacking_suites: enabled.warning,
            client_auth,
            checks_host,
            warnings,
        })
    }

    /// Narrows the suites for a client of https. Java's https client ignores Kafka's `ssl.` lists, so the
    /// lists in the JVM's properties apply even if Kafka's are set.
    pub(super) fn for_https(mut self) -> Result<Self, ConfigError> {
        let guards = &*self.guards.0;
        let protocols = guards
            .https_protocols
            .as_ref()
            .or(guards.client.protocols.as_ref());
        let suites = guards.https_suites.as_ref().or(guards.client.suites.as_ref());
        self.client_suites = permitted_suites(&self.client_suites, guards, protocols, suites)?;
        Ok(self)
    }

    fn provider(&self, suites: &[SupportedCipherSuite]) -> Arc<CryptoProvider> {
        Arc::new(CryptoProvider {
            cipher_suites: suites.to_vec(),
            kx_groups: self.guards.0.groups.clone(),
            ..crypto_provider()
        })
    }

    /// Sessions are not resumed, so that each connection is judged by the trust store in force. The secrets
    /// are extracted, because after the handshake kavka or the kernel encrypts the records, not rustls.
    pub(super) fn server_config(&self, stores: &Stores) -> Result<Arc<ServerConfig>, ConfigError> {
        let guards = &self.guards.0;
        let builder = ServerConfig::builder_with_provider(self.provider(&self.server_suites))
            .with_protocol_versions(&versions(&self.server_suites))
            .map_err(|error| ConfigError::rule(error.to_string()))?;
        let builder = match self.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            wanted => {
                let verifier = PeerVerifier::of_clients(
                    stores.anchors.clone(),
                    guards.clone(),
                    wanted == ClientAuth::Required,
                );
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let mut config =
            builder.with_cert_resolver(Arc::new(KeyChooser::new(&stores.keys, &guards.server.schemes)));
        config.require_ems = guards.requires_extended_master_secret;
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.enable_secret_extraction = true;
        Ok(Arc::new(config))
    }

    pub(super) fn client_config(&self, stores: &Stores) -> Result<Arc<ClientConfig>, ConfigError> {
        let guards = &self.guards.0;
        let verifier = PeerVerifier::of_servers(stores.anchors.clone(), guards.clone(), self.checks_host);
        let mut config = ClientConfig::builder_with_provider(self.provider(&self.client_suites))
            .with_protocol_versions(&versions(&self.client_suites))
            .map_err(|error| ConfigError::rule(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(KeyChooser::new(&stores.keys, &guards.client.schemes)));
        config.require_ems = guards.requires_extended_master_secret;
        config.resumption = Resumption::disabled();
        config.enable_secret_extraction = true;
        Ok(Arc::new(config))
    }
}

fn read_client_auth(
    settings: &ListenerSettings<'_>,
    has_sasl: bool,
    warnings: &mut Vec<String>,
) -> Result<ClientAuth, ConfigError> {
    let client_auth = match &*settings.get::<String>(CLIENT_AUTH)?.to_lowercase() {
        "none" => return Ok(ClientAuth::None),
        "requested" => ClientAuth::Requested,
        _ => ClientAuth::Required,
    };
    let lacks_listener_prefix = settings.name_in_force(CLIENT_AUTH) == CLIENT_AUTH;
    if has_sasl && lacks_listener_prefix {
        warnings.push(format!(
            "{CLIENT_AUTH} applies to a SASL_SSL listener only as listener.name.{}.{CLIENT_AUTH}",
            settings.listener_name().to_lowercase()
        ));
        return Ok(ClientAuth::None);
    }
    Ok(client_auth)
}

/// True if a server's certificate must be for its host.
fn read_host_check(settings: &ListenerSettings<'_>, warnings: &mut Vec<String>) -> bool {
    match &*settings.text(IDENTIFICATION).unwrap_or("https").to_lowercase() {
        "" => false,
        "https" | "ldap" | "ldaps" => true,
        _ => {
            // Java fails only when it connects, so a listener that never does may have any value.
            let key = settings.name_in_force(IDENTIFICATION);
            warnings.push(format!(
                "{key} is taken as https; only an empty value switches the check off"
            ));
            true
        }
    }
}

fn versions(suites: &[SupportedCipherSuite]) -> Vec<&'static SupportedProtocolVersion> {
    suites.iter().map(SupportedCipherSuite::version).collect()
}

/// Keeps the suites that the JVM's properties neither disable nor leave out of a list. Each `against` gives
/// the reason to drop a suite, if there is one. If no suite is left, the error names those reasons.
fn permitted_suites(
    suites: &[SupportedCipherSuite],
    guards: &JvmGuards,
    listed_protocols: Option<&SystemProperty>,
    listed_suites: Option<&SystemProperty>,
) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
    permitted("protocol or cipher suite", suites.iter().copied(), |suite| {
        let protocol = if suite.version() == &TLS13 {
            "TLSv1.3"
        } else {
            "TLSv1.2"
        };
        let (name, disabled) = (java_name(suite), &guards.disabled);
        let entry = disabled
            .against(&AlgorithmUse::of(&[protocol]))
            .or_else(|| disabled.against_suite(&name));
        let reason = entry.map(ToString::to_string);
        reason
            .or_else(|| listed_protocols?.against(protocol))
            .or_else(|| listed_suites?.against(&name))
    })
}

fn invalid(settings: &ListenerSettings<'_>, key: &str, expected: impl ToString) -> ConfigError {
    ConfigError::invalid(
        &settings.name_in_force(key),
        settings.text(key).unwrap_or_default(),
        expected,
    )
}

fn protocols(settings: &ListenerSettings<'_>) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
    let unsupported = || invalid(settings, PROTOCOLS, "kavka speaks TLSv1.2 and TLSv1.3");
    let names: Vec<String> = settings.get(PROTOCOLS)?;
    let mut versions = Vec::new();
    for name in &names {
        match name.as_str() {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            name if OLD_PROTOCOLS.contains(&name) => {}
            _ => return Err(unsupported()),
        }
    }
    // As in Java, the list of enabled protocols overrides ssl.protocol.
    match (names.is_empty(), settings.text("ssl.protocol")) {
        (true, Some("TLSv1.2")) => Ok(vec![&TLS12]),
        (true, _) => Ok(vec![&TLS13, &TLS12]),
        (false, _) if versions.is_empty() => Err(unsupported()),
        (false, _) => Ok(versions),
    }
}

/// rustls's `TLS13_AES_128_GCM_SHA256` is `TLS_AES_128_GCM_SHA256` in Java.
fn java_name(suite: &SupportedCipherSuite) -> String {
    suite
        .suite()
        .as_str()
        .unwrap_or_default()
        .replace("TLS13_", "TLS_")
}

/// The suites that Kafka's settings enable.
struct EnabledSuites {
    suites: Vec<SupportedCipherSuite>,
    /// Names the configured suites that kavka lacks.
    warning: Option<String>,
}

fn cipher_suites(settings: &ListenerSettings<'_>) -> Result<EnabledSuites, ConfigError> {
    let versions = protocols(settings)?;
    let is_enabled = |suite: &SupportedCipherSuite| versions.contains(&suite.version());
    let available: Vec<_> = ALL_CIPHER_SUITES.iter().copied().filter(is_enabled).collect();
    let names: Vec<String> = settings.get(CIPHER_SUITES)?;
    if names.is_empty() {
        return Ok(EnabledSuites {
            suites: available,
            warning: None,
        });
    }
    let (mut suites, mut lacking) = (Vec::new(), Vec::new());
    for name in &names {
        match ALL_CIPHER_SUITES.iter().find(|suite| java_name(suite) == *name) {
            Some(suite) => suites.push(*suite),
            None => lacking.push(name.as_str()),
        }
    }
    suites.retain(is_enabled);
    if suites.is_empty() {
        let names: Vec<_> = available.iter().map(java_name).collect();
        let expected = format!("for the enabled protocols, kavka has {}", names.join(", "));
        return Err(invalid(settings, CIPHER_SUITES, expected));
    }
    let warning = (!lacking.is_empty()).then(|| {
        let key = settings.name_in_force(CIPHER_SUITES);
        format!(
            "kavka does not offer these suites of {key}: {}",
            lacking.join(", ")
        )
    });
    Ok(EnabledSuites { suites, warning })
}
