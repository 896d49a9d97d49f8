//! `delete-records` deletes the records of partitions up to an offset.

use std::collections::BTreeMap;

use clap::Command;
use serde_json::json;

use super::json_file::{JsonFile, duplicates};
use crate::activity::deletion;
use kavka_cluster_client::ClusterError;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::file;
use kavka_shell::java_style::joined;
use kavka_shell::{Call, Syntax, Tool, ToolResult, fail, say};

pub(super) const TOOL: Tool = Tool {
    name: "delete-records",
    classes: &[
        "org.apache.kafka.tools.DeleteRecordsCommand",
        "kafka.admin.DeleteRecordsCommand",
    ],
    summary: "deletes the records of partitions up to an offset",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

/// Explains POLICY_VIOLATION, because the response of DeleteRecords has no room for a message.
pub const WHY_RECORDS_STAY: &str = "The topic's cleanup.policy lacks delete, or the topic is protected. To lift a \
    protection, take the topic out of kavka.protected.topics, in the cluster's default configs and in the \
    nodes' files.";

fn flags(command: Command) -> Command {
    let help = concat!(
        "The first offset to keep, or -1 to keep nothing, as in ",
        r#"{"partitions": [{"topic": "a", "partition": 0, "offset": 5}]}."#
    );
    command.args(broker_flags()).arg(file("offset-json-file", help))
}

async fn run(call: &Call) -> ToolResult {
    let json_file = JsonFile::read(call.flags.required("offset-json-file")?, &call.out)?;
    let offsets = offsets(&json_file)?;
    let cluster = call.cluster()?;
    let mut topics = Vec::from_iter(offsets.keys().map(|it| &*it.topic));
    topics.dedup();
    // The brokers need not be asked for the registry's topic: it is compacted, so they refuse to shorten it.
    deletion::warn_of_internal_topics(call, &topics, &[]);
    // If the whole request fails, as after a failed login, Kafka's tool prints that error for each partition.
    let results = match cluster.delete_records(&offsets).await {
        Ok(results) => results,
        Err(error @ ClusterError::Invalid(_)) => return Err(error.into()),
        Err(error) => offsets
            .into_keys()
            .map(|partition| (partition, Err(error.clone())))
            .collect(),
    };
    say!(
        call,
        "Executing records delete operation\nRecords delete operation completed:"
    );
    for (partition, result) in &results {
        match result {
            Ok(offset) => say!(call, "partition: {partition}\tlow_watermark: {offset}"),
            Err(error) => call
                .out
                .problem(&format!("partition: {partition}\terror: {}", error.java_text())),
        }
    }
    if results.values().any(|it| {
        it.as_ref()
            .is_err_and(|error| error.code() == ErrorCode::PolicyViolation)
    }) {
        call.out.note(WHY_RECORDS_STAY);
    }
    if call.out.is_json() {
        let entries = results.iter().map(|(it, result)| {
            json!({
                "topic": &*it.topic,
                "partition": it.partition,
                "low_watermark": result.as_ref().ok(),
                "error": result.as_ref().err().map(ToString::to_string),
            })
        });
        call.out.json(&json!({"partitions": entries.collect::<Vec<_>>()}));
    }
    Ok(())
}

fn offsets(file: &JsonFile) -> ToolResult<BTreeMap<TopicPartition, i64>> {
    let list = file.root_of_version_1()?.field("partitions")?;
    let offsets = list.each(|entry| Ok((entry.partition()?, entry.field("offset")?.number()?)))?;
    let repeated = duplicates(offsets.iter().map(|(partition, _)| partition));
    if !repeated.is_empty() {
        fail!(
            "Offset json file contains duplicate topic partitions: {}",
            joined(repeated, ",")
        );
    }
    Ok(offsets.into_iter().collect())
}
