//! Evens out the replicas of each topic, and then those of each broker. Pure.
//!
//! This goal ranks below drains, racks and full disks, and above bytes and leaders. Brokers and partitions
//! are named by their positions in the `State`, and only *open* brokers, those that may receive replicas,
//! take part.
//!
//! The two `even_out` functions return true if they have moved a replica.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use super::Goal;
use super::state::{Obstacle, Spot, State};

/// The best of this many replicas moves. Looking at all for each move would take quadratic time.
const CHOICES_MAX: usize = 32;

pub(super) fn even_out_topics(state: &mut State<'_>) -> bool {
    let mut has_moved = false;
    for partitions in state.topics.clone() {
        if uneven_pair(state, &partitions).is_some() {
            has_moved |= Leveller::new(state, partitions, Goal::TopicReplicas).run(state);
        }
    }
    has_moved
}

pub(super) fn even_out_brokers(state: &mut State<'_>) -> bool {
    Leveller::new(state, 0..state.slots.len(), Goal::BrokerReplicas).run(state)
}

fn count_replicas(state: &State<'_>, partitions: &Range<usize>) -> Vec<usize> {
    let mut counts = vec![0; state.brokers.len()];
    for slot in state.slots[partitions.clone()].iter().flatten() {
        counts[slot.at.broker] += 1;
    }
    counts
}

/// The open brokers with the most and the fewest replicas of these partitions, each with its count, if they
/// differ by more than one.
pub(super) fn uneven_pair(state: &State<'_>, partitions: &Range<usize>) -> Option<[(usize, usize); 2]> {
    if partitions.len() < 2 {
        return None;
    }
    let counts = count_replicas(state, partitions);
    let counted = || state.open.iter().map(|broker| (*broker, counts[*broker]));
    let (most, fewest) = (counted().max_by_key(|it| it.1)?, counted().min_by_key(|it| it.1)?);
    (most.1 > fewest.1 + 1).then_some([most, fewest])
}

/// Moves replicas from brokers that have many of some partitions to those that have few.
struct Leveller {
    goal: Goal,
    /// Each broker's replicas of these partitions. All lists here are indexed by broker.
    counts: Vec<usize>,
    /// The partitions whose replica on each broker may move.
    movable: Vec<Vec<usize>>,
    /// Where the last search in each broker's list has ended.
    cursors: Vec<usize>,
    /// The brokers that have nothing more to give.
    is_done: Vec<bool>,
    /// For each giver, the brokers that can take nothing from it.
    blocked: Vec<BTreeSet<usize>>,
}

impl Leveller {
    fn new(state: &State<'_>, partitions: Range<usize>, goal: Goal) -> Self {
        let brokers = state.brokers.len();
        Self {
            goal,
            counts: count_replicas(state, &partitions),
            movable: state.movable(partitions),
            cursors: vec![0; brokers],
            is_done: vec![false; brokers],
            blocked: vec![BTreeSet::new(); brokers],
        }
    }

    fn run(mut self, state: &mut State<'_>) -> bool {
        let mut has_moved = false;
        while let Some((from, to)) = self.next_pair(state) {
            if !(state.has_time)() {
                return false;
            }
            if let Some(choice) = self.choose(state, from, to) {
                self.give(state, from, choice);
                has_moved = true;
            }
        }
        for from in state.open.clone() {
            has_moved |= self.is_done[from] && self.relay(state, from).is_some();
        }
        has_moved
    }

    fn give(&mut self, state: &mut State<'_>, from: usize, (position, spot): (usize, Spot)) {
        let partition = self.movable[from].swap_remove(position);
        state.relocate(partition, from, spot, self.goal);
        self.movable[spot.broker].push(partition);
        self.counts[from] -= 1;
        self.counts[spot.broker] += 1;
    }

