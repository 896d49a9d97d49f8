//! The TLS of one listener, for the connections that it accepts and for those that are made to it elsewhere.
//!
//! New stores apply to new connections. Stores that fail a check never replace those in force. A thread looks
//! at the files of the key store and the trust store at intervals, and notices a change by their
//! `FileStamps`: the inode, the size and the time of the last change.
//!
//! `is_start` is true for the stores of the node's file, and for those of the dynamic configs that the node
//! finds in its first metadata. Neither has to be compatible with the stores before it.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::{ClientConfig, ServerConfig};

use super::distinguished_name::rfc2253;
use super::handshake::{self, HandshakeError};
use super::host_name::is_for_host;
use super::options::{ClientAuth, TlsOptions};
use super::principal_mapper::PrincipalMapper;
use super::replacement::ReplacementRules;
use super::store::{FileStamps, StoreSettings, Stores};
use super::trust;
use crate::{Principal, Socket};
use kavka_config::listeners::SecurityProtocol;
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings};
use kavka_telemetry::{info, warn};

/// Files that were refused are tried again after this many looks, because a certificate may become valid.
const LOOKS_BETWEEN_RETRIES: u64 = 60;
/// The warning of `warn_of_anonymous` is logged for at most this many hosts.
const ANONYMOUS_HOSTS_MAX: usize = 1_000;
/// A client always verifies its server, so its trust store must not be empty.
const CLIENT_VERIFIES_PEERS: bool = true;

/// Makes TLS connections to other nodes.
pub struct TlsClient {
    config: ArcSwap<ClientConfig>,
    followed: Option<Box<FollowedStores>>,
}

struct FollowedStores {
    options: TlsOptions,
    settings: StoreSettings,
    shows_certificate: bool,
    /// The stamps of the files when they were last read, even if that has failed.
    stamps: Mutex<FileStamps>,
}

impl FollowedStores {
    fn read(&self) -> Result<Arc<ClientConfig>, ConfigError> {
        let mut stores = self.settings.load(CLIENT_VERIFIES_PEERS)?;
        if !self.shows_certificate {
            stores.keys.clear();
        }
        self.options.client_config(&stores)
    }
}

impl fmt::Debug for TlsClient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("TlsClient").finish_non_exhaustive()
    }
}

impl TlsClient {
    /// Returns a client whose stores are read once.
    pub fn new(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        Self::with_options(settings, &TlsOptions::without_sasl(settings)?)
    }

    /// Returns a client that reads its stores again when their files have changed.
    pub fn following_files(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        let shows_certificate = true;
        Self::following(settings, shows_certificate)
    }

    fn following(settings: &ListenerSettings<'_>, shows_certificate: bool) -> Result<Self, ConfigError> {
        let stores = StoreSettings::new(settings)?;
        let followed = FollowedStores {
            options: TlsOptions::without_sasl(settings)?,
            stamps: Mutex::new(stores.stamps()),
            settings: stores,
            shows_certificate,
        };
        Ok(Self {
            config: followed.read()?.into(),
            followed: Some(Box::new(followed)),
        })
    }

    /// Returns a client that also obeys the JVM's `https.protocols` and `https.cipherSuites`.
    pub(crate) fn for_https(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        Self::with_options(settings, &TlsOptions::without_sasl(settings)?.for_https()?)
    }

    /// Like [`Self::following_files`], but the client shows none of the settings' certificates.
    pub(crate) fn without_certificate(settings: &ListenerSettings<'_>) -> Result<Self, ConfigError> {
        let shows_certificate = false;
        Self::following(settings, shows_certificate)
    }

    fn with_options(settings: &ListenerSettings<'_>, options: &TlsOptions) -> Result<Self, ConfigError> {
        let config = options.client_config(&StoreSettings::new(settings)?.load(CLIENT_VERIFIES_PEERS)?)?;
        Ok(Self {
            config: config.into(),
            followed: None,
        })
    }

    pub fn config(&self) -> Arc<ClientConfig> {
        if let Some(followed) = &self.followed {
            let (stamps, mut stamps_read) = (followed.settings.stamps(), followed.stamps.lock());
            if std::mem::replace(&mut *stamps_read, stamps) != stamps {
                match followed.read() {
                    Ok(config) => self.config.store(config),
                    Err(error) => warn!("a client in this node keeps its old stores: {error}"),
                }
            }
        }
        self.config.load_full()
    }

