//! Checks the batches that a reader takes from the disk, and is the one path of all damage that is met.
//!
//! A read first finds its range of the file by the headers. Whatever part of that range is not trusted
//! (`segment/trusted.rs`) is then read and checked, and the range is sent from the page cache as any other.
//!
//! A reader that meets an unsound batch or an I/O error cannot tell how far the damage goes, nor which of two
//! batches that contradict each other is wrong. So the whole segment is examined, and its damaged ranges are
//! reported. Reads go around those, and the replica layer hands over and repairs the log.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::segment::batch_scanner::ScanError;
use crate::segment::damage::{DamagedRange, Extent};
use crate::segment::trusted::Stretch;
use crate::segment::{LogSegment, floor_segment};
use crate::{FetchDataInfo, LogError, UnifiedLog};
use kavka_io::clock::MonotonicMs;
use kavka_io::disk::is_inaccessible;
use kavka_io::no_wait;
use kavka_telemetry::error;

/// A thread that partitions share checks at most this much for one read, which takes under a millisecond.
const CHECK_AT_ONCE_BYTES_MAX: u64 = 4 << 20;
/// No machine has smaller pages.
const PAGE_BYTES: u64 = 4096;

impl UnifiedLog {
    /// Returns what `find` finds for `offset` in the segment, if all of it is sound. The caller holds
    /// `reading`.
    pub(super) fn read_checked(
        &self,
        segment: &LogSegment,
        offset: i64,
        wants_records: bool,
        find: impl Fn() -> Result<Option<FetchDataInfo>, ScanError>,
    ) -> Result<Option<FetchDataInfo>, ScanError> {
        let now_ms = self.files.context.clock.monotonic_ms();
        let offset = offset.max(segment.base_offset());
        let check = |found: Option<&FetchDataInfo>, trusted: Option<Stretch>| {
            let bytes = match found {
                // Nothing is sent of a batch that does not fit.
                Some(info) if info.first_entry_incomplete || !wants_records => return Ok(()),
                Some(info) => bytes_of(info),
                // The segment seems to end before the offset, as it also does if its last batch is damaged.
                None => segment.size()..segment.size(),
            };
            match trusted.filter(|trusted| trusted.bytes.start <= bytes.start) {
                Some(trusted) if bytes.end <= trusted.bytes.end => Ok(()),
                trusted => self.check_untrusted(segment, offset, bytes, trusted, now_ms),
            }
        };
        if let Some(trusted) = segment.trusted_around(offset, now_ms) {
            match no_wait::attempt(&find) {
                Some(Ok(found)) if is_still_cached(found.as_ref(), &trusted) => {
                    check(found.as_ref(), Some(trusted))?;
                    return Ok(found);
                }
                _ => segment.end_trust(),
            }
        }
        let found = find().map_err(ScanError::of_stored_bytes)?;
        check(found.as_ref(), None)?;
        Ok(found)
    }

    /// Checks those of the `bytes` for `offset` that lie behind `trusted`, and then trusts them too.
    fn check_untrusted(
        &self,
        segment: &LogSegment,
        offset: i64,
        bytes: Range<u64>,
        trusted: Option<Stretch>,
        now_ms: MonotonicMs,
    ) -> Result<(), ScanError> {
        let start = trusted.as_ref().map_or(bytes.start, |it| it.bytes.end);
        let may_take_long = bytes.end - start > CHECK_AT_ONCE_BYTES_MAX || !segment.file()?.foretells_waits();
        if may_take_long && no_wait::is_attempting() {
            return Err(no_wait::refuse().into());
        }
        let (extent, length) = (self.extent_of(segment), bytes.end - start);
        let mut scanner = segment.check_towards(offset, trusted.as_ref(), extent, length)?;
        scanner.check_up_to(bytes.end)?;
        // The walk ends at damage that another reader has reported since the range was found.
        if !bytes.is_empty() && scanner.position() < bytes.end {
            return Err(ScanError::Unsound);
        }
        let checked = Stretch {
            bytes: start..scanner.position(),
            offsets: trusted.map_or(offset, |it| it.offsets.end)..scanner.next_offset(),
        };
        segment.trust(checked, now_ms);
        Ok(())
    }

