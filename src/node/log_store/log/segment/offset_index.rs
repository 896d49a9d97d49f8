//! A segment's offset index, which maps offsets to positions in the `.log` file.
//!
//! An entry is a batch's last offset relative to the base offset (i32) and the batch's position (i32). Both
//! increase strictly. Only about one batch in every `index.interval.bytes` has an entry.

use std::io;

use super::relative_index::{RelativeEntry, RelativeIndex};

const ENTRY_SIZE: usize = 8;

/// An offset and where its batch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetPosition {
    pub offset: i64,
    pub position: u32,
}

impl RelativeEntry<ENTRY_SIZE> for OffsetPosition {
    fn parse(entry: &[u8; ENTRY_SIZE], base_offset: i64) -> Self {
        let [a, b, c, d, e, f, g, h] = *entry;
        Self {
            offset: base_offset + i64::from(i32::from_be_bytes([a, b, c, d])),
            position: u32::from_be_bytes([e, f, g, h]),
        }
    }

    fn offset(&self) -> i64 {
        self.offset
    }
}

pub type OffsetIndex = RelativeIndex<OffsetPosition, ENTRY_SIZE>;

/// Guesses the number of the entry for a value that lies at `part` of `whole`, as if the entries were spread
/// evenly. A search begins there, and then usually needs only one read.
fn estimate_slot(part: i64, whole: i64, entries: usize) -> usize {
    if whole <= 0 {
        return 0;
    }
    (part.max(0) as u128 * entries as u128 / whole as u128) as usize
}

impl OffsetIndex {
    /// The last entry at or below `target`, or the segment's start if there is none.
    pub(crate) fn lookup(&self, target: i64) -> io::Result<OffsetPosition> {
        let (before, _) = self.lookup_around(target)?;
        Ok(before)
    }

    /// Returns the result of `lookup` and the entry after it.
    pub(crate) fn lookup_around(&self, target: i64) -> io::Result<(OffsetPosition, Option<OffsetPosition>)> {
        let start = OffsetPosition {
            offset: self.base_offset,
            position: 0,
        };
        let Some(last) = self.file.last()? else {
            return Ok((start, None));
        };
        let last = self.parse(&last);
        if last.offset <= target {
            return Ok((last, None));
        }
        let guess = |last_entry: &[u8; ENTRY_SIZE], entry_count| {
            let offset_span = self.parse(last_entry).offset - self.base_offset;
            estimate_slot(target - self.base_offset, offset_span, entry_count)
        };
        let found = self
            .file
            .find_around(guess, |entry| self.parse(entry).offset <= target)?;
        let before = found.before.map_or(start, |(_, entry)| self.parse(&entry));
        Ok((before, found.after.map(|entry| self.parse(&entry))))
    }

    /// The last entry's offset, or the base offset.
    pub fn last_offset(&self) -> io::Result<i64> {
        Ok(self
            .file
            .last()?
            .map_or(self.base_offset, |entry| self.parse(&entry).offset))
    }

    /// Adds the batch at `position` whose last offset is `offset`. It must follow the last entry.
    pub fn append(&self, offset: i64, position: u32) -> io::Result<()> {
        // For an empty index `last_offset` gives the base offset, which the first entry may still have.
        if offset <= self.last_offset()? && self.file.entries()? > 0 {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("attempt to append offset {offset} to an index that ends with a larger one"),
            ));
        }
        let relative = (offset - self.base_offset) as i32;
        let mut entry = [0u8; ENTRY_SIZE];
        entry[..4].copy_from_slice(&relative.to_be_bytes());
        entry[4..].copy_from_slice(&position.to_be_bytes());
        self.file.append(entry)
    }

    /// The offset of the first entry at or after `position`.
    pub(crate) fn first_at_or_after_position(&self, position: u64) -> io::Result<Option<i64>> {
        let position_of = |entry: &[u8; ENTRY_SIZE]| i64::from(self.parse(entry).position);
        let found = self.file.find_around(
            |last, entries| estimate_slot(position as i64, position_of(last), entries),
            |entry| position_of(entry) < position as i64,
        )?;
        Ok(found.after.map(|entry| self.parse(&entry).offset))
    }

    pub fn is_full(&self) -> io::Result<bool> {
        Ok(self.file.entries()? >= self.max_entries)
    }
}

#[cfg(test)]
#[path = "offset_index_test.rs"]
mod offset_index_test;
