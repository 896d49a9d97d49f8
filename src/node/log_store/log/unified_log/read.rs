//! Reads a log: the file ranges that a fetch sends.
//!
//! A read stays within one segment and below the offset that its isolation allows. It never waits for an
//! append. It returns only batches that are trusted or that it has checked; see `checking`.

use std::sync::Arc;

use bytes::Bytes;

use crate::segment::batch_scanner::ScanError;
use crate::segment::fillers::FILLER_SKIPS_MAX;
use crate::segment::transaction_index::{AbortedTxn, collect_aborted};
use crate::segment::{LogSegment, floor_segment};
use crate::{AbortedTransaction, FetchDataInfo, FetchIsolation, LogError, LogOffsetMetadata, UnifiedLog};
use kavka_io::disk::{FileSlice, TruncationGuard};
use kavka_io::no_wait;

impl UnifiedLog {
    /// Returns a range of one segment's file, from the batch that holds `start_offset` on. With
    /// `min_one_message`, the first batch is whole even if it exceeds `max_bytes`.
    pub fn read(
        &self,
        start_offset: i64,
        max_bytes: usize,
        isolation: FetchIsolation,
        min_one_message: bool,
    ) -> Result<FetchDataInfo, LogError> {
        self.read_and_edit(start_offset, max_bytes, isolation, min_one_message, |_, _| {})
    }

    /// Like `read`, but as if the log had gaps in place of its fillers. So there may be several ranges.
    pub fn read_without_fillers(
        &self,
        mut start_offset: i64,
        max_bytes: usize,
        isolation: FetchIsolation,
        min_one_message: bool,
    ) -> Result<FetchDataInfo, LogError> {
        let may_have_gaps = || self.is_marked() || self.config().is_compacted();
        for _ in 0..FILLER_SKIPS_MAX {
            let mut behind_fillers = None;
            let hide = |segment: &LogSegment, info: &mut FetchDataInfo| {
                behind_fillers = segment.fillers.hide(&mut info.slices, may_have_gaps);
            };
            let info = self.read_and_edit(start_offset, max_bytes, isolation, min_one_message, hide)?;
            match behind_fillers {
                Some(offset) => start_offset = offset,
                None => return Ok(info),
            }
        }
        self.read(start_offset, max_bytes, isolation, min_one_message)
    }

    /// If a segment has the offset, `edit` gets it with the result, while no truncation can run.
    #[inline]
    fn read_and_edit(
        &self,
        start_offset: i64,
        max_bytes: usize,
        isolation: FetchIsolation,
        min_one_message: bool,
        edit: impl FnOnce(&LogSegment, &mut FetchDataInfo),
    ) -> Result<FetchDataInfo, LogError> {
        self.log_dir().check_online()?;
        // This lock keeps truncations out.
        let _reading = no_wait::lock(self.reading.try_read(), || self.reading.read())
            .map_err(|error| self.read_error(&self.active_segment(), error.into()))?;
        let limit = self.read_limit(isolation)?;
        // The segments are loaded after the limit, so that they include the one in which it lies.
        let segments = self.segments.load();
        let is_in_log = (self.log_start_offset()..=self.log_end_offset()).contains(&start_offset);
        let first = match floor_segment(&segments, start_offset) {
            Some(first) if is_in_log => first,
            _ => return Err(self.out_of_range(start_offset)),
        };
        let include_aborted = isolation == FetchIsolation::TxnCommitted;
        let empty = |metadata| FetchDataInfo {
            aborted_transactions: include_aborted.then(Vec::new),
            ..FetchDataInfo::empty(metadata)
        };
        if start_offset == limit.message_offset {
            return Ok(empty(limit));
        }
        if start_offset > limit.message_offset {
            return Ok(empty(self.locate(start_offset)?));
        }
        // A segment may end before the offset, after compaction. The read then goes on with the next one.
        for (index, segment) in segments.iter().enumerate().skip(first) {
            let max_position = match segment.base_offset().cmp(&limit.segment_base_offset) {
                std::cmp::Ordering::Less => segment.size(),
                std::cmp::Ordering::Equal => limit.relative_position_in_segment as u64,
                std::cmp::Ordering::Greater => 0,
            };
            let find = || {
                let guard = TruncationGuard::new(&self.truncations);
                segment.read(start_offset, max_bytes, max_position, min_one_message, guard)
            };
            let wants_records = max_bytes > 0 || min_one_message;
            let read = || self.read_checked(segment, start_offset, wants_records, find);
            let info = self.read_around_damage(segment, read);
            if let Some(mut info) = self.after_read(segment, info)? {
                if include_aborted {
                    let aborted = self.aborted_transactions(&segments[index..], &info);
                    info.aborted_transactions = Some(self.after_read(segment, aborted)?);
                }
                edit(segment, &mut info);
                return Ok(info);
            }
        }
        // Compaction has removed every record from the offset on. The log may have grown beyond the limit
        // by now, and a follower must not count as having those records.
        Ok(empty(limit))
    }

