//! Decides whether a recovered log goes on behind a batch that is not sound: it is damaged, or cut short.
//!
//! | the batch lies | the log |
//! | --- | --- |
//! | below the recovery point | goes on, because the disk has damaged the batch. Kafka cuts the segment. |
//! | in a closed segment of an intact directory | goes on, because there was no power loss to tear it |
//! | elsewhere | ends, as in Kafka |
//!
//! A directory is *intact* if its boot marker, a file with the id of the machine's boot, shows that the page
//! cache has survived. The end of a process can only leave the last batch unfinished, so the marker is
//! removed if a log loses more than that.

use std::io;

use super::LogLoader;
use crate::log::segment::LogSegment;
use crate::log::segment::damage::{CheckingScanner, DamagedRange};
use crate::record::{LOG_OVERHEAD, crc_is_valid};

/// No request is larger, unless `socket.request.max.bytes` was raised.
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
        let is_flushed = offset < durable_end || next.is_some_and(|next| next.base_offset() == durable_end);
        // Only in these three cases can the damage be something other than the loss of unflushed records.
        if is_flushed || is_cut_short || is_intact && next.is_some() {
            let range = scanner.skip_damage()?;
            // The first row of the table: all of the damaged range was flushed.
            if range.offsets.end <= durable_end {
                return Ok(Some(range));
            }
            // The second row, if the epoch of the next sound batch is already known.
            if let Some(next) = next.filter(|_| is_intact) {
                let epoch = match range.bytes.end < segment.size() {
                    true => scanner.next_epoch()?,
                    // The damage reaches the end of this segment, so the first batch of the next one counts.
                    false => next.check_from(0, i64::MAX)?.next_epoch()?,
                };
                // Replicas would not see where they diverge if an epoch seemed to begin behind the damage.
                if epoch.is_some() && epoch == self.epochs.epoch_for_offset(range.offsets.end) {
                    return Ok(Some(range));
                }
            }
            // An unfinished write was never acknowledged, so the log ends and the directory stays intact.
            if is_cut_short && is_unfinished(segment, &range)? {
                return Ok(None);
            }
        }
        self.give_up_intactness()?;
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
    bytes[LOG_OVERHEAD - 4..LOG_OVERHEAD].copy_from_slice(&(length as u32).to_be_bytes());
    Ok(!crc_is_valid(&bytes))
}
