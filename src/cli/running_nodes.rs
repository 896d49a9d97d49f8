//! Finds the nodes among this machine's processes, for `server-stop` and `health --local`.
//!
//! It must never take a tool for a node, or return a node of another user or container.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::process::Pid;

use super::invocation::{Invocation, Process};
use super::{CliError, docker, node_config, start};
use crate::config::properties;
use crate::stable_sort::CollectByInsert;

pub(super) struct RunningNode {
    pub(super) pid: Pid,
    /// They are read from its file as that is now.
    pub(super) properties: Result<BTreeMap<String, String>, CliError>,
    pub(super) environment: BTreeMap<String, String>,
}

pub(super) fn find() -> io::Result<Vec<RunningNode>> {
    let own_executable = std::env::current_exe()?;
    let processes = fs::read_dir("/proc")?.flatten();
    Ok(processes
        .filter_map(|it| node_at(&it.path(), &own_executable))
        .collect())
}

/// `folder` is an entry of `/proc`, and `own` is this program's file.
fn node_at(folder: &Path, own_executable: &Path) -> Option<RunningNode> {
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
    if !is_ours || (executable != own_executable && !executable.ends_with("kavka")) {
        return None;
    }
    let mut words = strings_in(&folder.join("cmdline"))?.into_iter();
    let process = Process {
        program: &PathBuf::from(words.next()?),
        executable,
        working_directory: &folder.join("cwd"),
    };
    let variables = strings_in(&folder.join("environ")).unwrap_or_default();
    let variable = |text: &OsString| {
        let text = text.to_string_lossy();
        let (name, value) = text.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    };
    let environment: BTreeMap<String, String> = variables.iter().filter_map(variable).collect_by_insert();
    let properties = match process.invocation(words.collect()) {
        Invocation::Node(arguments) => node_properties(process.working_directory, arguments),
        // The command line of a node whose properties file was removed since parses like a mistyped command.
        // Its thread shows that it is a node.
        Invocation::Refusal(_) if has_log_thread(folder) => Err(CliError::new("its file is gone")),
        Invocation::Basic(command, arguments) if command.name == docker::COMMAND.name => {
            docker::described_properties(environment.clone(), &arguments, process.working_directory)
        }
        _ => return None,
    };
    Some(RunningNode {
        pid,
        properties,
        environment,
    })
}

/// Only a node has the thread of `telemetry/log_output.rs`.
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
    let arguments = start::parse_arguments(&arguments)?;
    let Some(file) = arguments.file else {
        return Ok(node_config::without_file(&arguments.overrides));
    };
    let mut properties = properties::read(&folder.join(file))?;
    properties.extend(arguments.overrides);
    Ok(properties)
}
