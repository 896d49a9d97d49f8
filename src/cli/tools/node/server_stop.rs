//! `kafka-server-stop.sh` sends a signal to nodes on this machine, and does not wait for them.
//!
//! It must never hit a tool, or a node of another user or container.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

use crate::cli::invocation::{Invocation, Process};
use crate::cli::tools::shell::flags::value;
use crate::cli::tools::shell::{Call, Manner, Syntax, Tool, ToolError, ToolResult};
use crate::cli::{CliError, docker, start};
use crate::config::kafka_config::development_properties;
use crate::config::properties;
use crate::config::value::split_list;

pub(super) const TOOL: Tool = Tool {
    name: "server-stop",
    classes: &[],
    summary: "stops your nodes on this machine with SIGTERM, or with the signal in $SIGNAL",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: false,
    flags: |command| {
        command.args([
            value("node-id", "ID", "Stops only this node."),
            value(
                "process-role",
                "ROLES",
                "Stops only nodes with exactly these process.roles.",
            ),
        ])
    },
    main: |call| Box::pin(async { run(call) }),
};

const SIGNALS: [(&str, Signal); 9] = [
    ("TERM", Signal::TERM),
    ("KILL", Signal::KILL),
    ("INT", Signal::INT),
    ("HUP", Signal::HUP),
    ("QUIT", Signal::QUIT),
    ("STOP", Signal::STOP),
    ("CONT", Signal::CONT),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
];

struct RunningNode {
    pid: Pid,
    /// They are read from its file as that is now.
    properties: Result<BTreeMap<String, String>, CliError>,
}

fn run(call: &Call) -> ToolResult {
    let signal = signal()?;
    let (node_id, roles) = (call.flags.text("node-id")?, call.flags.text("process-role")?);
    if node_id.is_some() && roles.is_some() {
        say!(
            call,
            "When both node-id and process-role are provided, the value for node-id will take precedence"
        );
    }
    let own = std::env::current_exe()?;
    let processes = fs::read_dir("/proc")?.flatten();
    let nodes: Vec<RunningNode> = processes.filter_map(|it| node_at(&it.path(), &own)).collect();
    let mut chosen = Vec::new();
    for node in &nodes {
        match &node.properties {
            _ if node_id.is_none() && roles.is_none() => chosen.push(node.pid),
            Ok(properties) => chosen.extend(is_chosen(properties, node_id, roles).then_some(node.pid)),
            Err(error) => fail!("Cannot tell which node process {} is: {}", node.pid, error.0),
        }
    }
    // Kafka's script is silent if nodes run but none is chosen.
    if nodes.is_empty() || (chosen.is_empty() && call.manner == Manner::Kavka) {
        say!(call, "No kafka server to stop");
        return Err(ToolError::Exit(1));
    }
    for pid in chosen {
        match kill_process(pid, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => fail!("Cannot stop process {pid}: {error}"),
        }
    }
    Ok(())
}

fn signal() -> ToolResult<Signal> {
    let text = std::env::var("SIGNAL").unwrap_or_default().to_uppercase();
    let wanted = match text.trim_start_matches("SIG") {
        "" => "TERM",
        name => name,
    };
    let is_wanted =
        |(name, signal): &(&str, Signal)| *name == wanted || wanted.parse() == Ok(signal.as_raw());
    match SIGNALS.into_iter().find(is_wanted) {
        Some((_, signal)) => Ok(signal),
        None => fail!(
            "SIGNAL={text} is none of {}.",
            SIGNALS.map(|(name, _)| name).join(", ")
        ),
    }
}

fn is_chosen(properties: &BTreeMap<String, String>, node_id: Option<&str>, roles: Option<&str>) -> bool {
    let property = |key: &str| properties.get(key).map(|text| text.trim());
    let sorted = |roles: &str| {
        let mut roles = split_list(roles);
        roles.sort();
        roles
    };
    match node_id {
        Some(_) => property("node.id").or(property("broker.id")) == node_id,
        None => property("process.roles").map(sorted) == roles.map(sorted),
    }
}

/// `folder` is an entry of `/proc`, and `own` is this program's file.
fn node_at(folder: &Path, own: &Path) -> Option<RunningNode> {
    let pid = Pid::from_raw(folder.file_name()?.to_str()?.parse().ok()?)?;
    let namespace = |folder: &Path| fs::read_link(folder.join("ns/pid")).ok();
    let is_ours = fs::metadata(folder).ok()?.uid() == rustix::process::geteuid().as_raw()
        && namespace(folder) == namespace(Path::new("/proc/self"));
    // After an upgrade, the file that a node runs is gone.
    let executable = fs::read_link(folder.join("exe")).ok()?;
    let executable = executable.as_os_str().as_bytes();
    let executable = Path::new(OsStr::from_bytes(
        executable.strip_suffix(b" (deleted)").unwrap_or(executable),
    ));
    if !is_ours || (executable != own && !executable.ends_with("kavka")) {
        return None;
    }
    let mut words = strings_in(&folder.join("cmdline"))?.into_iter();
    let process = Process {
        program: &PathBuf::from(words.next()?),
        executable,
        working_directory: &folder.join("cwd"),
    };
    let properties = match process.invocation(words.collect()) {
        Invocation::Node(arguments) => node_properties(process.working_directory, arguments),
        // Its file may have been removed since, and then the line looks like a mistyped command.
        Invocation::Refusal(_) if has_log_thread(folder) => Err(CliError::new("its file is gone")),
        Invocation::Basic("docker-run", arguments) => {
            let variables = strings_in(&folder.join("environ"))?.into_iter().chain(arguments);
            let pairs = variables.filter_map(|text| {
                let (name, value) = text.to_str()?.split_once('=')?;
                Some((name.to_owned(), value.to_owned()))
            });
            docker::described_properties(pairs)
        }
        _ => return None,
    };
    Some(RunningNode { pid, properties })
}

/// Only a node has the thread of `cli/log_output.rs`.
fn has_log_thread(folder: &Path) -> bool {
    let mut threads = fs::read_dir(folder.join("task")).into_iter().flatten().flatten();
    threads.any(|thread| fs::read(thread.path().join("comm")).is_ok_and(|name| name == b"kavka-stdout\n"))
}

fn strings_in(path: &Path) -> Option<Vec<OsString>> {
    let bytes = fs::read(path).ok()?;
    let strings = bytes.strip_suffix(&[0])?.split(|byte| *byte == 0);
    Some(strings.map(|text| OsStr::from_bytes(text).to_owned()).collect())
}

fn node_properties(folder: &Path, arguments: Vec<OsString>) -> Result<BTreeMap<String, String>, CliError> {
    let arguments = start::parse_arguments(arguments)?;
    let mut properties = match arguments.file {
        Some(file) => properties::read(&folder.join(file))?,
        None => development_properties(),
    };
    properties.extend(arguments.overrides);
    Ok(properties)
}
