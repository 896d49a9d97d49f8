//! The metrics of the group coordinator, under the names of Kafka's `group-coordinator-metrics`, and the
//! groups that it reports as troubles of the node, which keep rebalancing or get no tasks.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};

use super::service::GroupCoordinatorService;
use super::shard::GroupShard;
use super::shard::groups::Group;
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::trouble_list::TroubleList;
use kavka_metrics::Page;
use kavka_protocol::StrBytes;

/// A shard that hangs on its disk must not hold up the page. Its groups are left out after this long.
pub(super) const SHARDS_TIMEOUT: Duration = Duration::from_secs(2);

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

fn count_of(counts: &GroupCounts, kind: &'static str, state: &'static str) -> f64 {
    counts.get(&(kind, state)).copied().unwrap_or(0) as f64
}

/// Writes the metrics of Kafka's `GroupMetadataManager`, which count only classic groups.
fn write_manager_metrics(page: &mut Page, counts: &GroupCounts, offsets: usize) {
    let mut write = |name: &str, value: f64| {
        page.value(("kafka.coordinator.group", "GroupMetadataManager", name), value);
    };
    let classic_groups = |state: &'static str| count_of(counts, "classic", state);
    write("NumOffsets", offsets as f64);
    write(
        "NumGroups",
        CLASSIC_STATES.iter().copied().map(classic_groups).sum(),
    );
    for &state in CLASSIC_STATES {
        write(&format!("NumGroups{state}"), classic_groups(state));
    }
}

/// Writes the number of groups of each type, and then for each type the number in each state.
fn write_group_counts(page: &mut Page, counts: &GroupCounts) {
    let mut totals: Vec<(&str, f64)> = Vec::new();
    for &(kind, states) in STATES {
        totals.push((
            kind,
            states.iter().map(|&state| count_of(counts, kind, state)).sum(),
        ));
    }
    write_gauge(page, "group-count", "protocol", &totals);
    for &(kind, states) in STATES {
        let by_state = Vec::from_iter(states.iter().map(|&state| (state, count_of(counts, kind, state))));
        write_gauge(page, &format!("{kind}-group-count"), "state", &by_state);
    }
}

/// Writes a gauge with one label. Each of `counts` is a value of that label with its count.
fn write_gauge(page: &mut Page, name: &str, label: &str, counts: &[(&str, f64)]) {
    let labelled = Vec::from_iter(counts.iter().map(|&(value, count)| ([(label, value)], count)));
    let samples = labelled.iter().map(|(labels, count)| (&labels[..], *count));
    page.gauge(("kafka.server", "group-coordinator-metrics", name), samples);
}

fn unready_streams_group((id, group): (&StrBytes, &Group)) -> Option<(i64, TroubleKind)> {
    let Group::Streams(streams) = group else {
        return None;
    };
    let ((since_ms, cause), group) = (streams.obstacle()?, id.to_string());
    Some((since_ms, TroubleKind::StreamsGroupUnready { group, cause }))
}

impl GroupCoordinatorService {
    /// Blocks until the shards have answered, so it must not be called from a task.
    pub fn collect_metrics(&self, page: &mut Page) {
        let (counts, offsets) = self.executor.block_on(self.count_groups_and_offsets());
        write_manager_metrics(page, &counts, offsets);
        write_group_counts(page, &counts);
        self.write_counters(page);
    }

    fn write_counters(&self, page: &mut Page) {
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
            let no_labels: &[(&str, &str)] = &[];
            let sample = (no_labels, counter.load(Relaxed) as f64);
            page.counter(("kafka.server", "group-coordinator-metrics", name), [sample]);
        }
    }

    /// Adds the groups that keep rebalancing, and the streams groups without tasks. A shard that has not
    /// answered within `patience` is left out.
    pub async fn add_troubles(&self, list: &mut TroubleList, patience: Duration) {
        let now_ms = list.now_ms;
        let asked = self.runtime.partition_ids().into_iter().map(|partition| {
            let read = self.runtime.read(partition, move |shard, _| {
                let mut troubles = shard.restless_groups(now_ms);
                troubles.extend(shard.groups.iter().filter_map(unready_streams_group));
                troubles
            });
            timeout(patience, read)
        });
        for answer in join_all(Vec::from_iter(asked)).await {
            let Ok(Ok(groups)) = answer else { continue };
            for (since_ms, kind) in groups {
                list.add_by_wall_clock(Some(since_ms), kind);
            }
        }
    }

    async fn count_groups_and_offsets(&self) -> (GroupCounts, usize) {
        let deadline = Instant::now() + SHARDS_TIMEOUT;
        let (mut counts, mut offsets) = (GroupCounts::new(), 0);
        for partition in self.runtime.partition_ids() {
            let read = self.runtime.read(partition, |shard, _| {
                (shard.count_groups(), shard.offsets.count())
            });
            if let Ok(Ok((counts_of_shard, offsets_of_shard))) = timeout_at(deadline, read).await {
                offsets += offsets_of_shard;
                for (key, count) in counts_of_shard {
                    *counts.entry(key).or_default() += count;
                }
            }
        }
        (counts, offsets)
    }
}
