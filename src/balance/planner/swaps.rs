//! Evens out the bytes of brokers by swapping replicas, which keeps their counts. Pure.
//!
//! Brokers, topics and partitions are positions in the layout. A broker is *open* if it may receive replicas.
//! `State::way` says where a replica would land on another broker, or which obstacle forbids that move. A
//! *trade* is a series of swaps between a heavy broker and a light one, and a swap's *gain* is how much it
//! evens them out.

use std::collections::{BTreeMap, BTreeSet};

use super::Goal;
use super::state::{Obstacle, State};
use crate::stable_sort::StableSort;

pub(super) const TOLERANCE_PERCENT: u64 = 10;
/// To be worth its copying, a swap must gain the larger replica's size divided by this.
pub(super) const GAINS_IN_SIZE: u64 = 10;
/// It must also gain `min_difference_bytes` divided by this. So close to the mean, a broker is always even.
const GAINS_IN_MIN_DIFFERENCE: u64 = 64;
/// The class of the replicas that can be swapped for one of another topic.
const ANY_TOPIC: usize = usize::MAX;
/// A trade between two brokers first looks at only this many of the most promising replicas of each.
const SHORTLIST: usize = 64;

/// Sizes change all the time. A plan that moves anything goes on to half of each threshold, so that the next
/// plan does not find one crossed again. The discriminant divides the thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strictness {
    Loose = 1,
    Tight = 2,
}

/// The bytes around the mean within which a broker counts as even.
#[derive(Debug, Clone, Copy)]
pub(super) struct Band {
    pub(super) mean: u64,
    tolerance: u64,
    strictness: Strictness,
}

/// The replicas that the lighter broker could give: their class, size and partition.
type Offers = BTreeSet<(usize, u64, usize)>;
/// The sizes and partitions of a broker's replicas that may move.
type Stock = BTreeSet<(u64, usize)>;

impl Band {
    pub(super) fn of(state: &State<'_>, strictness: Strictness) -> Self {
        let total: u128 = state
            .open
            .iter()
            .map(|it| u128::from(state.brokers[*it].bytes))
            .sum();
        let mean = (total / state.open.len().max(1) as u128) as u64;
        let tolerance = (mean / 100 * TOLERANCE_PERCENT).max(state.wishes.min_difference_bytes);
        Self {
            mean,
            tolerance: tolerance / strictness as u64,
            strictness,
        }
    }

    pub(super) fn holds(&self, bytes: u64) -> bool {
        bytes.abs_diff(self.mean) <= self.tolerance
    }

    /// The bytes that should go from one broker to the other, and the gap between them. `None` if both are
    /// within the band, or close to each other.
    fn need(&self, state: &State<'_>, heavy: usize, light: usize) -> Option<(u64, u64)> {
        let (high, low) = (state.brokers[heavy].bytes, state.brokers[light].bytes);
        let gap = high.checked_sub(low).filter(|gap| *gap > self.tolerance)?;
        // Across the mean, the nearer broker should reach it. On the same side, the two should meet halfway.
        let wanted = match (low..=high).contains(&self.mean) {
            true => (high - self.mean).min(self.mean - low).max(self.tolerance / 2),
            false => gap / 2,
        };
        (!self.holds(high) || !self.holds(low)).then_some((wanted, gap))
    }
}

/// Returns true if it has swapped replicas.
pub(super) fn even_out_bytes(state: &mut State<'_>, strictness: Strictness) -> bool {
    let band = Band::of(state, strictness);
    if state.open.iter().all(|it| band.holds(state.brokers[*it].bytes)) {
        return false;
    }
    let sized = |list: Vec<usize>| list.into_iter().map(|it| (state.size(it), it)).collect();
    let mut stocks: Vec<Stock> = state
        .movable(0..state.slots.len())
        .into_iter()
        .map(sized)
        .collect();
    let mut has_swapped = exchange_arrivals(state, band, &mut stocks);
    while sweep(state, band, &mut stocks, SHORTLIST) || sweep(state, band, &mut stocks, usize::MAX) {
        has_swapped = true;
    }
    has_swapped
}

/// Trades first with the replicas that the plan has moved from a heavy broker to a light one. To call off
/// such a move for another between the same brokers copies less than a swap. A slot is a replica: `home` is
/// where it was before the plan, and `at` where the plan has it now.
fn exchange_arrivals(state: &mut State<'_>, band: Band, stocks: &mut [Stock]) -> bool {
    let mut arrivals = BTreeMap::<(usize, usize), Vec<usize>>::new();
    for (partition, slots) in state.slots.iter().enumerate() {
        for slot in slots
            .iter()
            .filter(|slot| slot.has_left() && state.brokers[slot.home.broker].is_open)
        {
            arrivals
                .entry((slot.home.broker, slot.at.broker))
                .or_default()
                .push(partition);
        }
    }
    let mut has_swapped = false;
    for ((heavy, light), partitions) in arrivals {
        if band.need(state, heavy, light).is_some() {
            let offers = offers(state, partitions.into_iter(), (light, heavy), usize::MAX);
            has_swapped |= trade(state, band, (heavy, light), offers, stocks, SHORTLIST);
        }
    }
    has_swapped
}

