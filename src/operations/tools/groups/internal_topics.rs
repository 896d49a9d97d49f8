//! Finds and deletes the topics that a Kafka Streams application has created for itself.
//!
//! Unless the user names it, a topic is deleted only if its name shows that it belongs to the application.
//!
//! "Java's order" is that of the `HashMap` in which Kafka's tool keeps the same names.

use std::collections::{HashMap, HashSet};

use super::session::Session;
use kavka_cluster_client::admin::streams_groups::StreamsGroup;
use kavka_cluster_client::{Cluster, ClusterError};
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::distinct;
use kavka_shell::say;

/// The controller refuses a request that makes too many records.
const TOPICS_PER_REQUEST: usize = 1000;
const ENDINGS: [&str; 4] = [
    "-changelog",
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];
const JOIN_ENDINGS: [&str; 2] = [
    "-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-",
    "-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-",
];

/// True for a name such as `app-store-changelog`, or
/// `app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic` for a join by a foreign key.
pub(super) fn is_internal(topic: &str, application: &str) -> bool {
    let is_of_join = topic.strip_suffix("-topic").is_some_and(|numbered| {
        let stem = numbered.trim_end_matches(|letter: char| letter.is_ascii_digit());
        stem != numbered && JOIN_ENDINGS.iter().any(|ending| stem.ends_with(ending))
    });
    let has_prefix = topic
        .strip_prefix(application)
        .is_some_and(|rest| rest.starts_with('-'));
    has_prefix && (is_of_join || ENDINGS.iter().any(|ending| topic.ends_with(ending)))
}

/// True if the internal topic of `application` is more likely one of the application `other`, as
/// `shop-eu-counts-changelog` is of `shop-eu` rather than of `shop`.
pub(super) fn is_rather_of(topic: &str, application: &str, other: &str) -> bool {
    // Streams puts a name between the id and the ending, so `shop-eu-changelog` is no topic of `shop-eu`.
    let lacks_name = || {
        topic
            .strip_prefix(other)
            .is_some_and(|rest| ENDINGS.contains(&rest))
    };
    other.len() > application.len() && is_internal(topic, other) && !lacks_name()
}

/// Returns the topics that were not deleted.
pub(super) async fn delete(cluster: &Cluster, topics: &[String]) -> Vec<(String, ClusterError)> {
    failures_among(topics, &delete_all(cluster, topics.iter()).await)
}

/// Returns the error of each topic that was not deleted.
async fn delete_all<'a>(
    cluster: &Cluster,
    topics: impl Iterator<Item = &'a String>,
) -> HashMap<&'a str, ClusterError> {
    let (names, mut errors) = (distinct(topics.map(String::as_str).collect()), HashMap::new());
    for some in names.chunks(TOPICS_PER_REQUEST) {
        let mut answer = cluster.delete_topics(some).await;
        for &name in some {
            let error = match &mut answer {
                Ok(results) => match results.remove(name) {
                    Some(Ok(())) => continue,
                    Some(Err(error)) => error,
                    None => ClusterError::left_out(name),
                },
                Err(error) => error.clone(),
            };
            errors.insert(name, error);
        }
    }
    if !names.is_empty() {
        // This waits until the brokers show the deletions.
        cluster.settle().await;
    }
    errors
}

fn failures_among(topics: &[String], errors: &HashMap<&str, ClusterError>) -> Vec<(String, ClusterError)> {
    let names = distinct(topics.iter().map(String::as_str).collect());
    let failure = |name: &str| Some((name.to_owned(), errors.get(name)?.clone()));
    let mut failures = Vec::from_iter(names.into_iter().filter_map(failure));
    // Java's order decides which of the errors is reported for a group.
    sort_as_java_hash_map(&mut failures, |(name, _)| name);
    failures
}

