//! Builds the SASL parts of a node: the logins on its listeners, and its own logins at other nodes.

use std::sync::Arc;

use super::control_plane::ControlPlane;
use super::millis;
use crate::client::Connector;
use crate::config::{ConfigError, KafkaConfig, ListenerSettings};
use crate::io::clock::Clock;
use crate::metadata::credentials::ClusterCredentials;
use crate::network::login::ListenerLogin;
use crate::security::sasl::scram::{CredentialStore, ScramMechanism};
use crate::security::sasl::{INTER_BROKER_MECHANISM, SaslClient, SaslServer, inter_broker_mechanism};

const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";

pub(super) struct NodeSasl {
    credentials: Arc<ClusterCredentials>,
    pub listeners: Vec<Arc<ListenerLogin>>,
}

impl NodeSasl {
    pub fn new(config: &KafkaConfig, clock: &Arc<dyn Clock>) -> Result<Self, ConfigError> {
        let mut sasl = Self {
            credentials: Arc::new(ClusterCredentials::new(config)),
            listeners: Vec::new(),
        };
        let failure_delay = millis(config.get::<i32>("connection.failed.authentication.delay.ms")?);
        for endpoint in config
            .listeners
            .iter()
            .filter(|endpoint| endpoint.security_protocol.uses_sasl())
        {
            let name = &endpoint.listener_name;
            let login = ListenerLogin::new(name, sasl.server(config, name)?, failure_delay, clock.clone());
            sasl.listeners.push(Arc::new(login));
        }
        Ok(sasl)
    }

    pub fn of_listener(&self, name: &str) -> Option<Arc<ListenerLogin>> {
        self.listeners
            .iter()
            .find(|login| login.listener_name == name)
            .cloned()
    }

    /// Makes the SCRAM users and the delegation tokens known to the listeners.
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
            tracing::warn!(
                "this controller knows no SCRAM user until it has caught up with the quorum: {error}"
            );
        }
    }

    /// As in Kafka, SASL settings that `kafka-configs.sh` has stored take effect when the broker starts.
    pub fn apply_stored_settings(
        &self,
        config: &KafkaConfig,
        to_brokers: &Connector,
    ) -> Result<(), ConfigError> {
        if !config
            .dynamic_broker()
            .keys()
            .any(|key| key.contains("sasl.") || key.ends_with(".reauth.ms"))
        {
            return Ok(());
        }
        for login in config
            .broker_listeners()
            .filter_map(|endpoint| self.of_listener(&endpoint.listener_name))
        {
            login
                .server
                .store(Arc::new(self.server(config, &login.listener_name)?));
        }
        if let Some(client) = client_to_brokers(config)? {
            to_brokers.replace_sasl(client);
        }
        Ok(())
    }

    fn server(&self, config: &KafkaConfig, listener_name: &str) -> Result<SaslServer, ConfigError> {
        let store: Arc<dyn CredentialStore> = self.credentials.clone();
        SaslServer::new(&ListenerSettings::new(config, listener_name), &store)
    }
}

pub(super) fn client_to_brokers(config: &KafkaConfig) -> Result<Option<SaslClient>, ConfigError> {
    let Some(settings) =
        sasl_settings(config, &config.inter_broker_listener_name).filter(|_| config.is_broker())
    else {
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

/// Returns `None` if the listener does not use SASL.
fn sasl_settings<'a>(config: &'a KafkaConfig, listener_name: &'a str) -> Option<ListenerSettings<'a>> {
    let protocol = config.listener_security_protocol_map.get(listener_name)?;
    protocol
        .uses_sasl()
        .then(|| ListenerSettings::new(config, listener_name))
}
