//! Reads the security settings before anything is opened, so that a mistake in them stops the start at once.

use std::sync::Arc;

use super::millis;
use super::sasl::{self, NodeSasl};
use crate::client::Connector;
use crate::config::{ConfigError, KafkaConfig};
use crate::io::clock::Clock;

pub(super) struct NodeSecurity {
    pub to_brokers: Connector,
    pub to_controllers: Connector,
    pub sasl: NodeSasl,
}

impl NodeSecurity {
    pub fn new(config: &KafkaConfig, clock: &Arc<dyn Clock>) -> Result<Self, ConfigError> {
        let connector = Connector::new(
            config.node_id.to_string(),
            millis(config.socket_connection_setup_timeout_ms),
        );
        Ok(Self {
            sasl: NodeSasl::new(config, clock)?,
            to_brokers: connector.clone().with_sasl(sasl::client_to_brokers(config)?),
            to_controllers: connector.with_sasl(sasl::client_to_controllers(config)?),
        })
    }
}
