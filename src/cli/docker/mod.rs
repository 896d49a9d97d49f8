//! `kavka docker-run` configures a node as the scripts of the usual images of Apache Kafka do.
//!
//! | file | job |
//! | --- | --- |
//! | `description.rs` | chooses whose rules hold, and holds what they yield |
//! | `official.rs` | the rules of apache/kafka and confluentinc/cp-kafka |
//! | `bitnami.rs`, `bitnami_logins.rs`, `bitnami_tls.rs` | the rules of bitnami/kafka |
//! | `escapes.rs`, `log_levels.rs` | backslashes in variables, and log4j's files |
//! | `data_folder.rs` | finds the data when no setting names its folder |
//! | `zookeeper.rs`, `new_cluster.rs` | what a container that names ZooKeeper is told to change |
//! | `files.rs` | the only door through which these read files |
//!
//! No translation may leave a listener more open than the other image would.

mod bitnami;
mod bitnami_logins;
mod bitnami_tls;
mod data_folder;
mod description;
mod escapes;
mod files;
mod log_levels;
mod new_cluster;
mod official;
mod zookeeper;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use clap::{Arg, ArgAction};

use kavka_config::{ConfigError, KafkaConfig};

use super::basic_command::BasicCommand;
use super::first_start::{Launch, bootstraps_from_itself};
use super::{CliError, node_config, scram, start, storage};
pub(super) use data_folder::{DATA_DIR, OFFICIAL_IMAGE_DIRS};
use description::{Container, Description, Source};
use files::SystemFiles;
use kavka_client::is_loopback;
use kavka_server::Reread;
use kavka_server::formatting::{DynamicVoter, FormatOptions, InitialControllers};
use kavka_shell::Flags;
use kavka_shell::flags::file;
use kavka_telemetry::{logging, warn};
pub(super) use official::key_after_prefix;

/// Variables or properties.
pub(super) type Settings = BTreeMap<String, String>;

/// The first line of a file that `--write-config` has written.
const WRITTEN_MARK: &str = "# kavka docker-run has written this file from the container's variables.";

pub(super) const COMMAND: BasicCommand = BasicCommand {
    name: "docker-run",
    summary: "runs a node configured by KAFKA_* environment variables",
    flags,
    main: run,
};

fn flags(command: clap::Command) -> clap::Command {
    let variables = Arg::new("variable")
        .value_name("NAME=VALUE")
        .action(ArgAction::Append);
    let sources = "Like the apache/kafka image, it reads KAFKA_* variables and /mnt/shared/config/server.properties, \
                   and formats a new node with CLUSTER_ID. It also reads Bitnami's KAFKA_CFG_*. With --config, the \
                   keys come from that file, and only KAFKA_KAVKA_* variables override it.";
    command
        .arg(variables.help("Counts as an environment variable."))
        .arg(file(
            "write-config",
            "Writes the node's properties to this file, and runs nothing.",
        ))
        .args(storage::config_flags())
        .args(storage::format_flags())
        .after_help(sources)
}

struct RunArguments {
    config: Option<PathBuf>,
    overrides: Vec<(String, String)>,
    format: FormatOptions,
    /// The words of the form `NAME=VALUE`.
    variables: Vec<OsString>,
}

impl RunArguments {
    fn of(flags: &Flags) -> Result<Self, CliError> {
        Ok(Self {
            config: flags.last_path("config"),
            overrides: start::overrides(flags)?,
            format: storage::format_options(flags)?,
            variables: flags.words("variable").to_vec(),
        })
    }
}

