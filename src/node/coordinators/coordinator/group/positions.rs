//! Copies the offsets of the groups for the metrics of lag.
//!
//! A page has no room for all groups that have ever committed. Those with members come first. The others
//! follow by their last commits, because consumers that assign partitions themselves are no members.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use super::metrics::SHARDS_TIMEOUT;
use super::offsets::OffsetKey;
use super::service::GroupCoordinatorService;
use super::shard::GroupShard;
use kavka_concepts::TopicPartition;
use kavka_protocol::StrBytes;

/// A shard looks at this many groups in one operation, so that its requests do not wait long.
const GROUPS_AT_ONCE: usize = 256;

/// The partition of a group's shard, and its id.
type PlacedGroup = (i32, StrBytes);

/// The offset is `None` for a start.
type Position = (OffsetKey, Option<i64>);

impl GroupShard {
    /// The next groups, each with the time of its last commit.
    fn last_commits_after(&self, after: Bound<StrBytes>) -> Vec<(Option<i64>, StrBytes)> {
        let next = self.groups.range((after, Bound::Unbounded)).take(GROUPS_AT_ONCE);
        let last_ms = |id| {
            self.offsets
                .of_group(id)
                .map(|(_, it)| it.commit_timestamp_ms)
                .max()
        };
        next.map(|(id, _)| (last_ms(id), id.clone())).collect()
    }
}

impl GroupCoordinatorService {
    /// Returns at most `limit` offsets, group by group, and the number of further ones that are known to
    /// exist. It blocks like [`Self::collect_metrics`].
    pub fn committed_offsets(&self, limit: usize) -> (Vec<(OffsetKey, i64)>, usize) {
        self.executor.block_on(async {
            let (shards, live, stored) = self.responsive_shards().await;
            let mut positions = Vec::new();
            let mut is_whole = self.add_positions(&live, limit, &mut positions).await;
            if positions.len() < limit {
                let (mut others, are_all) = self.groups_by_last_commit(&shards).await;
                let live = BTreeSet::from_iter(&live);
                others.retain(|group| !live.contains(group));
                is_whole &= self.add_positions(&others, limit, &mut positions).await && are_all;
            }
            // Once all are read, the offsets that the shards hide must not count as unread.
            let unread = match is_whole && positions.len() < limit {
                true => 0,
                false => stored.saturating_sub(positions.iter().filter(|it| it.1.is_some()).count()),
            };
            let name = |key: &OffsetKey| TopicPartition::new(key.topic.as_str(), key.partition);
            let starts = positions.iter().filter(|it| it.1.is_none()).map(|it| name(&it.0));
            let log_starts = self.starts.log_starts_for_list(starts.collect()).await;
            let known = positions.into_iter().filter_map(|(key, offset)| {
                let offset = offset.or_else(|| log_starts.get(&name(&key)).copied())?;
                Some((key, offset))
            });
            (known.collect(), unread)
        })
    }

    /// Returns the partitions of the shards that answer, their groups with members, and their number of
    /// offsets. All are asked at once, so that one that hangs does not use up the time of the others.
    async fn responsive_shards(&self) -> (Vec<i32>, Vec<PlacedGroup>, usize) {
        let asked = self.runtime.partition_ids().into_iter().map(|partition| {
            let read = self.runtime.read(partition, move |shard, _| {
                let live = shard.groups.iter().filter(|(_, it)| it.member_count() > 0);
                let live = Vec::from_iter(live.map(|(id, _)| (partition, id.clone())));
                (partition, live, shard.offsets.count())
            });
            timeout(SHARDS_TIMEOUT, read)
        });
        let (mut shards, mut all_live, mut stored) = (Vec::new(), Vec::new(), 0);
        for (partition, live, count) in join_all(asked).await.into_iter().flatten().flatten() {
            shards.push(partition);
            all_live.extend(live);
            stored += count;
        }
        (shards, all_live, stored)
    }

    /// The group that has committed last comes first. Also returns whether the time was enough for all.
    async fn groups_by_last_commit(&self, shards: &[i32]) -> (Vec<PlacedGroup>, bool) {
        let (deadline, mut groups, mut are_all) = (Instant::now() + SHARDS_TIMEOUT, Vec::new(), true);
        for &partition in shards {
            let mut after = Bound::Unbounded;
            loop {
                let read = self
                    .runtime
                    .read(partition, |shard, _| shard.last_commits_after(after));
                let Ok(Ok(slice)) = timeout_at(deadline, read).await else {
                    are_all = false;
                    break;
                };
                let last = slice.get(GROUPS_AT_ONCE - 1).map(|(_, id)| id.clone());
                groups.extend(slice.into_iter().map(|(last_ms, id)| (last_ms, (partition, id))));
                let Some(last) = last else { break };
                after = Bound::Excluded(last);
            }
        }
        groups.sort_by_key(|(last_ms, _)| Reverse(*last_ms));
        (groups.into_iter().map(|(_, group)| group).collect(), are_all)
    }

    /// Adds the positions of the groups in their order, up to the limit. Returns false if a shard has failed.
    async fn add_positions(&self, groups: &[PlacedGroup], limit: usize, all: &mut Vec<Position>) -> bool {
        let (deadline, mut is_whole) = (Instant::now() + SHARDS_TIMEOUT, true);
        for chunk in groups.chunks(GROUPS_AT_ONCE) {
            let room = limit - all.len();
            if room == 0 || Instant::now() >= deadline {
                return room == 0;
            }
            let mut by_shard = BTreeMap::<i32, Vec<_>>::new();
            for (rank, (partition, id)) in chunk.iter().enumerate() {
                by_shard.entry(*partition).or_default().push((rank, id.clone()));
            }
            let asked = by_shard.into_iter().map(|(partition, ids)| {
                let image = self.metadata.image();
                let read = self.runtime.read(partition, move |shard, _| {
                    let positions = ids.iter().flat_map(|(rank, id)| {
                        let stored = shard
                            .offsets
                            .positions_of(id, &image)
                            .map(|(key, at)| (key, Some(at)));
                        let starts = shard.listed_starts(id, &image).into_iter().map(|key| (key, None));
                        stored.chain(starts).map(move |position| (*rank, position))
                    });
                    Vec::from_iter(positions.take(room))
                });
                timeout_at(deadline, read)
            });
            let mut ranked = Vec::new();
            for answer in join_all(asked).await {
                match answer {
                    Ok(Ok(positions)) => ranked.extend(positions),
                    _ => is_whole = false,
                }
            }
            ranked.sort_by_key(|(rank, _)| *rank);
            all.extend(ranked.into_iter().map(|(_, position)| position).take(room));
        }
        is_whole
    }
}
