//! The console that a node serves: its `kavka.console.` settings, its thread, and its way to the brokers.
//!
//! The console is a client of one listener, like any other. It never uses the node's login or certificate.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::DEFAULT_ADDRESS;
use super::gate::sign_on::{self, IdentityProvider, SignOnSettings};
use super::gate::{Entrance, Site, SiteError, SiteSettings};
use super::server::{self, Backend, CALL_TIMEOUT, OwnNode, Port, SchemaSource};
use kavka_activity::node_view::{NodeView, Observer};
use kavka_client::{Address, Connector};
use kavka_cluster_client::ClientSettings;
use kavka_config::listeners::Endpoint;
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings, authorizer_config};
use kavka_io::threads;
use kavka_metrics::lower_priority;
use kavka_registry::OwnRegistry;
use kavka_registry::client::RegistryClient;
use kavka_security::acl::Authorizer;
use kavka_security::sasl::oauthbearer::id_tokens;
use kavka_security::tls::HttpsServerTls;
use kavka_security::web_port::{self, ListenAddress};
use kavka_telemetry::complaints::log_for_good;
use kavka_telemetry::{info, warn};

const LISTENER: &str = "kavka.console.listener";
const BROKER_LISTENER: &str = "kavka.console.broker.listener.name";
const HOST_NAMES: &str = "kavka.console.host.names";
const PROXY_URL: &str = "kavka.console.proxy.url";
const READ_ONLY: &str = "kavka.console.read.only";
const REGISTRY_URL: &str = "kavka.console.schema.registry.url";
const ALLOW_INSECURE: &str = "kavka.console.allow.insecure";
const OIDC_ISSUER: &str = "kavka.console.oidc.issuer.url";
const OIDC_CLIENT_ID: &str = "kavka.console.oidc.client.id";
const OIDC_CLIENT_SECRET: &str = "kavka.console.oidc.client.secret";
const OIDC_CLIENT_AUTH_METHOD: &str = "kavka.console.oidc.client.auth.method";
const OIDC_LOGIN_PARAMETERS: &str = "kavka.console.oidc.login.parameters";
const OIDC_TOKEN: &str = "kavka.console.oidc.token";
const OIDC_SCOPE: &str = "kavka.console.oidc.scope";
const OIDC_TRUST_STORE: &str = "kavka.console.oidc.truststore.location";
const OIDC_KEYS: [&str; 8] = [
    OIDC_ISSUER,
    OIDC_CLIENT_ID,
    OIDC_CLIENT_SECRET,
    OIDC_CLIENT_AUTH_METHOD,
    OIDC_LOGIN_PARAMETERS,
    OIDC_TOKEN,
    OIDC_SCOPE,
    OIDC_TRUST_STORE,
];
/// The console's own `ssl.` keys look like those of a listener with this name.
const TLS_NAME: &str = "console";
const TLS_PREFIX: &str = "listener.name.console.";

#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot serve the console on {address}: {source}")]
    Port { address: String, source: io::Error },
}

/// A console whose port is bound and whose settings are sound.
pub struct NodeConsole {
    port: Port,
    listener_name: String,
    entrance: Entrance,
    connector: Connector,
    authorizer: Option<Authorizer>,
    named_registry: Option<RegistryClient>,
    is_read_only: bool,
}

impl NodeConsole {
    /// Returns `None` if the node is to have no console. `is_default` is true if the node was started without
    /// a config file. A broker that lacks `kavka.console.listener` then gets a console at the default
    /// address, and a failure to open that one is only logged.
    pub fn open(config: &KafkaConfig, is_default: bool) -> Result<Option<Self>, ConsoleError> {
        refuse_misspelled_keys(config)?;
        match config.original(LISTENER).map(str::trim) {
            Some("") => Ok(None),
            Some(address) => Self::at(config, address).map(Some),
            None if is_default && config.is_broker() => match Self::at(config, DEFAULT_ADDRESS) {
                Ok(console) => Ok(Some(console)),
                Err(error) => {
                    info!("The node runs without its console: {error}");
                    Ok(None)
                }
            },
            None => Ok(None),
        }
    }

