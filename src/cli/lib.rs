//! The command line. `commands.rs` lists the commands, and `invocation.rs` finds the one that is meant.
//! Those that work on this machine are here. Those that ask a cluster are in `tools/`, `health/`,
//! `balance/`, `mirror/`, `backup/` and `console/`.
//!
//! A command prints its result to stdout. If it fails, it prints one line to stderr and exits with 1.

/// Ends the command with a message for the user.
macro_rules! refuse {
    ($($message:tt)*) => {
        return Err($crate::CliError(format!($($message)*)))
    };
}

mod basic_command;
mod check;
mod command_config;
mod commands;
mod daemon;
mod dev;
mod docker;
mod dump_log;
mod dump_log_decoders;
mod dump_log_indexes;
mod dump_log_options;
mod first_start;
mod founding;
mod founding_permit;
mod health;
mod help;
mod init;
mod invocation;
mod misplaced_data;
mod node_config;
mod node_scripts;
mod running_nodes;
mod schema_registry;
mod scram;
mod self_healing;
mod setup;
mod start;
mod storage;
mod strimzi;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use invocation::{Invocation, Process};
use kavka_client::Address;
use kavka_config::listeners::parse_host_port;
use kavka_shell::{Flags, ToolError};
use kavka_telemetry::log_output;

/// The line that tells the user why a command failed. Every error converts into it.
#[derive(Debug)]
struct CliError(String);

impl<E: std::error::Error> From<E> for CliError {
    fn from(error: E) -> Self {
        Self::new(error)
    }
}

impl From<CliError> for ToolError {
    fn from(error: CliError) -> Self {
        Self::Failed(error.0)
    }
}

impl CliError {
    fn new(message: impl Display) -> Self {
        Self(message.to_string())
    }

    fn in_file(path: &Path, error: impl Display) -> Self {
        Self(format!("{}: {error}", path.display()))
    }
}

/// Like [`run`], but a `program` such as `/usr/bin/kafka-topics.sh` runs the stock tool of that name.
pub fn run_as(program: &Path, arguments: impl Iterator<Item = OsString>) -> ExitCode {
    // If the options for Java name another `krb5.conf`, this replaces the process by one that uses that file.
    kavka_security::sasl::gssapi::restart_with_java_krb5_conf();
    // A config may name Secrets of Kubernetes. `config` cannot import `security`, so it gets the reader here.
    kavka_config::secrets::set_reader(kavka_security::kubernetes::read_secret);
    let process = Process {
        program,
        executable: &std::env::current_exe().unwrap_or_default(),
        working_directory: Path::new("."),
    };
    let mut exit_code = 0;
    let result = match process.invocation(arguments.collect()) {
        Invocation::Tool(tool, manner, arguments) => return tool.run(manner, arguments),
        Invocation::Node(arguments) => start::run(&arguments),
        Invocation::Daemon(daemon) => daemon::run(program, daemon),
        Invocation::Dev(arguments) => dev::run(&arguments).map(|code| exit_code = code),
        Invocation::Basic(command, arguments) => command.run(&arguments),
        Invocation::Refusal(text) => Err(CliError::new(text.trim_end())),
        Invocation::Print(text, code) => match std::io::stdout().write_all(text.as_bytes()) {
            // A reader that has left early, such as `head`, is no failure.
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
            _ => return ExitCode::from(code),
        },
    };
    let exit_code = if result.is_ok() {
        ExitCode::from(exit_code)
    } else {
        ExitCode::FAILURE
    };
    // This writes the queued log lines, and then the error.
    log_output::finish(result.err().map(|CliError(message)| message));
    exit_code
}

/// Runs the command named by `arguments` (without the program's name).
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    run_as(Path::new("kavka"), arguments)
}

/// The environment variables. Invalid UTF-8 in them is replaced, as Java does.
fn environment() -> impl Iterator<Item = (String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (text(name), text(value)))
}

fn print(text: &str) -> Result<(), CliError> {
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

/// The addresses in all values of a flag such as `--bootstrap-server`.
fn addresses(flags: &Flags, name: &str) -> Result<Vec<Address>, CliError> {
    let address = |text: &str| match parse_host_port(text) {
        Some((host, port)) => Ok(Address::new(host, port)),
        None => refuse!("{text}: expected HOST:PORT"),
    };
    let lists = flags.texts(name).iter();
    lists.flat_map(|list| list.split(',')).map(address).collect()
}
