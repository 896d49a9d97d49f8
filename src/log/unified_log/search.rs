//! Finds a log's records by time.
//!
//! A batch may take seconds to inflate, so it is searched without a lock. If the log was truncated meanwhile,
//! the search begins again.

use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::RwLockReadGuard;

use crate::segment::LogSegment;
use crate::{LogError, TimestampAndOffset, UnifiedLog};
use kavka_record::effort::{Allowance, EffortMeter};
use kavka_record::reader::RecordReader;
use kavka_record::{BatchHeader, NO_TIMESTAMP, RecordError};

type Found = Option<TimestampAndOffset>;

impl UnifiedLog {
    /// Finds the first record whose timestamp is at least `timestamp`.
    pub fn offset_for_timestamp(&self, timestamp: i64) -> Result<Option<TimestampAndOffset>, LogError> {
        self.search_by_time(Some(timestamp), &Allowance::unlimited())
    }

    /// Finds the first record with the largest timestamp (ListOffsets with -3).
    pub fn offset_of_max_timestamp(&self) -> Result<Option<TimestampAndOffset>, LogError> {
        self.search_by_time(None, &Allowance::unlimited())
    }

    /// Finds the first record at or after `timestamp`, or with `None` the first with the largest timestamp.
    /// `allowance` limits the work of inflating batches.
    pub fn search_by_time(&self, timestamp: Option<i64>, allowance: &Allowance) -> Result<Found, LogError> {
        loop {
            self.log_dir().check_online()?;
            // This lock keeps truncations out, but is released while a batch is searched. The count of
            // truncations shows whether one came meanwhile.
            let mut reading = self.reading.read();
            let (segments, truncations) = (self.segments(), self.truncations());
            let (segment, timestamp, min_offset) = match timestamp {
                Some(timestamp) => match self.first_segment_reaching(&segments, timestamp)? {
                    Some(segment) => (segment, timestamp, self.log_start_offset()),
                    None => return Ok(None),
                },
                None => {
                    let (segment, largest) = self.latest_segment(&segments)?;
                    // `largest` is that of a whole segment, so its record may lie below the log start.
                    let min_offset = 0;
                    (segment, largest, min_offset)
                }
            };
            let found = segment.visit_batches_by_time(timestamp, min_offset, allowance, |header, batch| {
                let search = || search_batch(header, batch, timestamp, min_offset, allowance);
                let found = RwLockReadGuard::unlocked(&mut reading, search)?;
                if found.is_some() || self.truncations() != truncations {
                    return Ok(ControlFlow::Break(found));
                }
                Ok(ControlFlow::Continue(()))
            });
            let found = self.after_read(segment, found)?;
            if self.truncations() == truncations {
                return Ok(found);
            }
        }
    }

    /// The first segment with a record of at least this time. One whose file is lost is passed over.
    fn first_segment_reaching<'a>(
        &self,
        segments: &'a [Arc<LogSegment>],
        timestamp: i64,
    ) -> Result<Option<&'a LogSegment>, LogError> {
        for segment in segments {
            let largest = self.unless_lost(segment, segment.largest_timestamp())?;
            if largest.is_some_and(|largest| largest >= timestamp)
                && self.unless_lost(segment, segment.file())?.is_some()
            {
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
