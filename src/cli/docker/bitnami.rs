//! The rules of the image bitnami/kafka.
//!
//! A mounted file has all of Kafka's keys. Without one, KAFKA_CFG_X_Y sets the key `x.y`, on top of
//! Kafka's stock file and of what the variables for logins and certificates yield.

use std::path::{Path, PathBuf};

use super::description::{Container, Description, Source};
use super::{Settings, WRITTEN_MARK, bitnami_logins, bitnami_tls, official};
use crate::CliError;
use kavka_config::listeners::SecurityProtocol;
use kavka_config::value::split_list;
use kavka_config::{development_properties, support};

pub(super) const PREFIX: &str = "KAFKA_CFG_";
const CONFIG_DIR: &str = "/opt/bitnami/kafka/config";
const MOUNTED_DIR: &str = "/bitnami/kafka/config";

/// For each NAME here, the variable `KAFKA_NAME_FILE` can name a file that holds the value of `KAFKA_NAME`.
const FROM_FILES: &str = "CERTIFICATE_PASSWORD CFG_SASL_ENABLED_MECHANISMS CLIENT_LISTENER_NAME CLIENT_PASSWORDS \
    CLIENT_USERS CLUSTER_ID CONTROLLER_PASSWORD CONTROLLER_USER INITIAL_CONTROLLERS INTER_BROKER_PASSWORD \
    INTER_BROKER_USER KRAFT_CLUSTER_ID MOUNTED_CONF_DIR OPTS SKIP_KRAFT_STORAGE_INIT TLS_CLIENT_AUTH \
    TLS_TRUSTSTORE_FILE TLS_TYPE";
/// For each NAME here, `KAFKA_NAME` works too, and wins over `KAFKA_CFG_NAME`.
const ALSO_WITHOUT_CFG: &str = "ADVERTISED_LISTENERS AUTO_CREATE_TOPICS_ENABLE BROKER_ID CONTROLLER_QUORUM_VOTERS \
    DEFAULT_REPLICATION_FACTOR DELETE_TOPIC_ENABLE INTER_BROKER_LISTENER_NAME LISTENERS \
    LISTENER_SECURITY_PROTOCOL_MAP LOG_DIRS LOG_FLUSH_INTERVAL_MESSAGES LOG_FLUSH_INTERVAL_MS LOG_RETENTION_BYTES \
    LOG_RETENTION_HOURS LOG_SEGMENT_BYTES MESSAGE_MAX_BYTES NODE_ID NUM_IO_THREADS NUM_NETWORK_THREADS \
    NUM_PARTITIONS NUM_RECOVERY_THREADS_PER_DATA_DIR OFFSETS_TOPIC_REPLICATION_FACTOR PROCESS_ROLES \
    SOCKET_RECEIVE_BUFFER_BYTES SOCKET_REQUEST_MAX_BYTES SOCKET_SEND_BUFFER_BYTES \
    SSL_ENDPOINT_IDENTIFICATION_ALGORITHM TRANSACTION_STATE_LOG_MIN_ISR TRANSACTION_STATE_LOG_REPLICATION_FACTOR \
    ZOOKEEPER_CONNECT";
/// Older names, each with the variable whose place it takes.
const OLD_NAMES: [(&str, &str); 6] = [
    ("KAFKA_BROKER_PASSWORD", "KAFKA_CLIENT_PASSWORDS"),
    ("KAFKA_BROKER_USER", "KAFKA_CLIENT_USERS"),
    ("KAFKA_CLIENT_LISTENER", "KAFKA_CLIENT_LISTENER_NAME"),
    ("KAFKA_LOGS_DIRS", "KAFKA_CFG_LOG_DIRS"),
    ("KAFKA_MAX_MESSAGE_BYTES", "KAFKA_CFG_MESSAGE_MAX_BYTES"),
    ("KAFKA_SEGMENT_BYTES", "KAFKA_CFG_LOG_SEGMENT_BYTES"),
];

