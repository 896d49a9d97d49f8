//! Recovers segments: checks every batch, and rebuilds indexes, leader epochs and producer snapshots.
//!
//! No power loss can have torn a segment that was flushed, that the inventory lists with its size, or that is
//! closed and in an intact directory. Such a segment counts as whole.
//!
//! After a crash, a flipped bit that raises the offset of the log's last batch can go unnoticed. That needs a
//! batch that no checkpoint has reached, and either a rise below `UNLIKELY_GAP_MIN` or a log that is
//! compacted or mirrored.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::epochs::is_epoch_out_of_order;
use super::{CheckpointedOffsets, LogLoader, NO_END_OFFSET};
use crate::LogError;
use crate::error::unless_disk_full;
use crate::producer_state::ProducerState;
use crate::producer_state::files::{complete_transaction, replay_batch};
use crate::segment::damage::{CheckingScanner, DamagedRange};
use crate::segment::{LogSegment, floor_segment};
use kavka_io::disk::is_inaccessible;
use kavka_io::switches::{Rule, is_off};
use kavka_record::BatchHeader;
use kavka_telemetry::{info, warn};

const UNLIKELY_GAP_MIN: i64 = 256;

/// True if the indexes of a durable segment must be rebuilt. A segment whose file cannot be opened is
/// skipped, so that it does not fail the start. Its first read reports the error.
fn needs_new_indexes(segment: &LogSegment) -> bool {
    segment.has_unusable_indexes() && !segment.file().is_err_and(|error| is_inaccessible(&error))
}

impl LogLoader {
    /// Recovers the segments that need it, in order. `is_clean` means that a clean shutdown has flushed them
    /// all. Returns the log end offset if the last segment was recovered.
    pub(super) fn recover_segments(&mut self, is_clean: bool) -> Result<Option<i64>, LogError> {
        let first_unflushed = match is_clean {
            true => self.segments.len(),
            false => floor_segment(&self.segments, self.checkpointed.recovery_point).unwrap_or(0),
        };
        let progress = Arc::clone(&self.files.context.recovery);
        let unflushed = progress.segments.add(self.segments.len() - first_unflushed);
        // The loop walks a copy of the list. Where the log ends, the later segments leave the list itself.
        for (index, segment) in self.segments.clone().iter().enumerate() {
            let is_durable = index < first_unflushed;
            if is_durable && !needs_new_indexes(segment) {
                continue;
            }
            let end_offset = self.recover_segment(index, is_durable)?;
            if !is_durable {
                unflushed.finish_one();
                if let Some(next) = self.segments.get(index + 1) {
                    self.handle_gap(index, end_offset..next.base_offset())?;
                }
            }
            if index + 1 == self.segments.len() {
                return Ok(Some(end_offset));
            }
        }
        Ok(None)
    }

    /// Judges the gap `offsets` behind the segment at `index`. A gap that is surely no hole is left alone.
    fn handle_gap(&mut self, index: usize, offsets: Range<i64>) -> Result<(), LogError> {
        let cleaned_to = self.files.log_dir.cleaned_to(&self.topic_partition)?;
        let CheckpointedOffsets {
            recovery_point,
            log_start_offset,
            ..
        } = self.checkpointed;
        // A gap is no hole if it ends within the part of the log that is flushed, deleted or cleaned.
        let harmless_end = recovery_point.max(log_start_offset).max(cleaned_to.unwrap_or(0));
        if offsets.is_empty() || offsets.end <= harmless_end {
            return Ok(());
        }
        let mut mark = self.files.read_gap_mark()?;
        // Only a simulation switches the rule off.
        if is_off(Rule::TellHolesFromGaps) {
            mark = None;
        }
        if mark.is_some_and(|mark| offsets.end <= mark) {
            return Ok(());
        }
        let was_compacted = self.config.is_compacted() || self.has_seen_gaps || cleaned_to.is_some();
        self.report_gap_or_end_log(index, offsets, mark, was_compacted)
    }

    /// Handles a gap that may be a hole. `mark` is the log's gap mark, if it has one.
    ///
    /// A power loss can take whole batches from the end of one segment and leave the next segment. Leader
    /// epochs do not reveal that hole, so a replica would keep it for ever. The log therefore ends there.
    fn report_gap_or_end_log(
        &mut self,
        index: usize,
        offsets: Range<i64>,
        mark: Option<i64>,
        was_compacted: bool,
    ) -> Result<(), LogError> {
        let (segment, recovery_point) = (&self.segments[index], self.checkpointed.recovery_point);
        let may_be_compaction = mark.is_none() && was_compacted;
        // A follower leaves a gap if its leader's next batch lies beyond the offsets that a segment can
        // index.
        let may_be_too_wide = mark.is_none() && !segment.fits(offsets.end);
        // A power loss takes no flushed records, so a loss below the recovery point has another cause.
        let first_lost = offsets.start.max(mark.unwrap_or(0));
        let may_be_flushed = first_lost < recovery_point || self.checkpointed.is_recovery_point_lost;
        // Records may be lost, so the boot marker goes: the directory must no longer count as intact.
        if !may_be_compaction {
            self.give_up_intactness()
                .map_err(self.files.failed("recovering", segment))?;
        }
        // A gap that may have another cause than a power loss is only reported, for another replica to fill.
        if may_be_compaction || may_be_too_wide || may_be_flushed {
            // The missing records have left no bytes, so the range of bytes is empty.
            let bytes = segment.size()..segment.size();
            segment.report_damage(DamagedRange { bytes, offsets });
            return Ok(());
        }
        warn!(
            "{}: the unflushed offsets {offsets:?} are lost; the log ends before them",
            self.topic_partition
        );
        self.delete_segments_from(index + 1)
    }

