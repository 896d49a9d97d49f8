//! `kavka console-consumer`: prints the records of topics.

use clap::Command;

use super::client;
use super::console::{self, Console};
use crate::records::flags::{query_flags, time_of};
use kavka_cluster_client::Properties;
use kavka_cluster_client::consumer::{Consumer, ConsumerSettings, OffsetReset, Plan, Start, Subscription};
use kavka_concepts::TopicPartition;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::profiles::{GROUP_ID, GROUP_INSTANCE_ID};
use kavka_shell::{Call, Syntax, Tool, ToolResult, misuse};

pub(super) const TOOL: Tool = Tool {
    name: "console-consumer",
    classes: &[
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "kafka.tools.ConsoleConsumer",
    ],
    summary: "prints the records of topics",
    syntax: Syntax::Jopt,
    old_spellings: &[
        ("consumer-property", "command-property"),
        ("consumer.config", "command-config"),
        ("property", "formatter-property"),
        ("whitelist", "include"),
    ],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let own = [
        value(
            "group",
            "GROUP",
            "Shares the partitions with this group, and commits what was printed.",
        ),
        value(
            "partition",
            "INDEX",
            "Reads only this partition of the topic, without a group.",
        ),
        value(
            "offset",
            "OFFSET",
            "Where --partition begins: a number, earliest or latest (the default).",
        ),
        switch(
            "from-beginning",
            "Begins at the first record where the group has no committed offset, not at the end.",
        ),
        value(
            "tail",
            "COUNT",
            "Begins with the last COUNT records of each partition.",
        ),
        switch(
            "exit-at-end",
            "Ends where the partitions ended when the tool began.",
        ),
        value(
            "isolation-level",
            "LEVEL",
            "read_committed hides open and aborted transactions. The default is read_uncommitted.",
        ),
        switch(
            "skip-message-on-error",
            "Continues after a record that cannot be formatted.",
        ),
    ];
    command
        .args(client::subscription_flags())
        .args(own)
        .args(console::flags())
        .args(query_flags())
        .args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let mut plan = plan(call)?;
    let tail: Option<usize> = call.flags.number("tail")?;
    let since_ms = time_of(call, "since")?;
    let properties = properties(call)?;
    let console = Console::new(call, &properties, call.flags.has("skip-message-on-error"))?;
    let mut settings = ConsumerSettings::new(&properties)?;
    // `console-producer --input json` must not turn an aborted record into a committed one.
    if call.out.is_json() {
        settings.mark_doubts();
    }
    let cluster = client::cluster(call, &properties)?;
    // These flags need the present ends of the logs. `--timeout-ms` limits each search for offsets:
    // `console.prepare` gives up after that time, and `tail_starts` gets the time as `console.patience()`.
    if tail.is_some() || since_ms.is_some() || call.flags.has("exit-at-end") {
        let ends = console
            .prepare(cluster.log_ends(&plan.subscription, &settings))
            .await?;
        let starts = match (tail, since_ms) {
            (Some(count), _) => {
                cluster
                    .tail_starts(&ends, count, &settings, console.patience())
                    .await?
            }
            (_, Some(time_ms)) => {
                console
                    .prepare(cluster.time_starts(&ends, time_ms, &settings))
                    .await?
            }
            _ => Default::default(),
        };
        for (partition, offset) in starts {
            plan.starts.insert(partition, Start::Offset(offset));
        }
        plan.ends = call.flags.has("exit-at-end").then_some(ends);
    }
    console
        .run(&cluster, &Consumer::new(cluster.clone(), settings, plan))
        .await
}

/// What to read, and with `--partition` also from where.
fn plan(call: &Call) -> ToolResult<Plan> {
    let flags = &call.flags;
    let subscription = client::subscription(call)?;
    flags.exclude("tail", &["from-beginning", "offset", "since"])?;
    flags.exclude("since", &["offset"])?;
    let (topic, index) = match (&subscription, flags.number::<i32>("partition")?) {
        (_, None) if flags.has("offset") => misuse!("The partition is required when offset is specified."),
        (_, None) => return Ok(Plan::new(subscription)),
        (_, Some(index @ ..0)) => misuse!("There is no partition {index}: they are counted from 0."),
        (Subscription::Topic(topic), Some(index)) => (topic.as_str(), index),
        (_, Some(_)) => misuse!("The topic is required when partition is specified."),
    };
    let start = match (flags.text("offset")?, flags.has("from-beginning")) {
        (Some(_), true) => misuse!("Options from-beginning and offset cannot be specified together."),
        (Some(offset), false) => start_at(offset)?,
        (None, true) => Start::Reset(OffsetReset::Earliest),
        (None, false) => Start::Reset(OffsetReset::Latest),
    };
    let partition = TopicPartition::new(topic, index);
    let mut plan = Plan::new(Subscription::Partitions([partition.clone()].into()));
    plan.starts.insert(partition, start);
    Ok(plan)
}

fn start_at(offset: &str) -> ToolResult<Start> {
    match (offset.to_ascii_lowercase().as_str(), offset.parse()) {
        ("earliest", _) => Ok(Start::Reset(OffsetReset::Earliest)),
        ("latest", _) => Ok(Start::Reset(OffsetReset::Latest)),
        (_, Ok(offset @ 0..)) => Ok(Start::Offset(offset)),
        _ => misuse!(
            "The provided offset value '{offset}' is incorrect. Give earliest, latest, or a number from 0 on."
        ),
    }
}

fn properties(call: &Call) -> ToolResult<Properties> {
    let (flags, mut properties) = (
        &call.flags,
        call.client_properties_using(&[GROUP_ID, GROUP_INSTANCE_ID])?,
    );
    if let Some(group) = console::group_id(call, &properties)? {
        if let Some(flag) = ["partition", "tail", "since"]
            .into_iter()
            .find(|flag| flags.has(flag))
        {
            misuse!("Options group and {flag} cannot be specified together.");
        }
        properties.set("group.id", group);
    }
    match (properties.text("auto.offset.reset"), flags.has("from-beginning")) {
        (Some(reset), true) if reset != "earliest" => {
            misuse!("Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}'.")
        }
        (_, true) => properties.set("auto.offset.reset", "earliest"),
        // Retention may delete the records at the start offset before they are read. The later ones are
        // still wanted, so the consumer must not jump to the end.
        (None | Some("latest"), false) if flags.has("tail") || flags.has("since") => {
            properties.set("auto.offset.reset", "earliest")
        }
        (_, false) => {}
    }
    if let Some(level) = flags.text("isolation-level")? {
        properties.set("isolation.level", level);
    }
    properties.set_if_absent("client.id", "console-consumer");
    Ok(properties)
}
