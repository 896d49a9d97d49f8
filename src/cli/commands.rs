//! The table of all commands.

use super::{node_scripts, setup};
use crate::tools::shell::Tool;
use crate::tools::{cluster, configs, consume, groups, health, partitions, produce, security, topics};
use crate::{balance, console};

const FOLDERS: &[&[Tool]] = &[
    // One line for each folder.
    groups::TOOLS,
    produce::TOOLS,
    cluster::TOOLS,
    health::TOOLS,
    topics::TOOLS,
    consume::TOOLS,
    configs::TOOLS,
    node_scripts::TOOLS,
    setup::TOOLS,
    partitions::TOOLS,
    security::TOOLS,
    balance::TOOLS,
    console::TOOLS,
];

pub(super) fn all() -> impl Iterator<Item = &'static Tool> {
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
