//! Acquires records of one partition for a fetch, and chooses the bytes that carry them.
//!
//! Only batches with an acquired record are sent, straight from their file. In `record_limit` mode a member
//! may get a few records of a large batch. The batch is then inflated once and kept until its last record is
//! acquired, and each member gets an excerpt.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use super::fetch::FetchLimits;
use super::log_reader::LogBatch;
use super::service::SharePartitionService;
use super::sessions::Session;
use super::settings::GroupSettings;
use super::share_partition::{SharePartition, UnsentRange};
use super::window::{AcquiredRange, Acquisition};
use kavka_io::disk::FileSlice;
use kavka_log::FetchIsolation;
use kavka_protocol::ErrorCode;
use kavka_record::effort::Effort;
use kavka_record::excerpt::InflatedBatch;
use kavka_replica::LeaderOffsets;

/// A broker keeps this many bytes of inflated batches, and a share partition keeps one batch.
pub(super) const INFLATED_BYTES_MAX: usize = 64 << 20;
const INFLATED_BATCH_BYTES_MAX: usize = 4 << 20;
/// A smaller batch is always sent whole.
const EXCERPT_FROM_BYTES: usize = 2048;
/// One `Turn` reads the log at most this many times, because only a few threads may do file work at once.
const READS_MAX: usize = 32;

#[derive(Debug)]
pub enum RecordsPart {
    File(FileSlice),
    Excerpt(Bytes),
}

/// What a fetch has acquired of one partition. If it is dropped before it counts as sent, its records are
/// available again, as if they had never been acquired.
pub struct Delivery {
    pub acquired: Vec<AcquiredRange>,
    pub records: Vec<RecordsPart>,
    pub bytes: usize,
    /// The turn ended before the search did, for example in a long aborted transaction.
    pub(super) is_cut_short: bool,
    /// Until `count_as_sent`, this share partition lists the `acquired` ranges as `unsent`, under `number`.
    source: Arc<SharePartition>,
    number: u64,
}

impl Drop for Delivery {
    fn drop(&mut self) {
        // A window that has failed an assertion would fail it again, and a second panic ends the process.
        if !self.acquired.is_empty() && !std::thread::panicking() {
            self.source
                .state
                .lock()
                .take_back(|unsent| unsent.delivery == self.number);
        }
    }
}

impl Delivery {
    pub fn count_as_sent(mut self) {
        self.source.partition.record_bytes_out(self.bytes);
        // This leaves `drop` nothing to take back.
        self.acquired.clear();
        self.source
            .state
            .lock()
            .unsent
            .retain(|unsent| unsent.delivery != self.number);
    }

    /// `follows_last` says that the batch lies right behind the last one in its file, so one slice can carry
    /// both.
    fn add(&mut self, part: RecordsPart, follows_last: bool) {
        self.bytes += match &part {
            RecordsPart::File(slice) => slice.length,
            RecordsPart::Excerpt(bytes) => bytes.len(),
        };
        match (self.records.last_mut(), part) {
            (Some(RecordsPart::File(last)), RecordsPart::File(slice)) if follows_last => {
                last.length += slice.length
            }
            (_, part) => self.records.push(part),
        }
    }
}

/// The inflated batch that excerpts are cut from. Its offset and its checksum identify it.
pub(super) struct KeptBatch {
    base_offset: i64,
    crc: u32,
    /// It is `None` if the batch is damaged, or takes too much work or memory.
    inflated: Option<(InflatedBatch, OwnedSemaphorePermit)>,
}

fn visible_end(offsets: &LeaderOffsets, isolation: FetchIsolation) -> i64 {
    match isolation {
        FetchIsolation::TxnCommitted => offsets.last_stable_offset,
        FetchIsolation::HighWatermark | FetchIsolation::LogEnd => offsets.high_watermark,
    }
}

impl SharePartition {
    /// Makes the window skip the records that the log has deleted, and then returns the first offset that a
    /// fetch could acquire now. This touches no file.
    pub(super) fn first_available(&self, settings: &GroupSettings) -> Result<Option<i64>, ErrorCode> {
        let offsets = self.leader_offsets()?;
        let mut state = self.state.lock();
        if let Some(code) = state.closed {
            return Err(code);
        }
        let Some(window) = &mut state.window else {
            return Ok(None);
        };
        if window.start_offset() < offsets.log_start_offset {
            window.skip_below(offsets.log_start_offset);
            self.wake_keeper.notify_one();
        }
        let first = window
            .next_available(&settings.rules)
            .map(|offsets| offsets.start);
        Ok(first.filter(|first| *first < visible_end(&offsets, settings.isolation)))
    }

