//! Walks over the batches of a segment's file, reading either their headers alone or all their bytes.
//!
//! A scanner never reads past the end that it was given. It verifies no checksum: `damage` does that.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::damage::DamagedRange;
use kavka_io::disk::{DiskFile, is_inaccessible};
use kavka_record::{BatchHeader, RECORD_BATCH_OVERHEAD, RecordError};
use kavka_telemetry::warn;

/// The read size for a short walk over headers. It is about the distance between two index entries.
pub const HEADER_READ_BYTES: usize = 4096;

/// The read size for a walk over a whole file.
pub(crate) const BULK_READ_BYTES: usize = 1024 * 1024;

/// A disk fails to read whole blocks of this size.
const BLOCK_BYTES: u64 = 4096;
/// This stands in for bytes that cannot be read. Zeros would not do, since a record may really hold them.
const UNREADABLE_BYTE: u8 = 0xa5;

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
    /// A checked walk has met a batch that is not sound, and that is not yet known as damage.
    #[error("a batch is damaged")]
    Unsound,
}

impl ScanError {
    /// For the error of a walk over headers, where bytes that are no batch can only be damage.
    pub(crate) fn of_stored_bytes(self) -> Self {
        match self {
            Self::Record(_) => Self::Unsound,
            error => error,
        }
    }

    /// True if an examination of the segment may find the cause.
    pub(crate) fn may_be_damage(&self) -> bool {
        match self {
            Self::Unsound => true,
            // `WouldBlock` ends a `no_wait::attempt`, and `InvalidData` is about the transaction index.
            Self::Io(error) => {
                let kind = error.kind();
                !is_inaccessible(error)
                    && !matches!(kind, io::ErrorKind::WouldBlock | io::ErrorKind::InvalidData)
            }
            Self::Record(_) | Self::Damaged(_) => false,
        }
    }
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
    passes_unreadable_blocks: bool,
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
            passes_unreadable_blocks: false,
        }
    }

    /// Makes a block that cannot be read look like garbage, so that the batches around it are found.
    pub(super) fn passing_unreadable_blocks(mut self) -> Self {
        self.passes_unreadable_blocks = true;
        self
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
            let read = match self.file.read_at(&mut bytes, self.position) {
                Err(error) if self.passes_unreadable_blocks => {
                    warn!(
                        "cannot read {:?} from byte {} on: {error}",
                        self.file, self.position
                    );
                    self.read_block_by_block(&mut bytes)
                }
                read => read?,
            };
            if read < bytes.len() {
                self.file_end = self.position + read as u64;
                bytes.truncate(read);
            }
            self.buffer = Bytes::from(bytes);
        }
        Ok(())
    }

    /// Returns how many bytes it has filled. If no block can be read, the file counts as ending here, because
    /// a dying disk may take seconds for each of the blocks that follow.
    fn read_block_by_block(&self, bytes: &mut [u8]) -> usize {
        let (mut filled, mut has_read_any) = (0, false);
        while filled < bytes.len() {
            let position = self.position + filled as u64;
            let length = ((BLOCK_BYTES - position % BLOCK_BYTES) as usize).min(bytes.len() - filled);
            let block = &mut bytes[filled..filled + length];
            match self.file.read_at(block, position) {
                Ok(read) if read < length => return filled + read,
                Ok(_) => has_read_any = true,
                Err(_) => block.fill(UNREADABLE_BYTE),
            }
            filled += length;
        }
        if has_read_any { filled } else { 0 }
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

    /// Reads the batch that `peek` has just returned, without moving on. Returns its bytes, and those of the
    /// header behind it.
    #[inline]
    pub(super) fn peek_bytes(&mut self, batch: &PlacedBatch) -> Result<&[u8], ScanError> {
        let size = batch.header.size_in_bytes();
        self.fill(size + RECORD_BATCH_OVERHEAD)?;
        self.require(size, self.buffer.len())?;
        Ok(&self.buffer)
    }

    /// Moves past the batch that `peek_bytes` has just read.
    pub(super) fn take(&mut self, batch: PlacedBatch) -> (PlacedBatch, Bytes) {
        self.position = batch.end();
        (batch, self.buffer.split_to(batch.header.size_in_bytes()))
    }

    pub fn next_batch(&mut self) -> Result<Option<(PlacedBatch, Bytes)>, ScanError> {
        let Some(batch) = self.peek()? else {
            return Ok(None);
        };
        self.peek_bytes(&batch)?;
        Ok(Some(self.take(batch)))
    }
}