    pub async fn connect(&self, socket: &mut Socket, host: &str) -> Result<(), HandshakeError> {
        let session = handshake::connect(socket.tcp(), self.config(), host).await?;
        socket.start_session(session);
        Ok(())
    }
}

struct ListenerState {
    options: TlsOptions,
    stores: Stores,
    /// The latest settings, even if their stores were refused.
    settings: StoreSettings,
    /// The stamps of the files when they were last read.
    stamps_read: FileStamps,
    /// The stamps of the files at the last look.
    stamps_seen: FileStamps,
    /// While the latest stores are refused, this counts the looks at their files.
    looks_since_refusal: Option<u64>,
    /// The reason why no stores are in force yet. Until there are, each handshake fails.
    start_failure: Option<ConfigError>,
}

/// When a listener has no valid certificate any more.
#[derive(Debug, Clone)]
pub struct CertificateEnd {
    pub expires_ms: i64,
    /// The subject of the certificate that ends, unless it is the listener's own.
    pub issuer: Option<String>,
    /// The key store, unless the configs hold it as text.
    pub file: Option<String>,
}

pub struct ListenerTls {
    pub name: String,
    /// Counts the clients that a handshake has let in. With SASL, the login counts them instead.
    pub authenticated: AtomicU64,
    pub refused: AtomicU64,
    has_sasl: bool,
    /// True if certificates are optional and no SASL login follows, so that a client without one is
    /// anonymous.
    requests_certificates: AtomicBool,
    /// The hosts for which `warn_of_anonymous` has logged its warning.
    anonymous_hosts: Mutex<BTreeSet<IpAddr>>,
    /// This node listens under this name itself.
    pub(super) is_bound: bool,
    is_inter_broker: bool,
    /// This node connects to the listener of this name on other nodes.
    is_outbound: bool,
    mapper: PrincipalMapper,
    rules: ReplacementRules,
    /// `connection.failed.authentication.delay.ms`
    pub failure_delay: Duration,
    server: ArcSwap<ServerConfig>,
    client: Arc<TlsClient>,
    certificate_end: Mutex<Option<CertificateEnd>>,
    advertised_host: Option<String>,
    /// What [`Self::why_clients_may_refuse`] returns.
    doubt: Mutex<String>,
    /// No connection takes this lock, so it may be held while files are read.
    state: Mutex<ListenerState>,
}

fn advertised_host(config: &KafkaConfig, listener: &str) -> Option<String> {
    let mut all = config
        .advertised_broker_listeners
        .iter()
        .chain(&config.advertised_controller_listeners);
    let endpoint = all.find(|it| it.listener_name == listener && !it.host.is_empty())?;
    Some(endpoint.host.clone())
}

fn doubt_about(stores: &Stores, host: Option<&str>) -> String {
    let own = Vec::from_iter(
        stores
            .keys
            .iter()
            .filter_map(|key| trust::parse(key.cert.first()?).ok()),
    );
    match (own.first(), host) {
        (None, _) => "the listener has no certificate, so it needs ssl.keystore.location".to_owned(),
        (_, Some(host)) if !own.iter().any(|certificate| is_for_host(certificate, host)) => {
            format!("the listener's certificate is not for its advertised host {host}")
        }
        (Some(first), _) => format!(
            "the client must trust the issuer {}, and come by a host that the certificate names",
            rfc2253(first.issuer())
        ),
    }
}

impl fmt::Debug for ListenerTls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ListenerTls({})", self.name)
    }
}

