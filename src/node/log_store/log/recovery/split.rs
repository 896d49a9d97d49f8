//! Splits a segment whose offsets lie 2^31 or more above its base offset, which no index can store (Kafka's
//! splitOverflowedSegment). Only the cleaners of old brokers wrote such segments (KAFKA-5413).
//!
//! ```text
//!  files                                             what a start after a crash does
//!  1  old, parts.cleaned (written, synced)           removes .cleaned
//!  2  old, parts.cleaned -> .swap, last one first    removes .cleaned and the .swap files above them
//!  3  old -> old.deleted, parts.swap                 removes what is left of the old segment, goes on with 4
//!  4  parts.swap -> parts                            renames what is left
//! ```
//!
//! In step 2 the first of the new segments is renamed last, so a `.swap` file with a higher base offset than
//! a `.cleaned` file shows that the step is unfinished.
//!
//! Each step is durable before the next one. The parts have no offset index, so a start recovers them. If
//! the disk has no space for the parts, the start fails.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::LogLoader;
use crate::LogError;
use crate::dirs::partition_files::{CLEANED_SUFFIX, SWAP_SUFFIX};
use crate::segment::batch_scanner::{BULK_READ_BYTES, PlacedBatch, unless_damaged};
use crate::segment::{LogSegment, Segments, fits_in_segment};
use kavka_telemetry::warn;

const NO_SUFFIX: &str = "";

/// Where one of the new segments begins in the old one.
struct PartStart {
    base_offset: i64,
    position: u64,
}

impl LogLoader {
    /// `log_end_offset` is `None` if the tail of the last segment cannot be read.
    pub(super) fn split_overflowed_segments(&mut self, log_end_offset: Option<i64>) -> Result<(), LogError> {
        for index in (0..self.segments.len()).rev() {
            let segment = Arc::clone(&self.segments[index]);
            let next_base = self.segments.get(index + 1).map(|next| next.base_offset());
            // Only a segment whose end is too far away or unknown has to be read.
            let fits = next_base.or(log_end_offset).is_some_and(|end| segment.fits(end));
            if fits || !segment.damaged_ranges().is_empty() {
                continue;
            }
            let starts = part_starts(&segment, next_base).map_err(self.files.failed("reading", &segment))?;
            if starts.len() > 1 {
                let parts = self.split(&segment, &starts)?;
                self.segments.splice(index..=index, parts);
            }
        }
        Ok(())
    }

    /// Goes through the four steps of the table above. `rename_segment` syncs the folder itself.
    fn split(&self, old: &Arc<LogSegment>, starts: &[PartStart]) -> Result<Segments, LogError> {
        warn!("splitting {}: its offsets overflow", old.path().display());
        let files = &self.files;
        let mut parts = Segments::new();
        if let Err(error) = self.write_parts(old, starts, &mut parts) {
            // If this fails too, the next start removes them.
            let _ = parts.iter().try_for_each(|part| part.remove_files());
            return Err(files.log_dir.write_failed(&old.path(), "splitting", error));
        }
        files.sync_folder()?;
        for part in parts.iter().rev() {
            files.rename_segment(part, SWAP_SUFFIX)?;
        }
        files.delete_segment(old, &self.config)?;
        files.sync_folder()?;
        for part in &parts {
            files.rename_segment(part, NO_SUFFIX)?;
        }
        Ok(parts)
    }

    /// Each part joins `parts` before it is filled, so that the caller can remove it after an error.
    fn write_parts(&self, old: &LogSegment, starts: &[PartStart], parts: &mut Segments) -> io::Result<()> {
        for (index, start) in starts.iter().enumerate() {
            let end = starts.get(index + 1).map_or(old.size(), |next| next.position);
            let part = LogSegment::create(&self.files, start.base_offset, &self.config, CLEANED_SUFFIX)?;
            parts.push(Arc::clone(&part));
            copy_part(old, start.position..end, &part)?;
        }
        Ok(())
    }
}

fn copy_part(old: &LogSegment, range: Range<u64>, part: &LogSegment) -> io::Result<()> {
    part.mark_indexes_unusable();
    part.offset_index.file().handle().remove()?;
    for position in range.clone().step_by(BULK_READ_BYTES) {
        let mut buffer = vec![0; BULK_READ_BYTES.min((range.end - position) as usize)];
        if old.file()?.read_at(&mut buffer, position)? < buffer.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        part.log_handle().write(&[&buffer], position - range.start)?;
    }
    part.set_size(range.end - range.start)?;
    part.flush_log()?;
    part.set_modified_ms(old.modified_ms()?)
}

/// A part starts only at a batch that is seen to end before the next batch or segment begins, so that a
/// flipped bit in an offset splits nothing. The walk ends at damage, and at a batch that is out of order.
fn part_starts(segment: &LogSegment, next_base: Option<i64>) -> io::Result<Vec<PartStart>> {
    let mut base_offset = segment.base_offset();
    let mut starts = vec![PartStart {
        base_offset,
        position: 0,
    }];
    let mut scanner = segment.scan_from(0, BULK_READ_BYTES)?;
    // `unless_damaged` gives `None` at damage, and `Some(None)` at the end of the segment.
    while let Some(PlacedBatch { header, position }) = unless_damaged(scanner.next_header())?.flatten() {
        let Some(next_batch) = unless_damaged(scanner.peek())? else {
            break;
        };
        let next_start = next_batch.map(|next| next.header.base_offset).or(next_base);
        let ends_before_next = next_start.is_some_and(|start| header.next_offset() <= start);
        if !ends_before_next || header.base_offset < base_offset {
            break;
        }
        if !fits_in_segment(base_offset, header.last_offset()) {
            base_offset = header.base_offset;
            starts.push(PartStart {
                base_offset,
                position,
            });
        }
    }
    Ok(starts)
}