    pub(super) fn wake_if_available(&self, service: &SharePartitionService) {
        if self.state.lock().waiting.is_empty() {
            return;
        }
        if let Ok(Some(_)) = self.first_available(&service.settings_of(&self.key.group_id)) {
            self.state.lock().wake_longest_waiter();
        }
    }
}

/// One fetch's turn at one partition. Taking it reads files, and so may block.
pub(super) struct Turn {
    pub service: Arc<SharePartitionService>,
    pub source: Arc<SharePartition>,
    pub session: Arc<Session>,
    pub settings: GroupSettings,
    /// The fetch's limits, less what it has of other partitions.
    pub limits: FetchLimits,
    /// The first batch of a response may exceed `max_bytes`, or nobody could ever get past it.
    pub is_response_empty: bool,
}

impl Turn {
    pub(super) fn take(self) -> Result<Delivery, ErrorCode> {
        let (limits, holder) = (&self.limits, self.session.holder);
        let mut acquisition = Acquisition::new(
            holder,
            limits.max_records,
            limits.batch_size,
            limits.is_record_limit,
        );
        acquisition.follows_other_records = !self.is_response_empty;
        let mut delivery = Delivery {
            acquired: Vec::new(),
            records: Vec::new(),
            bytes: 0,
            is_cut_short: false,
            source: self.source.clone(),
            number: self.service.deliveries.fetch_add(1, Ordering::Relaxed),
        };
        self.search(&mut acquisition, &mut delivery)?;
        delivery.acquired = acquisition.ranges;
        Ok(delivery)
    }

    /// Reads and acquires until there is nothing more to take. If it stops before that, it marks the delivery
    /// as cut short.
    fn search(&self, acquisition: &mut Acquisition, delivery: &mut Delivery) -> Result<(), ErrorCode> {
        for _ in 0..READS_MAX {
            match self.read_and_acquire(acquisition, delivery) {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                // The log start has risen meanwhile, and the next turn begins by looking at it.
                Err(ErrorCode::OffsetOutOfRange) => break,
                // The records are being downloaded from remote storage. The end of the download wakes the
                // fetch.
                Err(ErrorCode::ReplicaNotAvailable) => return Ok(()),
                Err(code) if acquisition.ranges.is_empty() => return Err(code),
                // The records that are acquired already go out in spite of the error.
                Err(_) => return Ok(()),
            }
        }
        delivery.is_cut_short = true;
        Ok(())
    }

    /// Asks the window where to read, reads the headers there without its lock, and acquires what is still
    /// available. Returns false if there was nothing more to read.
    fn read_and_acquire(
        &self,
        acquisition: &mut Acquisition,
        delivery: &mut Delivery,
    ) -> Result<bool, ErrorCode> {
        let (source, rules) = (&self.source, &self.settings.rules);
        let end = visible_end(&source.leader_offsets()?, self.settings.isolation);
        let wanted = source
            .state
            .lock()
            .open_window()
            .and_then(|window| window.wanted_by(acquisition, rules));
        let Some(wanted) = wanted.filter(|wanted| wanted.start < end) else {
            return Ok(false);
        };
        let batches = self.read_headers(&wanted, acquisition.records_left(), delivery.bytes)?;
        let spans = Vec::from_iter(batches.iter().map(|batch| batch.span.clone()));
        // The ranges from this index on are those that this call acquires.
        let (first_new, now_ms) = (acquisition.ranges.len(), self.service.parts.clock.monotonic_ms());
        {
            let mut state = source.state.lock();
            let lock_deadline_ms = now_ms + i64::from(rules.lock_duration_ms);
            let is_before_check = lock_deadline_ms < state.lock_check_ms;
            // A session is marked as over before its records are released under this lock. So with this
            // check, no record is acquired after that release.
            if self.session.is_over() {
                return Ok(false);
            }
            let Some(window) = state.open_window() else {
                return Ok(false);
            };
            window.acquire(acquisition, (wanted.start, &spans), rules, now_ms);
            // The keeper sleeps until `lock_check_ms`, so it is woken if the new locks end earlier. It is
            // also woken if a write is due and nothing was acquired, because no acknowledgement will then
            // carry that write.
            let has_acquired_nothing = acquisition.ranges.len() == first_new;
            if is_before_check || (has_acquired_nothing && window.has_write()) {
                source.wake_keeper.notify_one();
            }
            state
                .unsent
                .extend(acquisition.ranges[first_new..].iter().map(|range| UnsentRange {
                    delivery: delivery.number,
                    holder: self.session.holder,
                    lock_deadline_ms,
                    range: range.clone(),
                }));
        }
        self.add_records(&batches, &acquisition.ranges[first_new..], delivery);
        Ok(!batches.is_empty())
    }

