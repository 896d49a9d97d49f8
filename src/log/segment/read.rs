//! Finds a segment's batches by offset, and the range of the file that a fetch sends.
//!
//! An entry of the offset index is used only if a matching batch begins at its position.

use std::io;

use super::LogSegment;
use super::batch_scanner::{BatchScanner, HEADER_READ_BYTES, PlacedBatch, ScanError, unless_damaged};
use super::offset_index::OffsetPosition;
use crate::io::disk::{FileSlice, TruncationGuard};
use crate::log::FetchDataInfo;
use crate::record::RECORD_BATCH_OVERHEAD;

impl LogSegment {
    pub fn scan_from(&self, position: u64, read_bytes: usize) -> io::Result<BatchScanner> {
        Ok(BatchScanner::new(self.file()?, position..self.size(), read_bytes))
    }

    /// Starts a walk at the last indexed batch at or before `offset`.
    pub fn scan_towards(&self, offset: i64) -> io::Result<BatchScanner> {
        let entry = self.with_indexes(|| self.offset_index.lookup(offset))?;
        self.scan_from_entry(entry, 0)
    }

    /// Starts a walk at an index entry, or at `min_position` if the entry lies before that or is wrong.
    fn scan_from_entry(&self, entry: Option<OffsetPosition>, min_position: u64) -> io::Result<BatchScanner> {
        if let Some(entry) = entry.filter(|entry| u64::from(entry.position) > min_position) {
            let mut scanner = self.scan_from(entry.position.into(), HEADER_READ_BYTES)?;
            let batch = unless_damaged(scanner.peek())?.flatten();
            if batch
                .is_some_and(|batch| (self.base_offset..=entry.offset).contains(&batch.header.base_offset))
            {
                return Ok(scanner);
            }
            self.mark_indexes_unusable();
        }
        self.scan_from(min_position, HEADER_READ_BYTES)
    }

    /// Finds the first batch whose last offset is at or above `offset`.
    pub fn translate_offset(&self, offset: i64) -> Result<Option<PlacedBatch>, ScanError> {
        let min_position = self.undamaged_bytes_around(offset)?.start;
        let entries = self.with_indexes(|| self.offset_index.lookup_around(offset))?;
        // If batches are large, each has an entry, and the entry after the offset saves a read. It is tried
        // if it lies more than one read behind the start of the walk, and used if its batch holds the offset.
        if let Some((before, Some(after))) = entries
            && u64::from(after.position) > min_position.max(before.position.into()) + HEADER_READ_BYTES as u64
            && let Ok(Some(batch)) = self
                .scan_from(after.position.into(), RECORD_BATCH_OVERHEAD)?
                .peek()
            && (batch.header.base_offset..=batch.header.last_offset()).contains(&offset)
        {
            return Ok(Some(batch));
        }
        let mut scanner = self.scan_from_entry(entries.map(|(before, _)| before), min_position)?;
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
    pub fn offset_bound_at(&self, position: u64) -> io::Result<Option<i64>> {
        Ok(self
            .with_indexes(|| self.offset_index.first_at_or_after_position(position))?
            .flatten())
    }

    /// Returns the offset after the last batch. Fails if the file does not end with that batch.
    pub fn read_next_offset(&self) -> Result<i64, ScanError> {
        let mut next_offset = self.base_offset;
        let mut scanner = match self.size() {
            0 => return Ok(next_offset),
            // One read covers the whole file, which is cheaper than opening the index.
            size if size <= HEADER_READ_BYTES as u64 => self.scan_from(0, HEADER_READ_BYTES)?,
            _ => self.scan_towards(i64::MAX)?,
        };
        while let Some(batch) = scanner.next_header()? {
            next_offset = batch.header.next_offset();
        }
        Ok(next_offset)
    }
}
