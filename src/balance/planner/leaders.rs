//! The last goal: evens out preferred leaders by reordering replicas. Pure.
//!
//! A broker may share no partition with one that leads too few, so a leadership is passed along a chain of
//! brokers, each of which gives one and takes one. When no chain is left, no better order exists.
//!
//! `state.slots` has the replicas of each partition, the preferred leader first. A broker is *open* if it may
//! receive replicas, and a *hold* is a reason to leave a replica alone.

use std::collections::{BTreeMap, VecDeque};

use super::state::{Slot, State};

/// For each broker and each of its followers, the partitions that it could hand over. An entry is stale if
/// the partition has another leader by now.
type Handovers = Vec<BTreeMap<usize, Vec<usize>>>;

pub(super) fn even_out(state: &mut State<'_>) {
    let mut counts: Vec<usize> = state.loads().iter().map(|load| load.leaders).collect();
    let may_change = |it: &usize| {
        state.slots[*it]
            .iter()
            .any(|slot| state.hold(*it, slot).is_none())
    };
    let mut partitions: Vec<usize> = (0..state.slots.len()).filter(may_change).collect();
    // The order of a multiplicative hash takes leaderships from all topics alike. The lists are used from
    // their ends, so partitions with a replica that moves anyway (`has_left`) are sorted last.
    partitions.sort_by_cached_key(|it| {
        let scattered = (*it as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (state.slots[*it].iter().any(Slot::has_left), scattered)
    });
    let mut handovers: Handovers = vec![BTreeMap::new(); state.brokers.len()];
    for partition in partitions {
        offer(state, &mut handovers, partition);
    }
    let mut givers = state.open.clone();
    while let Some(giver) = givers.iter().copied().max_by_key(|it| counts[*it]) {
        if !(state.has_time)() {
            return;
        }
        let Some(chain) = find_chain(state, &mut handovers, &counts, giver) else {
            givers.retain(|it| *it != giver);
            continue;
        };
        for (partition, from, to) in chain {
            let slots = &mut state.slots[partition];
            let position = slots.iter().position(|slot| slot.at.broker == to).unwrap_or(0);
            slots[..=position].rotate_right(1);
            counts[from] -= 1;
            counts[to] += 1;
            offer(state, &mut handovers, partition);
        }
    }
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

/// Finds a shortest chain to a broker that leads at least two fewer. A link is a partition, its leader and
/// its next leader.
fn find_chain(
    state: &State<'_>,
    handovers: &mut Handovers,
    counts: &[usize],
    giver: usize,
) -> Option<Vec<(usize, usize, usize)>> {
    // A breadth-first search, which keeps for each broker the link by which it was reached.
    let mut links = vec![None; counts.len()];
    let mut queue = VecDeque::from([giver]);
    while let Some(from) = queue.pop_front() {
        let first_new = queue.len();
        for (&to, partitions) in &mut handovers[from] {
            // This drops stale entries from the end of the list.
            while partitions
                .pop_if(|it| state.slots[*it][0].at.broker != from)
                .is_some()
            {}
            if let Some(partition) = partitions.last().filter(|_| to != giver && links[to].is_none()) {
                links[to] = Some((*partition, from, to));
                queue.push_back(to);
            }
        }
        let taker = queue.range(first_new..).min_by_key(|it| counts[**it]);
        if let Some(taker) = taker.filter(|it| counts[**it] + 1 < counts[giver]) {
            return Some(std::iter::successors(links[*taker], |(_, from, _)| links[*from]).collect());
        }
    }
    None
}
