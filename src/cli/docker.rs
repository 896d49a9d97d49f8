//! `kavka docker-run` configures a node as the scripts of the official apache/kafka image do.
//!
//! The variable KAFKA_X_Y sets the key `x.y`; `__` stands for `_`, and `___` for `-`. Variables override the
//! mounted file. With neither, the node has both roles. A new node is formatted with CLUSTER_ID.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::config::kafka_config::development_properties;
use crate::config::{KafkaConfig, properties};

use super::first_start::{Launch, bootstraps_from_itself, is_loopback};
use super::formatter::InitialControllers;
use super::{CliError, logging, node_config, start, storage};

/// The official image uses this id when CLUSTER_ID is not set.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const MOUNTED_PROPERTIES: &str = "/mnt/shared/config/server.properties";
const SECRETS_DIR: &str = "/etc/kafka/secrets";
/// The image declares a volume here.
pub(super) const DATA_DIR: &str = "/var/lib/kafka/data";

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

/// Arguments of the form `NAME=VALUE` count as variables, as in the official image.
pub(super) fn run(
    variables: impl Iterator<Item = (String, String)>,
    arguments: Vec<OsString>,
) -> Result<(), CliError> {
    let mut variables: BTreeMap<String, String> = variables.collect();
    let (mut kept, mut exported) = (arguments.clone(), BTreeMap::new());
    let arguments = storage::parse_arguments("docker-run", arguments)?;
    for argument in arguments.variables {
        let text = argument.to_string_lossy();
        let (name, value) = text
            .split_once('=')
            .ok_or_else(|| CliError::new(format!("kavka docker-run: {text}: expected NAME=VALUE")))?;
        if key_of_variable(name).is_none() && name != "CLUSTER_ID" {
            exported.insert(name.to_owned(), value.to_owned());
            kept.retain(|other| *other != argument);
        }
        variables.insert(name.to_owned(), value.to_owned());
    }
    if !exported.is_empty() {
        return Err(restart_with(&exported, &kept));
    }
    logging::init();
    let config = configuration(node_properties(mounted_properties()?, &variables))?;
    let mut options = arguments.format;
    if options.cluster_id.is_empty() {
        let given = variables.remove("CLUSTER_ID").filter(|id| !id.is_empty());
        options.cluster_id = given.unwrap_or_else(|| DEFAULT_CLUSTER_ID.to_owned());
    }
    if options.initial_controllers == InitialControllers::NotGiven {
        options.initial_controllers = initial_controllers(&config);
    }
    start::run_node(config, Launch::Image(options))
}

/// Variables such as KAFKA_OPTS are read from the environment, which a program cannot safely change for
/// itself. So this replaces the process, and returns only if that fails.
fn restart_with(variables: &BTreeMap<String, String>, arguments: &[OsString]) -> CliError {
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program)
            .arg("docker-run")
            .args(arguments)
            .envs(variables)
            .exec(),
        Err(error) => error,
    };
    let names: Vec<&str> = variables.keys().map(String::as_str).collect();
    CliError::new(format!(
        "kavka docker-run: set {} in the environment, because the program cannot restart itself: {error}",
        names.join(", ")
    ))
}

/// The properties of the node that `docker-run` starts with these variables.
pub(super) fn described_properties(
    variables: impl Iterator<Item = (String, String)>,
) -> Result<BTreeMap<String, String>, CliError> {
    Ok(node_properties(mounted_properties()?, &variables.collect()))
}

/// Returns the node that the variables or the mounted file describe. They describe none unless they name a
/// listener, because a variable such as KAFKA_HOME may be set anywhere.
pub(super) fn described_node(
    variables: impl Iterator<Item = (String, String)>,
) -> Result<Option<KafkaConfig>, CliError> {
    let node = described_properties(variables)?;
    node.contains_key("listeners")
        .then(|| configuration(node))
        .transpose()
}

