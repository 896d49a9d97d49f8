//! The flags that the tools for consumer, share and streams groups have in common, and their rules. Pure.

use clap::Command;

use super::session::Kind;
use super::{lag_seconds, target};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{optional_value, switch, value};
use kavka_shell::{Flags, ToolResult, misuse};

pub(super) const ACTIONS: [&str; 5] = ["list", "describe", "delete", "reset-offsets", "delete-offsets"];
const VIEWS: [&str; 4] = ["members", "offsets", "state", "topology"];

pub(super) fn common_flags(command: Command, kind: Kind) -> Command {
    let (topic, all_topics) = kind.topic_flags();
    let command = command.args([
        switch("list", "Lists the groups."),
        switch("describe", "Shows the offsets, members or state of groups."),
        switch("delete", "Deletes groups that have no members."),
        switch(
            "reset-offsets",
            "Resets the committed offsets of groups that have no members.",
        ),
        switch(
            "delete-offsets",
            "Deletes one group's committed offsets of topics.",
        ),
        value("group", "GROUP", "A group. It may be repeated."),
        switch("all-groups", "All groups, in place of --group."),
        value(
            topic,
            "TOPIC[:0,1]",
            "A topic, or some of its partitions. It may be repeated.",
        ),
        switch(all_topics, "Each topic for which the group has offsets."),
        switch(
            "offsets",
            "Describes committed offsets and consumer lag. This is the default.",
        ),
        switch(
            lag_seconds::FLAG,
            "Adds the age of the first unread record to the offsets. It needs Read on the topic.",
        ),
        switch("members", "Describes the members."),
        optional_value(
            "state",
            "STATE,...",
            "Describes the state. With --list, shows it and filters by it.",
        ),
        switch("verbose", "Describes with more columns."),
        switch(
            "dry-run",
            "Shows the new offsets of a reset, and changes nothing.",
        ),
        switch("execute", "Carries out a reset."),
        switch("export", "Prints the new offsets as CSV, for --from-file."),
        value(
            "timeout",
            "MS",
            "How long each step may take. The default is 30000.",
        ),
        switch(
            "to-current",
            "Resets to the committed offset, or to the end if there is none.",
        ),
    ]);
    let command = command.args(target::absolute_flags());
    let command = match kind {
        Kind::Share => command,
        _ => command.args(target::relative_flags()),
    };
    command.args(broker_flags())
}

/// Fails if `name` is used without any of `others`.
pub(super) fn require(flags: &Flags, name: &str, others: &[&str]) -> ToolResult {
    if flags.has(name) && !others.iter().any(|other| flags.has(other)) {
        misuse!("--{name} needs --{}.", others.join(" or --"));
    }
    Ok(())
}

/// Fails if more than one of `names` is used. Names that this tool does not declare are skipped, so that
/// several tools can share one list.
pub(super) fn at_most_one(flags: &Flags, names: &[&str]) -> ToolResult {
    let names: Vec<&str> = names
        .iter()
        .copied()
        .filter(|name| flags.declares(name))
        .collect();
    names.iter().try_for_each(|name| flags.exclude(name, &names))
}

pub(super) fn check(flags: &Flags, kind: Kind) -> ToolResult {
    let (topic, all_topics) = kind.topic_flags();
    for name in ["members", "offsets", "topology", "verbose", lag_seconds::FLAG] {
        if flags.declares(name) {
            require(flags, name, &["describe"])?;
        }
    }
    require(flags, "state", &["describe", "list"])?;
    at_most_one(flags, &VIEWS)?;
    at_most_one(flags, &[lag_seconds::FLAG, "members", "state", "topology"])?;
    if flags.has("describe") && !flags.texts("state").is_empty() {
        misuse!("With --describe, --state takes no value.");
    }
    for action in ["describe", "delete", "reset-offsets"] {
        require(flags, action, &["group", "all-groups"])?;
    }
    flags.exclude("group", &["all-groups", "list"])?;
    flags.exclude(topic, &["list", "describe", "delete"])?;
    // The tool for consumer groups is more lenient. If a reset has neither `--dry-run` nor `--execute`, that
    // tool only warns, and changes nothing.
    if kind != Kind::Consumer {
        flags.exclude(all_topics, &["delete"])?;
        require(flags, "reset-offsets", &["dry-run", "execute"])?;
    }
    // Kafka's tools for consumer and share groups ignore `--dry-run` here and really delete. This refuses.
    if flags.has("dry-run") && (flags.has("delete") || flags.has("delete-offsets")) {
        misuse!("Only --reset-offsets has a dry run. Nothing was deleted.");
    }
    require(flags, "delete-offsets", &["group"])?;
    match kind {
        Kind::Streams => require(flags, "delete-offsets", &[topic, all_topics])?,
        _ => require(flags, "delete-offsets", &[topic])?,
    }
    if flags.has("reset-offsets") {
        flags.exclude("dry-run", &["execute"])?;
        at_most_one(flags, &target::FLAGS)?;
    }
    Ok(())
}

/// Names the flags that Kafka's tools accept and then pass over.
pub(super) fn ignored_flags(flags: &Flags) -> Vec<String> {
    let is_reset = flags.has("reset-offsets");
    let mut warnings = Vec::new();
    let reset_flags = target::FLAGS.into_iter().chain(["export"]);
    for flag in reset_flags.filter(|flag| flags.has_if_declared(flag)) {
        if !is_reset {
            warnings.push(format!("--{flag} is ignored without --reset-offsets."));
        } else if target::ABSOLUTE_FLAGS.contains(&flag) && flags.texts(flag).len() > 1 {
            warnings.push(format!("Only the first --{flag} is used."));
        }
    }
    warnings
}