fn run(flags: &Flags, words: &[OsString]) -> Result<(), CliError> {
    let environment: Settings = super::environment().collect();
    let mut arguments = RunArguments::of(flags)?;
    let assigned = assignments(&arguments)?;
    let mut variables = environment.clone();
    variables.extend(assigned.clone());
    let container = Container {
        variables: &variables,
        files: &SystemFiles,
    };
    let mut node = describe(&container, &arguments)?;

    // Variables that the node reads from its environment must be there. If one is not, the program starts
    // again with all of them set.
    let mut exports = assigned;
    exports.retain(|name, _| is_read_from_environment(name));
    exports.append(&mut node.exports);
    let is_in_environment = |(name, value): (&String, &String)| environment.get(name) == Some(value);
    if !exports.iter().all(is_in_environment) {
        let words = without_exported_assignments(words, &arguments);
        return Err(restart_with(&exports, "docker-run", &words));
    }

    logging::init();
    let flags_set_keys = arguments.config.is_some() || !arguments.overrides.is_empty();
    zookeeper::check(&container, &node, flags_set_keys)?;
    choose_data_folder(&container, &mut node)?;
    for warning in &node.warnings {
        warn!("{warning}");
    }
    if node.source == Source::Bitnami {
        bitnami::check_complete(&node.properties)?;
    }
    let config = KafkaConfig::from_properties(node.properties.clone())?;
    match flags.last_path("write-config") {
        Some(path) => write_config(&path, &node),
        None => {
            let options = format_options(std::mem::take(&mut arguments.format), &node, &config)?;
            // A pipe cannot be read again.
            let can_reread = arguments.config.as_deref().is_none_or(Path::is_file);
            let reread = can_reread.then(|| rereading(variables, arguments));
            start::run_node(config, reread, Launch::Image(options), Default::default())
        }
    }
}

/// Mounted files can change while the container runs.
fn rereading(variables: Settings, arguments: RunArguments) -> Reread {
    Arc::new(move || {
        let container = Container {
            variables: &variables,
            files: &SystemFiles,
        };
        let refused = |error: CliError| ConfigError::rule(error.0);
        let mut node = describe(&container, &arguments).map_err(refused)?;
        choose_data_folder(&container, &mut node).map_err(refused)?;
        KafkaConfig::from_properties(node.properties)
    })
}

/// True for a variable such as KAFKA_OPTS, and false for those that describe the node to this command.
fn is_read_from_environment(name: &str) -> bool {
    official::key_of_variable(name).is_none() && name != "CLUSTER_ID"
}

/// The command line for the restart. It lacks each `NAME=VALUE` that moves into the environment.
fn without_exported_assignments(words: &[OsString], arguments: &RunArguments) -> Vec<OsString> {
    let is_exported = |word: &OsString| {
        let text = word.to_string_lossy();
        let name = text.split('=').next().unwrap_or_default();
        arguments.variables.contains(word) && is_read_from_environment(name)
    };
    words.iter().filter(|word| !is_exported(word)).cloned().collect()
}

/// Arguments of the form `NAME=VALUE` count as variables, as in the official image.
fn assignments(arguments: &RunArguments) -> Result<Settings, CliError> {
    let assignment = |word: &OsString| match word.to_string_lossy().split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => refuse!("kavka docker-run: {}: expected NAME=VALUE", word.display()),
    };
    arguments.variables.iter().map(assignment).collect()
}

fn describe(container: &Container, arguments: &RunArguments) -> Result<Description, CliError> {
    let mut node = container.describe(arguments.config.as_deref())?;
    node.properties.extend(arguments.overrides.iter().cloned());
    // Containers that name no id form one cluster by the image's fixed one. A single node needs no such id,
    // and with it would pass for its old self after the loss of its volume.
    let is_alone = node.source == Source::SingleNode && arguments.overrides.is_empty();
    if is_alone && container.variable("CLUSTER_ID").is_none() {
        node.cluster_id = None;
    }
    Ok(node)
}

fn choose_data_folder(container: &Container, node: &mut Description) -> Result<(), CliError> {
    // A given `log.dir` applies, except on top of Bitnami's stock file, whose `log.dirs` overrides it. A
    // node builds on that file if its keys come from Bitnami's variables. Only such a node has
    // `client_properties`.
    let is_on_stock_file = node.client_properties.is_some();
    if node.properties.contains_key("log.dir") && !is_on_stock_file {
        // This keeps `log.dir`, unless that holds no node's data and `DATA_DIR` does.
        node_config::set_default_log_dir(&mut node.properties, DATA_DIR);
    } else {
        data_folder::choose(container, node)?;
    }
    data_folder::check_placement(container.files, node)
}

