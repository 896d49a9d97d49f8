//! The logins that the image bitnami/kafka makes from its variables for users and passwords.
//!
//! Clients may use every SASL listener but the controllers'. The brokers' user exists for PLAIN only on their
//! own listener, and the controllers' user only on theirs.

use super::description::{Container, Description};
use super::{Settings, bitnami};
use crate::cli::CliError;
use crate::config::value::split_list;
use crate::security::sasl::scram::ScramMechanism;

/// If it is mounted, it takes the place of the entries that the variables would give.
pub(super) const JAAS_FILE: &str = "kafka_jaas.conf";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const BROKERS_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLERS_MECHANISM: &str = "sasl.mechanism.controller.protocol";
const DEFAULT_PASSWORD: &str = "bitnami";

pub(super) struct ScramUser {
    pub(super) mechanism: ScramMechanism,
    pub(super) name: String,
    pub(super) password: String,
}

/// A name and a password.
type Login<'a> = (&'a str, &'a str);

struct Logins<'a> {
    clients: Vec<Login<'a>>,
    broker: Login<'a>,
    controller: Login<'a>,
}

impl<'a> Logins<'a> {
    fn of(container: &'a Container) -> Result<Self, CliError> {
        let get = |name: &str, default: &'a str| container.variable(name).unwrap_or(default);
        let words = |text: &'a str| -> Vec<&'a str> {
            text.split([',', ';', ' ', '\t', '\r', '\n'])
                .filter(|word| !word.is_empty())
                .collect()
        };
        let names = words(get("KAFKA_CLIENT_USERS", "user"));
        let passwords = words(get("KAFKA_CLIENT_PASSWORDS", DEFAULT_PASSWORD));
        if names.len() != passwords.len() {
            refuse!(
                "KAFKA_CLIENT_USERS has {} entries, but KAFKA_CLIENT_PASSWORDS has {}. Commas, semicolons and \
                 blanks separate them.",
                names.len(),
                passwords.len()
            );
        }
        Ok(Self {
            clients: names.into_iter().zip(passwords).collect(),
            broker: (
                get("KAFKA_INTER_BROKER_USER", "user"),
                get("KAFKA_INTER_BROKER_PASSWORD", DEFAULT_PASSWORD),
            ),
            controller: (
                get("KAFKA_CONTROLLER_USER", "controller_user"),
                get("KAFKA_CONTROLLER_PASSWORD", DEFAULT_PASSWORD),
            ),
        })
    }
}

pub(super) fn uses_sasl(node: &Settings) -> bool {
    bitnami::protocols_in_use(node)
        .iter()
        .any(|protocol| protocol.uses_sasl())
}

/// Returns the SASL keys for the node, and adds those that a client needs to `client`. It changes `node` only
/// by a warning of a default password.
pub(super) fn properties(
    container: &Container,
    node: &mut Description,
    client: &mut Settings,
) -> Result<Settings, CliError> {
    let given = &node.properties;
    if !uses_sasl(given) {
        return Ok(Settings::new());
    }
    let logins = Logins::of(container)?;
    let enabled = given.get(MECHANISMS).map_or(DEFAULT_MECHANISMS, String::as_str);
    let mut keys = Settings::from([(MECHANISMS.to_owned(), enabled.to_owned())]);
    let has_jaas_file = bitnami::config_file(container, JAAS_FILE).is_some();
    let is_named = |listener: &str, key: &str, default: &str| {
        let names = split_list(given.get(key).map_or(default, String::as_str));
        names.iter().any(|name| name.eq_ignore_ascii_case(listener))
    };
    let mut is_guessable = false;
    let listeners = bitnami::mapped_listeners(given).into_iter();
    for (listener, protocol) in listeners.filter(|(_, protocol)| protocol.uses_sasl()) {
        let prefix = format!("listener.name.{}", listener.to_lowercase());
        // `own` is the login with which the node connects to this listener, and `users` may log in at it.
        let (mut mechanisms, mut own, mut users) = (split_list(enabled), None, logins.clients.clone());
        if is_named(&listener, "inter.broker.listener.name", "INTERNAL") {
            own = Some(logins.broker);
        } else if is_named(&listener, "controller.listener.names", "CONTROLLER") {
            let Some(mechanism) = given
                .get(CONTROLLERS_MECHANISM)
                .map(|text| text.trim().to_owned())
            else {
                refuse!(
                    "The listener {listener} uses SASL, so set KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL."
                );
            };
            keys.insert(format!("{prefix}.{MECHANISMS}"), mechanism.clone());
            (mechanisms, own, users) = (vec![mechanism], Some(logins.controller), Vec::new());
        }
        users.extend(own);
        // Each mechanism gets a JAAS entry, unless a mounted file or a given key provides it.
        for mechanism in mechanisms.iter().filter(|_| !has_jaas_file) {
            let key = format!("{prefix}.{}.sasl.jaas.config", mechanism.to_lowercase());
            if let Some(entry) = jaas_entry(mechanism, own, &users).filter(|_| !given.contains_key(&key)) {
                is_guessable |= users.iter().any(|(_, password)| *password == DEFAULT_PASSWORD);
                keys.insert(key, entry);
            }
        }
        let clients_listener = container
            .variable("KAFKA_CLIENT_LISTENER_NAME")
            .unwrap_or("CLIENT");
        if listener.eq_ignore_ascii_case(clients_listener) {
            client.insert("security.protocol".to_owned(), protocol.name().to_owned());
            add_client_login(container, &mechanisms, logins.clients.first().copied(), client);
        }
    }
    if is_guessable {
        warn_of_default_password(node);
    }
    Ok(keys)
}

