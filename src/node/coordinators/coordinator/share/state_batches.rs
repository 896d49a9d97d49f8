//! Ranges of offsets with their delivery state, and the rule by which they are merged. Pure.
//!
//! The later write does not win. Where ranges overlap, the higher delivery count wins, and then the higher
//! state. So the order of writes does not matter, and a write may be repeated. Apache Kafka merges by the
//! same rule; any other would give another state from the same log.

use std::collections::BinaryHeap;

use super::NO_OFFSET;
use kavka_protocol::messages::{read_share_group_state_response, write_share_group_state_request};
use kavka_protocol::records::share::{share_snapshot_value, share_update_value};

/// The offsets from the first to the last, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_state: i8,
    pub delivery_count: i16,
}

/// A batch that the merge has reached. The derived order compares the fields from top to bottom, so the
/// greatest batch is the one that wins an overlap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BegunBatch {
    delivery_count: i16,
    delivery_state: i8,
    last_offset: i64,
}

/// Returns ranges that ascend, do not overlap and are as long as possible. Offsets below `start_offset` are
/// left out, unless it is `NO_OFFSET`.
pub fn merge_batches(stored: &[StateBatch], new: &[StateBatch], start_offset: i64) -> Vec<StateBatch> {
    let lowest = if start_offset == NO_OFFSET {
        i64::MIN
    } else {
        start_offset
    };
    let from_start = |batch: &StateBatch| StateBatch {
        first_offset: batch.first_offset.max(lowest),
        ..*batch
    };
    let mut batches: Vec<_> = stored.iter().chain(new).map(from_start).collect();
    batches.retain(|batch| batch.first_offset <= batch.last_offset);
    // This sort takes linear time for two lists that are sorted already, as these usually are.
    batches.sort_by_key(|batch| batch.first_offset);
    resolve_overlaps(batches, lowest)
}

/// Sweeps upwards from `offset` over `batches`, which are sorted by their first offset. Each round gives the
/// winning batch the offsets from `offset` until that batch ends or another one begins.
fn resolve_overlaps(batches: Vec<StateBatch>, mut offset: i64) -> Vec<StateBatch> {
    let mut merged = Vec::with_capacity(batches.len());
    let mut ahead = batches.into_iter().peekable();
    let mut begun: BinaryHeap<BegunBatch> = BinaryHeap::new();
    loop {
        while let Some(batch) = ahead.next_if(|batch| batch.first_offset <= offset) {
            begun.push(BegunBatch {
                delivery_count: batch.delivery_count,
                delivery_state: batch.delivery_state,
                last_offset: batch.last_offset,
            });
        }
        // A batch that has ended is removed only when it comes to the top.
        while begun.peek().is_some_and(|top| top.last_offset < offset) {
            begun.pop();
        }
        let next_first_offset = ahead.peek().map(|batch| batch.first_offset);
        let next_offset = match begun.peek() {
            // No batch covers `offset`, so the sweep skips the gap.
            None => next_first_offset,
            Some(winner) => {
                let last_offset = match next_first_offset {
                    Some(next_first_offset) => winner.last_offset.min(next_first_offset - 1),
                    None => winner.last_offset,
                };
                let batch = StateBatch {
                    first_offset: offset,
                    last_offset,
                    delivery_state: winner.delivery_state,
                    delivery_count: winner.delivery_count,
                };
                push_or_extend(&mut merged, batch);
                // No offset follows `i64::MAX`.
                last_offset.checked_add(1)
            }
        };
        match next_offset {
            Some(next) => offset = next,
            None => return merged,
        }
    }
}

fn push_or_extend(merged: &mut Vec<StateBatch>, batch: StateBatch) {
    match merged.last_mut() {
        Some(last)
            if last.last_offset + 1 == batch.first_offset
                && last.delivery_state == batch.delivery_state
                && last.delivery_count == batch.delivery_count =>
        {
            last.last_offset = batch.last_offset;
        }
        _ => merged.push(batch),
    }
}

/// Converts a `StateBatch` into the type of the same fields that a message or a record has, or back.
macro_rules! convert_batches {
    ($($wire:ty),*) => {$(
        impl From<&$wire> for StateBatch {
            fn from(batch: &$wire) -> Self {
                Self {
                    first_offset: batch.first_offset,
                    last_offset: batch.last_offset,
                    delivery_state: batch.delivery_state,
                    delivery_count: batch.delivery_count,
                }
            }
        }

        impl From<&StateBatch> for $wire {
            fn from(batch: &StateBatch) -> Self {
                let mut wire = Self::default();
                (wire.first_offset, wire.last_offset) = (batch.first_offset, batch.last_offset);
                (wire.delivery_state, wire.delivery_count) = (batch.delivery_state, batch.delivery_count);
                wire
            }
        }
    )*};
}

convert_batches!(
    read_share_group_state_response::StateBatch,
    write_share_group_state_request::StateBatch,
    share_snapshot_value::StateBatch,
    share_update_value::StateBatch
);

#[cfg(test)]
#[path = "state_batches_test.rs"]
pub(super) mod state_batches_test;
