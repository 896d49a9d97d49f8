//! Parses the records inside a batch. A record of magic 2 has this layout:
//!
//! ```text
//! size varint | attributes i8 | timestamp delta varlong | offset delta varint | key | value |
//! header count varint | (header key, header value)*
//! ```
//!
//! Each key and value is a varint size and that many bytes. A negative size stands for null.
//!
//! `Records` yields the records of a batch that it holds whole in memory. The `walk_` functions at the end
//! are for the validator of produced batches: they check the records and keep none.

use bytes::{Bytes, BytesMut};

use crate::decompress::{InflatedReader, Inflater};
use crate::error::InvalidRecord;
use crate::varint::{read_varint, read_varlong};
use crate::{BatchHeader, RECORD_BATCH_OVERHEAD, RecordError, TimestampType, legacy};

/// A header: keys may repeat, and their order is kept.
pub type Header = (Bytes, Option<Bytes>);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    pub offset: i64,
    /// With LogAppendTime this is the batch's append time. Magic 0 has none, which is -1.
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

/// A fully checked record that borrows the bytes of its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RawRecord<'a> {
    pub attributes: i8,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub header_count: i32,
    /// The headers, still encoded.
    pub headers: &'a [u8],
}

/// Reads the record at the front of `bytes`, and returns it with the number of bytes that it takes.
#[inline(always)]
pub fn parse_record(bytes: &[u8]) -> Result<(RawRecord<'_>, usize), InvalidRecord> {
    let (size, prefix_size) = read_varint(bytes).ok_or(InvalidRecord::PrematureEnd)?;
    let rest = &bytes[prefix_size..];
    let size = usize::try_from(size).map_err(|_| InvalidRecord::NegativeSize(size))?;
    let Some(body) = rest.get(..size) else {
        return Err(InvalidRecord::Size {
            expected: size,
            available: rest.len(),
        });
    };
    Ok((parse_body(body)?, prefix_size + size))
}

/// Reads a record's body, which must fill `body`.
#[inline(always)]
pub(crate) fn parse_body(body: &[u8]) -> Result<RawRecord<'_>, InvalidRecord> {
    let mut cursor = Cursor { rest: body };
    let attributes = cursor.byte()? as i8;
    let timestamp_delta = cursor.varlong()?;
    let offset_delta = cursor.varint()?;
    let key = cursor.sized()?;
    let value = cursor.sized()?;
    let header_count = cursor.varint()?;
    // Each header takes at least one of the bytes that are left.
    if header_count < 0 || header_count as usize > cursor.rest.len() {
        return Err(InvalidRecord::HeaderCount(header_count));
    }
    let headers = cursor.rest;
    for _ in 0..header_count {
        cursor.header()?;
    }
    if !cursor.rest.is_empty() {
        let read = body.len() - cursor.rest.len();
        return Err(InvalidRecord::SizeMismatch {
            expected: body.len(),
            read,
        });
    }
    Ok(RawRecord {
        attributes,
        timestamp_delta,
        offset_delta,
        key,
        value,
        header_count,
        headers,
    })
}

impl<'a> RawRecord<'a> {
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
        let mut cursor = Cursor { rest: self.headers };
        // They were checked when the record was parsed.
        (0..self.header_count).map_while(move |_| cursor.header().ok())
    }
}

struct Cursor<'a> {
    rest: &'a [u8],
}

impl<'a> Cursor<'a> {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, InvalidRecord> {
        let (&byte, rest) = self.rest.split_first().ok_or(InvalidRecord::Structure)?;
        self.rest = rest;
        Ok(byte)
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<i32, InvalidRecord> {
        let (value, size) = read_varint(self.rest).ok_or(InvalidRecord::Structure)?;
        self.rest = &self.rest[size..];
        Ok(value)
    }

    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, InvalidRecord> {
        let (value, size) = read_varlong(self.rest).ok_or(InvalidRecord::Structure)?;
        self.rest = &self.rest[size..];
        Ok(value)
    }

    /// Reads a size and that many bytes. A negative size stands for null.
    #[inline(always)]
    fn sized(&mut self) -> Result<Option<&'a [u8]>, InvalidRecord> {
        let Ok(size) = usize::try_from(self.varint()?) else {
            return Ok(None);
        };
        let (bytes, rest) = self.rest.split_at_checked(size).ok_or(InvalidRecord::Structure)?;
        self.rest = rest;
        Ok(Some(bytes))
    }

