//! Finds a log's records by time.
//!
//! A batch may take seconds to inflate, so it is searched without a lock. If the log was truncated meanwhile,
//! the search begins again.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use parking_lot::RecursiveRwLockReadGuard;

use crate::segment::batch_scanner::ScanError;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, TimestampAndOffset, UnifiedLog};
use kavka_record::effort::{Allowance, EffortMeter};
use kavka_record::reader::RecordReader;
use kavka_record::{BatchHeader, NO_TIMESTAMP, RecordError};

type Found = Option<TimestampAndOffset>;

impl UnifiedLog {
    /// Finds the first record at or after `timestamp`, or with `None` the first with the largest timestamp.
    /// `allowance` limits the work of checking and inflating batches. The search fails at damaged offsets
    /// that may have held the record, unless the caller will search those elsewhere.
    pub fn search_by_time(
        &self,
        timestamp: Option<i64>,
        allowance: &Allowance,
        is_searched_elsewhere: &dyn Fn(Range<i64>) -> bool,
    ) -> Result<Found, LogError> {
        let mut passed_end = 0;
        loop {
            self.log_dir().check_online()?;
            // This lock keeps truncations out, but is released while a batch is searched. The count of
            // truncations shows whether one came meanwhile.
            let mut reading = self.reading.read();
            let (segments, truncations) = (self.segments(), self.truncations());
            let segments = &segments[floor_segment(&segments, passed_end).unwrap_or(0)..];
            let (segment, timestamp, min_offset) = match timestamp {
                Some(timestamp) => match self.first_segment_reaching(segments, timestamp)? {
                    Some(segment) => (segment, timestamp, self.log_start_offset().max(passed_end)),
                    None => return Ok(None),
                },
                None => {
                    let (segment, largest) = self.latest_segment(segments)?;
                    // `largest` is that of a whole segment, so its record may lie below the log start.
                    (segment, largest, passed_end)
                }
            };
            let mut visit = |header: &BatchHeader, batch: &[u8]| {
                let search = || search_batch(header, batch, timestamp, min_offset, allowance);
                let found = RecursiveRwLockReadGuard::unlocked(&mut reading, search)?;
                if found.is_some() || self.truncations() != truncations {
                    return Ok(ControlFlow::Break(found));
                }
                Ok(ControlFlow::Continue(()))
            };
            let found = self.read_around_damage(segment, || {
                let extent = self.extent_of(segment);
                segment.visit_batches_by_time(extent, timestamp, min_offset, allowance, &mut visit)
            });
            if let Err(ScanError::Damaged(range)) = &found
                && range.offsets.end > passed_end
                && is_searched_elsewhere(range.offsets.clone())
            {
                passed_end = range.offsets.end;
                continue;
            }
            let found = self.after_read(segment, found)?;
            if self.truncations() == truncations {
                return Ok(found);
            }
        }
    }

    /// The first segment that may have a record of at least this time.
    fn first_segment_reaching<'a>(
        &self,
        segments: &'a [Arc<LogSegment>],
        timestamp: i64,
    ) -> Result<Option<&'a LogSegment>, LogError> {
        for segment in segments {
            let largest = self.unless_lost(segment, segment.largest_timestamp())?;
            if largest.is_none_or(|largest| largest >= timestamp) {
                // This makes a lost file known as damage.
                self.unless_lost(segment, segment.file())?;
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// The first segment that has the log's largest timestamp, and that timestamp.
    fn latest_segment<'a>(&self, segments: &'a [Arc<LogSegment>]) -> Result<(&'a LogSegment, i64), LogError> {
        let (mut latest, mut largest) = (&segments[0], NO_TIMESTAMP);
        for segment in segments {
            if let Some(max) = self.unless_lost(segment, segment.max_timestamp())?
                && max.timestamp > largest
            {
                (latest, largest) = (segment, max.timestamp);
            }
        }
        Ok((latest, largest))
    }
}

/// Finds the first record at or above `min_offset` whose timestamp is at least `timestamp`.
pub fn search_batch(
    header: &BatchHeader,
    batch: &[u8],
    timestamp: i64,
    min_offset: i64,
    allowance: &Allowance,
) -> Result<Found, RecordError> {
    let meter = EffortMeter::for_reading(allowance, header.compression()?);
    // `i32::MAX` puts no limit on the size of a record.
    let mut reader = RecordReader::limited(batch, Some(meter), i32::MAX)?;
    while let Some(record) = reader.next_record()? {
        if record.timestamp >= timestamp && record.offset >= min_offset {
            return Ok(Some(TimestampAndOffset {
                timestamp: record.timestamp,
                offset: record.offset,
                leader_epoch: Some(header.partition_leader_epoch).filter(|epoch| *epoch >= 0),
            }));
        }
    }
    Ok(None)
}
