//! The records of one partition in a response, as an application sees them. Pure.
//!
//! Control batches, aborted records and records outside the wanted offsets are left out. Records borrow the
//! bytes of the response, and only one batch at a time is inflated.
//!
//! There are two readers. A consumer calls `read`. A `Slice`, which is one fetch without a consumer, calls
//! `read_next_batch`. Both may also show aborted records and those of open transactions, each marked with its
//! `TransactionDoubt`.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::ops::Range;

use bytes::{Buf, Bytes};

use crate::ClusterError;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_record::compression::decompress;
use kavka_record::control_record::{ControlRecordType, control_type_of};
use kavka_record::{
    BatchBuilder, BatchHeader, BatchOptions, Batches, NO_PARTITION_LEADER_EPOCH, RECORD_BATCH_OVERHEAD,
    RawRecord, RecordError, TimestampType, check_crc, parse_record, record_timestamp, records_of_bounded,
};

/// A batch is inflated as a whole, and a few kilobytes can inflate to gigabytes. Producers begin a new batch
/// after about a megabyte.
const INFLATED_SIZE_MAX: usize = 256 << 20;
/// Older formats have messages in place of batches.
const FIRST_MAGIC_WITH_BATCHES: i8 = 2;

#[derive(Debug, Clone, Copy)]
pub struct ConsumerRecord<'a> {
    pub partition: &'a TopicPartition,
    pub offset: i64,
    pub timestamp: i64,
    pub timestamp_type: TimestampType,
    pub leader_epoch: i32,
    /// Only a share group counts deliveries.
    pub delivery_count: Option<i16>,
    /// This is set only for a reader that marks uncommitted records.
    pub doubt: Option<TransactionDoubt>,
    pub fields: RawRecord<'a>,
}

/// Why a consumer with `read_committed` does not get a record of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionDoubt {
    Aborted,
    /// Its own transaction or an earlier one is open. Until that ends, a broker tells no outcome.
    Pending,
}

impl TransactionDoubt {
    pub fn name(self) -> &'static str {
        match self {
            Self::Aborted => "aborted",
            Self::Pending => "pending",
        }
    }
}

/// What the application says about a record that it is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The record counts as read, and the next one is shown.
    Take,
    /// The record cannot be used. A share group learns this, and any other consumer just moves on.
    Reject,
    /// The record stays unread, and so do all that follow.
    Leave,
}

/// The next offset, and the leader epoch of the batch before it, by which a leader detects truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) offset: i64,
    pub(super) leader_epoch: i32,
}

impl Position {
    pub(super) fn at(offset: i64) -> Self {
        Self {
            offset,
            leader_epoch: NO_PARTITION_LEADER_EPOCH,
        }
    }

    fn after(batch: &BatchHeader) -> Self {
        Self {
            offset: batch.next_offset(),
            leader_epoch: batch.partition_leader_epoch,
        }
    }
}

/// The batches of one partition in a response, and how far they have been read.
#[derive(Debug)]
pub(super) struct Fetched {
    pub(super) partition: TopicPartition,
    /// Everything before it has been read.
    pub(super) position: Position,
    /// The position after the last whole batch.
    pub(super) next_fetch: Position,
    /// What is wrong with the bytes after the last whole batch, if there are any.
    defect: Option<RecordError>,
    pub(super) size: usize,
    /// The wanted offsets end before this one.
    end: i64,
    checks_crcs: bool,
    /// The most that one batch may inflate to.
    pub(super) inflated_size_max: usize,
    /// The sum of what the opened batches have inflated to. One that failed counts as `inflated_size_max`.
    pub(super) inflated_bytes: usize,
    batches: Bytes,
    /// The batch in which `visit` has left a record. `batches` holds those after it.
    open: Option<OpenBatch>,
    /// The first offset and the producer id of each aborted transaction that the reading has not reached yet.
    /// They are in descending order, so the next one can be popped.
    aborted: Vec<(i64, i64)>,
    /// The producers whose aborted transaction has begun, and whose marker is still to come.
    aborting_producers: HashSet<i64>,
    /// A reader that marks uncommitted records puts the last stable offset here. Aborted records, and the
    /// transactional ones from that offset on, are then shown with a doubt. `None` hides aborted records.
    pub(super) marks_with: Option<i64>,
}

#[derive(Debug)]
struct OpenBatch {
    header: BatchHeader,
    timestamp_type: TimestampType,
    /// The unread records, uncompressed.
    payload: Bytes,
    /// The number of records in `payload` that are still to be read.
    remaining: i32,
    doubt: Option<TransactionDoubt>,
    /// The position after this batch.
    next: Position,
}

