//! Walks over the cached batches of a remote segment, checks each, and finds those of a read. Pure.
//!
//! A batch's checksum does not cover its base offset, and a wrong one would make a consumer skip. A base
//! offset is proven if it follows the offsets of the batch before without a gap. The chain of proofs begins
//! at the segment's start, or with a batch whose last offset is the one that an index entry names. Compaction
//! leaves gaps, so a gap is not always damage. The batch after a gap is accepted only if its offsets lie
//! below those of both the next batch and the next index entry.
//!
//! A walk does no I/O: it returns a `Stop` that names the bytes or indexes that are missing. The caller
//! fetches them, and lets the walk go on from its `Place`.

use std::ops::Range;
use std::sync::Arc;

use super::pool::Held;
use super::span::{Block, Span};
use crate::RemoteSegment;
use crate::store::ReadRequest;
use crate::store::format::indexes::{Indexes, OffsetEntry};
use kavka_record::{ATTRIBUTES_OFFSET, BatchHeader, RECORD_BATCH_OVERHEAD, crc_is_valid};

/// One walk checks about this many bytes at most, because it runs on a thread for requests.
const WALK_BYTES_MAX: u64 = 8 << 20;
/// A length beyond this is compared with the index before that much is downloaded.
const USUAL_BATCH_BYTES: u64 = 4 << 20;
const BATCH_BYTES_MAX: u64 = 256 << 20;
const HEADER_BYTES: u64 = RECORD_BATCH_OVERHEAD as u64;

/// The beginning of a batch, or the segment's end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) position: u64,
    /// No batch from here on may begin below this offset.
    next_offset: i64,
    /// The walk came by an index entry, and has yet to meet the batch that ends with this offset.
    promised: Option<i64>,
    /// An index entry that was looked up. It bounds the batches before its position.
    bound: Option<OffsetEntry>,
    /// The bytes up to here are known to be needed for the next batch.
    needed_until: u64,
}

impl Place {
    pub(super) fn start_of(segment: &RemoteSegment) -> Self {
        Self {
            position: 0,
            next_offset: segment.offsets.start,
            promised: None,
            bound: None,
            needed_until: 0,
        }
    }

    /// The place of the last index entry before `offset`, or else the segment's start.
    pub(super) fn before(offset: i64, segment: &RemoteSegment, indexes: &Indexes) -> Self {
        let start = Self::start_of(segment);
        indexes.before_offset(offset).map_or(start, |entry| Self {
            position: entry.position,
            promised: Some(entry.offset),
            ..start
        })
    }
}

/// Why a walk has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// No further batch lies within the offsets.
    End,
    /// The next batch does not fit into the read.
    Full,
    /// The walk has checked `WALK_BYTES_MAX` bytes in this call.
    Pause,
    NeedsBytes(Range<u64>),
    NeedsIndexes,
    Damage(&'static str),
}

pub(super) struct Walk<'a, F> {
    pub(super) segment: &'a RemoteSegment,
    pub(super) indexes: Option<&'a Indexes>,
    /// Returns the cached block for a position in the segment, if there is one.
    pub(super) block_at: F,
    pub(super) place: Place,
    /// The blocks that the walk has taken so far.
    pub(super) span: Span,
    /// The place of the first batch that was found. The last one ends at `place`.
    pub(super) first: Option<Place>,
    pub(super) has_transactions: bool,
}

