//! Looks for partitions in which a group is far behind, while it keeps up in its others.

use std::collections::BTreeMap;

use kavka_cluster_client::admin::group_members::GroupDescription;
use kavka_cluster_client::admin::lag::{GroupLag, Position};
use kavka_cluster_client::{ByPartition, Cluster, ClusterResult, Metadata};
use kavka_collections::stable_sort::CollectByInsert;
use kavka_concepts::TopicPartition;
use kavka_io::clock::{Clock, SystemClock};

/// Only so many groups are looked at, from the one with the most lag on, and so many partitions of each.
const GROUPS_MAX: usize = 50;
const PARTITIONS_MAX: usize = 100;
/// A partition stands out if its lag is more than this many times the median of its group.
const LAG_FACTOR: i64 = 4;

#[derive(Debug)]
pub(crate) struct LaggingPartition {
    pub(crate) group: String,
    pub(crate) position: Position,
    /// By the timestamp of the first record that is left to read.
    pub(crate) age_ms: i64,
    /// The client id and the host of the member that has it.
    pub(crate) owner: (String, String),
}

/// What cannot be read is left out. Many who may watch a cluster may not read its records.
pub(super) async fn ask(cluster: &Cluster, metadata: &Metadata, lags: &[GroupLag]) -> Vec<LaggingPartition> {
    let stable = lags.iter().filter(|group| group.state == "Stable");
    let uneven = stable.filter(|group| standing_out(group).next().is_some());
    let groups = Vec::from_iter(uneven.take(GROUPS_MAX));
    if groups.is_empty() {
        return Vec::new();
    }
    let described = describe(cluster, &groups).await;
    // A group keeps its offsets in topics that it no longer reads, so only assigned partitions count.
    let mut suspects = BTreeMap::<TopicPartition, LaggingPartition>::new();
    for group in groups {
        let Some(Ok(description)) = described.get(&group.group_id) else {
            continue;
        };
        for position in standing_out(group).take(PARTITIONS_MAX) {
            let mut members = description.members.iter();
            let known = suspects.get(&position.partition);
            // Of two groups in one partition, the one that is further behind is looked at.
            if known.is_none_or(|known| position.lag() > known.position.lag())
                && let Some(member) = members.find(|member| member.assignment.contains(&position.partition))
            {
                let suspect = LaggingPartition {
                    group: group.group_id.clone(),
                    position: position.clone(),
                    age_ms: 0,
                    owner: (member.client_id.clone(), member.host.clone()),
                };
                suspects.insert(position.partition.clone(), suspect);
            }
        }
    }
    with_ages(cluster, metadata, suspects).await
}

pub(super) async fn describe(
    cluster: &Cluster,
    groups: &[&GroupLag],
) -> BTreeMap<String, ClusterResult<GroupDescription>> {
    let ids = |are_streams| {
        let of_kind = groups
            .iter()
            .filter(|group| group.is_streams_group == are_streams);
        Vec::from_iter(of_kind.map(|group| group.group_id.clone()))
    };
    let mut described = cluster.describe_consumer_groups(&ids(false)).await;
    for (id, group) in cluster.describe_streams_groups(&ids(true)).await {
        described.insert(id, group.map(|group| group.description()));
    }
    described
}

/// Producers may set old timestamps, so a partition stays a suspect only if its newest records are much
/// younger than the first that is left to read.
async fn with_ages(
    cluster: &Cluster,
    metadata: &Metadata,
    suspects: BTreeMap<TopicPartition, LaggingPartition>,
) -> Vec<LaggingPartition> {
    let ranges = |records_max: i64| -> BTreeMap<_, _> {
        let unread = suspects
            .iter()
            .map(|(partition, it)| (partition.clone(), it.position.unread()));
        let last = unread.map(|(it, all)| (it, all.start.max(all.end.saturating_sub(records_max))..all.end));
        last.collect_by_insert()
    };
    // The very last offset may be that of a transaction's marker.
    let (all, newest) = (ranges(i64::MAX), ranges(2));
    let (of_next, of_newest) = tokio::join!(
        cluster.first_record_times(metadata, &all),
        cluster.first_record_times(metadata, &newest)
    );
    let now_ms = SystemClock::new().now_ms();
    let aged = suspects.into_iter().filter_map(|(partition, suspect)| {
        let age = |times: &ByPartition<Option<i64>>| {
            let time_ms = times.get(&partition)?.clone().ok()??;
            (time_ms >= 0).then(|| now_ms.saturating_sub(time_ms))
        };
        let age_ms = age(&of_next)?;
        (age(&of_newest)? < age_ms / 2).then_some(LaggingPartition { age_ms, ..suspect })
    });
    aged.collect()
}

fn standing_out(group: &GroupLag) -> impl Iterator<Item = &Position> {
    let mut lags = Vec::from_iter(group.positions.iter().map(Position::lag));
    let middle = lags.len().saturating_sub(1) / 2;
    let median = if lags.is_empty() {
        0
    } else {
        *lags.select_nth_unstable(middle).1
    };
    let positions = group.positions.iter();
    positions.filter(move |position| position.lag() > median.saturating_mul(LAG_FACTOR))
}