impl ListenerTls {
    /// If the stores cannot be used, [`Self::check_started`] tells why.
    pub fn new(config: &KafkaConfig, name: &str) -> Result<Self, ConfigError> {
        const RULES: &str = "ssl.principal.mapping.rules";
        let settings = ListenerSettings::new(config, name);
        let has_sasl = config.listener_security_protocol_map.get(name) == Some(&SecurityProtocol::SaslSsl);
        let is_inter_broker = config.is_broker() && name == config.inter_broker_listener_name;
        let options = TlsOptions::new(&settings, has_sasl)?;
        // These empty stores stand in until `reload` below has read the real ones.
        let stores = Stores::trusting_nobody();
        let rules: String = settings.get(RULES)?;
        let delay_ms: i32 = config.get("connection.failed.authentication.delay.ms")?;
        let listener = Self {
            name: name.to_owned(),
            authenticated: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            has_sasl,
            requests_certificates: AtomicBool::new(false),
            anonymous_hosts: Mutex::default(),
            is_bound: config
                .listeners
                .iter()
                .any(|endpoint| endpoint.listener_name == name),
            is_inter_broker,
            is_outbound: is_inter_broker || name == config.controller_listener_name(),
            mapper: PrincipalMapper::new(&rules)
                .map_err(|error| ConfigError::invalid(&settings.name_in_force(RULES), &rules, error))?,
            rules: ReplacementRules::new(&settings)?,
            failure_delay: Duration::from_millis(delay_ms.unsigned_abs().into()),
            server: options.server_config(&stores)?.into(),
            client: Arc::new(TlsClient {
                config: options.client_config(&stores)?.into(),
                followed: None,
            }),
            certificate_end: Mutex::default(),
            advertised_host: advertised_host(config, name),
            doubt: Mutex::default(),
            state: Mutex::new(ListenerState {
                options,
                stores,
                settings: StoreSettings::new(&settings)?,
                stamps_read: FileStamps::default(),
                stamps_seen: FileStamps::default(),
                looks_since_refusal: None,
                start_failure: None,
            }),
        };
        let mut state = listener.state.lock();
        let is_start = true;
        state.start_failure = listener.reload(&mut state, is_start).err();
        drop(state);
        Ok(listener)
    }

