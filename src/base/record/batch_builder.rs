//! Builds a batch of magic 2 from records in memory. `writer` builds on it for batches of any size.
//!
//! Offsets must increase. The base timestamp is the first record's, unless there is a delete horizon. Invalid
//! input makes [`BatchBuilder::build`] fail, and never causes a panic.

use bytes::{BufMut, Bytes, BytesMut};

use crate::checksum::batch_crc;
use crate::compression::{Compression, compress};
use crate::record_batch::{
    CONTROL_MASK, CRC_OFFSET, DELETE_HORIZON_MASK, TIMESTAMP_TYPE_MASK, TRANSACTIONAL_MASK,
};
use crate::varint::{put_varint, put_varlong, size_of_varint, size_of_varlong};
use crate::{
    BatchHeader, LOG_OVERHEAD, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
    NO_TIMESTAMP, RECORD_BATCH_OVERHEAD, RawRecord, RecordError, TimestampType,
};

/// The key and value of a record header.
pub type HeaderRef<'a> = (&'a [u8], Option<&'a [u8]>);

/// The fields of a batch's header that do not follow from its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchOptions {
    pub base_offset: i64,
    pub partition_leader_epoch: i32,
    pub compression: Compression,
    /// `None` stands for the codec's default level.
    pub compression_level: Option<i32>,
    pub timestamp_type: TimestampType,
    /// The max timestamp of a LogAppendTime batch.
    pub log_append_time_ms: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub is_transactional: bool,
    pub is_control: bool,
    pub delete_horizon_ms: Option<i64>,
}

impl Default for BatchOptions {
    fn default() -> BatchOptions {
        BatchOptions {
            base_offset: 0,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            compression: Compression::None,
            compression_level: None,
            timestamp_type: TimestampType::CreateTime,
            log_append_time_ms: NO_TIMESTAMP,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            base_sequence: NO_SEQUENCE,
            is_transactional: false,
            is_control: false,
            delete_horizon_ms: None,
        }
    }
}

impl BatchOptions {
    fn attributes(&self) -> i16 {
        let mut attributes = i16::from(self.compression.id());
        if self.timestamp_type == TimestampType::LogAppendTime {
            attributes |= TIMESTAMP_TYPE_MASK;
        }
        if self.is_transactional {
            attributes |= TRANSACTIONAL_MASK;
        }
        if self.is_control {
            attributes |= CONTROL_MASK;
        }
        if self.delete_horizon_ms.is_some() {
            attributes |= DELETE_HORIZON_MASK;
        }
        attributes
    }

    fn check_producer(&self) -> Result<(), RecordError> {
        let invalid = |what| Err(RecordError::InvalidBatch(what));
        if self.producer_id == NO_PRODUCER_ID {
            return if self.is_transactional {
                invalid("a transaction needs a producer id")
            } else {
                Ok(())
            };
        }
        if self.producer_epoch < 0 {
            return invalid("a producer id needs an epoch");
        }
        if self.base_sequence < 0 && !self.is_control {
            return invalid("a producer id needs a sequence");
        }
        Ok(())
    }

    /// The fields that follow from the records have placeholders.
    fn header(&self) -> BatchHeader {
        BatchHeader {
            base_offset: self.base_offset,
            batch_length: 0,
            partition_leader_epoch: self.partition_leader_epoch,
            magic: 2,
            crc: 0,
            attributes: self.attributes(),
            last_offset_delta: 0,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.base_sequence,
            records_count: 0,
        }
    }
}

/// Builds a batch without records. Compaction leaves one to preserve a producer's last sequence and offset.
pub fn empty_batch(
    options: BatchOptions,
    last_offset: i64,
    max_timestamp: i64,
) -> Result<Bytes, RecordError> {
    let options = BatchOptions {
        compression: Compression::None,
        delete_horizon_ms: None,
        ..options
    };
    let last_offset_delta = offset_delta(&options, last_offset)?;
    let header = BatchHeader {
        last_offset_delta,
        max_timestamp,
        ..options.header()
    };
    finish_batch(header, BytesMut::zeroed(RECORD_BATCH_OVERHEAD))
}

fn offset_delta(options: &BatchOptions, offset: i64) -> Result<i32, RecordError> {
    let delta = offset
        .checked_sub(options.base_offset)
        .and_then(|delta| i32::try_from(delta).ok());
    let delta = delta.filter(|delta| *delta >= 0);
    delta.ok_or(RecordError::InvalidBatch("an offset is out of the batch's range"))
}

