//! A segment's timestamps: the first one, the largest one, its last append, and the search by time.
//!
//! Kafka trusts a time index whatever it holds. Here an entry is used only if its batch has that timestamp,
//! because a wrong entry could make retention delete a young segment. The inventory shows if the index
//! lacks its last entries.

use std::io;
use std::ops::{ControlFlow, Range};

use super::LogSegment;
use super::batch_scanner::{PlacedBatch, ScanError, unless_damaged};
use super::damage::{DamagedRange, Extent};
use super::time_index::TimestampOffset;
use crate::TimestampAndOffset;
use kavka_io::clock::Clock;
use kavka_record::effort::Allowance;
use kavka_record::{BatchHeader, RECORD_BATCH_OVERHEAD, RecordError};

/// An allowance counts inflated bytes, and a checksum is at least this many times faster than inflating.
const CHECKED_BYTES_PER_WORK: u64 = 8;
/// As seconds, these timestamps begin in 2001. As milliseconds, they end in 1973.
pub(crate) const IN_SECONDS: Range<i64> = 1_000_000_000..100_000_000_000;
const HOUR_MS: i64 = 3_600_000;

/// True if a timestamp cannot be the time of its record, so that no age may be counted from it and compared
/// with `limit_ms`. A tiny one under a short limit is believed, because tests force a deletion in that way.
pub fn is_misdated(timestamp: i64, limit_ms: i64) -> bool {
    IN_SECONDS.contains(&timestamp) || (limit_ms >= HOUR_MS && (0..IN_SECONDS.start).contains(&timestamp))
}

impl LogSegment {
    /// The largest timestamp of the first batch, from which `segment.ms` counts.
    pub(crate) fn first_batch_timestamp(&self) -> io::Result<Option<i64>> {
        let known = self.state.lock().first_batch_timestamp;
        if known.is_some() || self.size() == 0 {
            return Ok(known);
        }
        let first = unless_damaged(self.scan_from(0, RECORD_BATCH_OVERHEAD)?.peek())?.flatten();
        let timestamp = first.map(|batch| batch.header.max_timestamp);
        self.state.lock().first_batch_timestamp = timestamp;
        Ok(timestamp)
    }

    /// The largest timestamp and its batch. The first call takes it from the end of the time index.
    pub fn max_timestamp(&self) -> io::Result<TimestampOffset> {
        if let Some(known) = self.state.lock().max_timestamp {
            return Ok(known);
        }
        let none = self.time_index.no_entry();
        let mut max = self.confirmed_entry(|| self.time_index.last_entry())?;
        let has_timestamps = || {
            self.first_batch_timestamp()
                .map(|first| first.is_some_and(|ms| ms >= 0))
        };
        // If the index has no entry to go by, the batches are read, unless they have no timestamps anyway.
        if max == none && (self.has_unusable_indexes() || has_timestamps()?) {
            // The index should have had an entry, so it is marked for a rebuild. But if a concurrent append
            // has only just added the batches, the index was rightly empty.
            let was_appended_meanwhile = self.state.lock().max_timestamp.is_some();
            if !was_appended_meanwhile {
                self.mark_indexes_unusable();
            }
            max = self.max_timestamp_after(none)?;
        }
        Ok(*self.state.lock().max_timestamp.get_or_insert(max))
    }

    pub(crate) fn set_max_timestamp(&self, max: TimestampOffset) {
        self.state.lock().max_timestamp = Some(max);
    }

    /// After a truncation the time index no longer ends with the largest timestamp.
    pub(super) fn recompute_max_timestamp(&self) -> io::Result<()> {
        let last = self.confirmed_entry(|| self.time_index.last_entry())?;
        self.set_max_timestamp(self.max_timestamp_after(last)?);
        self.state.lock().last_batch_timestamp = None;
        Ok(())
    }

    /// The largest timestamp of a record, or the file's modification time if no record has one.
    pub(crate) fn largest_timestamp(&self) -> io::Result<i64> {
        match self.max_timestamp()?.timestamp {
            timestamp @ 0.. => Ok(timestamp),
            _ => self.modified_ms(),
        }
    }

    /// True if the last batch `is_misdated`. An earlier one is covered by the right timestamp after it.
    pub(crate) fn ends_misdated(&self, limit_ms: i64) -> io::Result<bool> {
        let (size, known) = (self.size(), self.state.lock().last_batch_timestamp);
        if let Some((_, timestamp)) = known.filter(|(read_at, _)| *read_at == size) {
            return Ok(is_misdated(timestamp, limit_ms));
        }
        let mut timestamp = self.max_timestamp()?.timestamp;
        if timestamp >= IN_SECONDS.end {
            let mut scanner = self.scan_towards(i64::MAX)?;
            while let Some(batch) = unless_damaged(scanner.next_header())?.flatten() {
                timestamp = batch.header.max_timestamp;
            }
        }
        self.state.lock().last_batch_timestamp = Some((size, timestamp));
        Ok(is_misdated(timestamp, limit_ms))
    }

