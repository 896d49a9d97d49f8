//! The last goal: evens out preferred leaders by reordering replicas. Pure.
//!
//! A broker that must give leaderships away may share no partition with one that leads too few. So they are
//! passed along a chain from the giver to the taker, in which each broker in between takes one and gives one.
//! When no chain is left, no order has more even totals.
//!
//! Then each topic is evened out, because one topic may have all the traffic. If that would make the totals
//! less even, the taker passes on a leadership of another topic, which must not suffer by it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;

use super::Scope;
use super::state::{Slot, State};

/// `handovers[from][&to]` lists the partitions whose leadership the broker `from` could hand to the broker
/// `to`. An entry is stale if the partition has another leader by now.
type Handovers = Vec<BTreeMap<usize, VecDeque<usize>>>;

/// An odd multiplier, 2^64 divided by the golden ratio, which scatters consecutive numbers.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// One link of a chain: the broker `from` hands the leadership of the partition to `to`.
#[derive(Clone, Copy)]
struct ChainLink {
    partition: usize,
    from: usize,
    to: usize,
}

/// How many partitions each broker leads.
struct Counts {
    totals: Vec<usize>,
    by_topic_and_broker: HashMap<(usize, usize), usize>,
}

impl Counts {
    fn of(state: &State<'_>) -> Self {
        let mut by_topic_and_broker = HashMap::new();
        for (topic, slots) in state.topic_of.iter().zip(&state.slots) {
            if let Some(leader) = slots.first() {
                *by_topic_and_broker.entry((*topic, leader.at.broker)).or_default() += 1;
            }
        }
        Self {
            totals: state.loads().iter().map(|load| load.leaders).collect(),
            by_topic_and_broker,
        }
    }

    fn in_topic(&self, topic: usize, broker: usize) -> usize {
        self.by_topic_and_broker
            .get(&(topic, broker))
            .copied()
            .unwrap_or(0)
    }
}

/// The controller elects replicas in their order, so a broker on which the topic differs comes last.
pub(super) fn put_differing_last(state: &mut State<'_>) {
    for partition in 0..state.slots.len() {
        if !state.ignores_differences() && state.slots[partition].iter().any(Slot::has_left) {
            let mut slots = std::mem::take(&mut state.slots[partition]);
            slots.sort_by_key(|slot| state.differs(partition, slot.at.broker));
            state.slots[partition] = slots;
        }
    }
}

pub(super) fn even_out(state: &mut State<'_>) {
    let mut counts = Counts::of(state);
    let mut handovers = first_handovers(state, 0..state.slots.len());
    let mut givers = state.open.clone();
    while let Some(giver) = givers.iter().copied().max_by_key(|broker| counts.totals[*broker]) {
        if !(state.has_time)() {
            return;
        }
        let totals = &counts.totals;
        let rank = |taker: usize| (totals[taker] + 1 < totals[giver]).then_some(totals[taker]);
        match find_chain(state, &mut handovers, giver, |_| true, rank) {
            Some(chain) => hand_over(state, &mut handovers, &mut counts, &chain),
            None => givers.retain(|broker| *broker != giver),
        }
    }
    // The steps for one topic can open a way for another.
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for topic in 0..state.topics.len() {
            has_changed |= even_out_topic(state, &mut handovers, &mut counts, topic);
        }
    }
}

/// Returns true if a leader has changed.
fn even_out_topic(
    state: &mut State<'_>,
    handovers: &mut Handovers,
    counts: &mut Counts,
    topic: usize,
) -> bool {
    let mut brokers = state.open.clone();
    brokers.retain(|broker| state.siblings(state.topics[topic].start, *broker) > 0);
    let (mut of_topic, mut hopeless, mut has_changed) = (None, BTreeSet::new(), false);
    while (state.has_time)() {
        let leads = |broker: usize| counts.in_topic(topic, broker);
        brokers.sort_by_key(|broker| Reverse(leads(*broker)));
        let mut pairs = brokers.iter().flat_map(|&giver| {
            let takers = brokers.iter().rev();
            let takers = takers.take_while(move |taker| leads(**taker) + 1 < leads(giver));
            takers.map(move |taker| (giver, *taker))
        });
        let Some((giver, taker)) = pairs.find(|pair| !hopeless.contains(pair)) else {
            break;
        };
        let of_topic = of_topic.get_or_insert_with(|| first_handovers(state, state.topics[topic].clone()));
        let there = find_chain(state, of_topic, giver, |_| true, |it| (it == taker).then_some(0));
        let keeps_totals = |last: usize| last == giver || counts.totals[last] < counts.totals[giver];
        let spares_its_topic = |link: ChainLink| {
            let other = state.topic_of[link.partition];
            other != topic && counts.in_topic(other, link.from) > counts.in_topic(other, link.to)
        };
        let chains = there.and_then(|there| {
            let rank = |last| keeps_totals(last).then_some(0);
            let onward = match keeps_totals(taker) {
                true => Vec::new(),
                false => find_chain(state, handovers, taker, spares_its_topic, rank)?,
            };
            Some((there, onward))
        });
        let Some((there, onward)) = chains else {
            hopeless.insert((giver, taker));
            continue;
        };
        hand_over(state, handovers, counts, &there);
        hand_over(state, handovers, counts, &onward);
        there
            .iter()
            .for_each(|link| offer(state, of_topic, link.partition));
        has_changed = true;
    }
    has_changed
}

