//! Checks a batch before a leader appends it, and assigns its offsets (Kafka's LogValidator). Pure.
//!
//! It accepts and refuses exactly what Kafka 4.4 does, with the same texts. Usually it only walks over the
//! records and makes a new header, without copying or allocating. It copies the batch only if the topic
//! demands another codec or LogAppendTime, or if the header has a wrong largest timestamp.
//!
//! An [`Inspector`] sees the records during the same walk, so that a batch is inflated only once.
//!
//! Sequences and producer epochs are checked in `producer_state`.

use std::fmt;

use bytes::{Bytes, BytesMut};

use crate::AppendOrigin;
use kavka_concepts::TopicPartition;
use kavka_record::checksum::batch_crc;
use kavka_record::compression::Compression;
use kavka_record::decompress::InflatedReader;
use kavka_record::effort::{Allowance, EffortMeter};
use kavka_record::reader::RecordReader;
use kavka_record::writer::{BatchWriter, Written};
use kavka_record::{
    BatchHeader, BatchOptions, Batches, COMPRESSION_CODEC_MASK, CONTROL_MASK, CRC_OFFSET,
    DELETE_HORIZON_MASK, InvalidRecord, NO_TIMESTAMP, RECORD_BATCH_OVERHEAD, RawRecord, RecordError,
    RecordShape, TIMESTAMP_TYPE_MASK, TRANSACTIONAL_MASK, TimestampType, crc_is_valid, record_timestamp,
    walk_inflated, walk_payload,
};

/// An error names at most this many refused records. A compressed batch can hold far more.
pub const RECORD_ERRORS_MAX: usize = 100_000;
/// What each byte of the batch costs of an `Allowance`: for its checksum, for walking over it and for writing
/// it.
const WORK_PER_STORED_BYTE: u64 = 2;

/// A larger record of a compressed batch is not shown to an inspector.
pub const INSPECTED_BYTES_MAX: usize = 32 << 20;

/// Judges the contents of the records of one batch.
pub trait Inspector {
    /// A batch may be walked several times, and this is called before each.
    fn begin(&mut self);

    /// Returns the reason if the record must be refused. The record is `None` if it is too large.
    fn inspect(
        &mut self,
        record: Option<&RawRecord<'_>>,
        allowance: &Allowance,
    ) -> Result<Option<String>, RecordError>;

    /// Is called if no record was refused, and fails if some could not be judged.
    fn conclude(&mut self) -> Result<(), ValidationError>;
}

/// What the topic's configuration demands of an append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatorConfig {
    /// Only error messages use this.
    pub topic_partition: TopicPartition,
    /// `compression.type`. `None` stands for `producer`, which keeps the producer's codec.
    pub compression: Option<Compression>,
    pub compression_level: Option<i32>,
    pub compacted: bool,
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_max_ms: i64,
    /// `max.message.bytes`
    pub max_message_bytes: i32,
    /// `max.decompressed.message.bytes`, which limits each record of a compressed batch.
    pub max_decompressed_message_bytes: i32,
    pub partition_leader_epoch: i32,
}

/// One batch that may be appended. The first 16 bytes of `records`, which hold the base offset and the leader
/// epoch, are not final: write `header.prefix()` instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidatedRecords {
    /// The producer's own bytes, unless the batch had to change.
    pub records: Bytes,
    /// The header as it will be stored, with base offset and leader epoch assigned.
    pub header: BatchHeader,
    pub max_timestamp: i64,
    /// The batch's last offset, which the time index uses, or -1 if it has no timestamp.
    pub(crate) shallow_offset_of_max_timestamp: i64,
    /// The append time where the topic's timestamps are LogAppendTime, else -1.
    pub log_append_time_ms: i64,
    /// True if the batch was rebuilt with another codec.
    pub(crate) rewritten: bool,
}

impl ValidatedRecords {
    pub fn last_offset(&self) -> i64 {
        self.header.last_offset()
    }

    /// Moves the batch to other offsets. Its checksum does not cover them.
    pub(crate) fn assign_first_offset(&mut self, first_offset: i64) {
        // Each record takes one offset. The base offset is set so that the header gives this last offset.
        let last_offset = first_offset + i64::from(self.header.records_count) - 1;
        self.header.base_offset = last_offset.wrapping_sub(i64::from(self.header.last_offset_delta));
        if self.shallow_offset_of_max_timestamp >= 0 {
            self.shallow_offset_of_max_timestamp = last_offset;
        }
    }