    /// Like `largest_timestamp`, but misdated records count as no older than their file.
    pub(crate) fn newest_record_ms(&self, limit_ms: i64) -> io::Result<i64> {
        let largest = self.largest_timestamp()?;
        match self.ends_misdated(limit_ms)? {
            true => Ok(largest.max(self.modified_ms()?)),
            false => Ok(largest),
        }
    }

    /// The time of the file. A clock that was ahead may have set that, and must not hold up retention for as
    /// long as it was ahead. So a time in the future counts as the moment at which it was first noticed.
    pub(crate) fn last_append_ms(&self, clock: &dyn Clock) -> io::Result<i64> {
        let modified_ms = self.modified_ms()?;
        let (agreed_ms, monotonic_ms) = (clock.agreed_ms(), clock.monotonic_ms());
        let mut state = self.state.lock();
        let noticed = state.dated_ahead.filter(|(ms, _)| *ms == modified_ms);
        state.dated_ahead = noticed.or((modified_ms > agreed_ms).then_some((modified_ms, monotonic_ms)));
        Ok(match state.dated_ahead {
            Some((_, noticed_ms)) => agreed_ms - (monotonic_ms - noticed_ms),
            None => modified_ms,
        })
    }

    /// True if `last_append_ms` has found the file's time in the future.
    pub(crate) fn is_dated_ahead(&self) -> bool {
        self.state.lock().dated_ahead.is_some()
    }

    /// Damage may hide the largest timestamp, and may be why the time index contradicts the batches. The
    /// records then count as no older than their file.
    pub(crate) fn time_for_retention(&self) -> io::Result<i64> {
        let largest = self.largest_timestamp()?;
        match self.has_unusable_indexes() || !self.damaged_ranges().is_empty() {
            true => Ok(largest.max(self.modified_ms()?)),
            false => Ok(largest),
        }
    }

    /// Returns the entry of the time index that `lookup` finds. If its batch contradicts it, this marks the
    /// indexes for a rebuild. It then returns `no_entry`, which has the base offset and no timestamp, so that
    /// a search from it reads the whole segment.
    fn confirmed_entry(
        &self,
        lookup: impl FnOnce() -> io::Result<TimestampOffset>,
    ) -> io::Result<TimestampOffset> {
        let none = self.time_index.no_entry();
        let Some(entry) = self.with_indexes(lookup)?.filter(|entry| *entry != none) else {
            return Ok(none);
        };
        let Some(batch) = unless_damaged(self.translate_offset(entry.offset))? else {
            // A damaged batch cannot contradict the entry.
            return Ok(entry);
        };
        let is_confirmed = match batch {
            // The header of an old format cannot contradict the entry either.
            Some(PlacedBatch { header, .. }) if header.magic < 2 => true,
            Some(PlacedBatch { header, .. }) => {
                header.base_offset <= entry.offset && header.max_timestamp == entry.timestamp
            }
            // The segment ends before the entry's offset.
            None => false,
        };
        if is_confirmed {
            return Ok(entry);
        }
        self.mark_indexes_unusable();
        Ok(none)
    }

    /// Raises `max` by the undamaged batches that follow it.
    fn max_timestamp_after(&self, mut max: TimestampOffset) -> io::Result<TimestampOffset> {
        let mut scanner = self.check_from(self.scan_towards(max.offset)?.position(), i64::MAX)?;
        while let Some((batch, _)) = scanner.next_sound()? {
            max.raise_to(&batch.header);
        }
        Ok(max)
    }

    /// Passes `visit` the batches that may have a record at or above both `timestamp` and `min_offset`, until
    /// `visit` breaks with the result. It fails at damage, which may have held the wanted record.
    pub(crate) fn visit_batches_by_time(
        &self,
        extent: Extent,
        timestamp: i64,
        min_offset: i64,
        allowance: &Allowance,
        mut visit: impl FnMut(&BatchHeader, &[u8]) -> Result<ControlFlow<Option<TimestampAndOffset>>, RecordError>,
    ) -> Result<Option<TimestampAndOffset>, ScanError> {
        let entry = self.confirmed_entry(|| self.time_index.lookup(timestamp))?;
        let offset = entry.offset.max(min_offset);
        let mut scanner = self.check_towards(offset, None, extent, 0)?;
        loop {
            if let Some(header) = scanner.next_header()? {
                // These fail if the caller does not allow so much memory or work.
                allowance.hold(header.size_in_bytes())?;
                allowance.spend(header.size_in_bytes() as u64 / CHECKED_BYTES_PER_WORK)?;
            }
            let Some((PlacedBatch { header, .. }, batch)) = scanner.next_or_fail()? else {
                let is_next = |range: &DamagedRange| range.bytes.contains(&scanner.position());
                let damage = self.damaged_ranges().into_iter().find(is_next);
                return damage.map_or(Ok(None), |range| Err(ScanError::Damaged(range)));
            };
            if header.max_timestamp >= timestamp
                && let ControlFlow::Break(found) = visit(&header, &batch)?
            {
                return Ok(found);
            }
        }
    }
}
