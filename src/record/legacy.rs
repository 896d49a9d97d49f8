//! Reads the messages of magic 0 and 1, which Kafka wrote before version 0.11.
//!
//! ```text
//! offset i64 | size i32 | crc u32 | magic i8 | attributes i8 | [timestamp i64, magic 1] | key | value
//! ```
//!
//! The CRC-32 (IEEE) covers everything from the magic byte on. A *wrapper* is a message whose value holds
//! compressed messages, and its offset is that of the last one. The inner offsets are relative to the first
//! in magic 1, and absolute in magic 0.

use bytes::{Bytes, BytesMut};

use crate::record::decompress::InflatedReader;
use crate::record::effort::EffortMeter;
use crate::record::reader::{Fields, RecordReader, StreamedRecord};
use crate::record::record_batch::{read_i32, read_i64};
use crate::record::{
    BatchHeader, Compression, LOG_OVERHEAD, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID,
    NO_SEQUENCE, NO_TIMESTAMP, RawRecord, Record, RecordError, TimestampType,
};

/// The bytes for CRC, magic, attributes, key size and value size.
pub const RECORD_OVERHEAD_V0: usize = 14;
/// Magic 1 adds a timestamp.
pub const RECORD_OVERHEAD_V1: usize = 22;
/// A message in a wrapper is held whole, so it may inflate to no more than this.
const INNER_SIZE_MAX: usize = 128 << 20;

pub(crate) fn record_overhead(magic: i8) -> usize {
    if magic == 0 {
        RECORD_OVERHEAD_V0
    } else {
        RECORD_OVERHEAD_V1
    }
}

/// The caller has checked that the magic byte is 0 or 1.
pub(crate) fn parse_header(bytes: &[u8]) -> Option<BatchHeader> {
    // The positions are those of the layout above: size 8, CRC 12, magic 16, attributes 17, timestamp 18.
    let magic = *bytes.get(16)? as i8;
    bytes.get(..LOG_OVERHEAD + record_overhead(magic))?;
    let max_timestamp = if magic == 0 {
        NO_TIMESTAMP
    } else {
        read_i64(bytes, 18)?
    };
    Some(BatchHeader {
        base_offset: read_i64(bytes, 0)?,
        batch_length: read_i32(bytes, 8)?,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        magic,
        crc: read_i32(bytes, 12)? as u32,
        attributes: i16::from(*bytes.get(17)?),
        last_offset_delta: 0,
        base_timestamp: max_timestamp,
        max_timestamp,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        base_sequence: NO_SEQUENCE,
        records_count: -1,
    })
}

/// CRC-32 of a whole message.
pub(crate) fn compute_crc(message: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(message.get(16..).unwrap_or_default());
    crc.sum()
}

/// The offset of the first record: for a wrapper, of its first inner message.
pub fn base_offset(message: &Bytes) -> Result<i64, RecordError> {
    let header = BatchHeader::parse(message)?;
    if !header.is_compressed() {
        return Ok(header.base_offset);
    }
    let mut reader = RecordReader::new(message)?;
    let first = reader.next_record()?;
    Ok(first.map_or(header.base_offset, |record| record.offset))
}

/// Returns the message as a record or, for a wrapper, the messages in it.
pub fn records(message: &Bytes, inflated_size_max: usize) -> Result<Vec<Record>, RecordError> {
    let header = BatchHeader::parse(message)?;
    let mut messages = Messages::new(message, header, None)?;
    if header.is_compressed() && messages.inflated_size > inflated_size_max {
        let limit = inflated_size_max;
        return Err(RecordError::InflatedTooLarge { limit });
    }
    let mut records = Vec::new();
    while let Some(record) = messages.next_record()? {
        records.push(record.keep_whole(usize::MAX)?);
    }
    Ok(records)
}

/// Reads a plain message, or the messages in a wrapper with their absolute offsets and timestamps.
pub(super) struct Messages<'a> {
    outer: BatchHeader,
    message: &'a [u8],
    /// `None` for a plain message.
    inner: Option<InflatedReader<'a>>,
    meter: Option<EffortMeter<'a>>,
    remaining: usize,
    pub(super) inflated_size: usize,
    /// The offsets of the inner messages count from this one.
    first_offset: i64,
    /// The inner message that is being read, copied together from the inflated chunks.
    gathered: BytesMut,
}

