//! The planner's three most important goals: it empties what is drained, spreads partitions over racks, and
//! relieves full disks. Pure.
//!
//! The function of each goal returns true if it has moved a replica.
//!
//! A disk has three marks, from low to high. Moves fill it up to `FILL_PERCENT`. Above `FULL_PERCENT` it
//! gives replicas away, down to the first mark. A drain that finds no other room fills it up to
//! `BRIM_PERCENT`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Goal;
use super::state::{Slot, Spot, State};
use crate::layout::{FILL_PERCENT, FULL_PERCENT};

// The least that a partition must gain in racks by a move.
const ONE_MORE_RACK: i32 = 1;
const NO_RACK_LOST: i32 = 0;

/// How well a broker suits a drained replica. The lowest rank wins, and an earlier field weighs more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DrainRank {
    loses_rack: bool,
    exceeds_fill_mark: bool,
    changes_broker: bool,
    differs: bool,
    rack_gain: Reverse<i32>,
    crowding: Crowding,
}

/// How well one more replica of a partition on a broker suits the later goals. Lower is better, and an
/// earlier field weighs more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Crowding {
    replicas_of_topic: usize,
    replicas: usize,
    bytes: u64,
}

pub(super) fn drain(state: &mut State<'_>) -> bool {
    let is_due = |it: &usize| state.holds[*it].is_none() && state.slots[*it].iter().any(Slot::must_leave);
    let mut partitions: Vec<usize> = (0..state.slots.len()).filter(is_due).collect();
    // Large partitions go first. The small ones fit into the gaps that the large ones leave.
    partitions.sort_by_key(|partition| Reverse(state.size(*partition)));
    let mut has_moved = false;
    for partition in partitions {
        let is_complete = drain_partition(state, partition);
        if is_complete {
            has_moved = true;
        } else {
            // A partition is drained in full or not at all, so its moves so far are taken back.
            state.send_home(partition);
        }
    }
    has_moved
}

/// Moves each replica of the partition that has to leave. Returns false if one of them fits nowhere.
fn drain_partition(state: &mut State<'_>, partition: usize) -> bool {
    while let Some(from) = next_to_leave(state, partition) {
        let targets = state
            .open
            .iter()
            .filter_map(|to| drain_target(state, partition, from, *to));
        let Some((_, spot)) = targets.min_by_key(|(rank, _)| *rank) else {
            return false;
        };
        state.relocate(partition, from, spot, Goal::Drain);
    }
    true
}

/// The broker of a replica that has to leave. The controller refuses a new assignment that still names a
/// cordoned broker. So once one replica has changed its broker, those on cordoned brokers must go too.
fn next_to_leave(state: &State<'_>, partition: usize) -> Option<usize> {
    let slots = &state.slots[partition];
    let is_reassigned = slots.iter().any(Slot::has_left);
    let is_cordoned = |broker: usize| state.layout.brokers[broker].is_live && !state.brokers[broker].is_open;
    let leaving = slots
        .iter()
        .find(|slot| slot.must_leave() || (is_reassigned && is_cordoned(slot.at.broker)))?;
    Some(leaving.at.broker)
}

/// Where on the broker `to` the drained replica would land, and how good that is. `to` may be the replica's
/// own broker, if that has another disk.
fn drain_target(state: &State<'_>, partition: usize, from: usize, to: usize) -> Option<(DrainRank, Spot)> {
    let changes_broker = to != from;
    if changes_broker && state.slot(partition, to).is_some() {
        return None;
    }
    let spot_below_fill = state.spot_on(partition, to, FILL_PERCENT);
    let spot = spot_below_fill.or_else(|| state.spot_on(partition, to, state.drain_percent()))?;
    let rack_gain = state.rack_gain(partition, from, to);
    let rank = DrainRank {
        loses_rack: rack_gain < 0,
        exceeds_fill_mark: spot_below_fill.is_none(),
        changes_broker,
        differs: state.differs(partition, to),
        rack_gain: Reverse(rack_gain),
        crowding: crowding(state, partition, to),
    };
    Some((rank, spot))
}

fn crowding(state: &State<'_>, partition: usize, broker: usize) -> Crowding {
    let sums = &state.brokers[broker];
    Crowding {
        replicas_of_topic: state.siblings(partition, broker),
        replicas: sums.replicas,
        bytes: sums.bytes,
    }
}

/// The racks that can receive replicas.
pub(super) fn open_racks(state: &State<'_>) -> BTreeSet<usize> {
    state
        .open
        .iter()
        .filter_map(|broker| state.brokers[*broker].rack)
        .collect()
}

/// A broker that shares its rack with another replica, if one of `racks` has none.
pub(super) fn doubled_in_rack(state: &State<'_>, partition: usize, racks: &BTreeSet<usize>) -> Option<usize> {
    let brokers = || state.slots[partition].iter().map(|slot| slot.at.broker);
    let replicas_in = |rack: usize| {
        brokers()
            .filter(|it| state.brokers[*it].rack == Some(rack))
            .count()
    };
    if racks.iter().all(|rack| replicas_in(*rack) > 0) {
        return None;
    }
    brokers().find(|it| state.brokers[*it].rack.is_some_and(|rack| replicas_in(rack) > 1))
}

