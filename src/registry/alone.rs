//! A registry in a process of its own, for any Kafka cluster. It reads the properties of Confluent's.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use super::api::Level;
use super::cluster::Identity;
use super::port::RegistryPort;
use super::remote;
use super::service::{Registry, RegistrySettings};
use crate::cluster_client::{ClientSettings, Properties};
use crate::common::web_port::ListenAddress;
use crate::config::ConfigError;
use crate::config::providers::{self, ConfigProviders};
use crate::io::clock::SystemClock;
use crate::io::signals::StopSignals;

const STORE_PREFIX: &str = "kafkastore.";
/// Each of these keeps somebody out, or changes what is stored. So none may be ignored, unless it has this
/// harmless value.
const REFUSED: [(&str, &str); 10] = [
    ("authentication.method", "NONE"),
    ("confluent.schema.registry.authorizer.class", ""),
    ("kafkastore.update.handlers", ""),
    ("resource.extension.class", ""),
    ("rest.servlet.initializor.classes", ""),
    ("schema.registry.resource.extension.class", ""),
    ("schema.providers", ""),
    ("schema.validate.fields", "false"),
    ("listener.protocol.map", ""),
    ("websocket.servlet.initializor.classes", ""),
];

pub(crate) struct LoneRegistry {
    ports: Vec<RegistryPort>,
    settings: RegistrySettings,
    client: ClientSettings,
    ssl_keys: BTreeMap<String, String>,
}

/// The properties that have not been read yet.
struct Unread(Properties);

impl Unread {
    /// The first of the keys is the present name, and the others are earlier ones.
    fn take(&mut self, keys: &[&str]) -> Option<String> {
        let values = Vec::from_iter(keys.iter().filter_map(|key| self.0.0.remove(*key)));
        values
            .into_iter()
            .map(|text| text.trim().to_owned())
            .find(|text| !text.is_empty())
    }

    fn take_parsed<T: std::str::FromStr>(&mut self, keys: &[&str], default: T) -> Result<T, ConfigError> {
        let Some(text) = self.take(keys) else {
            return Ok(default);
        };
        let kind = std::any::type_name::<T>()
            .replace("i16", "number")
            .replace("u16", "port");
        text.to_lowercase()
            .parse()
            .map_err(|_| ConfigError::invalid(keys[0], text, format!("expected a {kind}")))
    }

    /// Returns the keys that begin with `prefix` and one of `kinds`, without the prefix.
    fn take_all(&mut self, prefix: &str, kinds: &[&str]) -> BTreeMap<String, String> {
        let mut taken = BTreeMap::new();
        self.0.0.retain(|key, value| {
            let rest = key
                .strip_prefix(prefix)
                .filter(|rest| kinds.iter().any(|kind| rest.starts_with(kind)));
            taken.extend(rest.map(|rest| (rest.to_owned(), value.clone())));
            rest.is_none()
        });
        taken
    }
}

impl LoneRegistry {
    /// Checks the properties, binds the ports, and warns of the properties that have no effect.
    pub(crate) fn open(
        properties: &BTreeMap<String, String>,
        machine_name: &str,
    ) -> Result<Self, ConfigError> {
        let mut unread = Unread(Properties(
            ConfigProviders::declared_in(properties)?.resolve(properties, |_| true)?,
        ));
        unread.take_all("", &[providers::KEY]);
        refuse_safeguards(&mut unread)?;
        let mut client = Properties(unread.take_all(
            STORE_PREFIX,
            &["bootstrap.servers", "security.protocol", "ssl.", "sasl."],
        ));
        if client.text("bootstrap.servers").is_none_or(str::is_empty) {
            return Err(ConfigError::Missing {
                key: format!("{STORE_PREFIX}bootstrap.servers"),
            });
        }
        client.set("socket.connection.setup.timeout.ms", 5000);
        let ssl_keys = ssl_keys(&mut unread)?;
        let listeners = listeners(&mut unread)?;
        let bind = |address| RegistryPort::bind(address, &ssl_keys);
        let ports: Vec<RegistryPort> = listeners.iter().map(bind).collect::<Result<_, _>>()?;
        // Other instances use the listener with this scheme, or else the first.
        let scheme = unread.take(&[
            "inter.instance.protocol",
            "schema.registry.inter.instance.protocol",
        ]);
        let own = listeners
            .iter()
            .position(|it| Some(it.scheme()) == scheme.as_deref())
            .unwrap_or(0);
        let host = unread.take(&["host.name"]);
        let mut settings = RegistrySettings::new(Identity {
            host: host
                .as_deref()
                .or(listeners[own].named_host())
                .unwrap_or(machine_name)
                .to_owned(),
            port: ports[own].number,
            is_eligible: unread.take_parsed(&["leader.eligibility", "master.eligibility"], true)?,
            scheme: listeners[own].scheme().to_owned(),
        });
        settings.group = unread
            .take(&["schema.registry.group.id"])
            .unwrap_or(settings.group);
        settings.topic.name = unread.take(&["kafkastore.topic"]).unwrap_or(settings.topic.name);
        settings.topic.replication_factor =
            unread.take_parsed(&["kafkastore.topic.replication.factor"], 3)?;
        settings.defaults.may_change_modes = unread.take_parsed(&["mode.mutability"], true)?;
        let level_keys = ["schema.compatibility.level", "avro.compatibility.level"];
        if let Some(text) = unread.take(&level_keys) {
            settings.defaults.level =
                Level::parse(&text).map_err(|error| ConfigError::invalid(level_keys[0], text, error))?;
        }
        // A key without a value may be a password that has slipped into the next line.
        let ignored = Vec::from_iter(
            unread
                .0
                .0
                .iter()
                .filter(|(_, value)| !value.is_empty())
                .map(|(key, _)| key.as_str()),
        );
        if !ignored.is_empty() {
            tracing::warn!("These properties have no effect: {}.", ignored.join(", "));
        }
        Ok(Self {
            ports,
            settings,
            client: ClientSettings::new(&client)?,
            ssl_keys,
        })
    }

