//! The flags of `topics`, and which of them go together.

use clap::{Arg, Command};

use super::change;
use super::show::{self, FILTERS};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Syntax, Tool, ToolResult, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "topics",
    classes: &["org.apache.kafka.tools.TopicCommand", "kafka.admin.TopicCommand"],
    summary: "creates, lists, describes, grows and deletes topics",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const ACTIONS: &[&str] = &["list", "describe", "create", "alter", "delete"];

/// The flags that only some actions take.
const ACTIONS_OF_FLAGS: &[(&str, &[&str])] = &[
    ("config", &["create"]),
    ("partitions", &["create", "alter"]),
    ("replication-factor", &["create"]),
    ("replica-assignment", &["create", "alter"]),
    ("under-replicated-partitions", &["describe"]),
    ("under-min-isr-partitions", &["describe"]),
    ("at-min-isr-partitions", &["describe"]),
    ("unavailable-partitions", &["describe"]),
    ("topics-with-overrides", &["describe"]),
    ("if-exists", &["alter", "delete", "describe"]),
    ("if-not-exists", &["create"]),
    ("exclude-internal", &["list", "describe"]),
];

fn filter_flags() -> [Arg; 6] {
    [
        switch(
            "under-replicated-partitions",
            "Only partitions with a replica that is not in sync.",
        ),
        switch(
            "under-min-isr-partitions",
            "Only partitions with fewer than min.insync.replicas in sync.",
        ),
        switch(
            "at-min-isr-partitions",
            "Only partitions with exactly min.insync.replicas in sync.",
        ),
        switch(
            "unavailable-partitions",
            "Only partitions without a running leader.",
        ),
        switch(
            "topics-with-overrides",
            "Only topics with a config that is not Kafka's default.",
        ),
        value(
            "partition-size-limit-per-response",
            "COUNT",
            "Asks for this many partitions at a time. The default is 2000.",
        ),
    ]
}

fn flags(command: Command) -> Command {
    let actions = [
        switch("list", "Prints the names of topics."),
        switch("describe", "Prints topics with their configs and partitions."),
        switch("create", "Creates a topic."),
        switch("alter", "Adds partitions. The tool `configs` changes configs."),
        switch("delete", "Deletes topics."),
    ];
    let choice = [
        value(
            "topic",
            "PATTERN",
            "A name, or except for --create a regular expression. For --alter and --delete, a legal name \
             means only that topic.",
        ),
        value("topic-id", "ID", "Describes the topic with this id."),
        switch("exclude-internal", "Leaves out Kafka's own topics."),
        switch("if-exists", "It is no failure if no topic matches."),
        switch("if-not-exists", "It is no failure if the topic to create exists."),
    ];
    let shape = [
        value(
            "partitions",
            "COUNT",
            "The number of partitions. Adding partitions changes which partition a key is sent to.",
        ),
        value(
            "replication-factor",
            "COUNT",
            "The replicas of each partition. Both counts default to the cluster's.",
        ),
        value(
            "replica-assignment",
            "1:2,2:3,...",
            "The brokers of each partition, from partition 0 on.",
        ),
        value(
            "config",
            "KEY=VALUE",
            "A config of the new topic. It may be repeated.",
        ),
        value("delete-config", "KEY", "Has no effect.").hide(true),
    ];
    command
        .args(actions.map(|flag| flag.help_heading("Actions")))
        .args(choice.map(|flag| flag.help_heading("Which topics")))
        .args(shape.map(|flag| flag.help_heading("For --create and --alter")))
        .args(filter_flags().map(|flag| flag.help_heading("For --describe")))
        .args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let action = call.flags.exactly_one(ACTIONS)?;
    let cluster = call.cluster()?;
    check_flags(call, action)?;
    let result = match action {
        "list" => show::list(call, &cluster).await,
        "describe" => show::describe(call, &cluster).await,
        "create" => change::create(call, &cluster).await,
        "alter" => change::alter(call, &cluster).await,
        _ => change::delete(call, &cluster).await,
    };
    result.map_err(|error| {
        call.out
            .last_problem("Error while executing topic command : ", &error)
    })
}

fn check_flags(call: &Call, action: &str) -> ToolResult {
    let flags = &call.flags;
    if flags.has("delete-config") {
        call.out
            .note("Warning: --delete-config has no effect here. The tool `configs` deletes configs.");
    }
    // Kafka's tool makes these two checks only with `--if-exists`, too.
    if action == "describe" && flags.has("if-exists") {
        match (flags.has("topic"), flags.has("topic-id")) {
            (false, false) => misuse!("--topic or --topic-id is required to describe a topic"),
            (true, true) => say!(
                call,
                "Only topic id will be used when both --topic and --topic-id are specified and topicId is \
                 not Uuid.ZERO_UUID"
            ),
            _ => {}
        }
    }
    if !matches!(action, "list" | "describe") && !flags.has("topic") {
        misuse!("Missing required argument \"[topic]\"");
    }
    if action == "alter" && flags.has("config") {
        misuse!("--alter only adds partitions. The tool `configs` changes the configs of a topic.");
    }
    if action == "alter" && !flags.has("partitions") {
        misuse!("Missing required argument \"[partitions]\"");
    }
    for (flag, actions) in ACTIONS_OF_FLAGS {
        if !actions.contains(&action) {
            // This fails if the flag is used, because the action is a flag too.
            flags.exclude(flag, &[action])?;
        }
    }
    if action == "create" {
        flags.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }
    flags.exclude("topics-with-overrides", &FILTERS.map(|(flag, _)| flag))
}
