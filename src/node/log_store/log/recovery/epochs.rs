//! Finds a log's leader epochs at a start.
//!
//! No checksum covers `leader-epoch-checkpoint` or a batch's epoch, and a wrong epoch would make sound
//! followers truncate. So the inventory decides as far as it reaches. Without one, the file is compared with
//! the last batches. Above the recovery point only the batches are left, and must agree with each other.
//!
//! So after a crash, a flipped bit goes unnoticed if it raises the epoch of the log's last batch, or changes
//! that of an epoch's first batch to another possible one.

use std::ops::Range;

use super::{LogLoader, NO_END_OFFSET};
use crate::LogError;
use crate::checkpoint::{LEADER_EPOCH_CHECKPOINT, parse_epochs};
use crate::leader_epoch_cache::{LeaderEpochCache, UNDEFINED_EPOCH};
use crate::segment::batch_scanner::PlacedBatch;
use crate::segment::floor_segment;
use kavka_io::disk::is_inaccessible;
use kavka_record::BatchHeader;
use kavka_telemetry::warn;

fn within(epochs: &LeaderEpochCache, offsets: &Range<i64>) -> LeaderEpochCache {
    let mut epochs = epochs.clone();
    epochs.truncate_from_start(offsets.start);
    epochs.truncate_from_end(offsets.end);
    epochs
}

/// True if the batch's epoch does not lie between those of its neighbours, although these are in order.
pub(super) fn is_epoch_out_of_order(header: &BatchHeader, previous: Option<i32>, next: Option<i32>) -> bool {
    let (epoch, next) = (header.partition_leader_epoch, next.filter(|next| *next >= 0));
    let Some(previous) = previous.filter(|_| epoch != UNDEFINED_EPOCH) else {
        return false;
    };
    let possible = previous..=next.unwrap_or(i32::MAX);
    !possible.is_empty() && !possible.contains(&epoch)
}

impl LogLoader {
    /// Returns false if the file is missing or damaged. The epochs then end at `epochs_known_to`.
    pub(super) fn read_epochs(&mut self) -> Result<bool, LogError> {
        let path = self.files.path(LEADER_EPOCH_CHECKPOINT);
        let mut is_sound = false;
        match self
            .files
            .log_dir
            .read_text(&path)?
            .map(|text| parse_epochs(&text))
        {
            Some(Ok(entries)) => (self.epochs, is_sound) = (LeaderEpochCache::from_entries(entries), true),
            Some(Err(error)) => {
                warn!("rebuilding {}: {error}", path.display());
                self.epoch_file.is_stale = true;
            }
            None => {}
        }
        let Some((listed, offsets)) = self.listed_epochs() else {
            return Ok(is_sound);
        };
        if within(&self.epochs, &offsets) == within(&listed, &offsets) {
            self.epochs_known_to = self.checkpointed.recovery_point;
            return Ok(true);
        }
        if is_sound {
            warn!("rebuilding {}: it has changed on disk", path.display());
        }
        (self.epochs, self.epochs_known_to) = (listed, offsets.end);
        self.epoch_file.is_stale = true;
        Ok(false)
    }

    /// The inventory's epochs, and the offsets of the log that they cover.
    fn listed_epochs(&self) -> Option<(LeaderEpochCache, Range<i64>)> {
        let inventory = self.inventory.as_ref()?;
        let start = inventory.epochs.first()?.start_offset;
        let offsets = start.max(self.checkpointed.log_start_offset)..inventory.recovery_point;
        let epochs = LeaderEpochCache::from_entries(inventory.epochs.iter().copied());
        (!offsets.is_empty()).then_some((epochs, offsets))
    }

    /// Adds the epochs of the flushed batches, which the recovery has not read, unless the file had them.
    pub(super) fn complete_epochs(&mut self, is_file_sound: bool, flushed_end: i64) -> Result<(), LogError> {
        let known_to = self.epochs_known_to;
        if flushed_end > known_to.max(self.segments[0].base_offset())
            && (!is_file_sound || known_to == 0 && self.is_last_epoch_wrong(flushed_end))
        {
            let known = within(&self.epochs, &(0..known_to));
            self.epochs = self.add_epochs_of_batches(known, known_to..NO_END_OFFSET)?;
            self.epoch_file.is_stale = true;
        }
        self.restore_first_epochs()
    }

