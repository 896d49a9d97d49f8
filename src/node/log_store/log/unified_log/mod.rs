//! One partition's log: its offsets, segments, producers and leader epochs (Kafka's UnifiedLog).
//!
//! ```text
//!  first segment's   log_start      last_stable        high_watermark         log_end
//!  base offset       _offset        _offset                                   _offset
//!       |               |               |                    |                   |
//!       v       <=      v       <=      v         <=         v         <=        v
//!       [ deleted later ][ consumers (read_committed) ][ read_uncommitted ][ replicas ]
//!
//!  recovery_point <= log_end: everything below it is flushed; a start after a crash checks the rest.
//!  recovery_point <= durable end <= log_end: a power loss takes no record below it (`durable/`).
//! ```
//!
//! | offset | raised by (a truncation can lower each of them) |
//! | --- | --- |
//! | log_start_offset | DeleteRecords, retention, a copy append, and the leader's answer to a follower |
//! | last_stable_offset | the high watermark, unless an open or unreplicated transaction holds it back |
//! | high_watermark | the replica layer, once the replicas have the records |
//! | log_end_offset | appends |
//! | recovery_point | `flush` |
//!
//! A log is *tiered*, and has a `TierPolicy`, while its topic keeps old segments in remote storage. An
//! *outline* is a snapshot of its offsets, segments and epochs, from which `replica/tiering/` decides without
//! a lock. A *moment* is not a time, but a number that `replica/tiering/` counts up.
//!
//! The first segment of a tiered log may begin above the log start offset; see `tiered`.
//!
//! A thread that needs several of the log's locks takes them in this order:
//!
//! | lock | held by | guarantees |
//! | --- | --- | --- |
//! | 1 `flushing` | flush, index rebuild, rename of the folder, close | one sync serves all who wait |
//! | 2 `removal` | retention, cleaner's swap, index rebuild, truncation, close | no segment leaves the list |
//! | 3 `preparing` | preparation of appends, index rebuild, close | one at a time waits for the disk |
//! | 4 `reading` | reads (shared), truncation (exclusive) | no read sees half of a truncation |
//! | 5 `writer` | every change of offsets, segments, producers or epochs | one change at a time |
//! | 6 `marking` | a roll and its preparation, cleaner's swap | the gap mark stays as it was read |
//!
//! `inventory` and the log directory's checkpoint locks come after these. `epochs` and the `Published` values
//! are locked only for a moment, never during I/O. Reads therefore wait for truncations only, and may see a
//! log that is one append old. No lock is held while a batch is inflated, and `reading` and `writer` are
//! never held for the files of more than `SEGMENTS_A_STEP` segments, except when a truncation renames them
//! for deletion.
//! A leader's `writer` lock is free during the syncs of flushes and of prepared rolls (`preparation`).
//!
//! The log knows only whether it follows, not whom. It never waits for replicas, and knows no error codes.

mod aborted;
pub(super) mod append;
mod checking;
mod close;
pub(super) mod copy;
mod duplicates;
pub(super) mod durable;
pub(super) mod epochs;
mod flush;
mod gaps;
mod inventory;
pub(super) mod marked;
pub(super) mod preparation;
mod published;
mod read;
mod replace;
pub(super) mod retention;
mod roll;
pub(super) mod scrub;
pub(super) mod search;
mod set_aside;
pub(super) mod settings;
pub(super) mod tier_state;
pub(super) mod tiered;
mod truncate;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use kavka_io::clock::AtomicMonotonicMs;
use parking_lot::{Mutex, MutexGuard, RecursiveRwLock, RwLock};
use uuid::Uuid;

use self::durable::Durability;
use self::epochs::EpochFile;
use self::published::Published;
use self::settings::PartitionSettings;
use self::tier_state::TierState;
use super::checkpoint::{PARTITION_METADATA, TEXT_BEFORE_TOPIC_ID, format_partition_metadata};
use super::dirs::LogDir;
use super::dirs::partition_files::PartitionFiles;
use super::error::unless_disk_full;
use super::leader_epoch_cache::LeaderEpochCache;
use super::producer_state::{BatchStart, ProducerState, ProducerStateEntry};
use super::segment::{LogSegment, Segments, floor_segment};
use super::{LogError, LogOffsetMetadata, ProducerStateSummary};
use kavka_concepts::TopicPartition;
use kavka_config::LogConfig;
use kavka_telemetry::complaints::Cause;