    /// Moves a LogAppendTime forward, so that a long validation does not make the log's times go back.
    pub(crate) fn raise_log_append_time(&mut self, now_ms: i64) {
        let has_log_append_time = self.log_append_time_ms >= 0;
        if has_log_append_time && self.log_append_time_ms < now_ms {
            (self.log_append_time_ms, self.max_timestamp) = (now_ms, now_ms);
            self.header.max_timestamp = now_ms;
            self.records = with_header(std::mem::take(&mut self.records), &mut self.header);
        }
    }
}

/// A record that was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordErrorDetail {
    /// The index of the record in its batch (`batchIndex` on the wire).
    pub batch_index: i32,
    pub message: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValidationError {
    /// CORRUPT_MESSAGE
    #[error("{0}")]
    CorruptRecord(String),
    /// INVALID_RECORD
    #[error("{message}")]
    InvalidRecord {
        message: String,
        record_errors: Vec<RecordErrorDetail>,
    },
    /// INVALID_TIMESTAMP
    #[error("{message}")]
    InvalidTimestamp {
        message: String,
        record_errors: Vec<RecordErrorDetail>,
    },
    /// MESSAGE_TOO_LARGE
    #[error("{0}")]
    RecordTooLarge(String),
    /// UNKNOWN_SERVER_ERROR, which Kafka answers for damaged compressed data.
    #[error("{0}")]
    Unexpected(String),
    /// The inspector has asked for a schema. The caller waits for that, and validates the batch again.
    #[error("a schema is being looked up")]
    SchemaAwaited,
    /// The inspector cannot get a schema now, so the producer must try again.
    #[error("{0}")]
    RegistryUnavailable(String),
}

impl ValidationError {
    fn invalid_record(message: impl Into<String>) -> ValidationError {
        ValidationError::InvalidRecord {
            message: message.into(),
            record_errors: Vec::new(),
        }
    }
}

impl From<RecordError> for ValidationError {
    fn from(error: RecordError) -> ValidationError {
        match error {
            RecordError::InvalidRecord(invalid) => ValidationError::invalid_record(invalid.to_string()),
            RecordError::Torn { .. } | RecordError::InvalidLegacyMessage(_) => {
                ValidationError::invalid_record(error.to_string())
            }
            RecordError::SizeTooSmall { size, minimum, .. } => ValidationError::CorruptRecord(format!(
                "Record size {size} is less than the minimum record overhead ({minimum})"
            )),
            RecordError::InvalidMagic { magic, .. } => {
                ValidationError::CorruptRecord(format!("Invalid magic found in record: {magic}"))
            }
            RecordError::InvalidCrc { .. } => ValidationError::CorruptRecord(error.to_string()),
            RecordError::Decompression { .. } => {
                ValidationError::Unexpected("Failed to decompress record stream".to_string())
            }
            RecordError::UnknownCompression(id) => {
                ValidationError::Unexpected(format!("Unknown compression type id: {id}"))
            }
            RecordError::Compression { .. }
            | RecordError::InflatedTooLarge { .. }
            | RecordError::InvalidBatch(_)
            | RecordError::InvalidControlRecord(_) => ValidationError::Unexpected(error.to_string()),
        }
    }
}

