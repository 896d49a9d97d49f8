//! Turns what a source has sent into the batches of one copy append. Pure.
//!
//! A batch is not inflated, unless it has an old format, lacks its largest timestamp, or begins below the
//! offset that is wanted.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use kavka_concepts::copy_append::{OpenTransaction, PRODUCER_ID_SHIFT};
use kavka_record::checksum::batch_crc;
use kavka_record::control_record::{
    ControlRecordType, EndTransactionMarker, control_batch, end_transaction_marker_of,
};
use kavka_record::reader::DECODED_SIZE_MAX;
use kavka_record::{
    BatchBuilder, BatchHeader, BatchOptions, Batches, CRC_OFFSET, DELETE_HORIZON_MASK, NO_TIMESTAMP,
    RECORD_BATCH_OVERHEAD, RecordError, TimestampType, check_crc, empty_batch, increment_sequence,
    records_of_bounded,
};

/// By default a broker closes the connection at a request of 100 MiB, which would hold up other partitions.
const BATCH_BYTES_MAX: usize = 90 << 20;

#[derive(Debug, Default)]
pub struct Copies {
    pub bytes: BytesMut,
    pub offsets: Range<i64>,
    /// The source's leader epochs, each with its first offset here.
    pub epochs: Vec<(i32, i64)>,
    /// From this offset on, the source lacks some records.
    pub first_gap: Option<i64>,
}

/// True for a control batch that is no marker, such as a vendor's own.
pub(crate) fn is_foreign_control(header: &BatchHeader, batch: &Bytes) -> bool {
    header.is_control() && header.records_count > 0 && matches!(end_transaction_marker_of(batch), Ok(None))
}

pub fn check_batch(header: &BatchHeader, batch: &Bytes) -> Result<(), RecordError> {
    check_crc(batch)?;
    if batch.len() > BATCH_BYTES_MAX {
        return Err(RecordError::InvalidBatch("it is larger than 90 MiB"));
    }
    if header.last_offset_delta < 0 || !(0..i64::MAX / 2).contains(&header.base_offset) {
        return Err(RecordError::InvalidBatch("its offsets make no sense"));
    }
    Ok(())
}

/// Only the bits above the shift wrap round, so different producers stay different.
fn shifted(producer_id: i64) -> i64 {
    producer_id
        .checked_add(PRODUCER_ID_SHIFT)
        .unwrap_or(PRODUCER_ID_SHIFT + producer_id % PRODUCER_ID_SHIFT)
}

impl Copies {
    pub fn at(offset: i64) -> Self {
        Self {
            offsets: offset..offset,
            ..Self::default()
        }
    }

