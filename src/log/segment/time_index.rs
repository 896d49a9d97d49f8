//! A segment's time index, which maps timestamps to offsets.
//!
//! An entry is a timestamp (i64) and an offset relative to the base offset (i32). No record up to that offset
//! has a larger timestamp. Timestamps increase strictly, and the last entry of a closed segment holds its
//! largest one.

use std::io;
use std::sync::Arc;

use super::index_file::IndexFile;
use crate::log::dirs::open_file_cache::FileHandle;
use crate::record::{BatchHeader, NO_TIMESTAMP};

const ENTRY_SIZE: usize = 12;

/// A timestamp and the last offset of the batch that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampOffset {
    pub timestamp: i64,
    pub offset: i64,
}

impl TimestampOffset {
    pub fn raise_to(&mut self, batch: &BatchHeader) {
        if batch.max_timestamp > self.timestamp {
            (self.timestamp, self.offset) = (batch.max_timestamp, batch.last_offset());
        }
    }
}

#[derive(Debug)]
pub(crate) struct TimeIndex {
    file: IndexFile<ENTRY_SIZE>,
    base_offset: i64,
    max_entries: usize,
}

impl TimeIndex {
    pub fn open(handle: Arc<FileHandle>, base_offset: i64, max_index_size: usize) -> Self {
        Self {
            file: IndexFile::new(handle),
            base_offset,
            max_entries: max_index_size / ENTRY_SIZE,
        }
    }

    pub fn file(&self) -> &IndexFile<ENTRY_SIZE> {
        &self.file
    }

    fn parse(&self, entry: &[u8; ENTRY_SIZE]) -> TimestampOffset {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = *entry;
        TimestampOffset {
            timestamp: i64::from_be_bytes([a, b, c, d, e, f, g, h]),
            offset: self.base_offset + i64::from(i32::from_be_bytes([i, j, k, l])),
        }
    }

    /// Stands for "no entry": no timestamp, at the base offset.
    pub fn no_entry(&self) -> TimestampOffset {
        TimestampOffset {
            timestamp: NO_TIMESTAMP,
            offset: self.base_offset,
        }
    }

    pub fn last_entry(&self) -> io::Result<TimestampOffset> {
        Ok(self
            .file
            .last()?
            .map_or_else(|| self.no_entry(), |entry| self.parse(&entry)))
    }

    /// The last entry whose timestamp is at or before `target`.
    pub fn lookup(&self, target: i64) -> io::Result<TimestampOffset> {
        let found = self.file.find_around(
            |_, entries| entries / 2,
            |entry| self.parse(entry).timestamp <= target,
        )?;
        Ok(found
            .before
            .map_or_else(|| self.no_entry(), |(_, entry)| self.parse(&entry)))
    }

    /// Adds an entry if the timestamp is above that of the last entry.
    pub fn maybe_append(&self, timestamp: i64, offset: i64) -> io::Result<()> {
        let entry = self.next_entry(timestamp, offset)?;
        entry.map_or(Ok(()), |entry| self.file.append(entry))
    }

    /// Adds the segment's largest timestamp. Unlike other entries, this one must survive a full disk.
    pub fn append_last(&self, max: TimestampOffset) -> io::Result<()> {
        let entry = self.next_entry(max.timestamp, max.offset)?;
        entry.map_or(Ok(()), |entry| self.file.push(entry).map(drop))
    }

    fn next_entry(&self, timestamp: i64, offset: i64) -> io::Result<Option<[u8; ENTRY_SIZE]>> {
        let last = self.last_entry()?;
        if self.file.entries()? > 0 && (offset < last.offset || timestamp < last.timestamp) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("attempt to append ({timestamp}, {offset}) to a time index that ends with {last:?}"),
            ));
        }
        if timestamp <= last.timestamp {
            return Ok(None);
        }
        let mut entry = [0u8; ENTRY_SIZE];
        entry[..8].copy_from_slice(&timestamp.to_be_bytes());
        entry[8..].copy_from_slice(&((offset - self.base_offset) as i32).to_be_bytes());
        Ok(Some(entry))
    }

    /// One slot is kept free for `append_last`.
    pub fn is_full(&self) -> io::Result<bool> {
        Ok(self.file.entries()? + 1 >= self.max_entries)
    }

    /// Removes the entries at and after `offset`.
    pub fn truncate_to(&self, offset: i64) -> io::Result<()> {
        self.file.retain(|entry| self.parse(entry).offset < offset)
    }

    #[cfg(test)]
    pub fn all(&self) -> io::Result<Vec<TimestampOffset>> {
        (0..self.file.entries()?)
            .map(|slot| self.file.read_entry(slot).map(|entry| self.parse(&entry)))
            .collect()
    }
}

#[cfg(test)]
#[path = "time_index_test.rs"]
mod time_index_test;
