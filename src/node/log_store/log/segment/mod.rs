//! One segment: a `.log` file and its indexes (Kafka's LogSegment).
//!
//! This file creates, appends to, truncates and removes a segment. `indexes` maintains its indexes, `read`
//! and `times` find batches by offset and by time, and `damage` checks them unless they are `trusted`.
//! `fillers` hides the empty batches of a mirror from consumers that cannot pass them.
//!
//! Invariants:
//! - `size` grows only after the bytes are written, and readers look at nothing beyond it.
//! - Every offset lies between the base offset and `i32::MAX` above it.
//! - One thread at a time changes a segment. The log's locks ensure that.

pub(super) mod batch_scanner;
pub(super) mod damage;
pub(super) mod fillers;
mod index_file;
mod indexes;
mod offset_index;
mod read;
mod relative_index;
mod time_index;
pub(super) mod times;
pub(super) mod transaction_index;
pub(super) mod trusted;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use kavka_io::clock::{Clock, MonotonicMs};
use parking_lot::Mutex;

use self::batch_scanner::{PlacedBatch, ScanError};
use self::damage::DamagedRange;
use self::fillers::Fillers;
use self::indexes::IndexState;
use self::offset_index::OffsetIndex;
use self::read::LastAppend;
use self::time_index::{TimeIndex, TimestampOffset};
use self::transaction_index::TransactionIndex;
use self::trusted::TrustedStretches;
use super::dirs::open_file_cache::FileHandle;
use super::dirs::partition_files::{DELETED_SUFFIX, FileKind, PartitionFiles};
use super::{LogAppendInfo, LogOffsetMetadata};
use kavka_config::LogConfig;
use kavka_io::disk::DiskFile;
use kavka_record::BatchHeader;

/// Once a file has 1 MiB, space is preallocated behind its end, in steps of a quarter of its size and at most
/// 16 MiB.
const PREALLOCATE_FROM: u64 = 1024 * 1024;
const PREALLOCATE_MAX: u64 = 16 * 1024 * 1024;

/// A log's segments in the order of their base offsets. The last one is the active segment.
pub(crate) type Segments = Vec<Arc<LogSegment>>;

/// The index of the segment that holds `offset`: the last one whose base offset is at or below it.
pub(crate) fn floor_segment(segments: &[Arc<LogSegment>], offset: i64) -> Option<usize> {
    segments
        .partition_point(|segment| segment.base_offset() <= offset)
        .checked_sub(1)
}

/// What the `.log` file holds beyond the segment's size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum FileTail {
    #[default]
    Nothing,
    /// Disk space may be preallocated up to this position.
    Preallocated(u64),
    /// An unknown amount may be preallocated, by a killed process or by a call that failed.
    Unknown,
    /// A failed write left bytes, which must be cut off before the next append and before a roll.
    Torn,
}

/// The changing state of a segment. Its lock is never held during I/O.
#[derive(Debug, Default)]
struct SegmentState {
    tail: FileTail,
    indexes: IndexState,
    bytes_since_index_entry: usize,
    created_ms: MonotonicMs,
    /// Both timestamps are `None` until they are first needed.
    first_batch_timestamp: Option<i64>,
    max_timestamp: Option<TimestampOffset>,
    /// The size at which `ends_misdated` has last read the segment, and the timestamp that it found.
    last_batch_timestamp: Option<(u64, i64)>,
    /// A time of the file that lay in the future, and when that was noticed.
    dated_ahead: Option<(i64, MonotonicMs)>,
    /// The segment's size when `check_idle` was last called.
    size_at_idle_check: Option<u64>,
    /// The stretches in which batches were found to be corrupt or missing.
    damage: Vec<DamagedRange>,
    trusted: TrustedStretches,
}

