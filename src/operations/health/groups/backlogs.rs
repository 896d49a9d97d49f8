//! Asks how old the records are that groups have left to read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::clues::RetentionLimits;
use crate::diagnosis::PATIENCE_MS;
use kavka_cluster_client::admin::lag::{GroupLag, Position};
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::{ByPartition, Cluster, ClusterError, Metadata};
use kavka_concepts::TopicPartition;

/// A healthy group has unread records between two commits, but none that are this old.
pub(crate) const BEHIND_MS: i64 = 60_000;
/// Each age takes a fetch, so a large cluster gets only the most telling ones.
pub(super) const AGES_TIME_MAX: Duration = Duration::from_secs(1);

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
    /// The age of the partition's newest record. It is asked only if this lag stands out in its group.
    pub(crate) newest_age_ms: Option<i64>,
}

impl Backlog {
    pub(crate) fn new(position: &Position, now_ms: i64) -> Self {
        let ago = |time_ms: i64| now_ms.saturating_sub(time_ms);
        Self {
            position: position.clone(),
            age_ms: None,
            error: None,
            standing_ms: position.unchanged_since_ms.map(ago),
            retried_ms: position.retried_since_ms.map(ago),
            newest_age_ms: None,
        }
    }

    /// Producers may set old timestamps, so an old record says little unless the newest one is much younger.
    pub(crate) fn has_much_younger_end(&self) -> Option<bool> {
        Some(Some(self.newest_age_ms?.saturating_mul(2)) < self.age_ms)
    }
}

/// The first offset from some time on in each partition, or -1 if it has no record since. That takes one
/// ListOffsets, which needs no right to read.
#[derive(Debug, Default)]
pub(crate) struct OffsetsAtTime(pub(crate) ByPartition<i64>);

impl OffsetsAtTime {
    pub(super) async fn ask(cluster: &Cluster, positions: Vec<&Position>, time_ms: i64) -> Self {
        let partitions: BTreeSet<_> = positions.iter().map(|it| it.partition.clone()).collect();
        if partitions.is_empty() {
            return Self::default();
        }
        let offsets = cluster.list_offsets(partitions, time_ms.max(0), IsolationLevel::ReadUncommitted);
        Self(offsets.await.unwrap_or_default())
    }

    /// How many offsets have been written to the partition since that time.
    pub(crate) fn written_since(&self, position: &Position) -> Option<i64> {
        match *self.0.get(&position.partition)?.as_ref().ok()? {
            first @ 0.. => Some(position.log().end.saturating_sub(first).max(0)),
            _ => Some(0),
        }
    }

    /// How many of the unread offsets are from before that time.
    pub(super) fn unread_before(&self, position: &Position) -> Option<i64> {
        let unread = position.unread();
        let offsets = unread.end.saturating_sub(unread.start);
        Some(offsets.saturating_sub(self.written_since(position)?).max(0))
    }
}

/// The fields from `moments_ago` on are filled by [`super::clues`].
#[derive(Debug, Default)]
pub struct Backlogs {
    pub(crate) now_ms: i64,
    pub(crate) by_group: BTreeMap<String, Vec<Backlog>>,
    /// As of [`BEHIND_MS`] ago, in all partitions of the topics in which a group lags.
    pub(crate) minute_ago: OffsetsAtTime,
    pub(crate) moments_ago: OffsetsAtTime,
    pub(crate) limits_by_topic: BTreeMap<String, RetentionLimits>,
    /// For each group, the partitions of members that have committed nothing, with the age of the first
    /// record that has arrived while they held them.
    pub(crate) arrivals_by_group: BTreeMap<String, Vec<(TopicPartition, i64)>>,
}

impl Backlogs {
    /// Fetches the next record of each position, as far as the time allows.
    pub async fn ask(cluster: &Cluster, metadata: &Metadata, lags: &[GroupLag], now_ms: i64) -> Self {
        Self::ask_ages(cluster, metadata, lags, now_ms, true).await
    }