/// Variables such as KAFKA_OPTS are read from the environment, which a program cannot safely change for
/// itself. So this replaces the process, and returns only if that fails.
pub(super) fn restart_with(variables: &Settings, command: &str, arguments: &[OsString]) -> CliError {
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program)
            .arg0(std::env::args_os().next().unwrap_or_default())
            .arg(command)
            .args(arguments)
            .envs(variables)
            .exec(),
        Err(error) => error,
    };
    let names: Vec<&str> = variables.keys().map(String::as_str).collect();
    CliError::new(format!(
        "kavka {command}: set {} in the environment, because the program cannot restart itself: {error}",
        names.join(", ")
    ))
}

/// Writes the node's file. Bitnami's files for clients go beside it, unless the user has mounted some.
fn write_config(path: &Path, node: &Description) -> Result<(), CliError> {
    let write = |path: &Path, settings: &Settings| {
        let text = format!("{WRITTEN_MARK}\n{}", escapes::file_of(settings));
        // It may hold passwords.
        let file = std::fs::File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o640)
            .open(path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|error| CliError::in_file(path, error))
    };
    for (name, settings) in node.client_properties.iter().flat_map(bitnami::client_files) {
        if !path.with_file_name(name).exists() {
            write(&path.with_file_name(name), &settings)?;
        }
    }
    write(path, &node.properties)
}

/// Fills in from the variables what the flags have left open about formatting.
fn format_options(
    mut options: FormatOptions,
    node: &Description,
    config: &KafkaConfig,
) -> Result<FormatOptions, CliError> {
    if options.cluster_id.is_empty() {
        options.cluster_id = node
            .cluster_id
            .clone()
            .unwrap_or_else(kavka_concepts::ids::random_uuid);
    }
    if options.initial_controllers == InitialControllers::NotGiven {
        let is_dynamic_voter = config.is_controller() && config.controller_quorum_voters.is_empty();
        options.initial_controllers = match &node.initial_controllers {
            Some(list) if is_dynamic_voter => InitialControllers::Voters(DynamicVoter::parse_list(list)?),
            _ => {
                // Under Bitnami's rules, a node that is given a cluster id and another host joins that host.
                let may_guess = node.source != Source::Bitnami || node.cluster_id.is_none();
                initial_controllers(config, may_guess)
            }
        };
    }
    for user in &node.scram_users {
        let record = scram::with_password(user.mechanism, &user.name, &user.password, kavka_io::random)?;
        options.scram_users.push(record);
    }
    Ok(options)
}

/// Decides whether a new controller of a dynamic quorum founds the cluster (`Standalone`) or waits to be
/// added to it (`None`). With `may_guess`, its one bootstrap server may be itself under another name.
fn initial_controllers(config: &KafkaConfig, may_guess: bool) -> InitialControllers {
    if !config.controller_quorum_voters.is_empty() || !config.is_controller() {
        return InitialControllers::NotGiven;
    }
    let servers = config.controller_quorum_bootstrap_servers.as_slice();
    let ([(host, port)], [own, ..]) = (servers, config.advertised_controller_listeners.as_slice()) else {
        return InitialControllers::None;
    };
    // A single node often bootstraps from the name of its service, such as `kafka:9093`, and advertises no
    // address at which other voters could reach it.
    let is_unreachable = own.host.is_empty() || is_loopback(&own.host);
    let server_seems_own = own.port == *port && (is_loopback(host) || (may_guess && is_unreachable));
    // A controller that is no broker, or that is set to join a quorum by itself, expects other nodes.
    let looks_single = config.is_broker() && !config.controller_quorum_auto_join_enable && server_seems_own;
    match looks_single || bootstraps_from_itself(config) {
        true => InitialControllers::Standalone,
        false => InitialControllers::None,
    }
}

