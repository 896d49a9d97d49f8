//! Asks a cluster for its layout.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::layout::{Broker, Disk, Drain, Layout, PartitionLayout, Replica};
use crate::cluster_client::admin::log_dirs::LogDir;
use crate::cluster_client::admin::reassignments::Reassignment;
use crate::cluster_client::{Cluster, ClusterError, Metadata, Node, Partition};
use crate::common::TopicPartition;
use crate::protocol::ErrorCode;
use crate::stable_sort::StableSort;
use crate::tools::shell::ToolResult;

/// A broker that is silent for this long counts as down, even if the controller has not fenced it yet.
const BROKER_TIMEOUT: Duration = Duration::from_secs(15);

/// The replicas that brokers have on their disks, by partition and broker id.
type Stored = HashMap<(TopicPartition, i32), Replica>;

pub(crate) async fn look(cluster: &Cluster) -> ToolResult<Layout> {
    // Metadata lists the old and the new replicas of a moving partition alike, and a broker's may be older
    // than the controller's list of reassignments. So that list is read before and after the other questions,
    // and a partition counts as moving if it is in either. `settle` lets the brokers catch up.
    let mut reassignments = cluster.list_reassignments().await?;
    cluster.settle().await;
    let metadata = cluster.metadata(None).await?;
    let impatient = cluster.with_timeouts(BROKER_TIMEOUT, BROKER_TIMEOUT);
    let answers = join_all(
        metadata
            .brokers
            .iter()
            .map(|node| impatient.describe_log_dirs(node.id)),
    )
    .await;
    reassignments.extend(cluster.list_reassignments().await?);
    let (mut brokers, mut stored) = (Vec::new(), Stored::new());
    for (node, answer) in metadata.brokers.iter().zip(answers) {
        match answer {
            Ok(log_dirs) => brokers.push(broker(node, log_dirs, &mut stored)),
            Err(ClusterError::TimedOut(_)) => brokers.push(Broker {
                id: node.id,
                ..Broker::default()
            }),
            Err(error) => fail!(
                "Cannot describe the log directories of broker {}: {error}",
                node.id
            ),
        }
    }
    let mut partitions = Vec::new();
    for (name, topic) in metadata.known_topics() {
        let name = Arc::<str>::from(name);
        for described in &topic.partitions {
            let name = TopicPartition::new(name.clone(), described.index);
            partitions.push(partition(name, described, &reassignments, &brokers, &stored));
        }
    }
    refuse_hidden_topics(cluster, &metadata, &stored).await?;
    Ok(Layout::new(brokers, partitions))
}

/// A mistyped id would always be empty, and a script would go on to stop the broker that was meant.
pub(super) async fn refuse_unknown_brokers(cluster: &Cluster, layout: &Layout, drain: &Drain) -> ToolResult {
    for id in drain.brokers.iter().filter(|id| layout.broker(**id).is_none()) {
        let registrations = cluster.registrations(true).await?;
        if !registrations.nodes.iter().any(|it| it.node.id == *id) {
            let state = if registrations.includes_fenced {
                "registered"
            } else {
                "running"
            };
            fail!("Broker {id} is not {state} and has no replica. Check the id.");
        }
    }
    Ok(())
}

/// Metadata leaves out the topics that the user may not describe, and a drain would leave them behind.
async fn refuse_hidden_topics(cluster: &Cluster, metadata: &Metadata, stored: &Stored) -> ToolResult {
    let topics = stored.keys().map(|(name, _)| &*name.topic);
    let mut unlisted: Vec<&str> = topics
        .filter(|topic| !metadata.topics.contains_key(*topic))
        .collect();
    unlisted.sort_unstable();
    unlisted.dedup();
    if !unlisted.is_empty() {
        for (name, topic) in cluster.metadata(Some(&unlisted)).await?.topics {
            if topic.is_err_and(|error| error.code() == ErrorCode::TopicAuthorizationFailed) {
                fail!("A plan needs the permission to describe all topics, but that for {name} is missing.");
            }
        }
    }
    Ok(())
}

/// Describes a broker that has answered, and enters its replicas in `stored`.
fn broker(node: &Node, mut log_dirs: Vec<LogDir>, stored: &mut Stored) -> Broker {
    log_dirs.stable_sort_by(|a, b| a.path.cmp(&b.path));
    let disk = |(position, log_dir): (usize, LogDir)| {
        let (replica_count, mut replica_bytes) = (log_dir.replicas.len(), 0_u64);
        for each in log_dir.replicas {
            let bytes = u64::try_from(each.size_bytes).unwrap_or(0);
            replica_bytes = replica_bytes.saturating_add(bytes);
            let replica = stored.entry((each.partition, node.id)).or_default();
            match each.is_future {
                true => replica.future = Some((position, bytes)),
                false => (replica.disk, replica.bytes) = (Some(position), bytes),
            }
        }
        let space = log_dir
            .total_bytes
            .filter(|total| *total > 0)
            .zip(log_dir.usable_bytes);
        let used_bytes = space.map_or(0, |(total, usable)| total.saturating_sub(usable));
        Disk {
            path: log_dir.path,
            is_offline: log_dir.error.is_some(),
            is_cordoned: log_dir.is_cordoned,
            total_bytes: space.map(|(total, _)| total),
            replica_count,
            replica_bytes,
            other_bytes: used_bytes.saturating_sub(replica_bytes),
        }
    };
    let disks = log_dirs.into_iter().enumerate().map(disk).collect();
    Broker {
        id: node.id,
        is_live: true,
        rack: node.rack.clone(),
        disks,
    }
}

fn partition(
    name: TopicPartition,
    described: &Partition,
    reassignments: &BTreeMap<TopicPartition, Reassignment>,
    brokers: &[Broker],
    stored: &Stored,
) -> PartitionLayout {
    let replica = |id: &i32| {
        let found = stored.get(&(name.clone(), *id));
        let broker = brokers.iter().find(|it| it.id == *id && it.is_live);
        // The controller may not have heard of a failed disk yet. So a replica also counts as offline if its
        // broker has such a disk and does not list the replica.
        let is_lost = |broker: &Broker| found.is_none() && broker.disks.iter().any(|disk| disk.is_offline);
        let is_offline = described.offline_replicas.contains(id) || broker.is_none_or(is_lost);
        Replica {
            broker: *id,
            is_offline,
            ..found.cloned().unwrap_or_default()
        }
    };
    let (ids, adding, removing) = match reassignments.get(&name) {
        Some(it) => (&it.replicas, &it.adding[..], &it.removing[..]),
        None => (&described.replicas, &[][..], &[][..]),
    };
    let all = ids.iter().map(replica);
    let (removing, replicas): (Vec<Replica>, Vec<Replica>) =
        all.partition(|it| removing.contains(&it.broker));
    let is_up = |id: &i32| {
        replicas
            .iter()
            .chain(&removing)
            .any(|it| it.broker == *id && !it.is_offline)
    };
    PartitionLayout {
        bytes: replicas
            .iter()
            .chain(&removing)
            .map(|it| it.bytes)
            .max()
            .unwrap_or(0),
        leader: described.leader.filter(is_up),
        isr: described.isr.clone(),
        adding: adding.to_vec(),
        name,
        replicas,
        removing,
    }
}
