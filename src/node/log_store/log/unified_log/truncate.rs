//! Removes the newest records, when a follower has diverged from its leader or its copy is damaged.
//!
//! Other records will take the same offsets and file positions, so nothing that was learned about the old
//! ones may be used afterwards. Reads are locked out meanwhile. A flush, a cleaning, the scrub for damage and
//! a response that is still being sent compare the count of truncations, and give up if it has changed.
//!
//! Segments are deleted newest first, so that a crash leaves a log without a hole. A truncation is durable
//! when it returns. If the segments are many, they are first renamed to `.deleted` while reads go on.
//!
//! The locks are taken in this order: `removal` keeps others from removing segments, `reading` locks out
//! reads, and the writer's lock (`lock_open`) locks out appends.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{MutexGuard, RecursiveRwLockWriteGuard};

use super::tiered::LocalBeginning;
use super::{SEGMENTS_A_STEP, WriterState};
use crate::dirs::partition_files::{DELETED_SUFFIX, FileKind};
use crate::error::unless_disk_full;
use crate::leader_epoch_cache::LeaderEpochCache;
use crate::producer_state::snapshot::decode_snapshot;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, LogOffsetMetadata, ReserveUse, UnifiedLog};
use kavka_io::disk::is_no_space;
use kavka_telemetry::info;

const NO_SUFFIX: &str = "";

impl UnifiedLog {
    pub(crate) fn truncations(&self) -> u64 {
        self.truncations.load(Ordering::Acquire)
    }

    /// Removes the batch that holds `offset` and all later ones. Returns true if the log became shorter.
    pub fn truncate_to(&self, offset: i64) -> Result<bool, LogError> {
        let _removal = self.removal.lock();
        self.truncate(offset, None)
    }

    /// Like `truncate_to`, for a caller that holds `removal`. With a folder `aside`, the segments that go as
    /// a whole are moved there, so that their records are kept. Those segments are never renamed to
    /// `.deleted` early, because a start after a crash would remove them.
    pub(super) fn truncate(&self, offset: i64, aside: Option<&Path>) -> Result<bool, LogError> {
        let mut reading = self.reading.write();
        let mut writer = self.lock_open()?;
        let (segments, log_end_offset) = (self.segments(), self.log_end_offset());
        if offset >= log_end_offset {
            // The log may end with an epoch without records that the new leader does not have.
            self.change_epochs(&mut writer, |epochs| epochs.truncate_from_end(log_end_offset))?;
            return Ok(false);
        }
        let Some(index) = floor_segment(&segments, offset) else {
            // The offset lies below the first segment, so no segment stays. In a tiered log it may still lie
            // above the log start. The producers at such an offset are unknown here, so the log goes back to
            // its start.
            let offset = offset.min(self.log_start_offset());
            if aside.is_none() {
                self.rename_early_if_many(&mut reading, &mut writer, &segments, offset)?;
            }
            self.restart_at(&mut writer, offset, offset, aside)?;
            return Ok(true);
        };
        let (files, new_active) = (&self.files, &segments[index]);
        // This call is made for its side effect: if the file is lost, it marks the whole segment as damaged,
        // and `find_cut` then cuts all of it.
        self.unless_lost(new_active, new_active.file())?;
        // The cut may lie below the offset that was asked for, because a damaged range goes as a whole.
        // A log that still ended within such a range would have a hole.
        let (offset, position) = new_active
            .find_cut(offset)
            .map_err(|error| self.read_error(new_active, error))?;

        info!("{}: truncating to offset {offset}", self.topic_partition);
        if aside.is_none() {
            self.rename_early_if_many(&mut reading, &mut writer, &segments[index + 1..], offset)?;
        }
        let high_watermark = self.high_watermark().min(offset);
        self.begin_truncation(&mut writer, offset, self.log_start_offset().min(offset))?;
        self.segments.store(Arc::new(segments[..=index].to_vec()));
        self.delete_newest_first(&mut writer, &segments[index + 1..], aside)?;
        new_active
            .truncate((offset, position), files.monotonic_ms())
            .map_err(files.failed("truncating", new_active))?;
        self.change_epochs(&mut writer, |epochs| epochs.truncate_from_end(offset))?;
        self.finish_truncation(&mut writer, offset, high_watermark)?;
        Ok(true)
    }

    /// Removes all records. The next one gets `offset`. The log starts there too, or at `log_start_offset` if
    /// that is lower.
    pub fn truncate_fully_and_start_at(
        &self,
        offset: i64,
        log_start_offset: Option<i64>,
    ) -> Result<(), LogError> {
        let _removal = self.removal.lock();
        let mut reading = self.reading.write();
        let mut writer = self.lock_open()?;
        self.rename_early_if_many(&mut reading, &mut writer, &self.segments(), offset)?;
        let log_start_offset = log_start_offset.unwrap_or(offset).min(offset);
        self.restart_at(&mut writer, offset, log_start_offset, None)
    }