impl Fetched {
    /// A batch that is cut off at the end of `bytes` is dropped, since the next fetch brings it whole.
    pub(super) fn new(
        partition: TopicPartition,
        wanted: Range<i64>,
        bytes: Bytes,
        checks_crcs: bool,
    ) -> Result<Self, ClusterError> {
        let (mut batches, mut next_fetch) = (Batches::new(&bytes), Position::at(wanted.start));
        let mut defect = None;
        for batch in &mut batches {
            match batch {
                Ok((header, _)) if header.next_offset() > next_fetch.offset => {
                    next_fetch = Position::after(&header);
                }
                Ok(_) => {}
                Err(error @ RecordError::Torn { .. }) => defect = Some(error),
                // Whole batches before the damage are read first. The next fetch then begins at the damage,
                // and fails.
                Err(error) if next_fetch.offset > wanted.start => defect = Some(error),
                Err(error) => return Err(damaged(&partition, wanted.start, &error)),
            }
        }
        Ok(Self {
            partition,
            position: Position::at(wanted.start),
            next_fetch,
            defect,
            size: batches.position(),
            end: wanted.end,
            checks_crcs,
            inflated_size_max: INFLATED_SIZE_MAX,
            inflated_bytes: 0,
            batches: bytes.slice(..batches.position()),
            open: None,
            aborted: Vec::new(),
            aborting_producers: HashSet::new(),
            marks_with: None,
        })
    }

    /// The error for a caller that needs the batch after the last whole one.
    pub(super) fn damage(&self) -> Option<ClusterError> {
        Some(damaged(
            &self.partition,
            self.next_fetch.offset,
            self.defect.as_ref()?,
        ))
    }

    /// True if a transaction has records before `offset`. Call it before any is read.
    pub(super) fn has_transaction_before(&self, offset: i64) -> bool {
        let mut headers = Batches::new(&self.batches).map_while(Result::ok);
        headers.any(|(header, _)| {
            header.is_transactional() && !header.is_control() && header.base_offset < offset
        })
    }

    /// Each transaction is given by its first offset and its producer id.
    pub(super) fn hide_aborted(&mut self, transactions: impl Iterator<Item = (i64, i64)>) {
        self.aborted = transactions.collect();
        self.aborted
            .sort_unstable_by_key(|transaction| Reverse(*transaction));
    }

