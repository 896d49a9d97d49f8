//! Binds the ports of the node. That happens early, so that a port in use is reported at once. The ports of a
//! broker refuse connections until it is registered.

use std::io;
use std::net::TcpListener;

use super::security::NodeSecurity;
use super::{ServerError, registration};
use kavka_api::ListenerScope;
use kavka_config::listeners::Endpoint;
use kavka_config::{ConfigError, KafkaConfig};
use kavka_network::{BoundListener, NetworkConfig};

/// The sockets wait here until the node is ready to serve them.
pub(super) struct NodeListeners {
    pub broker: Vec<BoundListener>,
    pub controller: Vec<BoundListener>,
    pub metrics: Option<TcpListener>,
    pub advertised_broker: Vec<Endpoint>,
    pub advertised_controller: Vec<Endpoint>,
}

impl NodeListeners {
    pub(super) fn bind(config: &KafkaConfig, security: &NodeSecurity) -> Result<Self, ServerError> {
        // The metrics come first, so that they can be reached as soon as the node can.
        let address = config.kavka_metrics_listener.as_deref();
        let metrics = address
            .filter(|text| !text.is_empty())
            .map(bind_metrics)
            .transpose()?;
        let network = &NetworkConfig::from(config);
        let reserve = |endpoint: &Endpoint, scope| {
            let mut bound = BoundListener::reserve(endpoint, scope, network)?;
            bound.tls = security.tls.listener(&endpoint.listener_name);
            bound.sasl = security.sasl.of_listener(&endpoint.listener_name);
            Ok::<_, ServerError>(bound)
        };
        let (mut broker, mut controller) = (Vec::new(), Vec::new());
        for endpoint in config.broker_listeners() {
            broker.push(reserve(endpoint, ListenerScope::Broker)?);
        }
        for endpoint in config.controller_listeners() {
            controller.push(reserve(endpoint, ListenerScope::Controller)?);
        }
        // `reserve` only binds. The controller's ports listen at once, the broker's in `listen_as_broker`.
        controller.iter().try_for_each(|bound| bound.listen(network))?;
        Ok(Self {
            // `resolve` fills in an empty host, and the port that the system has picked for a port 0.
            advertised_broker: registration::resolve(&config.advertised_broker_listeners, &broker),
            advertised_controller: registration::resolve(
                &config.advertised_controller_listeners,
                &controller,
            ),
            broker,
            controller,
            metrics,
        })
    }

    pub(super) fn listen_as_broker(&self, config: &KafkaConfig) -> Result<(), ServerError> {
        let network = NetworkConfig::from(config);
        Ok(self.broker.iter().try_for_each(|bound| bound.listen(&network))?)
    }
}

fn bind_metrics(address: &str) -> Result<TcpListener, ServerError> {
    kavka_http::bind(address).map_err(|source| match source.kind() {
        io::ErrorKind::InvalidInput => {
            ConfigError::invalid("kavka.metrics.listener", address, "host:port").into()
        }
        _ => ServerError::Metrics {
            address: address.to_owned(),
            source,
        },
    })
}