    /// Empties a log that has fallen behind into records that only remote storage has. It then goes on at
    /// `beginning`, where those records end.
    ///
    /// The epochs and the producers are durable before the new segment exists. A crash therefore leaves
    /// either a shorter old log or the whole new beginning, and never a leader that cannot find its history.
    pub fn begin_anew(&self, beginning: &LocalBeginning) -> Result<(), LogError> {
        let LocalBeginning {
            log_start_offset,
            offset,
            ..
        } = *beginning;
        let _removal = self.removal.lock();
        let mut reading = self.reading.write();
        let mut writer = self.lock_open()?;
        // The new beginning must lie beyond this log, and remote storage must have records before it.
        if offset <= self.log_end_offset() || !(0..offset).contains(&log_start_offset) {
            return Err(self.out_of_range(-1));
        }
        self.store_beginning(beginning)?;

        info!(
            "{}: emptying the log to continue at {offset}, after remote storage",
            self.topic_partition
        );
        self.rename_early_if_many(&mut reading, &mut writer, &self.segments(), offset)?;
        self.begin_truncation(&mut writer, offset, self.log_start_offset().min(log_start_offset))?;
        self.remove_all_snapshots(&mut writer)?;
        self.delete_newest_first(&mut writer, &self.segments(), None)?;
        let mut epochs = LeaderEpochCache::from_entries(beginning.epochs.iter().copied());
        epochs.truncate_from_end(offset);
        epochs.truncate_from_start(log_start_offset);
        *self.epochs.write() = epochs;
        // The old segments are gone, so the log cannot go on even if the disk is only full.
        let fail = |error| self.log_dir().fail(&self.dir(), "beginning a log in", error);
        self.write_epochs_durably(&mut writer)
            .map_err(|error| fail(std::io::Error::other(error)))?;
        let segment = LogSegment::create(&self.files, offset, &self.config(), NO_SUFFIX).map_err(fail)?;
        self.segments.store(Arc::new(vec![segment]));
        writer
            .producer_state
            .truncate_fully_and_start_at(log_start_offset);
        writer.producer_state.on_snapshot_taken(offset);
        self.log_start_offset.store(log_start_offset, Ordering::Release);
        self.finish_truncation(&mut writer, offset, offset)
    }

    /// Writes the producer snapshot of `beginning`, and the file that marks the log as tiered. This comes
    /// before anything is removed, because a full disk may refuse the snapshot. After a crash right here, a
    /// start removes the snapshot, because it lies beyond the log.
    fn store_beginning(&self, beginning: &LocalBeginning) -> Result<(), LogError> {
        let offset = beginning.offset;
        decode_snapshot(&beginning.producer_snapshot).map_err(|error| LogError::CorruptRecord {
            reason: format!("the producer snapshot at offset {offset} is damaged: {error}"),
        })?;
        let path = self.files.path_of(offset, FileKind::ProducerSnapshot);
        self.files.replace(&path, &beginning.producer_snapshot)?;
        self.files.sync_file(&path)?;
        self.write_tier_mark()
    }

    fn remove_all_snapshots(&self, writer: &mut WriterState) -> Result<(), LogError> {
        for snapshot in writer.producer_state.snapshots().clone() {
            self.files.remove_snapshot(&mut writer.producer_state, snapshot)?;
        }
        Ok(())
    }

    /// If the `doomed` segments are many, this renames them to `.deleted` before the truncation, and releases
    /// `reading` and `writer` meanwhile. The segments stay in the list and stay readable, and appends wait.
    ///
    /// The renames are never undone. So the caller must go on to truncate, and any failure after this must
    /// take the directory offline.
    fn rename_early_if_many(
        &self,
        reading: &mut RecursiveRwLockWriteGuard<'_, ()>,
        writer: &mut MutexGuard<'_, WriterState>,
        doomed: &[Arc<LogSegment>],
        offset: i64,
    ) -> Result<(), LogError> {
        // With a negative offset nothing may be renamed, because `restart_at` is going to refuse it.
        if doomed.len() <= SEGMENTS_A_STEP || offset < 0 {
            return Ok(());
        }
        // `begin_truncation` repeats these steps. They are needed here too, because the renames already
        // take the segments from the log on disk.
        self.discard_inventory()?;
        self.truncations.fetch_add(1, Ordering::AcqRel);
        self.lower_cleaner_checkpoint(writer, offset)?;
        let rename = || -> Result<(), LogError> {
            for segment in doomed.iter().rev() {
                match segment.change_suffix(DELETED_SUFFIX) {
                    // On a full disk the rest keep their names, and `delete_segment` removes them later.
                    Err(error) if is_no_space(&error) => break,
                    renamed => renamed.map_err(self.files.failed("renaming", segment))?,
                }
                self.delete_snapshot(segment.base_offset())?;
            }
            self.files.sync_folder()
        };
        writer.is_truncating = true;
        let renamed = MutexGuard::unlocked(writer, || RecursiveRwLockWriteGuard::unlocked(reading, rename));
        writer.is_truncating = false;
        renamed
    }

