//! Loads one partition's folder at a start (Kafka's LogLoader).
//!
//! 1. `listing` finishes or undoes a cleaning that a crash interrupted.
//!    `segments` opens what is left, and compares it with the inventory.
//! 2. `split` splits the segments of old brokers whose offsets do not fit into an index.
//! 3. `replay` recovers each segment that lacks an index and, after a crash, each segment from the recovery
//!    point on. All other segments are trusted unread, as in Kafka. `unsound` says where a log ends.
//! 4. The leader epochs (`epochs`) and the producer state are brought in line with the segments.
//!
//! After a clean shutdown only the tail of the active segment is read.

mod epochs;
mod listing;
pub(super) mod progress;
mod replay;
mod segments;
mod split;
mod unsound;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use uuid::Uuid;

use super::checkpoint::{PARTITION_METADATA, format_partition_metadata, parse_partition_metadata};
use super::dirs::inventory::Inventory;
use super::dirs::partition_files::PartitionFiles;
use super::error::{is_unreadable, unless_disk_full};
use super::leader_epoch_cache::LeaderEpochCache;
use super::producer_state::ProducerState;
use super::segment::Segments;
use super::segment::batch_scanner::unless_damaged;
use super::unified_log::RecoveredLog;
use super::unified_log::epochs::EpochFile;
use super::{LogError, UnifiedLog};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_telemetry::warn;

/// Stands for the end of a walk or a check that no offset limits.
const NO_END_OFFSET: i64 = i64::MAX;

/// What the log directory's checkpoints say about a log. An offset is 0 if they do not mention the log.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CheckpointedOffsets {
    pub recovery_point: i64,
    /// True if the file of recovery points is missing or damaged, so that any record may have been flushed.
    pub is_recovery_point_lost: bool,
    pub log_start_offset: i64,
    pub high_watermark: i64,
    /// The journal proves that the log has reached this offset.
    pub journaled_end: i64,
    /// True if unflushed records have survived too, because the machine has not restarted since they were
    /// written. A file in the log directory, the boot marker, tells that.
    pub is_intact: bool,
    /// True if the partition has no other replica, from which records that are cut off could come back.
    pub is_only_copy: bool,
}

pub(crate) struct LogLoader {
    files: PartitionFiles,
    topic_partition: TopicPartition,
    config: LogConfig,
    checkpointed: CheckpointedOffsets,
    inventory: Option<Inventory>,
    segments: Segments,
    /// Where the last segment ends, if the inventory lists it with its present size.
    listed_end: Option<i64>,
    epochs: LeaderEpochCache,
    /// The inventory confirms the epochs below this offset, so no batch overrules them.
    epochs_known_to: i64,
    /// The epoch of the batch that the recovery has read last.
    previous_epoch: Option<i32>,
    /// How `leader-epoch-checkpoint` differs from `epochs`. If it `is_stale`, it has to be written again.
    epoch_file: EpochFile,
    /// The offsets of the producer snapshots.
    snapshots: BTreeSet<i64>,
    /// The base offset of the first segment whose rebuilt indexes a full disk refused.
    first_unsynced: Option<i64>,
    /// True if a recovered segment has gaps between its batches, so that the log was compacted at some time.
    has_seen_gaps: bool,
}

impl LogLoader {
    pub fn new(
        files: PartitionFiles,
        topic_partition: TopicPartition,
        config: LogConfig,
        checkpointed: CheckpointedOffsets,
    ) -> Self {
        Self {
            files,
            topic_partition,
            config,
            checkpointed,
            inventory: None,
            segments: Vec::new(),
            listed_end: None,
            epochs: LeaderEpochCache::default(),
            epochs_known_to: 0,
            previous_epoch: None,
            epoch_file: EpochFile::default(),
            snapshots: BTreeSet::new(),
            first_unsynced: None,
            has_seen_gaps: false,
        }
    }