/// Writes the header, with the length and the CRC, into the space that `batch` has for it at its start.
pub fn finish_batch(mut header: BatchHeader, mut batch: BytesMut) -> Result<Bytes, RecordError> {
    let length = i32::try_from(batch.len() - LOG_OVERHEAD);
    header.batch_length = length.map_err(|_| RecordError::InvalidBatch("it would be larger than 2 GiB"))?;
    batch[..RECORD_BATCH_OVERHEAD].copy_from_slice(&header.encode());
    let crc = batch_crc(&batch);
    batch[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&crc.to_be_bytes());
    Ok(batch.freeze())
}

#[derive(Debug)]
pub struct BatchBuilder {
    options: BatchOptions,
    /// Space for the header, followed by the records.
    batch: BytesMut,
    count: i32,
    base_timestamp: Option<i64>,
    max_timestamp: i64,
    last_offset: Option<i64>,
    /// Why a record was refused. Later records are ignored, and `build` returns this error.
    failure: Option<RecordError>,
}

impl BatchBuilder {
    pub fn new(options: BatchOptions) -> BatchBuilder {
        BatchBuilder {
            options,
            batch: BytesMut::zeroed(RECORD_BATCH_OVERHEAD),
            count: 0,
            base_timestamp: options.delete_horizon_ms,
            max_timestamp: NO_TIMESTAMP,
            last_offset: None,
            failure: None,
        }
    }

    pub fn options(&self) -> &BatchOptions {
        &self.options
    }

    /// Appends a record with the next offset.
    pub fn append(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderRef<'_>],
    ) {
        self.append_with_offset(self.next_offset(), timestamp, key, value, headers);
    }

    /// Appends a record with an offset of its own, above those before it (compaction leaves gaps).
    pub fn append_with_offset(
        &mut self,
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderRef<'_>],
    ) {
        let mut encoded = BytesMut::new();
        for (key, value) in headers {
            put_sized(&mut encoded, Some(key));
            put_sized(&mut encoded, *value);
        }
        self.append_encoded(offset, timestamp, key, value, headers.len(), &encoded);
    }

    /// Appends a record of another batch with a new offset.
    pub fn append_raw(&mut self, offset: i64, timestamp: i64, record: &RawRecord<'_>) {
        let count = record.header_count.max(0) as usize;
        self.append_encoded(offset, timestamp, record.key, record.value, count, record.headers);
    }

    fn append_encoded(
        &mut self,
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        header_count: usize,
        headers: &[u8],
    ) {
        let size = fields_size(key, value, header_count, headers.len());
        let has_begun = self.begin_record(offset, timestamp, size);
        if has_begun {
            put_sized(&mut self.batch, key);
            put_sized(&mut self.batch, value);
            put_varint(&mut self.batch, header_count as i32);
            self.batch.put_slice(headers);
        }
    }

    /// Writes the start of a record: its size, attributes, timestamp and offset. The caller must then add the
    /// key, the value and the headers, which take `fields_size` bytes. If the batch has failed, this writes
    /// nothing and returns false.
    pub(super) fn begin_record(&mut self, offset: i64, timestamp: i64, fields_size: usize) -> bool {
        if self.failure.is_some() {
            return false;
        }
        if let Err(reason) = self.try_begin_record(offset, timestamp, fields_size) {
            self.failure = Some(RecordError::InvalidBatch(reason));
            return false;
        }
        true
    }

