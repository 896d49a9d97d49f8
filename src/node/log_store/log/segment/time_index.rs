//! A segment's time index, which maps timestamps to offsets.
//!
//! An entry is a timestamp (i64) and an offset relative to the base offset (i32). No record up to that offset
//! has a larger timestamp. Timestamps increase strictly, and the last entry of a closed segment holds its
//! largest one.

use std::io;

use super::relative_index::{RelativeEntry, RelativeIndex};
use kavka_record::{BatchHeader, NO_TIMESTAMP};

const ENTRY_SIZE: usize = 12;

/// A timestamp and the last offset of the batch that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampOffset {
    pub timestamp: i64,
    pub offset: i64,
}

impl TimestampOffset {
    pub(crate) fn raise_to(&mut self, batch: &BatchHeader) {
        if batch.max_timestamp > self.timestamp {
            (self.timestamp, self.offset) = (batch.max_timestamp, batch.last_offset());
        }
    }
}

impl RelativeEntry<ENTRY_SIZE> for TimestampOffset {
    fn parse(entry: &[u8; ENTRY_SIZE], base_offset: i64) -> Self {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = *entry;
        Self {
            timestamp: i64::from_be_bytes([a, b, c, d, e, f, g, h]),
            offset: base_offset + i64::from(i32::from_be_bytes([i, j, k, l])),
        }
    }

    fn offset(&self) -> i64 {
        self.offset
    }
}

pub type TimeIndex = RelativeIndex<TimestampOffset, ENTRY_SIZE>;

impl TimeIndex {
    /// Stands for "no entry": no timestamp, at the base offset.
    pub(crate) fn no_entry(&self) -> TimestampOffset {
        TimestampOffset {
            timestamp: NO_TIMESTAMP,
            offset: self.base_offset,
        }
    }

    pub(crate) fn last_entry(&self) -> io::Result<TimestampOffset> {
        Ok(self
            .file
            .last()?
            .map_or_else(|| self.no_entry(), |entry| self.parse(&entry)))
    }

    /// The last entry whose timestamp is at or before `target`.
    pub(crate) fn lookup(&self, target: i64) -> io::Result<TimestampOffset> {
        // The first closure guesses where the search should begin: in the middle.
        let found = self.file.find_around(
            |_, entries| entries / 2,
            |entry| self.parse(entry).timestamp <= target,
        )?;
        Ok(found
            .before
            .map_or_else(|| self.no_entry(), |(_, entry)| self.parse(&entry)))
    }

    /// Adds an entry if the timestamp is above that of the last entry.
    pub(crate) fn maybe_append(&self, timestamp: i64, offset: i64) -> io::Result<()> {
        if let Some(entry) = self.next_entry(timestamp, offset)? {
            self.file.append(entry)?;
        }
        Ok(())
    }

    /// Adds the segment's largest timestamp. Unlike other entries, this one must survive a full disk, so
    /// `push` adds it in memory only, and it is written later.
    pub(crate) fn append_last(&self, max: TimestampOffset) -> io::Result<()> {
        if let Some(entry) = self.next_entry(max.timestamp, max.offset)? {
            self.file.push(entry)?;
        }
        Ok(())
    }

    /// Encodes an entry. Returns `None` if it would not raise the timestamp, and fails if it goes backwards.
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
}

#[cfg(test)]
#[path = "time_index_test.rs"]
mod time_index_test;
