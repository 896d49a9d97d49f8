//! Evens out the bytes of brokers by swapping replicas, which keeps their counts. Pure.
//!
//! A heavy broker and a light one trade in a series of swaps. In each, the heavy broker gives a large replica
//! and gets a small one back, so the difference of their sizes shifts to the light broker.
//!
//! A swap gains the lesser of its shift and of what the shift leaves of the gap between the two. With a gap
//! of 100, shifts of 30 and of 70 both gain 30, because both leave the brokers 40 apart.

use std::collections::{BTreeMap, BTreeSet};

use super::Goal;
use super::state::{Obstacle, Spot, State};

pub(super) const TOLERANCE_PERCENT: u64 = 10;
/// To be worth its copying, a swap must gain the larger replica's size divided by this.
pub(super) const GAINS_IN_SIZE: u64 = 10;
/// A swap must also gain the user's `min_difference_bytes` divided by this.
const GAINS_IN_MIN_DIFFERENCE: u64 = 64;
/// Only replicas of the same class are swapped, so that no topic gets less even. A class is a topic's
/// position, or this one for the replicas that can be swapped for one of another topic.
const ANY_TOPIC: usize = usize::MAX;
/// A trade between two brokers first looks at only this many of the most promising replicas of each.
const SHORTLIST: usize = 64;
const ALL_REPLICAS: usize = usize::MAX;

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

/// A replica that the light broker could give. Offers are ordered by class first, and then by size.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SwapOffer {
    class: usize,
    size: u64,
    partition: usize,
}

impl SwapOffer {
    fn new(class: usize, size: u64, partition: usize) -> Self {
        Self {
            class,
            size,
            partition,
        }
    }
}

type Offers = BTreeSet<SwapOffer>;
/// The sizes and partitions of a broker's replicas that may move.
type Stock = BTreeSet<(u64, usize)>;

struct TradeNeed {
    /// The bytes that should shift from the heavy broker to the light one.
    bytes: u64,
    /// How many more bytes the heavy broker has.
    gap: u64,
}

/// The sizes that the small replica of a swap may have.
struct SizeBounds {
    smallest: u64,
    ideal: u64,
    largest: u64,
}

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

    /// Returns `None` if both brokers are within the band, or close to each other.
    fn need(&self, state: &State<'_>, heavy: usize, light: usize) -> Option<TradeNeed> {
        let (high, low) = (state.brokers[heavy].bytes, state.brokers[light].bytes);
        let gap = high.checked_sub(low)?;
        if gap <= self.tolerance || (self.holds(high) && self.holds(low)) {
            return None;
        }
        // Across the mean, the nearer broker should reach it. On the same side, the two should meet halfway.
        let bytes = match (low..=high).contains(&self.mean) {
            true => (high - self.mean).min(self.mean - low).max(self.tolerance / 2),
            false => gap / 2,
        };
        Some(TradeNeed { bytes, gap })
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
    loop {
        // The slow search through all replicas runs only when the shortlists give no more swaps.
        let mut is_improved = sweep(state, band, &mut stocks, SHORTLIST);
        if !is_improved {
            is_improved = sweep(state, band, &mut stocks, ALL_REPLICAS);
        }
        if !is_improved {
            return has_swapped;
        }
        has_swapped = true;
    }
}

/// Trades first with the replicas that the plan has already moved from a heavy broker to a light one. Giving
/// such a replica back only cancels its move, so that swap copies one replica in place of another, not two
/// more. A slot is a replica: `home` is where it was before the plan, and `at` where the plan has it now.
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
            let offers = offers(state, partitions.into_iter(), (light, heavy), ALL_REPLICAS);
            has_swapped |= trade(state, band, (heavy, light), offers, stocks, SHORTLIST);
        }
    }
    has_swapped
}