    fn header(&mut self) -> Result<(&'a [u8], Option<&'a [u8]>), InvalidRecord> {
        let size = self.varint()?;
        let size = usize::try_from(size).map_err(|_| InvalidRecord::HeaderKeySize(size))?;
        let (key, rest) = self.rest.split_at_checked(size).ok_or(InvalidRecord::Structure)?;
        self.rest = rest;
        Ok((key, self.sized()?))
    }
}

/// The records of one batch, in order; ends after the first error.
#[derive(Debug)]
pub struct Records {
    header: BatchHeader,
    source: Source,
    /// The number of records that are still to come.
    remaining: i32,
}

#[derive(Debug)]
enum Source {
    /// The uncompressed payload, whose bytes the records share.
    Payload(Bytes),
    /// The records of a message of magic 0 or 1, which are all parsed at once.
    Ready(std::vec::IntoIter<Record>),
}

/// Returns the records of a whole batch of any magic, without verifying its checksum. A compressed batch is
/// inflated in memory, up to the 2 GiB that Kafka could hold, so this is only for batches that are trusted.
pub fn records_of(batch: &Bytes) -> Result<Records, RecordError> {
    records_of_bounded(batch, i32::MAX as usize)
}

/// Like [`records_of`]; fails if the payload inflates to more than `inflated_size_max`.
pub fn records_of_bounded(batch: &Bytes, inflated_size_max: usize) -> Result<Records, RecordError> {
    let header = BatchHeader::parse(batch)?;
    let size = header.size_in_bytes();
    if batch.len() < size {
        return Err(RecordError::Torn {
            position: 0,
            needed: size,
            available: batch.len(),
        });
    }
    if header.magic < 2 {
        let records = legacy::records(&batch.slice(..size), inflated_size_max)?;
        return Ok(Records {
            header,
            remaining: records.len() as i32,
            source: Source::Ready(records.into_iter()),
        });
    }
    if header.records_count < 0 {
        return Err(InvalidRecord::Count(header.records_count).into());
    }
    let payload = batch.slice(RECORD_BATCH_OVERHEAD..size);
    let payload = if header.records_count > 0 && header.is_compressed() {
        inflate_records(&header, &payload, inflated_size_max)?
    } else {
        payload
    };
    Ok(Records {
        header,
        remaining: header.records_count,
        source: Source::Payload(payload),
    })
}

fn inflate_records(header: &BatchHeader, payload: &[u8], limit: usize) -> Result<Bytes, RecordError> {
    let mut inflater = Inflater::new(header.compression()?, payload, header.magic)?;
    let mut inflated = BytesMut::new();
    while inflater.next_chunk()? {
        if inflated.len() + inflater.chunk().len() > limit {
            return Err(RecordError::InflatedTooLarge { limit });
        }
        inflated.extend_from_slice(inflater.chunk());
    }
    Ok(inflated.freeze())
}

impl Records {
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    fn parse_next(&mut self) -> Result<Option<Record>, RecordError> {
        let payload = match &mut self.source {
            Source::Ready(records) => return Ok(records.next()),
            Source::Payload(payload) => payload,
        };
        let (raw, size) = parse_record(payload)?;
        let record = to_record(&self.header, &raw, payload);
        *payload = payload.slice(size..);
        let is_last = self.remaining == 1;
        if is_last && !payload.is_empty() {
            return Err(InvalidRecord::RecordsRemaining.into());
        }
        Ok(Some(record))
    }
}

/// `owner` holds the bytes that `raw` borrows.
fn to_record(header: &BatchHeader, raw: &RawRecord<'_>, owner: &Bytes) -> Record {
    Record {
        offset: header.base_offset.wrapping_add(i64::from(raw.offset_delta)),
        timestamp: record_timestamp(header, raw.timestamp_delta),
        key: raw.key.map(|key| owner.slice_ref(key)),
        value: raw.value.map(|value| owner.slice_ref(value)),
        headers: raw
            .headers()
            .map(|(key, value)| (owner.slice_ref(key), value.map(|value| owner.slice_ref(value))))
            .collect(),
    }
}