/// The internal topics that the group's topology declares. One with a foreign name is reported and left out.
fn of_group(session: &Session<'_>, group: &StreamsGroup) -> Vec<String> {
    let name = group.described.group_id.as_str();
    let inputs: HashSet<&str> = group.input_topics().collect();
    let mut topics = Vec::new();
    for subtopology in group.subtopologies() {
        for declared in [
            &subtopology.repartition_source_topics,
            &subtopology.state_changelog_topics,
        ] {
            let mut declared: Vec<&str> = declared.iter().map(|topic| topic.name.as_str()).collect();
            // Java's order decides the order of the request that deletes them.
            sort_as_java_hash_map(&mut declared, |topic| topic);
            for topic in declared.into_iter().filter(|topic| !inputs.contains(topic)) {
                match is_internal(topic, name) {
                    true => topics.push(topic.to_owned()),
                    false => session.error(&format!(
                        "The internal topic '{topic}' is not inferred as internal and thus will not be \
                         deleted with the group '{name}'."
                    )),
                }
            }
        }
    }
    topics
}

/// The internal topics of each group. Groups without any are left out.
pub(super) async fn of_groups(session: &Session<'_>, groups: &[String]) -> HashMap<String, Vec<String>> {
    let described = session.cluster.describe_streams_groups(groups).await;
    if let Some(error) = described.values().find_map(|group| group.as_ref().err()) {
        session.error(&format!(
            "Retrieving internal topics failed due to {}",
            error.java_text()
        ));
        return HashMap::new();
    }
    let mut topics_by_group = HashMap::new();
    for name in groups {
        let Some(Ok(group)) = described.get(name) else {
            continue;
        };
        let topics = of_group(session, group);
        if !topics.is_empty() {
            topics_by_group.insert(name.clone(), topics);
        }
    }
    topics_by_group
}

/// Deletes the `topics` of the groups that were deleted. Returns the groups of which a topic is left, each
/// with its first error.
pub(super) async fn delete_with_groups(
    session: &Session<'_>,
    deleted_groups: &[String],
    topics: &HashMap<String, Vec<String>>,
) -> Vec<(String, ClusterError)> {
    let all = deleted_groups.iter().filter_map(|group| topics.get(group));
    let errors = delete_all(&session.cluster, all.flatten()).await;
    let mut failed_groups = Vec::new();
    for group in deleted_groups {
        let Some(topics) = topics.get(group) else { continue };
        let failures = failures_among(topics, &errors);
        for (topic, _) in &failures {
            say!(session.call, "Failed to delete internal topic: {topic}");
        }
        if let Some((_, error)) = failures.into_iter().next() {
            failed_groups.push((group.clone(), error));
        }
    }
    failed_groups
}

/// Deletes the internal topics that the flags ask for. Each group comes with true if its reset has missed no
/// partition. The others keep their topics, because they would go on from that offset with an empty state.
pub(super) async fn delete_after_reset(session: &Session<'_>, groups: &[(&StreamsGroup, bool)]) {
    let mut due = Vec::new();
    for &(group, is_reset_complete) in groups {
        let name = group.described.group_id.as_str();
        let topics = match session.has("delete-all-internal-topics") {
            true => of_group(session, group),
            false => session.call.flags.texts("delete-internal-topic").to_vec(),
        };
        if is_reset_complete {
            due.push((name, topics));
        } else if !topics.is_empty() {
            session.call.out.problem_on_stderr(&format!(
                "The internal topics of the group '{name}' are kept, because not all its partitions were reset."
            ));
        }
    }
    let errors = delete_all(&session.cluster, due.iter().flat_map(|(_, topics)| topics)).await;
    for (name, topics) in &due {
        if let Some((_, error)) = failures_among(topics, &errors).first() {
            let cause = match error.code() {
                ErrorCode::UnknownTopicOrPartition => "because the topics do not exist.".to_owned(),
                _ => format!("due to {}", error.java_text()),
            };
            session.error(&format!(
                "Deleting internal topics for group '{name}' failed {cause}"
            ));
        }
    }
}

#[cfg(test)]
mod internal_topics_test {
    use super::*;

    #[test]
    fn only_the_names_that_streams_gives_are_internal() {
        for (topic, expected) in [
            ("app-counts-changelog", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic", true),
            ("app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE--topic", false),
            ("app2-counts-changelog", false),
            ("app-output", false),
        ] {
            assert_eq!(is_internal(topic, "app"), expected, "{topic}");
        }
    }
}
