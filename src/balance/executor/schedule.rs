//! Decides which moves start now, which are waited for, and which can be reverted. Pure.
//!
//! The layout is the cluster as it was last seen. A change is all that the plan does to one partition, and
//! the journal lists the moves that this tool has started.

use std::collections::{BTreeMap, BTreeSet};

use super::journal::Journal;
use super::{PARTITIONS_PER_REQUEST, Refusals};
use crate::balance::layout::{BRIM_PERCENT, Drain, Layout, PartitionLayout};
use crate::balance::planner::{Change, Place};
use crate::common::TopicPartition;
use crate::stable_sort::CollectByInsert;

/// A move of fewer bytes is over before the next look at the cluster, so several count as one. Such a move
/// has the weight 1, and any other the weight `SMALL_MOVES_IN_ONE`.
const SMALL_BYTES: u64 = 1 << 20;
const SMALL_MOVES_IN_ONE: usize = 16;

pub(super) const NO_OLD_COPY: &str = "none of its old replicas is in sync, so reverting could lose records";

pub(super) struct Schedule<'a> {
    waiting: Vec<&'a Change>,
    /// The most that the moves from and to one broker may weigh at a time.
    weight_max: usize,
}

/// What the running moves, also those of others, take up.
#[derive(Default)]
struct Usage {
    weights: BTreeMap<i32, usize>,
    /// The bytes that have yet to arrive, by broker and disk.
    arrivals: BTreeMap<(i32, usize), u64>,
}

/// How to undo our running moves.
#[derive(Debug, Default)]
pub(super) struct Reverts {
    /// These are to be cancelled.
    pub(super) reassignments: Vec<TopicPartition>,
    /// By broker, the present directory of each replica that is being copied to another one.
    pub(super) log_dirs: BTreeMap<i32, BTreeMap<TopicPartition, String>>,
    /// These must go on, each for the given reason.
    pub(super) unsafe_ones: Refusals,
}

impl<'a> Schedule<'a> {
    pub(super) fn new(waiting: Vec<&'a Change>, moves_per_broker: usize) -> Self {
        Self {
            waiting,
            weight_max: moves_per_broker.saturating_mul(SMALL_MOVES_IN_ONE),
        }
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &'a Change> {
        self.waiting.iter().copied()
    }

    /// Takes out the changes that may start now, and drops those that are out of date. Unless moves of ours
    /// are running, one change starts however busy its brokers are, since the moves of others may never end.
    pub(super) fn take_next(&mut self, layout: &Layout, has_running_moves: bool) -> Vec<&'a Change> {
        let (mut usage, mut starting) = (Usage::of(layout), Vec::new());
        self.waiting.retain(|change| {
            let Some(partition) = layout
                .partition(&change.partition)
                .filter(|it| is_current(layout, it, change))
            else {
                return false;
            };
            let targets = || change.moves.iter().map(|it| &it.to);
            let is_copied = change.moves.iter().any(|it| it.from.broker != it.to.broker);
            // A new replica on another broker fetches from the leader, so the move weighs on that, too.
            let source = partition.leader.filter(|_| is_copied);
            let brokers: BTreeSet<i32> = targets().map(|to| to.broker).chain(source).collect_by_insert();
            let weight = weight(partition);
            let is_free = |id: &i32| usage.weights.get(id).unwrap_or(&0) + weight <= self.weight_max;
            let may_start = (brokers.iter().all(is_free) || (!has_running_moves && starting.is_empty()))
                && starting.len() < PARTITIONS_PER_REQUEST
                && targets().all(|to| usage.has_room(layout, to, partition.bytes));
            if may_start {
                usage.add_weight(brokers, weight);
                for to in targets() {
                    usage.add_arrival(to.broker, disk_at(layout, to), partition.bytes);
                }
                starting.push(*change);
            }
            !may_start
        });
        starting
    }
}

/// Whether the partition is still as the plan found it, and the target disks still take replicas.
///
/// Without a leader nobody knows which replica has all records. A new target for a partition that is being
/// moved would replace somebody's, and could remove a replica before its successor is in sync.
fn is_current(layout: &Layout, partition: &PartitionLayout, change: &Change) -> bool {
    let is_open = |to: &Place| {
        let disks = layout
            .broker(to.broker)
            .filter(|it| it.is_live)
            .map(|it| &it.disks);
        disks
            .and_then(|disks| disks.get(disk_at(layout, to)))
            .is_some_and(|disk| disk.is_open())
    };
    partition.leader.is_some()
        && !partition.is_moving()
        && partition.brokers() == change.before
        && change.moves.iter().all(|it| is_open(&it.to))
}

