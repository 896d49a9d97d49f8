//! A registry in a process of its own, for any Kafka cluster. It reads the properties of Confluent's.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;

use super::api::Level;
use super::cluster::Identity;
use super::in_node::ALLOW_INSECURE;
use super::port::RegistryPort;
use super::remote;
use super::service::{Registry, RegistrySettings};
use kavka_activity::trail::{AuditSettings, AuditTrail};
use kavka_cluster_client::{ClientSettings, Properties};
use kavka_config::ConfigError;
use kavka_config::providers::{self, ConfigProviders};
use kavka_io::clock::SystemClock;
use kavka_security::web_port::ListenAddress;
use kavka_telemetry::{info, warn};

const STORE_PREFIX: &str = "kafkastore.";
/// The wait for a connection to a broker. It is as long as the default `RegistrySettings::request_timeout`.
const CONNECT_TIMEOUT_MS: i32 = 5000;
/// Properties that kavka does not implement, each with its harmless value. Any other value would keep
/// somebody out or change what is stored, so it is refused instead of being ignored.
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
/// These extensions keep nobody out. Confluent's stock file names the first.
const KEYS_EXTENSION: &str = "io.confluent.dekregistry.DekRegistryResourceExtension";
const RULES_EXTENSION: &str = "io.confluent.kafka.schemaregistry.rulehandler.RuleSetResourceExtension";

pub struct LoneRegistry {
    ports: Vec<RegistryPort>,
    settings: RegistrySettings,
    client: ClientSettings,
    ssl_keys: BTreeMap<String, String>,
}

/// The properties that have not been read yet.
struct Unread {
    properties: BTreeMap<String, String>,
}

impl Unread {
    /// `keys` are the present name of a property, followed by its earlier names. All of them are removed, and
    /// the first value that is not blank is returned.
    fn take(&mut self, keys: &[&str]) -> Option<String> {
        let values = Vec::from_iter(keys.iter().filter_map(|key| self.properties.remove(*key)));
        values
            .into_iter()
            .map(|text| text.trim().to_owned())
            .find(|text| !text.is_empty())
    }

    fn take_parsed<T: std::str::FromStr>(&mut self, keys: &[&str], default: T) -> Result<T, ConfigError> {
        let Some(text) = self.take(keys) else {
            return Ok(default);
        };
        // The message calls the type `i16` a number, and `u16` a port.
        let kind = std::any::type_name::<T>()
            .replace("i16", "number")
            .replace("u16", "port");
        text.to_lowercase()
            .parse()
            .map_err(|_| ConfigError::invalid(keys[0], text, format!("expected a {kind}")))
    }

    /// Takes the properties whose keys begin with `prefix` and then one of `kinds`. The returned keys lack
    /// the prefix.
    fn take_all(&mut self, prefix: &str, kinds: &[&str]) -> BTreeMap<String, String> {
        let mut taken = BTreeMap::new();
        self.properties
            .retain(|key, value| match key.strip_prefix(prefix) {
                Some(rest) if kinds.iter().any(|kind| rest.starts_with(kind)) => {
                    taken.insert(rest.to_owned(), value.clone());
                    false
                }
                _ => true,
            });
        taken
    }

    /// Takes the properties whose keys begin with `start`, and leaves their keys whole.
    fn take_starting_with(&mut self, start: &str) -> BTreeMap<String, String> {
        self.take_all("", &[start])
    }

    fn warn_of_the_rest(&self) {
        // A key without a value is not logged, since it may be a password that has slipped to the next line.
        let with_value = self.properties.iter().filter(|(_, value)| !value.is_empty());
        let ignored = Vec::from_iter(with_value.map(|(key, _)| key.as_str()));
        if !ignored.is_empty() {
            warn!("These properties have no effect: {}.", ignored.join(", "));
        }
    }
}

impl LoneRegistry {
    /// Checks the properties, binds the ports, and warns of the properties that have no effect.
    pub fn open(properties: &BTreeMap<String, String>, machine_name: &str) -> Result<Self, ConfigError> {
        let properties = ConfigProviders::declared_in(properties)?.resolve(properties, |_| true)?;
        let mut unread = Unread { properties };
        // The keys that declare the config providers have just had their effect.
        unread.take_starting_with(providers::KEY);
        refuse_safeguards(&mut unread)?;
        let client = client_properties(&mut unread)?;
        let ssl_keys = ssl_keys(&mut unread)?;
        let listeners = listeners(&mut unread)?;
        let bind = |address| RegistryPort::bind(address, &ssl_keys);
        let ports: Vec<RegistryPort> = listeners.iter().map(bind).collect::<Result<_, _>>()?;
        check_exposure(&mut unread, &client, &ssl_keys, &listeners, &ports)?;
        let identity = own_identity(&mut unread, &listeners, &ports, machine_name)?;
        let settings = registry_settings(&mut unread, identity)?;
        unread.warn_of_the_rest();
        Ok(Self {
            ports,
            settings,
            client: ClientSettings::new(&client)?,
            ssl_keys,
        })
    }

