//! The rules of the images apache/kafka and confluentinc/cp-kafka, which agree.
//!
//! The variable KAFKA_X_Y sets the key `x.y`; `__` stands for `_`, and `___` for `-`. Variables override the
//! mounted file. With neither, the node has both roles. A new node is formatted with CLUSTER_ID.

use std::path::Path;

use super::Settings;
use super::description::{Container, Description, Source};
use crate::CliError;
use kavka_config::development_properties;

/// The official image uses this id when CLUSTER_ID is not set.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const MOUNTED_DIR: &str = "/mnt/shared/config";
/// The official image has its single node in this file, and users mount their own over it.
const DEFAULT_PROPERTIES: &str = "/etc/kafka/docker/server.properties";
const SECRETS_DIR: &str = "/etc/kafka/secrets";

/// These variables are meant for the official image's scripts or its JVM.
const NOT_KEYS: &[&str] = &[
    "KAFKA_VERSION",
    "KAFKA_DEBUG",
    "KAFKA_HEAP_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_OPTS",
    "KAFKA_JMX_PORT",
];

/// Fills in `node` from the container's variables and files. A given `file` has all of Kafka's keys.
pub(super) fn describe(
    container: &Container,
    file: Option<&Path>,
    node: &mut Description,
) -> Result<(), CliError> {
    node.cluster_id = Some(
        container
            .variable("CLUSTER_ID")
            .unwrap_or(DEFAULT_CLUSTER_ID)
            .to_owned(),
    );
    container.export_log_levels(&[Path::new(MOUNTED_DIR)], node);
    if let Some(file) = file {
        return container.read_file(file, key_of_variable, node);
    }
    let mounted = Path::new(MOUNTED_DIR).join("server.properties");
    if container.files.exists(&mounted) {
        node.properties = container.files.properties(&mounted)?;
    }
    for (name, text) in container.variables {
        match key_of_variable(name) {
            // The image cp-kafka sets this variable to an empty text. In the official image that means unset.
            Some(key) if key == "advertised.listeners" && text.is_empty() => {}
            Some(key) => container.set(node, name, &key, text)?,
            None => {}
        }
    }
    // Like the official image, kavka uses the defaults only if none of Kafka's keys is set.
    if node.properties.keys().all(|key| key.starts_with("kavka.")) {
        let kavka_keys = std::mem::take(&mut node.properties);
        if container.files.exists(Path::new(DEFAULT_PROPERTIES)) {
            node.properties = container.files.properties(Path::new(DEFAULT_PROPERTIES))?;
        } else {
            node.properties = single_node();
            node.source = Source::SingleNode;
        }
        node.properties.extend(kavka_keys);
    }
    listen_where_advertised(&mut node.properties);
    leave_out_confluents_keys(node);
    resolve_secret_files(container, node)
}

/// KAFKA_SSL_*_FILENAME names a store, and KAFKA_SSL_*_CREDENTIALS a file with a password. These variables
/// have become keys that Kafka lacks, such as `ssl.keystore.filename`. This replaces them by Kafka's keys.
fn resolve_secret_files(container: &Container, node: &mut Description) -> Result<(), CliError> {
    let secrets = Path::new(SECRETS_DIR);
    let mut take = |key: String| node.properties.remove(&key).filter(|name| !name.is_empty());
    let (mut stores, mut passwords) = (Vec::new(), Vec::new());
    for store in ["keystore", "truststore"] {
        if let Some(name) = take(format!("ssl.{store}.filename")) {
            stores.push((store, name));
        }
    }
    for part in ["key", "keystore", "truststore"] {
        if let Some(name) = take(format!("ssl.{part}.credentials")) {
            passwords.push((part, name));
        }
    }
    for (store, name) in stores {
        let location = secrets.join(name).display().to_string();
        node.properties.insert(format!("ssl.{store}.location"), location);
    }
    for (part, name) in passwords {
        let text = container.files.text(&secrets.join(name))?;
        let variable = format!("the file of KAFKA_SSL_{}_CREDENTIALS", part.to_uppercase());
        container.set(node, &variable, &format!("ssl.{part}.password"), text.trim())?;
    }
    Ok(())
}

/// Compose files for Confluent's images carry many `confluent.` keys, so these get one warning together.
fn leave_out_confluents_keys(node: &mut Description) {
    let is_confluents = |key: &str| key.starts_with("confluent.");
    let left_out: Vec<String> = node
        .properties
        .keys()
        .filter(|key| is_confluents(key))
        .cloned()
        .collect();
    node.properties.retain(|key, _| !is_confluents(key));
    if !left_out.is_empty() {
        node.warnings.push(format!(
            "These keys of Confluent Platform are ignored, as Apache Kafka ignores them: {}.",
            left_out.join(", ")
        ));
    }
}

/// As in the official image, a broker without `listeners` binds its advertised ports on every interface:
/// `PLAINTEXT://kafka:9092` gives `PLAINTEXT://0.0.0.0:9092`.
fn listen_where_advertised(settings: &mut Settings) {
    let is_controller_only = settings
        .get("process.roles")
        .is_some_and(|roles| roles.trim() == "controller");
    let has_listeners = settings
        .get("listeners")
        .is_some_and(|listeners| !listeners.is_empty());
    if is_controller_only || has_listeners {
        return;
    }
    let Some(advertised) = settings
        .get("advertised.listeners")
        .filter(|advertised| !advertised.is_empty())
    else {
        return;
    };
    let listeners: Vec<String> = advertised
        .split(',')
        .map(
            |endpoint| match (endpoint.split_once("://"), endpoint.rsplit_once(':')) {
                (Some((name, _)), Some((_, port))) => format!("{name}://0.0.0.0:{port}"),
                _ => endpoint.to_owned(),
            },
        )
        .collect();
    settings.insert("listeners".to_owned(), listeners.join(","));
}

/// The development defaults, changed so that clients can connect through a published port.
fn single_node() -> Settings {
    let mut settings = development_properties();
    // `data_folder::choose` picks the folder in a container, but only if none is set.
    settings.remove("log.dirs");
    for (key, value) in [
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        (
            "advertised.listeners",
            "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        ),
    ] {
        settings.insert(key.to_owned(), value.to_owned());
    }
    settings
}

/// The configuration key that a variable stands for, if any.
pub(super) fn key_of_variable(name: &str) -> Option<String> {
    key_after_prefix("KAFKA_", name).filter(|key| !key.is_empty() && !NOT_KEYS.contains(&name))
}

/// The key that the rest of a variable's name spells, if the name begins with `prefix`. With the prefix
/// `KAFKA_`, the name `KAFKA_A_B__C___D` gives `a.b_c-d`.
pub(crate) fn key_after_prefix(prefix: &str, name: &str) -> Option<String> {
    let key = name.strip_prefix(prefix)?.to_ascii_lowercase();
    let key = key.replace('_', ".").replace("...", "-").replace("..", "_");
    // Beside a Service named `kafka` or `schema-registry`, Kubernetes sets variables such as KAFKA_PORT and
    // KAFKA_SERVICE_HOST in every pod. They stand for no key.
    let is_service_link = matches!(key.split('.').next(), Some("port" | "service"));
    (!is_service_link).then_some(key)
}

#[cfg(test)]
#[path = "official_test.rs"]
mod official_test;