/// Fills `node` with what the container's variables and files say. A `file` takes the place of the image's
/// `server.properties`.
pub(super) fn describe(
    given: &Container,
    file: Option<&Path>,
    node: &mut Description,
) -> Result<(), CliError> {
    node.source = Source::Bitnami;
    let container = &Container {
        variables: &resolved_variables(given)?,
        files: given.files,
    };
    let owned = |name: &str| container.variable(name).map(str::to_owned);
    node.cluster_id = owned("KAFKA_CLUSTER_ID").or_else(|| owned("KAFKA_KRAFT_CLUSTER_ID"));
    node.initial_controllers = owned("KAFKA_INITIAL_CONTROLLERS");
    export_options(container, node);
    container.export_log_levels(&config_dirs(container), node);

    let is_from_variables = read_properties(container, file, node)?;
    let is_asked_for = container.is_on("KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS");
    if is_asked_for || (is_from_variables && bitnami_logins::uses_sasl(&node.properties)) {
        bitnami_logins::add_scram_users(container, node)?;
    }
    if container.is_on("KAFKA_SKIP_KRAFT_STORAGE_INIT") {
        node.properties
            .insert("kavka.auto.format.enable".to_owned(), "false".to_owned());
    }
    Ok(())
}

/// Sets the node's properties from a file, or else from the variables. Returns true if the properties stem
/// from the variables: either directly, or through a file that `--write-config` has made from the variables.
fn read_properties(
    container: &Container,
    file: Option<&Path>,
    node: &mut Description,
) -> Result<bool, CliError> {
    // The image's set-up copies a mounted file into its own folder, where the user's scripts may edit it. So
    // the file in the image's own folder is preferred to the mounted one.
    let [mounted, own] = config_dirs(container).map(|folder| folder.join("server.properties"));
    let found = [own.as_path(), &mounted]
        .into_iter()
        .find(|path| container.files.exists(path));
    let Some(file) = file.or(found) else {
        read_variables(container, node)?;
        return Ok(true);
    };
    let key_of_either_spelling =
        |name: &str| key_of_variable(name).or_else(|| official::key_of_variable(name));
    container.read_file(file, key_of_either_spelling, node)?;
    // A mounted file is the user's own, even if it bears the mark of `--write-config`.
    let has_mounted_file = container.files.exists(&mounted);
    Ok(!has_mounted_file && container.files.text(file)?.starts_with(WRITTEN_MARK))
}

/// The variables under their present names, with the values that files hold.
fn resolved_variables(container: &Container) -> Result<Settings, CliError> {
    let mut variables = container.variables.clone();
    for name in FROM_FILES.split(' ') {
        if let Some(path) = variables
            .remove(&format!("KAFKA_{name}_FILE"))
            .filter(|path| !path.is_empty())
        {
            // A missing file is an error here. Bitnami's image goes on without it, and so may use a default
            // password that everybody knows.
            let text = container.files.text(Path::new(&path))?;
            variables.insert(
                format!("KAFKA_{name}"),
                text.trim_end_matches(['\r', '\n']).to_owned(),
            );
        }
    }
    let old = OLD_NAMES.map(|(old, new)| (old.to_owned(), new.to_owned()));
    let short = ALSO_WITHOUT_CFG
        .split(' ')
        .map(|name| (format!("KAFKA_{name}"), format!("{PREFIX}{name}")));
    for (alias, name) in old.into_iter().chain(short) {
        if let Some(value) = variables.remove(&alias) {
            variables.insert(name, value);
        }
    }
    Ok(variables)
}

/// Passes Java's options on to the node's environment, and adds the one that names a mounted JAAS file.
fn export_options(container: &Container, node: &mut Description) {
    if let Some(options) = container.variable("KAFKA_OPTS") {
        node.exports.insert("KAFKA_OPTS".to_owned(), options.to_owned());
    }
    if let Some(path) = config_file(container, bitnami_logins::JAAS_FILE) {
        // EXTRA_ARGS is read after KAFKA_OPTS, so the file wins as it does in Bitnami's image.
        let given = container.variable("EXTRA_ARGS").unwrap_or_default();
        let option = format!("-Djava.security.auth.login.config={}", path.display());
        // The process restarts itself to apply the exports, and then finds the option there already.
        if !given.ends_with(&option) {
            node.exports
                .insert("EXTRA_ARGS".to_owned(), format!("{given} {option}"));
        }
    }
}