/// Retention, the cleaner and a truncation remove this many segments before they let other work in.
pub(super) const SEGMENTS_A_STEP: usize = 64;

/// Learns of every change of a log's four offsets, also by retention. It is called under the `writer` lock,
/// so it must not block or call back into the log.
pub trait OffsetListener: std::fmt::Debug + Send + Sync {
    fn on_offsets_changed(&self);
}

/// The state that the `writer` lock guards.
#[derive(Debug)]
struct WriterState {
    producer_state: ProducerState,
    epoch_file: EpochFile,
    /// `partition.metadata` was written without a sync. The next flush syncs it.
    is_topic_id_unsynced: bool,
    /// The directory's checkpoints have higher offsets than the log. They are rewritten before any append.
    are_checkpoints_stale: bool,
    /// A full disk refused the producer snapshot of a roll. Retention takes it later.
    lacks_snapshot: bool,
    /// When an append last checked that the active segment's file is still in place.
    file_checked_ms: i64,
    /// A truncation has released this lock while it renames files. It still holds `removal`.
    is_truncating: bool,
    offset_listener: Option<Arc<dyn OffsetListener>>,
}

#[derive(Debug)]
pub struct UnifiedLog {
    topic_partition: TopicPartition,
    files: PartitionFiles,
    settings: Arc<PartitionSettings>,
    topic_id: Published<Option<Uuid>>,
    /// Never empty.
    segments: ArcSwap<Segments>,
    log_end: Published<LogOffsetMetadata>,
    high_watermark: Published<LogOffsetMetadata>,
    /// The first offset of the oldest transaction that is open, or whose end is not replicated yet.
    first_unstable: Published<Option<LogOffsetMetadata>>,
    log_start_offset: AtomicI64,
    /// What the log has been told about its part in remote storage.
    tiers: TierState,
    recovery_point: AtomicI64,
    durability: Durability,
    last_flush_ms: AtomicMonotonicMs,
    /// See `set_cleaning_end`.
    cleaning_end: AtomicI64,
    epochs: RwLock<LeaderEpochCache>,
    /// Counts truncations, so that work that runs without a lock can tell whether its result still holds.
    truncations: Arc<AtomicU64>,
    is_closed: AtomicBool,
    is_follower: AtomicBool,
    /// While this is false, no segment needs to be asked for damaged ranges.
    has_seen_damage: AtomicBool,
    /// It stands while a timestamp in the future holds up retention.
    future_timestamp: Cause,
    /// When retention has last met an expired segment from the early 1970s, or 0 if it never has.
    misdated_ms: AtomicI64,
    /// The checksum of the inventory's text, while the folder has one. It is held while that file changes.
    inventory: Mutex<Option<u32>>,
    // The six locks of the table above.
    flushing: Mutex<()>,
    removal: Mutex<()>,
    preparing: Mutex<()>,
    /// A reader that meets damage takes this again. Only followers truncate, and few clients read those, so
    /// the readers do not starve a truncation.
    reading: RecursiveRwLock<()>,
    writer: Mutex<WriterState>,
    /// It holds the count of truncations and the log end for which `prepare_roll` has sealed the segment.
    marking: Mutex<Option<(u64, i64)>>,
    weak: Weak<UnifiedLog>,
}

/// The result of loading a partition's folder.
pub(crate) struct RecoveredLog {
    pub topic_partition: TopicPartition,
    pub files: PartitionFiles,
    pub config: LogConfig,
    pub topic_id: Option<Uuid>,
    /// The checksum of the inventory's text.
    pub inventory: Option<u32>,
    pub segments: Segments,
    pub epochs: LeaderEpochCache,
    pub epoch_file: EpochFile,
    pub producer_state: ProducerState,
    /// From the log start offset to the log end offset.
    pub offsets: Range<i64>,
    pub recovery_point: i64,
    pub are_checkpoints_stale: bool,
    pub had_clean_shutdown: bool,
}

