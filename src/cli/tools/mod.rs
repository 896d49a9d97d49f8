//! The tools that talk to a cluster: Apache Kafka's stock tools, and kavka's own for what Kafka lacks.
//!
//! `shell/` is what all of them share: the command line, the client's settings, output and exit codes. Each
//! other folder holds the tools for one subject, and lists them in its `TOOLS`.
//!
//! A stock tool prints to stdout what Apache Kafka 4.4's prints, and exits with its code, because scripts
//! read both. `compat-tests/stock-tools` compares them.

/// Prints a line to a tool's stdout.
macro_rules! say {
    ($call:expr) => {
        $call.out.line("")
    };
    ($call:expr, $($text:tt)*) => {
        $call.out.line(&format!($($text)*))
    };
}

/// Ends the tool with a line on stderr and the exit code 1.
macro_rules! fail {
    ($($message:tt)*) => {
        return Err($crate::cli::tools::shell::ToolError::Failed(format!($($message)*)))
    };
}

/// Like `fail!`, for a wrong command line.
macro_rules! misuse {
    ($($message:tt)*) => {
        return Err($crate::cli::tools::shell::ToolError::Usage(format!($($message)*)))
    };
}

mod balance;
pub(super) mod cluster;
mod configs;
mod console;
mod consume;
mod groups;
mod health;
mod node;
mod partitions;
mod produce;
pub(super) mod record_json;
mod security;
mod setup;
pub(super) mod shell;
mod topics;

pub(super) use console::NodeConsole;
pub(super) use shell::{KAFKA_VERSION, Manner, Tool};

const FOLDERS: &[&[Tool]] = &[
    // One line for each folder.
    groups::TOOLS,
    produce::TOOLS,
    cluster::TOOLS,
    health::TOOLS,
    topics::TOOLS,
    consume::TOOLS,
    configs::TOOLS,
    node::TOOLS,
    setup::TOOLS,
    partitions::TOOLS,
    security::TOOLS,
    balance::TOOLS,
    console::TOOLS,
];

fn all() -> impl Iterator<Item = &'static Tool> {
    FOLDERS.iter().copied().flatten()
}

pub(super) fn named(name: &str) -> Option<&'static Tool> {
    all().find(|tool| tool.name == name)
}

pub(super) fn with_class(class: &str) -> Option<&'static Tool> {
    all().find(|tool| tool.classes.contains(&class))
}

pub(super) fn summaries() -> impl Iterator<Item = (&'static str, &'static str)> {
    all().map(|tool| (tool.name, tool.summary))
}

/// Each NAME for which `kafka-NAME.sh` and `kafka-NAME` work.
pub(super) fn script_names() -> impl Iterator<Item = &'static str> {
    let with_class = all()
        .filter(|tool| !tool.classes.is_empty())
        .map(|tool| tool.name);
    with_class.chain(["server-start", "server-stop", "run-class"])
}