    /// Makes the next read from `offset` on check its batches, even if they were only just written. That read
    /// may begin in the next segment, behind a gap.
    pub fn end_trust_from(&self, offset: i64) {
        let segments = self.segments.load();
        let from_offset = segments
            .iter()
            .skip(floor_segment(&segments, offset).unwrap_or(0));
        from_offset.take(2).for_each(|segment| segment.end_trust());
    }

    /// What a walk over the segment can expect. Of the active segment, it leaves out an append in progress.
    pub(crate) fn extent_of(&self, segment: &LogSegment) -> Extent {
        let log_end = self.log_end_offset_metadata();
        let (end_position, end_offset) = match segment.base_offset().cmp(&log_end.segment_base_offset) {
            std::cmp::Ordering::Less => {
                let end_offset = self.end_offset_of(segment);
                (segment.size(), end_offset.unwrap_or(log_end.message_offset))
            }
            std::cmp::Ordering::Equal => (
                log_end.relative_position_in_segment as u64,
                log_end.message_offset,
            ),
            std::cmp::Ordering::Greater => (0, segment.base_offset()),
        };
        Extent {
            end_position,
            end_offset,
            epochs: self.epochs.read().clone(),
        }
    }

    /// Runs `read`. If that meets damage which was not known, it runs again once the damage is known.
    #[inline]
    pub(super) fn read_around_damage<T>(
        &self,
        segment: &LogSegment,
        mut read: impl FnMut() -> Result<T, ScanError>,
    ) -> Result<T, ScanError> {
        match read() {
            Err(error) if error.may_be_damage() => {
                self.examine(segment)?;
                read()
            }
            result => result,
        }
    }

    /// Finds and reports all damage in the segment.
    #[cold]
    pub(super) fn examine(&self, segment: &LogSegment) -> io::Result<()> {
        if no_wait::is_attempting() {
            return Err(no_wait::refuse());
        }
        // The caller may hold this lock already. During a truncation, which may be the caller's own, the
        // findings would mean nothing.
        let Some(_reading) = self.reading.try_read() else {
            return Ok(());
        };
        // Many consumers meet the same damage at once, and one examination serves them all.
        let known = segment.damaged_ranges().len();
        let _examining = segment.examining.lock();
        if segment.damaged_ranges().len() > known || self.end_offset_of(segment).is_none() {
            return Ok(());
        }
        let extent = self.extent_of(segment);
        let all = Stretch {
            bytes: 0..extent.end_position,
            offsets: segment.base_offset()..extent.end_offset,
        };
        for range in segment.find_damage(extent, &|_| true)?.unwrap_or_default() {
            self.report_damage(segment, range);
        }
        // This walk knows the neighbours of each batch, so its verdict stands above that of a read.
        segment.trust(all, self.files.context.clock.monotonic_ms());
        Ok(())
    }

    /// Returns false if the range was known.
    pub(super) fn report_damage(&self, segment: &LogSegment, range: DamagedRange) -> bool {
        self.has_seen_damage.store(true, Ordering::Release);
        let is_new = segment.report_damage(range);
        if is_new {
            self.log_dir().deferred.maintain_soon(&self.weak);
        }
        is_new
    }

    /// A start after a crash takes damage in the unflushed segments for a torn write, and cuts the log there.
    /// So a damaged active segment is rolled, which has it flushed.
    pub(crate) fn roll_if_damaged(&self) -> Result<(), LogError> {
        match self.active_segment().damaged_ranges().is_empty() {
            true => Ok(()),
            false => self.roll(),
        }
    }

    /// The lowest offset that is known to be damaged on disk. A truncation to it removes all known damage.
    pub fn first_damaged_offset(&self) -> Option<i64> {
        let log_start_offset = self.log_start_offset();
        let first = self.damage_from(log_start_offset)?;
        Some(first.start.max(log_start_offset))
    }

    pub fn damaged_ranges(&self) -> Vec<DamagedRange> {
        if !self.has_seen_damage.load(Ordering::Acquire) {
            return Vec::new();
        }
        let ranges_of = |segment: &Arc<LogSegment>| segment.damaged_ranges();
        self.segments().iter().flat_map(ranges_of).collect()
    }

