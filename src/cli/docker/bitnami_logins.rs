//! The logins that the image bitnami/kafka makes from its variables for users and passwords.
//!
//! Clients may use every SASL listener but the controllers'. With PLAIN, the brokers' user is accepted only
//! on the inter-broker listener, and the controllers' user only on the controllers' listener.
//!
//! A password that is not set is one that everybody knows. Once the operator has set any password, a node
//! does not start with such a login.

use super::description::{Container, Description};
use super::{Settings, bitnami};
use crate::CliError;
use kavka_config::value::split_list;
use kavka_security::sasl::scram::ScramMechanism;

/// If it is mounted, it takes the place of the entries that the variables would give.
pub(super) const JAAS_FILE: &str = "kafka_jaas.conf";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";
const BROKERS_MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLERS_MECHANISM: &str = "sasl.mechanism.controller.protocol";
const DEFAULT_PASSWORD: &str = "bitnami";
const CLIENTS_PASSWORDS: &str = "KAFKA_CLIENT_PASSWORDS";
const BROKERS_PASSWORD: &str = "KAFKA_INTER_BROKER_PASSWORD";
const CONTROLLERS_PASSWORD: &str = "KAFKA_CONTROLLER_PASSWORD";

pub(super) struct ScramUser {
    pub(super) mechanism: ScramMechanism,
    pub(super) name: String,
    pub(super) password: String,
}

#[derive(Clone, Copy)]
struct Login<'a> {
    name: &'a str,
    password: &'a str,
    /// The variable that sets the password.
    variable: &'static str,
}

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
        let passwords = words(get(CLIENTS_PASSWORDS, DEFAULT_PASSWORD));
        if names.len() != passwords.len() {
            refuse!(
                "KAFKA_CLIENT_USERS has {} entries, but KAFKA_CLIENT_PASSWORDS has {}. Commas, semicolons and \
                 blanks separate them.",
                names.len(),
                passwords.len()
            );
        }
        let of_client = |(name, password)| Login {
            name,
            password,
            variable: CLIENTS_PASSWORDS,
        };
        let of_node = |name: &'a str, variable: &'static str| Login {
            name,
            password: get(variable, DEFAULT_PASSWORD),
            variable,
        };
        Ok(Self {
            clients: names.into_iter().zip(passwords).map(of_client).collect(),
            broker: of_node(get("KAFKA_INTER_BROKER_USER", "user"), BROKERS_PASSWORD),
            controller: of_node(
                get("KAFKA_CONTROLLER_USER", "controller_user"),
                CONTROLLERS_PASSWORD,
            ),
        })
    }
}

/// Who may log in at one listener, and how.
struct SaslListener<'a> {
    /// The controllers' listener has a mechanism of its own, in place of those that the node enables.
    is_for_controllers: bool,
    mechanisms: Vec<String>,
    /// The login with which the node itself connects to this listener.
    own: Option<Login<'a>>,
    /// The logins that the listener accepts.
    users: Vec<Login<'a>>,
}

