//! Finds the damaged ranges of a segment and remembers them, so that fetches of them can be refused.
//!
//! A damaged range reaches from a batch that is not sound to the next one that is. The checksum does not
//! cover the base offset. Nothing here repairs records: the cure is a copy on a replica or in the store.
//!
//! The ranges are kept in memory only, because Apache Kafka would not know a file of ours. After a restart
//! the scrub, which reads closed segments in the background, finds them again. Damage to a batch's leader
//! epoch goes unnoticed, and so does a base offset that moved into a gap.

use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::LogSegment;
use super::batch_scanner::{BULK_READ_BYTES, BatchScanner, PlacedBatch, ScanError, unless_damaged};
use kavka_record::{RecordError, crc_is_valid, legacy};
use kavka_telemetry::{error, warn};

#[derive(Debug, Clone)]
pub struct DamagedRange {
    /// Empty if the records were lost without a trace. Reads then skip the offsets, as in Kafka.
    pub bytes: Range<u64>,
    /// The offsets between the sound batches before and after the range.
    pub offsets: Range<i64>,
}

pub enum Scanned {
    Sound(PlacedBatch, Bytes),
    Damaged(DamagedRange),
}

/// Walks over a segment and checks every batch. `unless_damaged(..)?.flatten()` passes an I/O error on, and
/// gives `None` both for bytes that are no batch and at the end of the file.
pub struct CheckingScanner {
    scanner: BatchScanner,
    /// The offsets that the remaining batches may have.
    offsets: Range<i64>,
}

impl CheckingScanner {
    /// Returns the next batch if it is sound. Otherwise the scanner stays where it is.
    pub fn next_if_sound(&mut self) -> io::Result<Option<(PlacedBatch, Bytes)>> {
        let Some(PlacedBatch { header, .. }) = unless_damaged(self.scanner.peek())?.flatten() else {
            return Ok(None);
        };
        if !self.offsets.contains(&header.base_offset) || !self.offsets.contains(&header.last_offset()) {
            return Ok(None);
        }
        let mut ahead = self.scanner.clone();
        let batch = unless_damaged(ahead.next_batch())?.flatten();
        let Some(batch) = batch.filter(|(_, bytes)| crc_is_valid(bytes)) else {
            return Ok(None);
        };
        // A gap before this batch may be from compaction, or from damage to its base offset. It is damage if
        // the next batch begins within that gap or within this batch. For example, after offset 9 a batch at
        // 50 is damaged if the next one is at 11. A next batch at 10 proves nothing against this one, because
        // it would leave this batch no offset at all. That is the reason for the `+ 1`.
        if header.base_offset > self.offsets.start
            && let Some(next) = unless_damaged(ahead.peek())?.flatten()
            && (self.offsets.start + 1..=header.last_offset()).contains(&next.header.base_offset)
        {
            return Ok(None);
        }
        self.scanner = ahead;
        self.offsets.start = header.next_offset();
        Ok(Some(batch))
    }

    /// True if the file ends within the next batch, as far as that batch's own length can tell.
    pub fn is_cut_short(&mut self) -> io::Result<bool> {
        match self.scanner.peek() {
            Err(ScanError::Io(error)) => Err(error),
            result => Ok(matches!(result, Err(ScanError::Record(RecordError::Torn { .. })))),
        }
    }

    /// The leader epoch of the next batch, if it has a header.
    pub fn next_epoch(&mut self) -> io::Result<Option<i32>> {
        let batch = unless_damaged(self.scanner.peek())?.flatten();
        Ok(batch.map(|batch| batch.header.partition_leader_epoch))
    }

    /// Returns the next sound batch or damaged range, or `None` at the end of the segment.
    pub fn scan(&mut self) -> io::Result<Option<Scanned>> {
        if self.scanner.remaining() == 0 {
            return Ok(None);
        }
        Ok(Some(match self.next_if_sound()? {
            Some((batch, bytes)) => Scanned::Sound(batch, bytes),
            None => Scanned::Damaged(self.skip_damage()?),
        }))
    }

    /// Returns the next sound batch, skipping any damage before it.
    pub fn next_sound(&mut self) -> io::Result<Option<(PlacedBatch, Bytes)>> {
        while let Some(scanned) = self.scan()? {
            if let Scanned::Sound(batch, bytes) = scanned {
                return Ok(Some((batch, bytes)));
            }
        }
        Ok(None)
    }

    /// Moves from a batch that is not sound to the next sound one, or to the end of the segment.
    pub fn skip_damage(&mut self) -> io::Result<DamagedRange> {
        let start = self.scanner.clone();
        let position = start.position();
        // The batch's own length is tried first, because a record's value may itself hold a batch.
        unless_damaged(self.scanner.next_header())?;
        let end_offset = match self.offset_if_damage_ends()? {
            Some(end_offset) => end_offset,
            None => {
                self.scanner = start;
                self.skip_bytes_until_damage_ends()?
            }
        };
        Ok(DamagedRange {
            bytes: position..self.scanner.position(),
            offsets: self.offsets.start..end_offset,
        })
    }