    /// The offsets of the first damaged range or gap that ends above `offset`. Each fetch asks this, so a
    /// sound log answers by one load.
    #[inline]
    pub fn damage_from(&self, offset: i64) -> Option<Range<i64>> {
        let has_seen_damage = self.has_seen_damage.load(Ordering::Acquire);
        has_seen_damage.then(|| self.find_damage_from(offset))?
    }

    #[cold]
    fn find_damage_from(&self, offset: i64) -> Option<Range<i64>> {
        // A segment lists its ranges in the order in which they were found.
        let ranges = self.damaged_ranges().into_iter().map(|range| range.offsets);
        ranges
            .filter(|offsets| offsets.end > offset)
            .min_by_key(|offsets| offsets.start)
    }

    /// Converts a segment's error, and asks for a rebuild if the read found its indexes unusable.
    #[inline]
    pub(super) fn after_read<T>(
        &self,
        segment: &LogSegment,
        result: Result<T, ScanError>,
    ) -> Result<T, LogError> {
        if segment.has_unusable_indexes() {
            self.log_dir().deferred.maintain_soon(&self.weak);
        }
        result.map_err(|error| self.read_error(segment, error))
    }

    /// Returns `None` if the segment's file is missing or cannot be read. `read_error` notes that as damage,
    /// and turns it into `CorruptRecord`.
    pub(super) fn unless_lost<T>(
        &self,
        segment: &LogSegment,
        result: io::Result<T>,
    ) -> Result<Option<T>, LogError> {
        match result.map_err(|error| self.read_error(segment, error.into())) {
            Err(LogError::CorruptRecord { .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Converts the error of a failed read, and acts on it. A file that is missing or inaccessible marks its
    /// whole segment as damaged. An I/O error takes the log directory offline only if no damaged range of the
    /// segment explains it.
    pub(crate) fn read_error(&self, segment: &LogSegment, error: ScanError) -> LogError {
        if matches!(&error, ScanError::Io(error) if error.kind() == io::ErrorKind::InvalidData) {
            // A transaction index, of this segment or a later one, needs a rebuild.
            self.log_dir().deferred.maintain_soon(&self.weak);
        }
        let Range { start, end } = match error {
            ScanError::Damaged(range) => range.offsets,
            ScanError::Io(error) if is_inaccessible(&error) => {
                // If the segment or the log was deleted during the read, the client only has to retry.
                let is_deleted = self.is_closed() || segment.is_named_as_deleted();
                let end_offset = match self.end_offset_of(segment) {
                    Some(end_offset) if !is_deleted => end_offset,
                    _ => return self.closed(),
                };
                let (bytes, offsets) = (0..segment.size(), segment.base_offset()..end_offset);
                let is_new = self.report_damage(segment, DamagedRange { bytes, offsets });
                if is_new {
                    error!("cannot open {}: {error}", segment.path().display());
                }
                segment.base_offset()..end_offset
            }
            error => {
                let is_examined = error.may_be_damage() && self.examine(segment).is_ok();
                match segment.damaged_ranges().pop().filter(|_| is_examined) {
                    Some(range) => range.offsets,
                    None => return self.log_dir().scan_error(&segment.path(), "reading", error),
                }
            }
        };
        let (last, partition) = (end - 1, &self.topic_partition);
        let reason = format!("Offsets {start} to {last} of {partition} are damaged on disk");
        LogError::CorruptRecord { reason }
    }
}

/// The bytes on which the result of a read rests. Without records, that is the batch at its position.
fn bytes_of(info: &FetchDataInfo) -> Range<u64> {
    let start = info.fetch_offset_metadata.relative_position_in_segment as u64;
    start..start + info.size_in_bytes().max(1) as u64
}

/// Finding the range has read its first page without waiting. Pages are evicted in the order of their use, so
/// the last trusted one stands for the rest.
fn is_still_cached(found: Option<&FetchDataInfo>, trusted: &Stretch) -> bool {
    found.and_then(|info| info.slices.first()).is_none_or(|slice| {
        let end = trusted.bytes.end.min(slice.position + slice.length as u64);
        let first_page_end = (slice.position + 1).next_multiple_of(PAGE_BYTES);
        end <= first_page_end || !slice.file.foretells_waits() || slice.file.is_cached_at(end - 1)
    })
}

#[cfg(test)]
#[path = "checking_test.rs"]
mod checking_test;