    pub fn url(&self) -> String {
        self.settings.identity.url()
    }

    /// Returns once `stop` is ready.
    pub async fn serve(mut self, connections_max: usize, stop: LocalBoxFuture<'_, ()>) -> io::Result<()> {
        info!("The schema registry is at {}", self.url());
        let clock = Arc::new(SystemClock::new());
        let trail = AuditTrail::start(
            AuditSettings::ONLY_LOG,
            clock.clone(),
            &tokio::runtime::Handle::current(),
        )?;
        let auditor = trail.clone();
        self.settings.auditor = Box::new(move |event| auditor.record(event));
        let registry = Registry::new(
            self.settings,
            self.client,
            clock,
            remote::forwarder(self.ssl_keys),
        );
        let connections_per_port = connections_max / self.ports.len();
        // `None` means that the port asks for no login.
        let servers = self
            .ports
            .into_iter()
            .map(|port| port.serve(registry.clone(), None, connections_per_port));
        let servers = servers.collect::<io::Result<Vec<_>>>()?;
        // Scripts and test containers wait for this line of Confluent's registry.
        info!("Server started, listening for requests...");
        tokio::select! {
            never = registry.run() => never,
            () = stop => drop(servers),
        }
        // Leaving the instances' group spares the others the wait for this one's session timeout.
        registry.leave().await;
        trail.finish().await;
        Ok(())
    }
}

/// The properties of the Kafka client through which the registry reaches the brokers.
fn client_properties(unread: &mut Unread) -> Result<Properties, ConfigError> {
    let kinds = ["bootstrap.servers", "security.protocol", "ssl.", "sasl."];
    let mut client = Properties(unread.take_all(STORE_PREFIX, &kinds));
    if client.text("bootstrap.servers").is_none_or(str::is_empty) {
        return Err(ConfigError::Missing {
            key: format!("{STORE_PREFIX}bootstrap.servers"),
        });
    }
    client.set("socket.connection.setup.timeout.ms", CONNECT_TIMEOUT_MS);
    Ok(client)
}

/// A lone registry asks for no password, so whoever reaches a port acts with its login at the brokers.
/// `ports` has the bound port of each of the `listeners`.
fn check_exposure(
    unread: &mut Unread,
    client: &Properties,
    ssl_keys: &BTreeMap<String, String>,
    listeners: &[ListenAddress],
    ports: &[RegistryPort],
) -> Result<(), ConfigError> {
    let accepts_risk = unread.take_parsed(&[ALLOW_INSECURE], false)?;
    let requires_certificate = ssl_keys.get("ssl.client.auth").is_some_and(|it| it == "required");
    let protocol = client
        .text("security.protocol")
        .unwrap_or_default()
        .to_uppercase();
    let has_key = client.0.keys().any(|key| key.starts_with("ssl.keystore."));
    let risk = if protocol.starts_with("SASL") || (protocol == "SSL" && has_key) {
        "would let everybody act with the registry's login at the brokers"
    } else if requires_certificate {
        "would ask for no certificate"
    } else {
        return Ok(());
    };
    for (listener, port) in listeners.iter().zip(ports) {
        if port.is_loopback || (listener.uses_tls && requires_certificate) {
            continue;
        }
        let address = &listener.host_and_port;
        if !accepts_risk {
            return Err(ConfigError::rule(format!(
                "The listener {address} {risk}. Use localhost, or https:// with \
                 ssl.client.authentication=REQUIRED. {ALLOW_INSECURE}=true accepts the risk."
            )));
        }
        warn!("{ALLOW_INSECURE} accepts that the listener {address} is open to everybody who reaches it.");
    }
    Ok(())
}

/// Where other instances reach this one. `ports` has the bound port of each of the `listeners`.
fn own_identity(
    unread: &mut Unread,
    listeners: &[ListenAddress],
    ports: &[RegistryPort],
    machine_name: &str,
) -> Result<Identity, ConfigError> {
    // Other instances use the listener with this scheme, or else the first listener.
    let scheme = unread.take(&[
        "inter.instance.protocol",
        "schema.registry.inter.instance.protocol",
    ]);
    let index = listeners
        .iter()
        .position(|listener| Some(listener.scheme()) == scheme.as_deref())
        .unwrap_or(0);
    let listener = &listeners[index];
    let host = unread.take(&["host.name"]);
    Ok(Identity {
        host: host
            .as_deref()
            .or(listener.named_host())
            .unwrap_or(machine_name)
            .to_owned(),
        port: ports[index].number,
        is_eligible: unread.take_parsed(&["leader.eligibility", "master.eligibility"], true)?,
        scheme: listener.scheme().to_owned(),
    })
}