fn read_variables(container: &Container, node: &mut Description) -> Result<(), CliError> {
    node.properties = stock_properties();
    set_keys_of_variables(container, node)?;
    add_tls_and_logins(container, node)?;
    add_default_quorum(node);
    warn_of_formatting_variables(node);
    Ok(())
}

/// What Kafka's stock file sets apart from the defaults, without the keys that Bitnami's image removes.
fn stock_properties() -> Settings {
    let mut properties = development_properties();
    properties.retain(|key, _| key.ends_with("replication.factor") || key.ends_with("min.isr"));
    properties
}

/// Only kavka's own keys may also be spelled as for the official image, without `CFG_`.
fn set_keys_of_variables(container: &Container, node: &mut Description) -> Result<(), CliError> {
    for (name, text) in container.variables {
        match (key_of_variable(name), official::key_of_variable(name)) {
            (Some(key), _) => container.set(node, name, &key, text)?,
            (None, Some(key)) if key.starts_with("kavka.") => container.set(node, name, &key, text)?,
            (None, Some(key)) if support::base_key(&key).is_some() => node.warnings.push(format!(
                "{name} is ignored, as in the image bitnami/kafka. Begin its name with {PREFIX} to set {key}."
            )),
            _ => {}
        }
    }
    Ok(())
}

/// The variables for certificates and logins yield defaults for the node, and properties for its clients.
fn add_tls_and_logins(container: &Container, node: &mut Description) -> Result<(), CliError> {
    let mut client = Settings::new();
    let mut derived = bitnami_tls::properties(container, &node.properties, &mut client)?;
    derived.extend(bitnami_logins::properties(container, node, &mut client)?);
    for (key, value) in derived {
        node.properties.entry(key).or_insert(value);
    }
    // These are keys of a client, so they move from the node's properties to the client's.
    for key in ["max.request.size", "max.partition.fetch.bytes"] {
        client.extend(node.properties.remove_entry(key));
    }
    node.client_properties = Some(client);
    Ok(())
}

/// A node that may be alone and names no quorum bootstraps from itself.
fn add_default_quorum(node: &mut Description) {
    let has_quorum = |key: &str| node.properties.contains_key(&format!("controller.quorum.{key}"));
    // A cluster id without initial controllers suggests several nodes. They get no default, because each of
    // them would found a quorum of its own if the user has only misspelled the quorum's key.
    let may_be_alone = node.cluster_id.is_none() || node.initial_controllers.is_some();
    if may_be_alone && !has_quorum("voters") && !has_quorum("bootstrap.servers") {
        let servers = "controller.quorum.bootstrap.servers".to_owned();
        node.properties.insert(servers, "localhost:9093".to_owned());
    }
}

fn warn_of_formatting_variables(node: &mut Description) {
    let voters = node.properties.get("controller.quorum.voters");
    if node.initial_controllers.is_some() && voters.is_some_and(|voters| !voters.is_empty()) {
        let warning =
            "KAFKA_INITIAL_CONTROLLERS is ignored, because controller.quorum.voters names the voters.";
        node.warnings.push(warning.to_owned());
    }
    if node.cluster_id.is_none() {
        let warning =
            "KAFKA_CLUSTER_ID is not set, so a new node gets a random id. A cluster's nodes need the same.";
        node.warnings.push(warning.to_owned());
    }
}

