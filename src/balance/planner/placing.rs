//! The planner's three most important goals: it empties what is drained, spreads partitions over racks, and
//! relieves full disks. Pure.
//!
//! The function of each goal returns true if it has moved a replica. Partitions, brokers, disks and racks are
//! named by their positions. A `Slot` is one replica, and a `Spot` is a broker with one of its disks. An open
//! broker is one that may receive replicas, and a partition with a hold has to stay as it is.
//!
//! A disk has three marks, from low to high. Moves fill it up to `FILL_PERCENT`. Above `FULL_PERCENT` it
//! gives replicas away, down to the first mark. A drain that finds no other room fills it up to
//! `BRIM_PERCENT`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Goal;
use super::state::{Slot, Spot, State};
use crate::balance::layout::{BRIM_PERCENT, FILL_PERCENT, FULL_PERCENT};
use crate::stable_sort::{CollectByInsert, StableSort};

pub(super) fn drain(state: &mut State<'_>) -> bool {
    let is_due = |it: &usize| state.holds[*it].is_none() && state.slots[*it].iter().any(Slot::must_leave);
    let mut partitions: Vec<usize> = (0..state.slots.len()).filter(is_due).collect();
    // The small ones fit into the gaps that the large ones leave.
    partitions.stable_sort_by_key(|partition| Reverse(state.size(*partition)));
    let mut has_moved = false;
    for partition in partitions {
        match drain_partition(state, partition) {
            Some(()) => has_moved = true,
            // A partition is drained in full or not at all, so its moves so far are taken back.
            None => state.send_home(partition),
        }
    }
    has_moved
}

/// Moves each replica of the partition that has to leave. `None` if one of them fits nowhere.
fn drain_partition(state: &mut State<'_>, partition: usize) -> Option<()> {
    loop {
        let slots = &state.slots[partition];
        // The controller refuses a new assignment that still names a cordoned broker, which is live but not
        // open. So once one replica has changed its broker, the replicas on such brokers must go too.
        let is_reassigned = slots.iter().any(Slot::has_left);
        let is_refused =
            |broker: usize| state.layout.brokers[broker].is_live && !state.brokers[broker].is_open;
        let mut leaving = slots
            .iter()
            .filter(|it| it.must_leave() || (is_reassigned && is_refused(it.at.broker)));
        let Some(from) = leaving.next().map(|slot| slot.at.broker) else {
            return Some(());
        };
        // The lowest rank wins. In the order of importance, a target should cost the partition no rack, stay
        // below `FILL_PERCENT`, be another disk of the same broker, add a rack, and be the least crowded.
        let rank = |to: &usize| {
            if *to != from && state.slot(partition, *to).is_some() {
                return None;
            }
            let spot_below_fill = state.spot_on(partition, *to, FILL_PERCENT);
            let spot = spot_below_fill.or_else(|| state.spot_on(partition, *to, BRIM_PERCENT))?;
            let rack_gain = state.rack_gain(partition, from, *to);
            Some((
                (
                    rack_gain < 0,
                    spot_below_fill.is_none(),
                    *to != from,
                    -rack_gain,
                    crowding(state, partition, *to),
                ),
                spot,
            ))
        };
        let (_, spot) = state.open.iter().filter_map(rank).min_by_key(|(rank, _)| *rank)?;
        state.relocate(partition, from, spot, Goal::Drain);
    }
}

/// Orders brokers by how well one more replica of the partition suits the later goals: by their replicas of
/// the same topic, then by all their replicas, then by their bytes. Lower is better.
fn crowding(state: &State<'_>, partition: usize, broker: usize) -> (usize, usize, u64) {
    let sums = &state.brokers[broker];
    (state.siblings(partition, broker), sums.replicas, sums.bytes)
}

/// The racks that can receive replicas.
pub(super) fn open_racks(state: &State<'_>) -> BTreeSet<usize> {
    state
        .open
        .iter()
        .filter_map(|broker| state.brokers[*broker].rack)
        .collect_by_insert()
}

/// A broker that shares its rack with another replica, if one of `racks` has none.
pub(super) fn doubled_in_rack(state: &State<'_>, partition: usize, racks: &BTreeSet<usize>) -> Option<usize> {
    let brokers = || state.slots[partition].iter().map(|slot| slot.at.broker);
    let replicas_in = |rack: usize| {
        brokers()
            .filter(|it| state.brokers[*it].rack == Some(rack))
            .count()
    };
    racks.iter().find(|rack| replicas_in(**rack) == 0)?;
    brokers().find(|it| state.brokers[*it].rack.is_some_and(|rack| replicas_in(rack) > 1))
}

pub(super) fn spread_over_racks(state: &mut State<'_>) -> bool {
    let (racks, mut has_moved) = (open_racks(state), false);
    for partition in 0..state.slots.len() {
        while doubled_in_rack(state, partition, &racks).is_some() {
            let mut brokers: Vec<usize> = state.slots[partition].iter().map(|it| it.at.broker).collect();
            brokers.stable_sort_by_key(|from| Reverse(crowding(state, partition, *from)));
            let way = |from: usize| Some((from, best_spot(state, partition, from, 1)?));
            let Some((from, spot)) = brokers.into_iter().find_map(way) else {
                break;
            };
            state.relocate(partition, from, spot, Goal::Racks);
            has_moved = true;
        }
    }
    has_moved
}

/// The least crowded other broker that may take the replica, if the partition gains at least `rack_gain_min`
/// racks by it. So 1 asks for a further rack, and 0 only that none is lost.
fn best_spot(state: &State<'_>, partition: usize, from: usize, rack_gain_min: i32) -> Option<Spot> {
    let brokers = state
        .open
        .iter()
        .filter(|to| state.rack_gain(partition, from, **to) >= rack_gain_min);
    // `way` gives the disk on which the replica would land, unless something forbids the move.
    let spots = brokers.filter_map(|to| state.way(partition, from, *to).ok());
    spots.min_by_key(|spot| crowding(state, partition, spot.broker))
}

pub(super) fn relieve_full_disks(state: &mut State<'_>) -> bool {
    // Listing what may move takes a pass over all partitions, so it waits until a disk is found full.
    let (mut movable, mut has_moved) = (None, false);
    for broker in state.open.clone() {
        for disk in 0..state.brokers[broker].disks.len() {
            if excess(state, broker, disk, FULL_PERCENT) > 0 {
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
    partitions.stable_sort_by_key(|partition| state.size(*partition));
    // There are two passes. The first goes from large to small, and takes only what frees no more than is
    // needed. The second goes from small to large and may overshoot, so the smallest that suffices ends it.
    let large_first = partitions.iter().rev().map(|it| (*it, false));
    let mut has_moved = false;
    for (partition, may_overshoot) in large_first.chain(partitions.iter().map(|it| (*it, true))) {
        let excess = excess(state, broker, disk, FILL_PERCENT);
        let is_here = state
            .slot(partition, broker)
            .is_some_and(|slot| slot.at.disk == Some(disk));
        if !is_here || excess == 0 || (state.size(partition) > excess && !may_overshoot) {
            continue;
        }
        let on_same_broker = state.spot_on(partition, broker, FILL_PERCENT);
        if let Some(spot) = on_same_broker.or_else(|| best_spot(state, partition, broker, 0)) {
            state.relocate(partition, broker, spot, Goal::DiskSpace);
            has_moved = true;
        }
    }
    has_moved
}
