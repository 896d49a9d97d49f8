//! The metrics of the group coordinator, under the names of Kafka's `group-coordinator-metrics`, and the
//! troubles that it reports.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;

use super::offsets::OffsetKey;
use super::service::GroupCoordinatorService;
use super::shard::GroupShard;
use crate::common::trouble_list::TroubleList;
use crate::metrics::Page;

/// A shard that hangs on its disk must not hold up the page. Its groups are left out after this long.
const SHARDS_TIMEOUT: Duration = Duration::from_secs(2);

/// A shard copies this many offsets in one turn, so that its requests do not wait long.
const OFFSETS_AT_ONCE: usize = 1024;

/// Kafka's states of each type of group. No group is ever Dead here, but dashboards ask for that state.
const STATES: &[(&str, &[&str])] = &[
    ("classic", CLASSIC_STATES),
    (
        "consumer",
        &["Empty", "Assigning", "Reconciling", "Stable", "Dead"],
    ),
    ("share", &["Empty", "Stable", "Dead"]),
    (
        "streams",
        &["Empty", "NotReady", "Assigning", "Reconciling", "Stable", "Dead"],
    ),
];

const CLASSIC_STATES: &[&str] = &[
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Stable",
    "Dead",
];

/// The number of groups by type and state.
type GroupCounts = BTreeMap<(&'static str, &'static str), usize>;

impl GroupShard {
    fn count_groups(&self) -> GroupCounts {
        let mut counts = GroupCounts::new();
        for group in self.groups.values() {
            *counts.entry((group.type_name(), group.state_name())).or_default() += 1;
        }
        counts
    }
}

impl GroupCoordinatorService {
    /// Blocks until the shards have answered, so it must not be called from a task.
    pub(crate) fn collect_metrics(&self, page: &mut Page) {
        let (counts, offsets) = self.executor.block_on(self.count_groups());
        let count =
            |kind: &'static str, state: &'static str| counts.get(&(kind, state)).copied().unwrap_or(0) as f64;
        let write_of_manager = |name: &str, count: f64, page: &mut Page| {
            page.value(
                (
                    "kafka.coordinator.group",
                    "GroupMetadataManager",
                    &format!("Num{name}"),
                ),
                count,
            );
        };
        write_of_manager("Offsets", offsets as f64, page);
        write_of_manager(
            "Groups",
            CLASSIC_STATES.iter().map(|state| count("classic", state)).sum(),
            page,
        );
        for state in CLASSIC_STATES {
            write_of_manager(&format!("Groups{state}"), count("classic", state), page);
        }
        let mut write = |name: &str, samples: Vec<(Vec<(&str, &str)>, f64)>| {
            let samples = samples.iter().map(|(labels, value)| (&labels[..], *value));
            page.gauge(("kafka.server", "group-coordinator-metrics", name), samples);
        };
        let totals = STATES.iter().map(|&(kind, states)| {
            (
                vec![("protocol", kind)],
                states.iter().map(|state| count(kind, state)).sum(),
            )
        });
        write("group-count", totals.collect());
        for &(kind, states) in STATES {
            let by_state = states
                .iter()
                .map(|&state| (vec![("state", state)], count(kind, state)));
            write(&format!("{kind}-group-count"), by_state.collect());
        }
        let streams = &self.streams_counters;
        for (name, counter) in [
            ("share-group-rebalance", &self.share.rebalances),
            ("streams-group-rebalance", &streams.rebalances),
            (
                "streams-group-topology-description-set-success",
                &streams.descriptions_stored,
            ),
            (
                "streams-group-topology-description-set-error",
                &streams.descriptions_refused,
            ),
            (
                "streams-group-topology-description-get-success",
                &streams.descriptions_read,
            ),
        ] {
            let sample = (&[][..], counter.load(Relaxed) as f64);
            page.counter(("kafka.server", "group-coordinator-metrics", name), [sample]);
        }
    }

    /// Adds the groups that keep rebalancing. A shard that has not answered within `patience` is left out.
    pub(crate) async fn add_troubles(&self, list: &mut TroubleList, patience: Duration) {
        let now_ms = list.now_ms;
        let asked = self.runtime.partition_ids().into_iter().map(|partition| {
            let read = self
                .runtime
                .read(partition, move |shard, _| shard.restless_groups(now_ms));
            tokio::time::timeout(patience, read)
        });
        let answers = join_all(Vec::from_iter(asked)).await;
        for (since_ms, kind) in answers.into_iter().flatten().flatten().flatten() {
            list.add_by_wall_clock(Some(since_ms), kind);
        }
    }

    /// Also returns the number of committed offsets.
    async fn count_groups(&self) -> (GroupCounts, usize) {
        let (mut counts, deadline) = (GroupCounts::new(), tokio::time::Instant::now() + SHARDS_TIMEOUT);
        let mut offsets = 0;
        for partition in self.runtime.partition_ids() {
            let read = self.runtime.read(partition, |shard, _| {
                (shard.count_groups(), shard.offsets.count())
            });
            if let Ok(Ok((found, offsets_of_shard))) = tokio::time::timeout_at(deadline, read).await {
                offsets += offsets_of_shard;
                for (key, count) in found {
                    *counts.entry(key).or_default() += count;
                }
            }
        }
        (counts, offsets)
    }

    /// Returns each shard that answers, with its number of offsets. All are asked at once, so that one that
    /// hangs does not use up the time of the others.
    async fn responsive_shards(&self) -> Vec<(i32, usize)> {
        let asked = self
            .runtime
            .partition_ids()
            .into_iter()
            .map(|partition| async move {
                let read = self.runtime.read(partition, |shard, _| shard.offsets.count());
                Some((
                    partition,
                    tokio::time::timeout(SHARDS_TIMEOUT, read).await.ok()?.ok()?,
                ))
            });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Returns at most `limit` committed offsets, and the number of further ones that are known to exist. It
    /// blocks like [`Self::collect_metrics`].
    pub(crate) fn committed_offsets(&self, limit: usize) -> (Vec<(OffsetKey, i64)>, usize) {
        self.executor.block_on(async {
            let (mut all, mut unread) = (Vec::new(), 0);
            let responsive = self.responsive_shards().await;
            let deadline = tokio::time::Instant::now() + SHARDS_TIMEOUT;
            // Each shard is read in slices, each of which begins after the `last` key of the one before.
            for (partition, mut total) in responsive {
                let (before, mut last) = (all.len(), None);
                loop {
                    let (after, wanted) = (last.take(), OFFSETS_AT_ONCE.min(limit - all.len()));
                    let read = self.runtime.read(partition, move |shard, _| {
                        (
                            shard.offsets.positions_after(after, wanted),
                            shard.offsets.count(),
                        )
                    });
                    let Ok(Ok((slice, count))) = tokio::time::timeout_at(deadline, read).await else {
                        break;
                    };
                    // Only after a full slice can there be more to read, so `last` is `None` after a shorter
                    // one.
                    (last, total) = (slice.get(OFFSETS_AT_ONCE - 1).map(|(key, _)| key.clone()), count);
                    all.extend(slice);
                    if last.is_none() {
                        break;
                    }
                }
                unread += total.saturating_sub(all.len() - before);
            }
            (all, unread)
        })
    }
}