impl UnifiedLog {
    pub(super) fn from_recovered(loaded: RecoveredLog) -> Result<Arc<Self>, LogError> {
        let active = Arc::clone(&loaded.segments[loaded.segments.len() - 1]);
        let is_damaged = |segment: &Arc<LogSegment>| !segment.damaged_ranges().is_empty();
        let (now_ms, monotonic_ms) = (loaded.files.now_ms(), loaded.files.monotonic_ms());
        let log = Arc::new_cyclic(|weak| UnifiedLog {
            settings: PartitionSettings::of(&loaded.files.context, &loaded.topic_partition, loaded.config),
            tiers: TierState::new(&loaded.topic_partition, loaded.files.has_tier_mark()),
            topic_partition: loaded.topic_partition,
            files: loaded.files,
            topic_id: Published::new(loaded.topic_id),
            has_seen_damage: AtomicBool::new(loaded.segments.iter().any(is_damaged)),
            segments: ArcSwap::from_pointee(loaded.segments),
            log_end: Published::new(active.offset_at(loaded.offsets.end, active.size())),
            high_watermark: Published::new(LogOffsetMetadata::offset_only(loaded.offsets.start)),
            first_unstable: Published::new(None),
            log_start_offset: AtomicI64::new(loaded.offsets.start),
            recovery_point: AtomicI64::new(loaded.recovery_point),
            durability: Durability::new(loaded.recovery_point),
            last_flush_ms: AtomicMonotonicMs::new(monotonic_ms),
            cleaning_end: AtomicI64::new(0),
            epochs: RwLock::new(loaded.epochs),
            truncations: Arc::default(),
            is_closed: AtomicBool::new(false),
            is_follower: AtomicBool::new(false),
            future_timestamp: Cause::new(),
            misdated_ms: AtomicI64::new(0),
            inventory: Mutex::new(loaded.inventory),
            flushing: Mutex::new(()),
            removal: Mutex::new(()),
            preparing: Mutex::new(()),
            reading: RecursiveRwLock::new(()),
            writer: Mutex::new(WriterState {
                producer_state: loaded.producer_state,
                epoch_file: loaded.epoch_file,
                // A process that has crashed may have written `partition.metadata` and never synced it.
                is_topic_id_unsynced: !loaded.had_clean_shutdown,
                are_checkpoints_stale: loaded.are_checkpoints_stale,
                lacks_snapshot: false,
                file_checked_ms: now_ms,
                is_truncating: false,
                offset_listener: None,
            }),
            marking: Mutex::new(None),
            weak: Weak::clone(weak),
        });
        // A full disk must not keep the node from serving what it has.
        if loaded.epoch_file.is_stale {
            unless_disk_full(log.write_epochs_durably(&mut log.writer.lock()))?;
        }
        unless_disk_full(log.roll_if_damaged())?;
        Ok(log)
    }

    pub fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    pub fn topic_id(&self) -> Option<Uuid> {
        self.topic_id.load()
    }

    /// Writes `partition.metadata`. Fails if the log already has another topic id.
    pub fn assign_topic_id(&self, topic_id: Uuid) -> Result<(), LogError> {
        let mut writer = self.lock_open()?;
        match self.topic_id() {
            Some(current) if current == topic_id => Ok(()),
            Some(current) => Err(LogError::InconsistentTopicId {
                topic_partition: self.topic_partition.clone(),
                topic_id,
                current,
            }),
            None => {
                let (path, text) = (
                    self.files.path(PARTITION_METADATA),
                    format_partition_metadata(topic_id),
                );
                self.files.replace(&path, text.as_bytes())?;
                writer.is_topic_id_unsynced = true;
                self.topic_id.store(Some(topic_id));
                Ok(())
            }
        }
    }