    fn at(config: &KafkaConfig, address: &str) -> Result<Self, ConsoleError> {
        let port = bind_port(config, address)?;
        let (endpoint, entrance) = broker_listener(config, port.site.is_local())?;
        // A console that other machines can use needs TLS and a login.
        let has_login = !matches!(entrance, Entrance::Open);
        if let Err(error) = port.site.check_exposure(has_login) {
            refuse_unless_insecure_is_allowed(config, &error)?;
        }
        Ok(Self {
            port,
            listener_name: endpoint.listener_name.clone(),
            entrance,
            connector: connector(config, endpoint)?,
            authorizer: Authorizer::from_config(config),
            named_registry: named_registry(config)?,
            is_read_only: config.get(READ_ONLY)?,
        })
    }

    /// Serves the port until the process ends. The node calls the returned observer with a view of itself
    /// once it serves its listeners, and the pages work from then on.
    pub fn start(mut self, own_registry: Option<OwnRegistry>) -> io::Result<Observer> {
        let schemas = match own_registry {
            Some(registry) => Some(SchemaSource::Own {
                registry,
                listener: self.listener_name.clone(),
            }),
            None => self.named_registry.take().map(SchemaSource::Named),
        };
        let (sender, observed) = oneshot::channel::<Arc<dyn NodeView>>();
        let mut url = self.port.site.url();
        if matches!(self.entrance, Entrance::SignOn(_)) {
            url = self.port.site.sign_on_url();
            info!(
                "The console's redirect URI is {}",
                sign_on::redirect_uri(&self.port.site)
            );
        }
        let backend = async move {
            let Ok(observation) = observed.await else {
                // The node has dropped the observer without calling it, so the pages never begin to work.
                return std::future::pending().await;
            };
            let mut client = ClientSettings::without_bootstrap(self.connector, CALL_TIMEOUT);
            let endpoints = observation
                .advertised()
                .iter()
                .filter(|endpoint| endpoint.listener_name == self.listener_name);
            client.bootstrap = endpoints
                .map(|endpoint| Address::new(&endpoint.host, endpoint.port))
                .collect();
            Backend {
                entrance: self.entrance,
                client,
                node: Some(OwnNode {
                    observation,
                    authorizer: self.authorizer,
                }),
                schemas,
                is_read_only: self.is_read_only,
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let port = self.port;
        threads::spawn("kavka-console", move || {
            lower_priority();
            if let Err(error) = runtime.block_on(server::serve(port, backend)) {
                log_for_good(|| warn!("The console has stopped: {error}"));
            }
        })?;
        Ok(Box::new(move |observation| {
            let _ = sender.send(observation);
            info!("The console is at {url}");
        }))
    }
}

/// `text` is the address as the operator has written it.
fn bind_port(config: &KafkaConfig, text: &str) -> Result<Port, ConsoleError> {
    let malformed = || ConfigError::invalid(LISTENER, text, "expected host:port or https://host:port");
    let address = ListenAddress::parse(text).ok_or_else(malformed)?;
    let cannot_bind = |source| ConsoleError::Port {
        address: text.to_owned(),
        source,
    };
    let listener = kavka_http::bind(&address.host_and_port).map_err(cannot_bind)?;
    let tls = if address.uses_tls {
        Some(tls_of_port(config)?)
    } else {
        warn_of_unused_key_store(config);
        None
    };
    let advertised_hosts = config
        .advertised_broker_listeners
        .iter()
        .map(|endpoint| endpoint.host.clone());
    let proxy_url = config.original(PROXY_URL).filter(|url| !url.trim().is_empty());
    let settings = SiteSettings {
        address,
        own_names: advertised_hosts.chain([super::machine_name()]).collect(),
        more_names: config.get(HOST_NAMES)?,
        proxy_url: proxy_url.map(str::to_owned),
    };
    let site = Site::new(settings, listener.local_addr().map_err(cannot_bind)?)
        .map_err(|error| ConfigError::invalid(PROXY_URL, proxy_url.unwrap_or(""), error.to_string()))?;
    Ok(Port { listener, tls, site })
}

fn warn_of_unused_key_store(config: &KafkaConfig) {
    let own_store = format!("{TLS_PREFIX}ssl.keystore.");
    if config
        .file_properties()
        .keys()
        .any(|key| key.starts_with(&own_store))
    {
        warn!("{own_store}* is not used, because {LISTENER} does not begin with https://.");
    }
}

/// Refuses an unknown key that begins with `kavka.console.`. Other unknown keys only get a warning, but a
/// misspelled `kavka.console.read.only` would leave the console writable.
fn refuse_misspelled_keys(config: &KafkaConfig) -> Result<(), ConfigError> {
    let known = [
        LISTENER,
        BROKER_LISTENER,
        HOST_NAMES,
        PROXY_URL,
        READ_ONLY,
        REGISTRY_URL,
        ALLOW_INSECURE,
    ];
    let known = [&known[..], &OIDC_KEYS].concat();
    let mut keys = config.file_properties().keys();
    match keys.find(|key| key.starts_with("kavka.console.") && !known.contains(&key.as_str())) {
        Some(key) => Err(ConfigError::rule(format!(
            "The console has no setting {key}. It has {} and {TLS_PREFIX}ssl.*.",
            known.join(", ")
        ))),
        None => Ok(()),
    }
}

fn refuse_unless_insecure_is_allowed(config: &KafkaConfig, error: &SiteError) -> Result<(), ConfigError> {
    if config.get(ALLOW_INSECURE)? {
        warn!("{ALLOW_INSECURE} accepts that {error}.");
        return Ok(());
    }
    Err(ConfigError::rule(format!(
        "With these settings, {error}. Either set {LISTENER} to localhost, without {HOST_NAMES} and \
         {PROXY_URL}, or to https://host:port with a listener that has PLAIN or SCRAM, or with single sign-on. \
         {ALLOW_INSECURE}=true accepts the risk."
    )))
}

/// The listener through which the console reaches the brokers, and how its users log in there. `is_local`
/// says that only this machine can use the console.
fn broker_listener(config: &KafkaConfig, is_local: bool) -> Result<(&Endpoint, Entrance), ConfigError> {
    if !config.is_broker() {
        return Err(ConfigError::rule(format!(
            "{LISTENER} is set, but only a broker serves the console."
        )));
    }
    let is_advertised = |endpoint: &&Endpoint| {
        let mut advertised = config.advertised_broker_listeners.iter();
        advertised.any(|each| each.listener_name == endpoint.listener_name)
    };
    let mut endpoints = Vec::from_iter(config.broker_listeners().filter(is_advertised));
    let names = Vec::from_iter(endpoints.iter().map(|endpoint| endpoint.listener_name.as_str())).join(", ");
    let must_name_one = ConfigError::rule(format!(
        "{BROKER_LISTENER} must name the listener through which the console reaches the brokers, one of {names}."
    ));
    let named = config
        .original(BROKER_LISTENER)
        .map(str::trim)
        .unwrap_or_default();
    if !named.is_empty() {
        endpoints.retain(|endpoint| endpoint.listener_name.eq_ignore_ascii_case(named));
    } else if endpoints.len() > 1 && !is_local {
        // A guess could lead other machines to a listener that a firewall keeps from them.
        return Err(must_name_one);
    }
    // The first listener that the console can use is taken. If there is none, the last refusal is reported.
    let mut refusal = must_name_one;
    let provider = identity_provider(config)?;
    for endpoint in endpoints {
        match entrance_of(config, endpoint, provider.as_ref()) {
            Ok(entrance) => return Ok((endpoint, entrance)),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

/// Returns `None` if single sign-on is off. With only some of its keys, the console must not fall back to
/// another way in.
fn identity_provider(config: &KafkaConfig) -> Result<Option<Arc<IdentityProvider>>, ConfigError> {
    let text = |key: &str| {
        config
            .original(key)
            .map(str::trim)
            .filter(|text| !text.is_empty())
    };
    let Some(set_key) = OIDC_KEYS.into_iter().find(|key| text(key).is_some()) else {
        return Ok(None);
    };
    let required = |key| text(key).ok_or_else(|| ConfigError::rule(format!("{set_key} also needs {key}.")));
    let provider = IdentityProvider::new(&SignOnSettings {
        issuer_url: required(OIDC_ISSUER)?,
        client_id: required(OIDC_CLIENT_ID)?,
        client_secret: text(OIDC_CLIENT_SECRET),
        client_auth_method: text(OIDC_CLIENT_AUTH_METHOD),
        scope: text(OIDC_SCOPE),
        login_parameters: text(OIDC_LOGIN_PARAMETERS),
        token: text(OIDC_TOKEN),
        trust_store: text(OIDC_TRUST_STORE),
        allows_insecure: config.get(ALLOW_INSECURE)?,
    });
    let unusable = |error| ConfigError::rule(format!("Cannot use the provider of {OIDC_ISSUER}: {error}"));
    Ok(Some(Arc::new(provider.map_err(unusable)?)))
}

fn entrance_of(
    config: &KafkaConfig,
    endpoint: &Endpoint,
    provider: Option<&Arc<IdentityProvider>>,
) -> Result<Entrance, ConfigError> {
    let (name, protocol) = (&endpoint.listener_name, endpoint.security_protocol);
    let refuse = |reason: &str| {
        Err(ConfigError::rule(format!(
            "The console cannot use the listener {name}, because {reason}. {BROKER_LISTENER} names another, and \
             `kavka console` runs with a login of your own."
        )))
    };
    let offered = web_port::password_mechanisms(config, endpoint)?;
    if web_port::requires_certificate(config, endpoint) {
        return refuse("it requires a certificate, and the console never shows the node's");
    }
    if let Some(provider) = provider {
        return match obstacle_to_sign_on(config, endpoint, provider)? {
            Some(reason) => refuse(reason),
            None => Ok(Entrance::SignOn(provider.clone())),
        };
    }
    if protocol.uses_sasl() {
        if offered.is_empty() {
            return refuse("it offers neither PLAIN nor SCRAM");
        }
        return Ok(Entrance::Password(offered));
    }
    // Without SASL the console cannot log in as its user, so the ACLs of that user could not apply.
    if authorizer_config::is_enabled(config) {
        return refuse("there is an authorizer, but it has no SASL");
    }
    Ok(Entrance::Open)
}

fn obstacle_to_sign_on(
    config: &KafkaConfig,
    endpoint: &Endpoint,
    provider: &IdentityProvider,
) -> Result<Option<&'static str>, ConfigError> {
    let (name, protocol) = (&endpoint.listener_name, endpoint.security_protocol);
    let listener = ListenerSettings::new(config, name);
    let enabled: Vec<String> = listener.get("sasl.enabled.mechanisms")?;
    let is_offered = protocol.uses_sasl() && enabled.iter().any(|each| each == sign_on::MECHANISM);
    // An operator who only adds the mechanism gets Kafka's default, which lets anybody in as anybody.
    let settings = listener.for_mechanism(sign_on::MECHANISM);
    let checks_signatures = match settings.text("sasl.server.callback.handler.class") {
        Some(class) if !class.is_empty() => !class.contains(".unsecured."),
        _ => settings.text("sasl.oauthbearer.jwks.endpoint.url").is_some(),
    };
    if !is_offered || !checks_signatures {
        return Ok(Some(
            "single sign-on needs OAUTHBEARER with a check of signed tokens, as by \
             sasl.oauthbearer.jwks.endpoint.url (see docs/reference/security/single-sign-on.md)",
        ));
    }
    if provider.shows_id_token && !settings.get::<bool>(id_tokens::LISTENER_KEY)? {
        return Ok(Some(
            "ID tokens need a listener with kavka.oauthbearer.id.tokens.enable=true, on each broker (see \
             docs/reference/security/single-sign-on.md)",
        ));
    }
    let mut advertised = config.advertised_broker_listeners.iter();
    let is_on_loopback =
        advertised.any(|each| each.listener_name == *name && kavka_client::is_loopback(&each.host));
    let is_accepted = protocol.uses_tls() || is_on_loopback || config.get::<bool>(ALLOW_INSECURE)?;
    Ok((!is_accepted).then_some(
        "the users' tokens would cross the network without TLS, which needs kavka.console.allow.insecure=true",
    ))
}

fn connector(config: &KafkaConfig, endpoint: &Endpoint) -> Result<Connector, ConfigError> {
    let tls = web_port::tls_to(config, endpoint, TLS_NAME)?;
    let connector = Connector::new(super::CLIENT_ID, CALL_TIMEOUT);
    Ok(match tls {
        Some(tls) => connector.with_tls(tls),
        None => connector,
    })
}

fn named_registry(config: &KafkaConfig) -> Result<Option<RegistryClient>, ConfigError> {
    let url = config.original(REGISTRY_URL).filter(|url| !url.trim().is_empty());
    let client = url.map(|url| RegistryClient::remote(url, &BTreeMap::new(), None));
    client
        .transpose()
        .map_err(|error| ConfigError::rule(format!("{REGISTRY_URL}: {error}")))
}

fn tls_of_port(config: &KafkaConfig) -> Result<HttpsServerTls, ConfigError> {
    let properties = web_port::ssl_keys(config, TLS_NAME);
    if !properties.contains_key("ssl.keystore.location") && !properties.contains_key("ssl.keystore.key") {
        return Err(ConfigError::rule(format!(
            "{LISTENER} asks for https, but neither {TLS_PREFIX}ssl.keystore.location nor ssl.keystore.location is set."
        )));
    }
    HttpsServerTls::new(&properties, None)
        .map_err(|error| ConfigError::rule(format!("The console cannot serve https: {error}")))
}

#[cfg(test)]
mod in_node_test {
    use super::*;

    const AUTHORIZER: (&str, &str) = ("authorizer.class.name", authorizer_config::STANDARD_AUTHORIZER);
    const TWO_LISTENERS: [(&str, &str); 3] = [
        (
            "listeners",
            "PLAINTEXT://localhost:1,SASL_PLAINTEXT://localhost:2,CONTROLLER://localhost:9093",
        ),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("sasl.enabled.mechanisms", "GSSAPI,PLAIN"),
    ];

    /// The name of the chosen listener, or the refusal.
    fn choice(is_local: bool, settings: &[(&str, &str)]) -> String {
        let config = KafkaConfig::development_with(&[&TWO_LISTENERS, settings].concat()).unwrap();
        match broker_listener(&config, is_local) {
            Ok((endpoint, _)) => endpoint.listener_name.clone(),
            Err(refusal) => refusal.to_string(),
        }
    }

    #[test]
    fn listener_is_guessed_only_for_this_machine() {
        assert_eq!(choice(true, &[]), "PLAINTEXT");
        assert_eq!(choice(true, &[AUTHORIZER]), "SASL_PLAINTEXT");
        assert!(choice(false, &[]).ends_with("one of PLAINTEXT, SASL_PLAINTEXT."));
        assert_eq!(
            choice(false, &[(BROKER_LISTENER, "sasl_plaintext")]),
            "SASL_PLAINTEXT"
        );
        assert!(choice(true, &[(BROKER_LISTENER, "CONTROLLER")]).contains("must name the listener"));
    }

    #[test]
    fn single_sign_on_never_falls_back_to_another_way_in() {
        let (issuer, client) = ((OIDC_ISSUER, "https://localhost"), (OIDC_CLIENT_ID, "console"));
        let bearer = ("sasl.enabled.mechanisms", "PLAIN,OAUTHBEARER");
        let keys = ("sasl.oauthbearer.jwks.endpoint.url", "https://localhost/keys");
        assert_eq!(choice(true, &[issuer, client, bearer, keys]), "SASL_PLAINTEXT");
        for half in [bearer, keys] {
            assert!(choice(true, &[issuer, client, half]).contains("a check of signed tokens"));
        }
        let remote = (
            "advertised.listeners",
            "PLAINTEXT://a.example:1,SASL_PLAINTEXT://a.example:2",
        );
        assert!(choice(true, &[issuer, client, bearer, keys, remote]).contains("without TLS"));
        assert!(choice(true, &[client, bearer]).contains("also needs kavka.console.oidc.issuer.url"));
        assert!(choice(true, &[issuer, bearer]).contains("also needs kavka.console.oidc.client.id"));
    }

    #[test]
    fn listener_that_would_need_an_identity_of_the_node_is_refused() {
        assert!(choice(true, &[AUTHORIZER, (BROKER_LISTENER, "PLAINTEXT")]).contains("it has no SASL"));
        assert!(choice(true, &[AUTHORIZER, ("sasl.enabled.mechanisms", "GSSAPI")]).contains("neither PLAIN"));
        let tls = (
            "listener.security.protocol.map",
            "PLAINTEXT:SSL,SASL_PLAINTEXT:SASL_SSL,CONTROLLER:PLAINTEXT",
        );
        let required = ("ssl.client.auth", "required");
        assert!(
            choice(true, &[tls, required, (BROKER_LISTENER, "PLAINTEXT")]).contains("requires a certificate")
        );
        assert_eq!(choice(true, &[tls, required]), "SASL_PLAINTEXT");
    }
}