#[inline]
pub fn record_timestamp(header: &BatchHeader, timestamp_delta: i64) -> i64 {
    match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp,
        _ => header.base_timestamp.wrapping_add(timestamp_delta),
    }
}

impl Iterator for Records {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining <= 0 {
            return None;
        }
        let record = self.parse_next().transpose();
        self.remaining = if matches!(record, Some(Ok(_))) {
            self.remaining - 1
        } else {
            0
        };
        record
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (0, usize::try_from(self.remaining).ok())
    }
}

/// The fields of a record that the validator needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordShape {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    /// A negative size stands for null.
    pub key_size: i32,
    pub value_size: i32,
}

impl RecordShape {
    #[inline]
    pub fn of(record: &RawRecord<'_>) -> Self {
        let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i32);
        Self {
            timestamp_delta: record.timestamp_delta,
            offset_delta: record.offset_delta,
            key_size: size(record.key),
            value_size: size(record.value),
        }
    }
}

/// Visits the records of an uncompressed payload. It checks each in full, and that they fill the payload.
pub fn walk_payload<'a>(
    payload: &'a [u8],
    count: i32,
    mut visit: impl FnMut(&RawRecord<'a>),
) -> Result<(), RecordError> {
    let mut rest = payload;
    for _ in 0..count {
        let (record, size) = parse_record(rest)?;
        rest = &rest[size..];
        visit(&record);
    }
    // The payload of a batch without records is ignored.
    if count > 0 && !rest.is_empty() {
        return Err(InvalidRecord::RecordsRemaining.into());
    }
    Ok(())
}

/// Visits the records of a compressed payload, skipping keys and values. Like Kafka's skipping reader, it
/// does not compare a record's declared size with its fields.
pub fn walk_inflated(
    mut reader: InflatedReader<'_>,
    count: i32,
    record_size_max: i32,
    mut visit: impl FnMut(&RecordShape),
) -> Result<(), RecordError> {
    for _ in 0..count {
        read_size(&mut reader, record_size_max)?;
        let shape = read_shape(&mut reader)?;
        visit(&shape);
    }
    // The payload of a batch without records is ignored.
    if count > 0 && !reader.is_at_end()? {
        return Err(InvalidRecord::RecordsRemaining.into());
    }
    Ok(())
}

/// Reads the size with which a record starts.
#[inline]
pub(super) fn read_size(reader: &mut InflatedReader<'_>, record_size_max: i32) -> Result<usize, RecordError> {
    let size = reader.read_varint()?.ok_or(InvalidRecord::PrematureEnd)?;
    if size > record_size_max {
        return Err(InvalidRecord::SizeTooLarge {
            size,
            maximum: record_size_max,
        }
        .into());
    }
    Ok(usize::try_from(size).map_err(|_| InvalidRecord::NegativeSize(size))?)
}

#[inline]
fn read_shape(reader: &mut InflatedReader<'_>) -> Result<RecordShape, RecordError> {
    // The attributes of a record are unused.
    reader.read_byte()?;
    let timestamp_delta = reader.read_varlong()?.ok_or(InvalidRecord::Structure)?;
    let offset_delta = reader.read_varint()?.ok_or(InvalidRecord::Structure)?;
    let key_size = skip_sized(reader)?;
    let value_size = skip_sized(reader)?;
    let header_count = reader.read_varint()?.ok_or(InvalidRecord::Structure)?;
    if header_count < 0 {
        return Err(InvalidRecord::HeaderCount(header_count).into());
    }
    for _ in 0..header_count {
        let size = skip_sized(reader)?;
        if size < 0 {
            return Err(InvalidRecord::HeaderKeySize(size).into());
        }
        skip_sized(reader)?;
    }
    Ok(RecordShape {
        timestamp_delta,
        offset_delta,
        key_size,
        value_size,
    })
}

/// Skips a key or a value, and returns its size, which is negative for null.
#[inline]
fn skip_sized(reader: &mut InflatedReader<'_>) -> Result<i32, RecordError> {
    let size = reader.read_varint()?.ok_or(InvalidRecord::Structure)?;
    let missing = reader.skip(size.max(0) as usize)?;
    if missing > 0 {
        return Err(InvalidRecord::CutOff(missing).into());
    }
    Ok(size)
}

#[cfg(test)]
#[path = "record_test.rs"]
mod record_test;