    pub fn load(mut self, had_clean_shutdown: bool) -> Result<Arc<UnifiedLog>, LogError> {
        self.read_inventory()?;
        self.open_segments(had_clean_shutdown)?;
        let is_epoch_file_sound = self.read_epochs()?;
        // This is the log end as the files have it. A recovery of the last segment replaces it below.
        let found_end = self.read_end_offset()?;
        let is_clean = had_clean_shutdown && self.is_as_it_was_closed(found_end);
        if !is_clean {
            // The process that died may not have synced the files that it made.
            self.files.dir.mark_dirty();
            self.files.log_dir.mark_dirty();
            self.epoch_file.is_unsynced = true;
        }
        self.split_overflowed_segments(found_end.or(self.listed_end))?;
        let recovered_end = self.recover_segments(is_clean)?;
        let log_end_offset = self.ensure_active_segment(recovered_end.or(found_end))?;
        // A clean shutdown has flushed the whole log. After a crash, only the checkpointed part counts.
        let recovery_point = match is_clean {
            true => log_end_offset,
            false => log_end_offset.min(self.checkpointed.recovery_point),
        };
        self.complete_epochs(is_epoch_file_sound, recovery_point)?;
        self.finish(is_clean, recovery_point, log_end_offset)
    }

    /// The inventory's offsets count like a checkpoint's. Either may be the later one, or be lost.
    fn read_inventory(&mut self) -> Result<(), LogError> {
        self.inventory = self.files.read_inventory(&self.topic_partition)?;
        if let Some(inventory) = &self.inventory {
            let offsets = &mut self.checkpointed;
            offsets.log_start_offset = offsets.log_start_offset.max(inventory.log_start_offset);
            offsets.recovery_point = offsets.recovery_point.max(inventory.recovery_point);
        }
        Ok(())
    }

    fn discard_inventory(&mut self) -> Result<(), LogError> {
        match self.inventory.take() {
            Some(_) => self.files.remove_inventory(),
            None => Ok(()),
        }
    }

    /// The offset behind the last batch. It is `None` without a segment, or if the tail is torn or damaged.
    fn read_end_offset(&self) -> Result<Option<i64>, LogError> {
        let Some(last) = self.segments.last() else {
            return Ok(None);
        };
        match unless_damaged(last.read_next_offset()) {
            Err(error) if is_unreadable(&error) && self.listed_end.is_some() => Ok(None),
            end => end.map_err(self.files.failed("reading", last)),
        }
    }

    /// A clean shutdown leaves whole batches that end at the recovery point. A log that was changed since
    /// then needs a recovery. Kafka would append after a torn tail, and lose those records at the next crash.
    fn is_as_it_was_closed(&self, found_end: Option<i64>) -> bool {
        let closed_at = self.checkpointed.recovery_point;
        // `closed_at` is 0 in a log directory that came without checkpoints, so any end is accepted then.
        if self.segments.is_empty() || found_end.is_some_and(|end| end == closed_at || closed_at == 0) {
            return true;
        }
        warn!(
            "{}: the log no longer ends at offset {closed_at}, where the clean shutdown left it; recovering it",
            self.topic_partition
        );
        false
    }

    /// Starts an empty log if there are no segments (`end` is `None`), or if the segments end below the log
    /// start, in which case they are deleted. Returns the log end offset.
    fn ensure_active_segment(&mut self, end: Option<i64>) -> Result<i64, LogError> {
        let start = self.checkpointed.log_start_offset;
        if let Some(end) = end {
            if end >= start {
                return Ok(end);
            }
            let partition = &self.topic_partition;
            warn!("{partition}: the log ends at {end}, below its start {start}; emptying it");
            self.discard_inventory()?;
            self.delete_segments_from(0)?;
            let had_epochs = self.epochs.truncate_from_end(0);
            self.epoch_file.is_stale |= had_epochs;
        }
        self.segments
            .push(self.files.create_segment(start, &self.config)?);
        Ok(start)
    }

    /// The deletion is durable, so that a power loss cannot bring the segments back among newer records.
    fn delete_segments_from(&mut self, index: usize) -> Result<(), LogError> {
        for segment in self.segments.split_off(index).iter().rev() {
            self.files.delete_segment(segment, &self.config)?;
        }
        self.files.sync_folder()
    }

