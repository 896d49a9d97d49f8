//! Replaces segments by the one that the cleaner made of them. A crash at any step leaves either all the old
//! segments or the new one.
//!
//! ```text
//!  files                                   what a start after a crash does
//!  1  old, new.cleaned (written, synced)   removes .cleaned
//!  2  old, new.cleaned -> new.swap         removes both if any .cleaned is left; otherwise goes on with 3
//!  3  old -> old.deleted, new.swap         removes what is left of the old segments, and goes on with 4
//!  4  new.swap -> new                      renames what is left
//! ```
//!
//! The folder is synced between the steps, so their order also holds after a power loss. Readers see the old
//! list of segments or the new one, and the old files stay readable for `file.delete.delay.ms`.

use std::sync::Arc;

use crate::cleaner::filter::LastRecord;
use crate::dirs::partition_files::SWAP_SUFFIX;
use crate::producer_state::ProducerStateEntry;
use crate::segment::LogSegment;
use crate::{LogError, UnifiedLog};
use kavka_config::LogConfig;

const NO_SUFFIX: &str = "";

/// Returns `None` if the producer's last committed batch is older than the few that `entry` remembers.
fn last_committed_record(entry: &ProducerStateEntry, high_watermark: i64) -> Option<LastRecord> {
    let offsets = entry.batches().map(|batch| batch.last_offset);
    let last_data_offset = offsets.filter(|offset| *offset < high_watermark).last();
    // If the oldest remembered batch does not begin with sequence 0, the producer has written earlier ones.
    let has_older = entry
        .batches()
        .next()
        .is_some_and(|oldest| oldest.first_sequence() > 0);
    if last_data_offset.is_none() && has_older {
        return None;
    }
    Some(LastRecord {
        last_data_offset,
        producer_epoch: entry.producer_epoch,
    })
}

impl UnifiedLog {
    /// Tells the cleaner, which keeps each producer's last batch, where those batches are. A producer with a
    /// committed batch at or above `end_offset` is left out, because the cleaning does not reach that batch.
    ///
    /// Each entry is a producer id and its last batch. `None` means that the producer state no longer
    /// remembers that batch, so the cleaner has to search the segments for it.
    ///
    /// Only committed batches count. Kafka's cleaner takes an uncommitted batch for the last one too, so a
    /// truncation can leave its log without the producer's sequence.
    pub(crate) fn last_records_of_producers(&self, end_offset: i64) -> Vec<(i64, Option<LastRecord>)> {
        let writer = self.writer.lock();
        let high_watermark = self.high_watermark();
        let mut producers = Vec::new();
        for entry in writer.producer_state.entries() {
            let last = last_committed_record(entry, high_watermark);
            let last_offset = last.and_then(|last| last.last_data_offset);
            if last_offset.is_none_or(|offset| offset < end_offset) {
                producers.push((entry.producer_id, last));
            }
        }
        producers
    }

    /// A broker's default can ask to compact a tiered log, which would drop the abort markers that remote
    /// records still need. Such a log has tiering switched on, or has remote records from when it was.
    pub(crate) fn may_be_compacted(&self) -> bool {
        self.setting(LogConfig::is_compacted) && self.tier_policy().is_none() && !self.has_remote_part()
    }

    /// Keeps a recovery from replaying the segments before `offset`, which must be flushed. No flush has
    /// synced the producer snapshot there if the records were durable before the roll, as with
    /// `flush.messages=1`. Returns false instead if the cleaning `is_outdated`.
    pub(crate) fn prepare_cleaning(
        &self,
        offset: i64,
        is_outdated: impl Fn() -> bool,
    ) -> Result<bool, LogError> {
        let removal = self.removal.lock();
        if is_outdated() {
            return Ok(false);
        }
        let segments = self.segments();
        let count = segments.partition_point(|segment| segment.base_offset() < offset);
        self.secure_producers(&segments[..count], offset)?;
        drop(removal);
        self.files.context.checkpoint_recovery_points(self.log_dir())?;
        Ok(true)
    }

    /// Puts `cleaned`, whose files are synced, in the place of `old`. Returns false instead if the log has
    /// lost one of these segments, or if the cleaning `is_outdated`.
    pub(crate) fn replace_segments(
        &self,
        cleaned: &Arc<LogSegment>,
        old: &[Arc<LogSegment>],
        is_outdated: impl Fn() -> bool,
    ) -> Result<bool, LogError> {
        let _removal = self.removal.lock();
        let is_gone = |segment: &Arc<LogSegment>| self.end_offset_of(segment).is_none();
        if is_outdated() || old.iter().any(is_gone) {
            return Ok(false);
        }
        self.log_dir().check_online()?;
        let files = &self.files;
        // If the new segment ends earlier than the old ones, the log's gap mark, a small file, must cover
        // that gap in the offsets first. Otherwise a start would take it for records that a power loss has
        // cost.
        if let Some(end_offset) = old.last().and_then(|last| self.end_offset_of(last)) {
            self.mark_before_swap(cleaned, end_offset)?;
        }
        self.leave_journal(old.last().map_or(0, |last| last.base_offset()))?;
        self.discard_inventory()?;
        files.sync_folder()?;
        // The settings may have changed during the syncs, and there is no way back after the next step.
        if is_outdated() {
            return Ok(false);
        }
        // This is step 2 of the table above.
        files.rename_segment(cleaned, SWAP_SUFFIX)?;
        {
            let _writer = self.writer.lock();
            let mut segments = self.segments().to_vec();
            let first = segments.partition_point(|segment| segment.base_offset() < cleaned.base_offset());
            segments.splice(first..first + old.len(), [Arc::clone(cleaned)]);
            self.segments.store(Arc::new(segments));
        }
        // Step 3. The producer snapshot at the start of the new segment is still right, and stays.
        for segment in old {
            files.delete_segment(segment, &self.config())?;
            if segment.base_offset() != cleaned.base_offset() {
                self.delete_snapshot(segment.base_offset())?;
            }
        }
        files.sync_folder()?;
        // Step 4.
        files.rename_segment(cleaned, NO_SUFFIX)?;
        Ok(true)
    }
}
