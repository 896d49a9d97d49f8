//! Reads the security settings before anything is opened, so that a mistake in them stops the start at once.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;

use super::sasl::{self, NodeSasl};
use super::{ServerError, millis};
use kavka_activity::clients::ClientTable;
use kavka_client::{Address, ClientError, Connector};
use kavka_concepts::ConfigResource;
use kavka_config::java::jvm_options;
use kavka_config::warnings::safeguards;
use kavka_config::{ConfigError, CurrentConfig, KafkaConfig, ListenerSettings};
use kavka_io::clock::{Clock, SystemClock};
use kavka_log::meta_properties::CLUSTER_METADATA_DIR_NAME;
use kavka_metadata::{MetadataDelta, MetadataImage, MetadataPublisher, credentials};
use kavka_protocol::messages::ApiVersionsRequest;
use kavka_raft::QUORUM_STATE_FILE_NAME;
use kavka_security::pattern_warnings;
use kavka_security::tls::{NodeTls, TlsClient};
use kavka_telemetry::info;

pub(super) struct NodeSecurity {
    pub tls: Arc<NodeTls>,
    pub sasl: NodeSasl,
    pub to_brokers: Connector,
    pub to_controllers: Connector,
}

impl NodeSecurity {
    pub(super) fn new(config: &KafkaConfig, clock: &Arc<dyn Clock>) -> Result<Self, ServerError> {
        // Some security settings come from the JVM options in the environment, so those must be readable.
        jvm_options::check()?;
        safeguards::check(config)?;
        pattern_warnings::refuse_possessive(config)?;
        let metadata_log = config.metadata_log_dir.join(CLUSTER_METADATA_DIR_NAME);
        let has_run_before = metadata_log.join(QUORUM_STATE_FILE_NAME).exists();
        // A node that has run before may have dynamic configs that name other key stores than its properties
        // file does. So a bad key store of a broker's listener does not stop the start yet.
        let tls = Arc::new(NodeTls::new(config, has_run_before)?);
        tls.watch_files()
            .map_err(ServerError::system("watch its key stores"))?;
        Ok(Self {
            sasl: NodeSasl::new(config, clock)?,
            to_brokers: connector(config, &config.inter_broker_listener_name, &tls)
                .with_sasl(sasl::client_to_brokers(config)?),
            to_controllers: connector(config, config.controller_listener_name(), &tls)
                .with_sasl(sasl::client_to_controllers(config)?),
            tls,
        })
    }

    /// Returns what applies this broker's dynamic TLS configs. It must be installed after the publisher that
    /// updates `current`.
    pub(super) fn tls_publisher(&self, current: Arc<CurrentConfig>) -> Arc<dyn MetadataPublisher> {
        Arc::new(TlsPublisher {
            tls: self.tls.clone(),
            current,
            is_start: AtomicBool::new(true),
        })
    }
}

/// Reads the key stores and the JAAS settings as a start would, for `kavka check`.
pub fn check(config: &KafkaConfig, may_have_stored_configs: bool) -> Result<NodeTls, ConfigError> {
    jvm_options::check()?;
    pattern_warnings::refuse_possessive(config)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let tls = NodeTls::new(config, may_have_stored_configs)?;
    // Stored SASL settings never stop a start, so only those of the properties file are checked.
    let file = config.without_dynamic()?;
    NodeSasl::new(&file, &clock)?;
    sasl::client_to_brokers(&file)?;
    sasl::client_to_controllers(&file)?;
    Ok(tls)
}

/// Gives a command the credentials with which the node itself connects to this listener.
pub fn own_connector(
    config: &KafkaConfig,
    listener_name: &str,
    mut connector: Connector,
) -> Result<Connector, ConfigError> {
    let protocol = config.listener_security_protocol_map.get(listener_name);
    if protocol.is_some_and(|protocol| protocol.uses_tls()) {
        let settings = ListenerSettings::new(config, listener_name);
        connector = connector.with_tls(Arc::new(TlsClient::following_files(&settings)?));
    }
    let file = config.without_dynamic()?;
    let login = if listener_name == config.controller_listener_name() {
        sasl::client_to_controllers(&file)?
    } else if listener_name == config.inter_broker_listener_name {
        sasl::client_to_brokers(&file)?
    } else {
        None
    };
    Ok(connector.with_sasl(login))
}

/// The controllers that the properties name.
pub fn controller_addresses(config: &KafkaConfig) -> Vec<Address> {
    let voters = config.controller_quorum_voters.iter();
    let servers = config.controller_quorum_bootstrap_servers.iter();
    let voters = voters.map(|voter| Address::new(&*voter.host, voter.port));
    voters
        .chain(servers.map(|(host, port)| Address::new(&**host, *port)))
        .collect()
}

/// Connects and logs in at each address. If any node answers, those that are down are no failure.
pub async fn failures_to_connect(
    connector: &Connector,
    addresses: &[Address],
    timeout: Duration,
) -> Vec<ClientError> {
    let connect = |address: &Address| {
        let (mut peer, max_version) = (connector.peer(address.clone()), 0);
        async move {
            peer.send_up_to(max_version, timeout, |_| ApiVersionsRequest::default())
                .await
                .err()
        }
    };
    let attempts = Vec::from_iter(addresses.iter().map(connect));
    let mut failures = Vec::from_iter(join_all(attempts).await.into_iter().flatten());
    if failures.len() < addresses.len() {
        failures.retain(|failure| !is_down(failure));
    }
    failures
}

fn is_down(failure: &ClientError) -> bool {
    let is_unreachable = |kind| matches!(kind, ErrorKind::TimedOut | ErrorKind::HostUnreachable);
    failure.is_peer_gone()
        || matches!(failure, ClientError::Connect { source, .. } if is_unreachable(source.kind()))
}

/// A node connects to a listener of another node with its own settings for that listener.
fn connector(config: &KafkaConfig, listener_name: &str, tls: &NodeTls) -> Connector {
    let connector = Connector::new(
        config.node_id.to_string(),
        millis(config.socket_connection_setup_timeout_ms),
    )
    .with_connect_timeout_max(millis(config.socket_connection_setup_timeout_max_ms));
    match tls.listener(listener_name) {
        Some(listener) => connector.with_tls(listener.client()),
        None => connector,
    }
}

struct TlsPublisher {
    tls: Arc<NodeTls>,
    current: Arc<CurrentConfig>,
    /// True until the first update. That one brings the configs that were stored before the start, whose key
    /// stores need not be compatible with those of the properties file.
    is_start: AtomicBool,
}

impl MetadataPublisher for TlsPublisher {
    fn name(&self) -> &'static str {
        "TlsPublisher"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, _image: &Arc<MetadataImage>) {
        let is_start = self.is_start.swap(false, Ordering::Relaxed);
        if delta
            .changed_configs()
            .contains(&ConfigResource::broker(self.current.file().node_id))
        {
            self.tls.reconfigure(&self.current.load(), is_start);
        }
    }
}

/// Ends the connections whose password or delegation token is gone.
pub(super) struct RevocationPublisher(pub Arc<ClientTable>);

impl MetadataPublisher for RevocationPublisher {
    fn name(&self) -> &'static str {
        "RevocationPublisher"
    }

    fn on_metadata_update(&self, delta: &MetadataDelta, image: &Arc<MetadataImage>) {
        if !credentials::may_revoke(delta, image) {
            return;
        }
        let connections = self.0.revoke(&|it| credentials::revokes(delta, image, it));
        if connections > 0 {
            info!(
                connections,
                "closing the connections whose password or delegation token was revoked"
            );
        }
    }
}
