//! Parses a node's listeners and its lists of controllers. Listener names become upper case, as in Kafka.

use std::collections::BTreeMap;
use std::fmt;

use super::ConfigError;

pub const MAX_CONNECTIONS: &str = "max.connections";
pub const MAX_CONNECTION_CREATION_RATE: &str = "max.connection.creation.rate";
/// These limits can be set for the node and for each listener.
pub(super) const LISTENER_LIMITS: [&str; 2] = [MAX_CONNECTIONS, MAX_CONNECTION_CREATION_RATE];

/// How a listener's connections are secured; the numbers are those of the metadata records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(i16)]
pub enum SecurityProtocol {
    Plaintext = 0,
    Ssl = 1,
    SaslPlaintext = 2,
    SaslSsl = 3,
}

impl SecurityProtocol {
    pub fn id(self) -> i16 {
        self as i16
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    pub fn uses_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    pub fn uses_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    /// Ignores case, like `SecurityProtocol.forName`.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl]
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

/// One listener with its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub listener_name: String,
    pub security_protocol: SecurityProtocol,
    /// An empty host means every interface.
    pub host: String,
    /// With 0, the system picks a port.
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(
                formatter,
                "{}://[{}]:{}",
                self.listener_name, self.host, self.port
            )
        } else {
            write!(formatter, "{}://{}:{}", self.listener_name, self.host, self.port)
        }
    }
}

/// One of `controller.quorum.voters`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumVoter {
    pub id: i32,
    pub host: String,
    pub port: u16,
}

/// The protocol of each listener name.
pub type SecurityProtocolMap = BTreeMap<String, SecurityProtocol>;

pub fn parse_security_protocol_map(entries: &[String]) -> Result<SecurityProtocolMap, ConfigError> {
    const KEY: &str = "listener.security.protocol.map";
    let mut map = SecurityProtocolMap::new();
    for entry in entries {
        let (name, protocol) = entry.rsplit_once(':').ok_or_else(|| {
            ConfigError::invalid(
                KEY,
                entry,
                "Each entry should be in the form `{listener}:{protocol}`",
            )
        })?;
        let protocol = SecurityProtocol::from_name(protocol.trim()).ok_or_else(|| {
            ConfigError::rule(format!(
                "Invalid security protocol `{}` defined in {KEY}",
                protocol.trim()
            ))
        })?;
        map.insert(name.trim().to_uppercase(), protocol);
    }
    Ok(map)
}

/// Parses the list of `listeners` or `advertised.listeners`; `key` names it in messages.
pub fn parse_endpoints(
    key: &str,
    entries: &[String],
    map: &SecurityProtocolMap,
) -> Result<Vec<Endpoint>, ConfigError> {
    let refuse = |expected: String| {
        Err(ConfigError::invalid(
            key,
            format!("[{}]", entries.join(", ")),
            expected,
        ))
    };
    let mut endpoints: Vec<Endpoint> = Vec::with_capacity(entries.len());
    for entry in entries {
        let Some((name, host, port)) = split_endpoint(entry) else {
            return refuse(format!(
                "Unable to parse {entry} to a broker endpoint: expected NAME://host:port"
            ));
        };
        let Ok(port) = u16::try_from(port) else {
            return refuse(format!("{entry} has a port that is not between 0 and 65535"));
        };
        let listener_name = name.to_uppercase();
        let Some(security_protocol) = map.get(&listener_name).copied() else {
            return refuse(format!(
                "No security protocol defined for listener {listener_name}"
            ));
        };
        endpoints.push(Endpoint {
            listener_name,
            security_protocol,
            host,
            port,
        });
    }
    let names = endpoints.iter().map(|endpoint| endpoint.listener_name.clone());
    if super::value::distinct(names).len() < endpoints.len() {
        return refuse(format!(
            "Each listener must have a different name, listeners: [{}]",
            entries.join(", ")
        ));
    }
    Ok(endpoints)
}

/// Two listeners may share a port only if one has an IPv4 address and the other an IPv6 address.
pub(crate) fn require_different_ports(key: &str, endpoints: &[Endpoint]) -> Result<(), ConfigError> {
    for (index, endpoint) in endpoints.iter().enumerate() {
        // The system picks a free port for each listener with port 0.
        if endpoint.port == 0 {
            continue;
        }
        for later in &endpoints[index + 1..] {
            if later.port == endpoint.port && !are_of_both_families(endpoint, later) {
                return Err(shared_port_error(key, endpoints, endpoint, later));
            }
        }
    }
    Ok(())
}

fn is_v4(endpoint: &Endpoint) -> bool {
    endpoint.host.parse::<std::net::Ipv4Addr>().is_ok()
}

