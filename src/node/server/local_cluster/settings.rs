//! The configuration of a node of a local cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use super::Error;
use super::ports::NodePorts;

/// A user may set neither the keys of `own_settings` nor these, which are alternatives to some of them.
const OTHER_RESERVED_KEYS: [&str; 5] = [
    "broker.id",
    "controller.quorum.bootstrap.servers",
    "log.dir",
    "metadata.log.dir",
    "security.inter.broker.protocol",
];
const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// `controllers` has the address of every node's controller listener, in the order of the ids.
pub(super) fn of_node(
    id: i32,
    ports: &NodePorts,
    controllers: &[SocketAddr],
    dir: &Path,
    given: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Error> {
    let own = own_settings(id, ports, controllers, dir);
    let is_reserved = |key: &&String| own.contains_key(*key) || OTHER_RESERVED_KEYS.contains(&key.as_str());
    if let Some(key) = given.keys().find(is_reserved) {
        return Err(Error::ReservedKey(key.clone()));
    }
    let mut settings = defaults(controllers.len());
    settings.extend(given.clone());
    settings.extend(own);
    add_missing_listeners(settings.entry(PROTOCOL_MAP.to_owned()).or_default());
    Ok(settings)
}

/// Maps each of the three listeners to PLAINTEXT, unless the user's protocol map already names it.
fn add_missing_listeners(protocols: &mut String) {
    for listener in ["CLIENT", "INTERNAL", "CONTROLLER"] {
        if !protocols.to_ascii_uppercase().contains(&format!("{listener}:")) {
            let separator = if protocols.is_empty() { "" } else { "," };
            protocols.push_str(&format!("{separator}{listener}:PLAINTEXT"));
        }
    }
}

fn own_settings(
    id: i32,
    ports: &NodePorts,
    controllers: &[SocketAddr],
    dir: &Path,
) -> BTreeMap<String, String> {
    let voters: Vec<String> = (1..)
        .zip(controllers)
        .map(|(id, at)| format!("{id}@{at}"))
        .collect();
    let listeners = format!(
        "CLIENT://{},INTERNAL://{},CONTROLLER://{}",
        ports.client, ports.internal, ports.controller
    );
    let settings = [
        ("node.id", id.to_string()),
        ("process.roles", "broker,controller".to_owned()),
        ("listeners", listeners.clone()),
        ("advertised.listeners", listeners),
        ("inter.broker.listener.name", "INTERNAL".to_owned()),
        ("controller.listener.names", "CONTROLLER".to_owned()),
        ("controller.quorum.voters", voters.join(",")),
        ("log.dirs", dir.display().to_string()),
    ];
    settings.map(|(key, value)| (key.to_owned(), value)).into()
}

fn defaults(nodes: usize) -> BTreeMap<String, String> {
    let replicas = nodes.min(3);
    let majority = replicas / 2 + 1;
    let settings = [
        ("default.replication.factor", replicas),
        ("offsets.topic.replication.factor", replicas),
        ("offsets.topic.num.partitions", nodes),
        ("transaction.state.log.replication.factor", replicas),
        ("transaction.state.log.min.isr", majority),
        ("transaction.state.log.num.partitions", nodes),
        ("share.coordinator.state.topic.replication.factor", replicas),
        ("share.coordinator.state.topic.min.isr", majority),
        ("share.coordinator.state.topic.num.partitions", nodes),
        ("group.initial.rebalance.delay.ms", 0),
        ("group.streams.initial.rebalance.delay.ms", 0),
        // The first election begins after this time. On one machine, votes need far less than a second.
        ("controller.quorum.election.timeout.ms", 100),
        // A broker cannot register without a majority of the nodes, and a test may take long to start those.
        ("initial.broker.registration.timeout.ms", 3_600_000),
    ];
    let mut defaults = BTreeMap::from(settings.map(|(key, value)| (key.to_owned(), value.to_string())));
    // No test outlives a power loss, so none should wait for the disk.
    defaults.insert("kavka.durable.acks.enable".to_owned(), "false".to_owned());
    defaults
}
