//! Decides whether a recovered log goes on behind a batch that is not sound: it is damaged, or cut short.
//!
//! | the batch lies | the log |
//! | --- | --- |
//! | below the recovery point | goes on, because the disk has damaged the batch. Kafka cuts the segment. |
//! | in a closed segment of an intact directory | goes on, because there was no power loss to tear it |
//! | before a sound batch of an only copy, in an intact directory | goes on, for the same reason |
//! | elsewhere | ends, as in Kafka |
//!
//! The end of a process can only leave the last batch unfinished, so the boot marker of an intact directory
//! is removed if a log loses more than that.

use std::io;

use super::{LogLoader, NO_END_OFFSET};
use crate::segment::LogSegment;
use crate::segment::damage::{CheckingScanner, DamagedRange};
use kavka_record::{LOG_OVERHEAD, crc_is_valid};

/// A larger damaged range is not taken for an unfinished write, because no request is larger unless
/// `socket.request.max.bytes` was raised.
const UNFINISHED_BYTES_MAX: u64 = 100 * 1024 * 1024;

impl LogLoader {
    /// The scanner stands at an unsound batch of the segment `index`, at `offset`. All below `durable_end`
    /// was flushed. Returns the damaged range that it has skipped, or `None` if the log ends there.
    pub(super) fn skip_damage_unless_log_ends(
        &self,
        index: usize,
        scanner: &mut CheckingScanner,
        offset: i64,
        durable_end: i64,
    ) -> io::Result<Option<DamagedRange>> {
        let (segment, next) = (&self.segments[index], self.segments.get(index + 1));
        let is_intact = self.checkpointed.is_intact;
        // In the active segment of an intact directory, this may be the write during which the process ended.
        let is_cut_short = is_intact && next.is_none() && scanner.is_cut_short()?;
        let is_whole_segment_flushed = next.is_some_and(|next| next.base_offset() == durable_end);
        let is_flushed = offset < durable_end || is_whole_segment_flushed;
        let is_closed_and_intact = is_intact && next.is_some();
        let is_intact_only_copy = is_intact && self.checkpointed.is_only_copy;
        // Only in these cases can the damage be something other than the loss of unflushed records.
        let may_have_other_cause = is_flushed || is_cut_short || is_closed_and_intact || is_intact_only_copy;
        if !may_have_other_cause {
            self.give_up_intactness()?;
            return Ok(None);
        }
        let range = scanner.skip_damage()?;
        // The first row of the table: all of the damaged range was flushed.
        if range.offsets.end <= durable_end {
            return Ok(Some(range));
        }
        // The second row. It holds only if the epoch of the next sound batch is already known. Otherwise a
        // damaged batch may have begun that epoch. The epoch would then seem to begin behind the damage, and
        // replicas would not see where they diverge.
        if is_intact && let Some(next) = next {
            let epoch = match range.bytes.end < segment.size() {
                true => scanner.next_epoch()?,
                // The damage reaches the end of this segment, so the first batch of the next one counts.
                false => next.check_from(0, NO_END_OFFSET)?.next_epoch()?,
            };
            if epoch.is_some() && epoch == self.epochs.epoch_for_offset(range.offsets.end) {
                return Ok(Some(range));
            }
        }
        // The third row. No replica can diverge from this log, so its epochs do not matter. A write that is
        // cut short is left out, because its records may hold a batch.
        let is_followed = range.bytes.end < segment.size() || next.is_some();
        if is_intact_only_copy && is_followed && !is_cut_short {
            return Ok(Some(range));
        }
        // The last row. An unfinished write was never acknowledged, so with it the directory stays intact.
        let is_unfinished_write = is_cut_short && is_unfinished(segment, &range)?;
        if !is_unfinished_write {
            self.give_up_intactness()?;
        }
        Ok(None)
    }

    /// Removes the boot marker. This must come before records are cut, because no later start could tell that
    /// they were there.
    pub(super) fn give_up_intactness(&self) -> io::Result<()> {
        match self.checkpointed.is_intact {
            true => self.files.log_dir.boot_marker.remove(),
            false => Ok(()),
        }
    }
}

/// True if the range is a last write that did not finish. No checksum covers a batch's length, so a whole
/// batch with a damaged length looks cut short too.
fn is_unfinished(segment: &LogSegment, range: &DamagedRange) -> io::Result<bool> {
    let size = range.bytes.end - range.bytes.start;
    if range.bytes.end < segment.size() || size > UNFINISHED_BYTES_MAX {
        return Ok(false);
    }
    let mut bytes = vec![0; size as usize];
    segment.file()?.read_at(&mut bytes, range.bytes.start)?;
    let Some(length) = bytes.len().checked_sub(LOG_OVERHEAD) else {
        return Ok(true);
    };
    // If the checksum is right with the length that the file gives, only the length field was damaged.
    // That field is the last 4 bytes of the `LOG_OVERHEAD`, and counts the bytes after it.
    bytes[LOG_OVERHEAD - 4..LOG_OVERHEAD].copy_from_slice(&(length as u32).to_be_bytes());
    Ok(!crc_is_valid(&bytes))
}
