//! The table of all commands.

use clap::Command;

use super::basic_command::BasicCommand;
use super::{check, daemon, dev, docker, dump_log, node_scripts, schema_registry, setup, storage, strimzi};
use kavka_shell::{Manner, Tool};
use kavka_tools::{
    activity, cluster, configs, consume, groups, partitions, produce, records, schemas, security, topics,
};

pub(super) enum Entry {
    /// It is `kavka dev`, or stands in for `kafka-server-start.sh` or `kafka-run-class.sh`. Its arguments
    /// choose what runs, so `invocation.rs` carries it out.
    Launcher(&'static daemon::Launcher),
    /// It runs a node or looks at one on this machine, and gets neither a client nor a runtime.
    Basic(&'static BasicCommand),
    /// One of Kafka's stock tools, or one of kavka's in their manner. Its `classes` are the Java classes that
    /// it stands in for.
    Tool(&'static Tool),
}

static LAUNCHERS: [daemon::Launcher; 3] = [daemon::SERVER_START, daemon::RUN_CLASS, dev::LAUNCHER];

static BASIC_COMMANDS: [BasicCommand; 11] = [
    schema_registry::COMMAND,
    docker::COMMAND,
    strimzi::COMMAND,
    super::health::COMMAND,
    check::COMMAND,
    storage::FORMAT,
    storage::INFO,
    storage::RANDOM_UUID,
    storage::VERSION_MAPPING,
    storage::FEATURE_DEPENDENCIES,
    dump_log::COMMAND,
];

// With `const`, the compiler would put a copy of all tools beside each function that reads the list.
static TOOLS_BY_FOLDER: &[&[Tool]] = &[
    groups::TOOLS,
    produce::TOOLS,
    cluster::TOOLS,
    kavka_health::TOOLS,
    activity::TOOLS,
    topics::TOOLS,
    consume::TOOLS,
    configs::TOOLS,
    node_scripts::TOOLS,
    setup::TOOLS,
    super::init::TOOLS,
    partitions::TOOLS,
    records::TOOLS,
    schemas::TOOLS,
    security::TOOLS,
    kavka_apply::TOOLS,
    kavka_balance::TOOLS,
    kavka_mirror::TOOLS,
    kavka_backup::TOOLS,
    kavka_console::TOOLS,
];

impl Entry {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Launcher(launcher) => launcher.name,
            Self::Basic(basic) => basic.name,
            Self::Tool(tool) => tool.name,
        }
    }

    pub(super) fn summary(&self) -> &'static str {
        match self {
            Self::Launcher(launcher) => launcher.summary,
            Self::Basic(basic) => basic.summary,
            Self::Tool(tool) => tool.summary,
        }
    }

    /// The flags from which the parser, the help and the completion are made.
    pub(super) fn command(&self) -> Command {
        match self {
            Self::Launcher(launcher) => {
                (launcher.flags)(Manner::Kavka.titled(launcher.name, launcher.summary))
            }
            Self::Basic(basic) => basic.command(),
            Self::Tool(tool) => tool.command(Manner::Kavka),
        }
    }
}

/// Each NAME for which `kavka NAME` works.
pub(super) fn all() -> impl Iterator<Item = Entry> {
    // `kavka dump-log` is a basic command. The tool of that name serves `kafka-dump-log.sh`.
    let tools = tools().filter(|tool| BASIC_COMMANDS.iter().all(|basic| basic.name != tool.name));
    let launchers = LAUNCHERS.iter().map(Entry::Launcher);
    let basic_commands = BASIC_COMMANDS.iter().map(Entry::Basic);
    tools.map(Entry::Tool).chain(launchers).chain(basic_commands)
}

pub(super) fn named(name: &str) -> Option<Entry> {
    all().find(|entry| entry.name() == name)
}

fn tools() -> impl Iterator<Item = &'static Tool> {
    TOOLS_BY_FOLDER.iter().copied().flatten()
}

pub(super) fn tool_named(name: &str) -> Option<&'static Tool> {
    tools().find(|tool| tool.name == name)
}

pub(super) fn tool_with_class(class: &str) -> Option<&'static Tool> {
    tools().find(|tool| tool.classes.contains(&class))
}

/// Each NAME for which `kafka-NAME.sh` and `kafka-NAME` work.
pub(super) fn script_names() -> impl Iterator<Item = &'static str> {
    let with_class = tools()
        .filter(|tool| !tool.classes.is_empty())
        .map(|tool| tool.name);
    // These scripts are the two launchers, and a tool that stands in for no Java class.
    with_class.chain(["server-start", "server-stop", "run-class"])
}