fn warn_of_default_password(node: &mut Description) {
    let warning = "A user has the default password of the image bitnami/kafka, which everybody knows. Set \
                   KAFKA_CLIENT_PASSWORDS, KAFKA_INTER_BROKER_PASSWORD and KAFKA_CONTROLLER_PASSWORD.";
    if !node.warnings.iter().any(|known| known == warning) {
        node.warnings.push(warning.to_owned());
    }
}

fn add_client_login(
    container: &Container,
    mechanisms: &[String],
    login: Option<Login>,
    client: &mut Settings,
) {
    let mut preferred = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"].into_iter();
    let strongest = preferred.find(|name| mechanisms.iter().any(|enabled| enabled == name));
    if let Some(mechanism) = container.variable("KAFKA_CLIENT_SASL_MECHANISM").or(strongest) {
        client.insert("sasl.mechanism".to_owned(), mechanism.to_owned());
        client.extend(jaas_entry(mechanism, login, &[]).map(|entry| ("sasl.jaas.config".to_owned(), entry)));
    }
}

/// A value of `sasl.jaas.config`, or `None` for a mechanism other than PLAIN and SCRAM. `own` is the login
/// that its holder presents, and `users` are those that it accepts with PLAIN. Of two with one name, the
/// later counts.
fn jaas_entry(mechanism: &str, own: Option<Login>, users: &[Login]) -> Option<String> {
    let (module, users) = match mechanism {
        "PLAIN" => ("plain.PlainLoginModule", users),
        _ => ScramMechanism::from_name(mechanism).map(|_| ("scram.ScramLoginModule", &[][..]))?,
    };
    let mut options: Settings = users
        .iter()
        .map(|(name, password)| (format!("user_{name}"), (*password).to_owned()))
        .collect();
    if let Some((name, password)) = own {
        options.extend(
            [("username", name), ("password", password)].map(|(key, text)| (key.to_owned(), text.to_owned())),
        );
    }
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let mut entry = format!("org.apache.kafka.common.security.{module} required");
    for (key, value) in options {
        entry.push_str(&format!(" {key}={}", quoted(&value)));
    }
    Some(entry + ";")
}

/// Adds the users that a new cluster gets.
pub(super) fn add_scram_users(container: &Container, node: &mut Description) -> Result<(), CliError> {
    node.scram_users = scram_users(container, &node.properties)?;
    if node
        .scram_users
        .iter()
        .any(|user| user.password == DEFAULT_PASSWORD)
    {
        warn_of_default_password(node);
    }
    Ok(())
}

fn scram_users(container: &Container, node: &Settings) -> Result<Vec<ScramUser>, CliError> {
    let enabled = split_list(node.get(MECHANISMS).map_or(DEFAULT_MECHANISMS, String::as_str));
    if !enabled
        .iter()
        .any(|name| ScramMechanism::from_name(name).is_some())
    {
        return Ok(Vec::new());
    }
    let logins = Logins::of(container)?;
    let mut users: Vec<ScramUser> = Vec::new();
    for (mechanisms, logins) in [
        (enabled, logins.clients),
        (bitnami::list(node, BROKERS_MECHANISM), vec![logins.broker]),
        (
            bitnami::list(node, CONTROLLERS_MECHANISM),
            vec![logins.controller],
        ),
    ] {
        for mechanism in mechanisms
            .iter()
            .filter_map(|name| ScramMechanism::from_name(name))
        {
            for (name, password) in &logins {
                // A later login replaces an earlier one of the same name and mechanism.
                users.retain(|user| user.mechanism != mechanism || user.name != *name);
                users.push(ScramUser {
                    mechanism,
                    name: (*name).to_owned(),
                    password: (*password).to_owned(),
                });
            }
        }
    }
    Ok(users)
}