    /// Racks may keep each replica of a giver from the broker with the fewest. A third broker can then take
    /// one of them, and pass on one of its own.
    fn relay(&mut self, state: &mut State<'_>, from: usize) -> Option<()> {
        let to = state.open.iter().copied().min_by_key(|it| self.counts[*it])?;
        let (via, onward, inward) = state.open.iter().copied().find_map(|via| {
            let is_between = self.counts[to] < self.counts[via] && self.counts[via] < self.counts[from];
            if !is_between || self.blocked[via].contains(&to) || self.blocked[from].contains(&via) {
                return None;
            }
            Some((via, self.choose(state, via, to)?, self.choose(state, from, via)?))
        })?;
        self.give(state, via, onward);
        self.give(state, from, inward);
        Some(())
    }

    /// The fullest broker that can still give, and the emptiest with at least two replicas fewer that may
    /// take from it. A giver without such a taker is marked as done.
    fn next_pair(&mut self, state: &State<'_>) -> Option<(usize, usize)> {
        let fewest = state.open.iter().map(|it| self.counts[*it]).min()?;
        loop {
            // Among brokers with as many of these partitions, all their replicas decide, and then their
            // bytes.
            let weight = |it: &usize| {
                (
                    self.counts[*it],
                    state.brokers[*it].replicas,
                    state.brokers[*it].bytes,
                )
            };
            let open = || state.open.iter().copied();
            let may_give = |it: &usize| {
                self.counts[*it] > fewest + 1 && !self.is_done[*it] && !self.movable[*it].is_empty()
            };
            let from = open().filter(may_give).max_by_key(weight)?;
            let may_take =
                |it: &usize| self.counts[*it] + 1 < self.counts[from] && !self.blocked[from].contains(it);
            match open().filter(may_take).min_by_key(weight) {
                Some(to) => return Some((from, to)),
                None => self.is_done[from] = true,
            }
        }
    }

    /// The best replica to move, as its position in the giver's list, and where it would land. If there is
    /// none, it notes that the pair is blocked.
    fn choose(&mut self, state: &State<'_>, from: usize, to: usize) -> Option<(usize, Spot)> {
        let (giver, taker) = (&state.brokers[from], &state.brokers[to]);
        // A replica of this size also closes the gap in bytes, which saves a swap. Else the smallest is best.
        let gap = giver.bytes.saturating_sub(taker.bytes);
        let ideal_size = match gap > state.wishes.min_difference_bytes {
            true => gap / giver.replicas.saturating_sub(taker.replicas).max(2) as u64,
            false => 0,
        };
        let list = &self.movable[from];
        let start = self.cursors[from].min(list.len());
        let (mut choices, mut are_all_barred_by_racks) = (Vec::new(), true);
        for position in (start..list.len()).chain(0..start) {
            let partition = list[position];
            // This is where the replica would land, or the obstacle to its move.
            let way = state.way(partition, from, to);
            are_all_barred_by_racks &= way == Err(Obstacle::Racks);
            let Some(spot) = way.ok().filter(|_| state.keeps_topic_even(partition, from, to)) else {
                continue;
            };
            let is_copied_anyway = state.slot(partition, from).is_some_and(|slot| slot.has_left());
            let savings = u8::from(is_copied_anyway) + u8::from(state.was_on(partition, to));
            // Best is what adds least copying: a replica that the plan moves anyway, or one whose partition
            // the taker had at first. Next counts how near it is to the ideal size.
            choices.push((
                (Reverse(savings), state.size(partition).abs_diff(ideal_size)),
                position,
                spot,
            ));
            if choices.len() == CHOICES_MAX {
                self.cursors[from] = position;
                break;
            }
        }
        if choices.is_empty() {
            // If racks alone were in the way, the other brokers of the taker's rack can take nothing either.
            let shares_fate =
                |it: &usize| *it == to || (are_all_barred_by_racks && state.brokers[*it].rack == taker.rack);
            self.blocked[from].extend(state.open.iter().copied().filter(shares_fate));
        }
        let (_, position, spot) = choices.into_iter().min_by_key(|(rank, ..)| *rank)?;
        Some((position, spot))
    }
}
