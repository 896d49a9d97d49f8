//! Builds the SASL parts of a node: the logins on its listeners, and its own logins at other nodes.
//!
//! "The file" is the node's properties file. "Stored" settings are the dynamic configs in the metadata log.

use std::sync::Arc;

use super::control_plane::ControlPlane;
use super::millis;
use kavka_client::Connector;
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings, support};
use kavka_io::clock::Clock;
use kavka_metadata::credentials::ClusterCredentials;
use kavka_network::login::ListenerLogin;
use kavka_security::sasl::scram::{CredentialStore, ScramMechanism};
use kavka_security::sasl::{
    INTER_BROKER_MECHANISM, SaslClient, SaslServer, inter_broker_mechanism, scram_login_of_node,
};
use kavka_telemetry::complaints::log_for_good;
use kavka_telemetry::{error, warn};

const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
const STORED_SETTINGS: &str = "kavka.stored.sasl.settings.enable";

#[derive(Clone)]
pub(super) struct NodeSasl {
    credentials: Arc<ClusterCredentials>,
    clock: Arc<dyn Clock>,
    pub listeners: Vec<Arc<ListenerLogin>>,
}

impl NodeSasl {
    pub fn new(config: &KafkaConfig, clock: &Arc<dyn Clock>) -> Result<Self, ConfigError> {
        let mut sasl = Self {
            credentials: Arc::new(ClusterCredentials::new(config)),
            clock: clock.clone(),
            listeners: Vec::new(),
        };
        for endpoint in config
            .listeners
            .iter()
            .filter(|endpoint| endpoint.security_protocol.uses_sasl())
        {
            let login = sasl.new_login(config, &endpoint.listener_name)?;
            sasl.listeners.push(login);
        }
        Ok(sasl)
    }

    /// Builds the login of the listener `name`. If the file defines that listener, `config` has only the
    /// file's settings, as in Kafka. If a request has added it, `config` includes the stored ones.
    pub fn new_login(&self, config: &KafkaConfig, name: &str) -> Result<Arc<ListenerLogin>, ConfigError> {
        let failure_delay = millis(config.get::<i32>("connection.failed.authentication.delay.ms")?);
        let login = ListenerLogin::new(
            name,
            self.server(config, name)?,
            failure_delay,
            self.clock.clone(),
        );
        Ok(Arc::new(login))
    }

    pub fn of_listener(&self, name: &str) -> Option<Arc<ListenerLogin>> {
        self.listeners
            .iter()
            .find(|login| login.listener_name == name)
            .cloned()
    }

    /// Makes the SCRAM users and the delegation tokens known to the listeners.
    ///
    /// The controllers must log in to each other before any metadata is published. So a controller that
    /// offers SCRAM also reads the users from the metadata log on its own disk.
    pub fn load_credentials(&self, config: &KafkaConfig, plane: &ControlPlane) {
        self.credentials.follow(plane.loader.cache().clone());
        let controller_offers_scram = config
            .controller_listeners()
            .filter_map(|endpoint| self.of_listener(&endpoint.listener_name))
            .any(|login| {
                ScramMechanism::ALL
                    .iter()
                    .any(|scram| login.server.load().mechanism(scram.name()).is_some())
            });
        if controller_offers_scram && let Err(error) = self.credentials.load_users_on_disk(&plane.raft) {
            warn!("this controller knows no SCRAM user until it has caught up with the quorum: {error}");
        }
    }

    /// Applies the SASL settings that `kafka-configs.sh` has stored for the listeners of the file, if the
    /// file sets `STORED_SETTINGS`.
    pub fn consider_stored_settings(
        &self,
        file: &KafkaConfig,
        current: &KafkaConfig,
        to_brokers: &Connector,
    ) -> Result<(), ConfigError> {
        if file.get::<bool>(STORED_SETTINGS) != Ok(true) {
            return Ok(());
        }
        for endpoint in file.broker_listeners() {
            let name = &endpoint.listener_name;
            let keys = stored_keys(current, name).join(", ");
            if keys.is_empty() {
                continue;
            }
            let Some(login) = self.of_listener(name) else {
                continue;
            };
            self.apply_stored_settings(&login, current, to_brokers)
                .map_err(|error| {
                    ConfigError::rule(format!(
                        "The listener {name} serves the other brokers, and its stored SASL settings ({keys}) \
                     cannot be used: {error}. Set {STORED_SETTINGS}=false to start with the users and \
                     passwords of the file, and correct the stored settings with kafka-configs.sh."
                    ))
                })?;
            warn!(
                "Because of {STORED_SETTINGS}, the listener {name} follows these stored SASL settings, \
                 which Apache Kafka would ignore: {keys}."
            );
        }
        Ok(())
    }

