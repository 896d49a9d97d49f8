//! Consecutive blocks of a segment, as a file whose positions are the segment's. It shares the cached bytes.

use std::borrow::Cow;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

use super::pool::Held;
use kavka_io::disk::{DiskFile, FileSlice, TruncationGuard};

pub(super) struct Block {
    pub(super) start: u64,
    pub(super) bytes: Bytes,
}

impl Block {
    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

#[derive(Default)]
pub(super) struct Span {
    /// `Held` keeps a block counted as used memory of the cache for as long as the span lives.
    pub(super) blocks: Vec<Arc<Held<Block>>>,
}

impl Span {
    /// Adds blocks until the span holds the range `bytes`. The range must not begin after the span's end,
    /// unless the span is empty. Returns false if `block_at` lacks a block that is needed.
    pub(super) fn cover(
        &mut self,
        bytes: &Range<u64>,
        block_at: impl Fn(u64) -> Option<Arc<Held<Block>>>,
    ) -> bool {
        loop {
            let end = self.blocks.last().map_or(bytes.start, |block| block.end());
            if end >= bytes.end {
                return true;
            }
            match block_at(end) {
                Some(block) => self.blocks.push(block),
                None => return false,
            }
        }
    }

    pub(super) fn pieces(&self, bytes: Range<u64>) -> impl Iterator<Item = &[u8]> {
        let first = self.blocks.partition_point(|block| block.end() <= bytes.start);
        let blocks = self
            .blocks
            .iter()
            .skip(first)
            .take_while(move |block| block.start < bytes.end);
        blocks.filter_map(move |block| {
            let (from, to) = (bytes.start.max(block.start), bytes.end.min(block.end()));
            block
                .bytes
                .get((from - block.start) as usize..(to - block.start) as usize)
        })
    }

    /// Borrows these bytes if one block has them all, and otherwise copies them together.
    pub(super) fn joined(&self, bytes: Range<u64>) -> Cow<'_, [u8]> {
        match self.pieces(bytes.clone()).next() {
            Some(piece) if piece.len() as u64 == bytes.end - bytes.start => piece.into(),
            _ => self.pieces(bytes).collect::<Vec<_>>().concat().into(),
        }
    }

    pub(super) fn into_slice(mut self, bytes: Range<u64>) -> FileSlice {
        self.blocks
            .retain(|block| block.end() > bytes.start && block.start < bytes.end);
        FileSlice {
            file: Arc::new(self),
            position: bytes.start,
            length: (bytes.end - bytes.start) as usize,
            guard: TruncationGuard::default(),
        }
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} blocks of a remote segment", self.blocks.len())
    }
}

impl DiskFile for Span {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut read = 0;
        while read < buffer.len()
            && let Some(piece) = self.memory_at(position + read as u64)
        {
            let count = piece.len().min(buffer.len() - read);
            buffer[read..read + count].copy_from_slice(&piece[..count]);
            read += count;
        }
        Ok(read)
    }

    fn memory_at(&self, position: u64) -> Option<&[u8]> {
        let block = self
            .blocks
            .get(self.blocks.partition_point(|block| block.end() <= position))?;
        block.bytes.get(position.checked_sub(block.start)? as usize..)
    }

    fn read_cached(&self, buffer: &mut [u8], position: u64) -> bool {
        self.read_at(buffer, position)
            .is_ok_and(|read| read == buffer.len())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.blocks.last().map_or(0, |block| block.end()))
    }

    fn write_all_at(&self, _data: &[u8], _position: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn write_all_vectored_at(&self, _parts: &[&[u8]], _position: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn as_file(&self) -> Option<&File> {
        None
    }
}
