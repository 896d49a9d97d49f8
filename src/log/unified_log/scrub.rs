//! Checks a log's segments in the background: the scrub looks for damage, and unusable indexes are rebuilt.
//!
//! A fetch sends bytes without looking at them, as in Kafka. The scrub reads the closed segments again, so
//! that damage is noticed while other replicas still have the records. An I/O error in the scrub takes no
//! directory offline, because no client needs those bytes at that moment.
//!
//! Holding the log's lock `reading` keeps truncations out.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cleaner::throttle::Pace;
use crate::segment::damage::{DamagedRange, Scanned};
use crate::segment::{LogSegment, Segments, floor_segment};
use crate::{LogError, UnifiedLog};
use kavka_io::disk::is_inaccessible;
use kavka_telemetry::warn;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScrubStats {
    pub segments: u64,
    pub bytes: u64,
    /// The number of damaged ranges that were not known before.
    pub damaged: u64,
}

enum SegmentCheck {
    Finished,
    /// The throttle has told the scrub to stop.
    Stopped,
}

impl UnifiedLog {
    /// The lowest offset that is known to be damaged on disk. A truncation to it removes all known damage.
    pub fn first_damaged_offset(&self) -> Option<i64> {
        let log_start_offset = self.log_start_offset();
        self.damaged_ranges()
            .iter()
            .filter(|range| range.offsets.end > log_start_offset)
            .map(|range| range.offsets.start.max(log_start_offset))
            .min()
    }

    pub fn damaged_ranges(&self) -> Vec<DamagedRange> {
        if !self.has_seen_damage.load(Ordering::Acquire) {
            return Vec::new();
        }
        self.segments()
            .iter()
            .flat_map(|segment| segment.damaged_ranges())
            .collect()
    }

    /// The offsets of the first damaged range or gap that ends above `offset`. Each fetch asks this, so a
    /// sound log answers by one load.
    #[inline]
    pub fn damage_from(&self, offset: i64) -> Option<Range<i64>> {
        if !self.has_seen_damage.load(Ordering::Acquire) {
            return None;
        }
        // A segment lists its ranges in the order in which they were found.
        let ranges = self.damaged_ranges().into_iter().map(|range| range.offsets);
        ranges
            .filter(|offsets| offsets.end > offset)
            .min_by_key(|offsets| offsets.start)
    }

    /// Returns false if the range was known.
    pub(super) fn report_damage(&self, segment: &LogSegment, range: DamagedRange) -> bool {
        self.has_seen_damage.store(true, Ordering::Release);
        segment.report_damage(range)
    }

    /// Checks the closed segments that were not checked within `interval_ms`. Returns false if `pace`, the
    /// throttle, has told the scrub to stop. A truncation ends the scrub of only this log, and gives true.
    pub(crate) fn scrub(&self, interval_ms: i64, pace: Pace<'_>, stats: &mut ScrubStats) -> bool {
        let (truncations, segments) = self.settled_segments();
        let now_ms = self.files.context.clock.monotonic_ms();
        for (segment, next) in segments.iter().zip(&segments[1..]) {
            if now_ms.saturating_sub(segment.scrubbed_ms.load(Ordering::Relaxed)) < interval_ms {
                continue;
            }
            stats.segments += 1;
            let mut damage = Vec::new();
            let checked = check_segment(segment, next.base_offset(), pace, stats, &mut damage);
            // The check ran without the lock, so after a truncation its findings mean nothing.
            let _reading = self.reading.read();
            if self.truncations() != truncations {
                break;
            }
            match checked {
                Ok(SegmentCheck::Stopped) => return false,
                Ok(SegmentCheck::Finished) => {}
                Err(error) if is_inaccessible(&error) => {
                    // `read_error` reports the whole segment as damaged. Nobody needs the error it returns.
                    let _ = self.read_error(segment, error.into());
                }
                Err(error) => warn!("the scrub cannot read {}: {error}", segment.path().display()),
            }
            segment.scrubbed_ms.store(now_ms, Ordering::Relaxed);
            for range in damage {
                let is_new = self.report_damage(segment, range);
                stats.damaged += u64::from(is_new);
            }
        }
        true
    }

    /// Checks the batches that a read of `max_bytes` from `offset` on covers, in the active segment too.
    pub fn look_for_damage(&self, offset: i64, max_bytes: usize) -> Result<(), LogError> {
        let mut is_active_damaged = false;
        let checked = self.report_damage_from(offset, max_bytes, &mut is_active_damaged);
        // A damaged active segment is rolled, because after a restart only the scrub finds the damage again,
        // and it skips the active segment. That happens out here: a roll may wait for a truncation, so it
        // must not hold `reading`.
        if is_active_damaged {
            self.roll()?;
        }
        checked
    }