    /// Returns when a signal has stopped it.
    pub(crate) async fn serve(self, connections_max: usize) -> io::Result<()> {
        let mut signals = StopSignals::listen()?;
        tracing::info!("The schema registry is at {}", self.settings.identity.url());
        let registry = Registry::new(
            self.settings,
            self.client,
            Arc::new(SystemClock::new()),
            remote::forwarder(self.ssl_keys),
        );
        let share = connections_max / self.ports.len();
        let servers = self
            .ports
            .into_iter()
            .map(|port| port.serve(registry.clone(), None, share));
        let servers = servers.collect::<io::Result<Vec<_>>>()?;
        // Scripts and test containers wait for this line of Confluent's registry.
        tracing::info!("Server started, listening for requests...");
        tokio::select! {
            never = registry.run() => match never {},
            () = signals.received() => drop(servers),
        }
        registry.leave().await;
        Ok(())
    }
}

fn refuse_safeguards(unread: &mut Unread) -> Result<(), ConfigError> {
    for (key, harmless) in REFUSED {
        if let Some(value) = unread
            .take(&[key])
            .filter(|value| !value.eq_ignore_ascii_case(harmless))
        {
            return Err(ConfigError::Unsupported {
                key: key.to_owned(),
                value,
                reason: "the registry would be more open than the file says",
                expected: "remove the key; for logins and ACLs, run the registry in the brokers",
            });
        }
    }
    match unread.take_all("", &["listener.name."]).keys().next() {
        Some(key) => Err(ConfigError::rule(format!(
            "{key} is refused, because all listeners share the ssl. keys."
        ))),
        None => Ok(()),
    }
}

/// Confluent's keys differ from a Kafka listener's only in how they ask for certificates.
fn ssl_keys(unread: &mut Unread) -> Result<BTreeMap<String, String>, ConfigError> {
    let by_old_key = unread.take_parsed(&["ssl.client.auth"], false)?;
    let client_auth = unread
        .take(&["ssl.client.authentication"])
        .map(|text| text.to_lowercase());
    let mut keys = unread.take_all("", &["ssl."]);
    let client_auth = client_auth.or_else(|| by_old_key.then(|| "required".to_owned()));
    keys.extend(client_auth.map(|value| ("ssl.client.auth".to_owned(), value)));
    Ok(keys)
}

/// The list is never empty.
fn listeners(unread: &mut Unread) -> Result<Vec<ListenAddress>, ConfigError> {
    let port: u16 = unread.take_parsed(&["port"], 8081)?;
    let text = unread
        .take(&["listeners"])
        .unwrap_or_else(|| format!("http://0.0.0.0:{port}"));
    let parsed = text
        .split(',')
        .filter(|entry| !entry.trim().is_empty())
        .map(ListenAddress::parse);
    let listeners = parsed.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty());
    listeners.ok_or_else(|| {
        ConfigError::invalid(
            "listeners",
            text,
            "expected http://host:port or https://host:port",
        )
    })
}