    /// Tells whether a log that has lost its topic id may belong to `topic_id`. Two sources can speak against
    /// that: the directory's list of topic ids, and what a crash left of `partition.metadata`. A source that
    /// is missing or holds foreign bytes does not, but one that cannot be opened does.
    pub fn could_have_topic_id(&self, topic_id: Uuid) -> bool {
        let listed = self.log_dir().noted_topic_id(&self.topic_partition.topic);
        let remains = self.log_dir().read_text(&self.files.path(PARTITION_METADATA));
        let (Ok(listed), Ok(remains)) = (listed, remains) else {
            return false;
        };
        if listed.is_some_and(|id| id != topic_id) {
            return false;
        }
        // A power loss can cut the file short or end it with zeros, so a beginning of the right text counts.
        let remains = remains.unwrap_or_default();
        !remains.starts_with(TEXT_BEFORE_TOPIC_ID)
            || format_partition_metadata(topic_id).starts_with(remains.trim_end_matches('\0'))
    }

    pub(super) fn files(&self) -> &PartitionFiles {
        &self.files
    }

    pub fn log_dir(&self) -> &Arc<LogDir> {
        &self.files.log_dir
    }

    /// The log directory that holds this partition's folder.
    pub fn parent_dir(&self) -> Arc<Path> {
        Arc::clone(self.files.log_dir.path())
    }

    /// Like `parent_dir`, but cheaper: it does not clone an `Arc` that all logs of the directory share.
    pub fn parent_path(&self) -> &Path {
        self.files.log_dir.path()
    }

    /// True while the log directory refuses appends for lack of space.
    pub fn is_directory_full(&self) -> bool {
        self.files.log_dir.is_full()
    }

    /// The partition's folder.
    pub fn dir(&self) -> PathBuf {
        self.files.dir.path().to_path_buf()
    }

    /// A follower's log leaves it to the leader to judge the age of records.
    pub fn set_follower(&self, is_follower: bool) {
        self.is_follower.store(is_follower, Ordering::Release);
    }

    pub fn set_offset_listener(&self, listener: Arc<dyn OffsetListener>) {
        self.writer.lock().offset_listener = Some(listener);
    }

    fn is_follower(&self) -> bool {
        self.is_follower.load(Ordering::Acquire)
    }

    /// Returns `None` unless a write is running that appends have to wait for. The three offsets serve only
    /// as a sign of progress: a caller that keeps seeing the same ones has found a stalled disk. This never
    /// waits itself.
    pub fn write_in_progress(&self) -> Option<[i64; 3]> {
        if let Some(progress) = self
            .progress_to_required_end()
            .filter(|_| !self.writer.is_locked())
        {
            return Some([progress; 3]);
        }
        let is_syncing_append = self.flushing.is_locked() && self.syncs_appends();
        (self.writer.is_locked() || self.preparing.is_locked() || is_syncing_append).then(|| {
            [
                self.log_start_offset(),
                self.recovery_point(),
                self.log_end_offset(),
            ]
        })
    }