    /// Rebuilds the listener's SASL server from the `current` settings. If brokers log in to each other on
    /// this listener, it also replaces this broker's own login in `to_brokers`.
    ///
    /// A mechanism whose stored settings cannot be used is switched off. It does not fall back to the file's
    /// values, because those may let in somebody whom the stored ones lock out.
    ///
    /// The broker goes on, because a stored value can be corrected only through a running broker. This fails
    /// only if the mechanism between brokers cannot be used.
    fn apply_stored_settings(
        &self,
        login: &ListenerLogin,
        current: &KafkaConfig,
        to_brokers: &Connector,
    ) -> Result<(), ConfigError> {
        let name = &login.listener_name;
        // This stays `None` unless brokers log in to each other on this listener.
        let mut between_brokers = None;
        if *name == current.inter_broker_listener_name
            && let Some(client) = client_to_brokers(current)?
        {
            between_brokers = Some(client.mechanism_name.clone());
            to_brokers.replace_sasl(client);
        }
        let store: Arc<dyn CredentialStore> = self.credentials.clone();
        let log_switched_off = |what: &str, error: ConfigError| {
            let keys = stored_keys(current, name).join(", ");
            log_for_good(|| {
                error!(
                    "The listener {name} has switched off {what}, for which its stored SASL settings \
                     ({keys}) cannot be used: {error}"
                );
            });
        };
        let settings = ListenerSettings::new(current, name);
        // The closure is called for each mechanism that cannot be used. With `Ok`, that one is left out.
        let built = SaslServer::of_usable_mechanisms(&settings, &store, &|mechanism, error| {
            if between_brokers.as_deref() == Some(mechanism) {
                return Err(error);
            }
            log_switched_off(mechanism, error);
            Ok(())
        });
        let server = match built {
            Ok(server) => server,
            Err(error) if between_brokers.is_some() => return Err(error),
            Err(error) => {
                log_switched_off("all mechanisms", error);
                SaslServer {
                    mechanisms: Vec::new(),
                    max_receive_size: login.server.load().max_receive_size,
                }
            }
        };
        login.server.store(Arc::new(server));
        Ok(())
    }

    fn server(&self, config: &KafkaConfig, listener_name: &str) -> Result<SaslServer, ConfigError> {
        let store: Arc<dyn CredentialStore> = self.credentials.clone();
        SaslServer::new(&ListenerSettings::new(config, listener_name), &store)
    }
}

/// Names the stored SASL settings that the listeners of the file ignore.
pub(super) fn warnings_of_stored_settings(file: &KafkaConfig, current: &KafkaConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for endpoint in file
        .listeners
        .iter()
        .filter(|it| it.security_protocol.uses_sasl())
    {
        let name = &endpoint.listener_name;
        if file.get::<bool>(STORED_SETTINGS) == Ok(true) && !file.controller_listener_names.contains(name) {
            continue;
        }
        let stored = stored_keys(current, name).into_iter();
        let differing = stored.filter(|key| file.original(key) != current.original(key));
        let (plain, prefixed): (Vec<_>, Vec<_>) = differing.partition(|key| support::is_sasl_key(key));
        if !prefixed.is_empty() {
            warnings.push(format!(
                "The listener {name} follows the file and ignores these stored SASL settings, as Apache Kafka \
                 does: {}. Delete them with kafka-configs.sh.",
                prefixed.join(", ")
            ));
        }
        if !plain.is_empty() {
            warnings.push(format!(
                "The listener {name} follows the file and ignores these stored SASL settings, which Apache Kafka \
                 may apply at a restart: {}. Put the values that you want into the file.",
                plain.join(", ")
            ));
        }
    }
    warnings
}

/// Returns the stored SASL keys that name this listener or none.
fn stored_keys<'a>(config: &'a KafkaConfig, listener_name: &str) -> Vec<&'a str> {
    let prefix = format!("listener.name.{}.", listener_name.to_lowercase());
    let is_sasl = |key: &str| match key.strip_prefix(&prefix) {
        Some(rest) => {
            // The name of a mechanism may come first, as in `plain.sasl.jaas.config`.
            let without_mechanism = rest.split_once('.').map_or(rest, |(_, key)| key);
            support::is_sasl_key(rest) || support::is_sasl_key(without_mechanism)
        }
        None => support::is_sasl_key(key),
    };
    let keys = config.dynamic_broker().keys().map(String::as_str);
    keys.filter(|key| is_sasl(key)).collect()
}

pub(super) fn client_to_brokers(config: &KafkaConfig) -> Result<Option<SaslClient>, ConfigError> {
    if !config.is_broker() {
        return Ok(None);
    }
    let Some(settings) = sasl_settings(config, &config.inter_broker_listener_name) else {
        return Ok(None);
    };
    let mechanism = inter_broker_mechanism(config)?;
    SaslClient::of_node(&settings, INTER_BROKER_MECHANISM, &mechanism).map(Some)
}

pub(super) fn client_to_controllers(config: &KafkaConfig) -> Result<Option<SaslClient>, ConfigError> {
    let Some(settings) = sasl_settings(config, config.controller_listener_name()) else {
        return Ok(None);
    };
    SaslClient::of_node(
        &settings,
        CONTROLLER_MECHANISM,
        &config.get::<String>(CONTROLLER_MECHANISM)?,
    )
    .map(Some)
}

/// The mechanism, the name and the password with which this node logs in to controllers, if it uses SCRAM.
pub fn scram_login_to_controllers(
    config: &KafkaConfig,
) -> Result<Option<(ScramMechanism, String, String)>, ConfigError> {
    let Some(settings) = sasl_settings(config, config.controller_listener_name()) else {
        return Ok(None);
    };
    let mechanism: String = config.get(CONTROLLER_MECHANISM)?;
    scram_login_of_node(&settings, CONTROLLER_MECHANISM, &mechanism)
}

/// Returns `None` if the listener does not use SASL.
fn sasl_settings<'a>(config: &'a KafkaConfig, listener_name: &'a str) -> Option<ListenerSettings<'a>> {
    let protocol = config.listener_security_protocol_map.get(listener_name)?;
    protocol
        .uses_sasl()
        .then(|| ListenerSettings::new(config, listener_name))
}