    /// Finds the batches of `wanted`, until they have `records_left` records or reach the limit of bytes.
    /// `bytes` is what the fetch has of this partition already.
    fn read_headers(
        &self,
        wanted: &Range<i64>,
        mut records_left: i64,
        mut bytes: usize,
    ) -> Result<Vec<LogBatch>, ErrorCode> {
        let mut found = Vec::new();
        let Some(mut batches) = self.source.batches_from(wanted.start, self.settings.isolation)? else {
            return Ok(found);
        };
        while let Some(batch) = batches.next()? {
            let offsets = batch.span.offsets.clone();
            if batch.span.is_deliverable {
                let is_first = self.is_response_empty && bytes == 0;
                bytes += batch.slice.length;
                if bytes > self.limits.max_bytes && !is_first {
                    break;
                }
                records_left -= offsets.end - offsets.start.max(wanted.start);
            }
            found.push(batch);
            if records_left <= 0 || offsets.end >= wanted.end {
                break;
            }
        }
        Ok(found)
    }

    /// Adds each batch that has an acquired record to the delivery. The batches and the ranges both ascend.
    fn add_records(&self, batches: &[LogBatch], mut acquired: &[AcquiredRange], delivery: &mut Delivery) {
        let mut follows_last = false;
        for batch in batches {
            let Range { start, end } = batch.span.offsets;
            let before_batch = acquired.partition_point(|range| range.offsets.end <= start);
            acquired = &acquired[before_batch..];
            let inside = &acquired[..acquired.partition_point(|range| range.offsets.start < end)];
            if inside.is_empty() {
                follows_last = false;
                continue;
            }
            let part = if self.limits.is_record_limit
                && let Some(excerpt) = self.excerpt(batch, inside)
            {
                RecordsPart::Excerpt(excerpt)
            } else {
                RecordsPart::File(batch.slice.clone())
            };
            delivery.add(part, follows_last);
            follows_last = true;
        }
    }

    /// Cuts the `acquired` records out of the batch, or returns `None` if the batch is to be sent whole.
    ///
    /// The batch is inflated only for a member that gets at most a quarter of its records, and is then kept
    /// for the next members. An excerpt is sent only if it has at most half of the batch's bytes.
    fn excerpt(&self, batch: &LogBatch, acquired: &[AcquiredRange]) -> Option<Bytes> {
        let (header, Range { start, end }) = (&batch.header, batch.span.offsets.clone());
        let inside = acquired
            .iter()
            .map(|range| range.offsets.start.max(start)..range.offsets.end.min(end));
        let count: i64 = inside.clone().map(|offsets| offsets.end - offsets.start).sum();
        let is_small_part =
            count * 4 <= header.records_count.into() && batch.slice.length >= EXCERPT_FROM_BYTES;
        let is_used_up = acquired.last().is_some_and(|last| last.offsets.end >= end);
        let is_of_batch =
            |kept: &Arc<KeptBatch>| (kept.base_offset, kept.crc) == (header.base_offset, header.crc);
        let kept = self.source.kept_batch.lock().clone().filter(is_of_batch);
        let kept = match kept {
            Some(kept) => kept,
            None if is_small_part => Arc::new(KeptBatch {
                base_offset: header.base_offset,
                crc: header.crc,
                inflated: self.inflate(batch),
            }),
            None => return None,
        };
        // The share partition keeps the batch for the next member, until its last record is acquired.
        *self.source.kept_batch.lock() = if is_used_up { None } else { Some(kept.clone()) };
        let (inflated, _) = kept.inflated.as_ref()?;
        inflated.excerpt(inside, batch.slice.length / 2)
    }

    /// Gives up if the batch would take too much memory, or more work than a thread that serves clients can
    /// spare.
    fn inflate(&self, batch: &LogBatch) -> Option<(InflatedBatch, OwnedSemaphorePermit)> {
        let budget = &self.service.inflated_bytes;
        let size_max = INFLATED_BATCH_BYTES_MAX.min(budget.available_permits());
        if batch.slice.length > size_max {
            return None;
        }
        let bytes = batch.read().ok()?;
        let within_effort = Effort::Brief.attempt(|allowance| InflatedBatch::new(bytes, size_max, allowance));
        let inflated = within_effort.flatten()?;
        let size = u32::try_from(inflated.size_in_memory()).ok()?;
        Some((inflated, budget.clone().try_acquire_many_owned(size).ok()?))
    }
}
