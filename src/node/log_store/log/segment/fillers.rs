//! Takes the fillers of a mirror or a restore out of what a read has found.
//!
//! A filler is a batch without records that stands for an offset which the source does not have. Followers
//! need it to cross the gap, but some consumers cannot pass it. KafkaJS stands still at an answer without a
//! record, and kafka-go misreads two such batches in a row.
//!
//! A segment remembers where it can have fillers, so that other reads are sent without a look at their bytes.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::batch_scanner::{BatchScanner, PlacedBatch};
use kavka_io::disk::FileSlice;
use kavka_record::{BatchHeader, NO_TIMESTAMP, RECORD_BATCH_OVERHEAD};

const SEARCH_READ_BYTES: usize = 64 << 10;
/// A fetch starts anew behind leading fillers at most so many times, and then serves what it has found.
pub const FILLER_SKIPS_MAX: usize = 1000;

/// A batch that compaction has emptied differs from a filler, because it keeps its timestamp and producer.
fn is_filler(header: &BatchHeader) -> bool {
    header.records_count == 0
        && header.magic >= 2
        && header.size_in_bytes() == RECORD_BATCH_OVERHEAD
        && header.last_offset_delta == 0
        && header.max_timestamp == NO_TIMESTAMP
        && !header.has_producer_id()
}

/// What is known about the fillers of one segment. All fields are positions in its file.
#[derive(Debug, Default)]
pub(crate) struct Fillers {
    /// The end of the last filler that was appended or read.
    known_end: AtomicU64,
    /// An earlier process has written the bytes below this, so they can hold fillers that are not known.
    inherited_end: u64,
    /// All fillers below this are known.
    searched_end: AtomicU64,
}

impl Fillers {
    pub fn of_existing_file(size: u64) -> Self {
        Self {
            inherited_end: size,
            ..Self::default()
        }
    }

    #[inline]
    pub fn note(&self, batch: &PlacedBatch) {
        if is_filler(&batch.header) {
            self.known_end.fetch_max(batch.end(), Ordering::AcqRel);
        }
    }

    /// Like [`hide_fillers`], but it reads the file only where a filler can be. Inherited bytes are searched
    /// only if the log `may_have_gaps`.
    pub fn hide(&self, slices: &mut Vec<FileSlice>, may_have_gaps: impl FnOnce() -> bool) -> Option<i64> {
        let bytes = bytes_of(slices.first()?);
        let searched_end = self.searched_end.load(Ordering::Acquire);
        let has_unknown_bytes = bytes.start.max(searched_end) < bytes.end.min(self.inherited_end);
        let may_have_fillers =
            bytes.start < self.known_end.load(Ordering::Acquire) || (has_unknown_bytes && may_have_gaps());
        if !may_have_fillers {
            return None;
        }
        let (fillers, reached) = search(slices.first()?);
        fillers.iter().for_each(|filler| self.note(filler));
        if bytes.start <= searched_end {
            self.searched_end.fetch_max(reached, Ordering::AcqRel);
        }
        cut_out(slices, &fillers)
    }
}

/// Replaces the one slice of a read by its parts between the fillers. If it begins with fillers, it stays,
/// and the offset behind them is returned. The caller must read again there, so that the first batch with
/// records is whole even if it is larger than the consumer's limit.
pub fn hide_fillers(slices: &mut Vec<FileSlice>) -> Option<i64> {
    let (fillers, _) = search(slices.first()?);
    cut_out(slices, &fillers)
}

fn bytes_of(slice: &FileSlice) -> Range<u64> {
    slice.position..slice.position + slice.length as u64
}

/// Also returns the position that it has reached. It ends at a batch that is cut off or cannot be read, which
/// is sent as it would be without the search.
fn search(slice: &FileSlice) -> (Vec<PlacedBatch>, u64) {
    let mut scanner = BatchScanner::new(slice.file.clone(), bytes_of(slice), SEARCH_READ_BYTES);
    let batches = std::iter::from_fn(|| scanner.next_header().ok().flatten());
    let fillers = batches.filter(|batch| is_filler(&batch.header)).collect();
    (fillers, scanner.position())
}

fn cut_out(slices: &mut Vec<FileSlice>, fillers: &[PlacedBatch]) -> Option<i64> {
    if fillers.first()?.position == slices.first()?.position {
        let leading = fillers.chunk_by(|one, next| one.end() == next.position).next()?;
        return Some(leading.last()?.header.next_offset());
    }
    let whole = slices.pop()?;
    let starts = std::iter::once(whole.position).chain(fillers.iter().map(PlacedBatch::end));
    let ends = fillers.iter().map(|it| it.position).chain([bytes_of(&whole).end]);
    let parts = starts.zip(ends).filter(|(start, end)| start < end);
    slices.extend(parts.map(|(start, end)| FileSlice {
        position: start,
        length: (end - start) as usize,
        ..whole.clone()
    }));
    None
}
