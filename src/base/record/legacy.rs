//! Reads the messages of magic 0 and 1, which Kafka wrote before version 0.11.
//!
//! ```text
//! offset i64 | size i32 | crc u32 | magic i8 | attributes i8 | [timestamp i64, magic 1] | key | value
//! ```
//!
//! The CRC-32 (IEEE) covers everything from the magic byte on. A wrapper is a message whose value holds
//! compressed messages, and its offset is that of the last one. The inner offsets are relative to the first
//! in magic 1, and absolute in magic 0.

use bytes::{Bytes, BytesMut};

use crate::compression::Compression;
use crate::decompress::InflatedReader;
use crate::effort::EffortMeter;
use crate::reader::{Fields, RecordReader, StreamedRecord};
use crate::record_batch::{read_i32, read_i64};
use crate::{
    BatchHeader, LOG_OVERHEAD, MAGIC_OFFSET, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID,
    NO_SEQUENCE, NO_TIMESTAMP, RawRecord, Record, RecordError, TimestampType,
};

const SIZE_OFFSET: usize = 8;
const CRC_OFFSET: usize = 12;
const ATTRIBUTES_OFFSET: usize = 17;
const TIMESTAMP_OFFSET: usize = 18;

/// The bytes for CRC, magic, attributes, key size and value size.
pub const RECORD_OVERHEAD_V0: usize = 14;
/// Magic 1 adds a timestamp.
pub(crate) const RECORD_OVERHEAD_V1: usize = 22;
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
    let magic = *bytes.get(MAGIC_OFFSET)? as i8;
    if bytes.len() < LOG_OVERHEAD + record_overhead(magic) {
        return None;
    }
    let max_timestamp = if magic == 0 {
        NO_TIMESTAMP
    } else {
        read_i64(bytes, TIMESTAMP_OFFSET)?
    };
    Some(BatchHeader {
        base_offset: read_i64(bytes, 0)?,
        batch_length: read_i32(bytes, SIZE_OFFSET)?,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        magic,
        crc: read_i32(bytes, CRC_OFFSET)? as u32,
        attributes: i16::from(*bytes.get(ATTRIBUTES_OFFSET)?),
        last_offset_delta: 0,
        base_timestamp: max_timestamp,
        max_timestamp,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        base_sequence: NO_SEQUENCE,
        // Unknown: the header does not tell how many messages a wrapper holds.
        records_count: -1,
    })
}

/// CRC-32 of a whole message.
pub(crate) fn compute_crc(message: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(message.get(MAGIC_OFFSET..).unwrap_or_default());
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
    /// The number of records that are still to be read.
    remaining: usize,
    pub(super) inflated_size: usize,
    /// This is added to the offset of each message. It is 0 where those offsets are absolute already.
    offset_shift: i64,
    /// The inner message that is being read, copied together from the inflated chunks.
    gathered: BytesMut,
}

impl<'a> Messages<'a> {
    /// A wrapper is inflated twice: once here, because the absolute offsets follow from that of its last
    /// inner message, and again as the records are read.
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
            offset_shift: 0,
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
        let last_offset = messages.count_inner_messages(open()?)?;
        let last_offset = last_offset.ok_or(invalid("a wrapper without inner messages"))?;
        // In magic 1 the inner offsets count from 0, and the wrapper has the absolute offset of the last one.
        // Old versions of librdkafka leave the wrapper's offset at 0, and then the inner offsets stay as they
        // are.
        if outer.magic == 1 && outer.base_offset != 0 {
            messages.offset_shift = outer.base_offset.wrapping_sub(last_offset);
            if messages.offset_shift < 0 {
                return Err(invalid("a wrapper's offset is below its last inner offset"));
            }
        }
        messages.inner = Some(open()?);
        Ok(messages)
    }

    /// Sets `remaining` and `inflated_size`. Returns the offset field of the last inner message.
    fn count_inner_messages(&mut self, mut input: InflatedReader<'_>) -> Result<Option<i64>, RecordError> {
        let mut last_offset = None;
        self.remaining = 0;
        while let Some((offset, size)) = read_prefix(&mut input, &mut self.gathered)? {
            let missing_bytes = input.skip(size)?;
            if missing_bytes > 0 {
                // Like Kafka, this treats an incomplete message as the end.
                break;
            }
            last_offset = Some(offset);
            self.remaining += 1;
            self.inflated_size = self.inflated_size.saturating_add(LOG_OVERHEAD + size);
        }
        Ok(last_offset)
    }

    pub(super) fn next_record(&mut self) -> Result<Option<StreamedRecord<'_, 'a>>, RecordError> {
        if self.remaining == 0 {
            return Ok(None);
        }
        self.remaining -= 1;
        let message = match &mut self.inner {
            None => self.message,
            Some(input) => {
                // The message has been counted, so its prefix is there.
                let (_, size) = read_prefix(input, &mut self.gathered)?.unwrap_or_default();
                if size > INNER_SIZE_MAX {
                    return Err(RecordError::InflatedTooLarge {
                        limit: INNER_SIZE_MAX,
                    });
                }
                if let Some(meter) = self.meter {
                    // This fails if the caller does not allow so much memory.
                    meter.allowance.hold(size)?;
                }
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
            offset: header.base_offset.wrapping_add(self.offset_shift),
            timestamp: match self.outer.timestamp_type() {
                TimestampType::LogAppendTime if header.magic == 1 => self.outer.max_timestamp,
                _ => header.max_timestamp,
            },
            legacy_message: Some(message),
            fields: Fields::Whole(parse_message(message, &header)?),
        }))
    }
}

/// Reads the offset and the size of the next message into the emptied `buffer`, and returns them. Returns
/// `None` if the input ends first.
fn read_prefix(
    input: &mut InflatedReader<'_>,
    buffer: &mut BytesMut,
) -> Result<Option<(i64, usize)>, RecordError> {
    buffer.clear();
    input.read_into(buffer, LOG_OVERHEAD)?;
    let (Some(offset), Some(size)) = (read_i64(buffer, 0), read_i32(buffer, SIZE_OFFSET)) else {
        return Ok(None);
    };
    if size < RECORD_OVERHEAD_V0 as i32 {
        return Err(RecordError::SizeTooSmall {
            position: 0,
            size,
            minimum: RECORD_OVERHEAD_V0 as i32,
        });
    }
    Ok(Some((offset, size as usize)))
}

fn parse_message<'a>(message: &'a [u8], header: &BatchHeader) -> Result<RawRecord<'a>, RecordError> {
    // The key starts with its size. That size and the value's are the last 8 bytes that the overhead counts.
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
