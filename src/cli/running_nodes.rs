//! Finds the nodes among this machine's processes, for `server-stop` and `health --local`.
//!
//! The search must never take a tool for a node, or return a node of another user or container.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use rustix::process::Pid;

use super::invocation::{Invocation, Process};
use super::{CliError, docker, node_config, start, strimzi};
use kavka_config::properties;
use kavka_io::platform::{self, OtherProcess};

/// The names under which a node may have been started, for systems that do not tell which file it runs.
const NODE_PROGRAMS: [&str; 4] = [
    "kafka-server-start.sh",
    "kafka-server-start",
    "kafka-run-class.sh",
    "kafka-run-class",
];
/// This stands for an unknown working directory. No relative path exists in it.
const NOWHERE: &str = "/dev/null";

pub(super) struct RunningNode {
    pub(super) pid: Pid,
    /// These are read from the node's file now, so they may differ from those that the node started with.
    pub(super) properties: Result<BTreeMap<String, String>, CliError>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) working_directory: Option<PathBuf>,
}

pub(super) fn find() -> io::Result<Vec<RunningNode>> {
    let own_executable = std::env::current_exe()?;
    let is_kavka = |program: &Path| {
        let has_script_name =
            !platform::is_linux() && NODE_PROGRAMS.iter().any(|name| program.ends_with(name));
        program == own_executable || program.ends_with("kavka") || has_script_name
    };
    let processes = platform::other_processes(&is_kavka)?;
    Ok(processes.into_iter().filter_map(as_node).collect())
}

fn as_node(other: OtherProcess) -> Option<RunningNode> {
    let mut words = other.command_line.into_iter();
    let process = Process {
        program: &PathBuf::from(words.next()?),
        executable: &other.executable.unwrap_or_default(),
        working_directory: other.working_directory.as_deref().unwrap_or(Path::new(NOWHERE)),
    };
    let variable = |text: &OsString| {
        let text = text.to_string_lossy();
        let (name, value) = text.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    };
    let environment: BTreeMap<String, String> = other.variables.iter().filter_map(variable).collect();
    // Only a node has the thread of `telemetry/log_output.rs`.
    let has_log_thread = other.thread_names.iter().any(|name| name == "kavka-stdout");
    let properties = match process.invocation(words.collect()) {
        Invocation::Node(arguments) => node_properties(process.working_directory, arguments),
        // If a node's properties file was removed after the start, its command line parses like a mistyped
        // command. The log thread shows that the process is a node all the same.
        Invocation::Refusal(_) if has_log_thread => Err(CliError::new("its file is gone")),
        Invocation::Basic(command, arguments) if command.name == docker::COMMAND.name => {
            docker::described_properties(environment.clone(), &arguments, process.working_directory)
        }
        Invocation::Basic(command, arguments) if command.name == strimzi::COMMAND.name => {
            strimzi::properties_of(&arguments, process.working_directory)
        }
        _ => return None,
    };
    Some(RunningNode {
        pid: other.pid,
        properties,
        environment,
        working_directory: other.working_directory,
    })
}

fn node_properties(folder: &Path, arguments: Vec<OsString>) -> Result<BTreeMap<String, String>, CliError> {
    let arguments = start::parse_arguments(&arguments)?;
    let Some(file) = arguments.file else {
        return Ok(node_config::without_file(&arguments.overrides));
    };
    let path = folder.join(file);
    if path.starts_with(NOWHERE) {
        return Err(CliError::new(
            "its file has a relative path, and this system does not tell its working directory",
        ));
    }
    let mut properties = properties::read(&path)?;
    properties.extend(arguments.overrides);
    Ok(properties)
}
