//! A remote segment's offset, time and transaction indexes, as a reader keeps them. Pure.

use std::sync::Arc;

use bytes::Buf;

use crate::log::AbortedTxn;
use crate::remote::RemoteSegment;
use crate::remote::store::{StoreResult, damaged};

/// A longer index is thinned out. In a segment of a GiB, that leaves an entry for each 128 KiB.
const ENTRIES_MAX: usize = 8192;
const ABORTED_ENTRY_BYTES: usize = 34;

/// The batch at `position` ends with `offset`. A follower of an older Apache Kafka made one entry for all
/// batches of a fetch, so it may also be a later batch that does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub(crate) offset: i64,
    pub(crate) position: u64,
}

#[derive(Debug)]
pub(crate) struct Indexes {
    offsets: Vec<OffsetEntry>,
    /// The largest timestamp up to an offset, and that offset.
    times: Vec<(i64, i64)>,
    pub(crate) aborted: Arc<[AbortedTxn]>,
}

/// Parses entries of `size` bytes, and keeps at most `ENTRIES_MAX`, evenly spread. It leaves out the zeros at
/// the end of an index that was not trimmed. Returns `None` if the last entry is incomplete.
fn entries_of<T>(bytes: &[u8], size: usize, parse: impl Fn(&[u8]) -> T) -> Option<Vec<T>> {
    let last = bytes
        .chunks_exact(size)
        .rposition(|entry| entry.iter().any(|byte| *byte != 0));
    let count = last.map_or(0, |last| last + 1);
    let kept = bytes
        .chunks_exact(size)
        .take(count)
        .step_by(count.div_ceil(ENTRIES_MAX).max(1));
    bytes
        .len()
        .is_multiple_of(size)
        .then(|| kept.map(parse).collect())
}

impl Indexes {
    /// An entry of `offsets` is a relative offset and a position (u32 each). One of `times` is a timestamp
    /// (i64) and a relative offset. Each index must be in order and lie within the segment.
    pub(crate) fn parse(
        segment: &RemoteSegment,
        offsets: &[u8],
        times: &[u8],
        aborted: &[u8],
    ) -> StoreResult<Self> {
        let absolute = |relative: u32| segment.offsets.start.saturating_add(relative.into());
        let offsets = entries_of(offsets, 8, |mut entry| OffsetEntry {
            offset: absolute(entry.get_u32()),
            position: entry.get_u32().into(),
        });
        let offsets = offsets.filter(|entries| {
            entries.is_sorted_by(|a, b| a.offset < b.offset && a.position < b.position)
                && entries
                    .last()
                    .is_none_or(|it| it.offset < segment.offsets.end && it.position < segment.size_bytes)
        });
        let times = entries_of(times, 12, |mut entry| {
            (entry.get_i64(), absolute(entry.get_u32()))
        });
        let times = times.filter(|entries| {
            entries.is_sorted_by(|a, b| a.0 <= b.0 && a.1 <= b.1)
                && entries
                    .last()
                    .is_none_or(|(_, offset)| *offset < segment.offsets.end)
        });
        let aborted: Option<Arc<[_]>> = aborted
            .chunks(ABORTED_ENTRY_BYTES)
            .map(AbortedTxn::decode)
            .collect();
        let is_possible = |txn: &AbortedTxn| {
            txn.producer_id >= 0
                && (0..=txn.last_offset).contains(&txn.first_offset)
                && segment.offsets.contains(&txn.last_offset)
                && txn.last_stable_offset >= 0
        };
        let aborted = aborted.filter(|all| {
            all.iter().all(is_possible) && all.is_sorted_by(|a, b| a.last_offset < b.last_offset)
        });
        Ok(Self {
            offsets: offsets.ok_or_else(|| damaged("the offset index is invalid"))?,
            times: times.ok_or_else(|| damaged("the time index is invalid"))?,
            aborted: aborted.ok_or_else(|| damaged("the transaction index is invalid"))?,
        })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&*self.offsets) + size_of_val(&*self.times) + size_of_val(&*self.aborted)
    }

    /// The last entry whose batch lies wholly before `offset`.
    pub(crate) fn before_offset(&self, offset: i64) -> Option<OffsetEntry> {
        let count = self.offsets.partition_point(|entry| entry.offset < offset);
        self.offsets.get(count.checked_sub(1)?).copied()
    }

    pub(crate) fn after_position(&self, position: u64) -> Option<OffsetEntry> {
        self.offsets
            .get(self.offsets.partition_point(|entry| entry.position <= position))
            .copied()
    }

    /// An offset before which all records are older than `timestamp_ms`.
    pub(crate) fn before_time(&self, timestamp_ms: i64) -> Option<i64> {
        let count = self.times.partition_point(|(time, _)| *time < timestamp_ms);
        self.times.get(count.checked_sub(1)?).map(|(_, offset)| *offset)
    }
}