/// Lets each broker, the heaviest first, trade with each other, the lightest first. Each side of a trade
/// considers at most `choices_max` replicas. Returns true if it has swapped any, and has not run out of time.
fn sweep(state: &mut State<'_>, band: Band, stocks: &mut [Stock], choices_max: usize) -> bool {
    let mut brokers = state.open.clone();
    brokers.sort_by_key(|broker| state.brokers[*broker].bytes);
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

/// Offers the first `choices_max` of these partitions that may make the move, each in all its classes.
fn offers(
    state: &State<'_>,
    partitions: impl Iterator<Item = usize>,
    (from, to): (usize, usize),
    choices_max: usize,
) -> Offers {
    let movable = partitions
        .filter(|it| state.way(*it, from, to).is_ok())
        .take(choices_max);
    let entries = movable.flat_map(|partition| {
        let offer_in = move |class| SwapOffer::new(class, state.size(partition), partition);
        classes(state, partition, from, to).map(offer_in)
    });
    entries.collect()
}

/// A replica is in the class of its topic, and also in `ANY_TOPIC` if its move alone keeps that topic even.
fn classes(
    state: &State<'_>,
    partition: usize,
    from: usize,
    to: usize,
) -> impl Iterator<Item = usize> + use<> {
    let any = state.keeps_topic_even(partition, from, to).then_some(ANY_TOPIC);
    any.into_iter().chain([state.topic_of[partition]])
}

/// Swaps replicas between two brokers until their need is met. Returns true if it has swapped any.
fn trade(
    state: &mut State<'_>,
    band: Band,
    (heavy, light): (usize, usize),
    mut offers: Offers,
    stocks: &mut [Stock],
    choices_max: usize,
) -> bool {
    if offers.is_empty() {
        return false;
    }
    let Some(TradeNeed {
        bytes: goal_bytes, ..
    }) = band.need(state, heavy, light)
    else {
        return false;
    };
    let mut shifted = 0;
    for large in candidates(state, &stocks[heavy], (heavy, light), goal_bytes, choices_max) {
        // Even a goal of 0 bytes allows one swap.
        if shifted >= goal_bytes.max(1) {
            break;
        }
        let Some(TradeNeed { gap, .. }) = band.need(state, heavy, light) else {
            break;
        };
        let Ok(there) = state.way(large, heavy, light) else {
            continue;
        };
        let large_size = state.size(large);
        let Some(bounds) = size_bounds(state, band, large_size, gap, goal_bytes - shifted) else {
            continue;
        };
        let large_classes = classes(state, large, heavy, light);
        let Some(offer) = nearest(&offers, large_classes, bounds) else {
            continue;
        };
        // A replica is tried only once, so its offers of both classes go.
        let small = offer.partition;
        for class in [ANY_TOPIC, state.topic_of[small]] {
            offers.remove(&SwapOffer { class, ..offer });
        }
        // An earlier swap of this trade may have taken the offer out of its class, or blocked its way.
        let is_still_in_class = classes(state, small, light, heavy).any(|class| class == offer.class);
        if is_still_in_class && let Ok(back) = state.way(small, light, heavy) {
            move_replica(state, stocks, large, heavy, there);
            move_replica(state, stocks, small, light, back);
            shifted += large_size - offer.size;
        }
    }
    shifted > 0
}

/// The partitions that the heavy broker could give, the best first. The largest that do not exceed the goal
/// gain most for each byte that is copied. After those come the larger ones, in rising order.
fn candidates(
    state: &State<'_>,
    stock: &Stock,
    (heavy, light): (usize, usize),
    goal_bytes: u64,
    choices_max: usize,
) -> Vec<usize> {
    let beyond_goal = (goal_bytes, usize::MAX);
    let ordered = stock.range(..beyond_goal).rev().chain(stock.range(beyond_goal..));
    let partitions = ordered.map(|(_, partition)| *partition);
    let movable = partitions.filter(|partition| state.way(*partition, heavy, light).is_ok());
    movable.take(choices_max).collect()
}

/// The replica that comes back must not be so large that too little shifts, nor so small that the two brokers
/// merely change places. Ideally just the `wanted` bytes shift. Returns `None` if no size gains enough.
fn size_bounds(state: &State<'_>, band: Band, large_size: u64, gap: u64, wanted: u64) -> Option<SizeBounds> {
    let gain_min =
        (large_size / GAINS_IN_SIZE).max(state.wishes.min_difference_bytes / GAINS_IN_MIN_DIFFERENCE);
    let gain_min = (gain_min / band.strictness as u64).max(1);
    let largest = large_size.checked_sub(gain_min)?;
    let shift_max = gap.checked_sub(gain_min)?;
    let smallest = large_size.saturating_sub(shift_max);
    if smallest > largest {
        return None;
    }
    Some(SizeBounds {
        smallest,
        ideal: large_size.saturating_sub(wanted).clamp(smallest, largest),
        largest,
    })
}

/// The offer of one of these classes whose size is within the bounds and nearest to the ideal.
fn nearest(offers: &Offers, classes: impl Iterator<Item = usize>, bounds: SizeBounds) -> Option<SwapOffer> {
    let neighbours = classes.flat_map(|class| {
        // These are the offers of all partitions, in this class and with a size from `low` to `high`.
        let sized = |low: u64, high: u64| {
            offers.range(SwapOffer::new(class, low, 0)..=SwapOffer::new(class, high, usize::MAX))
        };
        let below = sized(bounds.smallest, bounds.ideal).next_back();
        let above = sized(bounds.ideal, bounds.largest).next();
        [below, above]
    });
    neighbours
        .flatten()
        .min_by_key(|offer| offer.size.abs_diff(bounds.ideal))
        .copied()
}

fn move_replica(state: &mut State<'_>, stocks: &mut [Stock], partition: usize, from: usize, to: Spot) {
    state.relocate(partition, from, to, Goal::Bytes);
    let entry = (state.size(partition), partition);
    stocks[from].remove(&entry);
    stocks[to.broker].insert(entry);
}
