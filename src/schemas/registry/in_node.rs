//! The registry that a broker serves: its `kavka.schema.registry.` settings, and its thread.
//!
//! It reads and writes the topic as the node, through the listener between brokers. So on a secured node, no
//! request may pass without a login.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::api::Level;
use super::cluster::Identity;
use super::for_console::{OwnRegistry, RunningRegistry};
use super::gate::{Gate, LOGIN_TIMEOUT, LoginListener};
use super::port::RegistryPort;
use super::remote;
use super::service::{Registry, RegistrySettings};
use kavka_activity::node_view::{NodeView, Observer};
use kavka_client::{Address, Connector};
use kavka_cluster_client::ClientSettings;
use kavka_concepts::node_report::REGISTRY_CLIENT_ID;
use kavka_config::{ConfigError, KafkaConfig, authorizer_config};
use kavka_io::clock::SystemClock;
use kavka_io::threads;
use kavka_security::web_port::{self, ListenAddress};
use kavka_telemetry::complaints::log_for_good;
use kavka_telemetry::{error, info, warn};

const LISTENER: &str = "kavka.schema.registry.listener";
const BROKER_LISTENER: &str = "kavka.schema.registry.broker.listener.name";
pub(super) const ALLOW_INSECURE: &str = "kavka.schema.registry.allow.insecure";
const LEVEL: &str = "kavka.schema.registry.compatibility.level";
/// The registry's own `ssl.` keys look like those of a listener with this name.
const TLS_NAME: &str = "registry";

/// A registry whose port is bound and whose settings are sound.
pub struct NodeRegistry {
    port: RegistryPort,
    settings: RegistrySettings,
    ssl_keys: BTreeMap<String, String>,
    login: Option<LoginListener>,
    inter_broker_listener: String,
    pub(super) running: watch::Sender<Option<RunningRegistry>>,
}

impl NodeRegistry {
    /// Returns `None` if the node is to have no registry. A controller has none, so that all nodes can share
    /// their settings.
    pub fn open(config: &KafkaConfig) -> Result<Option<Self>, ConfigError> {
        let text = config.original(LISTENER).map(str::trim);
        let Some(text) = text.filter(|text| !text.is_empty() && config.is_broker()) else {
            return Ok(None);
        };
        let address = ListenAddress::parse(text);
        let address = address
            .ok_or_else(|| ConfigError::invalid(LISTENER, text, "expected host:port or https://host:port"))?;
        let ssl_keys = web_port::ssl_keys(config, TLS_NAME);
        let port = RegistryPort::bind(&address, &ssl_keys)?;
        let login = login_listener(config)?;
        let is_exposed = !address.uses_tls && !port.is_loopback;
        check_security(config, login.is_some(), is_exposed)?;
        let mut settings = RegistrySettings::new(Identity {
            host: address.named_host().unwrap_or_default().to_owned(),
            port: port.number,
            is_eligible: config.get("kavka.schema.registry.leader.eligibility")?,
            scheme: address.scheme().to_owned(),
        });
        settings.group = config.get("kavka.schema.registry.group.id")?;
        settings.topic.name = config.get("kavka.schema.registry.topic")?;
        // The first broker of a new cluster must not give the topic a single replica.
        settings.topic.replication_factor = config.offsets_topic_replication_factor;
        settings.topic.may_have_fewer_replicas = false;
        settings.defaults.is_strict = config.get("kavka.schema.registry.compatibility.strict")?;
        let level: String = config.get(LEVEL)?;
        settings.defaults.level =
            Level::parse(&level).map_err(|error| ConfigError::invalid(LEVEL, level, error))?;
        Ok(Some(Self {
            port,
            settings,
            ssl_keys,
            login,
            inter_broker_listener: config.inter_broker_listener_name.clone(),
            running: watch::Sender::new(None),
        }))
    }

    pub fn for_console(&self) -> OwnRegistry {
        let is_required = |value: &String| !matches!(value.to_lowercase().trim(), "none" | "requested");
        OwnRegistry {
            running: self.running.subscribe(),
            login_listener: self.login.as_ref().map(|login| login.name.clone()),
            is_loopback: self.port.is_loopback,
            requires_certificate: self.settings.identity.scheme == "https"
                && self.ssl_keys.get("ssl.client.auth").is_some_and(is_required),
        }
    }