impl<'a> Messages<'a> {
    /// A wrapper is inflated twice, because its first offset follows from its last message.
    pub(super) fn new(
        message: &'a [u8],
        outer: BatchHeader,
        meter: Option<EffortMeter<'a>>,
    ) -> Result<Self, RecordError> {
        let invalid = RecordError::InvalidLegacyMessage;
        let mut messages = Self {
            outer,
            message,
            inner: None,
            meter,
            remaining: 1,
            inflated_size: 0,
            first_offset: 0,
            gathered: BytesMut::new(),
        };
        let value = parse_message(message, &outer)?.value;
        let compression = match outer.compression()? {
            Compression::None => return Ok(messages),
            Compression::Zstd => return Err(invalid("zstd needs magic 2")),
            compression => compression,
        };
        let value = value.ok_or(invalid("a wrapper without a value"))?;
        let open = || InflatedReader::new(compression, value, outer.magic, meter);
        let (mut input, mut last_offset) = (open()?, None);
        messages.remaining = 0;
        // Like Kafka, this treats an incomplete message as the end.
        while let Some((offset, size)) = read_prefix(&mut input, &mut messages.gathered)?
            && input.skip(size)? == 0
        {
            last_offset = Some(offset);
            messages.remaining += 1;
            messages.inflated_size = messages.inflated_size.saturating_add(LOG_OVERHEAD + size);
        }
        drop(input);
        let last_offset = last_offset.ok_or(invalid("a wrapper without inner messages"))?;
        // In magic 1 the inner offsets count from 0, and the wrapper has the last absolute offset. Old
        // versions of librdkafka leave it at 0.
        if outer.magic == 1 && outer.base_offset != 0 {
            messages.first_offset = outer.base_offset.wrapping_sub(last_offset);
            if messages.first_offset < 0 {
                return Err(invalid("a wrapper's offset is below its last inner offset"));
            }
        }
        messages.inner = Some(open()?);
        Ok(messages)
    }

    pub(super) fn next_record(&mut self) -> Result<Option<StreamedRecord<'_, 'a>>, RecordError> {
        let Some(remaining) = self.remaining.checked_sub(1) else {
            return Ok(None);
        };
        self.remaining = remaining;
        let message = match &mut self.inner {
            None => self.message,
            Some(input) => {
                let (_, size) = read_prefix(input, &mut self.gathered)?.unwrap_or_default();
                if size > INNER_SIZE_MAX {
                    return Err(RecordError::InflatedTooLarge {
                        limit: INNER_SIZE_MAX,
                    });
                }
                // This fails if the caller does not allow so much memory.
                self.meter.map_or(Ok(()), |meter| meter.allowance.hold(size))?;
                input.read_into(&mut self.gathered, size)?;
                &self.gathered[..]
            }
        };
        let header = BatchHeader::parse(message)?;
        if header.magic > 1 || header.is_compressed() {
            return Err(RecordError::InvalidLegacyMessage(
                "inner messages must be plain ones of magic 0 or 1",
            ));
        }
        Ok(Some(StreamedRecord {
            offset: header.base_offset.wrapping_add(self.first_offset),
            timestamp: match self.outer.timestamp_type() {
                TimestampType::LogAppendTime if header.magic == 1 => self.outer.max_timestamp,
                _ => header.max_timestamp,
            },
            legacy_message: Some(message),
            deltas: (0, 0),
            fields: Fields::Whole(parse_message(message, &header)?),
        }))
    }
}

/// Reads the offset and the size of the next message into the emptied `buffer`, and returns them.
fn read_prefix(
    input: &mut InflatedReader<'_>,
    buffer: &mut BytesMut,
) -> Result<Option<(i64, usize)>, RecordError> {
    buffer.clear();
    input.read_into(buffer, LOG_OVERHEAD)?;
    match read_i64(buffer, 0).zip(read_i32(buffer, 8)) {
        Some((_, size)) if size < RECORD_OVERHEAD_V0 as i32 => Err(RecordError::SizeTooSmall {
            position: 0,
            size,
            minimum: RECORD_OVERHEAD_V0 as i32,
        }),
        prefix => Ok(prefix.map(|(offset, size)| (offset, size as usize))),
    }
}

fn parse_message<'a>(message: &'a [u8], header: &BatchHeader) -> Result<RawRecord<'a>, RecordError> {
    // The smallest overhead counts a key and a value size of four bytes each.
    let mut position = LOG_OVERHEAD + record_overhead(header.magic) - 8;
    Ok(RawRecord {
        attributes: 0,
        timestamp_delta: 0,
        offset_delta: 0,
        key: take_sized(message, &mut position)?,
        value: take_sized(message, &mut position)?,
        header_count: 0,
        headers: &[],
    })
}

/// Reads a size and that many bytes. A negative size stands for null.
fn take_sized<'a>(message: &'a [u8], position: &mut usize) -> Result<Option<&'a [u8]>, RecordError> {
    let cut_off = || RecordError::InvalidLegacyMessage("key or value reaches beyond the message");
    let size = read_i32(message, *position).ok_or_else(cut_off)?;
    *position += 4;
    let Ok(size) = usize::try_from(size) else {
        return Ok(None);
    };
    let bytes = message[*position..].get(..size).ok_or_else(cut_off)?;
    *position += size;
    Ok(Some(bytes))
}