pub(super) fn spread_over_racks(state: &mut State<'_>) -> bool {
    let (racks, mut has_moved) = (open_racks(state), false);
    for partition in 0..state.slots.len() {
        while doubled_in_rack(state, partition, &racks).is_some() {
            let mut brokers: Vec<usize> = state.slots[partition].iter().map(|it| it.at.broker).collect();
            brokers.sort_by_key(|from| Reverse(crowding(state, partition, *from)));
            // Of the replicas whose move would gain a rack, the one on the most crowded broker moves.
            let move_of = |from: usize| Some((from, best_spot(state, partition, from, ONE_MORE_RACK)?));
            let Some((from, spot)) = brokers.into_iter().find_map(move_of) else {
                break;
            };
            state.relocate(partition, from, spot, Goal::Racks);
            has_moved = true;
        }
    }
    has_moved
}

/// The least crowded other broker that may take the replica, if the partition gains at least `rack_gain_min`
/// racks by it.
fn best_spot(state: &State<'_>, partition: usize, from: usize, rack_gain_min: i32) -> Option<Spot> {
    let brokers = state
        .open
        .iter()
        .filter(|to| state.rack_gain(partition, from, **to) >= rack_gain_min);
    // `way` gives the disk on which the replica would land, unless something forbids the move.
    let spots = brokers.filter_map(|to| state.way(partition, from, *to).ok());
    spots.min_by_key(|spot| {
        (
            state.differs(partition, spot.broker),
            crowding(state, partition, spot.broker),
        )
    })
}

pub(super) fn relieve_full_disks(state: &mut State<'_>) -> bool {
    // Listing what may move takes a pass over all partitions, so it waits until a disk is found full.
    let (mut movable, mut has_moved) = (None, false);
    for broker in state.open.clone() {
        for disk in 0..state.brokers[broker].disks.len() {
            if excess(state, broker, disk, FULL_PERCENT) > 0 && state.is_in_scope(broker) {
                let movable = movable.get_or_insert_with(|| state.movable(0..state.slots.len()));
                has_moved |= relieve(state, broker, disk, &movable[broker]);
            }
        }
    }
    has_moved
}

/// The bytes by which the disk is filled beyond `percent`.
pub(super) fn excess(state: &State<'_>, broker: usize, disk: usize, percent: u64) -> u64 {
    let limit = state.layout.brokers[broker].disks[disk].limit(percent);
    state.brokers[broker].disks[disk].bytes.saturating_sub(limit)
}

/// Moves replicas of these partitions off the disk, until it is down to `FILL_PERCENT` or none can go.
fn relieve(state: &mut State<'_>, broker: usize, disk: usize, partitions: &[usize]) -> bool {
    let disks = state
        .open
        .iter()
        .flat_map(|to| (0..state.brokers[*to].disks.len()).map(move |it| (*to, it)));
    let most_room = disks
        .filter_map(|(to, disk)| state.room(to, disk, FILL_PERCENT))
        .max();
    // An empty partition frees nothing, and one that is larger than the most room fits nowhere.
    let fits = |it: &usize| (1..=most_room.unwrap_or(0)).contains(&state.size(*it));
    let mut partitions: Vec<usize> = partitions.iter().copied().filter(fits).collect();
    partitions.sort_by_key(|partition| state.size(*partition));
    // There are two passes. The first goes from large to small, and takes only what frees no more than is
    // needed. The second goes from small to large and may overshoot, so the smallest that suffices ends it.
    let excess_now = |state: &State<'_>| excess(state, broker, disk, FILL_PERCENT);
    let mut has_moved = false;
    for &partition in partitions.iter().rev() {
        if state.size(partition) <= excess_now(state) {
            has_moved |= move_off_disk(state, partition, broker, disk);
        }
    }
    for &partition in &partitions {
        if excess_now(state) > 0 {
            has_moved |= move_off_disk(state, partition, broker, disk);
        }
    }
    has_moved
}

/// Moves the replica to a disk of its broker, or else to another broker. Returns false if it is not on this
/// disk, or fits nowhere.
fn move_off_disk(state: &mut State<'_>, partition: usize, broker: usize, disk: usize) -> bool {
    let is_here = state
        .slot(partition, broker)
        .is_some_and(|slot| slot.at.disk == Some(disk));
    if !is_here {
        return false;
    }
    let on_same_broker = state.spot_on(partition, broker, FILL_PERCENT);
    let Some(spot) = on_same_broker.or_else(|| best_spot(state, partition, broker, NO_RACK_LOST)) else {
        return false;
    };
    state.relocate(partition, broker, spot, Goal::DiskSpace);
    true
}