    /// True if finding or sending these records would wait for the disk. Logs are read from front to back, so
    /// the last byte stands for all.
    pub fn is_cold(&self, start_offset: i64, max_bytes: usize, isolation: FetchIsolation) -> bool {
        let is_cached = |slice: &FileSlice| {
            !slice.file.foretells_waits() || slice.file.is_cached_at(slice.position + slice.length as u64 - 1)
        };
        let found = no_wait::attempt(|| self.read(start_offset, max_bytes, isolation, true));
        found.is_none_or(|found| found.is_ok_and(|found| !found.slices.iter().all(is_cached)))
    }

    /// Like `read`, but copies the bytes into memory.
    pub fn read_bytes(
        &self,
        start_offset: i64,
        max_bytes: usize,
        isolation: FetchIsolation,
        min_one_message: bool,
    ) -> Result<Bytes, LogError> {
        let mut has_failed = false;
        loop {
            let info = self.read(start_offset, max_bytes, isolation, min_one_message)?;
            let Some(slice) = info.slices.first() else {
                return Ok(Bytes::new());
            };
            let mut bytes = vec![0; slice.length];
            match slice.file.read_at(&mut bytes, slice.position) {
                Ok(read) => bytes.truncate(read),
                // Trusted bytes were not read before. A checked read finds out which of them are damaged.
                Err(_) if !std::mem::replace(&mut has_failed, true) => {
                    self.end_trust_from(info.fetch_offset_metadata.segment_base_offset);
                    continue;
                }
                Err(error) => return Err(self.log_dir().fail(&self.dir(), "reading", error)),
            }
            // The check fails if the log was truncated meanwhile. The bytes may then be those of other
            // records.
            if slice.guard.check().is_ok() {
                return Ok(bytes.into());
            }
        }
    }

    /// The offset below which this isolation may read.
    #[inline]
    pub fn visible_end(&self, isolation: FetchIsolation) -> i64 {
        match isolation {
            FetchIsolation::LogEnd => self.log_end_offset(),
            FetchIsolation::HighWatermark => self.high_watermark(),
            FetchIsolation::TxnCommitted => self.last_stable_offset(),
        }
    }

    /// The offset below which this isolation may read, with its position. A position that has to be looked up
    /// is kept for later reads.
    fn read_limit(&self, isolation: FetchIsolation) -> Result<LogOffsetMetadata, LogError> {
        let limit = match isolation {
            FetchIsolation::LogEnd => self.log_end_offset_metadata(),
            FetchIsolation::HighWatermark => self.high_watermark_metadata(),
            FetchIsolation::TxnCommitted => self.last_stable_offset_metadata(),
        };
        if !limit.is_offset_only() {
            return Ok(limit);
        }
        let located = self.locate(limit.message_offset)?;
        // The limit came from one of these two. `replace` changes a value only if it still equals `limit`.
        self.high_watermark.replace(limit, located);
        self.first_unstable.replace(Some(limit), Some(located));
        Ok(located)
    }

    /// Finds where the batch of an offset begins (Kafka's maybeConvertToOffsetMetadata).
    fn locate(&self, offset: i64) -> Result<LogOffsetMetadata, LogError> {
        let (log_end, segments) = (self.log_end_offset_metadata(), self.segments());
        if offset < log_end.message_offset {
            for segment in &segments[floor_segment(&segments, offset).unwrap_or(0)..] {
                let translate = || {
                    segment
                        .translate_offset(offset)
                        .map_err(ScanError::of_stored_bytes)
                };
                let position = match self.read_around_damage(segment, translate) {
                    // The batch cannot be found within damaged bytes, so their start stands in for it.
                    Err(ScanError::Damaged(range)) => Some(range.bytes.start),
                    found => self.after_read(segment, found)?.map(|batch| batch.position),
                };
                if let Some(position) = position {
                    return Ok(segment.offset_at(offset, position));
                }
            }
        }
        Ok(LogOffsetMetadata {
            message_offset: offset,
            ..log_end
        })
    }

    /// The aborted transactions that overlap what was read from the first of these segments.
    fn aborted_transactions(
        &self,
        segments: &[Arc<LogSegment>],
        info: &FetchDataInfo,
    ) -> Result<Vec<AbortedTransaction>, ScanError> {
        if segments.iter().all(|segment| segment.txn_index.is_empty()) {
            return Ok(Vec::new());
        }
        let start = info.fetch_offset_metadata;
        let end_position = start.relative_position_in_segment as u64 + info.size_in_bytes() as u64;
        // The index gives an offset above all that was read. Without one, the segment's end serves.
        let upper_bound = segments[0]
            .offset_bound_at(end_position)?
            .or(segments.get(1).map(|next| next.base_offset()))
            .unwrap_or_else(|| self.log_end_offset());
        let aborted = collect_aborted(segments, start.message_offset..upper_bound)?;
        Ok(aborted.iter().map(AbortedTxn::as_aborted_transaction).collect())
    }

    pub(super) fn out_of_range(&self, offset: i64) -> LogError {
        LogError::OffsetOutOfRange {
            topic_partition: self.topic_partition.clone(),
            offset,
            log_start_offset: self.log_start_offset(),
            log_end_offset: self.log_end_offset(),
        }
    }
}