#[derive(Debug)]
pub struct LogSegment {
    base_offset: i64,
    log: Arc<FileHandle>,
    pub offset_index: OffsetIndex,
    pub(crate) time_index: TimeIndex,
    pub(crate) txn_index: TransactionIndex,
    size: AtomicU64,
    /// Where the last append began, since that is what most fetches ask for. See `read`.
    last_append: LastAppend,
    pub(crate) fillers: Fillers,
    index_interval_bytes: usize,
    roll_jitter_ms: i64,
    state: Mutex<SegmentState>,
    /// Held while the segment is searched for damage that a reader has met.
    pub(crate) examining: Mutex<()>,
    /// When the scrub, the background search for damage, last read the segment, and how many bytes it had.
    pub(crate) scrubbed: Mutex<Option<(MonotonicMs, u64)>>,
}

impl LogSegment {
    fn new(files: &PartitionFiles, base_offset: i64, config: &LogConfig, has_txn_index: bool) -> Self {
        let handle = |kind| FileHandle::new(&files.context.cache, &files.dir, base_offset, kind);
        let max_index_size = config.segment_index_bytes.max(0) as usize;
        Self {
            base_offset,
            log: handle(FileKind::Log),
            offset_index: OffsetIndex::open(handle(FileKind::OffsetIndex), base_offset, max_index_size),
            time_index: TimeIndex::open(handle(FileKind::TimeIndex), base_offset, max_index_size),
            txn_index: TransactionIndex::new(handle(FileKind::TransactionIndex), base_offset, has_txn_index),
            size: AtomicU64::new(0),
            last_append: LastAppend::default(),
            fillers: Fillers::default(),
            index_interval_bytes: config.index_interval_bytes.max(0) as usize,
            roll_jitter_ms: config.random_segment_jitter(files.context.random()),
            state: Mutex::new(SegmentState {
                created_ms: files.monotonic_ms(),
                ..SegmentState::default()
            }),
            examining: Mutex::default(),
            scrubbed: Mutex::default(),
        }
    }

    /// Creates an empty segment whose file names end in `suffix`, replacing files of the same names.
    pub fn create(
        files: &PartitionFiles,
        base_offset: i64,
        config: &LogConfig,
        suffix: &'static str,
    ) -> io::Result<Arc<Self>> {
        let has_txn_index = false;
        let segment = Self::new(files, base_offset, config, has_txn_index);
        segment.handles().for_each(|handle| handle.set_suffix(suffix));
        segment.mark_indexes_unsynced();
        let create_files = || {
            // The transaction index is not created here, so an old file of its name has to go.
            if !suffix.is_empty() {
                segment.txn_index.handle().remove()?;
            }
            segment.offset_index.file().create()?;
            segment.time_index.file().create()?;
            segment.log.create()
        };
        if let Err(error) = create_files() {
            // If the removal fails too, the next start deals with the empty files.
            let _ = segment.remove_files();
            return Err(error);
        }
        Ok(Arc::new(segment))
    }