    fn try_begin_record(
        &mut self,
        offset: i64,
        timestamp: i64,
        fields_size: usize,
    ) -> Result<(), &'static str> {
        const BAD_OFFSET: &str = "an offset is out of the batch's range or order";
        if self.last_offset.is_some_and(|last_offset| offset <= last_offset) {
            return Err(BAD_OFFSET);
        }
        let delta = offset_delta(&self.options, offset).map_err(|_| BAD_OFFSET)?;
        let count = self.count.checked_add(1).ok_or(BAD_OFFSET)?;
        if timestamp < NO_TIMESTAMP {
            return Err("a time stamp is negative");
        }
        let base_timestamp = *self.base_timestamp.get_or_insert(timestamp);
        let timestamp_delta = timestamp.wrapping_sub(base_timestamp);
        let size = body_size(delta, timestamp_delta, fields_size);
        // The margin of 16 bytes leaves room for the varint of the record's size.
        if self.batch.len() + size > i32::MAX as usize - 16 {
            return Err("it would be larger than 2 GiB");
        }
        put_varint(&mut self.batch, size as i32);
        // The attributes of a record are unused.
        self.batch.put_u8(0);
        put_varlong(&mut self.batch, timestamp_delta);
        put_varint(&mut self.batch, delta);
        self.count = count;
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.last_offset = Some(offset);
        Ok(())
    }

    /// Space for the header, followed by the encoded records.
    pub fn bytes(&mut self) -> &mut BytesMut {
        &mut self.batch
    }

    /// Lets the batch end at an offset above its last record's, as compaction does.
    pub fn override_last_offset(&mut self, last_offset: i64) {
        self.last_offset = Some(last_offset);
    }

    pub fn count(&self) -> i32 {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn next_offset(&self) -> i64 {
        self.last_offset.map_or(self.options.base_offset, |last_offset| {
            last_offset.wrapping_add(1)
        })
    }

    pub fn max_timestamp(&self) -> i64 {
        self.max_timestamp
    }

    /// The size of the batch if it were built now without compression.
    pub fn estimated_size_in_bytes(&self) -> usize {
        self.batch.len()
    }

    /// Whether the batch stays within `batch_size_max` (uncompressed) with one more record.
    pub fn has_room_for(
        &self,
        batch_size_max: usize,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[HeaderRef<'_>],
    ) -> bool {
        let delta = offset_delta(&self.options, self.next_offset()).unwrap_or(i32::MAX);
        let timestamp_delta = timestamp.wrapping_sub(self.base_timestamp.unwrap_or(timestamp));
        let headers_size: usize = headers
            .iter()
            .map(|(key, value)| sized(Some(key)) + sized(*value))
            .sum();
        let size = body_size(
            delta,
            timestamp_delta,
            fields_size(key, value, headers.len(), headers_size),
        );
        self.batch.len() + size_of_varlong(size as i64) + size <= batch_size_max
    }

    /// The header without its length and CRC.
    pub fn header(&self) -> Result<BatchHeader, RecordError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        self.options.check_producer()?;
        let last_offset = match self.last_offset {
            Some(last_offset) if self.count > 0 => last_offset,
            _ => return Err(RecordError::InvalidBatch("it has no records")),
        };
        Ok(BatchHeader {
            last_offset_delta: offset_delta(&self.options, last_offset)?,
            base_timestamp: self.base_timestamp.unwrap_or(NO_TIMESTAMP),
            max_timestamp: match self.options.timestamp_type {
                TimestampType::LogAppendTime => self.options.log_append_time_ms,
                _ => self.max_timestamp,
            },
            records_count: self.count,
            ..self.options.header()
        })
    }

    /// The finished batch with its CRC. A batch without records is an error: see [`empty_batch`].
    pub fn build(self) -> Result<Bytes, RecordError> {
        let header = self.header()?;
        if self.options.compression == Compression::None {
            return finish_batch(header, self.batch);
        }
        let payload = &self.batch[RECORD_BATCH_OVERHEAD..];
        let compressed = compress(self.options.compression, self.options.compression_level, payload)?;
        let mut batch = BytesMut::with_capacity(RECORD_BATCH_OVERHEAD + compressed.len());
        batch.put_bytes(0, RECORD_BATCH_OVERHEAD);
        batch.put_slice(&compressed);
        finish_batch(header, batch)
    }
}

/// The size of a record behind its own size field. The 1 is its byte of attributes.
fn body_size(offset_delta: i32, timestamp_delta: i64, fields_size: usize) -> usize {
    1 + size_of_varint(offset_delta) + size_of_varlong(timestamp_delta) + fields_size
}

/// The encoded size of a record's key, value and headers.
pub(super) fn fields_size(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    header_count: usize,
    headers_size: usize,
) -> usize {
    sized(key) + sized(value) + size_of_varlong(header_count as i64) + headers_size
}

/// The encoded size of a key or value, including its length prefix. Null is the length -1, in one byte.
fn sized(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| size_of_varlong(bytes.len() as i64) + bytes.len())
}

fn put_sized(buffer: &mut BytesMut, bytes: Option<&[u8]>) {
    match bytes {
        Some(bytes) => {
            put_varlong(buffer, bytes.len() as i64);
            buffer.put_slice(bytes);
        }
        None => put_varint(buffer, -1),
    }
}

#[cfg(test)]
#[path = "batch_builder_test.rs"]
mod batch_builder_test;
