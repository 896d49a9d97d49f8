//! Encodes and decodes the batches of the metadata log and of snapshots. Pure.
//!
//! A batch is uncompressed, has no producer and has one timestamp. It holds either metadata records without
//! keys, or control records.

use bytes::{Bytes, BytesMut};

use super::control::ControlRecord;
use crate::{CommittedBatch, MetadataRecord, OffsetAndEpoch};
use kavka_protocol::records::VersionedRecord;
use kavka_record::reader::DECODED_SIZE_MAX;
use kavka_record::{
    BatchBuilder, BatchHeader, BatchOptions, Batches, RecordError, crc_is_valid, records_of_bounded,
};

/// Kafka's `MAX_BATCH_SIZE_BYTES`.
pub(crate) const MAX_BATCH_SIZE_BYTES: usize = 8 * 1024 * 1024;

/// Says what is wrong with a batch. The caller adds the name of the file.
pub(crate) type BatchError = String;

pub(crate) fn encode_data_batch(
    base_offset: i64,
    epoch: i32,
    timestamp: i64,
    records: &[VersionedRecord],
) -> Result<Bytes, BatchError> {
    let mut batch = BatchBuilder::new(BatchOptions {
        base_offset,
        partition_leader_epoch: epoch,
        ..BatchOptions::default()
    });
    let mut value = BytesMut::new();
    for (record, version) in records {
        value.clear();
        record
            .encode_framed(*version, &mut value)
            .map_err(|error| error.to_string())?;
        batch.append(timestamp, None, Some(&value), &[]);
    }
    batch.build().map_err(|error| error.to_string())
}

pub(crate) fn encode_control_batch(
    base_offset: i64,
    epoch: i32,
    timestamp: i64,
    records: &[ControlRecord],
) -> Result<Bytes, BatchError> {
    let mut batch = BatchBuilder::new(BatchOptions {
        base_offset,
        partition_leader_epoch: epoch,
        is_control: true,
        ..BatchOptions::default()
    });
    for record in records {
        let value = record.encode_value().map_err(|error| error.to_string())?;
        batch.append(timestamp, Some(&record.control_type().key()), Some(&value), &[]);
    }
    batch.build().map_err(|error| error.to_string())
}

/// A batch with its records decoded; one of the two lists is empty.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DecodedBatch {
    pub header: BatchHeader,
    pub records: Vec<MetadataRecord>,
    pub control_records: Vec<ControlRecord>,
}

impl DecodedBatch {
    pub fn into_committed(self) -> CommittedBatch {
        CommittedBatch {
            base_offset: self.header.base_offset,
            last_offset: self.header.last_offset(),
            epoch: self.header.partition_leader_epoch,
            append_timestamp: self.header.max_timestamp,
            size_in_bytes: self.header.size_in_bytes(),
            records: self.records,
        }
    }
}

/// Checks the CRC and decodes every record. Like Kafka, it refuses data records with keys or headers.
pub(crate) fn decode_batch(header: BatchHeader, batch: &Bytes) -> Result<DecodedBatch, BatchError> {
    if !crc_is_valid(batch) {
        return Err(format!(
            "the batch at offset {} fails its CRC",
            header.base_offset
        ));
    }
    let mut decoded = DecodedBatch {
        header,
        records: Vec::new(),
        control_records: Vec::new(),
    };
    let at = |offset: i64, reason: &str| format!("the record at offset {offset}: {reason}");
    for record in records_of_bounded(batch, DECODED_SIZE_MAX).map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        let Some(value) = record.value else {
            return Err(at(record.offset, "has no value"));
        };
        if header.is_control() {
            let Some(key) = record.key else {
                return Err(at(record.offset, "is a control record without a key"));
            };
            let control =
                ControlRecord::decode(&key, &value).map_err(|error| at(record.offset, &error.to_string()))?;
            decoded.control_records.push(control);
        } else {
            if record.key.is_some() {
                return Err(at(record.offset, "has a key"));
            }
            if !record.headers.is_empty() {
                return Err(at(record.offset, "has headers"));
            }
            let (record, _version) = MetadataRecord::decode_framed(value)
                .map_err(|error| at(record.offset, &error.to_string()))?;
            decoded.records.push(record);
        }
    }
    Ok(decoded)
}

/// The control records of whole batches, with their offsets.
pub(crate) fn control_records(batches: &Bytes) -> Result<Vec<(i64, ControlRecord)>, BatchError> {
    let mut found = Vec::new();
    for batch in Batches::of_bytes(batches) {
        let (header, batch) = batch.map_err(|error| error.to_string())?;
        if header.is_control() {
            let offsets = header.base_offset..;
            found.extend(offsets.zip(decode_batch(header, &batch)?.control_records));
        }
    }
    Ok(found)
}

/// Returns the fetched batches that may follow a log that ends at `end`. It stops without an error at:
/// - A batch that is cut off. A leader cuts its answer at the size limit.
/// - A batch of an epoch above `leader_epoch`. Kafka reads its file only while it sends the answer, and by
///   then the file can hold batches of a later leader.
pub(crate) fn appendable_prefix(
    fetched: &Bytes,
    mut end: OffsetAndEpoch,
    leader_epoch: i32,
) -> Result<Bytes, BatchError> {
    let mut length = 0;
    for batch in Batches::of_bytes(fetched) {
        let (header, batch) = match batch {
            Ok((header, _)) if header.partition_leader_epoch > leader_epoch => break,
            Err(RecordError::Torn { .. }) => break,
            batch => batch.map_err(|error| error.to_string())?,
        };
        let (offset, epoch) = (header.base_offset, header.partition_leader_epoch);
        if !crc_is_valid(&batch) {
            return Err(format!("the batch at offset {offset} fails its CRC"));
        }
        let continues_log = offset == end.offset && epoch >= end.epoch;
        if !continues_log || header.next_offset() <= offset {
            return Err(format!(
                "the batch at offset {offset} of epoch {epoch} cannot follow {end}"
            ));
        }
        end = OffsetAndEpoch::new(header.next_offset(), epoch);
        length += batch.len();
    }
    Ok(fetched.slice(..length))
}

#[cfg(test)]
#[path = "records_test.rs"]
mod records_test;