/// Checks the records of one append and assigns offsets from `first_offset` on. It fails when it has used
/// the work or the memory that `allowance` grants. The caller can then try again on a thread where long work
/// does no harm.
pub fn validate(
    records: &Bytes,
    first_offset: i64,
    config: &ValidatorConfig,
    now_ms: i64,
    origin: AppendOrigin,
    allowance: &Allowance,
    inspector: Option<&mut dyn Inspector>,
) -> Result<ValidatedRecords, ValidationError> {
    allowance.spend(records.len() as u64 * WORK_PER_STORED_BYTE)?;
    let (header, batch) = single_batch_of(records, config, origin)?;
    let source = header.compression()?;
    let target = config.compression.unwrap_or(source);
    check_client_header(&header, config, origin)?;
    // The batch keeps its payload unless the topic demands another codec. Control records are never
    // compressed.
    let in_place = source == target || (source == Compression::None && header.is_control());
    let checker = || RecordChecker::new(&header, config, now_ms);
    let meter = EffortMeter::for_reading(allowance, source);
    let stays_compressed = in_place && source != Compression::None;
    let inspected = inspector.map(|inspector| inspect(checker(), &batch, stays_compressed, meter, inspector));
    let inspected_max_timestamp = inspected.transpose()?;
    if !in_place {
        let meter = meter.and_writing(target, config.compression_level);
        let reader = RecordReader::limited(&batch, Some(meter), config.max_decompressed_message_bytes)?;
        return rewrite(checker(), reader, first_offset, target);
    }
    let max_timestamp = match inspected_max_timestamp {
        Some(timestamp) => timestamp,
        None => check_in_place(checker(), &batch[RECORD_BATCH_OVERHEAD..], source, meter)?,
    };
    Ok(assign(
        &header,
        batch,
        first_offset,
        config,
        now_ms,
        max_timestamp,
    ))
}

/// Checks the records of a batch that keeps its payload, and returns their largest timestamp.
fn check_in_place<'a>(
    mut checker: RecordChecker<'_>,
    payload: &'a [u8],
    source: Compression,
    meter: EffortMeter<'a>,
) -> Result<i64, ValidationError> {
    let (header, config) = (checker.header, checker.config);
    if header.records_count < 0 {
        return Err(RecordError::from(InvalidRecord::Count(header.records_count)).into());
    }
    if source == Compression::None {
        walk_payload(payload, header.records_count, |record| {
            checker.check_full(&RecordShape::of(record))
        })?;
    } else if header.records_count > 0 {
        let reader = InflatedReader::new(source, payload, header.magic, Some(meter))?;
        let size_max = config.max_decompressed_message_bytes;
        walk_inflated(reader, header.records_count, size_max, |shape| {
            checker.check_partial(shape)
        })?;
    }
    checker.finish(source != Compression::None)
}

/// Like `check_in_place`, but it also shows each record to `inspector`.
fn inspect<'a>(
    mut checker: RecordChecker<'_>,
    batch: &'a [u8],
    stays_compressed: bool,
    meter: EffortMeter<'a>,
    inspector: &mut dyn Inspector,
) -> Result<i64, ValidationError> {
    let (allowance, size_max) = (meter.allowance, checker.config.max_decompressed_message_bytes);
    let mut reader = RecordReader::limited(batch, Some(meter), size_max)?;
    inspector.begin();
    while let Some(record) = reader.next_record()? {
        let (shape, refusal) = record.read_whole(INSPECTED_BYTES_MAX, allowance, |it| {
            inspector.inspect(it, allowance)
        })?;
        match refusal {
            Some(reason) => {
                checker.refuse(format_args!("{reason}"));
                checker.index += 1;
            }
            None if stays_compressed => checker.check_partial(&shape),
            None => checker.check_full(&shape),
        }
    }
    let max_timestamp = checker.finish(stays_compressed)?;
    inspector.conclude().map(|()| max_timestamp)
}

/// Checks each batch, and that there is exactly one. As in Kafka, an incomplete batch at the end is ignored.
fn single_batch_of(
    records: &Bytes,
    config: &ValidatorConfig,
    origin: AppendOrigin,
) -> Result<(BatchHeader, Bytes), ValidationError> {
    let mut first = None;
    let mut has_more = false;
    for batch in Batches::of_bytes(records) {
        let (header, batch) = match batch {
            Ok(batch) => batch,
            Err(RecordError::Torn { .. }) => break,
            Err(error) => return Err(error.into()),
        };
        check_batch(&header, &batch, config, origin)?;
        if first.is_none() {
            first = Some((header, batch));
        } else {
            has_more = true;
        }
    }
    let Some((header, batch)) = first else {
        return Err(ValidationError::invalid_record(
            "Record batch has no batches at all",
        ));
    };
    if header.magic < 2 {
        // Kafka refuses these before the log sees them (ProduceRequest.validateRecords).
        return Err(ValidationError::invalid_record(
            "Produce requests are only allowed to contain record batches with magic version 2",
        ));
    }
    if has_more {
        return Err(ValidationError::invalid_record(
            "Compressed outer record has more than one batch",
        ));
    }
    Ok((header, batch))
}

