//! `leader-election` makes the controller elect the preferred leaders of partitions, or unclean ones.

use std::collections::HashMap;

use clap::Command;
use serde_json::json;

use super::json_file::{JsonFile, Place, duplicates};
use kavka_cluster_client::admin::reassignments::ElectionType;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::{DEFAULT_CAPACITY, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::REMOTE_LOG_METADATA_TOPIC;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::java_style::{joined, list, partition_hash, sort_by_partition_hash};
use kavka_shell::{Call, Syntax, Tool, ToolResult, fail, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "leader-election",
    classes: &[
        "org.apache.kafka.tools.LeaderElectionCommand",
        "kafka.admin.LeaderElectionCommand",
    ],
    summary: "elects the preferred leaders of partitions, or unclean ones",
    syntax: Syntax::Jopt,
    old_spellings: &[("admin.config", "command-config")],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

type Election = (TopicPartition, ClusterResult<()>);

fn flags(command: Command) -> Command {
    command.args(broker_flags()).args([
        value(
            "election-type",
            "preferred|unclean",
            "With preferred, the first replica leads again. With unclean, a partition without a leader gets \
             one that may lack records.",
        ),
        switch("all-topic-partitions", "Elects wherever that is needed."),
        value("topic", "NAME", "Elects in one partition of this topic."),
        value("partition", "INDEX", "The partition for --topic."),
        file(
            "path-to-json-file",
            r#"Elects in the partitions of a file such as {"partitions": [{"topic": "a", "partition": 0}]}."#,
        ),
    ])
}

async fn run(call: &Call) -> ToolResult {
    let type_name = call.flags.required("election-type")?.to_ascii_uppercase();
    let election_type = match type_name.as_str() {
        "PREFERRED" => ElectionType::Preferred,
        "UNCLEAN" => ElectionType::Unclean,
        _ => misuse!("--election-type must be preferred or unclean."),
    };
    let partitions = partitions(call)?;
    let mut properties = call.client_properties()?;
    properties.set_if_absent("request.timeout.ms", 15_000);
    let timeout = properties.milliseconds("default.api.timeout.ms", 30_000)?;
    let cluster = call.cluster_with(&properties)?;
    let cluster = cluster.with_timeouts(timeout, cluster.settings().request_timeout);
    if election_type == ElectionType::Unclean
        && may_include_remote_metadata(&cluster, partitions.as_deref()).await
    {
        call.out.warn(&format!(
            "{REMOTE_LOG_METADATA_TOPIC} says which segments are in tiered storage. If an unclean election \
             gives it a leader that lacks records, other topics, the tiered ones, lose records too: those of \
             the segments that are then forgotten. If a replica that was in sync comes back first, none is lost."
        ));
    }
    let results = cluster
        .elect_leaders_in_order(election_type, partitions.as_deref())
        .await;
    match results.as_ref().map_err(|error| error.code()) {
        Err(ErrorCode::RequestTimedOut) => say!(call, "Timeout waiting for election results"),
        Err(ErrorCode::ClusterAuthorizationFailed) => say!(call, "Not authorized to perform leader election"),
        _ => {}
    }
    let elections = results?;
    if elections.iter().any(|(_, result)| result.is_ok()) {
        // Wait until all nodes know the new leaders, so that the next command sees them.
        cluster.settle().await;
    }
    print_text(call, &type_name, elections.iter().collect(), partitions);
    if call.out.is_json() {
        print_json(call, &elections);
    }
    match elections.iter().filter_map(|(_, result)| failure(result)).count() {
        0 => Ok(()),
        failures => fail!("{failures} replica(s) could not be elected"),
    }
}

/// Without a list of `partitions`, an unclean election includes all that have no leader.
async fn may_include_remote_metadata(cluster: &Cluster, partitions: Option<&[TopicPartition]>) -> bool {
    if let Some(partitions) = partitions {
        return partitions
            .iter()
            .any(|partition| *partition.topic == *REMOTE_LOG_METADATA_TOPIC);
    }
    let Ok(metadata) = cluster.metadata(Some(&[REMOTE_LOG_METADATA_TOPIC])).await else {
        return true;
    };
    match metadata.topic(REMOTE_LOG_METADATA_TOPIC) {
        Ok(topic) => topic
            .partitions
            .iter()
            .any(|partition| partition.leader.is_none()),
        // The election also covers a topic that the user may not describe.
        Err(error) => error.code() != ErrorCode::UnknownTopicOrPartition,
    }
}

/// An election that was not needed has not failed.
fn failure(result: &ClusterResult<()>) -> Option<&ClusterError> {
    let error = result.as_ref().err();
    error.filter(|error| error.code() != ErrorCode::ElectionNotNeeded)
}

/// `None` stands for all partitions.
fn partitions(call: &Call) -> ToolResult<Option<Vec<TopicPartition>>> {
    let flags = &call.flags;
    flags.exactly_one(&["topic", "all-topic-partitions", "path-to-json-file"])?;
    match (flags.text("topic")?, flags.number("partition")?) {
        (Some(topic), Some(index)) => return Ok(Some(vec![TopicPartition::new(topic, index)])),
        (Some(_), None) => misuse!("Missing required option(s): partition"),
        (None, Some(_)) => misuse!("Option partition is only allowed if topic is used"),
        (None, None) => {}
    }
    let Some(path) = flags.text("path-to-json-file")? else {
        return Ok(None);
    };
    let file = JsonFile::read(path, &call.out)?;
    let partitions = file.root().field("partitions")?.each(Place::partition)?;
    let repeated = duplicates(&partitions);
    if !repeated.is_empty() {
        fail!(
            "Replica election data contains duplicate partitions: {}",
            list(repeated)
        );
    }
    Ok(Some(partitions))
}

/// Puts the elections into the order in which Kafka's tool requests them. That tool keeps the partitions in a
/// `HashSet`, and its request groups them by topic: if the set has a-1, b-0, a-0, it asks for a-1, a-0, b-0.
/// The later sorts by hash keep this order among partitions of the same bucket, so it shows in the output.
fn sort_as_java_requests(elections: &mut [&Election], mut partitions: Vec<TopicPartition>) {
    // This is the capacity of a `HashSet` that is made from a list.
    let capacity = (partitions.len() * 4 / 3 + 1).max(DEFAULT_CAPACITY);
    sort_by_hash(&mut partitions, capacity, partition_hash);
    let (mut first_of_topic, mut positions) = (HashMap::new(), HashMap::new());
    for (position, partition) in partitions.iter().enumerate() {
        let first = *first_of_topic.entry(&partition.topic).or_insert(position);
        positions.insert(partition, (first, position));
    }
    elections.sort_by_cached_key(|(partition, _)| positions.get(partition).copied());
}

fn print_text(
    call: &Call,
    type_name: &str,
    mut elections: Vec<&Election>,
    requested: Option<Vec<TopicPartition>>,
) {
    if let Some(requested) = requested {
        sort_as_java_requests(&mut elections, requested);
    }
    // Kafka's tool gets the results in one hash map, and copies them into three others. To print in the same
    // order, this sorts by hash once for all results, and again for each of the three lists.
    sort_by_partition_hash(&mut elections, |(partition, _)| partition);
    let (mut elected, mut not_needed, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for (partition, result) in elections {
        match failure(result) {
            Some(error) => failed.push((partition, error)),
            None if result.is_ok() => elected.push(partition),
            None => not_needed.push(partition),
        }
    }
    let names = |mut partitions: Vec<&TopicPartition>| {
        sort_by_partition_hash(&mut partitions, |partition| partition);
        joined(partitions, ", ")
    };
    if !elected.is_empty() {
        let names = names(elected);
        say!(
            call,
            "Successfully completed leader election ({type_name}) for partitions {names}"
        );
    }
    if !not_needed.is_empty() {
        let names = names(not_needed);
        say!(call, "Valid replica already elected for partitions {names}");
    }
    sort_by_partition_hash(&mut failed, |(partition, _)| partition);
    for (partition, error) in failed {
        let cause = error.java_text();
        say!(
            call,
            "Error completing leader election ({type_name}) for partition: {partition}: {cause}"
        );
    }
}

fn print_json(call: &Call, elections: &[Election]) {
    let mut elections = Vec::from_iter(elections);
    elections.sort_by(|(one, _), (other, _)| one.cmp(other));
    let entries = elections.into_iter().map(|(partition, result)| {
        json!({
            "topic": &*partition.topic,
            "partition": partition.partition,
            "elected": result.is_ok(),
            "error": failure(result).map(ToString::to_string),
        })
    });
    call.out.json(&json!({"partitions": entries.collect::<Vec<_>>()}));
}
