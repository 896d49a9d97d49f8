//! Evens out the disks of each broker, by moving replicas between them. Pure.
//!
//! Only open disks take part. Each is due a share of their replicas' bytes by its size: of 400 GB on disks of
//! 1 TB and 3 TB, that is 100 GB and 300 GB. The other files on a disk are ignored here, because they may be
//! replicas too: those that have just left, and those of another log directory on the same file system.
//!
//! A move goes from a disk above its share to one below, and is smaller than the gap between the two. So each
//! move lessens the sum of the squared deviations, and the moves come to an end.
//!
//! `Strictness` is 1 or 2, and divides the thresholds.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::Goal;
use super::state::{Obstacle, Spot, State};
use super::swaps::{GAINS_IN_SIZE, Strictness, TOLERANCE_PERCENT};
use crate::layout::FILL_PERCENT;

/// A disk that is this close to its share is even, however small the share is. If the user's
/// `min_difference_bytes` is smaller, that applies instead.
const TOLERANCE_BYTES_MIN: u64 = 8 << 20;

/// How an open disk stands to its share.
#[derive(Debug, Clone, Copy)]
pub(super) struct Standing {
    pub(super) disk: usize,
    pub(super) bytes: u64,
    pub(super) share: u64,
    pub(super) is_even: bool,
}

/// The sizes and partitions of the replicas that may leave a disk.
#[derive(Debug, Clone, Default)]
struct DiskStock {
    /// The plan copies these anyway, so another disk for them costs nothing.
    arriving: BTreeSet<(u64, usize)>,
    resident: BTreeSet<(u64, usize)>,
}

struct DiskMove {
    partition: usize,
    from: usize,
    to: usize,
}

/// The open disks of a broker, the one that is furthest above its share first.
pub(super) fn standings(state: &State<'_>, broker: usize, strictness: Strictness) -> Vec<Standing> {
    let (disks, sums) = (&state.layout.brokers[broker].disks, &state.brokers[broker].disks);
    let open = || (0..sums.len()).filter(|disk| sums[*disk].is_open);
    // Unless the sizes of all are known, they count as equal.
    let has_sizes = open().all(|disk| disks[disk].total_bytes.is_some());
    let size = |disk: usize| match disks[disk].total_bytes {
        Some(bytes) if has_sizes => u128::from(bytes),
        _ => 1,
    };
    let all_sizes: u128 = open().map(size).sum();
    let all_bytes = open().map(|disk| sums[disk].bytes).fold(0, u64::saturating_add);
    let standing = |disk: usize| {
        let share = (u128::from(all_bytes) * size(disk) / all_sizes.max(1)) as u64;
        let floor = TOLERANCE_BYTES_MIN.min(state.wishes.min_difference_bytes);
        let tolerance = (share / 100 * TOLERANCE_PERCENT).max(floor) / strictness as u64;
        let bytes = sums[disk].bytes;
        Standing {
            disk,
            bytes,
            share,
            is_even: bytes.abs_diff(share) <= tolerance,
        }
    };
    let mut standings: Vec<Standing> = open().map(standing).collect();
    standings.sort_by_key(|disk| Reverse(i128::from(disk.bytes) - i128::from(disk.share)));
    standings
}

/// Returns true if it has moved a replica. Returns false once time is up, because the plan is then given up.
pub(super) fn even_out(state: &mut State<'_>, strictness: Strictness) -> bool {
    let is_uneven = |broker: &usize| {
        state.is_in_scope(*broker)
            && standings(state, *broker, strictness)
                .iter()
                .any(|disk| !disk.is_even)
    };
    let uneven: Vec<usize> = state.open.iter().copied().filter(is_uneven).collect();
    // A drain copies only what it has to, so it does not even out disks.
    if uneven.is_empty() || state.wishes.drain.is_active() {
        return false;
    }
    let (mut stocks, mut has_moved) = (stocks(state, &uneven), false);
    for broker in uneven {
        let stocks = &mut stocks[broker];
        while let Some(DiskMove { partition, from, to }) = next_move(state, broker, stocks, strictness) {
            if !(state.has_time)() {
                return false;
            }
            let disk = Some(to);
            state.relocate(partition, broker, Spot { broker, disk }, Goal::BrokerDisks);
            let entry = (state.size(partition), partition);
            stocks[from].arriving.remove(&entry);
            stocks[from].resident.remove(&entry);
            stocks[to].arriving.insert(entry);
            has_moved = true;
        }
    }
    has_moved
}