fn is_v6(endpoint: &Endpoint) -> bool {
    endpoint.host.parse::<std::net::Ipv6Addr>().is_ok()
}

fn are_of_both_families(one: &Endpoint, other: &Endpoint) -> bool {
    (is_v4(one) && is_v6(other)) || (is_v6(one) && is_v4(other))
}

fn shared_port_error(key: &str, all: &[Endpoint], one: &Endpoint, other: &Endpoint) -> ConfigError {
    let texts: Vec<String> = all.iter().map(Endpoint::to_string).collect();
    let (list, port) = (format!("[{}]", texts.join(", ")), one.port);
    let has_ip_address = |endpoint: &Endpoint| is_v4(endpoint) || is_v6(endpoint);
    let expected = match (has_ip_address(one), has_ip_address(other)) {
        (false, false) => format!("Each listener must have a different port, listeners: {list}"),
        (true, true) => format!(
            "If you have two listeners on the same port then one needs to be IPv4 and the other IPv6, \
             listeners: {list}, port: {port}"
        ),
        _ => format!(
            "Each listener must have a different port unless exactly one listener has an IPv4 address \
             and the other IPv6 address, listeners: {list}, port: {port}"
        ),
    };
    ConfigError::invalid(key, list, expected)
}

pub(crate) fn parse_quorum_voters(entries: &[String]) -> Result<Vec<QuorumVoter>, ConfigError> {
    const KEY: &str = "controller.quorum.voters";
    const FORM: &str = "Each entry should be in the form `{id}@{host}:{port}`.";
    let mut voters: BTreeMap<i32, QuorumVoter> = BTreeMap::new();
    for entry in entries {
        let (id, address) = entry
            .split_once('@')
            .ok_or_else(|| ConfigError::rule(format!("Invalid configuration value for {KEY}. {FORM}")))?;
        let id = id.trim().parse().map_err(|_| {
            ConfigError::rule(format!(
                "Failed to parse voter ID as an integer from {} for {KEY}. {FORM}",
                id.trim()
            ))
        })?;
        let (host, port) = parse_host_port(address).ok_or_else(|| {
            ConfigError::rule(format!(
                "Failed to parse host name from entry {entry} for the configuration {KEY}. {FORM}"
            ))
        })?;
        if host == "0.0.0.0" {
            return Err(ConfigError::rule(format!(
                "Host string ({host}) is not routeable (in {KEY}={entry})"
            )));
        }
        voters.insert(id, QuorumVoter { id, host, port });
    }
    Ok(voters.into_values().collect())
}

pub(crate) fn parse_bootstrap_servers(entries: &[String]) -> Result<Vec<(String, u16)>, ConfigError> {
    const KEY: &str = "controller.quorum.bootstrap.servers";
    entries
        .iter()
        .map(|entry| {
            parse_host_port(entry).ok_or_else(|| {
                ConfigError::rule(format!(
                    "Failed to parse host name from {entry} for the configuration {KEY}. \
                     Each entry should be in the form \"{{host}}:{{port}}\""
                ))
            })
        })
        .collect()
}

/// Parses `host:port` or `[IPv6 address]:port`.
pub fn parse_host_port(text: &str) -> Option<(String, u16)> {
    let (host, port) = split_host_port(text.trim())?;
    let port = u16::try_from(port).ok()?;
    if host.is_empty() { None } else { Some((host, port)) }
}

/// Replaces an empty host with `host_name`, and port 0 with the port that the listener was bound to.
pub fn resolve_advertised(
    endpoints: &[Endpoint],
    bound_port: impl Fn(&str) -> Option<u16>,
    host_name: &str,
) -> Vec<Endpoint> {
    endpoints
        .iter()
        .map(|endpoint| {
            let mut resolved = endpoint.clone();
            if resolved.host.is_empty() {
                resolved.host = host_name.to_owned();
            }
            if resolved.port == 0 {
                resolved.port = bound_port(&resolved.listener_name).unwrap_or(0);
            }
            resolved
        })
        .collect()
}

/// Splits `NAME://host:port`. The caller checks the range of the port, which has a message of its own.
fn split_endpoint(entry: &str) -> Option<(&str, String, i64)> {
    let (name, address) = entry.split_once("://")?;
    if name.is_empty() {
        return None;
    }
    let (host, port) = split_host_port(address)?;
    Some((name, host, port))
}

fn split_host_port(text: &str) -> Option<(String, i64)> {
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok()?;
    let host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        // Without brackets, only an IPv6 address may have colons.
        None if host.contains(':') && host.parse::<std::net::Ipv6Addr>().is_err() => return None,
        None => host,
    };
    let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:%".contains(&byte);
    host.bytes().all(is_host).then(|| (host.to_owned(), port))
}