    /// Returns `None` if `partition.metadata` is lost. The metadata then decides about the log.
    fn read_topic_id(&self) -> Result<Option<Uuid>, LogError> {
        let path = self.files.path(PARTITION_METADATA);
        let text = self.files.log_dir.read_text(&path)?.unwrap_or_default();
        // An operator may give a log another topic's id, but that does not differ in just one character.
        if let Some(topic_id) = self.inventory.as_ref().and_then(|inventory| inventory.topic_id) {
            let listed = format_partition_metadata(topic_id);
            let differing = listed
                .chars()
                .zip(text.chars())
                .filter(|(one, other)| one != other);
            if differing.count() == 1 && listed.len() == text.chars().count() {
                warn!("rebuilding {}: it has changed on disk", path.display());
                unless_disk_full(self.files.log_dir.write_text(&path, &listed))?;
                return Ok(Some(topic_id));
            }
        }
        // The file is written without a sync, so a power loss before the first flush can cut it short too.
        Ok(parse_partition_metadata(&text).unwrap_or_else(|error| {
            warn!("ignoring {}: {error}", path.display());
            None
        }))
    }

    /// Only a log that keeps old segments in remote storage can start below its first segment. Its topic then
    /// has a tier policy, or had one, which a file in the folder (the tier mark) and the inventory remember.
    fn log_start_offset(&self) -> i64 {
        let is_tiered = self
            .files
            .context
            .tier_policy(&self.topic_partition.topic)
            .is_some();
        let checkpointed = self.checkpointed.log_start_offset;
        let had_remote_part = self.inventory.as_ref().is_some_and(|inventory| {
            let first_base = self.segments[0].base_offset();
            inventory.log_start_offset < first_base
                && inventory
                    .segments
                    .first()
                    .is_some_and(|first| first.offsets.start == first_base)
        });
        match is_tiered || had_remote_part && self.files.context.has_tiers() || self.files.has_tier_mark() {
            true => checkpointed,
            false => checkpointed.max(self.segments[0].base_offset()),
        }
    }

    fn new_producer_state(&self) -> ProducerState {
        let context = &self.files.context;
        ProducerState::new(
            self.topic_partition.clone(),
            context.producer_id_expiration_ms.load(Ordering::Relaxed),
            self.snapshots.clone(),
        )
    }

    /// Trims the epochs, rebuilds the producer state, and makes the log.
    fn finish(
        mut self,
        is_clean: bool,
        recovery_point: i64,
        log_end_offset: i64,
    ) -> Result<Arc<UnifiedLog>, LogError> {
        self.trim_epochs(log_end_offset);
        let bases: Vec<i64> = self
            .segments
            .iter()
            .map(|segment| segment.base_offset())
            .collect();
        let offsets = self.log_start_offset()..log_end_offset;
        let mut producer_state = self.new_producer_state();
        for stray in ProducerState::stray_snapshots(&self.snapshots, &bases) {
            self.files.remove_snapshot(&mut producer_state, stray)?;
        }
        // kavka writes a snapshot at each clean shutdown. So if it has left an inventory, none means a loss.
        let has_all_snapshots = is_clean && self.inventory.is_none();
        self.files.load_producers(
            &mut producer_state,
            &self.segments,
            offsets.clone(),
            has_all_snapshots,
        )?;
        // The next flush has to begin at the first segment whose indexes are not durable.
        let recovery_point = self
            .first_unsynced
            .map_or(recovery_point, |first| first.min(recovery_point));
        let topic_id = self.read_topic_id()?;
        let listed = self
            .inventory
            .as_ref()
            .map(|it| (it.log_start_offset, it.recovery_point));
        if listed.is_some_and(|(_, listed_point)| listed_point > recovery_point) {
            self.discard_inventory()?;
        }
        let is_inventory_current = listed == Some((offsets.start, recovery_point));
        let log = UnifiedLog::from_recovered(RecoveredLog {
            topic_id,
            inventory: self.inventory.map(|it| crc32c::crc32c(it.format().as_bytes())),
            topic_partition: self.topic_partition,
            files: self.files,
            config: self.config,
            segments: self.segments,
            epochs: self.epochs,
            epoch_file: self.epoch_file,
            producer_state,
            offsets,
            recovery_point,
            are_checkpoints_stale: recovery_point < self.checkpointed.recovery_point,
            had_clean_shutdown: is_clean,
        })?;
        // The records below the first segment were deleted or tiered, so they are committed.
        log.update_high_watermark(self.checkpointed.high_watermark.max(bases[0]));
        if !is_inventory_current {
            log.update_inventory_soon();
        }
        Ok(log)
    }
}

#[cfg(test)]
mod damage_test;
#[cfg(test)]
mod one_fault_test;
#[cfg(test)]
mod recovery_test;
