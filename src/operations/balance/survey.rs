//! Asks a cluster for its layout.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::timeout;

use super::defaults;
use super::differences::{self, Listeners};
use super::executor::Reports;
use super::layout::{Broker, Disk, Drain, Layout, PartitionLayout, Replica};
use kavka_client::{Address, Probe};
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult, Metadata, Node, Partition};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::{NodeReport, TroubleKind};
use kavka_protocol::ErrorCode;
use kavka_shell::{ToolResult, fail};

/// A broker that is silent for this long counts as down, even if the controller has not fenced it yet.
const BROKER_TIMEOUT: Duration = Duration::from_secs(15);
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The replicas that brokers have on their disks, by partition and broker id.
type Stored = HashMap<(TopicPartition, i32), Replica>;

pub(super) async fn look(cluster: &Cluster) -> ToolResult<Layout> {
    // Metadata lists the old and the new replicas of a moving partition alike, and a broker's may be older
    // than the controller's list of reassignments. So that list is read before and after the other questions,
    // and a partition counts as moving if it is in either. `settle` lets the brokers catch up.
    let mut reassignments = cluster.list_reassignments().await?;
    cluster.settle().await;
    let metadata = cluster.metadata(None).await?;
    let impatient = impatient(cluster, BROKER_TIMEOUT);
    let requests = metadata
        .brokers
        .iter()
        .map(|node| impatient.describe_log_dirs(node.id));
    let answers = join_all(requests).await;
    reassignments.extend(cluster.list_reassignments().await?);
    let (mut brokers, mut stored) = (Vec::new(), Stored::new());
    for (node, answer) in metadata.brokers.iter().zip(answers) {
        match answer {
            Ok(log_dirs) => brokers.push(broker(node, log_dirs, &mut stored)),
            // A default broker is down and has no disks.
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
    find_lone_disks(&mut brokers);
    let (mut partitions, mut topic_ids) = (Vec::new(), BTreeMap::new());
    for (name, topic) in metadata.known_topics() {
        let name = Arc::<str>::from(name);
        topic_ids.insert(name.clone(), topic.id.as_u128());
        for described in &topic.partitions {
            let name = TopicPartition::new(name.clone(), described.index);
            partitions.push(partition(name, described, &reassignments, &brokers, &stored));
        }
    }
    refuse_hidden_topics(cluster, &metadata, &stored).await?;
    Ok(Layout {
        topic_ids,
        ..Layout::new(brokers, partitions)
    })
}

/// A look for a plan, which must also know how the brokers differ, and what they report.
pub async fn look_to_plan(cluster: &Cluster) -> ToolResult<Layout> {
    let (mut layout, reports) = look_with_reports(cluster).await?;
    let listeners = try_listeners(cluster, &reports.unwrap_or_default()).await;
    differences::compare_listeners(&mut layout, &listeners, None);
    Ok(layout)
}

/// This only connects, because the security settings of the other listeners are unknown here.
pub(super) async fn try_listeners(cluster: &Cluster, reports: &Reports) -> Listeners {
    let try_one = async |(name, host, port): &(String, String, u16)| {
        let address = Address::new(host, *port);
        let probe = timeout(REPORT_TIMEOUT, cluster.settings().connector.probe(&address)).await;
        (name.clone(), (address, matches!(probe, Ok(Probe::Accepted(_)))))
    };
    let telling = reports.iter().filter(|(_, it)| !it.listeners.is_empty());
    let tries = telling.map(async |(id, it)| {
        let tried = join_all(it.listeners.iter().map(try_one)).await;
        (*id, BTreeMap::from_iter(tried))
    });
    Listeners::from_iter(join_all(tries).await)
}

/// The reports fail if a live broker does not answer, because its silence must not pass for a lack of damage.
pub(super) fn look_with_reports(
    cluster: &Cluster,
) -> BoxFuture<'_, ToolResult<(Layout, ClusterResult<Reports>)>> {
    Box::pin(async move {
        let mut layout = look(cluster).await?;
        let impatient = impatient(cluster, BROKER_TIMEOUT);
        defaults::add_to(&mut layout, &impatient).await?;
        differences::compare_racks(&mut layout);
        let mut reports = Reports::new();
        let mut silence = Ok(());
        for (id, answer) in ask_for_reports(&impatient, |id| layout.is_live(id)).await {
            match answer {
                Ok(report) => reports.extend(report.map(|report| (id, report))),
                Err(error) => silence = Err(error),
            }
        }
        layout.in_maintenance = reports
            .values()
            .flat_map(|it| it.in_maintenance.clone())
            .collect();
        let slow = BTreeSet::from_iter(reports.values().filter_map(|it| it.slow_broker));
        layout.avoided_leaders = Vec::from_iter(&layout.in_maintenance | &slow);
        heed_full_disks(&mut layout, &reports);
        Ok((layout, silence.map(|()| reports)))
    })
}

/// A disk may refuse appends although it has free bytes: for lack of inodes, under a quota, or because of
/// `kavka.log.min.free.bytes`. A move to it would never end, so it counts as having no room at all.
pub(super) fn heed_full_disks(layout: &mut Layout, reports: &Reports) {
    for broker in &mut layout.brokers {
        for trouble in reports.get(&broker.id).into_iter().flat_map(|it| &it.troubles) {
            if let TroubleKind::DiskFull { path, .. } = &trouble.kind
                && let Some(disk) = broker.disks.iter_mut().find(|it| it.path == *path)
                && let Some(total_bytes) = disk.total_bytes
            {
                disk.other_bytes = total_bytes.saturating_sub(disk.replica_bytes);
            }
        }
    }
}

/// The reports of those brokers that give one soon.
pub async fn reports(cluster: &Cluster) -> BTreeMap<i32, NodeReport> {
    let answers = ask_for_reports(&impatient(cluster, REPORT_TIMEOUT), |_| true).await;
    answers
        .into_iter()
        .filter_map(|(id, report)| Some((id, report.ok()??)))
        .collect()
}

/// The partitions of which a broker cannot serve some records, each with that broker.
pub(super) fn damage(reports: &BTreeMap<i32, NodeReport>) -> BTreeSet<(TopicPartition, i32)> {
    let mut damage = BTreeSet::new();
    for (id, report) in reports {
        damage.extend(damaged_ranges(report).map(|(name, _)| (name, *id)));
    }
    damage
}

async fn ask_for_reports(
    cluster: &Cluster,
    is_asked: impl Fn(i32) -> bool,
) -> Vec<(i32, ClusterResult<Option<NodeReport>>)> {
    let nodes = cluster
        .last_listed_nodes()
        .into_iter()
        .filter(|it| is_asked(it.id));
    join_all(nodes.map(async |node| (node.id, cluster.only_at(node.address).node_report().await))).await
}

/// The partition of each range that a broker cannot serve. It comes with the range's end, unless that is a
/// gap, which fetches skip.
pub(super) fn damaged_ranges(report: &NodeReport) -> impl Iterator<Item = (TopicPartition, Option<i64>)> {
    report.troubles.iter().filter_map(|trouble| match &trouble.kind {
        TroubleKind::DamagedRange {
            partition,
            end_offset,
            is_gap,
            is_in_store: None | Some(false),
            ..
        } => Some((partition.into(), (!is_gap).then_some(*end_offset))),
        _ => None,
    })
}

fn impatient(cluster: &Cluster, patience: Duration) -> Cluster {
    let patience = patience.min(cluster.settings().call_timeout);
    cluster.with_timeouts(patience, patience)
}

/// Log directories on one file system report the same size, and about the same free space.
fn find_lone_disks(brokers: &mut [Broker]) {
    let space = |disk: &Disk| {
        Some((
            disk.total_bytes?,
            disk.replica_bytes.saturating_add(disk.other_bytes),
        ))
    };
    let all = Vec::from_iter(brokers.iter().flat_map(|it| &it.disks).filter_map(space));
    for disk in brokers.iter_mut().flat_map(|it| &mut it.disks) {
        disk.is_alone = space(disk).is_some_and(|(total, used)| {
            let alike = all
                .iter()
                .filter(|it| it.0 == total && it.1.abs_diff(used) <= total / 100);
            alike.count() == 1
        });
    }
}

/// Fails if the cluster does not know a broker that is to be drained. The drain of a mistyped id would
/// succeed at once, and a script would go on to stop the broker that was meant.
pub(super) async fn refuse_unknown_brokers(cluster: &Cluster, layout: &Layout, drain: &Drain) -> ToolResult {
    let unseen = Vec::from_iter(drain.brokers.iter().filter(|id| layout.broker(**id).is_none()));
    if unseen.is_empty() {
        return Ok(());
    }
    let registrations = cluster.registrations_with_fenced().await?;
    for id in unseen {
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

/// Metadata leaves out the topics that the user may not describe, and a drain would leave them behind. So
/// this asks by name for each topic that only the disks have, and fails if that is denied.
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
    log_dirs.sort_by(|a, b| a.path.cmp(&b.path));
    let mut disks = Vec::new();
    for (position, log_dir) in log_dirs.into_iter().enumerate() {
        disks.push(disk(node.id, position, log_dir, stored));
    }
    Broker {
        id: node.id,
        is_live: true,
        rack: node.rack.clone(),
        disks,
    }
}

/// Describes the disk at this position of its broker's list, and enters its replicas in `stored`.
fn disk(broker_id: i32, position: usize, log_dir: LogDir, stored: &mut Stored) -> Disk {
    let (replica_count, mut replica_bytes) = (log_dir.replicas.len(), 0_u64);
    for reported in log_dir.replicas {
        let bytes = u64::try_from(reported.size_bytes).unwrap_or(0);
        replica_bytes = replica_bytes.saturating_add(bytes);
        let replica = stored.entry((reported.partition, broker_id)).or_default();
        if reported.is_future {
            replica.future = Some((position, bytes));
        } else {
            replica.disk = Some(position);
            replica.bytes = bytes;
        }
    }
    let (total_bytes, used_bytes) = match (log_dir.total_bytes, log_dir.usable_bytes) {
        (Some(total), Some(usable)) if total > 0 => (Some(total), total.saturating_sub(usable)),
        _ => (None, 0),
    };
    Disk {
        path: log_dir.path,
        is_offline: log_dir.error.is_some(),
        is_cordoned: log_dir.is_cordoned,
        total_bytes,
        replica_count,
        replica_bytes,
        other_bytes: used_bytes.saturating_sub(replica_bytes),
        is_alone: false,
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
        let live_broker = brokers.iter().find(|broker| broker.id == *id && broker.is_live);
        // The controller may not have heard of a failed disk yet. So a replica also counts as offline if its
        // broker has such a disk and does not list the replica.
        let has_log = found.is_some_and(|it| it.disk.is_some());
        let is_lost = |broker: &Broker| !has_log && broker.disks.iter().any(|disk| disk.is_offline);
        let is_offline = described.offline_replicas.contains(id) || live_broker.is_none_or(is_lost);
        // A copy to another disk outlives the failure of its source, but is no move, since it can never end.
        let found = found.filter(|_| has_log || !is_offline);
        Replica {
            broker: *id,
            is_offline,
            ..found.cloned().unwrap_or_default()
        }
    };
    let (ids, adding, removing_ids) = match reassignments.get(&name) {
        Some(moving) => (&moving.replicas, &moving.adding[..], &moving.removing[..]),
        None => (&described.replicas, &[][..], &[][..]),
    };
    let all: Vec<Replica> = ids.iter().map(replica).collect();
    let bytes = all.iter().map(|replica| replica.bytes).max().unwrap_or(0);
    let is_up = |id: &i32| {
        all.iter()
            .any(|replica| replica.broker == *id && !replica.is_offline)
    };
    let leader = described.leader.filter(is_up);
    let (removing, replicas): (Vec<Replica>, Vec<Replica>) = all
        .into_iter()
        .partition(|replica| removing_ids.contains(&replica.broker));
    PartitionLayout {
        bytes,
        leader,
        isr: described.isr.clone(),
        adding: adding.to_vec(),
        name,
        replicas,
        removing,
    }
}