    /// This is enough for [`Self::progress`], and fetches no record for a group that keeps up.
    pub async fn ask_of_old(cluster: &Cluster, metadata: &Metadata, lags: &[GroupLag], now_ms: i64) -> Self {
        Self::ask_ages(cluster, metadata, lags, now_ms, false).await
    }

    async fn ask_ages(
        cluster: &Cluster,
        metadata: &Metadata,
        lags: &[GroupLag],
        now_ms: i64,
        is_each_wanted: bool,
    ) -> Self {
        let waiting = by_urgency(lags, now_ms);
        let topics: BTreeSet<_> = waiting.iter().map(|(_, it)| &it.partition.topic).collect();
        let all = lags
            .iter()
            .flat_map(|it| it.positions.iter().chain(&it.uncommitted));
        let all = Vec::from_iter(all.filter(|it| topics.contains(&it.partition.topic)));
        let minute_ago = OffsetsAtTime::ask(cluster, all, now_ms - BEHIND_MS).await;
        let is_wanted = |it: &Position| is_each_wanted || minute_ago.unread_before(it) != Some(0);
        let wanted = Vec::from_iter(waiting.iter().map(|(_, it)| *it).filter(|it| is_wanted(it)));
        let ages = cluster
            .unread_ages(metadata, &wanted, now_ms, AGES_TIME_MAX)
            .await;
        let (mut ages, mut by_group) = (ages.into_iter(), BTreeMap::<_, Vec<_>>::new());
        for (group, position) in waiting {
            let mut backlog = Backlog::new(position, now_ms);
            match is_wanted(position).then(|| ages.next()).flatten().flatten() {
                Some(Ok(age_ms)) => backlog.age_ms = Some(age_ms),
                Some(Err(error)) => backlog.error = Some(error),
                None => {}
            }
            by_group.entry(group.group_id.clone()).or_default().push(backlog);
        }
        Self {
            now_ms,
            by_group,
            minute_ago,
            ..Self::default()
        }
    }

    pub(crate) fn of(&self, group: &GroupLag) -> &[Backlog] {
        self.by_group.get(&group.group_id).map_or(&[], Vec::as_slice)
    }

    /// The age of the oldest unread record, of those whose age is known.
    pub(crate) fn lag_ms(&self, group: &GroupLag) -> Option<i64> {
        match self.of(group) {
            [] => (!group.is_lower_bound()).then_some(0),
            backlogs => backlogs.iter().filter_map(|it| it.age_ms).max(),
        }
    }

    pub(crate) fn partitions_without_age(&self, group: &GroupLag) -> usize {
        group.partitions_without_end + self.of(group).iter().filter(|it| it.age_ms.is_none()).count()
    }
}

/// The positions with unread records, in the order in which their ages are asked. One overdue offset of each
/// group comes first, so that a group with many partitions hides no other.
fn by_urgency(lags: &[GroupLag], now_ms: i64) -> Vec<(&GroupLag, &Position)> {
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
    waiting.sort_by_key(|(is_worst, _, it)| {
        let standing = [PATIENCE_MS, BEHIND_MS].map(|ms| stands_for(it, ms));
        Reverse((*is_worst, it.lag() > 1, standing, it.lag()))
    });
    waiting.into_iter().map(|(_, group, it)| (group, it)).collect()
}

#[cfg(test)]
mod backlogs_test {
    use super::*;

    #[test]
    fn each_overdue_group_is_asked_before_any_other() {
        let position_with = |lag| Position::new(&TopicPartition::new("orders", 0), 0, &(0..lag));
        let groups = [(1, &[900][..]), (0, &[70, 80]), (0, &[1])].map(|(since_ms, lags)| {
            let mut group = GroupLag::default();
            group.positions.extend(lags.iter().copied().map(position_with));
            for position in &mut group.positions {
                position.unchanged_since_ms = Some(since_ms);
            }
            group
        });
        let order = by_urgency(&groups, PATIENCE_MS)
            .into_iter()
            .map(|(_, it)| it.lag());
        assert_eq!(Vec::from_iter(order), [80, 1, 70, 900]);
    }
}
