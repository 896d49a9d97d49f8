//! Creates, grows and deletes topics.
//!
//! After a change, `settle` waits until all nodes know of it, so that the next command sees it.

use std::collections::BTreeMap;

use super::arguments;
use super::show::{existing, require_match};
use crate::activity::deletion;
use kavka_cluster_client::admin::topics::{ByTopic, NewPartitions, NewTopic};
use kavka_cluster_client::{Cluster, Metadata};
use kavka_concepts::OwnTopic;
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::{joined, topic_pattern};
use kavka_shell::{Call, ToolResult, fail, say};

pub(super) async fn create(call: &Call, cluster: &Cluster) -> ToolResult {
    let name = call.flags.required("topic")?;
    let partitions = call.flags.number::<i32>("partitions")?;
    let replication_factor = call.flags.number::<i32>("replication-factor")?;
    let assignment = assignment(call)?;
    let configs = arguments::configs(call.flags.texts("config"))?;
    if name.contains(['.', '_']) {
        say!(
            call,
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') \
             could collide. To avoid issues it is best to use either, but not both."
        );
    }
    let replication_factor = match replication_factor.map(i16::try_from) {
        None => None,
        Some(Ok(factor)) if factor >= 1 => Some(factor),
        Some(_) => fail!("The replication factor must be between 1 and 32767 inclusive"),
    };
    if partitions.is_some_and(|count| count < 1) {
        fail!("The partitions must be greater than 0");
    }
    let topic = NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        assignment,
        configs,
    };
    match cluster.create_topic(&topic).await {
        Ok(()) => say!(call, "Created topic {name}."),
        // Another script may have created it a moment ago, so this case goes on to `settle` too.
        Err(error) if error.code() == ErrorCode::TopicAlreadyExists && call.flags.has("if-not-exists") => {}
        Err(error) => return Err(error.into()),
    }
    cluster.settle().await;
    Ok(())
}

pub(super) async fn alter(call: &Call, cluster: &Cluster) -> ToolResult {
    let count = call.flags.number("partitions")?.unwrap_or_default();
    let assignment = assignment(call)?;
    let metadata = cluster.metadata(None).await?;
    let registry_topics = cluster.registry_topics().await?;
    let mut topics = BTreeMap::new();
    for name in topics_to_change(call, &metadata, &registry_topics)? {
        // The flag lists all partitions, but the request only the new ones.
        let added = assignment.iter().skip(metadata.topic(name)?.partitions.len());
        let assignment = (!assignment.is_empty()).then(|| added.cloned().collect());
        topics.insert(name, NewPartitions { count, assignment });
    }
    if topics.is_empty() {
        return Ok(());
    }
    finish(cluster, cluster.create_partitions(&topics).await?).await
}

pub(super) async fn delete(call: &Call, cluster: &Cluster) -> ToolResult {
    let metadata = cluster.metadata(None).await?;
    let registry_topics = cluster.registry_topics().await?;
    let names = topics_to_change(call, &metadata, &registry_topics)?;
    if names.is_empty() {
        return Ok(());
    }
    deletion::warn_of_internal_topics(call, &names, &registry_topics);
    deletion::warn_of_users(call, cluster, &names).await;
    finish(cluster, cluster.delete_topics(&names).await?).await
}

/// Of the topics that `--describe` would show, those that `--topic` means. A legal name stands only for
/// itself, and a pattern leaves out the topics that the cluster needs. Kafka's tool changes them all.
fn topics_to_change<'a>(
    call: &Call,
    metadata: &'a Metadata,
    registry_topics: &[String],
) -> ToolResult<Vec<&'a str>> {
    let (names, pattern) = arguments::names_and_pattern(call.flags.required("topic")?);
    let (mut topics, pattern) = (existing(call, metadata)?, topic_pattern(&pattern)?);
    let is_named = |topic: &str| names.iter().any(|name| name == topic);
    topics.retain(|topic| is_named(topic) || pattern.is_match(topic.as_bytes()));
    require_match(call, &topics)?;
    let is_needed = |topic: &str| OwnTopic::of(topic, registry_topics).is_some();
    let needed = topics.extract_if(.., |topic| is_needed(topic) && !is_named(topic));
    let needed = joined(needed, ", ");
    if !needed.is_empty() {
        call.out.note(&format!(
            "A pattern leaves out the cluster's own topics: {needed}."
        ));
    }
    if !call.flags.has("if-exists") {
        let missing = joined(names.iter().filter(|name| !topics.contains(&name.as_str())), ", ");
        if !missing.is_empty() {
            call.out
                .problem_on_stderr(&format!("There is no topic named {missing}."));
        } else if topics.is_empty() {
            call.out.problem_on_stderr("No topic was changed.");
        }
    }
    Ok(topics)
}

fn assignment(call: &Call) -> ToolResult<Vec<Vec<i32>>> {
    arguments::assignment(call.flags.text("replica-assignment")?.unwrap_or_default())
}

/// Waits for the nodes if any topic was changed, and returns the error that Kafka's tool would report first.
async fn finish(cluster: &Cluster, results: ByTopic<()>) -> ToolResult {
    if results.values().any(Result::is_ok) {
        cluster.settle().await;
    }
    let mut results = Vec::from_iter(results);
    arguments::sort_as_admin_client(&mut results);
    Ok(results.into_iter().try_for_each(|(_, result)| result)?)
}
