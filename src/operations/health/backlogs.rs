//! Asks how old the records are that groups have left to read, who should read them, and when they expire.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::diagnosis::PATIENCE_MS;
use kavka_cluster_client::admin::lag::{GroupLag, Position};
use kavka_cluster_client::{Cluster, ClusterError, Metadata};
use kavka_collections::stable_sort::StableSort;
use kavka_concepts::ConfigResource;

/// A healthy group has unread records between two commits, but none that are this old.
pub(crate) const BEHIND_MS: i64 = 60_000;
/// Each age takes a fetch, so a large cluster gets only the most telling ones.
const AGES_TIME_MAX: Duration = Duration::from_secs(1);
const DESCRIBED_GROUPS_MAX: usize = 200;

/// What one group has left to read in one partition.
#[derive(Debug)]
pub(crate) struct Backlog {
    pub(crate) position: Position,
    /// By the timestamp of the first record. It is 0 if only markers and aborted records are left.
    pub(crate) age_ms: Option<i64>,
    /// Why the age is unknown, unless the time for asking was used up.
    pub(crate) error: Option<ClusterError>,
    /// For how long the offset has not moved although the group had members. Apache Kafka does not tell.
    pub(crate) standing_ms: Option<i64>,
    /// If the group keeps restarting, how long ago its last runs began.
    pub(crate) retried_ms: Option<i64>,
    /// The client id and the host of the member that has the partition.
    pub(crate) owner: Option<(String, String)>,
}

/// The limits of a topic whose policy is to delete.
#[derive(Debug, Default)]
pub(crate) struct RetentionLimits {
    pub(crate) ms: Option<i64>,
    pub(crate) bytes: Option<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    pub(crate) by_group: BTreeMap<String, Vec<Backlog>>,
    pub(crate) limits_by_topic: BTreeMap<String, RetentionLimits>,
}

impl Backlogs {
    pub(crate) fn of(&self, group: &GroupLag) -> &[Backlog] {
        self.by_group.get(&group.group_id).map_or(&[], Vec::as_slice)
    }

    /// The age of the oldest unread record, of those whose age is known.
    pub(crate) fn lag_ms(&self, group: &GroupLag) -> Option<i64> {
        match self.of(group) {
            [] => (group.partitions_without_end == 0).then_some(0),
            backlogs => backlogs.iter().filter_map(|it| it.age_ms).max(),
        }
    }

    pub(crate) fn partitions_without_age(&self, group: &GroupLag) -> usize {
        group.partitions_without_end + self.of(group).iter().filter(|it| it.age_ms.is_none()).count()
    }
}

/// The positions with unread records, in the order in which their ages are asked. One overdue offset of each
/// group comes first, so that a group with many partitions hides no other.
pub(crate) fn by_urgency(lags: &[GroupLag], now_ms: i64) -> Vec<(&GroupLag, &Position)> {
    let stands_for = |it: &Position, ms: i64| {
        it.unchanged_since_ms
            .is_some_and(|since_ms| since_ms <= now_ms - ms)
    };
    let mut waiting = Vec::new();
    for group in lags {
        let unread = group.positions.iter().filter(|it| it.lag() > 0);
        let overdue = unread.clone().filter(|it| stands_for(it, PATIENCE_MS));
        let worst = overdue.max_by_key(|it| it.lag());
        waiting.extend(unread.map(|it| (worst == Some(it), group, it)));
    }
    // A lag of 1 is most often a transaction's marker, at which an idle group stands for ever.
    waiting.stable_sort_by_key(|(is_worst, _, it)| {
        let standing = [PATIENCE_MS, BEHIND_MS].map(|ms| stands_for(it, ms));
        Reverse((*is_worst, it.lag() > 1, standing, it.lag()))
    });
    waiting.into_iter().map(|(_, group, it)| (group, it)).collect()
}

pub(super) async fn ask(cluster: &Cluster, metadata: &Metadata, lags: &[GroupLag], now_ms: i64) -> Backlogs {
    let ago = |time_ms: i64| now_ms.saturating_sub(time_ms);
    let waiting = by_urgency(lags, now_ms);
    let positions = Vec::from_iter(waiting.iter().map(|(_, position)| *position));
    let (ages, limits_by_topic) = tokio::join!(
        cluster.unread_ages(metadata, &positions, now_ms, AGES_TIME_MAX),
        retention_limits(cluster, &positions)
    );
    let mut backlogs = Backlogs {
        limits_by_topic,
        ..Backlogs::default()
    };
    for ((group, position), age) in waiting.into_iter().zip(ages) {
        let backlog = Backlog {
            position: position.clone(),
            error: age.clone().and_then(Result::err),
            age_ms: age.and_then(Result::ok),
            standing_ms: position.unchanged_since_ms.map(ago),
            retried_ms: position.retried_since_ms.map(ago),
            owner: None,
        };
        backlogs
            .by_group
            .entry(group.group_id.clone())
            .or_default()
            .push(backlog);
    }
    add_owners(cluster, lags, &mut backlogs).await;
    backlogs
}

async fn add_owners(cluster: &Cluster, lags: &[GroupLag], backlogs: &mut Backlogs) {
    let longest_wait_ms = |group: &GroupLag| {
        backlogs
            .of(group)
            .iter()
            .filter_map(|it| it.standing_ms.min(it.age_ms))
            .max()
    };
    let mut groups = Vec::from_iter(
        lags.iter()
            .filter_map(|group| Some((longest_wait_ms(group)?, group))),
    );
    if groups.is_empty() {
        return;
    }
    groups.stable_sort_by_key(|(wait_ms, _)| Reverse(*wait_ms));
    let groups = Vec::from_iter(groups.iter().take(DESCRIBED_GROUPS_MAX).map(|(_, group)| *group));
    for (id, description) in super::stuck_partitions::describe(cluster, &groups).await {
        let mut owners = BTreeMap::new();
        for member in description.iter().flat_map(|it| &it.members) {
            owners.extend(member.assignment.iter().map(|partition| (partition, member)));
        }
        for backlog in backlogs.by_group.get_mut(&id).into_iter().flatten() {
            let owner = owners.get(&backlog.position.partition);
            backlog.owner = owner.map(|it| (it.client_id.clone(), it.host.clone()));
        }
    }
}

/// A topic whose configs cannot be read is left out.
async fn retention_limits(cluster: &Cluster, positions: &[&Position]) -> BTreeMap<String, RetentionLimits> {
    let (mut topics, mut limits) = (BTreeSet::new(), BTreeMap::new());
    topics.extend(positions.iter().map(|it| &*it.partition.topic));
    if topics.is_empty() {
        return limits;
    }
    let resources = Vec::from_iter(topics.into_iter().map(ConfigResource::topic));
    let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
    let described = cluster.describe_configs(&resources, Some(&keys)).await;
    for (topic, configs) in described.into_iter().flatten() {
        let value = |key: &str| {
            configs
                .iter()
                .flatten()
                .find(|it| it.name.as_str() == key)?
                .value
                .as_deref()
        };
        let limit = |key: &str| value(key)?.trim().parse().ok().filter(|limit: &i64| *limit >= 0);
        if value("cleanup.policy").is_some_and(|policy| policy.contains("delete")) {
            let (ms, bytes) = (limit("retention.ms"), limit("retention.bytes"));
            limits.insert(topic.name.to_string(), RetentionLimits { ms, bytes });
        }
    }
    limits
}