    /// Takes over an existing segment. Its files are opened when they are first needed. If its file lacks
    /// some or all of `size_min` bytes, it has that size all the same, and true is returned with it.
    pub fn open(
        files: &PartitionFiles,
        base_offset: i64,
        config: &LogConfig,
        has_txn_index: bool,
        size_min: u64,
    ) -> io::Result<(Arc<Self>, bool)> {
        let mut segment = Self::new(files, base_offset, config, has_txn_index);
        let length = match segment.log.file_len() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && size_min > 0 => 0,
            length => length?,
        };
        segment.size.store(length.max(size_min), Ordering::Release);
        segment.fillers = Fillers::of_existing_file(segment.size());
        Ok((Arc::new(segment), length < size_min))
    }

    pub fn base_offset(&self) -> i64 {
        self.base_offset
    }

    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(crate) fn log_handle(&self) -> &Arc<FileHandle> {
        &self.log
    }

    pub fn file(&self) -> io::Result<Arc<dyn DiskFile>> {
        self.log.get()
    }

    pub fn path(&self) -> PathBuf {
        self.log.path()
    }

    /// True if the indexes can store `offset`. They hold its distance from the base offset in an i32.
    pub(crate) fn fits(&self, offset: i64) -> bool {
        fits_in_segment(self.base_offset, offset)
    }

    /// Describes `offset` as lying at `position` in this segment.
    pub fn offset_at(&self, offset: i64, position: u64) -> LogOffsetMetadata {
        LogOffsetMetadata {
            message_offset: offset,
            segment_base_offset: self.base_offset,
            relative_position_in_segment: position as i64,
        }
    }

    /// Writes `parts`, the bytes of the batches with these headers, in one call, and indexes the batches.
    /// If the disk is full, the segment stays as it was.
    pub fn append(&self, batches: &[(BatchHeader, Bytes)], parts: &[&[u8]]) -> io::Result<()> {
        self.cut_torn_tail()?;
        // Aborted transactions that a full disk has kept out of the index are written first.
        self.txn_index.write_pending()?;
        let mut max_timestamp = self.max_timestamp()?;
        let mut position = self.size();
        if let Err(error) = self.log.write(parts, position) {
            self.state.lock().tail = FileTail::Torn;
            // If this fails too, the next append tries again.
            let _ = self.cut_torn_tail();
            return Err(error);
        }
        if let Some((first, _)) = batches.first() {
            self.last_append
                .set(first.base_offset - self.base_offset, position);
            if position == 0 {
                // The next append needs this, and may come when the batch has long left the page cache.
                self.state.lock().first_batch_timestamp = Some(first.max_timestamp);
            }
        }
        for (header, _) in batches {
            let batch = PlacedBatch {
                header: *header,
                position,
            };
            position = batch.end();
            self.fillers.note(&batch);
            // The size comes first, so that no reader finds an index entry that points beyond it.
            self.size.store(position, Ordering::Release);
            self.index_batch(&batch, &mut max_timestamp)?;
        }
        self.set_max_timestamp(max_timestamp);
        Ok(())
    }

    fn cut_torn_tail(&self) -> io::Result<()> {
        if self.state.lock().tail == FileTail::Torn {
            self.set_size(self.size())?;
        }
        Ok(())
    }

    /// Cuts the `.log` file to `size`, which also releases its preallocated space.
    pub fn set_size(&self, size: u64) -> io::Result<()> {
        self.last_append.forget();
        self.size.store(size, Ordering::Release);
        self.file()?.set_len(size)?;
        self.state.lock().tail = FileTail::Nothing;
        Ok(())
    }

    /// Preallocates disk space before an append of `length` bytes. Allocating page by page would be a quarter
    /// of the cost of a write.
    pub(crate) fn preallocate(&self, length: u64, has_plenty_of_space: impl FnOnce() -> bool) {
        let size = self.size();
        let from = match self.state.lock().tail {
            FileTail::Nothing if size >= PREALLOCATE_FROM => size,
            FileTail::Preallocated(until) if size + length > until => until.max(size),
            _ => return,
        };
        let step = (size / 4).min(PREALLOCATE_MAX).max(length);
        // A disk that is short of space is left alone. The bytes are noted as preallocated all the same, so
        // that `has_plenty_of_space` is called again only after `step` bytes.
        let mut tail = FileTail::Preallocated(from + step);
        if has_plenty_of_space() {
            let reserved = self.file().and_then(|file| file.reserve(from, step));
            if reserved.is_err() {
                tail = FileTail::Unknown;
            }
        }
        self.state.lock().tail = tail;
    }

    pub(crate) fn has_preallocated_space(&self) -> bool {
        let tail = self.state.lock().tail;
        matches!(tail, FileTail::Preallocated(_) | FileTail::Unknown)
    }

    pub(crate) fn release_preallocated_space(&self) -> io::Result<()> {
        let tail = self.state.lock().tail;
        match tail {
            FileTail::Nothing | FileTail::Torn => Ok(()),
            FileTail::Preallocated(_) => self.set_size(self.size()),
            // A file that was only recovered keeps its modification time, which retention may rely on.
            FileTail::Unknown => {
                let modified_ms = self.modified_ms()?;
                self.set_size(self.size())?;
                self.set_modified_ms(modified_ms)
            }
        }
    }

    /// True if nothing was appended since the previous call.
    pub(crate) fn check_idle(&self) -> bool {
        let size = self.size();
        self.state.lock().size_at_idle_check.replace(size) == Some(size)
    }

    /// True if this append must go to a new segment.
    pub(crate) fn should_roll(
        &self,
        config: &LogConfig,
        append: &LogAppendInfo,
        clock: &dyn Clock,
    ) -> io::Result<bool> {
        let max_size = config.segment_size().max(0) as u64;
        if self.size() + append.valid_bytes as u64 > max_size || !self.fits(append.last_offset) {
            return Ok(true);
        }
        if self.size() > 0 {
            let is_dated = !times::is_misdated(append.max_timestamp, config.segment_ms);
            let age_ms = match self.first_batch_timestamp()? {
                Some(first) if first >= 0 && is_dated => append.max_timestamp.saturating_sub(first),
                _ => clock.monotonic_ms() - self.state.lock().created_ms,
            };
            // The cleaner takes only closed segments.
            let is_overdue = age_ms > config.max_compaction_lag_ms && config.is_compacted();
            if is_overdue || age_ms > config.segment_ms - self.roll_jitter_ms {
                return Ok(true);
            }
        }
        // This is `None` while the indexes are unusable, which is no reason to roll.
        let is_full = self.with_indexes(|| Ok(self.offset_index.is_full()? || self.time_index.is_full()?))?;
        Ok(is_full == Some(true))
    }

    /// When this process created or opened the segment.
    pub(crate) fn created_ms(&self) -> MonotonicMs {
        self.state.lock().created_ms
    }

    /// Completes the files of a segment that gets no more appends for now.
    pub fn seal(&self) -> io::Result<()> {
        self.seal_indexes()?;
        self.seal_records()
    }

    pub(crate) fn seal_records(&self) -> io::Result<()> {
        self.cut_torn_tail()?;
        self.release_preallocated_space()
    }

    /// Seals the active segment at a shutdown. Every append sets `max_timestamp`. While that is `None`, this
    /// process has not appended to the segment, so the segment is sealed already.
    pub(crate) fn seal_if_used(&self) -> io::Result<()> {
        if self.state.lock().max_timestamp.is_some() {
            self.seal()?;
        }
        Ok(())
    }

    /// Returns the first offset and the position from which a truncation to `offset` removes everything.
    /// It changes nothing, so damage that it meets cannot leave a truncation half done.
    pub(crate) fn find_cut(&self, offset: i64) -> Result<(i64, u64), ScanError> {
        // If `offset` lies in a damaged range, the cut moves down to the start of that range. Otherwise the
        // log would end within the range, and the range's lower part would no longer be known as lost. A gap
        // is a damaged range without bytes. `translate_offset` reports no gaps, so they are looked for here.
        let is_cut_gap = |range: &DamagedRange| range.bytes.is_empty() && range.offsets.contains(&offset);
        let gap = self.damaged_ranges().into_iter().find(is_cut_gap);
        let offset = gap.map_or(offset, |gap| gap.offsets.start);
        let (offset, position) = match self.translate_offset(offset) {
            Ok(batch) => (offset, batch.map_or(self.size(), |batch| batch.position)),
            Err(ScanError::Damaged(range)) => (range.offsets.start, range.bytes.start),
            Err(error) => return Err(error),
        };
        // A cut that keeps some batches needs the transaction index. It is read now, so that damage to it
        // shows before anything is changed.
        if position > 0 {
            self.txn_index.all()?;
        }
        Ok((offset, position))
    }

    /// Durably removes everything from the result of `find_cut` on.
    pub fn truncate(&self, (offset, position): (i64, u64), now_ms: MonotonicMs) -> io::Result<()> {
        if position == 0 && !self.damaged_ranges().is_empty() {
            // The damage may be that the file is missing or belongs to another user, so it is made anew.
            self.log.remove()?;
            self.log.create()?;
        }
        self.end_trust();
        self.mark_indexes_unsynced();
        match position {
            0 => self.txn_index.reset()?,
            _ => self.txn_index.truncate_to(offset)?,
        }
        self.with_indexes(|| {
            self.offset_index.truncate_to(offset)?;
            self.time_index.truncate_to(offset)
        })?;
        self.set_size(position)?;
        *self.scrubbed.lock() = None;
        self.forget_truncated(offset, position, now_ms);
        self.recompute_max_timestamp()?;
        self.flush_log()
    }

    /// Drops what `state` knows about the batches that were cut off at `offset` and `position`.
    fn forget_truncated(&self, offset: i64, position: u64, now_ms: MonotonicMs) {
        let mut state = self.state.lock();
        // Only damage below the cut stays. The second term drops an empty range at the cut itself.
        state
            .damage
            .retain(|range| range.offsets.end <= offset && range.offsets.start < offset);
        state.bytes_since_index_entry = 0;
        if position == 0 {
            state.created_ms = now_ms;
            state.first_batch_timestamp = None;
        }
    }

    /// Makes the records durable.
    pub(crate) fn flush_log(&self) -> io::Result<()> {
        self.log.sync()
    }

    /// Makes a recovery read the records from `offset` on from the device. After a failed write-back, Linux
    /// keeps the pages in its cache as if they had been written, and no later sync writes them.
    pub fn drop_cache_from(&self, offset: i64) -> io::Result<()> {
        let position = self.scan_towards(offset.saturating_sub(1))?.position();
        let file = self.file()?;
        file.drop_cache_from(position)?;
        // The pages that stay are still to be written, and a failure of that must reach the next sync.
        self.log.keep_until_synced(file);
        Ok(())
    }

    /// Fails if the `.log` file was removed or replaced. Writes to the open file would still succeed, but
    /// the records would vanish with the process.
    pub(crate) fn check_still_in_place(&self) -> io::Result<()> {
        match self.log.len_at_path() {
            Ok(length) if length >= self.size() => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Err(io::Error::other(
                "another program has removed or replaced the file",
            )),
        }
    }

    pub(crate) fn handles(&self) -> impl Iterator<Item = &Arc<FileHandle>> {
        let (offsets, times) = (self.offset_index.file(), self.time_index.file());
        [
            &self.log,
            offsets.handle(),
            times.handle(),
            self.txn_index.handle(),
        ]
        .into_iter()
    }

    pub(crate) fn change_suffix(&self, suffix: &'static str) -> io::Result<()> {
        self.handles().try_for_each(|handle| handle.change_suffix(suffix))
    }

    /// True if the `.log` file already has the suffix `.deleted`, which a truncation of many segments gives
    /// it while the log still lists the segment. Such a file may vanish without a fault of the disk: an older
    /// segment with the same base offset may be waiting for its deletion, which removes files of that name.
    pub(crate) fn is_named_as_deleted(&self) -> bool {
        self.path().to_string_lossy().ends_with(DELETED_SUFFIX)
    }

    pub(crate) fn remove_files(&self) -> io::Result<()> {
        self.handles().try_for_each(|handle| handle.remove())
    }

    pub(crate) fn modified_ms(&self) -> io::Result<i64> {
        self.log.get()?.modified_ms()
    }

    pub(crate) fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        self.log.get()?.set_modified_ms(modified_ms)
    }
}

pub(crate) fn fits_in_segment(base_offset: i64, offset: i64) -> bool {
    (0..=i64::from(i32::MAX)).contains(&offset.wrapping_sub(base_offset))
}
