//! Evens out the replicas of each topic, and then those of each broker. Pure.
//!
//! Only open brokers take part. The two `even_out` functions return true if they have moved a replica.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use super::Goal;
use super::state::{Obstacle, Spot, State};

/// Each move compares at most this many replicas. Looking at all for each move would take quadratic time.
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
    // A broker has at most one replica of a single partition, so the counts cannot differ by more.
    if partitions.len() < 2 {
        return None;
    }
    let counts = count_replicas(state, partitions);
    let counted = || state.open.iter().map(|broker| (*broker, counts[*broker]));
    let (fullest, most) = counted().max_by_key(|(_, count)| *count)?;
    let (emptiest, fewest) = counted().min_by_key(|(_, count)| *count)?;
    (most > fewest + 1).then_some([(fullest, most), (emptiest, fewest)])
}

/// A replica that a broker could give away.
struct ReplicaChoice {
    /// Its position in the giver's list of `movable` partitions.
    position: usize,
    /// Where it would land.
    spot: Spot,
}

/// Moves replicas from brokers that have many of some partitions to those that have few.
struct Leveller {
    goal: Goal,
    /// Each broker's replicas of these partitions. All lists here are indexed by broker.
    counts: Vec<usize>,
    /// The partitions whose replica on each broker may move.
    movable: Vec<Vec<usize>>,
    /// Where the last search in each broker's `movable` list has ended, so that the next one goes on there.
    cursors: Vec<usize>,
    /// The brokers that have too many replicas, but no broker to give one to directly.
    is_stuck: Vec<bool>,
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
            is_stuck: vec![false; brokers],
            blocked: vec![BTreeSet::new(); brokers],
        }
    }

    /// Makes all direct moves that even out the counts. Then tries one `relay` for each broker that was left
    /// with too many replicas. Returns true if it has moved a replica, and has not run out of time.
    fn run(mut self, state: &mut State<'_>) -> bool {
        let mut has_moved = false;
        while let Some(from) = self.next_giver(state) {
            let Some(to) = self.taker_for(state, from) else {
                self.is_stuck[from] = true;
                continue;
            };
            if !(state.has_time)() {
                return false;
            }
            if let Some(choice) = self.choose_or_block(state, from, to) {
                self.give(state, from, choice);
                has_moved = true;
            }
        }
        for from in state.open.clone() {
            if self.is_stuck[from] {
                has_moved |= self.relay(state, from);
            }
        }
        has_moved
    }

    /// The fullest broker that can still give, and has at least two replicas more than the emptiest.
    fn next_giver(&self, state: &State<'_>) -> Option<usize> {
        let fewest = state.open.iter().map(|broker| self.counts[*broker]).min()?;
        let may_give = |&broker: &usize| {
            self.counts[broker] > fewest + 1 && !self.is_stuck[broker] && !self.movable[broker].is_empty()
        };
        let givers = state.open.iter().copied().filter(may_give);
        givers.max_by_key(|broker| self.fullness(state, *broker))
    }

    /// The emptiest broker that may take from the giver, and has at least two replicas fewer.
    fn taker_for(&self, state: &State<'_>, from: usize) -> Option<usize> {
        let may_take =
            |to: &usize| self.counts[*to] + 1 < self.counts[from] && !self.blocked[from].contains(to);
        let takers = state.open.iter().copied().filter(may_take);
        takers.min_by_key(|broker| self.fullness(state, *broker))
    }

    /// Orders brokers by their replicas of these partitions, then by all their replicas, then by their bytes.
    fn fullness(&self, state: &State<'_>, broker: usize) -> (usize, usize, u64) {
        let sums = &state.brokers[broker];
        (self.counts[broker], sums.replicas, sums.bytes)
    }

    fn give(&mut self, state: &mut State<'_>, from: usize, choice: ReplicaChoice) {
        let partition = self.movable[from].swap_remove(choice.position);
        state.relocate(partition, from, choice.spot, self.goal);
        self.movable[choice.spot.broker].push(partition);
        self.counts[from] -= 1;
        self.counts[choice.spot.broker] += 1;
    }

    /// Racks may keep each replica of a giver from the broker with the fewest. A third broker can then take
    /// one of them, and pass on one of its own. Returns true if that was done.
    fn relay(&mut self, state: &mut State<'_>, from: usize) -> bool {
        let Some(to) = state
            .open
            .iter()
            .copied()
            .min_by_key(|broker| self.counts[*broker])
        else {
            return false;
        };
        for via in state.open.clone() {
            let is_between = self.counts[to] < self.counts[via] && self.counts[via] < self.counts[from];
            if !is_between || self.blocked[via].contains(&to) || self.blocked[from].contains(&via) {
                continue;
            }
            let Some(onward) = self.choose_or_block(state, via, to) else {
                continue;
            };
            let Some(inward) = self.choose_or_block(state, from, via) else {
                continue;
            };
            self.give(state, via, onward);
            self.give(state, from, inward);
            return true;
        }
        false
    }

    /// Searches the giver's list from its cursor on for the best replica to move, and advances the cursor. If
    /// no replica may move, it notes the taker as blocked.
    fn choose_or_block(&mut self, state: &State<'_>, from: usize, to: usize) -> Option<ReplicaChoice> {
        let ideal_size = ideal_size(state, from, to);
        let list = &self.movable[from];
        let start = self.cursors[from].min(list.len());
        let (mut choices, mut are_all_barred_by_racks) = (Vec::new(), true);
        for position in (start..list.len()).chain(0..start) {
            let partition = list[position];
            // This is where the replica would land, or the obstacle to its move.
            let way = state.way(partition, from, to);
            are_all_barred_by_racks &= way == Err(Obstacle::Racks);
            let Ok(spot) = way else { continue };
            if !state.keeps_topic_even(partition, from, to) {
                continue;
            }
            // The lowest rank wins: first the most copies saved, then the size nearest to the ideal.
            let distance = state.size(partition).abs_diff(ideal_size);
            let rank = (Reverse(saved_copies(state, partition, from, to)), distance);
            choices.push((rank, ReplicaChoice { position, spot }));
            if choices.len() == CHOICES_MAX {
                self.cursors[from] = position;
                break;
            }
        }
        if choices.is_empty() {
            // If racks alone were in the way, the other brokers of the taker's rack can take nothing either.
            let rack = state.brokers[to].rack;
            let is_blocked = |&broker: &usize| {
                broker == to || (are_all_barred_by_racks && state.brokers[broker].rack == rack)
            };
            self.blocked[from].extend(state.open.iter().copied().filter(is_blocked));
        }
        let (_, choice) = choices.into_iter().min_by_key(|(rank, _)| *rank)?;
        Some(choice)
    }
}

/// The size of a replica whose move also helps to close the gap in bytes, which saves a swap later. Without a
/// gap worth closing this is 0, so that the smallest replica is best.
fn ideal_size(state: &State<'_>, from: usize, to: usize) -> u64 {
    let (giver, taker) = (&state.brokers[from], &state.brokers[to]);
    let byte_gap = giver.bytes.saturating_sub(taker.bytes);
    if byte_gap <= state.wishes.min_difference_bytes {
        return 0;
    }
    // A move narrows the gap in replicas by two, and that in bytes by twice its size. With this size, both
    // close together. The move at hand always counts, so the gap in replicas is taken as at least two.
    let replica_gap = giver.replicas.saturating_sub(taker.replicas).max(2);
    byte_gap / replica_gap as u64
}

/// A move saves one copy if the plan moves the replica anyway, and one if the taker had the partition before
/// the plan.
fn saved_copies(state: &State<'_>, partition: usize, from: usize, to: usize) -> u8 {
    let is_copied_anyway = state.slot(partition, from).is_some_and(|slot| slot.has_left());
    u8::from(is_copied_anyway) + u8::from(state.was_on(partition, to))
}
