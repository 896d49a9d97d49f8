//! Sends the requests of a retirement's steps. Each may be repeated, also if its first response was lost.

use std::collections::BTreeMap;

use super::facts::SILENCE;
use super::plan::{Facts, HeldPartition};
use crate::cordon::CORDONED_LOG_DIRS;
use crate::survey;
use kavka_cluster_client::admin::configs::{ConfigChange, FOLLOWER_RATE, LEADER_RATE, LOG_DIR_RATE};
use kavka_cluster_client::admin::reassignments::ElectionType;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::{ConfigResource, TopicPartition};
use kavka_protocol::ErrorCode;
use kavka_shell::units::{counted, listed};
use kavka_shell::{Call, ToolResult, fail, say};

/// The source of a config that is stored for one broker.
const DYNAMIC_BROKER_CONFIG: i8 = 2;

pub(super) async fn leave_quorum(call: &Call, cluster: &Cluster, facts: &Facts) -> ToolResult {
    let voters = cluster.describe_quorum().await?.partition.current_voters;
    if let Some(voter) = voters.iter().find(|voter| voter.replica_id.0 == facts.node) {
        let removal = cluster.retire_voter(facts.node, voter.replica_directory_id).await;
        was_there(removal, ErrorCode::VoterNotFound)?;
    }
    say!(call, "Node {} has left the quorum.", facts.node);
    // If it joins again, that must show before the user is told to stop it.
    if facts.is_running && facts.vote.as_ref().is_some_and(|vote| vote.is_needed()) {
        tokio::time::sleep(SILENCE).await;
    }
    Ok(())
}

pub(super) async fn clear_configs(cluster: &Cluster, node: i32) -> ToolResult {
    let (broker, mut changes) = (ConfigResource::broker(node), Vec::new());
    for entry in cluster.configs_of(&broker).await? {
        let name = entry.name.as_str();
        if entry.config_source == DYNAMIC_BROKER_CONFIG
            && [CORDONED_LOG_DIRS, LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE].contains(&name)
        {
            changes.push(ConfigChange::Delete(name.to_owned()));
        }
    }
    if !changes.is_empty() {
        cluster.alter_configs_of(&broker, changes).await?;
    }
    Ok(())
}

/// Returns true if the node was registered in either role, or retired. The broker goes last, because a repeat
/// can still see that registration.
pub(super) async fn unregister(
    call: &Call,
    cluster: &Cluster,
    node: i32,
    was_voter: bool,
    is_known: bool,
) -> ToolResult<bool> {
    let was_controller = match cluster.unregister_controller(node).await {
        Err(error) if error.code() == ErrorCode::UnsupportedVersion => {
            if was_voter {
                say!(
                    call,
                    "It stays registered as a controller, since metadata.version is below 4.4-IV2."
                );
            }
            false
        }
        result => was_there(result, ErrorCode::ControllerIdNotRegistered)?,
    };
    let cause = match cluster.retire_node(node).await {
        Ok(true) => return Ok(true),
        Ok(false) => "The active controller cannot keep a retired node out.",
        Err(error) if error.code() != ErrorCode::BrokerIdNotRegistered => return Err(error.into()),
        Err(_) if is_known || was_controller => {
            "The cluster does not know its disks, and cannot keep it out."
        }
        Err(_) => return Ok(false),
    };
    call.out.note(&format!("{cause} Never start node {node} again."));
    Ok(true)
}

fn was_there(removal: ClusterResult<()>, absent: ErrorCode) -> ClusterResult<bool> {
    match removal {
        Err(error) if error.code() == absent => Ok(false),
        removal => removal.map(|()| true),
    }
}

/// Elects the best replica that is left of each partition without a leader. One that has none begins anew.
pub(super) async fn give_up(call: &Call, cluster: &Cluster, facts: &Facts) -> ToolResult {
    let leaderless = facts.partitions.iter().filter(|it| !it.has_leader);
    let (free, waiting): (Vec<&HeldPartition>, Vec<_>) =
        leaderless.partition(|it| facts.awaited(it).is_empty());
    if let ([], [first, ..]) = (&free[..], &waiting[..]) {
        fail!(
            "Node {} is unregistered, but still a replica of {}, such as {}, whose records may be on broker {}. \
             Bring back that broker or its failed disk, or retire it, and run this again.",
            facts.node,
            counted(waiting.len(), "partition"),
            first.name,
            listed(facts.awaited(first))
        );
    }
    let brokers = survey::look(cluster).await?.brokers;
    let open = brokers.iter().filter(|it| it.is_open());
    let open = Vec::from_iter(open.map(|broker| broker.id));
    let mut targets = BTreeMap::new();
    let is_lost = |it: &&&HeldPartition| !it.replicas.iter().any(|id| facts.unfenced.contains(id));
    for (turn, lost) in free.iter().filter(is_lost).enumerate() {
        let brokers = open.iter().copied().cycle().skip(turn);
        let target = brokers.take(lost.replicas.len().min(open.len())).collect();
        targets.insert(lost.name.clone(), Some(target));
    }
    reassign(cluster, &targets).await?;
    let names = Vec::from_iter(free.iter().map(|it| it.name.clone()));
    for result in cluster
        .elect_leaders(ElectionType::Unclean, Some(&names))
        .await?
        .into_values()
    {
        was_there(result, ErrorCode::ElectionNotNeeded)?;
    }
    say!(
        call,
        "Gave up the records that only node {} had of {}.",
        facts.node,
        counted(names.len(), "partition")
    );
    Ok(())
}

pub(super) async fn cancel_moves(call: &Call, cluster: &Cluster, facts: &Facts) -> ToolResult {
    let to_cancel = facts.partitions.iter().filter(|it| it.is_to_cancel);
    let targets = BTreeMap::from_iter(to_cancel.map(|it| (it.name.clone(), None)));
    for result in cluster.reassign(&targets).await?.into_values() {
        was_there(result, ErrorCode::NoReassignmentInProgress)?;
    }
    say!(
        call,
        "Cancelled {} to node {}.",
        counted(targets.len(), "move"),
        facts.node
    );
    Ok(())
}

/// Apache Kafka does not end a move when an unclean election brings its last new replica into the ISR. It
/// does when it gets the same target again.
pub(super) async fn end_arrived_moves(cluster: &Cluster, facts: &Facts) -> ToolResult {
    let (moves, mut targets) = (cluster.list_reassignments().await?, BTreeMap::new());
    for partition in facts.partitions.iter().filter(|it| it.has_leader) {
        if let Some(moving) = moves.get(&partition.name)
            && moving.removing.contains(&facts.node)
        {
            let mut target = moving.replicas.clone();
            target.retain(|id| !moving.removing.contains(id));
            if target == partition.in_sync {
                targets.insert(partition.name.clone(), Some(target));
            }
        }
    }
    reassign(cluster, &targets).await
}

async fn reassign(cluster: &Cluster, targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>) -> ToolResult {
    if !targets.is_empty() {
        cluster
            .reassign(targets)
            .await?
            .into_values()
            .collect::<ClusterResult<()>>()?;
    }
    Ok(())
}