/// Checks a batch's base offset, size, checksum and codec.
fn check_batch(
    header: &BatchHeader,
    batch: &[u8],
    config: &ValidatorConfig,
    origin: AppendOrigin,
) -> Result<(), ValidationError> {
    let partition = &config.topic_partition;
    if header.magic >= 2 && origin == AppendOrigin::Client && header.base_offset != 0 {
        return Err(ValidationError::invalid_record(format!(
            "The baseOffset of the record batch in the append to {partition} should be 0, but it is {}",
            header.base_offset
        )));
    }
    if header.size_in_bytes() > config.max_message_bytes.max(0) as usize {
        return Err(ValidationError::RecordTooLarge(format!(
            "The record batch size in the append to {partition} is {} bytes which exceeds the maximum configured \
             value of {}).",
            header.size_in_bytes(),
            config.max_message_bytes
        )));
    }
    if !crc_is_valid(batch) {
        return Err(ValidationError::CorruptRecord(format!(
            "Record is corrupt (stored crc = {}) in topic partition {partition}.",
            header.crc
        )));
    }
    header.compression()?;
    Ok(())
}

/// Checks the header of a client's batch.
fn check_client_header(
    header: &BatchHeader,
    config: &ValidatorConfig,
    origin: AppendOrigin,
) -> Result<(), ValidationError> {
    if origin != AppendOrigin::Client {
        return Ok(());
    }
    let partition = &config.topic_partition;
    let (base_offset, last_offset, count) = (header.base_offset, header.last_offset(), header.records_count);
    let count_from_offsets = i64::from(header.last_offset_delta) + 1;
    if count_from_offsets <= 0 {
        return Err(ValidationError::invalid_record(format!(
            "Batch has an invalid offset range: [{base_offset}, {last_offset}] in topic partition {partition}"
        )));
    }
    if count <= 0 {
        return Err(ValidationError::invalid_record(format!(
            "Invalid reported count for record batch: {count} in topic partition {partition}"
        )));
    }
    if count_from_offsets != i64::from(count) {
        return Err(ValidationError::invalid_record(format!(
            "Inconsistent batch offset range [{base_offset}, {last_offset}] and count of records {count} in topic \
             partition {partition}"
        )));
    }
    if header.is_control() {
        return Err(ValidationError::invalid_record(format!(
            "Clients are not allowed to write control records in topic partition {partition}"
        )));
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return Err(ValidationError::invalid_record(format!(
            "Invalid sequence number {} in record batch with producerId {} in topic partition {partition}",
            header.base_sequence, header.producer_id
        )));
    }
    Ok(())
}

/// Checks each record, and collects the errors and the largest timestamp.
struct RecordChecker<'a> {
    header: BatchHeader,
    config: &'a ValidatorConfig,
    now_ms: i64,
    /// The index of the next record.
    index: i32,
    max_timestamp: i64,
    offsets_out_of_order: bool,
    errors: Vec<RecordErrorDetail>,
    errors_total: usize,
    timestamp_refused: bool,
}