fn registry_settings(unread: &mut Unread, identity: Identity) -> Result<RegistrySettings, ConfigError> {
    let mut settings = RegistrySettings::new(identity);
    settings.group = unread
        .take(&["schema.registry.group.id"])
        .unwrap_or(settings.group);
    settings.topic.name = unread.take(&["kafkastore.topic"]).unwrap_or(settings.topic.name);
    settings.topic.replication_factor = unread.take_parsed(&["kafkastore.topic.replication.factor"], 3)?;
    settings.defaults.may_change_modes = unread.take_parsed(&["mode.mutability"], true)?;
    let strict_keys = [
        "schema.compatibility.strict",
        "kavka.schema.registry.compatibility.strict",
    ];
    settings.defaults.is_strict = unread.take_parsed(&strict_keys, false)?;
    let level_keys = ["schema.compatibility.level", "avro.compatibility.level"];
    if let Some(text) = unread.take(&level_keys) {
        settings.defaults.level =
            Level::parse(&text).map_err(|error| ConfigError::invalid(level_keys[0], text, error))?;
    }
    Ok(settings)
}

/// Fails if the properties ask for a safeguard that kavka cannot give.
fn refuse_safeguards(unread: &mut Unread) -> Result<(), ConfigError> {
    for (key, harmless) in REFUSED {
        let mut value = unread.take(&[key]);
        if key.ends_with("resource.extension.class") {
            value = value.as_deref().map(without_harmless_extensions);
        }
        if let Some(value) = value.filter(|value| !value.eq_ignore_ascii_case(harmless)) {
            return Err(ConfigError::Unsupported {
                key: key.to_owned(),
                value,
                reason: "the registry would be more open than the file says",
                expected: "remove the key; for logins and ACLs, run the registry in the brokers",
            });
        }
    }
    match unread.take_starting_with("listener.name.").keys().next() {
        Some(key) => Err(ConfigError::rule(format!(
            "{key} is refused, because all listeners share the ssl. keys."
        ))),
        None => Ok(()),
    }
}

fn without_harmless_extensions(list: &str) -> String {
    let mut classes = Vec::from_iter(list.split(',').map(str::trim));
    if classes.contains(&KEYS_EXTENSION) {
        warn!(
            "{KEYS_EXTENSION} has no effect. Clients that encrypt fields will find no registry of keys here."
        );
    }
    classes.retain(|class| !["", KEYS_EXTENSION, RULES_EXTENSION].contains(class));
    classes.join(",")
}

/// Confluent's keys differ from a Kafka listener's only in how they ask for certificates. They say
/// `ssl.client.authentication=REQUIRED`, or in the old way `ssl.client.auth=true`, for what a listener calls
/// `ssl.client.auth=required`.
fn ssl_keys(unread: &mut Unread) -> Result<BTreeMap<String, String>, ConfigError> {
    let is_required_by_old_key = unread.take_parsed(&["ssl.client.auth"], false)?;
    let client_auth = unread
        .take(&["ssl.client.authentication"])
        .map(|text| text.to_lowercase());
    let mut keys = unread.take_starting_with("ssl.");
    if let Some(value) = client_auth {
        keys.insert("ssl.client.auth".to_owned(), value);
    } else if is_required_by_old_key {
        keys.insert("ssl.client.auth".to_owned(), "required".to_owned());
    }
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

#[cfg(test)]
mod alone_test {
    use super::*;

    #[test]
    fn login_at_the_brokers_is_not_offered_to_the_network() {
        let check = |address: &str, is_loopback: bool, lines: &str| {
            let pairs = lines.split(' ').map(|line| line.split_once('=').unwrap());
            let mut properties = BTreeMap::from_iter(pairs.map(|(key, text)| (key.into(), text.into())));
            properties.insert(
                "kafkastore.bootstrap.servers".to_owned(),
                "localhost:1".to_owned(),
            );
            let mut unread = Unread { properties };
            let (client, keys) = (
                client_properties(&mut unread).unwrap(),
                ssl_keys(&mut unread).unwrap(),
            );
            let local = ListenAddress::parse("127.0.0.1:0").unwrap();
            let mut port = RegistryPort::bind(&local, &keys).unwrap();
            port.is_loopback = is_loopback;
            let listener = ListenAddress::parse(address).unwrap();
            check_exposure(&mut unread, &client, &keys, &[listener], &[port]).is_ok()
        };
        let (sasl, mutual) = (
            "kafkastore.security.protocol=SASL_SSL",
            "ssl.client.authentication=REQUIRED",
        );
        assert!(!check(":1", false, sasl) && !check("https://:1", false, sasl));
        assert!(!check(
            ":1",
            false,
            "kafkastore.security.protocol=SSL kafkastore.ssl.keystore.location=a"
        ));
        assert!(!check(":1", false, mutual));
        assert!(check("localhost:1", true, sasl));
        assert!(check(":1", false, "kafkastore.security.protocol=SSL"));
        assert!(check("https://:1", false, &format!("{sasl} {mutual}")));
        assert!(check(":1", false, &format!("{sasl} {ALLOW_INSECURE}=true")));
    }
}
