//! `get-offsets` prints an offset of each partition.

use clap::Command;
use serde_json::json;

use super::partition_filter::PartitionFilter;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Flags, Syntax, Tool, ToolResult, fail, misuse, time};

pub(super) const TOOL: Tool = Tool {
    name: "get-offsets",
    classes: &[
        "org.apache.kafka.tools.GetOffsetShell",
        "kafka.tools.GetOffsetShell",
    ],
    summary: "prints the offsets of partitions at their start, their end or a time",
    syntax: Syntax::Jopt,
    old_spellings: &[("broker-list", "bootstrap-server")],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

/// ListOffsets answers with this offset if no record matches the time.
const NO_OFFSET: i64 = -1;

/// The words for the numbers that ListOffsets takes in place of a timestamp.
const NAMED_TIMES: [(&str, i64); 6] = [
    ("latest", LATEST),
    ("earliest", EARLIEST),
    ("max-timestamp", -3),
    ("earliest-local", -4),
    ("latest-tiered", -5),
    ("earliest-pending-upload", -6),
];

fn flags(command: Command) -> Command {
    command.args(broker_flags()).args([
        value(
            "topic",
            "PATTERN",
            "A name or a regular expression. Default: all topics.",
        ),
        value("partitions", "INDEX,...", "Only these partitions of each topic."),
        value(
            "topic-partitions",
            "RULE,...",
            "In place of the two flags above: PATTERN, PATTERN:INDEX or PATTERN:FIRST-END. A range excludes \
             its end. The pattern and each bound may be left out.",
        ),
        value(
            "time",
            "TIME",
            "A time such as 2026-01-31T08:00:00Z, milliseconds since 1970, or latest (-1, the default), \
             earliest (-2), max-timestamp (-3), earliest-local (-4), latest-tiered (-5) or \
             earliest-pending-upload (-6).",
        ),
        switch("exclude-internal-topics", "Leaves out Kafka's own topics."),
    ])
}

async fn run(call: &Call) -> ToolResult {
    let filter = filter(&call.flags)?;
    let timestamp = timestamp(call, call.flags.text("time")?.unwrap_or("latest"))?;
    let cluster = super::cluster_as(call, "GetOffsetShell")?;
    let metadata = cluster.metadata(None).await?;
    let partitions = selected(&metadata, &filter, call.flags.has("exclude-internal-topics"));
    if partitions.is_empty() {
        fail!("Error occurred: Could not match any topic-partitions with the specified filters");
    }
    let results = cluster.list_offsets(partitions, timestamp, IsolationLevel::ReadUncommitted);
    let mut offsets = Vec::new();
    for (partition, result) in results.await? {
        match result {
            Ok(offset) => offsets.push((partition, (offset != NO_OFFSET).then_some(offset))),
            Err(error) => call.out.problem_on_stderr(&format!(
                "Skip getting offsets for topic-partition {partition} due to error: {}",
                error.java_text()
            )),
        }
    }
    if call.out.is_json() {
        let entries = offsets
            .iter()
            .map(|(it, offset)| json!({"topic": &*it.topic, "partition": it.partition, "offset": offset}));
        call.out.json(&json!({"offsets": entries.collect::<Vec<_>>()}));
        return Ok(());
    }
    // Kafka's tool sorts by text, which puts partition 10 before partition 2.
    offsets.sort_by_cached_key(|(partition, _)| partition.to_string());
    // A partition without a matching offset gets no line.
    let line = |(it, offset): (TopicPartition, Option<i64>)| {
        Some(format!("{}:{}:{}\n", it.topic, it.partition, offset?))
    };
    call.out
        .print(&offsets.into_iter().filter_map(line).collect::<String>());
    Ok(())
}

fn filter(flags: &Flags) -> ToolResult<PartitionFilter> {
    match flags.text("topic-partitions")? {
        Some(_) if flags.has("topic") || flags.has("partitions") => {
            misuse!("--topic-partitions cannot be used with --topic or --partitions")
        }
        Some(rules) => PartitionFilter::of_rules(rules),
        None => PartitionFilter::of_topics(flags.text("topic")?, flags.text("partitions")?),
    }
}

/// Reads `--time`. As in Kafka's tool, each positive number counts milliseconds. One that looks more like
/// seconds or a date gets a warning.
fn timestamp(call: &Call, text: &str) -> ToolResult<i64> {
    let number = text.parse::<i64>().ok();
    if number.is_some_and(|number| number > 0 && !time::LIKELY_MILLISECONDS.contains(&number)) {
        call.out.warn(&format!(
            "--time {text} is taken for milliseconds since 1970. {}",
            time::ADVICE
        ));
    }
    let named = NAMED_TIMES
        .iter()
        .find(|(name, _)| *name == text)
        .map(|(_, number)| *number);
    match number.or(named).or_else(|| time::parse_ms(text)) {
        Some(timestamp) => Ok(timestamp),
        None => misuse!(
            "Malformed time argument {text}. {} It may also be one of {}.",
            time::ADVICE,
            NAMED_TIMES.map(|(name, _)| name).join(", ")
        ),
    }
}

fn selected(metadata: &Metadata, filter: &PartitionFilter, excludes_internal: bool) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for (name, topic) in metadata.known_topics() {
        if !(topic.is_internal && excludes_internal) {
            let is_selected = filter.for_topic(name);
            let indexes = topic.partitions.iter().map(|partition| partition.index);
            partitions.extend(
                indexes
                    .filter(|index| is_selected(*index))
                    .map(|index| TopicPartition::new(name, index)),
            );
        }
    }
    partitions
}