    /// Returns the offset after the segment's last batch. If the log ends there, later segments are deleted.
    fn recover_segment(&mut self, index: usize, is_durable: bool) -> Result<i64, LogError> {
        let segment = Arc::clone(&self.segments[index]);
        let (base_offset, path) = (segment.base_offset(), segment.path());
        let next_base = self.segments.get(index + 1).map(|next| next.base_offset());
        let known_end = next_base.or(self.listed_end);
        let is_whole =
            is_durable || known_end.is_some() && (self.checkpointed.is_intact || next_base.is_none());
        // `producers_before` deletes each snapshot in `self.snapshots` that lies beyond the base offset,
        // because it may describe lost records. A whole segment has lost none, so the later snapshots are
        // taken off that list until the end of this function.
        let mut later_snapshots = BTreeSet::new();
        if is_whole {
            later_snapshots = self.snapshots.split_off(&base_offset.saturating_add(1));
        }
        if is_durable {
            warn!("rebuilding the missing or damaged indexes of {}", path.display());
        } else if segment.size() > 0 {
            info!("recovering the unflushed segment {}", path.display());
        }
        let mut state = self.producers_before(index)?;
        let replayed = match known_end {
            Some(_) if is_whole => self.replay_whole_segment(index, is_durable, &mut state),
            _ => self.replay_batches(index, is_durable, &mut state),
        };
        let size = replayed.map_err(self.files.failed("recovering", &segment))?;
        // As in Kafka, the map end offset is the offset up to which the producer state has seen the log.
        let end_offset = state.map_end_offset();
        // A next segment that overlaps this one was deleted once, and a power loss has brought it back.
        let is_overlapped = next_base.is_some_and(|next| next < end_offset);
        if size < segment.size() || is_overlapped {
            warn!(
                "{} is torn or damaged at byte {size}; the log ends at offset {end_offset}",
                path.display()
            );
            self.delete_segments_from(index + 1)?;
            let cut = segment.set_size(size).and_then(|()| segment.flush_log());
            cut.map_err(self.files.failed("recovering", &segment))?;
        }
        self.seal_recovered(&segment, is_durable)?;
        if !later_snapshots.contains(&end_offset) {
            unless_disk_full(self.files.take_snapshot(&mut state))?;
        }
        self.snapshots = state.snapshots().union(&later_snapshots).copied().collect();
        Ok(end_offset)
    }

    /// The producers as they were before the segment at `index`.
    fn producers_before(&self, index: usize) -> Result<ProducerState, LogError> {
        let mut state = self.new_producer_state();
        let earlier = self.checkpointed.log_start_offset..self.segments[index].base_offset();
        self.files
            .rebuild_producers(&mut state, &self.segments[..=index], earlier)?;
        Ok(state)
    }

    /// Writes the rebuilt indexes, as far as the disk has space.
    fn seal_recovered(&mut self, segment: &LogSegment, is_durable: bool) -> Result<(), LogError> {
        let write_failed = self.files.write_failed("recovering", segment);
        unless_disk_full(segment.seal().map_err(&write_failed))?;
        // No flush visits a segment below the recovery point, so its indexes are synced here. If a full disk
        // refuses them, the recovery point is later lowered to `first_unsynced`.
        if is_durable {
            let is_synced = unless_disk_full(segment.flush_indexes().map_err(&write_failed))?;
            if !is_synced {
                self.first_unsynced.get_or_insert(segment.base_offset());
            }
        }
        Ok(())
    }

    /// Like `replay_batches`, but if the segment has damage, its old transaction index is put back. The
    /// damage may have hit a marker, and then only that index and the next snapshot still know how the
    /// transaction ended.
    fn replay_whole_segment(
        &mut self,
        index: usize,
        is_durable: bool,
        state: &mut ProducerState,
    ) -> io::Result<u64> {
        let segment = Arc::clone(&self.segments[index]);
        let txn_index = &segment.txn_index;
        let aborted = match txn_index.check()? {
            true => txn_index.all()?,
            false => Vec::new(),
        };
        let size = self.replay_batches(index, is_durable, state)?;
        if size == segment.size() && !aborted.is_empty() && !segment.damaged_ranges().is_empty() {
            txn_index.reset()?;
            aborted.iter().try_for_each(|txn| txn_index.append(txn))?;
        }
        Ok(size)
    }

