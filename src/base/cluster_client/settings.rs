//! Reads the properties that all of Kafka's clients share: addresses, time limits, TLS and SASL.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use super::DelayReporter;
use kavka_client::{Address, Connector};
use kavka_config::listeners::{SecurityProtocol, parse_host_port};
use kavka_config::{ConfigError, KafkaConfig, ListenerSettings};
use kavka_security::sasl::oauthbearer::serves_strimzi_class;
use kavka_security::sasl::{SaslClient, is_msk_login};
use kavka_security::tls::TlsClient;

/// The keys that name Java classes, which kavka cannot run. A class is accepted only if its name begins with
/// the prefix beside its key: such a class is built in, or has no effect. `None` accepts no class.
const CLASS_KEYS: [(&str, Option<&str>); 4] = [
    ("interceptor.classes", None),
    (
        "metric.reporters",
        Some("org.apache.kafka.common.metrics.JmxReporter"),
    ),
    ("security.providers", None),
    (
        "ssl.engine.factory.class",
        Some("org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"),
    ),
];
/// Like `CLASS_KEYS`, but checked only with SASL. Any class of Kafka's own security package passes this
/// check. The SASL mechanism then decides whether it supports the class.
const SASL_CLASS_KEYS: [(&str, Option<&str>); 3] = [
    ("sasl.client.callback.handler.class", Some(SECURITY_PACKAGE)),
    ("sasl.login.callback.handler.class", Some(SECURITY_PACKAGE)),
    ("sasl.login.class", Some(SECURITY_PACKAGE)),
];
const SECURITY_PACKAGE: &str = "org.apache.kafka.common.security.";

/// The keys with which a client proves to a schema registry who it is.
pub const REGISTRY_LOGIN: &str = "basic.auth.user.info";
pub const REGISTRY_TOKEN: &str = "bearer.auth.token";

/// A client's settings by the names that Kafka's Java clients use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Properties(pub BTreeMap<String, String>);

impl Properties {
    pub fn text(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim())
    }

    pub fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, ConfigError> {
        let invalid = |text| ConfigError::invalid(key, text, "expected a whole number in its range");
        let parse = |text: &str| text.parse().map_err(|_| invalid(text.to_owned()));
        self.text(key).map(parse).transpose()
    }

    pub fn milliseconds(&self, key: &str, default_ms: u32) -> Result<Duration, ConfigError> {
        // The bound, about 35 years, keeps sums with the present time from overflowing.
        let milliseconds: u64 = self.number(key)?.unwrap_or(default_ms.into());
        Ok(Duration::from_millis(milliseconds.min(1 << 40)))
    }

    pub(crate) fn boolean(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        let parse = |text: &str| {
            let invalid = |_| ConfigError::invalid(key, text, "Expected value to be either true or false");
            text.to_ascii_lowercase().parse().map_err(invalid)
        };
        self.text(key).map(parse).transpose()
    }

    pub fn set(&mut self, key: &str, value: impl ToString) {
        self.0.insert(key.to_owned(), value.to_string());
    }

    pub fn set_if_absent(&mut self, key: &str, value: impl ToString) {
        self.0.entry(key.to_owned()).or_insert_with(|| value.to_string());
    }
}

#[derive(Debug, Clone)]
pub struct ClientSettings {
    pub bootstrap: Vec<Address>,
    /// True if the bootstrap addresses are those of controllers (KIP-919).
    pub uses_controllers: bool,
    pub connector: Connector,
    /// `request.timeout.ms`: one attempt.
    pub request_timeout: Duration,
    /// `default.api.timeout.ms`: all attempts of a call.
    pub call_timeout: Duration,
    /// Replaces `call_timeout` until a node has answered for the first time.
    pub first_contact_timeout: Duration,
    /// Is told once why no node answers, when the first contact has taken a while.
    pub on_slow_contact: Option<fn(&str)>,
    /// Is told why later attempts keep failing.
    pub delay_reporter: Option<DelayReporter>,
    /// A sentence that follows the cause when no node answers at first.
    pub no_contact_advice: Option<&'static str>,
}

