//! Loads one partition's folder at a start (Kafka's LogLoader).
//!
//! 1. `listing` finishes or undoes a cleaning that a crash interrupted.
//! 2. `split` splits the segments of old brokers whose offsets do not fit into an index.
//! 3. `replay` recovers each segment that lacks an index and, after a crash, each segment from the recovery
//!    point on. All other segments are trusted unread, as in Kafka. `unsound` says where a log ends.
//! 4. The leader epochs and the producer state are brought in line with the segments.
//!
//! After a clean shutdown only the tail of the active segment is read.

mod listing;
pub(super) mod progress;
mod replay;
mod split;
mod unsound;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use uuid::Uuid;

use self::listing::list_segment_files;
use super::checkpoint::{
    LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA, PARTITION_METADATA_LENGTH, parse_epochs,
    parse_partition_metadata,
};
use super::dirs::partition_files::{FileKind, PartitionFiles};
use super::leader_epoch_cache::LeaderEpochCache;
use super::producer_state::ProducerState;
use super::segment::batch_scanner::{PlacedBatch, unless_damaged};
use super::segment::{LogSegment, Segments};
use super::unified_log::RecoveredLog;
use super::unified_log::epochs::EpochFile;
use super::{LogConfig, LogError, TopicPartition, UnifiedLog};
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
    /// True if unflushed records have survived too, because the machine has not restarted since they were
    /// written. A file in the log directory, the boot marker, tells that.
    pub is_intact: bool,
}