/// Each `_` becomes a dot, except in the listener names `SASL_SSL` and `SASL_PLAINTEXT`. For example,
/// `KAFKA_CFG_LISTENER_NAME_SASL_SSL_X` gives `listener.name.sasl_ssl.x`.
fn key_of_variable(name: &str) -> Option<String> {
    let key = name.strip_prefix(PREFIX)?.to_ascii_lowercase().replace('_', ".");
    Some(
        key.replace("sasl.ssl", "sasl_ssl")
            .replace("sasl.plaintext", "sasl_plaintext"),
    )
}

/// Like [`key_of_variable`], but it also knows the older names and those without `CFG_`.
pub(super) fn key_of_any_name(name: &str) -> Option<String> {
    let old = OLD_NAMES.into_iter().find(|(old, _)| *old == name);
    let name = old.map_or(name, |(_, new)| new);
    match name.strip_prefix("KAFKA_")? {
        short if ALSO_WITHOUT_CFG.split(' ').any(|known| known == short) => {
            key_of_variable(&format!("{PREFIX}{short}"))
        }
        _ => key_of_variable(name),
    }
}

/// Kafka's own message would name the key, and leave the user to guess the variable.
pub(super) fn check_complete(node: &Settings) -> Result<(), CliError> {
    if !node.contains_key("process.roles") && !node.contains_key("zookeeper.connect") {
        refuse!(
            "Set {PREFIX}PROCESS_ROLES, {PREFIX}NODE_ID, {PREFIX}LISTENERS and the keys of the quorum, as for the \
             image bitnami/kafka, or mount a file with them at {MOUNTED_DIR}/server.properties."
        );
    }
    Ok(())
}

/// The mounted folder, and the image's own.
fn config_dirs<'a>(container: &'a Container) -> [&'a Path; 2] {
    [
        container
            .variable("KAFKA_MOUNTED_CONF_DIR")
            .unwrap_or(MOUNTED_DIR),
        CONFIG_DIR,
    ]
    .map(Path::new)
}

pub(super) fn config_file(container: &Container, name: &str) -> Option<PathBuf> {
    let paths = config_dirs(container).map(|folder| folder.join(name));
    paths.into_iter().find(|path| container.files.exists(path))
}

/// The entries of the node's map of protocols, with the listeners' names in upper case.
pub(super) fn mapped_listeners(node: &Settings) -> Vec<(String, SecurityProtocol)> {
    let entry = |entry: &String| {
        let entry = entry.to_uppercase();
        let (name, protocol) = entry.split_once(':')?;
        Some((
            name.trim().to_owned(),
            SecurityProtocol::from_name(protocol.trim())?,
        ))
    };
    list(node, "listener.security.protocol.map")
        .iter()
        .filter_map(entry)
        .collect()
}

/// The protocols that the node speaks: those of its listeners, and the one to the controllers.
pub(super) fn protocols_in_use(node: &Settings) -> Vec<SecurityProtocol> {
    let mapped = mapped_listeners(node);
    let protocol = |listener: &String| {
        let name = listener.split(':').next()?.to_uppercase();
        let entry = mapped.iter().find(|(mapped, _)| *mapped == name);
        entry
            .map(|(_, protocol)| *protocol)
            .or_else(|| SecurityProtocol::from_name(&name))
    };
    let listeners = [list(node, "listeners"), list(node, "controller.listener.names")].concat();
    listeners.iter().filter_map(protocol).collect()
}

pub(super) fn list(node: &Settings, key: &str) -> Vec<String> {
    node.get(key).map(|text| split_list(text)).unwrap_or_default()
}

/// The files that users give to the console producer and consumer.
pub(super) fn client_files(client: &Settings) -> [(&'static str, Settings); 2] {
    let mut producer = client.clone();
    producer.insert("bootstrap.servers".to_owned(), "localhost:9092".to_owned());
    let mut consumer = producer.clone();
    consumer.insert("group.id".to_owned(), "test-consumer-group".to_owned());
    consumer.remove("max.request.size");
    producer.remove("max.partition.fetch.bytes");
    [
        ("producer.properties", producer),
        ("consumer.properties", consumer),
    ]
}

#[cfg(test)]
#[path = "bitnami_test.rs"]
mod bitnami_test;
