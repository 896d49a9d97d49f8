//! `kavka [server.properties] [--override key=value]...` runs a node until a signal stops it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::{Arg, Command};
use rustix::fs::Mode;
use rustix::process::umask;

use kavka_config::KafkaConfig;
use kavka_config::warnings::safeguards;
use kavka_io::disk::{Disk, SystemDisk};
use kavka_security::pattern_warnings;

use super::first_start::{self, Launch};
use super::{CliError, basic_command, help, node_config, self_healing};
use kavka_client::Connector;
use kavka_console::NodeConsole;
use kavka_network::descriptors;
use kavka_registry::{NodeRegistry, SchemaFetcher};
use kavka_server::security::own_connector;
use kavka_server::{NodeProgress, Reread};
use kavka_shell::Flags;
use kavka_shell::flags::value;
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{info, logging, warn};

const OWN_CLIENT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, PartialEq, Eq, Default)]
pub(super) struct StartArguments {
    pub(super) file: Option<PathBuf>,
    pub(super) overrides: Vec<(String, String)>,
}

pub(super) fn run(arguments: &[OsString]) -> Result<(), CliError> {
    let arguments = parse_arguments(arguments)?;
    let file = arguments.file.as_deref();
    logging::init();
    let launch = match file {
        Some(_) => Launch::WithFile,
        None => Launch::WithoutFile,
    };
    let config = node_config::load(file, &arguments.overrides)?;
    // A pipe cannot be read again.
    let reread = file
        .filter(|file| file.is_file())
        .map(|file| rereading(file, &arguments.overrides));
    run_node(config, reread, launch, Arc::default())
}

pub(super) fn rereading(file: &Path, overrides: &[(String, String)]) -> Reread {
    let (file, overrides) = (file.to_owned(), overrides.to_vec());
    Arc::new(move || KafkaConfig::load(Some(&file), &overrides))
}

/// Fails if [`run`] would refuse the arguments or the configuration.
pub(super) fn check(arguments: &[OsString]) -> Result<(), CliError> {
    let arguments = parse_arguments(arguments)?;
    let config = node_config::load(arguments.file.as_deref(), &arguments.overrides)?;
    Ok(safeguards::check(&config)?)
}

/// Returns when the node has shut down.
pub(super) fn run_node(
    config: KafkaConfig,
    reread: Option<Reread>,
    launch: Launch,
    progress: Arc<NodeProgress>,
) -> Result<(), CliError> {
    info!("{} is starting", help::VERSION);
    let warnings = config.warnings().into_iter().chain(pattern_warnings::of(&config));
    let _shown_in_status = Vec::from_iter(warnings.map(|warning| Cause::of_setting(|| warn!("{warning}"))));
    let disk: Arc<dyn Disk> = Arc::new(match launch {
        Launch::Dev => SystemDisk::without_syncs(),
        _ => SystemDisk::new(),
    });
    let has_console_by_default = matches!(launch, Launch::WithoutFile);
    // The console's port is bound first, so that a start that fails here has formatted nothing.
    let console = NodeConsole::open(&config, has_console_by_default)?;
    let registry = NodeRegistry::open(&config)?;
    let fetcher = config
        .is_broker()
        .then(|| SchemaFetcher::open(&config, registry.as_ref()));
    let fetcher = fetcher.transpose()?;
    if matches!(launch, Launch::Image(_)) {
        let_group_write();
    }
    // Strimzi rolls and rebalances the cluster itself, and does not expect replicas to move meanwhile.
    let may_heal = config.is_broker() && !matches!(launch, Launch::Strimzi);
    // This formats the log directories of a new node, if that is allowed.
    first_start::prepare_log_dirs(&disk, &config, launch)?;
    // Measuring requests costs time, and only the console's graphs need it.
    let measures_requests = console.is_some();
    // The console, the schema registry, the fetcher of schemas and the healer run beside the node. Each gives
    // a callback that gets a view of the node once that serves.
    let mut observers = Vec::new();
    if let Some(console) = console {
        let own_registry = registry.as_ref().map(NodeRegistry::for_console);
        observers.push(console.start(own_registry)?);
    }
    if may_heal {
        observers.push(self_healing::start()?);
    }
    observers.extend(fetcher.map(SchemaFetcher::start).transpose()?);
    if let Some(registry) = registry {
        // The registry replaces the empty client id with its own.
        let connector = Connector::new("", OWN_CLIENT_CONNECT_TIMEOUT);
        observers.push(registry.start(
            own_connector(&config, &config.inter_broker_listener_name, connector)?,
            kavka_http::program_connections_max(descriptors::raise_soft_limit()),
        )?);
    }
    kavka_server::run(config, disk, reread, observers, measures_requests, progress).map_err(CliError::new)
}

/// A container may get another user id at its next start, and keep only its group. A umask that somebody has
/// chosen stays.
fn let_group_write() {
    let before = umask(Mode::RWXO);
    if before != Mode::WGRP | Mode::WOTH {
        umask(before);
    }
}

pub(super) fn parse_arguments(arguments: &[OsString]) -> Result<StartArguments, CliError> {
    let flags = basic_command::parse(Command::new("kavka").args(flags()), arguments)
        .map_err(|cause| CliError(format!("{cause}\n`kavka --help` lists the commands.")))?;
    Ok(StartArguments {
        file: flags.last_path("file"),
        overrides: overrides(&flags)?,
    })
}

pub(super) fn flags() -> [Arg; 2] {
    let file = basic_command::file_argument("The node's server.properties.");
    [file, override_flag()]
}

pub(super) fn override_flag() -> Arg {
    value("override", "KEY=VALUE", "Overrides a property of the node.")
}

pub(super) fn overrides(flags: &Flags) -> Result<Vec<(String, String)>, CliError> {
    let pair = |text: &String| match text.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.to_owned())),
        None => refuse!("--override {text}: expected key=value"),
    };
    flags.texts("override").iter().map(pair).collect()
}

#[cfg(test)]
mod start_test {
    use super::*;

    fn parse(arguments: &[&str]) -> Result<StartArguments, CliError> {
        parse_arguments(&arguments.iter().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn file_and_overrides_parsed_in_any_order() {
        let parsed = parse(&["--override", "a=b=c", "x.properties", "--override=d="]).unwrap();
        assert_eq!(parsed.file, Some(PathBuf::from("x.properties")));
        let expected = [("a", "b=c"), ("d", "")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(parsed.overrides, expected);
        assert_eq!(parse(&[]).unwrap(), StartArguments::default());
    }

    #[test]
    fn what_is_not_understood_refused() {
        for arguments in [
            vec!["a", "b"],
            vec!["--override"],
            vec!["--override", "x"],
            vec!["--daemon"],
        ] {
            assert!(parse(&arguments).is_err(), "{arguments:?}");
        }
    }
}