    /// `is_active_damaged` is an out-parameter, so that the caller learns of it even after an error.
    fn report_damage_from(
        &self,
        offset: i64,
        max_bytes: usize,
        is_active_damaged: &mut bool,
    ) -> Result<(), LogError> {
        let _reading = self.reading.read();
        let segments = self.segments();
        let mut bytes = 0;
        for segment in &segments[floor_segment(&segments, offset).unwrap_or(0)..] {
            let failed = |error: io::Error| self.read_error(segment, error.into());
            // The size of the active segment and its end offset must be taken between two appends.
            let writer = self.lock_open()?;
            let Some(end_offset) = self.end_offset_of(segment) else {
                continue;
            };
            let mut scanner = segment.check_towards(offset, end_offset).map_err(failed)?;
            drop(writer);
            while let Some(scanned) = scanner.scan().map_err(failed)? {
                match scanned {
                    Scanned::Sound(batch, _) if batch.header.last_offset() < offset => {}
                    Scanned::Sound(_, batch) => bytes += batch.len(),
                    Scanned::Damaged(range) => {
                        self.report_damage(segment, range);
                        *is_active_damaged |= Arc::ptr_eq(segment, &self.active_segment());
                    }
                }
                if bytes >= max_bytes {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The count of truncations and the segments, taken while no truncation runs.
    pub(crate) fn settled_segments(&self) -> (u64, Arc<Segments>) {
        let _reading = self.reading.read();
        (self.truncations(), self.segments())
    }

    pub(crate) fn rebuild_unusable_indexes(&self) -> Result<(), LogError> {
        for segment in self
            .segments()
            .iter()
            .filter(|segment| segment.has_unusable_indexes())
        {
            // `removal` keeps the segment in the log, and the other two keep syncs away from the index files.
            let _locks = (self.flushing.lock(), self.removal.lock(), self.preparing.lock());
            let writer = self.lock_open()?;
            let is_active = Arc::ptr_eq(segment, &self.active_segment());
            // Appends have to wait only if the segment is the active one.
            if !is_active {
                drop(writer);
            }
            let Some(end_offset) = self.end_offset_of(segment) else {
                continue;
            };
            // A rebuild needs space for the indexes, and a segment file that is neither missing nor
            // inaccessible.
            if self.log_dir().is_full() || self.unless_lost(segment, segment.file())?.is_none() {
                continue;
            }
            if let Err(error) = self.rebuild_indexes(segment, end_offset, is_active) {
                segment.mark_indexes_unusable();
                return Err(self.log_dir().write_failed(&segment.path(), "indexing", error));
            }
        }
        Ok(())
    }

    fn rebuild_indexes(&self, segment: &LogSegment, end_offset: i64, is_active: bool) -> io::Result<()> {
        warn!(
            "rebuilding the missing or damaged indexes of {}",
            segment.path().display()
        );
        // The largest timestamp is cached first, so that no reader takes it from a half-built index.
        segment.max_timestamp()?;
        segment.start_rebuild()?;
        let mut max_timestamp = segment.time_index.no_entry();
        let mut scanner = segment.check_from(0, end_offset)?;
        while let Some(scanned) = scanner.scan()? {
            match scanned {
                Scanned::Sound(batch, _) => segment.index_batch(&batch, &mut max_timestamp)?,
                Scanned::Damaged(range) => {
                    self.report_damage(segment, range);
                }
            }
        }
        segment.set_max_timestamp(max_timestamp);
        if !is_active {
            segment.seal_indexes()?;
        }
        segment.flush_indexes()
    }
}

/// Collects the segment's damaged ranges in `damage`, where they stay even if a later read fails.
fn check_segment(
    segment: &LogSegment,
    end_offset: i64,
    pace: Pace<'_>,
    stats: &mut ScrubStats,
    damage: &mut Vec<DamagedRange>,
) -> io::Result<SegmentCheck> {
    let mut scanner = segment.check_from(0, end_offset)?;
    while let Some(scanned) = scanner.scan()? {
        let length = match scanned {
            Scanned::Sound(_, bytes) => bytes.len() as u64,
            Scanned::Damaged(range) => {
                damage.push(range.clone());
                range.bytes.end - range.bytes.start
            }
        };
        stats.bytes += length;
        let may_go_on = pace(length);
        if !may_go_on {
            return Ok(SegmentCheck::Stopped);
        }
    }
    Ok(SegmentCheck::Finished)
}
