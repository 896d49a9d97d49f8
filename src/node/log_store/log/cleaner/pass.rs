//! One cleaning of one log (Kafka's Cleaner). It reads the keys of the dirty part into the offset map, copies
//! the records that stay into new segments, and swaps those in.
//!
//! ```text
//!  log start                first dirty offset            first uncleanable offset         log end
//!      [ cleaned before ........ ][ dirty: read into the map ][ not yet: active, unstable, young ]
//!      [ group of segments ][ group ][ group ]        each is copied to one `.cleaned` segment
//! ```
//!
//! It holds no lock while it reads and copies. If the log is truncated, closed or loses a segment meanwhile,
//! the cleaning is aborted, at the latest at the swap. So it is if the settings no longer ask for it, or if
//! the disk is full. Only the new files are lost then.

use std::collections::{HashMap, HashSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::filter::{BatchFilter, FilterStats, LastRecord, Retained};
use super::offset_map::OffsetMap;
use super::throttle::Pace;
use super::transactions::CleanedTransactions;
use crate::dirs::partition_files::CLEANED_SUFFIX;
use crate::segment::batch_scanner::ScanError;
use crate::segment::transaction_index::collect_aborted;
use crate::segment::{LogSegment, Segments, floor_segment};
use crate::unified_log::SEGMENTS_A_STEP;
use crate::{LogError, UnifiedLog};
use kavka_config::LogConfig;
use kavka_io::disk::is_no_space;
use kavka_record::reader::RecordReader;
use kavka_record::{BatchHeader, RecordError};
use kavka_telemetry::debug;

/// Retained batches are collected up to these limits and then written in one call.
const WRITE_BYTES: usize = 1024 * 1024;
const WRITE_PARTS_MAX: usize = 512;

/// The part of a log that a cleaning covers, and the log's segments at the time of that decision.
#[derive(Debug, Clone)]
pub(crate) struct LogToClean {
    pub log: Arc<UnifiedLog>,
    /// The settings by which the cleaning was decided.
    pub config: Arc<LogConfig>,
    pub segments: Arc<Segments>,
    /// How often the log had been truncated. Another count later means that `segments` is outdated.
    pub truncations: u64,
    pub first_dirty_offset: i64,
    pub first_uncleanable_offset: i64,
    pub clean_bytes: u64,
    pub cleanable_bytes: u64,
    /// True if a dirty record is older than `max.compaction.lag.ms`.
    pub needs_compaction_now: bool,
}

impl LogToClean {
    pub fn is_outdated(&self) -> bool {
        self.log.is_closed() || self.log.truncations() != self.truncations || !self.is_wanted()
    }

    /// True if the present settings ask for this cleaning, and protect nothing that it would remove.
    pub fn is_wanted(&self) -> bool {
        let (then, now) = (&self.config, self.log.config());
        let is_overdue = self.needs_compaction_now && now.max_compaction_lag_ms <= then.max_compaction_lag_ms;
        (is_overdue || self.cleanable_ratio() > now.min_cleanable_dirty_ratio)
            && now.min_compaction_lag_ms <= then.min_compaction_lag_ms
            && now.delete_retention_ms <= then.delete_retention_ms
            && self.log.may_be_compacted()
    }

    pub fn cleanable_ratio(&self) -> f64 {
        self.cleanable_bytes as f64 / (self.clean_bytes + self.cleanable_bytes) as f64
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct PassSettings {
    /// How many keys the offset map may hold.
    pub keys_max: usize,
    pub load_factor: f64,
    pub read_bytes: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct PassStats {
    pub map_bytes_read: u64,
    pub bytes_read: u64,
    pub bytes_written: u64,
    pub filter: FilterStats,
}

/// Why a pass ended early.
#[derive(Debug)]
pub(crate) enum CleanError {
    /// The node is stopping, or the log has changed. Nothing is wrong.
    Aborted,
    NoSpace(io::Error),
    Failed(LogError),
}

/// What a cleaning finds out before it copies anything, and by which it decides what stays.
struct RetainRules {
    map: OffsetMap,
    legacy_delete_horizon_ms: i64,
    last_records: HashMap<i64, LastRecord>,
}

/// The bytes in the files of one segment, or of several together.
#[derive(Clone, Copy)]
struct SegmentSizes {
    log: u64,
    offset_index: usize,
    time_index: usize,
}

pub(crate) struct CleanerPass<'a> {
    target: &'a LogToClean,
    settings: PassSettings,
    expiry_ms: i64,
    /// The throttle. It gets a number of bytes, may sleep, and returns false if the cleaning must stop.
    pace: Pace<'a>,
    /// The bytes that were read or written since `pace` was last called.
    uncharged: std::cell::Cell<u64>,
    /// True if a transactional batch was among those that were read for the offset map.
    has_mapped_transaction: bool,
    pub stats: PassStats,
}

impl<'a> CleanerPass<'a> {
    pub fn new(target: &'a LogToClean, settings: PassSettings, expiry_ms: i64, pace: Pace<'a>) -> Self {
        Self {
            target,
            settings,
            expiry_ms,
            pace,
            uncharged: std::cell::Cell::new(0),
            has_mapped_transaction: false,
            stats: PassStats::default(),
        }
    }

    /// Returns the offset up to which the log is now clean.
    pub fn run(&mut self) -> Result<i64, CleanError> {
        let target = self.target;
        let map = self.build_offset_map()?;
        self.make_mapped_records_durable()?;
        let end_offset = map.latest_offset() + 1;
        let rules = RetainRules {
            map,
            legacy_delete_horizon_ms: self.legacy_delete_horizon_ms()?,
            last_records: self.find_last_records()?,
        };
        let mut transactions = CleanedTransactions::default();
        let count = target
            .segments
            .partition_point(|segment| segment.base_offset() < end_offset);
        let groups = self.group_segments(count)?;
        // A recovery replays the log from the producer snapshot before the checkpointed recovery point. A
        // snapshot between two groups may show a transaction as open whose marker the cleaner has removed.
        // So the replay must begin after the last group, and must find a whole snapshot there.
        if groups.len() > 1 {
            // A flush on a full disk succeeds without raising the recovery point.
            let groups_end = target
                .segments
                .get(count)
                .map_or(end_offset, |it| it.base_offset());
            if target.log.recovery_point() < groups_end && !target.is_outdated() {
                return Err(CleanError::NoSpace(io::ErrorKind::StorageFull.into()));
            }
            let prepared = target.log.prepare_cleaning(groups_end, || target.is_outdated());
            if !prepared.map_err(|error| self.log_failed(error))? {
                return Err(CleanError::Aborted);
            }
        }
        for group in groups {
            // Segments that have expired meanwhile are not merged with others, which would keep them on disk.
            let first_served = floor_segment(&target.segments, target.log.log_start_offset()).unwrap_or(0);
            let split = first_served.clamp(group.start, group.end);
            self.clean_group(group.start..split, &rules, &mut transactions)?;
            self.clean_group(split..group.end, &rules, &mut transactions)?;
        }
        Ok(end_offset)
    }

    /// Finds the last batch of each active producer. It must stay even without records, or a replica that
    /// reads the cleaned log would not know the producer's sequence.
    fn find_last_records(&self) -> Result<HashMap<i64, LastRecord>, CleanError> {
        let (target, end_offset) = (self.target, self.target.first_uncleanable_offset);
        // The producer state names most of these batches. The others are searched for, newest segment first.
        let (mut found, mut wanted) = (HashMap::new(), HashSet::new());
        for (producer_id, last) in target.log.last_records_of_producers(end_offset) {
            match last {
                Some(last) => drop(found.insert(producer_id, last)),
                None => drop(wanted.insert(producer_id)),
            }
        }
        let segments = target.segments.iter().rev();
        for segment in segments.filter(|segment| segment.base_offset() < end_offset) {
            if wanted.is_empty() {
                break;
            }
            self.for_each_batch(segment, 0, |header, _| {
                let is_cleanable = header.base_offset < end_offset;
                if is_cleanable && !header.is_control() && wanted.contains(&header.producer_id) {
                    let last = LastRecord {
                        last_data_offset: Some(header.last_offset()),
                        producer_epoch: header.producer_epoch,
                    };
                    found.insert(header.producer_id, last);
                }
                Ok(is_cleanable)
            })?;
            wanted.retain(|producer_id| !found.contains_key(producer_id));
        }
        Ok(found)
    }

    /// The cleaning removes a value because the map has a newer one. If a power loss then took the newer one,
    /// the key would have no value at all. A transaction's values count only with its commit marker, which
    /// can lie in the active segment. So if the map has seen a transaction, that segment is flushed too.
    fn make_mapped_records_durable(&self) -> Result<(), CleanError> {
        let flushed = match self.has_mapped_transaction {
            true => self.target.log.flush(),
            false => self.target.log.flush_rolled_segments(),
        };
        flushed.map_err(|error| self.log_failed(error))
    }

    fn log_failed(&self, error: LogError) -> CleanError {
        if self.target.is_outdated() {
            CleanError::Aborted
        } else if error.is_no_space() {
            CleanError::NoSpace(io::ErrorKind::StorageFull.into())
        } else {
            CleanError::Failed(error)
        }
    }

    /// For `map_err`: decides what an error while reading or writing `segment` means for the cleaning.
    fn failed<E: Into<ScanError>>(&self, segment: &LogSegment) -> impl Fn(E) -> CleanError {
        move |error| self.scan_failed(segment, error.into())
    }

    fn scan_failed(&self, segment: &LogSegment, error: ScanError) -> CleanError {
        if self.target.is_outdated() {
            return CleanError::Aborted;
        }
        match error {
            ScanError::Io(error) if is_no_space(&error) => CleanError::NoSpace(error),
            error => match self.target.log.read_error(segment, error) {
                // Retention has deleted the segment meanwhile.
                LogError::Closed { .. } => CleanError::Aborted,
                error => CleanError::Failed(error),
            },
        }
    }

    /// Counts bytes for the throttle. After each `read_bytes` it also checks whether the cleaning may go on.
    fn charge(&self, bytes: u64) -> Result<(), CleanError> {
        let uncharged = self.uncharged.get() + bytes;
        if uncharged < self.settings.read_bytes as u64 {
            self.uncharged.set(uncharged);
            return Ok(());
        }
        self.uncharged.set(0);
        let may_go_on = (self.pace)(uncharged);
        if !may_go_on || self.target.is_outdated() {
            return Err(CleanError::Aborted);
        }
        Ok(())
    }

    /// Visits the segment's batches from `position` on, until `visit` returns false.
    fn for_each_batch(
        &self,
        segment: &LogSegment,
        position: u64,
        mut visit: impl FnMut(&BatchHeader, Bytes) -> Result<bool, CleanError>,
    ) -> Result<(), CleanError> {
        if self.target.log.end_offset_of(segment).is_none() {
            // The segment is no longer part of the log.
            return Err(CleanError::Aborted);
        }
        // An offset that damage has raised would make newer records look obsolete.
        let scanner = segment.check_within(
            position,
            self.target.log.extent_of(segment),
            self.settings.read_bytes,
        );
        let mut scanner = scanner.map_err(self.failed(segment))?;
        while let Some((batch, bytes)) = scanner.next_or_fail().map_err(self.failed(segment))? {
            self.charge(bytes.len() as u64)?;
            if !visit(&batch.header, bytes)? {
                break;
            }
        }
        Ok(())
    }

    fn build_offset_map(&mut self) -> Result<OffsetMap, CleanError> {
        let target = self.target;
        let (start, end) = (target.first_dirty_offset, target.first_uncleanable_offset);
        // There cannot be more keys than dirty offsets.
        let dirty_offsets = usize::try_from(end - start).unwrap_or(0);
        let keys_max = dirty_offsets.clamp(1, self.settings.keys_max.max(1));
        let mut map = OffsetMap::new(keys_max, self.settings.load_factor);
        // So far the map covers only the clean part, which ends just before `start`.
        map.update_latest_offset(start - 1);
        let first = floor_segment(&target.segments, start).unwrap_or(0);
        let dirty: Vec<&Arc<LogSegment>> = target.segments[first..]
            .iter()
            .take_while(|segment| segment.base_offset() < end)
            .collect();
        let mut transactions = CleanedTransactions::default();
        if let Some(segment) = dirty.first() {
            let aborted = collect_aborted(&target.segments[first..], start..end);
            transactions.add_aborted(aborted.map_err(self.failed(segment))?);
        }
        for (index, segment) in dirty.iter().enumerate() {
            let is_full = self.map_segment_until_full(segment, &mut map, &mut transactions)?;
            if is_full {
                break;
            }
            // The map now covers the whole segment, also offsets at its end that have no record.
            let next = dirty.get(index + 1).map_or(end, |next| next.base_offset());
            map.update_latest_offset(next - 1);
        }
        Ok(map)
    }

    /// Adds the segment's keys to the map. Returns true if the map is full.
    fn map_segment_until_full(
        &mut self,
        segment: &LogSegment,
        map: &mut OffsetMap,
        transactions: &mut CleanedTransactions,
    ) -> Result<bool, CleanError> {
        let start = self.target.first_dirty_offset;
        let position = segment
            .scan_towards(start)
            .map_err(self.failed(segment))?
            .position();
        let mut is_full = false;
        let (mut bytes_read, mut has_transaction) = (0, false);
        self.for_each_batch(segment, position, |header, batch| {
            has_transaction |= header.is_transactional();
            bytes_read += batch.len() as u64;
            is_full = map_batch(header, &batch, start, map, transactions).map_err(self.failed(segment))?;
            Ok(!is_full)
        })?;
        self.stats.map_bytes_read += bytes_read;
        self.has_mapped_transaction |= has_transaction;
        Ok(is_full)
    }

    /// Tombstones of magic 0 and 1 stay in a segment that was modified after this time. As in Kafka, it lies
    /// `delete.retention.ms` before the modification time of the last clean segment.
    fn legacy_delete_horizon_ms(&self) -> Result<i64, CleanError> {
        let target = self.target;
        let clean = target
            .segments
            .iter()
            .take_while(|s| s.base_offset() < target.first_dirty_offset);
        match clean.last() {
            None => Ok(0),
            Some(segment) => {
                let modified_ms = segment.modified_ms().map_err(self.failed(segment))?;
                Ok(modified_ms - target.config.delete_retention_ms)
            }
        }
    }

    /// Divides the first `count` segments into groups whose bytes, indexes and offsets fit into one segment.
    /// A group has few enough segments for a short swap, and the next cleaning merges the results further.
    fn group_segments(&self, count: usize) -> Result<Vec<Range<usize>>, CleanError> {
        let config = self.target.log.config();
        let max_size = config.segment_size().max(0) as u64;
        let max_index_size = config.segment_index_bytes.max(0) as usize;
        let segments = &self.target.segments[..count];
        let mut sizes = Vec::with_capacity(count);
        for segment in segments {
            let (offset_index, time_index) = segment.index_sizes().map_err(self.failed(segment))?;
            sizes.push(SegmentSizes {
                log: segment.size(),
                offset_index,
                time_index,
            });
        }
        let last_offset_of = |index: usize| {
            let next = segments.get(index + 1).map(|next| next.base_offset());
            next.unwrap_or(self.target.first_uncleanable_offset) - 1
        };
        let mut groups = Vec::new();
        let mut start = 0;
        while start < count {
            let mut total = sizes[start];
            let mut end = start + 1;
            while end < count.min(start + SEGMENTS_A_STEP) {
                let next = sizes[end];
                total.log += next.log;
                total.offset_index += next.offset_index;
                total.time_index += next.time_index;
                let indexes_fit = total.offset_index.max(total.time_index) <= max_index_size;
                // An index holds an offset as its distance from the base offset, in an i32. An empty segment
                // adds no offsets.
                let offsets_fit = next.log == 0
                    || last_offset_of(end) - segments[start].base_offset() <= i64::from(i32::MAX);
                let fits = total.log <= max_size && indexes_fit && offsets_fit;
                if !fits {
                    break;
                }
                end += 1;
            }
            groups.push(start..end);
            start = end;
        }
        Ok(groups)
    }

    /// Copies what stays of the segments in `group` into one new segment, and swaps that in.
    fn clean_group(
        &mut self,
        group: Range<usize>,
        rules: &RetainRules,
        transactions: &mut CleanedTransactions,
    ) -> Result<(), CleanError> {
        let target = self.target;
        let config = target.log.config();
        let old = &target.segments[group.clone()];
        let (Some(first), Some(last)) = (old.first(), old.last()) else {
            return Ok(());
        };
        let cleaned = LogSegment::create(target.log.files(), first.base_offset(), &config, CLEANED_SUFFIX)
            .map_err(self.failed(first))?;
        let result = self
            .copy_group(group, &cleaned, rules, transactions)
            .and_then(|()| self.seal_durably(&cleaned, last))
            .and_then(|()| self.swap_in(&cleaned, old));
        // If the directory went offline during the swap, the new files may be the only copy of the records.
        let must_remove_files = result.is_err() && target.log.log_dir().is_online();
        if must_remove_files && let Err(error) = cleaned.remove_files() {
            debug!("{}: {error}; a start removes it", cleaned.path().display());
        }
        result
    }

    fn copy_group(
        &mut self,
        group: Range<usize>,
        cleaned: &LogSegment,
        rules: &RetainRules,
        transactions: &mut CleanedTransactions,
    ) -> Result<(), CleanError> {
        let target = self.target;
        for index in group.clone() {
            let segment = &target.segments[index];
            let modified_ms = segment.modified_ms().map_err(self.failed(segment))?;
            let is_last_of_group = index + 1 == group.end;
            let end_offset = if is_last_of_group {
                segment.read_next_offset().map_err(self.failed(segment))?
            } else {
                target.segments[index + 1].base_offset()
            };
            let aborted = collect_aborted(&target.segments[index..], segment.base_offset()..end_offset);
            transactions.add_aborted(aborted.map_err(self.failed(segment))?);
            let now_ms = target.log.files().now_ms();
            let filter = BatchFilter {
                map: &rules.map,
                expiry_ms: self.expiry_ms,
                new_horizon_ms: now_ms.saturating_add(target.config.delete_retention_ms),
                retain_legacy_deletes: modified_ms > rules.legacy_delete_horizon_ms,
                last_records: &rules.last_records,
                upper_bound_offset: target.first_uncleanable_offset,
            };
            self.clean_into(segment, cleaned, &filter, transactions)?;
        }
        Ok(())
    }

    /// The new segment takes over the modification time of the last segment that it replaces.
    fn seal_durably(&self, cleaned: &LogSegment, last_old: &LogSegment) -> Result<(), CleanError> {
        let modified_ms = last_old.modified_ms().map_err(self.failed(last_old))?;
        cleaned
            .seal()
            .and_then(|()| cleaned.flush_log())
            .and_then(|()| cleaned.flush_indexes())
            .and_then(|()| cleaned.set_modified_ms(modified_ms))
            .map_err(self.failed(cleaned))
    }

    fn swap_in(&self, cleaned: &Arc<LogSegment>, old: &[Arc<LogSegment>]) -> Result<(), CleanError> {
        match self
            .target
            .log
            .replace_segments(cleaned, old, || self.target.is_outdated())
        {
            Ok(true) => Ok(()),
            // The log has changed since the cleaning began, and refuses the swap.
            Ok(false) => Err(CleanError::Aborted),
            Err(error) => Err(self.log_failed(error)),
        }
    }

    /// Appends what stays of `segment` to `cleaned`.
    fn clean_into(
        &mut self,
        segment: &LogSegment,
        cleaned: &LogSegment,
        filter: &BatchFilter<'_>,
        transactions: &mut CleanedTransactions,
    ) -> Result<(), CleanError> {
        let mut output = WriteBuffer::default();
        // The closure changes a copy, because it cannot borrow `self` mutably.
        let mut stats = self.stats;
        self.for_each_batch(segment, 0, |header, batch| {
            stats.bytes_read += batch.len() as u64;
            let retained = filter
                .filter(header, &batch, transactions, &mut stats.filter)
                .map_err(self.failed(segment))?;
            match retained {
                Retained::Nothing => {}
                Retained::Unchanged => output.push(*header, batch),
                Retained::Rewritten(bytes) => {
                    let header = BatchHeader::parse(&bytes).map_err(self.failed(segment))?;
                    output.push(header, bytes);
                }
            }
            if output.bytes >= WRITE_BYTES || output.batches.len() >= WRITE_PARTS_MAX {
                stats.bytes_written += self.write(cleaned, &mut output)?;
            }
            Ok(true)
        })?;
        stats.bytes_written += self.write(cleaned, &mut output)?;
        // These are the aborted transactions whose markers stay.
        for txn in transactions.take_retained() {
            let appended = cleaned.txn_index.append(&txn);
            appended.map_err(self.failed(cleaned))?;
        }
        self.stats = stats;
        Ok(())
    }

    /// Empties `output` into `cleaned`, and returns the number of bytes written.
    fn write(&self, cleaned: &LogSegment, output: &mut WriteBuffer) -> Result<u64, CleanError> {
        let WriteBuffer { batches, bytes } = std::mem::take(output);
        let Some((last, _)) = batches.last() else {
            return Ok(0);
        };
        if !cleaned.fits(last.last_offset()) {
            return Err(self.scan_failed(cleaned, RecordError::InvalidBatch("offset overflow").into()));
        }
        let parts: Vec<&[u8]> = batches.iter().map(|(_, batch)| &batch[..]).collect();
        cleaned.append(&batches, &parts).map_err(self.failed(cleaned))?;
        self.charge(bytes as u64)?;
        Ok(bytes as u64)
    }
}

/// Batches that wait to be written.
#[derive(Debug, Default)]
struct WriteBuffer {
    batches: Vec<(BatchHeader, Bytes)>,
    bytes: usize,
}

impl WriteBuffer {
    fn push(&mut self, header: BatchHeader, batch: Bytes) {
        self.bytes += batch.len();
        self.batches.push((header, batch));
    }
}

/// Adds the batch's keys to the map. Returns true if the map became full; it then ends before that record.
fn map_batch(
    header: &BatchHeader,
    batch: &Bytes,
    start_offset: i64,
    map: &mut OffsetMap,
    transactions: &mut CleanedTransactions,
) -> Result<bool, RecordError> {
    // `transactions` is told of every batch, also below `start_offset`. Markers and aborted records replace
    // no value.
    let replaces_values = if header.is_control() {
        transactions.on_control_batch(header, batch)?;
        false
    } else {
        let is_aborted = transactions.on_data_batch(header);
        !is_aborted
    };
    if header.last_offset() < start_offset {
        return Ok(false);
    }
    if replaces_values {
        let mut reader = RecordReader::new(batch)?;
        while let Some(record) = reader.next_record()? {
            let offset = record.offset;
            if offset < start_offset {
                continue;
            }
            let (key_hash, _has_value) = map.read(record)?;
            // A record without a key replaces no value.
            let Some(key_hash) = key_hash else {
                continue;
            };
            let had_room = map.put_hash(key_hash, offset);
            if !had_room {
                return Ok(true);
            }
        }
    }
    map.update_latest_offset(header.last_offset());
    Ok(false)
}
