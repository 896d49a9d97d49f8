//! Checks a log's segments in the background: the scrub looks for damage, and unusable indexes are rebuilt.
//!
//! A reader finds only the damage that it meets. The scrub reads all segments again, so that damage is
//! noticed while other replicas still have the records. An I/O error in the scrub takes no directory offline,
//! because no client needs those bytes at that moment.
//!
//! Holding the log's lock `reading` keeps truncations out.

use std::cell::Cell;
use std::io;
use std::sync::Arc;

use crate::cleaner::throttle::Pace;
use crate::segment::damage::Scanned;
use crate::segment::{LogSegment, Segments};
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

impl UnifiedLog {
    /// True if the segment has records, and was not checked within `interval_ms`. One that was checked while
    /// it grew is due again when it is closed.
    pub(crate) fn is_scrub_due(&self, segment: &LogSegment, interval_ms: i64) -> bool {
        let Some((scrubbed_ms, size)) = *segment.scrubbed.lock() else {
            return segment.size() > 0;
        };
        let is_closed = segment.base_offset() < self.active_segment().base_offset();
        self.files.context.clock.monotonic_ms() - scrubbed_ms >= interval_ms
            || (is_closed && size < segment.size())
    }

    /// Checks one segment. Returns false if `pace`, the throttle, has told the scrub to stop.
    pub(crate) fn scrub(&self, segment: &LogSegment, pace: Pace<'_>, stats: &mut ScrubStats) -> bool {
        self.check_transaction_index(segment);
        let (truncations, extent) = {
            let _reading = self.reading.read();
            (self.truncations(), self.extent_of(segment))
        };
        let (now_ms, size, bytes) = (
            self.files.context.clock.monotonic_ms(),
            extent.end_position,
            Cell::new(0),
        );
        let found = segment.find_damage(extent, &|length| {
            bytes.set(bytes.get() + length);
            pace(length)
        });
        stats.segments += 1;
        stats.bytes += bytes.get();
        // The check ran without the lock, so its findings mean nothing if the segment has changed or gone.
        let _reading = self.reading.read();
        let is_outdated = self.truncations() != truncations || self.end_offset_of(segment).is_none();
        match found {
            Ok(None) => return false,
            _ if is_outdated => return true,
            Ok(Some(damage)) => {
                for range in damage {
                    stats.damaged += u64::from(self.report_damage(segment, range));
                }
            }
            // `read_error` reports the whole segment as damaged. Nobody needs the error it returns.
            Err(error) if is_inaccessible(&error) => drop(self.read_error(segment, error.into())),
            Err(error) => warn!("the scrub cannot read {}: {error}", segment.path().display()),
        }
        *segment.scrubbed.lock() = Some((now_ms, size));
        true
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
