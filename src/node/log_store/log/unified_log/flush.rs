//! Makes appended records durable and raises the recovery point.
//!
//! Appends and truncations go on during a flush. The recovery point passes only what was synced, and never
//! what was truncated meanwhile. The active segment's indexes are not synced, because a start after a crash
//! rebuilds them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kavka_io::clock::MonotonicMs;
use parking_lot::MutexGuard;

use super::WriterState;
use crate::checkpoint::{LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::dirs::partition_files::FileKind;
use crate::error::unless_disk_full;
use crate::segment::{LogSegment, floor_segment};
use crate::{LogError, LogOffsetMetadata, UnifiedLog};
use kavka_io::disk::OpenMode;

/// How often a flush tries to write the leader epochs without holding the `writer` lock.
const UNLOCKED_ATTEMPTS: usize = 3;

impl UnifiedLog {
    /// Makes everything that was appended durable. Concurrent callers share one sync.
    pub fn flush(&self) -> Result<(), LogError> {
        let wanted = self.log_end_offset();
        let _flushing = self.flushing.lock();
        // The flush that held the lock before may have covered these records.
        if self.recovery_point() >= wanted {
            return self.log_dir().check_online();
        }
        self.flush_up_to(i64::MAX)
    }

    /// Makes the segments before the active one durable.
    pub(crate) fn flush_rolled_segments(&self) -> Result<(), LogError> {
        let _flushing = self.flushing.lock();
        self.flush_up_to(self.active_segment().base_offset())
    }

    /// True if `flush.ms` has passed since the last flush.
    pub(crate) fn is_flush_due(&self, now_ms: MonotonicMs) -> bool {
        now_ms.saturating_sub(self.last_flush_ms.load(Ordering::Acquire)) >= self.config().flush_ms
    }

    /// The time until a flush is due. If that has passed with nothing to flush, it is all of `flush.ms`.
    pub(crate) fn ms_until_flush_check(&self, now_ms: MonotonicMs) -> i64 {
        let flush_ms = self.setting(|config| config.flush_ms);
        let passed_ms = now_ms.saturating_sub(self.last_flush_ms.load(Ordering::Acquire));
        match (0..flush_ms).contains(&passed_ms) {
            true => flush_ms - passed_ms,
            false => flush_ms,
        }
    }

    /// Wakes the directory's background thread if the log has a `flush.ms`, so that it plans for that.
    pub(crate) fn announce_flush_ms(&self) {
        if self.setting(|config| config.flush_ms < i64::MAX) {
            self.log_dir().deferred.maintain_soon(&self.weak);
        }
    }

    /// Runs `work`, such as a rename of the folder, while no flush runs. A flush finds checkpoints and
    /// snapshots by their paths, so a rename would hide them.
    pub(crate) fn without_flushes<T>(&self, work: impl FnOnce() -> T) -> T {
        let _flushing = self.flushing.lock();
        work()
    }

    /// The caller holds `flushing`. The segments are synced without the writer's lock, so the last step must
    /// check for a roll or a truncation in the meantime.
    fn flush_up_to(&self, offset: i64) -> Result<(), LogError> {
        if offset <= self.recovery_point() {
            return self.log_dir().check_online();
        }
        let mut writer = self.lock_open()?;
        let (truncations, segments) = (self.truncations(), self.segments());
        let (generation, log_end) = (self.durable_generation(), self.log_end.load());
        let mut offset = offset.min(log_end.message_offset);
        // A full disk may refuse a file that a recovery can rebuild. `unless_disk_full` then returns false:
        // the flush goes on, but the recovery point stays where it is.
        let mut is_complete = unless_disk_full(self.sync_small_files(&mut writer))?;
        drop(writer);

        let first = floor_segment(&segments, self.recovery_point()).unwrap_or(0);
        let end = segments.partition_point(|segment| segment.base_offset() < offset);
        for index in first..end {
            let is_flushed = unless_disk_full(self.flush_segment(&segments[index], segments.get(index + 1)))?;
            is_complete &= is_flushed;
        }
        self.sync_names()?;
        match offset == log_end.message_offset {
            true => self.on_synced(generation, log_end),
            false => self.on_synced(generation, LogOffsetMetadata::offset_only(offset)),
        }

        let _writer = self.writer.lock();
        // If the active segment was closed by a roll meanwhile, its indexes are not durable yet. So the
        // recovery point stops at its base, and passes it with the flush that the roll has asked for.
        let was_active = &segments[segments.len() - 1];
        if !Arc::ptr_eq(was_active, &self.active_segment()) {
            offset = offset.min(was_active.base_offset());
        }
        if is_complete && self.truncations() == truncations {
            let newly_flushed = self.recovery_point.fetch_max(offset, Ordering::AcqRel)..offset;
            let epochs = self.epochs.read();
            let last_flushed = epochs.entries().iter().rfind(|entry| entry.start_offset < offset);
            if last_flushed.is_some_and(|entry| newly_flushed.contains(&entry.start_offset)) {
                // A start no longer takes this epoch from its batches.
                self.update_inventory_soon();
            }
        }
        self.last_flush_ms
            .store(self.files.monotonic_ms(), Ordering::Release);
        Ok(())
    }

    pub(super) fn sync_records(&self, segment: &LogSegment) -> Result<(), LogError> {
        self.unless_deleted(segment, segment.flush_log())
            .map_err(self.files.failed("flushing", segment))
    }

    /// The files of a segment that was deleted meanwhile may be gone, which is no fault of the disk.
    fn unless_deleted(&self, segment: &LogSegment, result: io::Result<()>) -> io::Result<()> {
        let is_deleted =
            || self.is_closed() || self.end_offset_of(segment).is_none() || segment.is_named_as_deleted();
        match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound && is_deleted() => Ok(()),
            result => result,
        }
    }

    fn flush_segment(&self, segment: &LogSegment, next: Option<&Arc<LogSegment>>) -> Result<(), LogError> {
        let files = &self.files;
        self.sync_records(segment)?;
        // Only a closed segment has final indexes, and a producer snapshot at its end.
        if let Some(next) = next {
            self.unless_deleted(segment, segment.flush_indexes())
                .map_err(files.write_failed("flushing", segment))?;
            files.sync_file(&files.path_of(next.base_offset(), FileKind::ProducerSnapshot))?;
        }
        Ok(())
    }

    /// Makes `leader-epoch-checkpoint` and `partition.metadata` current and durable, except for their names.
    /// The caller holds `flushing`, or has closed the log. The lock is usually free during the syncs.
    pub(super) fn sync_small_files(&self, writer: &mut MutexGuard<'_, WriterState>) -> Result<(), LogError> {
        for _ in 0..UNLOCKED_ATTEMPTS {
            if writer.epoch_file.differs_from.is_some() && !writer.epoch_file.is_stale {
                self.flush_epochs(writer)?;
            }
        }
        // No append may pass a stale file. And epochs that keep changing must not keep the flush from ending.
        if writer.epoch_file.differs_from.is_some() || writer.epoch_file.is_stale {
            self.write_epochs_durably(writer)?;
        }
        if std::mem::take(&mut writer.epoch_file.is_unsynced) {
            self.sync_unlocked(writer, LEADER_EPOCH_CHECKPOINT)?;
        }
        if std::mem::take(&mut writer.is_topic_id_unsynced) {
            self.sync_unlocked(writer, PARTITION_METADATA)?;
        }
        Ok(())
    }

    /// The file is opened under the lock, because the deletion of the log renames its folder.
    pub(super) fn sync_unlocked(
        &self,
        writer: &mut MutexGuard<'_, WriterState>,
        name: &str,
    ) -> Result<(), LogError> {
        let path = self.files.path(name);
        self.files.dir.mark_dirty();
        let opened = self.files.disk().open(&path, OpenMode::Read);
        match opened.and_then(|file| MutexGuard::unlocked(writer, || file.sync_data())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            synced => synced.map_err(|error| self.log_dir().fail(&path, "flushing", error)),
        }
    }

    /// Makes the names of the log's files and of its folder durable.
    pub(super) fn sync_names(&self) -> Result<(), LogError> {
        match self.files.dir.sync_if_dirty(self.files.disk()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.is_closed() => Err(self.closed()),
            Err(error) => Err(self.log_dir().fail(&self.dir(), "flushing", error)),
            Ok(()) => self.log_dir().sync_if_dirty(),
        }
    }
}
