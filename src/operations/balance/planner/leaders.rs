//! The last goal: evens out preferred leaders by reordering replicas. Pure.
//!
//! A broker that must give leaderships away may share no partition with one that leads too few. So they are
//! passed along a chain from the giver to the taker, in which each broker in between takes one and gives one.
//! When no chain is left, no better order exists.

use std::collections::{BTreeMap, VecDeque};

use super::Scope;
use super::state::{Slot, State};

/// `handovers[from][&to]` lists the partitions whose leadership the broker `from` could hand to the broker
/// `to`. An entry is stale if the partition has another leader by now.
type Handovers = Vec<BTreeMap<usize, Vec<usize>>>;

/// An odd multiplier, 2^64 divided by the golden ratio, which scatters consecutive numbers.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// One link of a chain: the broker `from` hands the leadership of the partition to `to`.
#[derive(Clone, Copy)]
struct ChainLink {
    partition: usize,
    from: usize,
    to: usize,
}

pub(super) fn even_out(state: &mut State<'_>) {
    let mut counts: Vec<usize> = state.loads().iter().map(|load| load.leaders).collect();
    let mut handovers = first_handovers(state);
    let mut givers = state.open.clone();
    while let Some(giver) = givers.iter().copied().max_by_key(|broker| counts[*broker]) {
        if !(state.has_time)() {
            return;
        }
        let Some(chain) = find_chain(state, &mut handovers, &counts, giver) else {
            givers.retain(|broker| *broker != giver);
            continue;
        };
        for ChainLink { partition, from, to } in chain {
            // The new leader goes to the front, and the other replicas keep their order.
            let slots = &mut state.slots[partition];
            let position = slots.iter().position(|slot| slot.at.broker == to).unwrap_or(0);
            slots[..=position].rotate_right(1);
            counts[from] -= 1;
            counts[to] += 1;
            offer(state, &mut handovers, partition);
        }
    }
}

/// Offers each partition that has a replica without a hold.
fn first_handovers(state: &State<'_>) -> Handovers {
    let may_change = |&partition: &usize| {
        // The relief of a disk reorders only what it moves.
        let is_in_scope =
            |slot: &&Slot| !matches!(state.bounds.scope, Scope::FullDisks(_)) || slot.has_left();
        let mut slots = state.slots[partition].iter().filter(is_in_scope);
        slots.any(|slot| state.hold(partition, slot).is_none())
    };
    let mut partitions: Vec<usize> = (0..state.slots.len()).filter(may_change).collect();
    // Each list is used from its end, so the partitions that are reassigned anyway are sorted last. Otherwise
    // the order is scattered, so that leaderships are taken from all topics alike.
    partitions.sort_by_cached_key(|&partition| {
        let is_reassigned = state.slots[partition].iter().any(Slot::has_left);
        (is_reassigned, (partition as u64).wrapping_mul(SCATTER))
    });
    let mut handovers: Handovers = vec![BTreeMap::new(); state.brokers.len()];
    for partition in partitions {
        offer(state, &mut handovers, partition);
    }
    handovers
}

/// Notes that the partition's present leader could hand it to each of its followers on an open broker.
fn offer(state: &State<'_>, handovers: &mut Handovers, partition: usize) {
    if let [leader, followers @ ..] = &state.slots[partition][..] {
        for follower in followers.iter().filter(|it| state.brokers[it.at.broker].is_open) {
            handovers[leader.at.broker]
                .entry(follower.at.broker)
                .or_default()
                .push(partition);
        }
    }
}

/// Finds a shortest chain to a broker that leads at least two fewer. On the way, it drops stale entries
/// from `handovers`.
fn find_chain(
    state: &State<'_>,
    handovers: &mut Handovers,
    counts: &[usize],
    giver: usize,
) -> Option<Vec<ChainLink>> {
    // A breadth-first search, which keeps for each broker the link by which it was reached.
    let mut links: Vec<Option<ChainLink>> = vec![None; counts.len()];
    let mut queue = VecDeque::from([giver]);
    while let Some(from) = queue.pop_front() {
        let is_stale = |partition: &usize| state.slots[*partition][0].at.broker != from;
        let mut newly_reached: Vec<usize> = Vec::new();
        for (&to, partitions) in &mut handovers[from] {
            while partitions.last().is_some_and(is_stale) {
                partitions.pop();
            }
            let is_reached = to == giver || links[to].is_some();
            if !is_reached && let Some(&partition) = partitions.last() {
                links[to] = Some(ChainLink { partition, from, to });
                newly_reached.push(to);
            }
        }
        if let Some(&taker) = newly_reached.iter().min_by_key(|broker| counts[**broker])
            && counts[taker] + 1 < counts[giver]
        {
            // The links lead back from the taker to the giver, which has none.
            return Some(std::iter::successors(links[taker], |link| links[link.from]).collect());
        }
        queue.extend(newly_reached);
    }
    None
}