pub(crate) struct LogLoader {
    files: PartitionFiles,
    topic_partition: TopicPartition,
    config: LogConfig,
    checkpointed: CheckpointedOffsets,
    segments: Segments,
    epochs: LeaderEpochCache,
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
            segments: Vec::new(),
            epochs: LeaderEpochCache::default(),
            epoch_file: EpochFile::default(),
            snapshots: BTreeSet::new(),
            first_unsynced: None,
            has_seen_gaps: false,
        }
    }

    pub fn load(mut self, had_clean_shutdown: bool) -> Result<Arc<UnifiedLog>, LogError> {
        self.open_segments(had_clean_shutdown)?;
        let has_epoch_file = self.read_epochs()?;
        // This is the log end as the files have it. A recovery of the last segment replaces it below.
        let found_end = self.read_end_offset()?;
        let is_clean = had_clean_shutdown && self.is_as_it_was_closed(found_end);
        if !is_clean {
            // The process that died may not have synced the files that it made.
            self.files.dir.mark_dirty();
            self.files.log_dir.mark_dirty();
            self.epoch_file.is_unsynced = true;
        }
        self.split_overflowed_segments(found_end)?;
        let recovered_end = self.recover_segments(is_clean)?;
        let log_end_offset = self.ensure_active_segment(recovered_end.or(found_end))?;
        // A clean shutdown has flushed the whole log. After a crash, only the checkpointed part counts.
        let recovery_point = match is_clean {
            true => log_end_offset,
            false => log_end_offset.min(self.checkpointed.recovery_point),
        };
        // Without an epoch file, only the epochs of the batches that the recovery has read are known. The
        // flushed batches are not among those, so all are read now.
        if !has_epoch_file && recovery_point > self.segments[0].base_offset() {
            self.epochs = self.epochs_of_batches(NO_END_OFFSET)?;
            self.epoch_file.is_stale = true;
        }
        self.restore_first_epochs()?;
        self.finish(is_clean, recovery_point, log_end_offset)
    }

    /// The offset behind the last batch. It is `None` without a segment, or if the tail is torn or damaged.
    fn read_end_offset(&self) -> Result<Option<i64>, LogError> {
        let Some(last) = self.segments.last() else {
            return Ok(None);
        };
        unless_damaged(last.read_next_offset()).map_err(self.files.failed("reading", last))
    }

    /// Fills `segments` and `snapshots`, and marks the indexes that need a rebuild as unusable.
    fn open_segments(&mut self, had_clean_shutdown: bool) -> Result<(), LogError> {
        let files = &self.files;
        let noted_start = if had_clean_shutdown {
            None
        } else {
            files.read_start_note()?
        };
        self.checkpointed.log_start_offset = self.checkpointed.log_start_offset.max(noted_start.unwrap_or(0));
        let found = list_segment_files(files, noted_start.is_some())?;
        // The walk goes backwards, so that each segment's end is known: it is the base offset of the next
        // one. The end of the last segment is known only if a clean shutdown has left a recovery point.
        let recovery_point = self.checkpointed.recovery_point;
        let is_end_known = had_clean_shutdown && recovery_point > 0;
        let mut end_offset = if is_end_known {
            recovery_point
        } else {
            NO_END_OFFSET
        };
        for &(base_offset, kind) in found.iter().rev() {
            let has = |kind| found.contains(&(base_offset, kind));
            let path = files.path_of(base_offset, kind);
            if kind == FileKind::ProducerSnapshot {
                self.snapshots.insert(base_offset);
            } else if !has(FileKind::Log) {
                warn!("removing {}, which has no log file", path.display());
                files.remove(&path)?;
            } else if kind == FileKind::Log {
                let failed = |error| files.log_dir.fail(&path, "opening", error);
                let segment =
                    LogSegment::open(files, base_offset, &self.config, has(FileKind::TransactionIndex))
                        .map_err(failed)?;
                let has_index_files = has(FileKind::OffsetIndex) && has(FileKind::TimeIndex);
                let are_indexes_usable = has_index_files
                    && segment.txn_index.sanity_check(end_offset).map_err(failed)?
                    && !segment.has_stale_indexes().map_err(failed)?;
                if !are_indexes_usable {
                    segment.mark_indexes_unusable();
                }
                self.segments.push(segment);
                end_offset = base_offset;
            }
        }
        self.segments.reverse();
        Ok(())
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

    fn read_topic_id(&self) -> Result<Option<Uuid>, LogError> {
        let path = self.files.path(PARTITION_METADATA);
        let text = self.files.log_dir.read_text(&path)?.unwrap_or_default();
        parse_partition_metadata(&text).or_else(|error| {
            // The file is written without a sync, so a power loss before the first flush can cut it short.
            if text.trim_end_matches('\0').len() < PARTITION_METADATA_LENGTH {
                warn!("ignoring {}, which was never flushed: {error}", path.display());
                return Ok(None);
            }
            let source = io::Error::new(io::ErrorKind::InvalidData, error);
            Err(self.files.log_dir.fail(&path, "reading", source))
        })
    }

    /// Returns false if the file is missing or damaged.
    fn read_epochs(&mut self) -> Result<bool, LogError> {
        let path = self.files.path(LEADER_EPOCH_CHECKPOINT);
        let Some(text) = self.files.log_dir.read_text(&path)? else {
            return Ok(false);
        };
        match parse_epochs(&text) {
            Ok(entries) => {
                self.epochs = LeaderEpochCache::from_entries(entries);
                Ok(true)
            }
            Err(error) => {
                warn!("rebuilding {} from the batches: {error}", path.display());
                self.epoch_file.is_stale = true;
                Ok(false)
            }
        }
    }

    /// Reads the epochs of the batches below `end_offset`.
    fn epochs_of_batches(&self, end_offset: i64) -> Result<LeaderEpochCache, LogError> {
        let mut epochs = LeaderEpochCache::default();
        for segment in self
            .segments
            .iter()
            .take_while(|segment| segment.base_offset() < end_offset)
        {
            let failed = self.files.failed("reading", segment);
            let mut scanner = segment.check_from(0, NO_END_OFFSET).map_err(&failed)?;
            while let Some((PlacedBatch { header, .. }, _)) = scanner.next_sound().map_err(&failed)?
                && header.base_offset < end_offset
            {
                let epoch = header.partition_leader_epoch;
                if epochs.latest_epoch().is_none_or(|latest| epoch > latest) {
                    epochs.assign(epoch, header.base_offset);
                }
            }
        }
        Ok(epochs)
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
        let first_batch = segment
            .check_from(0, NO_END_OFFSET)
            .and_then(|mut scanner| scanner.next_sound())
            .map_err(self.files.failed("reading", segment))?;
        // Old message formats never had epochs, and must not be read again at every start.
        if first_batch.is_some_and(|(batch, _)| batch.header.partition_leader_epoch < 0) {
            return Ok(());
        }
        let restored = self.epochs_of_batches(first_known)?;
        self.epoch_file.is_stale |= !restored.is_empty();
        self.epochs = LeaderEpochCache::from_entries([restored.entries(), self.epochs.entries()].concat());
        Ok(())
    }

    /// Drops the epochs that lie outside the log.
    fn trim_epochs(&mut self, log_end_offset: i64) {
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

    /// Only a log that keeps old segments in remote storage can start below its first segment. Its topic then
    /// has a tier policy, or had one, which a file in the folder (the tier mark) remembers.
    fn log_start_offset(&self) -> i64 {
        let is_tiered = self
            .files
            .context
            .tier_policy(&self.topic_partition.topic)
            .is_some();
        let checkpointed = self.checkpointed.log_start_offset;
        match is_tiered || self.files.has_tier_mark() {
            true => checkpointed,
            false => checkpointed.max(self.segments[0].base_offset()),
        }
    }

    fn new_producer_state(&self) -> ProducerState {
        let context = &self.files.context;
        ProducerState::new(
            self.topic_partition.clone(),
            context.max_transaction_timeout_ms,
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
        self.files
            .load_producers(&mut producer_state, &self.segments, offsets.clone(), is_clean)?;
        // The next flush has to begin at the first segment whose indexes are not durable.
        let recovery_point = self
            .first_unsynced
            .map_or(recovery_point, |first| first.min(recovery_point));
        let log = UnifiedLog::from_recovered(RecoveredLog {
            topic_id: self.read_topic_id()?,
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
        Ok(log)
    }
}

#[cfg(test)]
mod damage_test;
#[cfg(test)]
mod recovery_test;