/// The properties of the node that `docker-run` starts in `folder` with these variables and arguments.
pub(super) fn described_properties(
    mut variables: Settings,
    words: &[OsString],
    folder: &Path,
) -> Result<Settings, CliError> {
    let mut arguments = RunArguments::of(&COMMAND.parse(words)?)?;
    arguments.config = arguments.config.map(|file| folder.join(file));
    variables.extend(assignments(&arguments)?);
    let container = Container {
        variables: &variables,
        files: &SystemFiles,
    };
    Ok(describe(&container, &arguments)?.properties)
}

/// A node that variables or a mounted file describe.
pub(super) struct DescribedNode {
    pub(super) config: KafkaConfig,
    /// True if they say nothing, so that this is the image's single node.
    pub(super) is_default: bool,
}

/// Returns `None` unless the variables or the file name a listener, because a variable such as KAFKA_HOME may
/// be set anywhere.
pub(super) fn described_node(variables: &Settings) -> Result<Option<DescribedNode>, CliError> {
    let node = Container {
        variables,
        files: &SystemFiles,
    }
    .describe(None)?;
    if !node.properties.contains_key("listeners") {
        return Ok(None);
    }
    Ok(Some(DescribedNode {
        config: KafkaConfig::from_properties(node.properties)?,
        is_default: node.source == Source::SingleNode,
    }))
}

#[cfg(test)]
fn settings(pairs: &[(&str, &str)]) -> Settings {
    pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

#[cfg(test)]
fn described(variables: &[(&str, &str)], files: &[(&str, &str)]) -> Result<Description, CliError> {
    Container {
        variables: &settings(variables),
        files: &settings(files),
    }
    .describe(None)
}

#[cfg(test)]
mod docker_test {
    use super::*;

    fn properties_with_data_folder(variables: &[(&str, &str)], files: &[(&str, &str)]) -> Settings {
        let (mut node, nothing) = (described(variables, files).unwrap(), Settings::new());
        let container = Container {
            variables: &nothing,
            files: &nothing,
        };
        choose_data_folder(&container, &mut node).unwrap();
        node.properties
    }

    #[test]
    fn log_dir_of_a_variable_is_used() {
        let properties = properties_with_data_folder(&[("KAFKA_LOG_DIR", "/x")], &[]);
        assert_eq!(properties, settings(&[("log.dir", "/x")]));
    }

    #[test]
    fn log_dir_of_a_file_mounted_for_bitnami_is_used() {
        let file = [("/bitnami/kafka/config/server.properties", "log.dir=/x")];
        let properties = properties_with_data_folder(&[("KAVKA_STANDS_IN_FOR", "bitnami")], &file);
        assert_eq!(properties, settings(&[("log.dir", "/x")]));
    }

    #[test]
    fn only_the_single_node_gets_a_random_cluster_id() {
        let is_random = |variables: &[(&str, &str)], overrides: &[(&str, &str)]| {
            let container = Container {
                variables: &settings(variables),
                files: &Settings::new(),
            };
            let arguments = RunArguments {
                config: None,
                overrides: settings(overrides).into_iter().collect(),
                format: FormatOptions::default(),
                variables: Vec::new(),
            };
            describe(&container, &arguments).unwrap().cluster_id.is_none()
        };
        assert!(is_random(&[("KAFKA_KAVKA_METRICS_LISTENER", ":9404")], &[]));
        assert!(!is_random(&[("CLUSTER_ID", "id")], &[]));
        assert!(!is_random(&[("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@a:9093")], &[]));
        assert!(!is_random(&[], &[("controller.quorum.voters", "1@a:9093")]));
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
            let config = config.unwrap();
            assert_eq!(initial_controllers(&config, true), expected, "{own} {servers}");
            if servers == "service:9093" {
                assert_eq!(initial_controllers(&config, false), InitialControllers::None);
            }
        }
    }

    #[test]
    fn health_check_asks_where_the_variables_say() {
        let described =
            |pairs: &[(&str, &str)]| described_node(&settings(pairs)).unwrap().map(|node| node.config);
        let address = |pairs: &[(&str, &str)]| {
            let (role, _, address) = crate::health::own_listener(&described(pairs).unwrap()).unwrap();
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
}