    pub fn check_started(&self) -> Result<(), ConfigError> {
        match &self.state.lock().start_failure {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }

    /// Describes the suites, keys and authorities that Java would use and kavka leaves out.
    pub fn omissions(&self) -> Vec<String> {
        let state = self.state.lock();
        state
            .options
            .lacking_suites
            .iter()
            .chain(&state.stores.warnings)
            .cloned()
            .collect()
    }

    /// Returns `None` if the listener has no key.
    pub fn certificate_end(&self) -> Option<CertificateEnd> {
        self.certificate_end.lock().clone()
    }

    /// A client's alert does not say what it dislikes about a certificate. This is the likeliest cause, or
    /// `None` if the error is not about the listener's certificate.
    pub fn why_clients_may_refuse(&self, error: &HandshakeError) -> Option<String> {
        let is_alert = matches!(error, HandshakeError::Refused(rustls::Error::AlertReceived(_)));
        (is_alert || self.certificate_end().is_none()).then(|| self.doubt.lock().clone())
    }

    /// The client follows each change of this listener's stores.
    pub fn client(&self) -> Arc<TlsClient> {
        self.client.clone()
    }

    /// Makes the handshake, and returns who the client is. With SASL, only the login says that.
    pub async fn accept(&self, socket: &mut Socket) -> Result<Principal, HandshakeError> {
        let result = self.identify(socket).await;
        let counter = match &result {
            // The SASL login counts this client.
            Ok(_) if self.has_sasl => return result,
            Ok(_) => &self.authenticated,
            // A connection that has broken was not refused.
            Err(HandshakeError::Io(_)) => return result,
            Err(_) => &self.refused,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        result
    }

    async fn identify(&self, socket: &mut Socket) -> Result<Principal, HandshakeError> {
        let (session, certificate) = handshake::accept(socket.tcp(), self.server.load_full()).await?;
        if certificate.is_none()
            && !session.is_tls13()
            && let Ok(peer) = socket.tcp().peer_addr()
        {
            self.warn_of_anonymous(peer.ip());
        }
        socket.start_session(session);
        let certificate = match certificate {
            Some(certificate) if !self.has_sasl => certificate,
            _ => return Ok(Principal::anonymous()),
        };
        let subject = rfc2253(trust::parse(&certificate).map_err(rustls::Error::from)?.subject());
        self.mapper
            .map(&subject)
            .map(Principal::user)
            .ok_or(HandshakeError::NoPrincipal(subject))
    }

    /// A client does not show its certificate if the server has not asked for its kind of key. In TLS 1.2,
    /// kavka cannot ask for all kinds that Java does, so a client may be anonymous although it has one.
    fn warn_of_anonymous(&self, host: IpAddr) {
        if !self.requests_certificates.load(Ordering::Relaxed) {
            return;
        }
        let mut hosts = self.anonymous_hosts.lock();
        if hosts.len() >= ANONYMOUS_HOSTS_MAX {
            return;
        }
        let is_new = hosts.insert(host);
        drop(hosts);
        if is_new {
            warn!(
                listener = self.name,
                %host,
                "a client with TLSv1.2 showed no certificate, so it is User:ANONYMOUS. In that protocol kavka \
                 cannot ask for a key of RSASSA-PSS or DSA; a client that has one needs TLSv1.3 or another \
                 key. Further such clients of this host are not logged"
            );
        }
    }

    /// Checks that the stores that `config` names could replace those in force.
    pub(super) fn validate(&self, config: &KafkaConfig) -> Result<(), ConfigError> {
        let settings = ListenerSettings::new(config, &self.name);
        TlsOptions::new(&settings, self.has_sasl)?;
        let settings = StoreSettings::new(&settings)?;
        let state = self.state.lock();
        if settings == state.settings {
            return Ok(());
        }
        let is_start = false;
        self.load_checked(&state, &settings, is_start).map(drop)
    }

    /// Applies dynamic configs. As in Kafka, only the stores change after the start.
    pub(super) fn reconfigure(&self, config: &KafkaConfig, is_start: bool) -> Result<(), ConfigError> {
        let settings = ListenerSettings::new(config, &self.name);
        // Options that cannot be used must not keep a trust store in force that was meant to be replaced.
        let of_options = self.change_options(&settings, is_start);
        self.change_stores(&settings, is_start).and(of_options)
    }

    fn change_options(&self, settings: &ListenerSettings<'_>, is_start: bool) -> Result<(), ConfigError> {
        let options = TlsOptions::new(settings, self.has_sasl)?;
        let mut state = self.state.lock();
        if options != state.options && is_start {
            state.options = options;
            self.publish(&state.options, &state.stores)?;
        } else if options != state.options {
            warn!(
                listener = self.name,
                "TLS settings other than the stores change with the next restart"
            );
        }
        Ok(())
    }

    fn change_stores(&self, settings: &ListenerSettings<'_>, is_start: bool) -> Result<(), ConfigError> {
        let settings = StoreSettings::new(settings)?;
        let mut state = self.state.lock();
        let is_current = settings == state.settings && settings.stamps() == state.stamps_read;
        if is_current && state.looks_since_refusal.is_none() {
            return Ok(());
        }
        state.settings = settings;
        let reloaded = self.reload(&mut state, is_start);
        if is_start {
            // The node must not start with the stores of its file instead. They may trust an authority that
            // those of the dynamic configs were meant to drop.
            state.start_failure = reloaded.clone().err();
        }
        reloaded
    }

    /// Reads files that have changed and then stayed the same for two looks, so that their writer is done.
    pub(super) fn look_at_files(&self) -> Result<(), ConfigError> {
        let mut state = self.state.lock();
        let stamps = state.settings.stamps();
        let is_settled = stamps == state.stamps_seen;
        state.stamps_seen = stamps;
        state.looks_since_refusal = state.looks_since_refusal.map(|looks| looks + 1);
        let has_changed = stamps != state.stamps_read;
        let is_retry_due = state
            .looks_since_refusal
            .is_some_and(|looks| looks >= LOOKS_BETWEEN_RETRIES);
        let has_started = state.start_failure.is_none();
        if has_started && is_settled && (has_changed || is_retry_due) {
            let is_start = false;
            self.reload(&mut state, is_start)?;
        }
        Ok(())
    }

    /// Reads the stores that the latest settings name, and puts them in force if they pass the checks.
    fn reload(&self, state: &mut ListenerState, is_start: bool) -> Result<(), ConfigError> {
        state.stamps_read = state.settings.stamps();
        // The stores count as refused until the end of this function is reached.
        state.looks_since_refusal = Some(0);
        let stores = self.load_checked(state, &state.settings, is_start)?;
        self.publish(&state.options, &stores)?;
        self.log_new_stores(&state.options, &stores, is_start);
        *self.certificate_end.lock() = stores.last_end().map(|(expires_ms, issuer)| CertificateEnd {
            expires_ms,
            issuer,
            file: state.settings.key_store_file(),
        });
        *self.doubt.lock() = doubt_about(&stores, self.advertised_host.as_deref());
        state.stores = stores;
        state.looks_since_refusal = None;
        state.start_failure = None;
        Ok(())
    }

    fn log_new_stores(&self, options: &TlsOptions, stores: &Stores, is_start: bool) {
        let of_options = options.warnings.iter().chain(&options.lacking_suites);
        for warning in of_options.chain(&stores.warnings) {
            warn!(listener = self.name, "{warning}");
        }
        if self.is_bound && stores.keys.is_empty() {
            warn!(
                listener = self.name,
                "no client can connect, because ssl.keystore.location is not set"
            );
        }
        if !is_start {
            info!(
                listener = self.name,
                "new connections use the new key store and trust store"
            );
        }
    }

    /// Makes new connections use these options and stores.
    fn publish(&self, options: &TlsOptions, stores: &Stores) -> Result<(), ConfigError> {
        self.server.store(options.server_config(stores)?);
        self.client.config.store(options.client_config(stores)?);
        let is_optional = options.client_auth == ClientAuth::Requested && !self.has_sasl;
        self.requests_certificates.store(is_optional, Ordering::Relaxed);
        Ok(())
    }

    fn load_checked(
        &self,
        state: &ListenerState,
        settings: &StoreSettings,
        is_start: bool,
    ) -> Result<Stores, ConfigError> {
        let (options, old) = (&state.options, &state.stores);
        let verifies_peers = self.is_outbound || options.client_auth != ClientAuth::None;
        let new = settings.load(verifies_peers)?;
        if !is_start {
            // These are Kafka's rules for a replacement, such as that a certificate keeps its names.
            self.rules.check(old, &new)?;
        }
        // Two brokers that both have the new stores must be able to connect.
        if self.is_inter_broker {
            self.rehearse(options, &new, &new)?;
        }
        // Other nodes still have the old stores, so old and new must accept each other. That is not asked if
        // the old ones no longer work by themselves, because an expired certificate must be replaceable.
        if self.is_outbound && !is_start && self.rehearse(options, old, old).is_ok() {
            self.rehearse(options, old, &new)?;
            self.rehearse(options, &new, old)?;
        }
        Ok(new)
    }

    /// Tries a handshake in memory between a client and a server with these stores.
    fn rehearse(&self, options: &TlsOptions, client: &Stores, server: &Stores) -> Result<(), ConfigError> {
        let mut options = options.clone();
        // A handshake in memory has no real host whose name the certificate could match.
        options.checks_host = false;
        let reason = match handshake::rehearse(options.client_config(client)?, options.server_config(server)?)
        {
            Ok(()) => return Ok(()),
            Err(_) if server.keys.is_empty() => "ssl.keystore.location is not set".to_owned(),
            Err(error) => error.to_string(),
        };
        let message = format!(
            "Brokers could not connect to each other with the ssl.keystore and ssl.truststore settings of the \
             listener {}: {reason}",
            self.name
        );
        let exception = format!("javax.net.ssl.SSLHandshakeException: {reason}");
        Err(ConfigError::KeyStore { message, exception })
    }
}

#[cfg(test)]
mod listener_test {
    use super::super::test_certificates::{as_authority, issue};
    use super::*;

    #[test]
    fn client_without_certificate_follows_its_trust_store() {
        let folder = tempfile::tempdir().unwrap();
        let [keys, trusted] =
            ["keys.pem", "ca.crt"].map(|name| folder.path().join(name).display().to_string());
        let write_stores = |name: &str| {
            let authority = issue(name, None, as_authority);
            let own = issue("node", Some(&authority), |_| {});
            std::fs::write(&keys, own.key.serialize_pem() + &own.certificate.pem()).unwrap();
            std::fs::write(&trusted, authority.certificate.pem()).unwrap();
        };
        write_stores("old");
        let config = KafkaConfig::development_with(&[
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", keys.as_str()),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", trusted.as_str()),
            ("ssl.endpoint.identification.algorithm", ""),
        ])
        .unwrap();
        let settings = ListenerSettings::new(&config, "EXTERNAL");
        let client = TlsClient::without_certificate(&settings).unwrap();
        // The names differ in length, so that the stamps differ even within one tick of the clock.
        for name in ["a newer authority", "the authority that is the newest of all"] {
            write_stores(name);
            let stores = StoreSettings::new(&settings)
                .unwrap()
                .load(CLIENT_VERIFIES_PEERS)
                .unwrap();
            let server = TlsOptions::without_sasl(&settings)
                .unwrap()
                .server_config(&stores)
                .unwrap();
            handshake::rehearse(client.config(), server).unwrap();
            assert!(!client.config().client_auth_cert_resolver.has_certs());
        }
    }
}