impl<'a> RecordChecker<'a> {
    fn new(header: &BatchHeader, config: &'a ValidatorConfig, now_ms: i64) -> RecordChecker<'a> {
        RecordChecker {
            header: *header,
            config,
            now_ms,
            index: 0,
            max_timestamp: NO_TIMESTAMP,
            offsets_out_of_order: false,
            errors: Vec::new(),
            errors_total: 0,
            timestamp_refused: false,
        }
    }

    /// For a record that Kafka reads whole: one of a batch that is uncompressed or is rebuilt.
    #[inline]
    fn check_full(&mut self, shape: &RecordShape) {
        self.check(shape, "DefaultRecord", 0);
    }

    /// For a record of a batch that stays compressed, whose key and value Kafka skips.
    #[inline]
    fn check_partial(&mut self, shape: &RecordShape) {
        self.check(shape, "PartialDefaultRecord", -1);
    }

    /// `name` and `null_size` serve only to reproduce an error text of Kafka. It has the name of the Java
    /// class of the record, and each class prints its own size for a null key or value.
    #[inline]
    fn check(&mut self, shape: &RecordShape, name: &str, null_size: i32) {
        let timestamp = record_timestamp(&self.header, shape.timestamp_delta);
        // Only the first branch that fits is taken. So a batch marked as LogAppendTime is not refused for
        // that in a CreateTime topic, if its records have timestamps. It is stored with the topic's type.
        if self.config.compacted && shape.key_size < 0 {
            let partition = &self.config.topic_partition;
            self.refuse(format_args!(
                "Compacted topic cannot accept message without key in topic partition {partition}"
            ));
        } else if self.config.timestamp_type == TimestampType::CreateTime && timestamp != NO_TIMESTAMP {
            if self.is_out_of_range(timestamp) {
                self.refuse_out_of_range(shape, timestamp);
            }
        } else if self.header.timestamp_type() == TimestampType::LogAppendTime {
            let or_null = |size: i32| if size < 0 { null_size } else { size };
            self.timestamp_refused = true;
            self.refuse(format_args!(
                "Invalid timestamp type in message {name}(offset={}, timestamp={timestamp}, key={} bytes, value={} \
                 bytes). Producer should not set timestamp type to LogAppendTime.",
                self.offset(shape),
                or_null(shape.key_size),
                or_null(shape.value_size),
            ));
        }
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.offsets_out_of_order |= shape.offset_delta != self.index;
        self.index = self.index.wrapping_add(1);
    }

    fn offset(&self, shape: &RecordShape) -> i64 {
        self.header
            .base_offset
            .wrapping_add(i64::from(shape.offset_delta))
    }

    #[inline]
    fn is_out_of_range(&self, timestamp: i64) -> bool {
        let difference = self.now_ms.wrapping_sub(timestamp);
        difference > self.config.timestamp_before_max_ms
            || difference.wrapping_neg() > self.config.timestamp_after_max_ms
    }

    #[cold]
    fn refuse_out_of_range(&mut self, shape: &RecordShape, timestamp: i64) {
        self.timestamp_refused = true;
        self.refuse(format_args!(
            "Timestamp {timestamp} of message with offset {} is out of range. The timestamp should be within [{}, {}]",
            self.offset(shape),
            self.now_ms.wrapping_sub(self.config.timestamp_before_max_ms),
            self.now_ms.wrapping_add(self.config.timestamp_after_max_ms),
        ));
    }

    #[cold]
    fn refuse(&mut self, message: fmt::Arguments<'_>) {
        self.errors_total += 1;
        if self.errors.len() < RECORD_ERRORS_MAX {
            self.errors.push(RecordErrorDetail {
                batch_index: self.index,
                message: Some(message.to_string()),
            });
        }
    }

    /// Returns the largest timestamp, or the errors if any record was refused.
    fn finish(self, stays_compressed: bool) -> Result<i64, ValidationError> {
        if self.errors.is_empty() {
            // The records of a compressed batch must have the offsets 0, 1, 2 and so on. Otherwise Kafka
            // tries to rebuild the batch and fails with this error, because it has skipped the keys and
            // values. It ignores the offsets in an uncompressed batch.
            if stays_compressed && self.offsets_out_of_order {
                return Err(ValidationError::Unexpected(
                    "key is skipped in PartialDefaultRecord".to_string(),
                ));
            }
            return Ok(self.max_timestamp);
        }
        if self.timestamp_refused {
            return Err(ValidationError::InvalidTimestamp {
                message: "One or more records have been rejected due to invalid timestamp".to_string(),
                record_errors: self.errors,
            });
        }
        let shown: Vec<String> = self
            .errors
            .iter()
            .take(3)
            .map(RecordErrorDetail::to_string)
            .collect();
        Err(ValidationError::InvalidRecord {
            message: format!(
                "One or more records have been rejected due to {} record errors in total, and only showing the first \
                 three errors at most: [{}]",
                self.errors_total,
                shown.join(", ")
            ),
            record_errors: self.errors,
        })
    }
}

impl fmt::Display for RecordErrorDetail {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RecordError(batchIndex={}, message=", self.batch_index)?;
        match &self.message {
            Some(message) => write!(formatter, "'{message}')"),
            None => write!(formatter, "null)"),
        }
    }
}

/// Gives the batch its offsets, epoch and timestamps; its payload stays.
fn assign(
    header: &BatchHeader,
    batch: Bytes,
    first_offset: i64,
    config: &ValidatorConfig,
    now_ms: i64,
    max_timestamp: i64,
) -> ValidatedRecords {
    let log_append_time = config.timestamp_type == TimestampType::LogAppendTime;
    let max_timestamp = if log_append_time { now_ms } else { max_timestamp };
    let last_offset = first_offset + i64::from(header.records_count) - 1;
    let mut assigned = BatchHeader {
        base_offset: last_offset.wrapping_sub(i64::from(header.last_offset_delta)),
        partition_leader_epoch: config.partition_leader_epoch,
        ..*header
    };
    let mut records = batch;
    if header.timestamp_type() != config.timestamp_type || header.max_timestamp != max_timestamp {
        // The timestamp type becomes the topic's. The other known attributes stay, and unknown bits go.
        let kept = COMPRESSION_CODEC_MASK | TRANSACTIONAL_MASK | CONTROL_MASK | DELETE_HORIZON_MASK;
        let timestamp_type = if log_append_time { TIMESTAMP_TYPE_MASK } else { 0 };
        assigned.attributes = (header.attributes & kept) | timestamp_type;
        assigned.max_timestamp = max_timestamp;
        records = with_header(records, &mut assigned);
    }
    validated(records, assigned, log_append_time.then_some(now_ms))
}

/// Writes `header` into the batch, and puts the new checksum into both. A batch that others share is copied.
fn with_header(batch: Bytes, header: &mut BatchHeader) -> Bytes {
    let mut batch = BytesMut::from(batch);
    batch[..RECORD_BATCH_OVERHEAD].copy_from_slice(&header.encode());
    header.crc = batch_crc(&batch);
    batch[CRC_OFFSET..CRC_OFFSET + 4].copy_from_slice(&header.crc.to_be_bytes());
    batch.freeze()
}

fn validated(records: Bytes, header: BatchHeader, log_append_time_ms: Option<i64>) -> ValidatedRecords {
    let max_timestamp = header.max_timestamp;
    ValidatedRecords {
        records,
        header,
        max_timestamp,
        shallow_offset_of_max_timestamp: if max_timestamp > NO_TIMESTAMP {
            header.last_offset()
        } else {
            -1
        },
        log_append_time_ms: log_append_time_ms.unwrap_or(NO_TIMESTAMP),
        rewritten: false,
    }
}

/// Rebuilds the batch with the topic's codec. Once it is too large, the rest is only checked, because Kafka
/// reports a bad record first.
fn rewrite(
    mut checker: RecordChecker<'_>,
    mut reader: RecordReader<'_>,
    first_offset: i64,
    target: Compression,
) -> Result<ValidatedRecords, ValidationError> {
    let (header, config, now_ms) = (checker.header, checker.config, checker.now_ms);
    let log_append_time = config.timestamp_type == TimestampType::LogAppendTime;
    let options = BatchOptions {
        base_offset: first_offset,
        partition_leader_epoch: config.partition_leader_epoch,
        compression: target,
        compression_level: config.compression_level,
        timestamp_type: config.timestamp_type,
        log_append_time_ms: now_ms,
        producer_id: header.producer_id,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        is_transactional: header.is_transactional(),
        is_control: header.is_control(),
        delete_horizon_ms: None,
    };
    let mut writer = BatchWriter::new(options, config.max_message_bytes.max(0) as usize);
    while let Some(record) = reader.next_record()? {
        // After a refused record the batch will not be used, so the rest is only read and checked.
        let shape = match checker.errors.is_empty() {
            true => writer.copy(writer.next_offset(), record)?,
            false => record.visit(|_| {})?,
        };
        checker.check_full(&shape);
    }
    let stays_compressed = false;
    checker.finish(stays_compressed)?;
    let records = match writer.finish()? {
        Written::Batch(records) => records,
        Written::TooLarge(size) => {
            return Err(ValidationError::RecordTooLarge(format!(
                "Message batch size is {size} bytes in append to partition {} which exceeds the maximum configured \
                 size of {}.",
                config.topic_partition, config.max_message_bytes
            )));
        }
    };
    let header = BatchHeader::parse(&records)?;
    Ok(ValidatedRecords {
        rewritten: true,
        ..validated(records, header, log_append_time.then_some(now_ms))
    })
}

#[cfg(test)]
#[path = "validator_test.rs"]
mod validator_test;