    /// Starts the thread. The node calls the returned observer once its broker serves its listeners, and from
    /// then on the thread serves the port. `connector` has the node's credentials for other brokers.
    pub fn start(self, connector: Connector, connections_max: usize) -> io::Result<Observer> {
        let (sender, observed) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        threads::spawn("kavka-registry", move || {
            let Ok(node) = observed.blocking_recv() else {
                return;
            };
            let Err(error) = runtime.block_on(self.serve(node, connector, connections_max));
            log_for_good(|| error!("The schema registry has stopped: {error}"));
        })?;
        Ok(Box::new(move |node| drop(sender.send(node))))
    }

    async fn serve(
        mut self,
        node: Arc<dyn NodeView>,
        connector: Connector,
        connections_max: usize,
    ) -> io::Result<!> {
        let address_of = |name: &str| {
            let endpoint = node
                .advertised()
                .iter()
                .find(|endpoint| endpoint.listener_name == name);
            let endpoint =
                endpoint.ok_or_else(|| io::Error::other(format!("the listener {name} is not advertised")))?;
            io::Result::Ok(Address::new(&endpoint.host, endpoint.port))
        };
        let own = address_of(&self.inter_broker_listener)?;
        if self.settings.identity.host.is_empty() {
            self.settings.identity.host = own.host.clone();
        }
        let gate = match self.login {
            Some(login) => {
                let address = address_of(&login.name)?;
                Some(Gate::new(login, address, node.clone()))
            }
            None => None,
        };
        let mut client = ClientSettings::without_bootstrap(connector, self.settings.request_timeout);
        client.bootstrap.push(own);
        info!("The schema registry is at {}", self.settings.identity.url());
        let audited_node = node.clone();
        self.settings.auditor = Box::new(move |event| audited_node.audit(event));
        let registry = Registry::new(
            self.settings,
            client,
            Arc::new(SystemClock::new()),
            remote::forwarder(self.ssl_keys),
        );
        let _server = self.port.serve(registry.clone(), gate, connections_max)?;
        self.running.send_replace(Some(RunningRegistry {
            registry: registry.clone(),
            runtime: Handle::current(),
            node: node.clone(),
        }));
        registry.run().await
    }
}

/// Refuses insecure settings, unless they accept the risk. The port `is_exposed` if it is on the network
/// without TLS.
fn check_security(config: &KafkaConfig, has_login: bool, is_exposed: bool) -> Result<(), ConfigError> {
    let risk = if !has_login && is_secured(config) {
        "this node is secured, but has no listener with PLAIN or SCRAM, so its schema registry has no login"
    } else if has_login && is_exposed {
        "passwords for the schema registry would cross the network without TLS"
    } else {
        return Ok(());
    };
    let accepts_risk: bool = config.get(ALLOW_INSECURE)?;
    if !accepts_risk {
        return Err(ConfigError::rule(format!(
            "With these settings, {risk}. The registry needs such a listener, and either localhost or \
             https://host:port in {LISTENER}. {ALLOW_INSECURE}=true accepts the risk."
        )));
    }
    warn!("{ALLOW_INSECURE} accepts that {risk}.");
    Ok(())
}

fn is_secured(config: &KafkaConfig) -> bool {
    let has_login =
        |listener| web_port::requires_certificate(config, listener) || listener.security_protocol.uses_sasl();
    authorizer_config::is_enabled(config) || config.broker_listeners().any(has_login)
}

/// The listener whose users may use the registry. Different listeners may have different users, so with
/// several, the settings must name one.
fn login_listener(config: &KafkaConfig) -> Result<Option<LoginListener>, ConfigError> {
    let named = config
        .original(BROKER_LISTENER)
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let mut usable = Vec::new();
    for listener in config.broker_listeners() {
        let name = &listener.listener_name;
        let mechanisms = web_port::password_mechanisms(config, listener)?;
        let is_chosen = named.is_none_or(|named| named.eq_ignore_ascii_case(name));
        let is_advertised = config
            .advertised_broker_listeners
            .iter()
            .any(|advertised| advertised.listener_name == *name);
        let is_candidate = is_chosen && is_advertised && !mechanisms.is_empty();
        if is_candidate && !web_port::requires_certificate(config, listener) {
            let mut connector = Connector::new(REGISTRY_CLIENT_ID, LOGIN_TIMEOUT);
            if let Some(tls) = web_port::tls_to(config, listener, TLS_NAME)? {
                connector = connector.with_tls(tls);
            }
            usable.push(LoginListener {
                name: name.clone(),
                mechanisms,
                connector,
            });
        }
    }
    match (usable.len(), named) {
        (1, _) | (0, None) => Ok(usable.pop()),
        _ => Err(ConfigError::rule(format!(
            "{BROKER_LISTENER} must name the listener whose users may use the schema registry. It needs PLAIN or \
             SCRAM, and must not require a certificate."
        ))),
    }
}