    /// Replaces all segments by an empty one at `offset`, and forgets all epochs and producers.
    fn restart_at(
        &self,
        writer: &mut WriterState,
        offset: i64,
        log_start_offset: i64,
        aside: Option<&Path>,
    ) -> Result<(), LogError> {
        if offset < 0 {
            return Err(self.out_of_range(offset));
        }
        info!("{}: emptying the log to start at {offset}", self.topic_partition);
        self.begin_truncation(writer, offset, self.log_start_offset().min(log_start_offset))?;
        self.delete_newest_first(writer, &self.segments(), aside)?;
        // The old segments are gone, so the log cannot go on even if the disk is only full.
        let create = || LogSegment::create(&self.files, offset, &self.config(), NO_SUFFIX);
        let segment = (self
            .log_dir()
            .with_reserve_for(ReserveUse::LastResort, is_no_space, create))
        .map_err(|error| self.log_dir().fail(&self.dir(), "creating a segment in", error))?;
        self.segments.store(Arc::new(vec![segment]));
        self.change_epochs(writer, |epochs| epochs.truncate_from_end(0))?;
        self.remove_all_snapshots(writer)?;
        writer.producer_state.truncate_fully_and_start_at(offset);
        self.log_start_offset.store(log_start_offset, Ordering::Release);
        self.finish_truncation(writer, offset, offset)
    }

    /// Lowers every offset of the log, and the cleaner's checkpoint, to at most `offset`.
    fn begin_truncation(
        &self,
        writer: &mut WriterState,
        offset: i64,
        log_start_offset: i64,
    ) -> Result<(), LogError> {
        self.discard_inventory()?;
        if log_start_offset < self.log_start_offset() {
            self.files.remove_start_note()?;
        }
        self.truncations.fetch_add(1, Ordering::AcqRel);
        self.lower_durable_end(offset)?;
        self.tiers.end.fetch_min(offset, Ordering::AcqRel);
        let old_start = self.log_start_offset.swap(log_start_offset, Ordering::AcqRel);
        let old_recovery_point = self.recovery_point.fetch_min(offset, Ordering::AcqRel);
        writer.are_checkpoints_stale |= old_start > log_start_offset || old_recovery_point > offset;
        for published in [&self.high_watermark, &self.log_end] {
            let lowered = published.load().message_offset.min(offset);
            published.store(LogOffsetMetadata::offset_only(lowered));
        }
        self.lower_cleaner_checkpoint(writer, offset)
    }

    fn lower_cleaner_checkpoint(&self, writer: &mut WriterState, offset: i64) -> Result<(), LogError> {
        let lower = |cleaned_to: Option<i64>| Some(cleaned_to?.min(offset));
        let written = self.log_dir().change_cleaned_to(&self.topic_partition, lower);
        let is_written = unless_disk_full(written)?;
        writer.are_checkpoints_stale |= !is_written;
        Ok(())
    }

    fn delete_newest_first(
        &self,
        writer: &mut WriterState,
        segments: &[Arc<LogSegment>],
        aside: Option<&Path>,
    ) -> Result<(), LogError> {
        for segment in segments.iter().rev() {
            if let Some(folder) = aside {
                self.move_aside(segment, folder)?;
            }
            self.delete_segment(segment)?;
            self.files
                .remove_snapshot(&mut writer.producer_state, segment.base_offset())?;
        }
        self.files.sync_folder()
    }

    fn finish_truncation(
        &self,
        writer: &mut WriterState,
        offset: i64,
        high_watermark: i64,
    ) -> Result<(), LogError> {
        self.publish_log_end(offset, &self.active_segment());
        let (files, offsets) = (&self.files, self.log_start_offset()..offset);
        files.rebuild_producers(&mut writer.producer_state, &self.segments(), offsets)?;
        self.set_high_watermark(writer, LogOffsetMetadata::offset_only(high_watermark));
        self.note_log_start(self.log_start_offset())?;
        files.sync_folder()?;
        unless_disk_full(self.rewrite_stale_files(writer)).map(drop)
    }

    /// Rewrites the files that still describe removed records. They would mislead a start once the log has
    /// grown again, so every append calls this first.
    pub(super) fn rewrite_stale_files(&self, writer: &mut WriterState) -> Result<(), LogError> {
        if writer.epoch_file.is_stale {
            self.write_epochs_durably(writer)?;
        }
        if writer.are_checkpoints_stale {
            self.files
                .context
                .rewrite_checkpoints(self.log_dir(), &self.topic_partition)?;
            writer.are_checkpoints_stale = false;
        }
        Ok(())
    }
}
