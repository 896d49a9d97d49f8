//! Starts a new active segment, and releases the disk space that was preallocated for the active one.

use std::sync::Arc;

use super::WriterState;
use crate::segment::LogSegment;
use crate::{LogError, UnifiedLog};
use kavka_telemetry::debug;

/// Says whether a roll fails if a full disk refuses its producer snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RollSnapshot {
    Required,
    /// Retention rolls in order to free space, and takes the snapshot later.
    Optional,
}

impl UnifiedLog {
    /// Starts a new segment at the log end, unless the active segment is empty.
    pub fn roll(&self) -> Result<(), LogError> {
        self.prepare_roll()?;
        let mut writer = self.lock_to_grow()?;
        self.roll_at(&mut writer, self.log_end_offset(), RollSnapshot::Required)
    }

    /// Makes the syncs of a roll at the log end while appends go on. A roll that follows then needs none.
    pub(super) fn prepare_roll(&self) -> Result<(), LogError> {
        let _locks = (self.preparing.lock(), self.reading.read());
        let writer = self.lock_open()?;
        let (active, log_end_offset) = (self.active_segment(), self.log_end_offset());
        if active.size() == 0 || writer.is_truncating {
            return Ok(());
        }
        // This lock keeps `active` the active segment.
        let mut sealed_at = self.marking.lock();
        self.seal_for_roll(&active, *sealed_at)?;
        drop(writer);
        self.sync_before_roll(&active, log_end_offset)?;
        self.mark_before_roll(&active, log_end_offset)?;
        *sealed_at = Some((self.truncations(), log_end_offset));
        Ok(())
    }

    /// Sealing makes the indexes count as unsynced, so those that are sealed and synced are left alone.
    fn seal_for_roll(&self, active: &LogSegment, sealed_at: Option<(u64, i64)>) -> Result<(), LogError> {
        let is_unchanged = sealed_at == Some((self.truncations(), self.log_end_offset()));
        let sealed = match is_unchanged && !active.has_unsynced_indexes() {
            true => active.seal_records(),
            false => active.seal(),
        };
        sealed.map_err(self.files.write_failed("closing", active))
    }

    /// Starts a new segment at or above the log end. If the disk is full, the log stays as it was.
    pub(super) fn roll_at(
        &self,
        writer: &mut WriterState,
        base_offset: i64,
        snapshot: RollSnapshot,
    ) -> Result<(), LogError> {
        let (files, active, log_end_offset) = (&self.files, self.active_segment(), self.log_end_offset());
        if active.base_offset() == base_offset && active.size() == 0 {
            return Ok(());
        }
        let mut sealed_at = self.marking.lock();
        self.seal_for_roll(&active, sealed_at.take())?;
        self.sync_before_roll(&active, base_offset)?;
        self.mark_before_roll(&active, base_offset)?;
        drop(sealed_at);
        let segment = files.create_segment(base_offset, &self.config())?;
        // A producer snapshot at a segment's base offset lets a recovery begin there. A snapshot is taken at
        // the end offset of the producer state, so that offset is set to `base_offset` and then set back.
        writer.producer_state.update_map_end_offset(base_offset);
        let taken = files.take_snapshot(&mut writer.producer_state);
        writer.producer_state.update_map_end_offset(log_end_offset);
        if let Err(error) = taken {
            if snapshot == RollSnapshot::Required || !error.is_no_space() {
                segment
                    .remove_files()
                    .map_err(files.failed("deleting", &segment))?;
                return Err(error);
            }
            // The roll goes on without the snapshot, which retention takes later.
            writer.lacks_snapshot = true;
        }
        let mut segments = self.segments().to_vec();
        segments.push(Arc::clone(&segment));
        self.segments.store(Arc::new(segments));
        self.publish_log_end(log_end_offset, &segment);
        debug!("{}: rolled at offset {base_offset}", self.topic_partition);
        // The high watermark keeps its offset, but its position moves to the new segment.
        if self.high_watermark() >= log_end_offset {
            self.set_high_watermark(writer, self.log_end_offset_metadata());
        }
        // The directory's background thread flushes the old segment.
        self.log_dir().deferred.maintain_soon(&self.weak);
        Ok(())
    }

    /// Syncs what must be durable before a segment at `base_offset` follows `active`.
    fn sync_before_roll(&self, active: &LogSegment, base_offset: i64) -> Result<(), LogError> {
        // If all records of the segment are durable already, no later flush visits it. Its indexes are then
        // synced now, because a start trusts them.
        if self.recovery_point() >= base_offset {
            active
                .flush_indexes()
                .map_err(self.files.write_failed("flushing", active))?;
        }
        // The name of a first segment that was never flushed is made durable. If a power loss took that
        // segment and left the second, the log would seem to start there.
        if self.number_of_segments() == 1 && self.recovery_point() <= active.base_offset() {
            self.files.sync_folder()?;
        }
        Ok(())
    }

    pub(crate) fn release_preallocated_space(&self) {
        // Without the lock, the bytes of a concurrent append would be cut off.
        if self.active_segment().has_preallocated_space()
            && let Ok(_writer) = self.lock_open()
        {
            let active = self.active_segment();
            if let Err(error) = active.release_preallocated_space() {
                // This marks the directory as full, or for any other error takes it offline.
                self.log_dir().write_failed(&active.path(), "trimming", error);
            }
        }
    }
}