impl ClientSettings {
    pub fn new(properties: &Properties) -> Result<Self, ConfigError> {
        refuse_foreign_classes(properties, &CLASS_KEYS)?;
        let uses_controllers = properties.text("bootstrap.controllers").is_some();
        let key = match uses_controllers {
            true => "bootstrap.controllers",
            false => "bootstrap.servers",
        };
        let client_id = properties.text("client.id").unwrap_or("adminclient-1");
        let connect_timeout = properties.milliseconds("socket.connection.setup.timeout.ms", 10_000)?;
        let call_timeout = properties.milliseconds("default.api.timeout.ms", 60_000)?;
        Ok(Self {
            bootstrap: addresses(key, properties.text(key).unwrap_or_default())?,
            uses_controllers,
            connector: Self::secure(properties, Connector::new(client_id, connect_timeout))?,
            request_timeout: properties.milliseconds("request.timeout.ms", 30_000)?,
            call_timeout,
            first_contact_timeout: call_timeout,
            on_slow_contact: None,
            delay_reporter: None,
            no_contact_advice: None,
        })
    }

    /// For a client that only asks nodes whose addresses it is given, through `Cluster::only_at`.
    pub fn without_bootstrap(connector: Connector, timeout: Duration) -> Self {
        Self {
            bootstrap: Vec::new(),
            uses_controllers: false,
            connector,
            request_timeout: timeout,
            call_timeout: timeout,
            first_contact_timeout: timeout,
            on_slow_contact: None,
            delay_reporter: None,
            no_contact_advice: None,
        }
    }

    /// Gives `connector` the TLS and SASL settings among `properties`.
    pub fn secure(properties: &Properties, mut connector: Connector) -> Result<Connector, ConfigError> {
        let config = KafkaConfig::of_client(&properties.0)?;
        let settings = ListenerSettings::new(&config, "client");
        let name = settings.text("security.protocol").unwrap_or("PLAINTEXT");
        let protocol = SecurityProtocol::from_name(name).ok_or_else(|| {
            ConfigError::invalid(
                "security.protocol",
                name,
                "expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
            )
        })?;
        if protocol.uses_tls() {
            connector = connector.with_tls(Arc::new(TlsClient::new(&settings)?));
        }
        let mut login = None;
        if protocol.uses_sasl() {
            let mechanism = settings.text("sasl.mechanism").unwrap_or("GSSAPI");
            if !is_msk_login(&settings, mechanism) {
                refuse_foreign_classes(properties, &SASL_CLASS_KEYS)?;
            }
            let client = SaslClient::new(&settings, mechanism)
                .map_err(|error| ConfigError::rule(format!("with sasl.mechanism={mechanism}: {error}")))?;
            login = Some(client);
        }
        Ok(connector.with_sasl(login))
    }
}

fn refuse_foreign_classes(properties: &Properties, keys: &[(&str, Option<&str>)]) -> Result<(), ConfigError> {
    for (key, accepted_prefix) in keys {
        for class in properties.text(key).unwrap_or_default().split(',').map(str::trim) {
            let is_accepted =
                class.is_empty() || accepted_prefix.is_some_and(|prefix| class.starts_with(prefix));
            if !is_accepted && !serves_strimzi_class(key, class) {
                return Err(ConfigError::invalid(key, class, "kavka cannot run Java classes"));
            }
        }
    }
    Ok(())
}

/// Like Java, this ignores a listener's name in front of an address, as in `PLAINTEXT://host:9092`.
fn addresses(key: &str, list: &str) -> Result<Vec<Address>, ConfigError> {
    let invalid = || ConfigError::invalid(key, list, "expected HOST:PORT, or several with commas between");
    let mut addresses = Vec::new();
    for entry in list.split([',', ' ']).filter(|entry| !entry.is_empty()) {
        let entry = entry.split_once("://").map_or(entry, |(_, address)| address);
        // Scripts write `:9092` for this machine.
        let missing_host = if entry.starts_with(':') { "localhost" } else { "" };
        let (host, port) = parse_host_port(&format!("{missing_host}{entry}")).ok_or_else(invalid)?;
        addresses.push(Address::new(host, port));
    }
    match addresses.is_empty() {
        true => Err(invalid()),
        false => Ok(addresses),
    }
}

#[cfg(test)]
mod settings_test {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_type_them() {
        let found = addresses("key", "PLAINTEXT://a:1, [::1]:2,:3,").unwrap();
        let expected = [("a", 1), ("::1", 2), ("localhost", 3)].map(|(host, port)| Address::new(host, port));
        assert_eq!(found, expected);
        for list in ["", "host", "host:port", "host:70000"] {
            assert!(addresses("key", list).is_err(), "{list}");
        }
    }
}