    /// Takes the `writer` lock, unless the log is closed or its directory is offline.
    fn lock_open(&self) -> Result<MutexGuard<'_, WriterState>, LogError> {
        let writer = self.writer.lock();
        self.log_dir().check_online()?;
        if self.is_closed() {
            return Err(self.closed());
        }
        Ok(writer)
    }

    /// Like `lock_open`, for an append or a roll. These must not overlap with a truncation.
    fn lock_to_grow(&self) -> Result<MutexGuard<'_, WriterState>, LogError> {
        loop {
            let writer = self.lock_open()?;
            if !writer.is_truncating {
                return Ok(writer);
            }
            drop(writer);
            // The truncation holds `removal`, so this waits for its end.
            drop(self.removal.lock());
        }
    }

    pub fn log_start_offset(&self) -> i64 {
        self.log_start_offset.load(Ordering::Acquire)
    }

    pub fn log_end_offset(&self) -> i64 {
        self.log_end.load().message_offset
    }

    pub fn log_end_offset_metadata(&self) -> LogOffsetMetadata {
        self.log_end.load()
    }

    pub fn high_watermark(&self) -> i64 {
        self.high_watermark.load().message_offset
    }

    pub fn high_watermark_metadata(&self) -> LogOffsetMetadata {
        self.high_watermark.load()
    }

    /// The first unstable offset or the high watermark, whichever is lower.
    pub fn last_stable_offset(&self) -> i64 {
        self.last_stable_offset_metadata().message_offset
    }

    pub fn last_stable_offset_metadata(&self) -> LogOffsetMetadata {
        let high_watermark = self.high_watermark_metadata();
        match self.first_unstable.load() {
            Some(first) if first.message_offset < high_watermark.message_offset => first,
            _ => high_watermark,
        }
    }

    pub fn last_stable_offset_lag(&self) -> i64 {
        self.high_watermark() - self.last_stable_offset()
    }

    pub fn recovery_point(&self) -> i64 {
        self.recovery_point.load(Ordering::Acquire)
    }

    /// Raises or lowers the high watermark, keeping it within the log. Returns the new value.
    pub fn update_high_watermark(&self, high_watermark: i64) -> i64 {
        let mut writer = self.writer.lock();
        self.set_high_watermark(&mut writer, LogOffsetMetadata::offset_only(high_watermark))
    }

    fn set_high_watermark(&self, writer: &mut WriterState, wanted: LogOffsetMetadata) -> i64 {
        let log_end = self.log_end.load();
        let log_start_offset = self.log_start_offset();
        let new = if wanted.message_offset < log_start_offset {
            LogOffsetMetadata::offset_only(log_start_offset)
        } else if wanted.message_offset >= log_end.message_offset {
            log_end
        } else {
            wanted
        };
        self.high_watermark.store(new);
        writer
            .producer_state
            .on_high_watermark_updated(new.message_offset);
        self.publish_first_unstable(writer);
        new.message_offset
    }

    /// Raises the high watermark, at most to the log end. Returns the old value if it moved.
    pub fn maybe_increment_high_watermark(&self, high_watermark: LogOffsetMetadata) -> Option<i64> {
        let mut writer = self.writer.lock();
        let old = self.high_watermark.load();
        let is_higher = old.message_offset < high_watermark.message_offset;
        // After a roll, the same offset in the new segment also counts as a move.
        let is_same_in_newer_segment = old.message_offset == high_watermark.message_offset
            && !high_watermark.is_offset_only()
            && old.on_older_segment(&high_watermark);
        if !(is_higher || is_same_in_newer_segment) {
            return None;
        }
        self.set_high_watermark(&mut writer, high_watermark);
        Some(old.message_offset)
    }

    /// Shows readers the offset that holds back the last stable offset. Every change of an offset ends with
    /// this call, so it also checks the order of the offsets and tells the listener.
    fn publish_first_unstable(&self, writer: &WriterState) {
        let log_start_offset = self.log_start_offset();
        let first = writer.producer_state.first_unstable_offset().map(|first| {
            if first.message_offset < log_start_offset {
                LogOffsetMetadata::offset_only(log_start_offset)
            } else {
                first
            }
        });
        self.first_unstable.store(first);
        self.assert_offsets_in_order();
        if let Some(listener) = &writer.offset_listener {
            listener.on_offsets_changed();
        }
    }

    fn publish_log_end(&self, log_end_offset: i64, active: &LogSegment) {
        self.log_end
            .store(active.offset_at(log_end_offset, active.size()));
    }

    /// The caller holds the `writer` lock, so the four are read as one state.
    fn assert_offsets_in_order(&self) {
        let offsets = [
            self.log_start_offset(),
            self.last_stable_offset(),
            self.high_watermark(),
            self.log_end_offset(),
        ];
        assert!(
            offsets.is_sorted(),
            "the offsets of {} are out of order: {offsets:?}",
            self.topic_partition
        );
        #[cfg(any(test, feature = "testing"))]
        assert!(
            self.recovery_point() <= self.log_end_offset(),
            "more of {} is flushed than written",
            self.topic_partition
        );
    }

    pub(super) fn segments(&self) -> Arc<Segments> {
        self.segments.load_full()
    }

    pub fn active_segment(&self) -> Arc<LogSegment> {
        let segments = self.segments.load();
        Arc::clone(&segments[segments.len() - 1])
    }

    /// The offset at which a segment ends, or `None` if it is no longer part of the log.
    pub(super) fn end_offset_of(&self, segment: &LogSegment) -> Option<i64> {
        let segments = self.segments.load();
        let index = floor_segment(&segments, segment.base_offset())?;
        // The cleaner or a truncation may have put another segment in its place.
        if !std::ptr::eq(&*segments[index], segment) {
            return None;
        }
        match segments.get(index + 1) {
            Some(next) => Some(next.base_offset()),
            None => Some(self.log_end_offset()),
        }
    }

    pub fn size_in_bytes(&self) -> u64 {
        self.segments.load().iter().map(|segment| segment.size()).sum()
    }

    pub fn number_of_segments(&self) -> usize {
        self.segments.load().len()
    }

    pub fn segment_base_offsets(&self) -> Vec<i64> {
        self.segments
            .load()
            .iter()
            .map(|segment| segment.base_offset())
            .collect()
    }

    pub fn active_producers(&self) -> Vec<ProducerStateSummary> {
        self.writer.lock().producer_state.summaries()
    }

    pub fn knows_producer(&self, producer_id: i64) -> bool {
        self.writer.lock().producer_state.entry(producer_id).is_some()
    }

    /// The first batch of each producer that is not below the high watermark.
    pub fn first_uncommitted_batches(&self) -> Vec<BatchStart> {
        let high_watermark = self.high_watermark();
        // Most logs have none, and they should not wait for the writer lock.
        if high_watermark >= self.log_end_offset() {
            return Vec::new();
        }
        let writer = self.writer.lock();
        let producers = writer.producer_state.entries();
        producers
            .filter_map(|entry| entry.first_batch_from(high_watermark))
            .collect()
    }

    pub(crate) fn remove_expired_producers(&self, now_ms: i64) {
        let expiration_ms = self
            .files
            .context
            .producer_id_expiration_ms
            .load(Ordering::Relaxed);
        let mut writer = self.writer.lock();
        writer.producer_state.set_producer_id_expiration_ms(expiration_ms);
        // Each step examines a few producers after the id `after`, and returns the last id among them.
        let mut after = None;
        while let Some(last) = writer.producer_state.expire_some(after, now_ms) {
            after = Some(last);
            // Appends get their turn between two steps.
            MutexGuard::bump(&mut writer);
        }
    }

    /// The producer of the oldest open transaction, or `Some(None)` if none is open. The outer `None` means
    /// "unknown": a write has kept the log busy for longer than `patience`.
    pub fn oldest_open_transaction(&self, patience: Duration) -> Option<Option<ProducerStateEntry>> {
        // Most logs have none, and they should not wait for the writer lock.
        if self.first_unstable.load().is_none() {
            return Some(None);
        }
        let writer = self.writer.try_lock_for(patience)?;
        Some(writer.producer_state.oldest_open_transaction().cloned())
    }

    /// Panics unless offsets, segments and epochs are in the order that this file's header describes.
    #[cfg(any(test, feature = "testing"))]
    pub fn check_invariants(&self) {
        let writer = self.writer.lock();
        let (bases, epochs, active) = (
            self.segment_base_offsets(),
            self.leader_epochs(),
            self.active_segment(),
        );
        let (start, end) = (self.log_start_offset(), self.log_end_offset());
        let local_start = if self.files.context.has_tiers() {
            self.local_log_start_offset()
        } else {
            start
        };
        let offsets = [bases[0], local_start, self.high_watermark(), end];
        assert!(offsets.is_sorted(), "{}: {offsets:?}", self.topic_partition);
        assert!(self.last_stable_offset() <= self.high_watermark());
        assert!(self.recovery_point() <= end && active.base_offset() <= end);
        assert!(bases.is_sorted_by(|a, b| a < b), "{bases:?}");
        let do_epochs_rise = epochs.is_sorted_by(|(epoch, offset), (next_epoch, next_offset)| {
            epoch < next_epoch && offset < next_offset
        });
        assert!(do_epochs_rise, "{epochs:?}");
        assert_eq!(self.log_end.load(), active.offset_at(end, active.size()));
        assert_eq!(writer.producer_state.map_end_offset(), end);
    }

    #[cfg(test)]
    pub(crate) fn producer_snapshot_offsets(&self) -> std::collections::BTreeSet<i64> {
        self.writer.lock().producer_state.snapshots().clone()
    }
}
