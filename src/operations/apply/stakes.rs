//! Asks the cluster what is at stake in the topics that a plan deletes or grows. The names of topics are
//! free, so only their records and their clients tell whether an application depends on them.

use std::collections::{BTreeMap, BTreeSet};

use crate::plan::{Change, Plan};
use crate::survey::Found;
use kavka_cluster_client::activity::{Direction, GroupTie, Usage, one_line};
use kavka_cluster_client::admin::offsets::IsolationLevel::ReadUncommitted;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::TopicPartition;
use kavka_concepts::activity::clients::ApplicationId;
use kavka_concepts::node_report::CONSOLE_CLIENT_ID;
use kavka_copying::{BACKUP_CLIENT_ID, MIRROR_CLIENT_ID};
use kavka_io::clock::{Clock, SystemClock};
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};

/// A use of a topic counts for so long.
const RECENT_MS: i64 = 24 * 3_600_000;
/// These read whatever topics there are, and depend on none.
const ONLOOKERS: [&str; 3] = [BACKUP_CLIENT_ID, MIRROR_CLIENT_ID, CONSOLE_CLIENT_ID];

#[derive(Debug, Clone, Default)]
pub(crate) struct Stakes {
    /// Those of the plan's stateful topics that have records, or a partition that does not answer.
    pub with_records: BTreeSet<String>,
    /// Why each topic counts as in use.
    pub uses: BTreeMap<String, String>,
}

pub(crate) async fn stakes(cluster: &Cluster, found: &Found, plan: &Plan) -> ClusterResult<Stakes> {
    let deleted = Vec::from_iter(plan.stages.values().flatten().filter_map(|change| match change {
        Change::DeleteTopic(name) => Some(name.as_str()),
        _ => None,
    }));
    let partitions_of = |name: &str| {
        let count = found.state.topics.get(name).and_then(|it| it.partitions);
        Vec::from_iter((0..count.unwrap_or(0)).map(|index| TopicPartition::new(name, index)))
    };
    let offsets = async |partitions: &[TopicPartition], timestamp: i64| {
        cluster
            .list_offsets(partitions.to_vec(), timestamp, ReadUncommitted)
            .await
    };
    let mut stakes = Stakes::default();
    let partitions = Vec::from_iter(plan.stateful.iter().flat_map(|name| partitions_of(name)));
    let starts = offsets(&partitions, EARLIEST).await?;
    for (partition, end) in offsets(&partitions, LATEST).await? {
        if !matches!((starts.get(&partition), end), (Some(Ok(start)), Ok(end)) if *start == end) {
            stakes.with_records.insert(partition.topic.to_string());
        }
    }
    if deleted.is_empty() {
        return Ok(stakes);
    }
    // Apache Kafka keeps no record of its clients, and kavka shows it only to some users.
    let mut usage = cluster.usage_of(&deleted).await.unwrap_or_default();
    if usage.coverage.nodes.is_empty() || !usage.coverage.missing.is_empty() {
        let partitions = Vec::from_iter(deleted.iter().flat_map(|name| partitions_of(name)));
        let recent = offsets(&partitions, SystemClock::new().now_ms() - RECENT_MS).await?;
        for (partition, _) in recent.iter().filter(|(_, offset)| !matches!(offset, Ok(..0))) {
            let cause = "it may have got records within a day, and its writers cannot be seen";
            stakes.uses.insert(partition.topic.to_string(), cause.to_owned());
        }
        // A running application purges its repartition topics, so these may have no record at all.
        for name in deleted.iter().filter(|name| found.looks_like_streams(name)) {
            let cause = "it looks like a topic of Kafka Streams, and its clients cannot be seen";
            stakes.uses.insert((*name).to_owned(), cause.to_owned());
        }
    }
    usage.coverage.missing.clear();
    cluster.add_groups_to(&mut usage).await;
    if !usage.coverage.missing.is_empty() {
        let cause = "a group that does not answer may read it";
        stakes
            .uses
            .extend(deleted.iter().map(|name| ((*name).to_owned(), cause.to_owned())));
    }
    let uses = deleted
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), use_of(&usage, name)?)));
    stakes.uses.extend(uses);
    Ok(stakes)
}

/// An application that has gone uses nothing, however lately it did.
fn use_of(usage: &Usage, topic: &str) -> Option<String> {
    if let Some((group, _)) = usage.groups_of(topic).find(|(_, tie)| **tie == GroupTie::Member) {
        return Some(format!("the group {group} reads it"));
    }
    let is_running = |id: &ApplicationId| {
        !ONLOOKERS.contains(&id.client_id.as_str())
            && usage
                .applications
                .iter()
                .any(|it| it.id == *id && it.connections > 0)
    };
    [(Direction::Writes, "writes"), (Direction::Reads, "reads")]
        .into_iter()
        .find_map(|(direction, verb)| {
            let mut users = usage.users_of(topic, direction).into_iter();
            let (id, _) = users
                .find(|(id, last_ms)| usage.now_ms.saturating_sub(*last_ms) < RECENT_MS && is_running(id))?;
            Some(format!("{} {verb} it", one_line(id)))
        })
}