    /// Shows the unread records to `visit`. Returns true if everything has been read, and false if `visit`
    /// has left a record.
    pub(super) fn read(
        &mut self,
        visit: &mut impl FnMut(&ConsumerRecord<'_>) -> Verdict,
    ) -> Result<bool, ClusterError> {
        let result = self.read_batches(visit);
        result.map_err(|error| damaged(&self.partition, self.position.offset, &error))
    }

    /// Shows all wanted records of the next batch to `visit`. Returns the offsets that the batch spans and
    /// whether it could be read, or `None` if no wanted batch is left. The reading can go on after a failure.
    pub(super) fn read_next_batch(
        &mut self,
        visit: &mut impl FnMut(&ConsumerRecord<'_>),
    ) -> Option<(Range<i64>, Result<(), RecordError>)> {
        let (header, start) = (BatchHeader::parse(&self.batches).ok()?, self.position.offset);
        // The header of an old compressed message has the offset of its last record, not its first.
        let begins_after_end = header.magic >= FIRST_MAGIC_WITH_BATCHES && header.base_offset >= self.end;
        if start >= self.end || begins_after_end {
            return None;
        }
        let mut take = |record: &ConsumerRecord<'_>| {
            visit(record);
            Verdict::Take
        };
        let result = self
            .open_next()
            .and_then(|mut batch| self.read_batch(&mut batch, &mut take));
        self.position = Position::at(header.next_offset().clamp(start, self.end));
        Some((start..self.position.offset, result.map(drop)))
    }

    fn read_batches(
        &mut self,
        visit: &mut impl FnMut(&ConsumerRecord<'_>) -> Verdict,
    ) -> Result<bool, RecordError> {
        while self.position.offset < self.end {
            let mut batch = match self.open.take() {
                Some(batch) => batch,
                None if self.batches.is_empty() => break,
                None => self.open_next()?,
            };
            if !self.read_batch(&mut batch, visit)? {
                self.open = Some(batch);
                return Ok(false);
            }
            // The position moves behind the batch, but not beyond `end` and never back. The last record may
            // not have brought it there, because compaction can remove the last records of a batch, or all of
            // them.
            if batch.next.offset > self.end {
                self.position = Position::at(self.end);
            } else if batch.next.offset >= self.position.offset {
                self.position = batch.next;
            }
        }
        Ok(true)
    }

    /// Returns true if the batch was read to its end, and false if `visit` has left a record.
    fn read_batch(
        &mut self,
        batch: &mut OpenBatch,
        visit: &mut impl FnMut(&ConsumerRecord<'_>) -> Verdict,
    ) -> Result<bool, RecordError> {
        let mut rest = &batch.payload[..];
        while batch.remaining > 0 {
            let (fields, size) = parse_record(rest)?;
            let offset = batch.header.base_offset.wrapping_add(fields.offset_delta.into());
            if (self.position.offset..self.end).contains(&offset) {
                let record = ConsumerRecord {
                    partition: &self.partition,
                    offset,
                    timestamp: record_timestamp(&batch.header, fields.timestamp_delta),
                    timestamp_type: batch.timestamp_type,
                    leader_epoch: batch.next.leader_epoch,
                    delivery_count: None,
                    doubt: batch.doubt,
                    fields,
                };
                if visit(&record) == Verdict::Leave {
                    let read_bytes = batch.payload.len() - rest.len();
                    batch.payload.advance(read_bytes);
                    return Ok(false);
                }
                self.position = Position {
                    offset: offset + 1,
                    leader_epoch: batch.next.leader_epoch,
                };
            }
            rest = &rest[size..];
            batch.remaining -= 1;
        }
        Ok(true)
    }

    fn open_next(&mut self) -> Result<OpenBatch, RecordError> {
        let mut header = BatchHeader::parse(&self.batches)?;
        let mut bytes = self.batches.split_to(header.size_in_bytes());
        if self.checks_crcs {
            check_crc(&bytes)?;
        }
        // These two come from the original header, because `upgraded` does not carry them over.
        let (next, timestamp_type) = (Position::after(&header), header.timestamp_type());
        if header.magic < FIRST_MAGIC_WITH_BATCHES {
            bytes = self.inflate(|limit| upgraded(&bytes, limit))?;
            header = BatchHeader::parse(&bytes)?;
        }
        let is_aborted = self.track_aborted_transactions(&header, &bytes)?;
        let doubt = if is_aborted {
            Some(TransactionDoubt::Aborted)
        } else if self.is_pending(&header) {
            Some(TransactionDoubt::Pending)
        } else {
            None
        };
        let hides_aborted = self.marks_with.is_none();
        let is_hidden = header.is_control() || (is_aborted && hides_aborted);
        let remaining = if is_hidden { 0 } else { header.records_count };
        let mut payload = bytes.slice(RECORD_BATCH_OVERHEAD..);
        if remaining > 0 && header.is_compressed() {
            payload = self.inflate(|limit| Ok(decompress(header.compression()?, &payload, limit)?.into()))?;
        }
        Ok(OpenBatch {
            header,
            timestamp_type,
            payload,
            remaining,
            doubt,
            next,
        })
    }

    fn is_pending(&self, header: &BatchHeader) -> bool {
        let Some(last_stable_offset) = self.marks_with else {
            return false;
        };
        header.is_transactional() && header.last_offset() >= last_stable_offset
    }

    /// Runs `work` with the limit for one batch, and adds the size of its result to `inflated_bytes`.
    fn inflate(
        &mut self,
        work: impl FnOnce(usize) -> Result<Bytes, RecordError>,
    ) -> Result<Bytes, RecordError> {
        let result = work(self.inflated_size_max);
        let size = result.as_ref().map_or(self.inflated_size_max, Bytes::len);
        self.inflated_bytes = self.inflated_bytes.saturating_add(size);
        result
    }

    /// Notes the aborted transactions that begin or end with this batch, and returns true if the batch
    /// belongs to one. It must see each batch once and in order.
    fn track_aborted_transactions(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<bool, RecordError> {
        while let Some((_, producer_id)) = self.aborted.pop_if(|(first, _)| *first <= header.last_offset()) {
            self.aborting_producers.insert(producer_id);
        }
        let is_aborted = header.is_transactional() && self.aborting_producers.contains(&header.producer_id);
        let is_marker = header.is_control() && header.records_count > 0;
        if is_aborted && is_marker && control_type_of(batch)? == ControlRecordType::Abort {
            self.aborting_producers.remove(&header.producer_id);
        }
        Ok(is_aborted)
    }
}

/// Rewrites a message of magic 0 or 1, which old logs still hold, as an uncompressed batch.
fn upgraded(message: &Bytes, size_max: usize) -> Result<Bytes, RecordError> {
    let records = records_of_bounded(message, size_max)?.collect::<Result<Vec<_>, _>>()?;
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: records.first().map_or(0, |record| record.offset),
        ..BatchOptions::default()
    });
    for record in &records {
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.append_with_offset(record.offset, record.timestamp, key, value, &[]);
    }
    builder.build()
}

fn damaged(partition: &TopicPartition, offset: i64, error: &RecordError) -> ClusterError {
    let batch = format!("The batch of {partition} at offset {offset}");
    let message = match error {
        RecordError::InflatedTooLarge { limit } => {
            format!(
                "{batch} inflates to more than {} MiB, which is the most that kavka reads.",
                limit >> 20
            )
        }
        _ => format!("{batch} is invalid: {error}"),
    };
    ClusterError::api(ErrorCode::InvalidRecord, message)
}

#[cfg(test)]
#[path = "records_test.rs"]
pub(super) mod records_test;
