//! Describes a tool, runs it, and turns its result into an exit code.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Command;
use clap::error::ErrorKind;
use futures_util::future::LocalBoxFuture;

use super::flags::{switch, value};
use super::java_style::joined;
use super::{Flags, Output, Syntax, syntax};
use kavka_cluster_client::ClusterError;
use kavka_config::{ConfigError, hide_password};

/// What the stock tools print for `--version`.
pub const KAFKA_VERSION: &str = "4.4.0";

/// Kafka's tools of these names print their help to stdout, but exit with 1.
const FAILING_AFTER_HELP: [&str; 3] = ["cluster", "producer-perf-test", "transactions"];
/// Kafka's tool of this name takes an empty command line for a wish for help.
const HELPING_WITHOUT_FLAGS: &str = "producer-perf-test";

pub struct Tool {
    /// As in `kavka NAME` and `kafka-NAME.sh`.
    pub name: &'static str,
    /// The main classes of Kafka's tool, today's first. kavka's own tools have none.
    pub classes: &'static [&'static str],
    /// One line, as in "creates, lists, describes, changes and deletes topics".
    pub summary: &'static str,
    pub syntax: Syntax,
    /// Pairs of an old spelling and today's. The tool sees only today's.
    pub old_spellings: &'static [(&'static str, &'static str)],
    /// True if the tool takes `--output json`.
    pub has_json: bool,
    /// Adds the tool's flags and subcommands.
    pub flags: fn(Command) -> Command,
    pub main: for<'a> fn(&'a Call) -> LocalBoxFuture<'a, ToolResult>,
}

/// How a tool was called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manner {
    /// As `kavka topics`.
    Kavka,
    /// As `kafka-topics.sh`, probably by a script that was written for Apache Kafka.
    Stock,
}

impl Manner {
    fn title(self, name: &str) -> String {
        match self {
            Self::Kavka => format!("kavka {name}"),
            Self::Stock => format!("kafka-{name}.sh"),
        }
    }

    pub fn titled(self, name: &'static str, summary: &str) -> Command {
        Command::new(name)
            .bin_name(self.title(name))
            .about(format!("{} {summary}.", self.title(name)))
            .max_term_width(110)
    }
}

/// One run of a tool.
pub struct Call {
    pub flags: Flags,
    pub out: Output,
    pub manner: Manner,
}

pub type ToolResult<T = ()> = Result<T, ToolError>;

/// Each error but `Exit` is printed to stderr, and gives the exit code 1.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The tool has already said what went wrong.
    #[error("the tool exits with {0}")]
    Exit(u8),
}

impl Tool {
    pub fn run(&self, manner: Manner, arguments: Vec<OsString>) -> ExitCode {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                Output::new(manner).note(&error.to_string());
                return ExitCode::FAILURE;
            }
        };
        let code = runtime.block_on(self.run_on_this_runtime(manner, arguments));
        // A look-up of a name or a read of stdin may still block a thread, so the threads are not waited for.
        runtime.shutdown_background();
        ExitCode::from(code)
    }

    /// Returns the exit code.
    pub async fn run_on_this_runtime(&self, manner: Manner, arguments: Vec<OsString>) -> u8 {
        let words = arguments.iter().map(|word| word.to_string_lossy().into_owned());
        let mut out = Output::new(manner);
        if manner == Manner::Kavka && self.classes.is_empty() {
            out.escape_all_hidden();
        }
        let is_kavka_without_flags = manner == Manner::Kavka && arguments.is_empty();
        let result = match self.parse(manner, words.collect(), &out) {
            Ok(flags) => {
                let is_json = |format: &String| format == "json";
                out.set_json(self.has_json && flags.texts("output").last().is_some_and(is_json));
                let call = Call { flags, out, manner };
                let result = (self.main)(&call).await;
                out = call.out;
                result
            }
            Err(error) => Err(error),
        };
        let code = match result {
            Ok(()) => 0,
            Err(ToolError::Exit(code)) => code,
            Err(ToolError::Usage(_)) if is_kavka_without_flags => {
                out.note(self.help(manner).trim_end());
                1
            }
            Err(ToolError::Usage(message)) => {
                out.note(&format!(
                    "{message}\n`{} --help` lists the flags.",
                    manner.title(self.name)
                ));
                1
            }
            Err(error) => {
                out.note(&error.to_string());
                1
            }
        };
        out.finish(code)
    }

    pub fn command(&self, manner: Manner) -> Command {
        let mut command = manner.titled(self.name, self.summary).no_binary_name(true);
        if self.has_json {
            let output = value(
                "output",
                "FORMAT",
                "With json, stdout is JSON and any failure gives a nonzero exit code.",
            );
            command = command.arg(output.value_parser(["text", "json"]).global(true));
        }
        command = (self.flags)(command);
        let has_version = command.get_arguments().any(|flag| flag.get_id() == "version");
        if self.syntax == Syntax::Jopt && !has_version {
            command = command.arg(switch(
                "version",
                "Prints the version of Apache Kafka that this tool follows.",
            ));
        }
        self.syntax.configure(command)
    }

    pub(crate) fn help(&self, manner: Manner) -> String {
        self.command(manner).render_help().to_string()
    }

    /// Also answers `--help` and `--version`, and then returns `ToolError::Exit`.
    fn parse(&self, manner: Manner, words: Vec<String>, out: &Output) -> ToolResult<Flags> {
        let command = self.command(manner);
        let is_kavka_without_flags = manner == Manner::Kavka && words.is_empty();
        if manner == Manner::Stock && words.is_empty() && self.name == HELPING_WITHOUT_FLAGS {
            out.print(&self.help(manner));
            return Err(ToolError::Exit(0));
        }
        let normalized = syntax::normalize(self.syntax, &command, self.old_spellings, words)?;
        let words = normalized.words.into_iter().map(OsString::from).collect();
        let flags = match Flags::parse(command, self.syntax, words) {
            Ok(flags) => flags,
            // `misuse!` returns `ToolError::Usage`, for which `run` prints the help in this case.
            Err(error) if is_kavka_without_flags => misuse!("{error}"),
            Err(error) => return Err(self.print_help_or_mistake(manner, &error, out)),
        };
        // These are printed only for a command line that is accepted. If it has an unknown flag, they would
        // call that flag's value a stray word.
        for stray in &normalized.strays {
            match normalized.asks_for_change {
                true => out.object(stray)?,
                false => out.warn(stray),
            }
        }
        for warning in &normalized.warnings {
            out.note(warning);
        }
        // In kavka's own tools `--version` can mean something else, such as the version of a schema.
        if self.syntax != Syntax::Plain && flags.has_if_declared("version") {
            out.line(KAFKA_VERSION);
            return Err(ToolError::Exit(0));
        }
        Ok(flags)
    }

    /// clap returns the help as an error too. The result is the tool's exit.
    fn print_help_or_mistake(&self, manner: Manner, error: &clap::Error, out: &Output) -> ToolError {
        // Kafka's tools that use jopt-simple treat even a wish for help as a mistake.
        let helps_on_stdout = manner == Manner::Kavka || self.syntax != Syntax::Jopt;
        if error.kind() == ErrorKind::DisplayHelp && helps_on_stdout {
            out.print(&error.to_string());
            let fails = manner == Manner::Stock && FAILING_AFTER_HELP.contains(&self.name);
            return ToolError::Exit(fails.into());
        }
        out.note(&joined(
            error.to_string().trim_end().lines().map(hide_password),
            "\n",
        ));
        ToolError::Exit(1)
    }
}