/// The stocks by broker and disk. Brokers that are not among `brokers` have none.
fn stocks(state: &State<'_>, brokers: &[usize]) -> Vec<Vec<DiskStock>> {
    let mut stocks = vec![Vec::new(); state.brokers.len()];
    for &broker in brokers {
        stocks[broker] = vec![DiskStock::default(); state.brokers[broker].disks.len()];
    }
    for (partition, slots) in state.slots.iter().enumerate() {
        // A hold is the reason why a partition stays as it is. A move between disks needs no new assignment,
        // so another broker's cordon is not in its way.
        let may_move = matches!(state.holds[partition], None | Some(Obstacle::Cordoned));
        if !may_move || state.size(partition) == 0 {
            continue;
        }
        for slot in slots {
            let Some(stock) = slot.at.disk.and_then(|disk| stocks[slot.at.broker].get_mut(disk)) else {
                continue;
            };
            let replicas = match slot.at == slot.home {
                true => &mut stock.resident,
                false => &mut stock.arriving,
            };
            replicas.insert((state.size(partition), partition));
        }
    }
    stocks
}

/// Tries the disks from the one furthest above its share, each with those below from the furthest on.
fn next_move(
    state: &State<'_>,
    broker: usize,
    stocks: &[DiskStock],
    strictness: Strictness,
) -> Option<DiskMove> {
    let standings = standings(state, broker, strictness);
    for giver in standings.iter().filter(|disk| disk.bytes > disk.share) {
        let takers = standings.iter().rev().filter(|disk| disk.bytes < disk.share);
        for taker in takers.filter(|taker| !giver.is_even || !taker.is_even) {
            let (excess, lack) = (giver.bytes - giver.share, taker.share - taker.bytes);
            let room = state.room(broker, taker.disk, FILL_PERCENT).unwrap_or(0);
            let largest = largest_worthwhile(excess, lack, strictness).min(room);
            let ideal = excess.min(lack).min(largest);
            if let Some(partition) = stocks[giver.disk].choose(ideal, largest) {
                return Some(DiskMove {
                    partition,
                    from: giver.disk,
                    to: taker.disk,
                });
            }
        }
    }
    None
}

/// The size of the largest replica that is worth moving. One up to the giver's `excess` always is. A larger
/// one overshoots, and its gain is only `gap - size`. That gain must exceed `size / divisor`. With a gap of
/// 110 bytes and a divisor of 10, the result is 99, because a replica of 100 would gain just 10.
fn largest_worthwhile(excess: u64, lack: u64, strictness: Strictness) -> u64 {
    let gap = excess.saturating_add(lack);
    let divisor = GAINS_IN_SIZE * strictness as u64;
    let gain_min = gap / (divisor + 1) + 1;
    (gap - gain_min).max(excess)
}

impl DiskStock {
    /// The largest replica up to the `ideal` size, or else the smallest one up to the `largest` size.
    /// In both cases an arriving replica is preferred.
    fn choose(&self, ideal: u64, largest: u64) -> Option<usize> {
        for replicas in [&self.arriving, &self.resident] {
            if let Some((_, partition)) = replicas.range(..=(ideal, usize::MAX)).next_back() {
                return Some(*partition);
            }
        }
        for replicas in [&self.arriving, &self.resident] {
            if let Some((size, partition)) = replicas.first()
                && *size <= largest
            {
                return Some(*partition);
            }
        }
        None
    }
}