    /// True if the last batch below `end_offset` contradicts the epochs. That batch may be the damaged one,
    /// so the one before must contradict them too, unless it is of an earlier entry.
    fn is_last_epoch_wrong(&self, end_offset: i64) -> bool {
        let contradicting = |offset: i64| {
            let segment = &self.segments[floor_segment(&self.segments, offset)?];
            let header = segment.translate_offset(offset).ok()??.header;
            let epoch = header.partition_leader_epoch;
            let is_served = offset >= self.checkpointed.log_start_offset && header.base_offset <= offset;
            (is_served && epoch >= 0 && self.epochs.epoch_for_offset(offset) != Some(epoch)).then_some(header)
        };
        let Some(last) = contradicting(end_offset - 1) else {
            return false;
        };
        let before = last.base_offset.saturating_sub(1);
        let filed = self.epochs.epoch_for_offset(end_offset - 1);
        filed.is_none() || self.epochs.epoch_for_offset(before) != filed || contradicting(before).is_some()
    }

    /// Reads the segments that hold `offsets`.
    fn add_epochs_of_batches(
        &self,
        mut epochs: LeaderEpochCache,
        offsets: Range<i64>,
    ) -> Result<LeaderEpochCache, LogError> {
        let segments = &self.segments[floor_segment(&self.segments, offsets.start).unwrap_or(0)..];
        for segment in segments.iter().take_while(|it| it.base_offset() < offsets.end) {
            let failed = self.files.failed("reading", segment);
            let mut scanner = match segment.check_from(0, NO_END_OFFSET) {
                Err(error) if is_inaccessible(&error) => continue,
                scanner => scanner.map_err(&failed)?,
            };
            while let Some((PlacedBatch { header, .. }, _)) = scanner.next_sound().map_err(&failed)?
                && header.base_offset < offsets.end
            {
                let epoch = header.partition_leader_epoch;
                if epochs.latest_epoch().is_none_or(|latest| epoch > latest) {
                    epochs.assign(epoch, header.base_offset);
                }
            }
        }
        Ok(epochs)
    }

    /// Above `durable_end` the batch overrules the epoch file, which may be older than a truncation. Below it
    /// the file is right, and a correction would drop the epochs of later segments.
    pub(super) fn replay_epoch(&mut self, header: &BatchHeader, durable_end: i64) {
        let (epoch, offset) = (header.partition_leader_epoch, header.base_offset);
        let is_new = match offset < durable_end {
            true => self.epochs.latest_epoch().is_none_or(|latest| epoch > latest),
            false => Some(epoch) != self.epochs.epoch_for_offset(offset),
        };
        if is_new && offset >= self.epochs_known_to {
            let has_changed = self.epochs.assign(epoch, offset);
            self.epoch_file.is_stale |= has_changed;
        }
    }

    /// Reads the epochs of the first batches again if the known epochs begin above the log start offset. For
    /// example, the records below 50 are deleted, and the epoch file then begins at 50. After a power loss,
    /// the checkpoint still has the log start 0. Without the epochs of 0 to 49, a leader could not see a
    /// follower's log diverge there.
    fn restore_first_epochs(&mut self) -> Result<(), LogError> {
        let segment = &self.segments[0];
        let log_start_offset = self.checkpointed.log_start_offset.max(segment.base_offset());
        let first_known = self.epochs.entries().first().map(|entry| entry.start_offset);
        let Some(first_known) = first_known.filter(|offset| *offset > log_start_offset) else {
            return Ok(());
        };
        if !segment.damaged_ranges().is_empty() && segment.file().is_err() {
            return Ok(());
        }
        let first_batch = segment
            .check_from(0, NO_END_OFFSET)
            .and_then(|mut scanner| scanner.next_sound())
            .map_err(self.files.failed("reading", segment))?;
        // Old message formats never had epochs, and must not be read again at every start.
        if first_batch.is_some_and(|(batch, _)| batch.header.partition_leader_epoch < 0) {
            return Ok(());
        }
        let restored = self.add_epochs_of_batches(LeaderEpochCache::default(), 0..first_known)?;
        self.epoch_file.is_stale |= !restored.is_empty();
        self.epochs = LeaderEpochCache::from_entries([restored.entries(), self.epochs.entries()].concat());
        Ok(())
    }

    /// Drops the epochs that lie outside the log.
    pub(super) fn trim_epochs(&mut self, log_end_offset: i64) {
        // First go the epochs that begin above the log end. The `+ 1` spares one that begins right at it.
        let had_later_epochs = self.epochs.truncate_from_end(log_end_offset.saturating_add(1));
        // A leader that wrote nothing left its epoch right at the log end. Every start drops such an epoch,
        // so this alone does not make the file stale. `epoch_file` only notes that the file still has it.
        let latest_epoch = self.epochs.latest_epoch();
        let had_empty_epoch = self.epochs.truncate_from_end(log_end_offset);
        if had_empty_epoch {
            self.epoch_file.dropped_epoch = latest_epoch;
            self.epoch_file.differs_from = Some(log_end_offset);
        }
        self.epoch_file.is_stale |= had_later_epochs;
        let log_start_offset = self.log_start_offset();
        if self.epochs.truncate_from_start(log_start_offset) {
            self.epoch_file.differs_from = Some(0);
        }
    }
}
