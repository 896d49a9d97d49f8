//! Keeps the gap mark true (`dirs/gap_mark.rs`) while the log rolls and is cleaned.
//!
//! A start takes no gap below the mark for a hole, so the segments below the mark must be durable.
//!
//! The mark changes before the segments do. Most logs write it once, at their first roll. A truncation leaves
//! it alone, because it can only become wrong with the next roll.

use crate::error::unless_disk_full;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, UnifiedLog};
use kavka_protocol::internal_topics::CLUSTER_METADATA_TOPIC;

/// A segment may go beyond `offset`, because appends go on while a roll is prepared.
fn reaches(segment: &LogSegment, offset: i64) -> bool {
    segment.read_next_offset().is_ok_and(|end| end >= offset)
}

impl UnifiedLog {
    /// Must come before a segment is created at `base_offset`. The caller holds `marking`.
    pub(super) fn mark_before_roll(&self, active: &LogSegment, base_offset: i64) -> Result<(), LogError> {
        // The metadata log needs no mark. It is never compacted, so each gap in it is a hole.
        if &*self.topic_partition.topic == CLUSTER_METADATA_TOPIC {
            return Ok(());
        }
        let old_mark = self.files.read_gap_mark()?;
        let leaves_gap = !reaches(active, base_offset);
        let new_mark = if leaves_gap {
            // The mark must pass the gap. A roll leaves one on a follower that was truncated to an offset
            // within a gap, or whose next batch lies too far ahead for one segment.
            base_offset
        } else if old_mark.is_some_and(|mark| mark < base_offset) {
            return Ok(());
        } else {
            // There is no mark yet, or a truncation has left it too high.
            active.base_offset()
        };
        self.sync_segments_below(new_mark)?;
        let is_written = unless_disk_full(self.files.write_gap_mark(new_mark))?;
        if is_written {
            return Ok(());
        }
        // The disk is too full for the mark, but the roll must succeed, because retention rolls in order to
        // free space. A log needs no mark while its closed segments are durable.
        self.sync_segments_below(base_offset)?;
        self.files.remove_gap_mark()
    }

    /// Must come before `cleaned` replaces the segments up to `end_offset`, which must be durable. A log
    /// without a mark gets none here, because another program may have left gaps further on.
    pub(super) fn mark_before_swap(&self, cleaned: &LogSegment, end_offset: i64) -> Result<(), LogError> {
        if reaches(cleaned, end_offset) {
            return Ok(());
        }
        let _marking = self.marking.lock();
        match self.files.read_gap_mark()? {
            Some(mark) if mark < end_offset => self.files.write_gap_mark(end_offset),
            _ => Ok(()),
        }
    }

    fn sync_segments_below(&self, offset: i64) -> Result<(), LogError> {
        let segments = self.segments();
        let unflushed = &segments[floor_segment(&segments, self.recovery_point()).unwrap_or(0)..];
        for segment in unflushed.iter().filter(|segment| segment.base_offset() < offset) {
            self.sync_records(segment)?;
        }
        self.files.sync_folder()
    }
}

#[cfg(test)]
#[path = "gaps_test.rs"]
mod gaps_test;
