//! Finds a segment's batches by offset, and the range of the file that a fetch sends.
//!
//! An entry of the offset index is used only if a matching batch begins at its position. The same holds
//! for the start of the last append, which spares a fetch at the end of the log the index and the walk.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::LogSegment;
use super::batch_scanner::{BatchScanner, HEADER_READ_BYTES, PlacedBatch, ScanError, unless_damaged};
use super::offset_index::OffsetPosition;
use crate::FetchDataInfo;
use kavka_io::disk::{DiskFile, FileSlice, TruncationGuard};
use kavka_io::no_wait;
use kavka_record::{BatchHeader, RECORD_BATCH_OVERHEAD};

/// Where the first batch of the last append lies, packed into one atomic. The upper 32 bits hold its offset
/// relative to the segment's base offset, and the lower 32 bits its position.
#[derive(Debug)]
pub(super) struct LastAppend(AtomicU64);

/// No batch packs to this value, because a relative offset is at most `i32::MAX`.
const NO_APPEND: u64 = u64::MAX;

impl Default for LastAppend {
    fn default() -> Self {
        Self(AtomicU64::new(NO_APPEND))
    }
}

impl LastAppend {
    pub(super) fn set(&self, relative_offset: i64, position: u64) {
        let fits = (0..=i64::from(i32::MAX)).contains(&relative_offset) && position <= u64::from(u32::MAX);
        let packed = match fits {
            true => ((relative_offset as u64) << 32) | position,
            false => NO_APPEND,
        };
        self.0.store(packed, Ordering::Release);
    }

    pub(super) fn forget(&self) {
        self.0.store(NO_APPEND, Ordering::Release);
    }

    /// Returns the position if the last append began at this offset.
    fn position_of(&self, relative_offset: i64) -> Option<u64> {
        let packed = self.0.load(Ordering::Acquire);
        let (appended_offset, position) = ((packed >> 32) as i64, packed & u64::from(u32::MAX));
        (packed != NO_APPEND && appended_offset == relative_offset).then_some(position)
    }
}

