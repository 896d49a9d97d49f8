//! The flags of `server-start` and `run-class`. With `-daemon`, they run the program again in the background,
//! with its output in a file.

use std::env;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Arg;

use super::invocation::{Daemon, NODE_CLASS};
use super::{CliError, start};
use kavka_io::print_error;
use kavka_shell::Manner;
use kavka_shell::flags::{switch, value};

const NODE_DAEMON_NAME: &str = "kafkaServer";

/// A command that starts a node, a tool or another program, and hands the rest of its line to that.
pub(super) struct Launcher {
    pub(super) name: &'static str,
    pub(super) summary: &'static str,
    pub(super) flags: fn(clap::Command) -> clap::Command,
}

pub(super) const SERVER_START: Launcher = Launcher {
    name: "server-start",
    summary: "runs a node, with -daemon in the background",
    flags: |command| {
        let command = command.args(launcher_flags()).args(start::flags());
        command.after_help("As kafka-server-start.sh, it needs the FILE.")
    },
};

pub(super) const RUN_CLASS: Launcher = Launcher {
    name: "run-class",
    summary: "runs the tool that has this main class in Apache Kafka",
    flags: |command| {
        let class = Arg::new("class").value_name("CLASS").required(true);
        command.args(launcher_flags()).args([
            class.help("For example kafka.tools.GetOffsetShell, or kafka.Kafka for a node."),
            Arg::new("flags")
                .value_name("FLAG")
                .num_args(0..)
                .help("The flags of that class."),
        ])
    },
};

fn launcher_flags() -> [Arg; 3] {
    [
        switch(
            "daemon",
            "Runs it in the background, with its log in $LOG_DIR/NAME.out.",
        ),
        value(
            "name",
            "NAME",
            "The name of that log. The default is logs/kafkaServer.out.",
        ),
        switch("loggc", "Has no effect."),
    ]
    .map(|flag| flag.help_heading("Flags that come first, with one dash or two"))
}

/// Drops the flags of `kafka-run-class.sh` itself. With `-daemon`, it also returns the daemon's name.
pub(super) fn without_launcher_flags(arguments: Vec<OsString>) -> (Option<OsString>, Vec<OsString>) {
    let (mut is_daemon, mut name) = (false, None);
    let mut words = arguments.into_iter().peekable();
    let is_launcher_flag = |word: &OsString| {
        matches!(
            word.to_str(),
            Some("-daemon" | "--daemon" | "-name" | "--name" | "-loggc" | "--loggc")
        )
    };
    while let Some(flag) = words.next_if(is_launcher_flag) {
        match flag.to_str() {
            Some("-daemon" | "--daemon") => is_daemon = true,
            Some("-name" | "--name") => name = words.next(),
            _ => {}
        }
    }
    let name = name.unwrap_or_else(|| NODE_DAEMON_NAME.into());
    (is_daemon.then_some(name), words.collect())
}

/// Starts the daemon, and does not wait for it. `daemon.manner` is `Stock` if `program`, the path by which
/// kavka was called, has the name of a script of Kafka.
pub(super) fn run(program: &Path, daemon: Daemon) -> Result<(), CliError> {
    let mut command = Command::new(env::current_exe()?);
    // The child is called as `run-class`, which takes the class as its first argument.
    match daemon.manner {
        Manner::Stock => command.arg0("kafka-run-class.sh"),
        Manner::Kavka => command.arg0(program).arg("run-class"),
    };
    // Kafka's script succeeds even with an invalid configuration. So only under kavka's own name is that
    // checked before the node goes into the background.
    if daemon.manner == Manner::Kavka && daemon.class == NODE_CLASS {
        start::check(&daemon.arguments)?;
    }
    let mut name = daemon.name;
    name.push(".out");
    let path = log_folder(program).join(name);
    let log = create_log(&path).map_err(|error| {
        CliError::new(format!(
            "Cannot write {}: {error}. Set LOG_DIR to use another directory.",
            path.display()
        ))
    })?;
    let child = command
        .arg(&daemon.class)
        .args(daemon.arguments)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        // The signals of the terminal must not reach it.
        .process_group(0)
        .spawn()?;
    if daemon.manner == Manner::Kavka {
        print_error(&format!("Process {} logs to {}", child.id(), path.display()));
    }
    Ok(())
}

/// Without LOG_DIR, Kafka's script uses `logs` beside its `bin`. kavka does the same if `program` is a link
/// in what looks like Kafka's `bin`. Otherwise, as for a link in `/usr/bin`, `logs` is in the working
/// directory.
fn log_folder(program: &Path) -> PathBuf {
    if let Some(folder) = env::var_os("LOG_DIR").filter(|folder| !folder.is_empty()) {
        return folder.into();
    }
    let folder_of_link = match program.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        Some(folder) => Some(folder.to_owned()),
        None => env::split_paths(&env::var_os("PATH").unwrap_or_default())
            .find(|folder| folder.join(program).exists()),
    };
    let home = folder_of_link.and_then(|folder| folder.join("..").canonicalize().ok());
    let is_kafkas = |home: &Path| ["logs", "config"].iter().any(|name| home.join(name).is_dir());
    match home {
        Some(home) if is_kafkas(&home) => home.join("logs"),
        _ => PathBuf::from("logs"),
    }
}

/// Scripts wait for a line in this file, so it begins empty. The node has no other log, so the file of the
/// previous run is kept as `NAME.out.1`.
fn create_log(path: &Path) -> std::io::Result<File> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    if fs::symlink_metadata(path).is_ok_and(|found| found.is_file()) {
        fs::rename(path, path.with_extension("out.1"))?;
    }
    File::options().create(true).append(true).open(path)
}