fn configuration(mut node: BTreeMap<String, String>) -> Result<KafkaConfig, CliError> {
    resolve_secret_files(&mut node, Path::new(SECRETS_DIR))?;
    Ok(KafkaConfig::from_properties(node)?)
}

/// In the official image, KAFKA_SSL_*_FILENAME names a store and KAFKA_SSL_*_CREDENTIALS a password file.
fn resolve_secret_files(node: &mut BTreeMap<String, String>, secrets: &Path) -> Result<(), CliError> {
    for store in ["keystore", "truststore"] {
        if let Some(name) = node.remove(&format!("ssl.{store}.filename")) {
            node.insert(
                format!("ssl.{store}.location"),
                secrets.join(name).display().to_string(),
            );
        }
    }
    for protected in ["key", "keystore", "truststore"] {
        if let Some(name) = node.remove(&format!("ssl.{protected}.credentials")) {
            let path = secrets.join(name);
            let text = std::fs::read_to_string(&path).map_err(|error| CliError::in_file(&path, error))?;
            node.insert(format!("ssl.{protected}.password"), text.trim().to_owned());
        }
    }
    Ok(())
}

fn mounted_properties() -> Result<Option<BTreeMap<String, String>>, CliError> {
    let mounted = Path::new(MOUNTED_PROPERTIES);
    if !mounted.exists() {
        return Ok(None);
    }
    properties::read(mounted).map(Some).map_err(CliError::new)
}

/// Decides whether a new controller of a dynamic quorum founds the cluster or waits to be added to it.
fn initial_controllers(config: &KafkaConfig) -> InitialControllers {
    if !config.controller_quorum_voters.is_empty() || !config.is_controller() {
        return InitialControllers::NotGiven;
    }
    let servers = config.controller_quorum_bootstrap_servers.as_slice();
    let ([(host, port)], [own, ..]) = (servers, config.advertised_controller_listeners.as_slice()) else {
        return InitialControllers::None;
    };
    // A single node often bootstraps from the name of its service, and advertises no address to other voters.
    let looks_single = config.is_broker()
        && !config.controller_quorum_auto_join_enable
        && own.port == *port
        && (own.host.is_empty() || is_loopback(&own.host) || is_loopback(host));
    match looks_single || bootstraps_from_itself(config) {
        true => InitialControllers::Standalone,
        false => InitialControllers::None,
    }
}

fn node_properties(
    mounted: Option<BTreeMap<String, String>>,
    variables: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let from_variables: BTreeMap<String, String> = variables
        .iter()
        .filter_map(|(name, value)| Some((key_of_variable(name)?, value.clone())))
        .collect();
    // Like the official image, kavka drops the defaults as soon as one variable is set.
    let mut node = match mounted {
        Some(mounted) => mounted,
        None if from_variables.is_empty() => image_default(),
        None => BTreeMap::new(),
    };
    node.extend(from_variables);
    listen_where_advertised(&mut node);
    node_config::set_default_log_dir(&mut node, DATA_DIR);
    node
}

/// As in the official image, a broker without `listeners` binds its advertised ports on every interface.
fn listen_where_advertised(node: &mut BTreeMap<String, String>) {
    let is_controller_only = node
        .get("process.roles")
        .is_some_and(|roles| roles.trim() == "controller");
    if is_controller_only
        || node
            .get("listeners")
            .is_some_and(|listeners| !listeners.is_empty())
    {
        return;
    }
    let Some(advertised) = node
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
    node.insert("listeners".to_owned(), listeners.join(","));
}

