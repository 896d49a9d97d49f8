//! The command line. `help.rs` lists the commands, and [`run`] names the file that serves each.
//!
//! A command prints its result to stdout. If it fails, it prints one line to stderr and exits with 1.

/// Ends the command with a message for the user.
macro_rules! refuse {
    ($($message:tt)*) => {
        return Err($crate::cli::CliError(format!($($message)*)))
    };
}

mod check;
mod command_config;
mod docker;
mod dump_log;
mod dump_log_decoders;
mod dump_log_indexes;
mod first_start;
mod formatter;
mod health;
mod help;
mod log_output;
mod logging;
mod misplaced_data;
mod node_config;
mod record_json;
mod scram;
mod start;
mod storage;
mod tools;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

/// The line that tells the user why a command failed. Every error converts into it.
#[derive(Debug)]
struct CliError(String);

impl<E: std::error::Error> From<E> for CliError {
    fn from(error: E) -> Self {
        Self::new(error)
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
    let Some(tool) = tools::linked_as(program) else {
        return run(arguments);
    };
    crate::security::sasl::gssapi::restart_with_java_krb5_conf();
    tool.run(tools::Manner::Stock, arguments.collect())
}

/// Runs the command named by `arguments` (without the program's name).
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    crate::security::sasl::gssapi::restart_with_java_krb5_conf();
    let arguments: Vec<OsString> = arguments.collect();
    let command = arguments.first().and_then(|first| first.to_str());
    let command = command.unwrap_or_default();
    let rest: Vec<OsString> = arguments.iter().skip(1).cloned().collect();
    if let Some(tool) = tools::named(command) {
        return tool.run(tools::Manner::Kavka, rest);
    }
    let wants_help = arguments.iter().any(|flag| flag == "--help" || flag == "-h");
    let result = match command {
        "help" => print(&help::text(
            rest.first().and_then(|name| name.to_str()).unwrap_or_default(),
        )),
        _ if wants_help => print(&help::text(command)),
        "--version" | "-V" => print(&format!("{}\n", help::VERSION)),
        "format" | "info" | "random-uuid" | "version-mapping" | "feature-dependencies" => {
            storage::run(command, rest, &mut std::io::stdout().lock())
        }
        "check" => check::run(rest),
        "health" => health::run(rest),
        "dump-log" => dump_log::run(rest),
        "docker-run" => docker::run(environment(), rest),
        _ => start::run(arguments),
    };
    let exit_code = ExitCode::from(u8::from(result.is_err()));
    log_output::finish(result.err().map(|error| error.0));
    exit_code
}

/// The environment variables. Invalid UTF-8 in them is replaced, as Java does.
fn environment() -> impl Iterator<Item = (String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (text(name), text(value)))
}

/// Unlike `eprintln!`, this does not panic when stderr is closed.
fn print_error(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Random bits from the operating system, for ids that must be unique.
fn random() -> u128 {
    let mut bytes = [0; 16];
    match rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty()) {
        Ok(16) => u128::from_ne_bytes(bytes),
        // Only kernels older than Rust's own minimum lack the call.
        Ok(_) | Err(_) => fastrand::u128(..),
    }
}

fn print(text: &str) -> Result<(), CliError> {
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

/// The value of the flag that `parser` has just returned.
fn flag_value(parser: &mut lexopt::Parser) -> Result<String, CliError> {
    Ok(parser.value()?.to_string_lossy().into_owned())
}