    /// Copies the batches that were fetched at `offset`. It ends before a bad batch, and fails if that is the
    /// first.
    pub fn of(fetched: &Bytes, offset: i64) -> Result<Self, RecordError> {
        let mut copies = Self::at(offset);
        copies.bytes.reserve(fetched.len());
        for batch in Batches::of_bytes(fetched) {
            if matches!(batch, Err(RecordError::Torn { .. })) {
                break;
            }
            match batch.and_then(|(header, batch)| copies.add(header, batch)) {
                Ok(()) => {}
                Err(error) if copies.offsets.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(copies)
    }

    /// Stands for `offsets`, which the source does not have. The first of them take abort markers for
    /// `open`, so there must be enough.
    pub fn of_gap(
        offsets: Range<i64>,
        epoch: i32,
        open: &[OpenTransaction],
        now_ms: i64,
    ) -> Result<Self, RecordError> {
        let mut copies = Self::at(offsets.start);
        (copies.epochs, copies.first_gap) = (vec![(epoch, offsets.start)], Some(offsets.start));
        for transaction in open {
            let options = BatchOptions {
                base_offset: copies.offsets.end,
                producer_id: transaction.producer_id,
                producer_epoch: transaction.producer_epoch,
                is_transactional: true,
                ..BatchOptions::default()
            };
            let marker = EndTransactionMarker {
                control_type: ControlRecordType::Abort,
                coordinator_epoch: transaction.coordinator_epoch.max(0),
            };
            copies.bytes.extend_from_slice(&control_batch(
                options,
                marker.control_type,
                &marker.value(),
                now_ms,
            )?);
            copies.offsets.end += 1;
        }
        if copies.offsets.end < offsets.end {
            copies.fill(offsets.end - 1)?;
        }
        Ok(copies)
    }

    pub fn add(&mut self, mut header: BatchHeader, mut batch: Bytes) -> Result<(), RecordError> {
        check_batch(&header, &batch)?;
        let (from, epoch) = (self.offsets.end, header.partition_leader_epoch);
        if header.next_offset() <= from {
            return Ok(());
        }
        if header.magic < 2 || (header.base_offset < from && !header.is_control()) {
            batch = rebuilt(&header, &batch, from)?;
            header = BatchHeader::parse(&batch)?;
        }
        if header.base_offset > from || header.records_count <= header.last_offset_delta {
            self.first_gap.get_or_insert(from);
        }
        if self.epochs.last().is_none_or(|(last, _)| *last != epoch) {
            self.epochs.push((epoch, from));
        }
        if is_foreign_control(&header, &batch) {
            return self.fill(header.last_offset());
        }
        if header.base_offset < from {
            return Err(RecordError::InvalidBatch("a marker spans several offsets"));
        }
        self.begin_before(header.base_offset)?;
        self.push(header, &batch);
        Ok(())
    }

    fn push(&mut self, mut header: BatchHeader, batch: &Bytes) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(batch);
        self.offsets.end = header.next_offset();
        let largest_timestamp = omitted_largest_timestamp(&header, batch);
        if !header.has_producer_id() && header.delete_horizon_ms().is_none() && largest_timestamp.is_none() {
            return;
        }
        header.max_timestamp = largest_timestamp.unwrap_or(header.max_timestamp);
        if header.has_producer_id() {
            header.producer_id = shifted(header.producer_id);
        }
        // The source's horizon may have passed. Without it, the destination's followers and consumers get
        // their full time to see a tombstone. The records' timestamps still count from the same base.
        header.attributes &= !DELETE_HORIZON_MASK;
        let copy = &mut self.bytes[start..];
        copy[..RECORD_BATCH_OVERHEAD].copy_from_slice(&header.encode());
        let crc = batch_crc(copy);
        copy[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&crc.to_be_bytes());
    }

    /// A copy append may not begin with a gap.
    fn begin_before(&mut self, offset: i64) -> Result<(), RecordError> {
        match self.offsets.is_empty() && offset > self.offsets.end {
            true => self.fill(self.offsets.end),
            false => Ok(()),
        }
    }

    pub fn fill(&mut self, offset: i64) -> Result<(), RecordError> {
        self.begin_before(offset)?;
        self.bytes.extend_from_slice(&filler(offset)?);
        self.offsets.end = offset + 1;
        Ok(())
    }
}

/// Older versions of Sarama leave it at -1, and some brokers store that. No search by time would find the
/// batch.
fn omitted_largest_timestamp(header: &BatchHeader, batch: &Bytes) -> Option<i64> {
    if header.max_timestamp != NO_TIMESTAMP || header.base_timestamp == NO_TIMESTAMP {
        return None;
    }
    let records = records_of_bounded(batch, DECODED_SIZE_MAX).ok()?;
    records.map_while(Result::ok).map(|it| it.timestamp).max()
}

fn filler(base_offset: i64) -> Result<Bytes, RecordError> {
    empty_batch(
        BatchOptions {
            base_offset,
            ..BatchOptions::default()
        },
        base_offset,
        NO_TIMESTAMP,
    )
}

/// The records from offset `from` on, in today's format.
fn rebuilt(header: &BatchHeader, batch: &Bytes, from: i64) -> Result<Bytes, RecordError> {
    let (mut builder, compression) = (None, header.compression()?);
    let options = |base_offset: i64| BatchOptions {
        base_offset,
        compression,
        timestamp_type: match header.timestamp_type() {
            TimestampType::NoTimestampType => TimestampType::CreateTime,
            known => known,
        },
        log_append_time_ms: header.max_timestamp,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: match header.has_sequence() {
            true => increment_sequence(header.base_sequence, (base_offset - header.base_offset) as i32),
            false => header.base_sequence,
        },
        is_transactional: header.is_transactional(),
        ..BatchOptions::default()
    };
    for record in records_of_bounded(batch, DECODED_SIZE_MAX)? {
        let record = record?;
        if record.offset > header.last_offset() {
            return Err(RecordError::InvalidBatch("a record lies beyond its last offset"));
        }
        if record.offset >= from {
            let headers = Vec::from_iter(
                record
                    .headers
                    .iter()
                    .map(|(key, value)| (&key[..], value.as_deref())),
            );
            builder
                .get_or_insert_with(|| BatchBuilder::new(options(record.offset)))
                .append_with_offset(
                    record.offset,
                    record.timestamp,
                    record.key.as_deref(),
                    record.value.as_deref(),
                    &headers,
                );
        }
    }
    let Some(mut builder) = builder else {
        return filler(header.last_offset());
    };
    builder.override_last_offset(header.last_offset());
    builder.build()
}

#[cfg(test)]
#[path = "batches_test.rs"]
mod batches_test;