impl LogSegment {
    /// The file, for a read at `position`. If that read is going to load pages from the disk, the trust ends
    /// now, because the next fetch would find them cached.
    pub(super) fn file_to_read_at(&self, position: u64) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.file()?;
        let could_mislead = !no_wait::is_attempting() && !self.state.lock().trusted.is_empty();
        if could_mislead && !file.is_cached_at(position) {
            self.end_trust();
        }
        Ok(file)
    }

    pub fn scan_from(&self, position: u64, read_bytes: usize) -> io::Result<BatchScanner> {
        let file = self.file_to_read_at(position)?;
        Ok(BatchScanner::new(file, position..self.size(), read_bytes))
    }

    /// Starts a walk at the last indexed batch at or before `offset`.
    pub(crate) fn scan_towards(&self, offset: i64) -> io::Result<BatchScanner> {
        self.scan_towards_within(offset, 0..u64::MAX)
    }

    /// Like `scan_towards`, but the walk reads nothing outside `bytes`, where a block may be unreadable.
    pub(super) fn scan_towards_within(&self, offset: i64, bytes: Range<u64>) -> io::Result<BatchScanner> {
        let entry = self.with_indexes(|| self.offset_index.lookup(offset))?;
        self.scan_from_entry(entry, bytes)
    }

    /// Starts a walk at an index entry, or at the start of `bytes` if the entry lies before that or is wrong.
    fn scan_from_entry(&self, entry: Option<OffsetPosition>, bytes: Range<u64>) -> io::Result<BatchScanner> {
        let start = entry
            .map_or(0, |entry| u64::from(entry.position))
            .max(bytes.start);
        let (file, end) = (self.file_to_read_at(start)?, self.size().min(bytes.end));
        if let Some(entry) = entry.filter(|entry| u64::from(entry.position) > bytes.start) {
            let mut scanner = BatchScanner::new(file.clone(), entry.position.into()..end, HEADER_READ_BYTES);
            let batch = unless_damaged(scanner.peek())?.flatten();
            // An entry holds the last offset of its batch, so the batch must not begin above it.
            let possible_bases = self.base_offset..=entry.offset;
            if batch.is_some_and(|batch| possible_bases.contains(&batch.header.base_offset)) {
                return Ok(scanner);
            }
            self.mark_indexes_unusable();
        }
        Ok(BatchScanner::new(file, bytes.start..end, HEADER_READ_BYTES))
    }

    /// Returns the batch at `position` if it is whole and holds `offset`. Otherwise the caller walks to the
    /// offset, and so finds out what is wrong.
    fn batch_holding(&self, offset: i64, position: u64) -> Option<PlacedBatch> {
        let mut bytes = [0; RECORD_BATCH_OVERHEAD];
        let file = self.file_to_read_at(position).ok()?;
        let read = file.read_at(&mut bytes, position).ok()?;
        let header = BatchHeader::parse(&bytes[..read]).ok()?;
        let batch = PlacedBatch { header, position };
        let holds_offset = (header.base_offset..=header.last_offset()).contains(&offset);
        (holds_offset && batch.end() <= self.size()).then_some(batch)
    }

    /// Finds the first batch whose last offset is at or above `offset`. Fails if the offset lies in a range
    /// that is known to be damaged. The walk begins behind any such range below the offset.
    pub(crate) fn translate_offset(&self, offset: i64) -> Result<Option<PlacedBatch>, ScanError> {
        let undamaged = self.undamaged_bytes_around(offset)?;
        if let Some(position) = self
            .last_append
            .position_of(offset.saturating_sub(self.base_offset))
            && let Some(batch) = self.batch_holding(offset, position)
        {
            return Ok(Some(batch));
        }
        let entries = self.with_indexes(|| self.offset_index.lookup_around(offset))?;
        // If batches are large, each has an index entry, and the entry after the offset may point right at
        // the wanted batch. That is worth a try if the walk below would need more than one read to get there.
        if let Some((before, Some(after))) = entries {
            let walk_start = undamaged.start.max(before.position.into());
            let is_far = u64::from(after.position) > walk_start + HEADER_READ_BYTES as u64;
            if is_far && let Some(batch) = self.batch_holding(offset, after.position.into()) {
                return Ok(Some(batch));
            }
        }
        let mut scanner = self.scan_from_entry(entries.map(|(before, _)| before), undamaged)?;
        while let Some(batch) = scanner.next_header()? {
            if batch.header.last_offset() >= offset {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Returns the range of the file from the batch of `start_offset` up to `max_position` or to known
    /// damage. Returns `None` if the segment ends before the offset.
    pub fn read(
        &self,
        start_offset: i64,
        max_bytes: usize,
        max_position: u64,
        min_one_message: bool,
        guard: TruncationGuard,
    ) -> Result<Option<FetchDataInfo>, ScanError> {
        let Some(first) = self.translate_offset(start_offset)? else {
            return Ok(None);
        };
        self.fillers.note(&first);
        let first_size = first.header.size_in_bytes();
        let max_bytes = max_bytes.max(if min_one_message { first_size } else { 0 });
        let end = max_position.min(self.undamaged_bytes_around(start_offset)?.end);
        let length = end.saturating_sub(first.position).min(max_bytes as u64) as usize;
        let mut info = FetchDataInfo::empty(self.offset_at(start_offset, first.position));
        if length > 0 {
            info.slices.push(FileSlice {
                file: self.file()?,
                position: first.position,
                length,
                guard,
            });
            info.first_entry_incomplete = max_bytes < first_size;
        }
        Ok(Some(info))
    }

    /// Returns an offset above those of all batches before `position`, if the index has one.
    pub(crate) fn offset_bound_at(&self, position: u64) -> io::Result<Option<i64>> {
        let bound = self.with_indexes(|| self.offset_index.first_at_or_after_position(position))?;
        let Some(bound) = bound.flatten() else {
            return Ok(None);
        };
        // A bound that damage has lowered would hide aborted transactions, so its batch must confirm it.
        let batch = unless_damaged(self.translate_offset(bound))?.flatten();
        Ok(batch.filter(|batch| batch.position >= position).map(|_| bound))
    }

    /// Returns the offset after the last batch. Fails if the file does not end with that batch.
    pub(crate) fn read_next_offset(&self) -> Result<i64, ScanError> {
        let mut next_offset = self.base_offset;
        let mut scanner = match self.size() {
            0 => return Ok(next_offset),
            // One read covers the whole file, which is cheaper than opening the index.
            size if size <= HEADER_READ_BYTES as u64 => self.scan_from(0, HEADER_READ_BYTES)?,
            // This walk begins at the last entry of the index.
            _ => self.scan_towards(i64::MAX)?,
        };
        while let Some(batch) = scanner.next_header()? {
            next_offset = batch.header.next_offset();
        }
        Ok(next_offset)
    }
}
