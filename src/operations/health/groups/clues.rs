//! Asks what the findings on groups need besides the ages of their unread records. What cannot be read is
//! left out, because many who may watch a cluster may not read its records or configs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::backlogs::{AGES_TIME_MAX, Backlog, Backlogs, OffsetsAtTime};
use super::pace::MOMENTS_MS;
use kavka_cluster_client::admin::lag::{GroupLag, Position};
use kavka_cluster_client::{Cluster, Metadata};
use kavka_concepts::{ConfigResource, TopicPartition};

/// Records are fetched for only so many groups, from the one with the most lag on.
const GROUPS_MAX: usize = 50;
/// A partition stands out if its lag is more than this many times the median of its group.
const LAG_FACTOR: i64 = 4;
/// A member that begins at the end of a partition looks it up within this time after a rebalance.
const START_MS: i64 = 5000;
/// A coordinator forgets old rebalances, so older records may precede the members.
const ARRIVALS_MS: i64 = 600_000;

/// The limits of a topic whose policy is to delete.
#[derive(Debug, Default)]
pub(crate) struct RetentionLimits {
    pub(crate) ms: Option<i64>,
    pub(crate) bytes: Option<i64>,
}

pub(crate) async fn ask(cluster: &Cluster, metadata: &Metadata, lags: &[GroupLag], now_ms: i64) -> Backlogs {
    let positions = || lags.iter().flat_map(|group| &group.positions);
    let unread = Vec::from_iter(positions().filter(|it| it.lag() > 0));
    let paced = lags
        .iter()
        .filter(|group| group.lag > 0)
        .flat_map(|group| &group.positions);
    let paced = Vec::from_iter(paced.filter(|it| it.earlier.is_some()));
    let (mut backlogs, limits_by_topic, moments_ago, arrivals_by_group) = tokio::join!(
        Backlogs::ask(cluster, metadata, lags, now_ms),
        retention_limits(cluster, &unread),
        OffsetsAtTime::ask(cluster, paced, now_ms - MOMENTS_MS),
        arrivals(cluster, metadata, lags, now_ms)
    );
    add_newest_ages(cluster, metadata, lags, &mut backlogs).await;
    Backlogs {
        limits_by_topic,
        moments_ago,
        arrivals_by_group,
        ..backlogs
    }
}

async fn add_newest_ages(cluster: &Cluster, metadata: &Metadata, lags: &[GroupLag], backlogs: &mut Backlogs) {
    let stable = lags.iter().filter(|group| group.state == "Stable");
    let uneven = stable.filter_map(|group| {
        let usual = median_lag(group).saturating_mul(LAG_FACTOR);
        let mut all = backlogs.of(group).iter();
        all.any(|it| it.position.lag() > usual && backlogs.is_behind(it) == Some(true))
            .then_some((&group.group_id, usual))
    });
    let usual_lags: BTreeMap<_, _> = uneven.take(GROUPS_MAX).collect();
    let mut suspects = Vec::<&mut Backlog>::new();
    for (id, all) in &mut backlogs.by_group {
        if let Some(usual) = usual_lags.get(id) {
            suspects.extend(all.iter_mut().filter(|it| it.position.lag() > *usual));
        }
    }
    // The very last offset may be that of a transaction's marker.
    let newest = suspects.iter().map(|it| {
        let unread = it.position.unread();
        Position::new(&it.position.partition, unread.end.saturating_sub(2), &unread)
    });
    let newest = Vec::from_iter(newest);
    let ages = cluster
        .unread_ages(metadata, &Vec::from_iter(&newest), backlogs.now_ms, AGES_TIME_MAX)
        .await;
    for (backlog, age) in suspects.into_iter().zip(ages) {
        backlog.newest_age_ms = age.and_then(Result::ok);
    }
}

fn median_lag(group: &GroupLag) -> i64 {
    let mut lags = Vec::from_iter(group.positions.iter().map(Position::lag));
    lags.sort_unstable();
    lags.get(lags.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// A consumer that begins at the end of an idle partition has nothing to commit. So only the records
/// count that have arrived since it got the partition.
async fn arrivals(
    cluster: &Cluster,
    metadata: &Metadata,
    lags: &[GroupLag],
    now_ms: i64,
) -> BTreeMap<String, Vec<(TopicPartition, i64)>> {
    let mut searches = Vec::new();
    for group in lags.iter().filter(|it| it.state == "Stable") {
        let held = held_without_any_commit(group);
        if let Some(rebalanced_ms) = group.rebalanced_ms.filter(|_| !held.is_empty()) {
            let time_ms = rebalanced_ms.saturating_add(START_MS).max(now_ms - ARRIVALS_MS);
            searches.push((group, held, time_ms));
        }
    }
    searches.truncate(GROUPS_MAX);
    let offsets = searches
        .iter()
        .map(|(_, held, time_ms)| OffsetsAtTime::ask(cluster, held.clone(), *time_ms));
    let mut arrived = Vec::new();
    for ((group, held, _), offsets) in searches.iter().zip(join_all(offsets).await) {
        for position in held {
            let first = position.log().end - offsets.written_since(position).unwrap_or(0);
            arrived.push((
                &group.group_id,
                Position::new(&position.partition, first, position.log()),
            ));
        }
    }
    let positions = Vec::from_iter(arrived.iter().map(|(_, position)| position));
    let ages = cluster
        .unread_ages(metadata, &positions, now_ms, AGES_TIME_MAX)
        .await;
    let mut by_group = BTreeMap::<_, Vec<_>>::new();
    for ((id, position), age) in arrived.into_iter().zip(ages) {
        if let Some(Ok(age_ms @ 1..)) = age {
            by_group
                .entry(id.clone())
                .or_default()
                .push((position.partition, age_ms));
        }
    }
    by_group
}

/// A member that is catching up may commit in one partition after the other, so one commit clears it.
fn held_without_any_commit(group: &GroupLag) -> Vec<&Position> {
    if group.uncommitted.is_empty() || group.partitions_without_end > 0 {
        return Vec::new();
    }
    let committed: BTreeSet<_> = group.positions.iter().map(|it| &it.partition).collect();
    let assignments = group.members().iter().map(|member| &member.assignment);
    let held: BTreeSet<_> = assignments
        .filter(|all| !all.iter().any(|it| committed.contains(it)))
        .flatten()
        .collect();
    Vec::from_iter(group.uncommitted.iter().filter(|it| held.contains(&it.partition)))
}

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
