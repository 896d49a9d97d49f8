//! Gives hosts their node ids, roles and ports.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use kavka_client::is_loopback;
use kavka_config::listeners::parse_host_port;
use kavka_shell::{ToolResult, fail};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct PlannedNode {
    pub(super) id: u32,
    pub(super) host: String,
    pub(super) ports: NodePorts,
    pub(super) is_broker: bool,
    pub(super) is_controller: bool,
    pub(super) rack: Option<String>,
    pub(super) data_dir: Option<String>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct NodePorts {
    pub(super) external: u16,
    pub(super) controller: u16,
    pub(super) internal: u16,
    pub(super) console: u16,
}

impl NodePorts {
    fn starting_at(first: u16) -> Self {
        Self {
            external: first,
            controller: first + 1,
            internal: first + 2,
            console: first + 3,
        }
    }

    /// The nodes of one host get the ports that `scripts/cluster` gives them.
    fn usual(place: u16) -> Self {
        Self {
            console: 9280 + place,
            ..Self::starting_at(9092 + 100 * place)
        }
    }
}

impl PlannedNode {
    pub(super) fn address(&self, port: u16) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{port}", self.host),
            false => format!("{}:{port}", self.host),
        }
    }

    pub(super) fn roles(&self) -> &'static str {
        match (self.is_broker, self.is_controller) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, _) => "controller",
        }
    }

    /// A broker also keeps the controller's port free, because its roles may not be settled yet.
    fn reserved_ports(&self) -> Vec<u16> {
        let NodePorts {
            external,
            controller,
            internal,
            console,
        } = self.ports;
        match self.is_broker {
            true => vec![external, controller, internal, console],
            false => vec![controller],
        }
    }

    fn shares_host_with(&self, other: &Self) -> bool {
        // `localhost` may stand for either of the loopback addresses.
        self.host == other.host || self.host == "localhost" || other.host == "localhost"
    }

    /// Puts the node on the host of `entry`, which is `HOST[:PORT]`, with ports that `others` leave free.
    pub(super) fn place(&mut self, entry: &str, others: &[Self]) -> ToolResult {
        let port;
        (self.host, port) = host_and_port(entry)?;
        if let Some(other) = others
            .iter()
            .find(|other| is_loopback(&other.host) != is_loopback(&self.host))
        {
            fail!(
                "{} and {} cannot be in one cluster, because other machines cannot reach a loopback address.",
                other.host,
                self.host
            );
        }
        let neighbours = others.iter().filter(|other| self.shares_host_with(other));
        let taken = Vec::from_iter(neighbours.flat_map(Self::reserved_ports));
        let choices = match port {
            Some(first) => vec![NodePorts::starting_at(first)],
            None => (0..100).map(NodePorts::usual).collect(),
        };
        for ports in choices {
            self.ports = ports;
            if !self.reserved_ports().iter().any(|port| taken.contains(port)) {
                return Ok(());
            }
        }
        fail!("The ports of {entry} overlap with those of another node. A node takes four ports in a row.");
    }
}

pub(super) fn host_and_port(entry: &str) -> ToolResult<(String, Option<u16>)> {
    let bare = entry
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(entry);
    let (host, port) = match parse_host_port(entry) {
        Some((host, port)) if bare.parse::<IpAddr>().is_err() => (host, Some(port)),
        _ => (bare.to_owned(), None),
    };
    if port.is_some_and(|port| !(1..=u16::MAX - 3).contains(&port)) {
        fail!("The port of {entry} must lie between 1 and 65532.");
    }
    match host.parse::<IpAddr>() {
        Ok(address) if !address.is_unspecified() => Ok((address.to_string(), port)),
        Err(_) if is_host_name(&host) => Ok((host.to_lowercase(), port)),
        _ => fail!("{entry:?} is not a host name or an IP address under which others can reach a node."),
    }
}

/// These are the names that both Java and rustls accept in a handshake.
fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let last_label = host.rsplit('.').next().unwrap_or_default();
    host.len() <= 253
        && host.split('.').all(is_label)
        && !last_label.bytes().all(|byte| byte.is_ascii_digit())
}

/// Makes three brokers controllers too, in different racks and on different hosts where it can. Of two
/// brokers it takes one, because two controllers would stop with either. The first node is always chosen.
pub(super) fn choose_controllers(nodes: &mut [PlannedNode]) {
    for _ in 0..if nodes.len() < 3 { 1 } else { 3 } {
        let closeness = |node: &PlannedNode| {
            let chosen = || nodes.iter().filter(|other| other.is_controller);
            let in_rack = chosen().filter(|other| other.rack == node.rack).count();
            let on_host = chosen().filter(|other| other.host == node.host).count();
            (node.is_controller, on_host, in_rack)
        };
        if let Some(best) = (0..nodes.len()).min_by_key(|index| closeness(&nodes[*index])) {
            nodes[best].is_controller = true;
        }
    }
}
