//! A remote segment's offset, time and transaction indexes, as a reader keeps them. Pure.

use std::sync::Arc;

use bytes::Buf;

use crate::RemoteSegment;
use crate::store::damaged;
use kavka_buckets::StoreResult;
use kavka_log::AbortedTxn;

/// A longer index is thinned out. In a segment of a GiB, that leaves an entry for each 128 KiB.
const ENTRIES_MAX: usize = 8192;
/// A relative offset and a position, u32 each.
const OFFSET_ENTRY_BYTES: usize = 8;
/// A timestamp (i64) and a relative offset (u32).
const TIME_ENTRY_BYTES: usize = 12;
const ABORTED_ENTRY_BYTES: usize = 34;

/// Usually the batch at `position` ends with `offset`. But a later batch may be the one that ends with it,
/// because a follower of an older Apache Kafka made one entry for all batches of a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    pub(crate) offset: i64,
    pub(crate) position: u64,
}

/// `timestamp_ms` is the largest timestamp up to `offset`.
#[derive(Debug)]
struct TimeMark {
    timestamp_ms: i64,
    offset: i64,
}

#[derive(Debug)]
pub(crate) struct Indexes {
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeMark>,
    pub(crate) aborted: Arc<[AbortedTxn]>,
}

/// Parses entries of `size` bytes, and keeps at most `ENTRIES_MAX`, evenly spread. It leaves out the zeros at
/// the end of an index that was not trimmed. Returns `None` if the last entry is incomplete.
fn entries_of<T>(bytes: &[u8], size: usize, parse: impl Fn(&[u8]) -> T) -> Option<Vec<T>> {
    if !bytes.len().is_multiple_of(size) {
        return None;
    }
    let last = bytes
        .chunks_exact(size)
        .rposition(|entry| entry.iter().any(|byte| *byte != 0));
    let count = last.map_or(0, |last| last + 1);
    let kept = bytes
        .chunks_exact(size)
        .take(count)
        .step_by(count.div_ceil(ENTRIES_MAX).max(1));
    Some(kept.map(parse).collect())
}

fn absolute_offset(segment: &RemoteSegment, relative: u32) -> i64 {
    segment.offsets.start.saturating_add(relative.into())
}

fn parse_offsets(segment: &RemoteSegment, bytes: &[u8]) -> Option<Vec<OffsetEntry>> {
    let entries = entries_of(bytes, OFFSET_ENTRY_BYTES, |mut entry| OffsetEntry {
        offset: absolute_offset(segment, entry.get_u32()),
        position: entry.get_u32().into(),
    })?;
    let is_sorted = entries.is_sorted_by(|a, b| a.offset < b.offset && a.position < b.position);
    let is_within =
        |last: &OffsetEntry| last.offset < segment.offsets.end && last.position < segment.size_bytes;
    (is_sorted && entries.last().is_none_or(is_within)).then_some(entries)
}

fn parse_times(segment: &RemoteSegment, bytes: &[u8]) -> Option<Vec<TimeMark>> {
    let entries = entries_of(bytes, TIME_ENTRY_BYTES, |mut entry| TimeMark {
        timestamp_ms: entry.get_i64(),
        offset: absolute_offset(segment, entry.get_u32()),
    })?;
    let is_sorted = entries.is_sorted_by(|a, b| a.timestamp_ms <= b.timestamp_ms && a.offset <= b.offset);
    let is_within = |last: &TimeMark| last.offset < segment.offsets.end;
    (is_sorted && entries.last().is_none_or(is_within)).then_some(entries)
}

fn parse_aborted(segment: &RemoteSegment, bytes: &[u8]) -> Option<Arc<[AbortedTxn]>> {
    let decoded = bytes.chunks(ABORTED_ENTRY_BYTES).map(AbortedTxn::decode);
    let all = decoded.collect::<Option<Arc<[AbortedTxn]>>>()?;
    let is_possible = |txn: &AbortedTxn| {
        let has_possible_range =
            (0..=txn.last_offset).contains(&txn.first_offset) && segment.offsets.contains(&txn.last_offset);
        has_possible_range && txn.producer_id >= 0 && txn.last_stable_offset >= 0
    };
    let is_sorted = all.is_sorted_by(|a, b| a.last_offset < b.last_offset);
    (is_sorted && all.iter().all(is_possible)).then_some(all)
}

impl Indexes {
    /// Each index must be in order and lie within the segment.
    pub(crate) fn parse(
        segment: &RemoteSegment,
        offsets: &[u8],
        times: &[u8],
        aborted: &[u8],
    ) -> StoreResult<Self> {
        let offsets = parse_offsets(segment, offsets);
        let times = parse_times(segment, times);
        let aborted = parse_aborted(segment, aborted);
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
        let count = self
            .times
            .partition_point(|mark| mark.timestamp_ms < timestamp_ms);
        self.times.get(count.checked_sub(1)?).map(|mark| mark.offset)
    }
}
