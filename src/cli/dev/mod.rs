//! `kavka dev` runs a local cluster and a schema registry, for laptops and the tests of applications.
//!
//! Each node is a process, so that it can really be killed. The registry runs in the process of the command
//! itself, so that its one URL works whichever node is down. The *cleaner* is a further process, which
//! removes the folder even if the command is killed.
//!
//! ```text
//! nodes          starts, stops and kills the nodes' processes, and says when they serve
//! orders         prints the addresses, and carries out the lines of stdin
//! user_command   runs the command after `--` in place of that
//! ```

mod cleaner;
mod nodes;
mod orders;
mod user_command;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::time::Duration;

use clap::{Arg, Command};
use rustix::process::{Resource, getrlimit};

use super::daemon::Launcher;
use super::{CliError, basic_command, start};
use kavka_config::properties;
use kavka_io::platform;
use kavka_io::signals::{StopSignal, StopSignals};
use kavka_registry::alone::LoneRegistry;
use kavka_registry::client::RegistryClient;
use kavka_server::local_cluster::Layout;
use kavka_shell::Flags;
use kavka_shell::flags::value;
use kavka_shell::profiles::DEV_PROFILE_VARIABLE;
use nodes::Nodes;

/// How often the command looks whether its parent and its nodes still run.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
const REGISTRY_KEYS: &str = "kavka.schema.registry.";

pub(super) const LAUNCHER: Launcher = Launcher {
    name: "dev",
    summary: "runs a temporary cluster with a schema registry, for tests",
    flags,
};

fn flags(command: Command) -> Command {
    let user_command = Arg::new("command").value_name("COMMAND").num_args(1..).last(true);
    let command = command.args([
        value(
            "nodes",
            "COUNT",
            "The number of nodes, from 1 (the default) to 9.",
        ),
        start::override_flag().help("Sets a property of every node."),
        user_command.help("Runs while the cluster does, and gives the exit code."),
    ]);
    command.after_help(
        "The nodes use free ports of 127.0.0.1, and sync nothing. Their data is removed at the end.\n\n\
         Without a COMMAND, it prints one line of JSON with the addresses when the cluster is ready. It then takes \
         the lines `kill ID`, `stop ID` and `start ID` from stdin, and answers each with one line. It ends with a \
         signal, or when its parent process does.\n\n\
         A COMMAND gets the addresses in KAFKA_BOOTSTRAP_SERVERS and SCHEMA_REGISTRY_URL, and kavka's \
         tools find them through KAVKA_DEV_PROFILE.",
    )
}

/// Returns the exit code.
pub(super) fn run(words: &[OsString]) -> Result<u8, CliError> {
    if let [flag, file] = words
        && flag == nodes::NODE_FLAG
    {
        return nodes::run_in_this_process(Path::new(file)).map(|()| 0);
    }
    run_cluster(words).map_err(|CliError(cause)| CliError(format!("kavka dev: {cause}")))
}

fn run_cluster(words: &[OsString]) -> Result<u8, CliError> {
    let parent = parent_id();
    if platform::is_adopted() {
        refuse!("it ends with the process that starts it, and that has ended already");
    }
    let flags = basic_command::parse(flags(Command::new(LAUNCHER.name)), words);
    let advice = "`kavka dev --help` lists the flags, and a command follows `--`.";
    let flags = flags.map_err(|cause| CliError(format!("{cause}\n{advice}")))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(async {
        let signals = StopSignals::listen_in_tool()?;
        supervise(&flags, Ending { signals, parent }).await
    });
    runtime.shutdown_background();
    outcome
}

async fn supervise(flags: &Flags, mut ending: Ending) -> Result<u8, CliError> {
    let settings: BTreeMap<String, String> = start::overrides(flags)?.into_iter().collect();
    if let Some(key) = settings.keys().find(|key| key.starts_with(REGISTRY_KEYS)) {
        refuse!(
            "{key} cannot be set, because the registry runs in no node. Use the /config of its REST API."
        );
    }
    let mut nodes = Nodes::new(Layout::create(flags.number("nodes")?.unwrap_or(1), &settings)?)?;
    tokio::select! {
        started = nodes.start_all() => started?,
        signal = ending.next() => return Ok(signal.exit_code()),
    }
    let registry = open_registry(nodes.layout())?;
    let registry_url = registry.url();
    let profile = nodes.layout().folder().join("client.properties");
    let addresses = [
        ("bootstrap.servers", nodes.layout().bootstrap_servers()),
        ("schema.registry.url", registry_url.clone()),
    ];
    write_properties(
        &profile,
        &addresses.map(|(key, value)| (key.to_owned(), value)).into(),
    )?;
    let work = async {
        // The registry answers this once it has created its topic.
        let client = RegistryClient::remote(&registry_url, &BTreeMap::new(), None)?;
        tokio::select! {
            subjects = client.subjects() => drop(subjects?),
            signal = ending.next() => return Ok(signal.exit_code()),
        }
        match flags.words("command").split_first() {
            Some((program, arguments)) => {
                let mut command = std::process::Command::new(program);
                command
                    .args(arguments)
                    .env("KAFKA_BOOTSTRAP_SERVERS", nodes.layout().bootstrap_servers())
                    .env("SCHEMA_REGISTRY_URL", &registry_url)
                    // Otherwise kavka's tools would go to the user's usual cluster, which may be a real one.
                    .env(DEV_PROFILE_VARIABLE, &profile);
                user_command::run(command, &mut nodes, &mut ending).await
            }
            None => tokio::select! {
                Err(error) = orders::serve(&mut nodes, &registry_url, &profile) => Err(error),
                _ = ending.next() => Ok(0),
            },
        }
    };
    // The limit of open files is not raised, because the user's command would inherit that.
    let connections_max = kavka_http::program_connections_max(getrlimit(Resource::Nofile).current);
    tokio::select! {
        Err(error) = registry.serve(connections_max, Box::pin(std::future::pending())) => Err(error.into()),
        outcome = work => outcome,
    }
}

/// It uses the listener between the nodes, so that it works however that of the clients is secured.
fn open_registry(layout: &Layout) -> Result<LoneRegistry, CliError> {
    let brokers = Vec::from_iter(layout.nodes.iter().map(|node| node.ports.internal.to_string()));
    let settings = [
        ("listeners", "127.0.0.1:0".to_owned()),
        ("kafkastore.bootstrap.servers", brokers.join(",")),
    ];
    let settings = settings.map(|(key, value)| (key.to_owned(), value)).into();
    Ok(LoneRegistry::open(&settings, "127.0.0.1")?)
}

fn write_properties(path: &Path, properties: &BTreeMap<String, String>) -> Result<(), CliError> {
    let lines = properties
        .iter()
        .map(|(key, value)| properties::format_line(key, value) + "\n");
    std::fs::write(path, String::from_iter(lines)).map_err(|error| CliError::in_file(path, error))
}

/// What tells the command to end.
struct Ending {
    signals: StopSignals,
    /// The id of the process that has started this one.
    parent: u32,
}

impl Ending {
    /// The end of the parent counts as SIGTERM. Linux can send a signal for it, but does so already when the
    /// thread that has started this process ends, and the threads of test runners come and go.
    async fn next(&mut self) -> StopSignal {
        let orphaned = async {
            while parent_id() == self.parent {
                tokio::time::sleep(WATCH_INTERVAL).await;
            }
            self.parent = parent_id();
        };
        tokio::select! {
            signal = self.signals.next() => signal,
            () = orphaned => StopSignal::Terminate,
        }
    }
}