/// Lets each broker, the heaviest first, trade with each other, the lightest first. Each side of a trade
/// considers at most `choices_max` replicas. Returns true if it has swapped any, and has not run out of time.
fn sweep(state: &mut State<'_>, band: Band, stocks: &mut [Stock], choices_max: usize) -> bool {
    let mut brokers = state.open.clone();
    brokers.stable_sort_by_key(|broker| state.brokers[*broker].bytes);
    let mut has_swapped = false;
    for &heavy in brokers.iter().rev() {
        let mut forbidden_racks = BTreeSet::new();
        for &light in &brokers {
            if !(state.has_time)() {
                return false;
            }
            let rack = state.brokers[light].rack;
            if band.need(state, heavy, light).is_none() || forbidden_racks.contains(&rack) {
                continue;
            }
            // If the rule of racks forbids all these moves, the other brokers of that rack need no try.
            if stocks[heavy]
                .iter()
                .all(|(_, it)| state.way(*it, heavy, light) == Err(Obstacle::Racks))
            {
                forbidden_racks.insert(rack);
                continue;
            }
            let smallest_first = stocks[light].iter().map(|(_, partition)| *partition);
            let offers = offers(state, smallest_first, (light, heavy), choices_max);
            has_swapped |= trade(state, band, (heavy, light), offers, stocks, choices_max);
        }
    }
    has_swapped
}

fn offers(
    state: &State<'_>,
    partitions: impl Iterator<Item = usize>,
    (from, to): (usize, usize),
    choices_max: usize,
) -> Offers {
    let movable = partitions
        .filter(|it| state.way(*it, from, to).is_ok())
        .take(choices_max);
    let entries =
        movable.flat_map(|it| classes(state, it, from, to).map(move |class| (class, state.size(it), it)));
    entries.collect()
}

/// Two replicas that share a class can be swapped without making a topic less even. A replica is in the class
/// of its topic, and also in `ANY_TOPIC` if its move alone keeps that topic even.
fn classes(
    state: &State<'_>,
    partition: usize,
    from: usize,
    to: usize,
) -> impl Iterator<Item = usize> + use<> {
    let any = state.keeps_topic_even(partition, from, to).then_some(ANY_TOPIC);
    any.into_iter().chain([state.topic_of[partition]])
}

/// Swaps replicas between two brokers until one of them has reached the mean.
fn trade(
    state: &mut State<'_>,
    band: Band,
    (heavy, light): (usize, usize),
    mut offers: Offers,
    stocks: &mut [Stock],
    choices_max: usize,
) -> bool {
    let Some((goal_bytes, _)) = band.need(state, heavy, light).filter(|_| !offers.is_empty()) else {
        return false;
    };
    // The largest replicas that do not overshoot gain most for each byte that is copied.
    let (stock, split) = (&stocks[heavy], (goal_bytes, usize::MAX));
    let ordered = stock
        .range(..split)
        .rev()
        .chain(stock.range(split..))
        .map(|(_, partition)| *partition);
    let movable = ordered.filter(|it| state.way(*it, heavy, light).is_ok());
    let candidates: Vec<usize> = movable.take(choices_max).collect();
    let mut shifted = 0;
    for large in candidates {
        let Some((_, gap)) = band
            .need(state, heavy, light)
            .filter(|_| shifted < goal_bytes.max(1))
        else {
            break;
        };
        let Ok(there) = state.way(large, heavy, light) else {
            continue;
        };
        let size = state.size(large);
        let gain_min =
            (size / GAINS_IN_SIZE).max(state.wishes.min_difference_bytes / GAINS_IN_MIN_DIFFERENCE);
        let gain_min = (gain_min / band.strictness as u64).max(1);
        let (Some(largest), Some(shift_max)) = (size.checked_sub(gain_min), gap.checked_sub(gain_min)) else {
            continue;
        };
        // The bounds for the replica that comes back: it must not be so small that the two brokers merely
        // change places, and not so large that too little shifts. The ideal shifts just what is still wanted.
        let sizes = (
            size.saturating_sub(shift_max),
            size.saturating_sub(goal_bytes - shifted),
            largest,
        );
        let Some(offer) = nearest(&offers, classes(state, large, heavy, light), sizes) else {
            continue;
        };
        let (class, small_size, small) = offer;
        offers.remove(&(ANY_TOPIC, small_size, small));
        offers.remove(&(state.topic_of[small], small_size, small));
        // An earlier swap of this trade may have spoilt the offer.
        let is_valid = classes(state, small, light, heavy).any(|it| it == class);
        if let (Ok(back), true) = (state.way(small, light, heavy), is_valid) {
            for (partition, from, to) in [(large, heavy, there), (small, light, back)] {
                state.relocate(partition, from, to, Goal::Bytes);
                stocks[from].remove(&(state.size(partition), partition));
                stocks[to.broker].insert((state.size(partition), partition));
            }
            shifted += size - small_size;
        }
    }
    shifted > 0
}

/// The offer of one of these classes whose size is within the bounds and nearest to the ideal.
fn nearest(
    offers: &Offers,
    classes: impl Iterator<Item = usize>,
    (smallest, ideal, largest): (u64, u64, u64),
) -> Option<(usize, u64, usize)> {
    let ideal = (smallest <= largest).then(|| ideal.clamp(smallest, largest))?;
    let neighbours = classes.flat_map(|class| {
        let below = offers
            .range((class, smallest, 0)..=(class, ideal, usize::MAX))
            .next_back();
        below.into_iter().chain(
            offers
                .range((class, ideal, 0)..=(class, largest, usize::MAX))
                .next(),
        )
    });
    neighbours
        .min_by_key(|(_, size, _)| size.abs_diff(ideal))
        .copied()
}
