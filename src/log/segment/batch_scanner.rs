//! Walks over the batches of a segment's file, reading either their headers alone or all their bytes.
//!
//! A scanner never reads past the end that it was given. It verifies no checksum: `damage` does that.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::damage::DamagedRange;
use kavka_io::disk::DiskFile;
use kavka_record::{BatchHeader, RECORD_BATCH_OVERHEAD, RecordError};

/// The read size for a short walk over headers. It is about the distance between two index entries.
pub const HEADER_READ_BYTES: usize = 4096;

/// The read size for a walk over a whole file.
pub(crate) const BULK_READ_BYTES: usize = 1024 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The bytes are not a batch, or the file ends inside the batch.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The wanted offset lies in a range that is already known to be damaged.
    #[error("offsets {:?} are damaged", .0.offsets)]
    Damaged(DamagedRange),
}

/// Turns an error about a file's content into `None`, and passes an I/O error on.
pub(crate) fn unless_damaged<T>(result: Result<T, ScanError>) -> io::Result<Option<T>> {
    match result {
        Err(ScanError::Io(error)) => Err(error),
        result => Ok(result.ok()),
    }
}

/// A batch's header and its position in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlacedBatch {
    pub header: BatchHeader,
    pub position: u64,
}

impl PlacedBatch {
    pub fn end(&self) -> u64 {
        self.position + self.header.size_in_bytes() as u64
    }
}

#[derive(Debug, Clone)]
pub struct BatchScanner {
    file: Arc<dyn DiskFile>,
    position: u64,
    end: u64,
    /// This is below `end` once a read has found the file shorter, for example after a truncation.
    file_end: u64,
    /// The bytes from `position` on that were read already.
    buffer: Bytes,
    read_bytes: usize,
}

impl BatchScanner {
    pub fn new(file: Arc<dyn DiskFile>, range: Range<u64>, read_bytes: usize) -> Self {
        Self {
            file,
            position: range.start,
            end: range.end,
            file_end: range.end,
            buffer: Bytes::new(),
            read_bytes,
        }
    }

    /// The position of the next batch.
    pub fn position(&self) -> u64 {
        self.position
    }

    pub fn remaining(&self) -> usize {
        self.end.saturating_sub(self.position) as usize
    }

    /// The remaining bytes, without those that the file is known to lack.
    pub fn readable(&self) -> usize {
        self.file_end.saturating_sub(self.position) as usize
    }

    pub fn skip(&mut self, length: usize) {
        self.buffer.advance(length.min(self.buffer.len()));
        self.position += length as u64;
    }

    /// Makes the buffer hold `length` bytes, or all that remain.
    fn fill(&mut self, length: usize) -> io::Result<()> {
        if self.buffer.len() < length.min(self.readable()) {
            let mut bytes = vec![0u8; length.max(self.read_bytes).min(self.readable())];
            let read = self.file.read_at(&mut bytes, self.position)?;
            if read < bytes.len() {
                self.file_end = self.position + read as u64;
                bytes.truncate(read);
            }
            self.buffer = Bytes::from(bytes);
        }
        Ok(())
    }

    fn require(&self, needed: usize, available: usize) -> Result<(), RecordError> {
        if needed <= available {
            return Ok(());
        }
        Err(RecordError::Torn {
            position: self.position as usize,
            needed,
            available,
        })
    }

    /// Returns the next batch's header without moving on.
    pub fn peek(&mut self) -> Result<Option<PlacedBatch>, ScanError> {
        if self.remaining() == 0 {
            return Ok(None);
        }
        self.fill(RECORD_BATCH_OVERHEAD)?;
        let (header, position) = (BatchHeader::parse(&self.buffer)?, self.position);
        self.require(header.size_in_bytes(), self.remaining())?;
        Ok(Some(PlacedBatch { header, position }))
    }

    pub fn next_header(&mut self) -> Result<Option<PlacedBatch>, ScanError> {
        let Some(batch) = self.peek()? else {
            return Ok(None);
        };
        self.skip(batch.header.size_in_bytes());
        Ok(Some(batch))
    }

    pub fn next_batch(&mut self) -> Result<Option<(PlacedBatch, Bytes)>, ScanError> {
        let Some(batch) = self.peek()? else {
            return Ok(None);
        };
        let size = batch.header.size_in_bytes();
        self.fill(size)?;
        self.require(size, self.buffer.len())?;
        self.position = batch.end();
        Ok(Some((batch, self.buffer.split_to(size))))
    }
}