    /// Tries one byte after the other as the start of a batch. Returns the offset at which the log goes on.
    fn skip_bytes_until_damage_ends(&mut self) -> io::Result<i64> {
        loop {
            self.scanner.skip(1);
            if let Some(end_offset) = self.offset_if_damage_ends()? {
                return Ok(end_offset);
            }
        }
    }

    /// Returns the offset at which the log goes on, if a sound batch or the end of the file comes next.
    fn offset_if_damage_ends(&mut self) -> io::Result<Option<i64>> {
        // The file may be shorter than the segment's size. What it lacks belongs to the damage.
        if self.scanner.readable() == 0 {
            self.scanner.skip(self.scanner.remaining());
            return Ok(Some(self.offsets.end));
        }
        // This only looks ahead, so the scanner is put back before the sound batch.
        let before = (self.scanner.clone(), self.offsets.clone());
        let Some((PlacedBatch { header, .. }, bytes)) = self.next_if_sound()? else {
            return Ok(None);
        };
        (self.scanner, self.offsets) = before;
        // The header of a compressed message of the old formats has only the offset of its last record.
        let first_offset = match header.magic < 2 {
            true => legacy::base_offset(&bytes).unwrap_or(header.base_offset),
            false => header.base_offset,
        };
        Ok(Some(first_offset.clamp(self.offsets.start, header.base_offset)))
    }
}

impl LogSegment {
    /// Starts a checked walk at `position`. A batch that reaches `end_offset` counts as damaged.
    pub fn check_from(&self, position: u64, end_offset: i64) -> io::Result<CheckingScanner> {
        // An index holds an offset as its distance from the base offset, in an i32.
        let first_unindexable = self.base_offset.saturating_add(1 << 31);
        Ok(CheckingScanner {
            scanner: self.scan_from(position, BULK_READ_BYTES)?,
            offsets: self.base_offset..end_offset.min(first_unindexable),
        })
    }

    /// Like `check_from`, at the last indexed batch at or before `offset`.
    pub fn check_towards(&self, offset: i64, end_offset: i64) -> io::Result<CheckingScanner> {
        let mut indexed = self.scan_towards(offset)?;
        let mut checking = self.check_from(indexed.position(), end_offset)?;
        // A walk from the middle of the segment expects the offsets from its first batch on.
        if indexed.position() > 0
            && let Some(batch) = unless_damaged(indexed.peek())?.flatten()
        {
            checking.offsets.start = batch.header.base_offset;
        }
        Ok(checking)
    }

    pub fn damaged_ranges(&self) -> Vec<DamagedRange> {
        self.state.lock().damage.clone()
    }

    /// Remembers a damaged range and tells the operator. Returns false if the range was known.
    pub fn report_damage(&self, range: DamagedRange) -> bool {
        {
            let damage = &mut self.state.lock().damage;
            if damage.iter().any(|known| known.bytes == range.bytes) {
                return false;
            }
            damage.push(range.clone());
        }
        let DamagedRange { bytes, offsets } = range;
        let (first, last, path) = (offsets.start, offsets.end - 1, self.path());
        if bytes.is_empty() {
            warn!("offsets {first} to {last} are missing after {}", path.display());
        } else {
            error!(
                "offsets {first} to {last} in {} (bytes {bytes:?}) are damaged on disk, and fetches of them \
                 get CORRUPT_MESSAGE unless tiered storage has them. Check the disk. If no other copy of \
                 these records exists, consumers must seek to offset {}",
                path.display(),
                offsets.end
            );
        }
        true
    }

    /// The bytes around `offset` that are free of known damage. Fails if the offset itself is damaged.
    pub(super) fn undamaged_bytes_around(&self, offset: i64) -> Result<Range<u64>, ScanError> {
        // An offset below the base offset lies in a gap at the end of the previous segment, and its read
        // begins with this segment's first batch. If that batch is damaged, the read must fail too, because
        // an empty answer would look like the end of the log.
        let offset = offset.max(self.base_offset);
        let mut bytes = 0..u64::MAX;
        let state = self.state.lock();
        for range in state.damage.iter().filter(|range| !range.bytes.is_empty()) {
            if range.offsets.end <= offset {
                bytes.start = bytes.start.max(range.bytes.end);
            } else if range.offsets.start > offset {
                bytes.end = bytes.end.min(range.bytes.start);
            } else {
                return Err(ScanError::Damaged(range.clone()));
            }
        }
        Ok(bytes)
    }
}