    /// Applies the segment's batches to its indexes, the epochs and `state`. Returns the bytes to keep.
    fn replay_batches(
        &mut self,
        index: usize,
        is_durable: bool,
        state: &mut ProducerState,
    ) -> io::Result<u64> {
        let segment = &*Arc::clone(&self.segments[index]);
        let next_base = self.segments.get(index + 1).map(|next| next.base_offset());
        // The page cache may hold unflushed records that never reached the device, so they are read anew.
        let is_flushed = is_durable || next_base.is_none() && self.listed_end.is_some();
        if !is_flushed && segment.size() > 0 {
            segment.drop_cache_from(self.checkpointed.recovery_point)?;
        }
        segment.start_recovery(is_durable)?;
        let mut max_timestamp = segment.time_index.no_entry();
        segment.set_max_timestamp(max_timestamp);
        if segment.size() == 0 {
            return Ok(0);
        }
        let (durable_end, offset_limit) = self.bounds_of(next_base, is_durable);
        let mut scanner = segment.check_from(0, offset_limit)?;
        if is_flushed {
            scanner = scanner.passing_unreadable_blocks();
        }
        let mut size = 0;
        while size < segment.size() {
            if let Some((mut batch, bytes)) = scanner.next_if_sound()? {
                let is_last = next_base.is_none() && batch.end() == segment.size();
                let has_moved = is_last && self.has_moved(&batch.header, state.map_end_offset());
                if has_moved {
                    batch.header.base_offset = state.map_end_offset();
                }
                let next_epoch = self.next_epoch(index, &mut scanner, batch.end())?;
                let has_wrong_epoch = is_epoch_out_of_order(&batch.header, self.previous_epoch, next_epoch);
                if has_moved || has_wrong_epoch {
                    // The checksum is right, so the batch still counts for the producers.
                    segment.report_damage(DamagedRange {
                        bytes: batch.position..batch.end(),
                        offsets: batch.header.base_offset..batch.header.next_offset(),
                    });
                } else {
                    segment.index_batch(&batch, &mut max_timestamp)?;
                }
                if !has_wrong_epoch {
                    self.replay_epoch(&batch.header, durable_end);
                    self.previous_epoch = Some(batch.header.partition_leader_epoch);
                }
                self.has_seen_gaps |= batch.header.base_offset > state.map_end_offset();
                if let Some(completed) = replay_batch(state, segment, &batch, &bytes) {
                    complete_transaction(state, &completed, segment)?;
                }
                state.update_map_end_offset(batch.header.next_offset());
                size = batch.end();
            } else if let Some(range) =
                self.skip_damage_unless_log_ends(index, &mut scanner, state.map_end_offset(), durable_end)?
            {
                state.update_map_end_offset(range.offsets.end);
                size = range.bytes.end;
                segment.report_damage(range);
            } else {
                break;
            }
        }
        segment.set_max_timestamp(max_timestamp);
        Ok(size)
    }

    /// Returns the offset below which everything was flushed, and the one at which a batch counts as damaged.
    /// Only a whole segment has that limit, because only it surely ends where the next one begins.
    fn bounds_of(&self, next_base: Option<i64>, is_durable: bool) -> (i64, i64) {
        let recovery_point = self.checkpointed.recovery_point;
        match next_base {
            Some(next_base) if is_durable => (next_base, next_base),
            Some(next_base) if self.checkpointed.is_intact => (recovery_point, next_base),
            Some(_) => (recovery_point, NO_END_OFFSET),
            // With a limit, damage at the log's end is kept. Without one it is cut off, and fetched again.
            None => {
                let limit = self.listed_end.filter(|_| self.checkpointed.is_only_copy);
                (recovery_point, limit.unwrap_or(NO_END_OFFSET))
            }
        }
    }

    /// The epoch of the batch behind the scanner, if no power loss can have left other bytes there.
    fn next_epoch(
        &self,
        index: usize,
        scanner: &mut CheckingScanner,
        position: u64,
    ) -> io::Result<Option<i32>> {
        match self.segments.get(index + 1) {
            _ if !self.checkpointed.is_intact => Ok(None),
            Some(next) if position == self.segments[index].size() && next.damaged_ranges().is_empty() => {
                next.check_from(0, NO_END_OFFSET)?.next_epoch()
            }
            _ => scanner.next_epoch(),
        }
    }

    /// True if a flipped bit has moved the log's last batch, which should begin at `expected`. No later batch
    /// can show that, and a log may have real gaps. So a checkpoint must say where the batch ends, or the gap
    /// must be too wide to be a power of two by chance.
    fn has_moved(&self, header: &BatchHeader, expected: i64) -> bool {
        let (gap, end) = (header.base_offset - expected, header.next_offset());
        let known_ends = [self.checkpointed.recovery_point, self.checkpointed.high_watermark];
        let is_one_bit = gap > 0 && (header.base_offset ^ expected).count_ones() == 1;
        if !is_one_bit || header.magic < 2 || known_ends.contains(&end) {
            return false;
        }
        let is_marked = self.files.context.is_marked(&self.topic_partition, &self.config);
        let may_have_gaps = self.has_seen_gaps || self.config.is_compacted() || is_marked;
        known_ends.contains(&(end - gap)) || !may_have_gaps && gap >= UNLIKELY_GAP_MIN
    }
}
