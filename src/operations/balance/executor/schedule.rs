//! Decides which moves start now, which are waited for, and which can be reverted. Pure.
//!
//! A change is all that the plan does to one partition.

use std::collections::{BTreeMap, BTreeSet};

use super::journal::Journal;
use super::{PARTITIONS_PER_REQUEST, Pace, Refusals};
use crate::layout::{Drain, Layout, PartitionLayout};
use crate::planner::{Change, Place};
use kavka_concepts::TopicPartition;

/// A move of fewer bytes is small: it is over before the next look at the cluster.
const SMALL_BYTES: u64 = 1 << 20;
/// This many small moves count as one move. So a small move has the weight 1, and any other this weight.
const SMALL_MOVES_IN_ONE: usize = 16;

pub(super) const NO_OLD_COPY: &str = "none of its old replicas is in sync, so reverting could lose records";

pub(crate) struct Schedule<'a> {
    waiting: Vec<&'a Change>,
    pace: Pace,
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
    pub(crate) fn new(waiting: Vec<&'a Change>, pace: Pace) -> Self {
        Self { waiting, pace }
    }

    pub(crate) fn waiting(&self) -> impl Iterator<Item = &'a Change> {
        self.waiting.iter().copied()
    }

    /// Takes out the changes that may start now, and drops those that are out of date. If no move of ours
    /// is running, one change starts however busy its brokers are, since the moves of others may never end.
    pub(crate) fn take_next(&mut self, layout: &Layout, has_running_moves: bool) -> Vec<&'a Change> {
        let (mut usage, mut starting) = (Usage::of(layout), Vec::new());
        let Pace {
            starts_max: mut starts_left,
            fill_percent_max,
            ..
        } = self.pace;
        // The most that the moves from and to one broker may weigh at a time.
        let weight_max = self.pace.moves_per_broker.saturating_mul(SMALL_MOVES_IN_ONE);
        for change in std::mem::take(&mut self.waiting) {
            let partition = match layout.partition(&change.partition) {
                Some(partition) if is_current(layout, partition, change) => partition,
                _ => continue,
            };
            let targets = || change.moves.iter().map(|planned| &planned.to);
            let (brokers, weight) = (busy_brokers(partition, change), weight(partition));
            let is_free = |id: &i32| usage.weights.get(id).unwrap_or(&0) + weight <= weight_max;
            let is_only_move = !has_running_moves && starting.is_empty();
            let is_within_limits = starting.len() < PARTITIONS_PER_REQUEST
                && (change.moves.is_empty() || starts_left > 0)
                && (is_only_move || brokers.iter().all(is_free));
            if is_within_limits
                && targets().all(|to| usage.has_room(layout, to, partition.bytes, fill_percent_max))
            {
                usage.add_weight(brokers, weight);
                for to in targets() {
                    usage.add_arrival(to.broker, disk_at(layout, to), partition.bytes);
                }
                starts_left -= usize::from(!change.moves.is_empty());
                starting.push(change);
            } else {
                self.waiting.push(change);
            }
        }
        starting
    }
}

/// The brokers on which the change would weigh: its targets, and the leader if a replica goes to another
/// broker, because the new replica fetches from the leader.
fn busy_brokers(partition: &PartitionLayout, change: &Change) -> BTreeSet<i32> {
    let mut brokers: BTreeSet<i32> = change.moves.iter().map(|planned| planned.to.broker).collect();
    if change
        .moves
        .iter()
        .any(|planned| planned.from.broker != planned.to.broker)
    {
        brokers.extend(partition.leader);
    }
    brokers
}

/// Whether the partition is still as the plan found it, and the target disks still take replicas.
///
/// The partition must have a leader, because otherwise nobody knows which replica has all records. It must
/// not be moving, because a new target would replace that of the running move, and could remove a replica
/// before its successor is in sync.
fn is_current(layout: &Layout, partition: &PartitionLayout, change: &Change) -> bool {
    let is_open = |to: &Place| {
        let Some(broker) = layout.broker(to.broker) else {
            return false;
        };
        let takes_it =
            !layout.would_keep_less(to.broker, partition) && !layout.in_maintenance.contains(&to.broker);
        broker.is_live
            && (change.before.contains(&to.broker) || takes_it)
            && broker
                .disks
                .get(disk_at(layout, to))
                .is_some_and(|disk| disk.is_open())
    };
    let is_as_planned = !partition.is_moving() && partition.brokers() == change.before;
    partition.leader.is_some() && is_as_planned && change.moves.iter().all(|it| is_open(&it.to))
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
            let mut brokers = BTreeSet::<i32>::new();
            if partition.is_reassigning() {
                brokers.extend(partition.leader);
            }
            for replica in &partition.replicas {
                // Bytes arrive for a `future` copy on another disk, or for a replica that is being added.
                let is_new = partition.adding.contains(&replica.broker);
                let (disk, copied_bytes) = match replica.future {
                    Some(future) => future,
                    None if is_new => (replica.disk.unwrap_or(0), replica.bytes),
                    None => continue,
                };
                brokers.insert(replica.broker);
                usage.add_arrival(replica.broker, disk, partition.bytes.saturating_sub(copied_bytes));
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

    /// True if the disk stays within `percent` of its size with all that is to arrive. The plan counts
    /// on the replicas that leave a disk, but they may not have left yet.
    fn has_room(&self, layout: &Layout, to: &Place, bytes: u64, percent: u64) -> bool {
        let position = disk_at(layout, to);
        let arriving = self
            .arrivals
            .get(&(to.broker, position))
            .unwrap_or(&0)
            .saturating_add(bytes);
        let disk = layout
            .broker(to.broker)
            .and_then(|broker| broker.disks.get(position));
        disk.is_some_and(|disk| disk.replica_bytes.saturating_add(arriving) <= disk.limit(percent))
    }
}

/// The running moves to wait for: ours, and those of others that can make progress and still have a replica
/// on the brokers or disks that are being drained.
pub(super) fn awaited<'a>(layout: &'a Layout, journal: &Journal, drain: &Drain) -> Vec<&'a PartitionLayout> {
    let is_awaited = |partition: &&PartitionLayout| {
        let is_ours = journal.started.contains_key(&partition.name);
        is_ours
            || (layout.can_end(partition)
                && partition
                    .all_replicas()
                    .any(|replica| drain.covers(layout, replica)))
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
pub(crate) fn has_old_copy(partition: &PartitionLayout, isr: &[i32]) -> bool {
    let mut old = partition
        .all_replicas()
        .filter(|it| !partition.adding.contains(&it.broker));
    partition.leader.is_some() && old.any(|it| !it.is_offline && isr.contains(&it.broker))
}

pub(super) fn reverts(layout: &Layout, partitions: &[&PartitionLayout]) -> Reverts {
    let mut reverts = Reverts::default();
    for partition in partitions {
        let name = &partition.name;
        if partition.is_reassigning() && !has_old_copy(partition, &partition.isr) {
            reverts.unsafe_ones.insert(name.clone(), NO_OLD_COPY.to_owned());
            continue;
        }
        if partition.is_reassigning() {
            reverts.reassignments.push(name.clone());
        }
        for replica in partition.replicas.iter().filter(|it| it.future.is_some()) {
            let paths = reverts.log_dirs.entry(replica.broker).or_default();
            if let Some(disk) = layout.disk_of(replica) {
                paths.insert(name.clone(), disk.path.clone());
            }
        }
    }
    reverts
}
