//! Finds out on which brokers and in which log directories replicas are now.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::plan::{Assignment, LogDirs, Replica};
use kavka_cluster_client::admin::log_dirs::ReplicaLocation;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Node};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_shell::Call;

/// The brokers of all partitions of these topics.
pub(super) async fn assignment_of(cluster: &Cluster, topics: BTreeSet<&str>) -> ClusterResult<Assignment> {
    let topics: Vec<&str> = topics.into_iter().collect();
    let (metadata, mut assignment) = (cluster.metadata(Some(&topics)).await?, Assignment::new());
    for name in topics {
        let topic = metadata.topic(name).map_err(|error| naming_topic(error, name))?;
        for partition in &topic.partitions {
            assignment.insert(
                TopicPartition::new(name, partition.index),
                partition.replicas.clone(),
            );
        }
    }
    Ok(assignment)
}

/// The replica list of a moving partition holds both its old and its new brokers. This returns `current` as
/// it was before the moves that are `under_way`, because a rollback plan is made of it. It warns if one of
/// the partitions is moving.
pub(super) fn before_moves(
    call: &Call,
    current: &Assignment,
    under_way: &BTreeMap<TopicPartition, Reassignment>,
) -> Assignment {
    let mut moving = under_way
        .keys()
        .filter(|partition| current.contains_key(partition));
    if let Some(first) = moving.next() {
        let others = match moving.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        call.out.warn(&format!(
            "A move is under way for {first}{others}. The current assignment leaves out the replicas that \
             are being added."
        ));
    }
    without(current, under_way, |moving| &moving.adding)
}

/// Returns `current` as it will be after the moves that are `under_way`.
pub(super) fn after_moves(
    current: &Assignment,
    under_way: &BTreeMap<TopicPartition, Reassignment>,
) -> Assignment {
    without(current, under_way, |moving| &moving.removing)
}

/// Returns `current` without the brokers that `left_out` picks from the move of each partition.
fn without(
    current: &Assignment,
    under_way: &BTreeMap<TopicPartition, Reassignment>,
    left_out: fn(&Reassignment) -> &[i32],
) -> Assignment {
    let mut assignment = current.clone();
    for (partition, moving) in under_way {
        if let Some(brokers) = assignment.get_mut(partition) {
            // If the move has ended since it was listed, `current` no longer has the old brokers. The
            // move's own list has both the old and the new ones.
            brokers.clone_from(&moving.replicas);
            brokers.retain(|id| !left_out(moving).contains(id));
        }
    }
    assignment
}

/// Adds the topic's name to an error, because a broker does not say which of a file's topics it refuses.
pub(super) fn naming_topic(error: ClusterError, name: &str) -> ClusterError {
    let message = match error.code() {
        ErrorCode::UnknownTopicOrPartition => format!("Topic {name} not found."),
        ErrorCode::InvalidTopicException => format!("\"{name}\" is not a legal name for a topic."),
        _ => return error,
    };
    ClusterError::api(error.code(), message)
}

/// The log directories of the replicas that are on one of the running brokers.
pub(super) async fn log_dirs_of(
    call: &Call,
    cluster: &Cluster,
    assignment: &Assignment,
    running: &[Node],
) -> ClusterResult<LogDirs> {
    let running: BTreeSet<i32> = running.iter().map(|node| node.id).collect();
    let mut replicas = Vec::new();
    for (partition, brokers) in assignment {
        let brokers = brokers.iter().filter(|id| running.contains(id));
        replicas.extend(brokers.map(|id| Replica::new(partition, *id)));
    }
    let locations = locate(call, cluster, &replicas).await?.into_iter();
    Ok(locations
        .filter_map(|(replica, location)| Some((replica, location.current?)))
        .collect())
}

/// Each of `replicas` has an entry in the result.
pub(super) async fn locate<'a>(
    call: &Call,
    cluster: &Cluster,
    replicas: impl IntoIterator<Item = &'a Replica>,
) -> ClusterResult<BTreeMap<Replica, ReplicaLocation>> {
    let mut by_broker = BTreeMap::<i32, Vec<&TopicPartition>>::new();
    for replica in replicas {
        by_broker
            .entry(replica.broker)
            .or_default()
            .push(&replica.partition);
    }
    let requests = by_broker
        .iter()
        .map(|(broker, partitions)| cluster.locate_replicas(*broker, partitions));
    let (mut locations, mut refusal) = (BTreeMap::new(), None);
    for ((broker, partitions), answer) in by_broker.iter().zip(join_all(requests).await) {
        let mut found = match answer {
            // Like Kafka's tool, this goes on for a user who may describe the topics but not the cluster.
            Err(error) if error.code() == ErrorCode::ClusterAuthorizationFailed => {
                refusal = Some(error);
                BTreeMap::new()
            }
            answer => answer?,
        };
        for partition in partitions {
            locations.insert(
                Replica::new(partition, *broker),
                found.remove(partition).unwrap_or_default(),
            );
        }
    }
    if let Some(error) = refusal {
        call.out.problem_on_stderr(&format!(
            "Cannot read the log directories of the replicas: {error}"
        ));
    }
    Ok(locations)
}
