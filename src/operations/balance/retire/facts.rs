//! Asks a cluster what one node still is to it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join;
use tokio::time::Instant;

use super::plan::{self, Facts, HeldPartition, Vote};
use crate::survey;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Metadata};
use kavka_concepts::TopicPartition;
use kavka_shell::ToolResult;
use kavka_shell::permissions::may_describe_all_topics;

/// Each node fetches the metadata log about twice a second, and finds a new leader within this time.
pub(super) const SILENCE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn gather(cluster: &Cluster, node: i32) -> ToolResult<Facts> {
    let (is_running, (vote, mut nodes)) = try_join(is_running(cluster, node), vote_of(cluster, node)).await?;
    cluster.settle().await;
    let metadata = cluster.metadata(None).await?;
    // The bootstrap server may be the node itself, whose metadata goes stale while it stops.
    cluster.keep_to_listed_nodes();
    let unfenced = BTreeSet::from_iter(metadata.brokers.iter().map(|broker| broker.id));
    if unfenced.contains(&node) && !is_running {
        return Err(ClusterError::Unanswered(format!(
            "Broker {node} is silent, but the controller has not fenced it yet."
        ))
        .into());
    }
    let mut partitions = held_partitions(cluster, &metadata, node).await;
    if !is_running && !partitions.is_empty() {
        find_moves_to_cancel(cluster, &mut partitions, node).await?;
    }
    let registrations = cluster.registrations_with_fenced().await?;
    let mut registered = BTreeSet::from_iter(registrations.nodes.iter().map(|it| it.node.id));
    // Kafka 3.9 lists no fenced broker, so any other replica may be on one.
    if !registrations.includes_fenced {
        let replicas = partitions.iter().flat_map(|it| &it.replicas);
        registered.extend(replicas.filter(|id| **id != node));
    }
    nodes.extend(&registered);
    let (_, report) = cluster.describe_quorum_with_report().await?;
    Ok(Facts {
        node,
        is_running,
        vote,
        partitions,
        unfenced,
        registered,
        nodes,
        may_hold_hidden_topics: false,
        // Apache Kafka's controller gives no report.
        controller_clears_configs: report.is_some(),
    })
}

/// Only a running broker shows its replicas of the topics that the user may not describe.
pub(super) async fn may_hold_hidden_topics(cluster: &Cluster, facts: &Facts) -> ClusterResult<bool> {
    let is_dead_broker = facts.is_broker() && !facts.unfenced.contains(&facts.node);
    Ok(is_dead_broker && !may_describe_all_topics(cluster).await?)
}

/// Watches the node's fetches of the metadata log, which show life in either role, also while it is fenced.
async fn is_running(cluster: &Cluster, node: i32) -> ClusterResult<bool> {
    // The leader's epoch, and its time and ours when it was first asked.
    let mut watch: Option<(i32, i64, Instant)> = None;
    loop {
        let quorum = cluster.describe_quorum().await?;
        let (now_ms, log) = (quorum.leader()?.last_fetch_timestamp, &quorum.partition);
        // A new leader has another clock, and knows nothing of earlier fetches.
        watch.take_if(|(epoch, ..)| *epoch != log.leader_epoch);
        let (_, began_ms, began) = *watch.get_or_insert_with(|| (log.leader_epoch, now_ms, Instant::now()));
        let replicas = log.current_voters.iter().chain(&log.observers);
        let own = replicas.filter(|replica| replica.replica_id.0 == node);
        let silence = match own.map(|replica| replica.last_fetch_timestamp).max() {
            Some(fetch_ms) if fetch_ms > began_ms => return Ok(true),
            Some(fetch_ms @ 0..) => Duration::from_millis(now_ms.abs_diff(fetch_ms)),
            _ => Duration::ZERO,
        };
        if silence.max(began.elapsed()) >= SILENCE {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The node's place in the quorum, and the ids of all voters.
async fn vote_of(cluster: &Cluster, node: i32) -> ClusterResult<(Option<Vote>, BTreeSet<i32>)> {
    let voters = cluster.describe_quorum().await?.partition.current_voters;
    let ids = BTreeSet::from_iter(voters.iter().map(|voter| voter.replica_id.0));
    let Some(own) = voters.iter().find(|voter| voter.replica_id.0 == node) else {
        return Ok((None, ids));
    };
    let in_sync = cluster.watch_voters(node).await?.in_sync;
    let others = ids.iter().copied().filter(|id| *id != node);
    let vote = Vote {
        is_static: own.replica_directory_id.is_nil(),
        others_down: others.clone().filter(|id| !in_sync.contains(id)).collect(),
        others: others.collect(),
    };
    Ok((Some(vote), ids))
}

async fn held_partitions(cluster: &Cluster, metadata: &Metadata, node: i32) -> Vec<HeldPartition> {
    let mut partitions = Vec::new();
    for (topic, described) in metadata.known_topics() {
        for state in described
            .partitions
            .iter()
            .filter(|it| it.replicas.contains(&node))
        {
            partitions.push(HeldPartition {
                name: TopicPartition::new(topic, state.index),
                has_leader: state.leader.is_some(),
                offline_replicas: state.offline_replicas.clone(),
                replicas: state.replicas.clone(),
                in_sync: state.isr.clone(),
                damaged: Vec::new(),
                unreadable_until: None,
                is_to_cancel: false,
            });
        }
    }
    if partitions.is_empty() {
        return partitions;
    }
    for (id, report) in survey::reports(cluster).await {
        for (name, end_offset) in survey::damaged_ranges(&report) {
            if let Ok(position) = partitions.binary_search_by(|it| it.name.cmp(&name)) {
                let partition = &mut partitions[position];
                partition.damaged.push(id);
                if id != node && partition.in_sync.contains(&id) {
                    partition.unreadable_until = partition.unreadable_until.max(end_offset);
                }
            }
        }
    }
    partitions
}

async fn find_moves_to_cancel(cluster: &Cluster, partitions: &mut [HeldPartition], node: i32) -> ToolResult {
    let moves = cluster.list_reassignments().await?;
    if moves.values().any(|it| it.adding.contains(&node)) {
        let layout = survey::look(cluster).await?;
        for held in partitions {
            held.is_to_cancel = layout
                .partition(&held.name)
                .is_some_and(|it| plan::may_cancel(it, node));
        }
    }
    Ok(())
}