/// The development defaults, changed so that clients can connect through a published port.
fn image_default() -> BTreeMap<String, String> {
    let mut node = development_properties();
    for (key, value) in [
        ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
        (
            "advertised.listeners",
            "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        ),
        ("log.dirs", DATA_DIR),
    ] {
        node.insert(key.to_owned(), value.to_owned());
    }
    node
}

/// The configuration key that a variable stands for, if any.
fn key_of_variable(name: &str) -> Option<String> {
    let key = name.strip_prefix("KAFKA_")?.to_ascii_lowercase();
    let key = key.replace('_', ".").replace("...", "-").replace("..", "_");
    // Kubernetes sets these in every pod beside a Service named `kafka`.
    let is_service_link = matches!(key.split('.').next(), Some("port" | "service"));
    (!key.is_empty() && !is_service_link && !NOT_KEYS.contains(&name)).then_some(key)
}

#[cfg(test)]
mod docker_test {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn variables_mapped_to_keys_by_the_images_rules() {
        for (name, key) in [
            ("KAFKA_NODE_ID", Some("node.id")),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", Some("controller.quorum.voters")),
            ("KAFKA_X__Y", Some("x_y")),
            ("KAFKA_X___Y", Some("x-y")),
            (
                "KAFKA_LISTENER_NAME_MY___NET_SSL_KEY_PASSWORD",
                Some("listener.name.my-net.ssl.key.password"),
            ),
            ("KAFKA_A____B", Some("a-.b")),
            ("KAFKA_HEAP_OPTS", None),
            ("KAFKA_JVM_PERFORMANCE_OPTS", None),
            ("KAFKA_GC_LOG_OPTS", None),
            ("KAFKA_JMX_OPTS", None),
            ("KAFKA_LOG4J_OPTS", None),
            ("KAFKA_OPTS", None),
            ("KAFKA_DEBUG", None),
            ("KAFKA_", None),
            ("KAFKA_PORT", None),
            ("KAFKA_PORT_9092_TCP", None),
            ("KAFKA_SERVICE_HOST", None),
            ("PATH", None),
            ("CLUSTER_ID", None),
        ] {
            assert_eq!(key_of_variable(name).as_deref(), key, "{name}");
        }
    }

    #[test]
    fn stores_and_passwords_come_from_the_folder_of_secrets() {
        let secrets = tempfile::tempdir().unwrap();
        let given = variables(&[
            ("KAFKA_SSL_KEYSTORE_FILENAME", "node.jks"),
            ("KAFKA_SSL_KEY_CREDENTIALS", "key"),
        ]);
        let mut node = node_properties(None, &given);
        assert!(resolve_secret_files(&mut node.clone(), secrets.path()).is_err());
        std::fs::write(secrets.path().join("key"), "changeit\r\n").unwrap();
        resolve_secret_files(&mut node, secrets.path()).unwrap();
        assert_eq!(node["ssl.key.password"], "changeit");
        assert_eq!(
            Path::new(&node["ssl.keystore.location"]),
            secrets.path().join("node.jks")
        );
    }

    #[test]
    fn log_dir_of_a_variable_or_the_mounted_file_is_used() {
        let mounted = variables(&[("log.dir", "/x")]);
        assert_eq!(
            node_properties(None, &variables(&[("KAFKA_LOG_DIR", "/x")])),
            mounted
        );
        assert_eq!(node_properties(Some(mounted.clone()), &variables(&[])), mounted);
    }

    #[test]
    fn controller_that_bootstraps_from_another_node_founds_no_cluster() {
        for (own, servers, auto_join, expected) in [
            ("a", "a:9093", "true", InitialControllers::Standalone),
            ("", "service:9093", "false", InitialControllers::Standalone),
            ("a", "localhost:9093", "false", InitialControllers::Standalone),
            ("", "a:9093", "true", InitialControllers::None),
            ("b", "a:9093", "false", InitialControllers::None),
            ("a", "a:9093,b:9093", "false", InitialControllers::None),
        ] {
            let config = KafkaConfig::development_with(&[
                ("listeners", &format!("PLAINTEXT://:9092,CONTROLLER://{own}:9093")),
                ("controller.quorum.bootstrap.servers", servers),
                ("controller.quorum.auto.join.enable", auto_join),
            ]);
            assert_eq!(initial_controllers(&config.unwrap()), expected, "{own} {servers}");
        }
    }

    #[test]
    fn no_variable_runs_the_images_default() {
        let config =
            KafkaConfig::from_properties(node_properties(None, &variables(&[("PATH", "/bin")]))).unwrap();
        assert!(config.is_broker() && config.is_controller());
        assert_eq!(config.log_dirs, [Path::new(DATA_DIR)]);
        assert_eq!(config.listeners[0].host, "");
        assert_eq!(config.advertised_broker_listeners[0].host, "localhost");
    }

    #[test]
    fn variables_replace_the_default_and_go_over_a_mounted_file() {
        let node = node_properties(None, &variables(&[("KAFKA_NODE_ID", "7")]));
        assert_eq!(node.get("node.id").map(String::as_str), Some("7"));
        assert!(!node.contains_key("listeners"), "the default file is not used");
        let mounted = variables(&[("node.id", "3"), ("log.dirs", "/data")]);
        let node = node_properties(Some(mounted), &variables(&[("KAFKA_NODE_ID", "7")]));
        assert_eq!(node, variables(&[("node.id", "7"), ("log.dirs", "/data")]));
    }

    #[test]
    fn broker_without_listeners_binds_what_it_advertises() {
        let node = node_properties(
            None,
            &variables(&[("KAFKA_ADVERTISED_LISTENERS", "A://h:1,B://[::1]:2")]),
        );
        assert_eq!(
            node.get("listeners").map(String::as_str),
            Some("A://0.0.0.0:1,B://0.0.0.0:2")
        );
        let both = [
            ("KAFKA_ADVERTISED_LISTENERS", "A://h:1"),
            ("KAFKA_LISTENERS", "A://:7"),
        ];
        assert_eq!(
            node_properties(None, &variables(&both))
                .get("listeners")
                .map(String::as_str),
            Some("A://:7")
        );
    }

    #[test]
    fn health_check_asks_where_the_variables_say() {
        let described = |pairs: &[(&str, &str)]| described_node(variables(pairs).into_iter()).unwrap();
        let address = |pairs: &[(&str, &str)]| {
            let (role, _, address) = crate::cli::health::own_listener(&described(pairs).unwrap()).unwrap();
            format!("{role:?} {address}").to_lowercase()
        };
        assert_eq!(address(&[("PATH", "/bin")]), "broker localhost:9092");
        assert!(described(&[("KAFKA_HOME", "/opt/kafka")]).is_none());
        let node = [
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
            ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@kavka:9093"),
        ];
        let with = |more: &[(&'static str, &'static str)]| address(&[&node[..], more].concat());
        assert_eq!(
            with(&[
                ("KAFKA_PROCESS_ROLES", "broker,controller"),
                ("KAFKA_LISTENERS", "CONTROLLER://:9093,PLAINTEXT://kavka:19092"),
            ]),
            "broker kavka:19092"
        );
        assert_eq!(
            with(&[
                ("KAFKA_PROCESS_ROLES", "controller"),
                ("KAFKA_LISTENERS", "CONTROLLER://0.0.0.0:9093"),
            ]),
            "controller localhost:9093"
        );
    }

    #[test]
    fn cluster_of_the_images_documentation_starts() {
        let node = node_properties(
            None,
            &variables(&[
                ("KAFKA_NODE_ID", "1"),
                (
                    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
                    "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
                ),
                (
                    "KAFKA_ADVERTISED_LISTENERS",
                    "PLAINTEXT_HOST://localhost:9092,PLAINTEXT://broker:19092",
                ),
                ("KAFKA_PROCESS_ROLES", "broker,controller"),
                ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1"),
                ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@broker:29093"),
                (
                    "KAFKA_LISTENERS",
                    "CONTROLLER://:29093,PLAINTEXT_HOST://:9092,PLAINTEXT://:19092",
                ),
                ("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT"),
                ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
                ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
                ("KAFKA_LOG_DIRS", "/tmp/kraft-combined-logs"),
            ]),
        );
        let config = KafkaConfig::from_properties(node).unwrap();
        assert_eq!(config.group_initial_rebalance_delay_ms, 0);
        assert_eq!(config.advertised_broker_listeners.len(), 2);
    }
}