/// The position of the place's disk. A place names none if its broker has only one.
fn disk_at(layout: &Layout, place: &Place) -> usize {
    let mut disks = layout.broker(place.broker).into_iter().flat_map(|it| &it.disks);
    disks
        .position(|disk| Some(&disk.path) == place.log_dir.as_ref())
        .unwrap_or(0)
}

fn weight(partition: &PartitionLayout) -> usize {
    if partition.bytes < SMALL_BYTES {
        1
    } else {
        SMALL_MOVES_IN_ONE
    }
}

impl Usage {
    fn of(layout: &Layout) -> Self {
        let mut usage = Self::default();
        for partition in layout.partitions.iter().filter(|it| it.is_moving()) {
            let mut brokers = BTreeSet::from_iter(partition.leader.filter(|_| partition.is_reassigning()));
            for replica in &partition.replicas {
                // Bytes arrive for a replica that is being added, or for a `future` copy on another disk.
                let is_new = partition.adding.contains(&replica.broker);
                let copy = is_new.then_some((replica.disk.unwrap_or(0), replica.bytes));
                if let Some((disk, bytes)) = replica.future.or(copy) {
                    brokers.insert(replica.broker);
                    usage.add_arrival(replica.broker, disk, partition.bytes.saturating_sub(bytes));
                }
            }
            usage.add_weight(brokers, weight(partition));
        }
        usage
    }

    fn add_weight(&mut self, brokers: BTreeSet<i32>, weight: usize) {
        for broker in brokers {
            *self.weights.entry(broker).or_default() += weight;
        }
    }

    fn add_arrival(&mut self, broker: i32, disk: usize, bytes: u64) {
        let sum = self.arrivals.entry((broker, disk)).or_default();
        *sum = sum.saturating_add(bytes);
    }

    /// True if the disk stays within `BRIM_PERCENT` of its size with all that is to arrive. The plan counts
    /// on the replicas that leave a disk, but they may not have left yet.
    fn has_room(&self, layout: &Layout, to: &Place, bytes: u64) -> bool {
        let position = disk_at(layout, to);
        let arriving = self
            .arrivals
            .get(&(to.broker, position))
            .unwrap_or(&0)
            .saturating_add(bytes);
        let disk = layout
            .broker(to.broker)
            .and_then(|broker| broker.disks.get(position));
        disk.is_some_and(|disk| disk.replica_bytes.saturating_add(arriving) <= disk.limit(BRIM_PERCENT))
    }
}

/// The running moves to wait for: ours, and those of others that can make progress and still have a replica
/// on the brokers or disks that are being drained.
pub(super) fn awaited<'a>(layout: &'a Layout, journal: &Journal, drain: &Drain) -> Vec<&'a PartitionLayout> {
    let is_awaited = |it: &&PartitionLayout| {
        let can_end = it.leader.is_some() && it.adding.iter().all(|id| layout.is_live(*id));
        journal.started.contains_key(&it.name)
            || (can_end && it.all_replicas().any(|it| drain.covers(layout, it)))
    };
    layout
        .partitions
        .iter()
        .filter(|it| it.is_moving())
        .filter(is_awaited)
        .collect()
}

/// Whether a replica from before the reassignment is in sync. Without one, a revert by a controller that may
/// elect uncleanly would delete the only replicas with all records.
pub(super) fn has_old_copy(partition: &PartitionLayout, isr: &[i32]) -> bool {
    let mut old = partition
        .all_replicas()
        .filter(|it| !partition.adding.contains(&it.broker));
    partition.leader.is_some() && old.any(|it| !it.is_offline && isr.contains(&it.broker))
}

pub(super) fn reverts(layout: &Layout, journal: &Journal) -> Reverts {
    let mut reverts = Reverts::default();
    for partition in journal.started.keys().filter_map(|name| layout.partition(name)) {
        let name = &partition.name;
        if partition.is_reassigning() && !has_old_copy(partition, &partition.isr) {
            reverts.unsafe_ones.insert(name.clone(), NO_OLD_COPY.to_owned());
            continue;
        }
        reverts
            .reassignments
            .extend(partition.is_reassigning().then(|| name.clone()));
        for replica in partition.replicas.iter().filter(|it| it.future.is_some()) {
            let path = layout
                .disk_of(replica)
                .map(|disk| (name.clone(), disk.path.clone()));
            reverts.log_dirs.entry(replica.broker).or_default().extend(path);
        }
    }
    reverts
}