fn hand_over(state: &mut State<'_>, handovers: &mut Handovers, counts: &mut Counts, chain: &[ChainLink]) {
    for &ChainLink { partition, from, to } in chain {
        // The new leader goes to the front, and the other replicas keep their order.
        let slots = &mut state.slots[partition];
        let position = slots.iter().position(|slot| slot.at.broker == to).unwrap_or(0);
        slots[..=position].rotate_right(1);
        counts.totals[from] -= 1;
        counts.totals[to] += 1;
        let topic = state.topic_of[partition];
        *counts.by_topic_and_broker.entry((topic, from)).or_default() -= 1;
        *counts.by_topic_and_broker.entry((topic, to)).or_default() += 1;
        offer(state, handovers, partition);
    }
}

/// Offers each of these partitions that has a replica without a hold.
fn first_handovers(state: &State<'_>, partitions: Range<usize>) -> Handovers {
    let may_change = |&partition: &usize| {
        // The relief of a disk and the spread over racks reorder only what they move.
        let is_in_scope = |slot: &&Slot| {
            !matches!(state.bounds.scope, Scope::FullDisks(_) | Scope::Racks) || slot.has_left()
        };
        let mut slots = state.slots[partition].iter().filter(is_in_scope);
        slots.any(|slot| state.hold(partition, slot).is_none())
    };
    let mut partitions: Vec<usize> = partitions.filter(may_change).collect();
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
        let may_lead = |it: &&Slot| {
            let is_alike = state.ignores_differences() || !state.differs(partition, it.at.broker);
            // The followers delete whatever their leader has deleted.
            let (layout, id) = (state.layout, state.layout.brokers[it.at.broker].id);
            let keeps_less = layout.would_keep_less(id, &layout.partitions[partition]);
            state.brokers[it.at.broker].is_open && is_alike && !keeps_less
        };
        for follower in followers.iter().filter(may_lead) {
            handovers[leader.at.broker]
                .entry(follower.at.broker)
                .or_default()
                .push_back(partition);
        }
    }
}

/// Finds a shortest chain of allowed links to a broker that has a rank, and prefers a low one. On the way, it
/// drops stale entries from `handovers`.
fn find_chain(
    state: &State<'_>,
    handovers: &mut Handovers,
    giver: usize,
    is_allowed: impl Fn(ChainLink) -> bool,
    rank: impl Fn(usize) -> Option<usize>,
) -> Option<Vec<ChainLink>> {
    // A breadth-first search, which keeps for each broker the link by which it was reached.
    let mut links: Vec<Option<ChainLink>> = vec![None; handovers.len()];
    let mut queue = VecDeque::from([giver]);
    while let Some(from) = queue.pop_front() {
        let mut newly_reached: Vec<usize> = Vec::new();
        for (&to, partitions) in &mut handovers[from] {
            let is_reached = to == giver || links[to].is_some();
            for _ in 0..if is_reached { 0 } else { partitions.len() } {
                let Some(partition) = partitions.pop_back() else {
                    break;
                };
                let link = ChainLink { partition, from, to };
                if state.slots[partition][0].at.broker != from {
                    continue;
                }
                if is_allowed(link) {
                    partitions.push_back(partition);
                    links[to] = Some(link);
                    newly_reached.push(to);
                    break;
                }
                // The next search would hardly allow it either, so that one comes to it last.
                partitions.push_front(partition);
            }
        }
        let ranked = newly_reached
            .iter()
            .filter_map(|broker| Some((rank(*broker)?, *broker)));
        if let Some((_, taker)) = ranked.min() {
            // The links lead back from the taker to the giver, which has none.
            return Some(std::iter::successors(links[taker], |link| links[link.from]).collect());
        }
        queue.extend(newly_reached);
    }
    None
}