impl<F: Fn(u64) -> Option<Arc<Held<Block>>>> Walk<'_, F> {
    pub(super) fn next_offset(&self) -> i64 {
        self.place.next_offset
    }

    pub(super) fn run(&mut self, request: &ReadRequest<'_>) -> Stop {
        let began = self.place.position;
        while self.place.position - began < WALK_BYTES_MAX {
            if let Err(stop) = self.step(request) {
                return stop;
            }
        }
        Stop::Pause
    }

    /// Checks the batch at `place` and moves past it. It is part of the read if it reaches the first offset.
    fn step(&mut self, request: &ReadRequest<'_>) -> Result<(), Stop> {
        let Place {
            position, promised, ..
        } = self.place;
        if position >= self.segment.size_bytes {
            return Err(match promised {
                Some(_) => Stop::Damage("the offset index names a batch that is not there"),
                None => Stop::End,
            });
        }
        let header = self.header_at(position)?;
        let (end, last_offset) = (position + header.size_in_bytes() as u64, header.last_offset());
        self.check_within_segment(&header, end)?;
        let is_wanted = last_offset >= request.offsets.start;
        let is_beyond = header.base_offset >= request.offsets.end;
        if is_wanted && !is_beyond && !self.fits_into(request, end) {
            return Err(Stop::Full);
        }
        self.check_against_successors(&header, end)?;
        if is_beyond {
            return Err(Stop::End);
        }
        // A batch that is passed over is checked too, because a wrong last offset would hide records.
        self.need(end)?;
        if !self.has_right_checksum(&header, position..end) {
            return Err(Stop::Damage("a batch has a wrong checksum"));
        }
        if is_wanted {
            self.first.get_or_insert(self.place);
            self.has_transactions |= header.is_transactional();
        }
        self.place.position = end;
        self.place.next_offset = last_offset + 1;
        self.place.promised = promised.filter(|promised| *promised != last_offset);
        Ok(())
    }

    /// The batch at `place`, which ends at position `end`, must follow the one before and lie in the segment.
    fn check_within_segment(&self, header: &BatchHeader, end: u64) -> Result<(), Stop> {
        if end > self.segment.size_bytes || end - self.place.position > BATCH_BYTES_MAX {
            return Err(Stop::Damage("a batch has an impossible length"));
        }
        let last_of_segment = self.segment.offsets.end.saturating_sub(1);
        let possible_last = header.base_offset..=self.place.promised.unwrap_or(last_of_segment);
        if header.base_offset < self.place.next_offset || !possible_last.contains(&header.last_offset()) {
            return Err(Stop::Damage("a batch has impossible offsets"));
        }
        Ok(())
    }

    /// True if the read may grow up to position `end`.
    fn fits_into(&self, request: &ReadRequest<'_>, end: u64) -> bool {
        match self.first {
            Some(first) => end - first.position <= request.max_bytes as u64,
            None => request.min_one_batch || end - self.place.position <= request.max_bytes as u64,
        }
    }

    /// After a gap the base offset is not proven, so the next index entry and the next batch must leave room
    /// for the batch at `place`. The index must also confirm an unusual length.
    fn check_against_successors(&mut self, header: &BatchHeader, end: u64) -> Result<(), Stop> {
        let last_offset = header.last_offset();
        let follows_gap = header.base_offset > self.place.next_offset && self.place.promised.is_none();
        if follows_gap || end - self.place.position > USUAL_BATCH_BYTES {
            let bound = self.bound()?;
            if last_offset >= bound.offset || end > bound.position {
                return Err(Stop::Damage("a batch contradicts the offset index"));
            }
        }
        if follows_gap && end < self.segment.size_bytes && self.header_at(end)?.base_offset <= last_offset {
            return Err(Stop::Damage("the offsets of two batches overlap"));
        }
        Ok(())
    }

    /// Adds the cached blocks from `place` up to `end` to the span, or stops the walk if one is missing.
    fn need(&mut self, end: u64) -> Result<(), Stop> {
        if self.span.cover(&(self.place.position..end), &self.block_at) {
            return Ok(());
        }
        self.place.needed_until = self.place.needed_until.max(end);
        Err(Stop::NeedsBytes(self.place.position..self.place.needed_until))
    }

    fn header_at(&mut self, position: u64) -> Result<BatchHeader, Stop> {
        let end = (position + HEADER_BYTES).min(self.segment.size_bytes);
        self.need(end)?;
        BatchHeader::parse(&self.span.joined(position..end))
            .map_err(|_| Stop::Damage("a batch has an invalid header"))
    }

    /// The first index entry after `place`, or the segment's end if there is none. `place` remembers it, so
    /// that later batches need no index.
    fn bound(&mut self) -> Result<OffsetEntry, Stop> {
        if let Some(bound) = self
            .place
            .bound
            .filter(|bound| bound.position > self.place.position)
        {
            return Ok(bound);
        }
        let end = OffsetEntry {
            offset: self.segment.offsets.end,
            position: self.segment.size_bytes,
        };
        let next = self
            .indexes
            .ok_or(Stop::NeedsIndexes)?
            .after_position(self.place.position);
        Ok(*self.place.bound.insert(next.unwrap_or(end)))
    }

    fn has_right_checksum(&self, header: &BatchHeader, batch: Range<u64>) -> bool {
        // The old message formats have a checksum of another kind, which is checked on contiguous bytes.
        if header.magic < 2 {
            return crc_is_valid(&self.span.joined(batch));
        }
        let covered = self
            .span
            .pieces(batch.start + ATTRIBUTES_OFFSET as u64..batch.end);
        covered.fold(0, crc32c::crc32c_append) == header.crc
    }
}
