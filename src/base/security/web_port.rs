//! What the console and the schema registry of a node both take from its settings: the address and the TLS
//! of their own port, and the way in which a user's password is checked at a listener.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::tls::TlsClient;
use kavka_config::listeners::Endpoint;
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings};

/// The mechanisms that take a name and a password, the best first.
pub const PASSWORD_MECHANISMS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];
const CLIENT_AUTH: &str = "ssl.client.auth";

/// `[https://]host:port`, where an empty host means every interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenAddress {
    pub uses_tls: bool,
    pub host_and_port: String,
}

impl ListenAddress {
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_end_matches('/').to_ascii_lowercase();
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", &text));
        let (_, port) = rest.rsplit_once(':')?;
        if port.parse::<u16>().is_err() || !["http", "https"].contains(&scheme) {
            return None;
        }
        Some(Self {
            uses_tls: scheme == "https",
            host_and_port: rest.to_owned(),
        })
    }

    pub fn scheme(&self) -> &'static str {
        if self.uses_tls { "https" } else { "http" }
    }

    /// Returns `None` if the host stands for every interface.
    pub fn named_host(&self) -> Option<&str> {
        let (host, _) = self.host_and_port.rsplit_once(':')?;
        Some(host).filter(|host| !["", "0.0.0.0", "[::]"].contains(host))
    }
}

/// The `ssl.` keys of the port called `name`. `listener.name.<name>.ssl.x` wins over a plain `ssl.x`. A plain
/// `ssl.client.auth` is ignored, as on a listener with SASL, so it cannot make the port ask for certificates.
pub fn ssl_keys(config: &KafkaConfig, name: &str) -> BTreeMap<String, String> {
    let prefix = format!("listener.name.{name}.");
    let all = || {
        config
            .file_properties()
            .iter()
            .map(|(key, value)| (key.as_str(), value))
    };
    let plain = all().filter(|(key, _)| *key != CLIENT_AUTH);
    let own = all().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value)));
    let keys = plain.chain(own).filter(|(key, _)| key.starts_with("ssl."));
    BTreeMap::from_iter(keys.map(|(key, value)| (key.to_owned(), value.clone())))
}

pub fn requires_certificate(config: &KafkaConfig, listener: &Endpoint) -> bool {
    let settings = ListenerSettings::new(config, &listener.listener_name);
    if !listener.security_protocol.uses_tls() {
        return false;
    }
    // With SASL, only the listener's own `ssl.client.auth` counts, and not the key without a prefix.
    let has_own_key = settings.name_in_force(CLIENT_AUTH) != CLIENT_AUTH;
    if listener.security_protocol.uses_sasl() && !has_own_key {
        return false;
    }
    settings
        .text(CLIENT_AUTH)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("required"))
}

pub fn password_mechanisms(
    config: &KafkaConfig,
    listener: &Endpoint,
) -> Result<Vec<&'static str>, ConfigError> {
    let enabled: Vec<String> =
        ListenerSettings::new(config, &listener.listener_name).get("sasl.enabled.mechanisms")?;
    let is_offered =
        |name: &&str| listener.security_protocol.uses_sasl() && enabled.iter().any(|each| each == name);
    Ok(PASSWORD_MECHANISMS.into_iter().filter(is_offered).collect())
}

/// The TLS with which the port called `name` reaches a listener. It never shows the node's certificate. It
/// uses the port's settings if the port has a trust store of its own, and else the listener's.
pub fn tls_to(
    config: &KafkaConfig,
    listener: &Endpoint,
    name: &str,
) -> Result<Option<Arc<TlsClient>>, ConfigError> {
    if !listener.security_protocol.uses_tls() {
        return Ok(None);
    }
    let own_trust = format!("listener.name.{name}.ssl.truststore.");
    let has_own_trust = config
        .file_properties()
        .keys()
        .any(|key| key.starts_with(&own_trust));
    let settings_name = if has_own_trust {
        name
    } else {
        &listener.listener_name
    };
    let client = TlsClient::without_certificate(&ListenerSettings::new(config, settings_name))?;
    Ok(Some(Arc::new(client)))
}