impl<'a> SaslListener<'a> {
    /// `enabled` is the node's list of mechanisms.
    fn of(listener: &str, node: &Settings, enabled: &str, logins: &Logins<'a>) -> Result<Self, CliError> {
        let is_named_in = |key: &str, default: &str| {
            let names = split_list(node.get(key).map_or(default, String::as_str));
            names.iter().any(|name| name.eq_ignore_ascii_case(listener))
        };
        let mut sasl = Self {
            is_for_controllers: false,
            mechanisms: split_list(enabled),
            own: None,
            users: logins.clients.clone(),
        };
        if is_named_in("inter.broker.listener.name", "INTERNAL") {
            sasl.own = Some(logins.broker);
            sasl.users.push(logins.broker);
        } else if is_named_in("controller.listener.names", "CONTROLLER") {
            let Some(mechanism) = node.get(CONTROLLERS_MECHANISM) else {
                refuse!(
                    "The listener {listener} uses SASL, so set KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL."
                );
            };
            sasl = Self {
                is_for_controllers: true,
                mechanisms: vec![mechanism.trim().to_owned()],
                own: Some(logins.controller),
                users: vec![logins.controller],
            };
        }
        Ok(sasl)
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
    let clients_listener = container
        .variable("KAFKA_CLIENT_LISTENER_NAME")
        .unwrap_or("CLIENT");
    let bound = bitnami::list(given, "listeners");
    let mut accepted = Vec::new();
    let listeners = bitnami::mapped_listeners(given).into_iter();
    for (listener, protocol) in listeners.filter(|(_, protocol)| protocol.uses_sasl()) {
        let prefix = format!("listener.name.{}", listener.to_lowercase());
        let sasl = SaslListener::of(&listener, given, enabled, &logins)?;
        if sasl.is_for_controllers {
            keys.insert(format!("{prefix}.{MECHANISMS}"), sasl.mechanisms.join(","));
        }
        for mechanism in &sasl.mechanisms {
            let key = format!("{prefix}.{}.sasl.jaas.config", mechanism.to_lowercase());
            let is_provided = has_jaas_file || given.contains_key(&key);
            if !is_provided && let Some(entry) = jaas_entry(mechanism, sasl.own, &sasl.users) {
                // The users of SCRAM are not in the entry, and the map may name unused listeners.
                let start = format!("{listener}:");
                if mechanism == "PLAIN" && bound.iter().any(|it| it.to_uppercase().starts_with(&start)) {
                    accepted.extend(&sasl.users);
                }
                keys.insert(key, entry);
            }
        }
        if listener.eq_ignore_ascii_case(clients_listener) {
            client.insert("security.protocol".to_owned(), protocol.name().to_owned());
            add_client_login(
                container,
                &sasl.mechanisms,
                logins.clients.first().copied(),
                client,
            );
        }
    }
    check_passwords(container, &accepted, node)?;
    Ok(keys)
}

/// `accepted` are logins that would get in.
fn check_passwords(
    container: &Container,
    accepted: &[Login],
    node: &mut Description,
) -> Result<(), CliError> {
    let unset = accepted
        .iter()
        .find(|login| container.variable(login.variable).is_none());
    if let Some(Login { name, variable, .. }) = unset
        && has_own_password(container)
    {
        refuse!(
            "Other passwords are set, but everybody could log in as {name} with the default password of the image \
             bitnami/kafka. Set {variable}. If running nodes log in with the default, set it to that for the roll, \
             and change the password afterwards."
        );
    }
    if accepted.iter().any(|login| login.password == DEFAULT_PASSWORD) {
        warn_of_default_password(node);
    }
    Ok(())
}

fn has_own_password(container: &Container) -> bool {
    let mut variables = [CLIENTS_PASSWORDS, BROKERS_PASSWORD, CONTROLLERS_PASSWORD].into_iter();
    let is_jaas_entry =
        |name: &String| name.starts_with(bitnami::PREFIX) && name.ends_with("SASL_JAAS_CONFIG");
    variables.any(|name| {
        container
            .variable(name)
            .is_some_and(|text| text != DEFAULT_PASSWORD)
    }) || container.variables.keys().any(is_jaas_entry)
        || bitnami::config_file(container, JAAS_FILE).is_some()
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
        if let Some(entry) = jaas_entry(mechanism, login, &[]) {
            client.insert("sasl.jaas.config".to_owned(), entry);
        }
    }
}

/// A value of `sasl.jaas.config`, or `None` for a mechanism other than PLAIN and SCRAM. `own` is the login
/// that the node or client presents. `users` are the logins that a listener accepts with PLAIN. Of two users
/// with one name, the later counts. An entry ends like
/// `PlainLoginModule required password="a" user_bob="b" username="me";`.
fn jaas_entry(mechanism: &str, own: Option<Login>, users: &[Login]) -> Option<String> {
    let mut options = Settings::new();
    let module = if mechanism == "PLAIN" {
        for Login { name, password, .. } in users {
            options.insert(format!("user_{name}"), (*password).to_owned());
        }
        "plain.PlainLoginModule"
    } else if ScramMechanism::from_name(mechanism).is_some() {
        "scram.ScramLoginModule"
    } else {
        return None;
    };
    if let Some(Login { name, password, .. }) = own {
        options.insert("username".to_owned(), name.to_owned());
        options.insert("password".to_owned(), password.to_owned());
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
    let users = scram_logins(container, &node.properties)?;
    check_passwords(
        container,
        &Vec::from_iter(users.iter().map(|(_, login)| *login)),
        node,
    )?;
    let to_user = |(mechanism, login): ScramLogin| ScramUser {
        mechanism,
        name: login.name.to_owned(),
        password: login.password.to_owned(),
    };
    node.scram_users = users.into_iter().map(to_user).collect();
    Ok(())
}

type ScramLogin<'a> = (ScramMechanism, Login<'a>);

fn scram_logins<'a>(container: &'a Container, node: &Settings) -> Result<Vec<ScramLogin<'a>>, CliError> {
    let enabled = split_list(node.get(MECHANISMS).map_or(DEFAULT_MECHANISMS, String::as_str));
    if !enabled
        .iter()
        .any(|name| ScramMechanism::from_name(name).is_some())
    {
        return Ok(Vec::new());
    }
    let logins = Logins::of(container)?;
    let mut users = Vec::new();
    add_logins(&mut users, &enabled, &logins.clients);
    add_logins(
        &mut users,
        &bitnami::list(node, BROKERS_MECHANISM),
        &[logins.broker],
    );
    add_logins(
        &mut users,
        &bitnami::list(node, CONTROLLERS_MECHANISM),
        &[logins.controller],
    );
    Ok(users)
}

/// Adds each login for each of the `mechanisms` that is one of SCRAM. It replaces an earlier user of the same
/// name and mechanism.
fn add_logins<'a>(users: &mut Vec<ScramLogin<'a>>, mechanisms: &[String], logins: &[Login<'a>]) {
    for mechanism in mechanisms
        .iter()
        .filter_map(|name| ScramMechanism::from_name(name))
    {
        for login in logins {
            users.retain(|(other, user)| *other != mechanism || user.name != login.name);
            users.push((mechanism, *login));
        }
    }
}
