//! `--delete-offsets`. The coordinator refuses it for a topic that a member of the group reads.
//!
//! "Java's order" is that of the hash maps in Kafka's tool, which the sorts by hash imitate.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::failure::{Outcome, Stage, failed_at};
use super::logs::{metadata_of, partitions_of};
use super::names::Selection;
use super::session::Session;
use super::table::{Column, PARTITION, TOPIC, fixed};
use kavka_cluster_client::{ClusterError, ClusterResult, take_group};
use kavka_concepts::TopicPartition;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::{distinct, sort_by_partition_hash};
use kavka_shell::say;

/// In the results, this partition index stands for a whole topic whose partitions could not be looked up.
const WHOLE_TOPIC: i32 = -1;

type DeletionResults = Vec<(TopicPartition, ClusterResult<()>)>;

/// For consumer and streams groups.
pub(super) async fn delete_committed(session: &Session<'_>) -> Outcome {
    let group = session.only_group()?;
    let mut failed_lookups = DeletionResults::new();
    let partitions = if session.call.flags.has_if_declared("all-input-topics") && !session.has("input-topic")
    {
        input_partitions(session, group)
            .await
            .map_err(failed_at(Stage::DescribeForChange))?
    } else {
        named_partitions(session, &mut failed_lookups).await?
    };
    let mut partitions = distinct(partitions);
    // Java's order decides the order of the request, and which of several errors is named above the table.
    sort_by_partition_hash(&mut partitions, |partition| partition);
    let answer = session.cluster.delete_committed_offsets(group, &partitions).await;
    let mut first_error = answer.as_ref().err().cloned();
    // A failed lookup gets a row in the table, but does not count for `first_error`.
    let mut results = failed_lookups;
    for partition in partitions {
        let result = result_of(&answer, &partition);
        first_error = first_error.or(result.clone().err());
        results.push((partition, result));
    }
    print_results(session, group, first_error, results);
    Ok(())
}

/// The partitions that `--topic` names, or `--input-topic` for streams. A topic without numbers stands for
/// all its partitions. A topic that cannot be looked up is added to `failed_lookups` instead.
async fn named_partitions(
    session: &Session<'_>,
    failed_lookups: &mut DeletionResults,
) -> Outcome<Vec<TopicPartition>> {
    let (topic_flag, _) = session.kind.topic_flags();
    let Selection {
        mut partitions,
        topics,
    } = Selection::of(session.call.flags.texts(topic_flag))?;
    let metadata = metadata_of(&session.cluster, &topics).await;
    for topic in &topics {
        let found = match &metadata {
            Ok(metadata) => partitions_of(metadata, topic),
            Err(error) => Err(error.clone()),
        };
        match found {
            Ok(all) => partitions.extend(all),
            Err(error) => failed_lookups.push((TopicPartition::new(topic.as_str(), WHOLE_TOPIC), Err(error))),
        }
    }
    Ok(partitions)
}

fn print_results(
    session: &Session<'_>,
    group: &str,
    first_error: Option<ClusterError>,
    mut results: DeletionResults,
) {
    match first_error.map(|error| error.code()) {
        None => say!(
            session.call,
            "Request succeeded for deleting offsets from group {group}."
        ),
        Some(code) if is_about_group(code) => session.error(code.message()),
        Some(code) if is_about_topic(code) || code == ErrorCode::GroupSubscribedToTopic => {
            session.error("Encountered some partition-level error, see the follow-up details.");
        }
        Some(code) => session.error(&format!("Encountered some unknown error: {}", code.name())),
    }
    // Kafka's tool sorts by text, which puts partition 10 before partition 2.
    results.sort_by_cached_key(|(it, _)| format!("{}{}", it.topic, it.partition));
    let rows = results.into_iter().map(|(it, result)| {
        let (index, error) = (Some(it.partition).filter(|index| *index >= 0), result.err());
        json!({"topic": &*it.topic, "partition": index, "error": error.map(|error| error.java_text())})
    });
    print(session, &[TOPIC, PARTITION, status_column(15)], rows.collect());
}

/// The partitions of a streams group's input topics for which it has offsets. `readable` reports those whose
/// offset has an error, and leaves them out.
async fn input_partitions(session: &Session<'_>, group: &str) -> ClusterResult<Vec<TopicPartition>> {
    let (cluster, groups) = (&session.cluster, [group.to_owned()]);
    let described = take_group(&mut cluster.describe_streams_groups(&groups).await, group)?;
    let topics: HashSet<&str> = described.input_topics().collect();
    let offsets = take_group(&mut cluster.offsets_of_groups(&groups).await, group)?;
    let partitions = session
        .readable(group, offsets)
        .into_iter()
        .map(|(partition, _)| partition);
    Ok(partitions.filter(|it| topics.contains(&*it.topic)).collect())
}

/// For share groups, whose offsets are deleted by whole topics.
pub(super) async fn delete_start_offsets(session: &Session<'_>) -> Outcome {
    let group = session.only_group()?;
    let mut topics = distinct(session.call.flags.texts("topic").to_vec());
    // Java's order decides the order of the request, and which of several errors is named above the table.
    sort_as_java_hash_map(&mut topics, |topic| topic);
    let answer = session.cluster.delete_share_offsets(group, &topics).await;
    match topics.iter().find_map(|topic| result_of(&answer, topic).err()) {
        Some(error) if is_about_group(error.code()) => session.error(&error.to_string()),
        Some(error) if !is_about_topic(error.code()) => {
            session.error(&format!("Encounter some unknown error: {}", error.java_text()));
        }
        _ => {}
    }
    topics.sort();
    let error_of = |topic| result_of(&answer, topic).err().map(|error| error.to_string());
    let rows = topics
        .iter()
        .map(|topic| json!({"topic": topic, "error": error_of(topic)}));
    print(session, &[TOPIC, status_column(0)], rows.collect());
    Ok(())
}

/// The result for one partition or topic. If the whole request has failed, that error counts for each.
fn result_of<K: Ord + std::fmt::Display>(
    answer: &ClusterResult<std::collections::BTreeMap<K, ClusterResult<()>>>,
    key: &K,
) -> ClusterResult<()> {
    let results = answer.as_ref().map_err(Clone::clone)?;
    match results.get(key) {
        Some(result) => result.clone(),
        None => Err(ClusterError::left_out(key)),
    }
}

fn is_about_group(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidGroupId
            | ErrorCode::GroupIdNotFound
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::NonEmptyGroup
    )
}

fn is_about_topic(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed | ErrorCode::UnknownTopicOrPartition
    )
}

fn status_column(width: usize) -> Column {
    let show = |error: &Value| {
        error
            .as_str()
            .map_or("Successful".to_owned(), |text| format!("Error: {text}"))
    };
    fixed("STATUS", "error", width).shown_as(show)
}

/// Prints the rows as a table, or as JSON if that was asked for.
fn print(session: &Session<'_>, columns: &[Column], rows: Vec<Value>) {
    session.print_table(columns, &rows);
    if rows.iter().any(|row| !row["error"].is_null()) {
        session
            .call
            .out
            .problem_on_stderr("Not all offsets were deleted.");
    }
    session.print_json("offsets", rows);
}
