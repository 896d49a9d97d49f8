//! Reads the records of a batch of any magic one by one, in bounded memory, however far the batch inflates.
//!
//! An ordinary record is parsed where it lies, or is first gathered into one buffer if it spans chunks. A
//! large one passes by in parts, and is skipped if nobody asks for them. Beside the batch itself, a reader
//! holds the codec's window and 256 KiB. Only a compressed message of magic 0 or 1 is held whole, up to 128
//! MiB.

use bytes::{Bytes, BytesMut};

use crate::compression::Compression;
use crate::decompress::InflatedReader;
use crate::effort::{Allowance, EffortMeter};
use crate::legacy::Messages;
use crate::record::{RecordShape, parse_body, read_size, record_timestamp};
use crate::record_batch::first_batch;
use crate::varint::{read_varint, read_varlong};
use crate::{BatchHeader, InvalidRecord, RECORD_BATCH_OVERHEAD, RawRecord, Record, RecordError};

/// A record up to this size is gathered if it spans several chunks.
const GATHERED_SIZE_MAX: usize = 256 * 1024;
/// The node's own records, which it has to hold in order to decode them, may inflate to this size.
pub const DECODED_SIZE_MAX: usize = 64 << 20;

pub struct RecordReader<'a>(Format<'a>);

enum Format<'a> {
    Current(CurrentRecords<'a>),
    Legacy(Messages<'a>),
}

impl<'a> RecordReader<'a> {
    /// The batch's checksum is not verified.
    pub fn new(batch: &'a [u8]) -> Result<Self, RecordError> {
        Self::limited(batch, None, i32::MAX)
    }

    /// The `meter` limits the work and the memory that inflating may take. `record_size_max` only applies to
    /// the records of a compressed batch of magic 2.
    pub fn limited(
        batch: &'a [u8],
        meter: Option<EffortMeter<'a>>,
        record_size_max: i32,
    ) -> Result<Self, RecordError> {
        let (header, batch) = first_batch(batch)?;
        if header.magic < 2 {
            return Ok(Self(Format::Legacy(Messages::new(batch, header, meter)?)));
        }
        let (compression, payload) = match header.records_count {
            count @ ..0 => return Err(InvalidRecord::Count(count).into()),
            // The codec and the payload of a batch without records are ignored.
            0 => (Compression::None, &batch[..0]),
            _ => (header.compression()?, &batch[RECORD_BATCH_OVERHEAD..]),
        };
        Ok(Self(Format::Current(CurrentRecords {
            header,
            input: InflatedReader::new(compression, payload, header.magic, meter)?,
            remaining: header.records_count,
            record_size_max: match compression {
                Compression::None => i32::MAX,
                _ => record_size_max,
            },
            gathered: BytesMut::new(),
            unread: 0,
        })))
    }

    /// The size of the records without compression, once all of them have been read.
    pub fn inflated_size(&self) -> usize {
        match &self.0 {
            Format::Current(records) => records.input.inflated_size(),
            Format::Legacy(messages) => messages.inflated_size,
        }
    }

    /// After an error the reader must not be used again.
    #[inline]
    pub fn next_record(&mut self) -> Result<Option<StreamedRecord<'_, 'a>>, RecordError> {
        match &mut self.0 {
            Format::Current(records) => records.next_record(),
            Format::Legacy(messages) => messages.next_record(),
        }
    }
}

/// Reads a batch of magic 2.
struct CurrentRecords<'a> {
    header: BatchHeader,
    input: InflatedReader<'a>,
    /// The number of records that are still to be read.
    remaining: i32,
    record_size_max: i32,
    gathered: BytesMut,
    /// How many bytes of the last record are still in `input`. Only a large record leaves any.
    unread: usize,
}

impl<'a> CurrentRecords<'a> {
    #[inline]
    fn next_record(&mut self) -> Result<Option<StreamedRecord<'_, 'a>>, RecordError> {
        // What the caller has not read of the last record is skipped.
        let missing = self.input.skip(std::mem::take(&mut self.unread))?;
        if missing > 0 {
            return Err(InvalidRecord::CutOff(missing).into());
        }
        if self.remaining == 0 {
            return match self.input.is_at_end()? {
                true => Ok(None),
                false => Err(InvalidRecord::RecordsRemaining.into()),
            };
        }
        self.remaining -= 1;
        let size = read_size(&mut self.input, self.record_size_max)?;
        let available = self.input.available()?.len();
        // The record lies within the current chunk, or is gathered from several, or is too large to hold and
        // is left in `input`. An uncompressed payload is one chunk, so there it can only be cut off.
        let body = if size <= available {
            self.input.take_available(size)
        } else if !self.header.is_compressed() {
            let expected = size;
            return Err(InvalidRecord::Size { expected, available }.into());
        } else if size <= GATHERED_SIZE_MAX {
            self.gathered.clear();
            let missing = self.input.read_into(&mut self.gathered, size)?;
            if missing > 0 {
                return Err(InvalidRecord::SizeAtEnd(size).into());
            }
            &self.gathered[..]
        } else {
            return self.start_large_record(size).map(Some);
        };
        let record = parse_body(body)?;
        Ok(Some(StreamedRecord::new(
            &self.header,
            record.timestamp_delta,
            record.offset_delta,
            Fields::Whole(record),
        )))
    }

    /// Reads a large record up to its key, and leaves the rest in `input`.
    fn start_large_record(&mut self, size: usize) -> Result<StreamedRecord<'_, 'a>, RecordError> {
        self.unread = size;
        let mut fields = LargeFields {
            input: &mut self.input,
            unread: &mut self.unread,
            record_size: size,
            timestamp_delta: 0,
            offset_delta: 0,
        };
        fields.read_deltas()?;
        let (timestamp_delta, offset_delta) = (fields.timestamp_delta, fields.offset_delta);
        Ok(StreamedRecord::new(
            &self.header,
            timestamp_delta,
            offset_delta,
            Fields::Large(fields),
        ))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    Key,
    Value,
    HeaderKey,
    HeaderValue,
}

/// What [`StreamedRecord::visit`] passes on. A field comes as its start and any number of pieces. A field
/// that is null does not come at all.
#[derive(Debug, Clone, Copy)]
pub enum Part<'a> {
    Start(Field),
    Piece(Field, &'a [u8]),
}

/// A record whose key, value and headers can be read once.
pub struct StreamedRecord<'r, 'a> {
    pub offset: i64,
    pub timestamp: i64,
    /// With magic 0 and 1, the message with its own header and checksum.
    pub legacy_message: Option<&'r [u8]>,
    pub(super) fields: Fields<'r, 'a>,
}

pub(super) enum Fields<'r, 'a> {
    Whole(RawRecord<'r>),
    Large(LargeFields<'r, 'a>),
}

/// A record in memory, and the sizes that its key and value have in the batch.
#[derive(Debug)]
pub struct KeptRecord {
    pub record: Record,
    pub shape: RecordShape,
    pub is_cut: bool,
}

impl<'r, 'a> StreamedRecord<'r, 'a> {
    #[inline]
    fn new(header: &BatchHeader, timestamp_delta: i64, offset_delta: i32, fields: Fields<'r, 'a>) -> Self {
        Self {
            offset: header.base_offset.wrapping_add(i64::from(offset_delta)),
            timestamp: record_timestamp(header, timestamp_delta),
            legacy_message: None,
            fields,
        }
    }

    /// Checks the rest of the record, and passes its fields to `visit`.
    #[inline]
    pub fn visit(self, mut visit: impl FnMut(Part<'_>)) -> Result<RecordShape, RecordError> {
        let record = match self.fields {
            Fields::Whole(record) => record,
            Fields::Large(fields) => return fields.walk(visit, |_| {}),
        };
        let mut pass = |field, bytes: Option<&[u8]>| {
            if let Some(bytes) = bytes {
                visit(Part::Start(field));
                visit(Part::Piece(field, bytes));
            }
        };
        pass(Field::Key, record.key);
        pass(Field::Value, record.value);
        for (key, value) in record.headers() {
            pass(Field::HeaderKey, Some(key));
            pass(Field::HeaderValue, value);
        }
        Ok(RecordShape::of(&record))
    }

    /// Passes the whole record to `read`, or `None` if it would have to be copied and is larger than
    /// `size_max`. Only its key, its value and its headers are meaningful.
    #[inline]
    pub fn read_whole<T>(
        self,
        size_max: usize,
        allowance: &Allowance,
        read: impl FnOnce(Option<&RawRecord<'_>>) -> Result<T, RecordError>,
    ) -> Result<(RecordShape, T), RecordError> {
        match self.fields {
            Fields::Whole(record) => Ok((RecordShape::of(&record), read(Some(&record))?)),
            Fields::Large(fields) if fields.size() > size_max => {
                Ok((fields.walk(|_| {}, |_| {})?, read(None)?))
            }
            Fields::Large(fields) => {
                allowance.hold(fields.size())?;
                // The zeros stand for the attributes and the two deltas, which have been read already.
                let mut body = vec![0; 3];
                body.reserve_exact(fields.size());
                let shape = fields.walk(|_| {}, |piece| body.extend_from_slice(piece))?;
                Ok((shape, read(Some(&parse_body(&body)?))?))
            }
        }
    }

    /// Copies the record into memory. Its key, its value and its headers are each cut off at `size_max`.
    pub fn keep(self, size_max: usize) -> Result<KeptRecord, RecordError> {
        let (offset, timestamp) = (self.offset, self.timestamp);
        let mut kept = KeptFields {
            size_max,
            ..KeptFields::default()
        };
        let shape = self.visit(|part| kept.add(part))?;
        let shared = |(key, value): KeptHeader| (Bytes::from(key), value.map(Bytes::from));
        Ok(KeptRecord {
            record: Record {
                offset,
                timestamp,
                key: kept.key.map(Bytes::from),
                value: kept.value.map(Bytes::from),
                headers: kept.headers.into_iter().map(shared).collect(),
            },
            shape,
            is_cut: kept.is_key_or_value_cut || kept.headers_size > size_max,
        })
    }

    /// Like [`Self::keep`], but fails if the record would be cut off.
    pub fn keep_whole(self, size_max: usize) -> Result<Record, RecordError> {
        match self.keep(size_max)? {
            KeptRecord { is_cut: true, .. } => Err(RecordError::InflatedTooLarge { limit: size_max }),
            kept => Ok(kept.record),
        }
    }
}

/// A header's key and value.
type KeptHeader = (Vec<u8>, Option<Vec<u8>>);

/// Collects the fields of a record for [`StreamedRecord::keep`].
#[derive(Default)]
struct KeptFields {
    size_max: usize,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    is_key_or_value_cut: bool,
    headers: Vec<KeptHeader>,
    /// The memory that all headers so far would take, including those beyond `size_max` that were left out.
    headers_size: usize,
}

impl KeptFields {
    fn add(&mut self, part: Part<'_>) {
        match part {
            Part::Start(Field::Key) => self.key = Some(Vec::new()),
            Part::Start(Field::Value) => self.value = Some(Vec::new()),
            Part::Start(field @ (Field::HeaderKey | Field::HeaderValue)) => self.start_header_field(field),
            Part::Piece(field @ (Field::Key | Field::Value), piece) => self.extend_key_or_value(field, piece),
            Part::Piece(Field::HeaderKey | Field::HeaderValue, piece) => self.extend_last_header(piece),
        }
    }

    fn extend_key_or_value(&mut self, field: Field, piece: &[u8]) {
        let kept = if field == Field::Key {
            &mut self.key
        } else {
            &mut self.value
        };
        let kept = kept.get_or_insert_default();
        let room = self.size_max - kept.len();
        self.is_key_or_value_cut |= piece.len() > room;
        kept.extend_from_slice(&piece[..piece.len().min(room)]);
    }

    fn start_header_field(&mut self, field: Field) {
        // Even an empty header takes memory, so it counts towards the limit.
        self.headers_size += size_of::<KeptHeader>();
        if self.headers_size > self.size_max {
            return;
        }
        if field == Field::HeaderKey {
            self.headers.push((Vec::new(), None));
        } else if let Some((_, value)) = self.headers.last_mut() {
            *value = Some(Vec::new());
        }
    }

    fn extend_last_header(&mut self, piece: &[u8]) {
        self.headers_size += piece.len();
        if self.headers_size <= self.size_max
            && let Some((key, value)) = self.headers.last_mut()
        {
            // The piece belongs to the header's value once that has started, and otherwise to its key.
            value.as_mut().unwrap_or(key).extend_from_slice(piece);
        }
    }
}

/// The key, value and headers of a large record, which are inflated only as they are read.
pub(super) struct LargeFields<'r, 'a> {
    input: &'r mut InflatedReader<'a>,
    /// This is `CurrentRecords::unread`, so that the reader can skip whatever is not read here.
    unread: &'r mut usize,
    record_size: usize,
    timestamp_delta: i64,
    offset_delta: i32,
}

impl LargeFields<'_, '_> {
    /// The encoded size of key, value and headers.
    pub(super) fn size(&self) -> usize {
        *self.unread
    }

    fn take(&mut self, size: usize, mut visit: impl FnMut(&[u8])) -> Result<(), RecordError> {
        *self.unread = self.unread.checked_sub(size).ok_or(InvalidRecord::Structure)?;
        let missing = self.input.read_pieces(size, &mut visit)?;
        if missing > 0 {
            return Err(InvalidRecord::SizeAtEnd(self.record_size).into());
        }
        Ok(())
    }

    /// Returns the bytes of a variable-length number, and how many they are. A number of 64 bits takes at
    /// most ten, and only its last byte has the high bit clear.
    fn take_number(&mut self) -> Result<([u8; 10], usize), RecordError> {
        let mut bytes = [0; 10];
        for index in 0..bytes.len() {
            self.take(1, |piece| bytes[index] = piece[0])?;
            if bytes[index] < 0x80 {
                return Ok((bytes, index + 1));
            }
        }
        Err(InvalidRecord::Structure.into())
    }

    /// Also passes the encoded bytes of the number to `copy`.
    fn take_varint(&mut self, copy: &mut impl FnMut(&[u8])) -> Result<i32, RecordError> {
        let (bytes, size) = self.take_number()?;
        copy(&bytes[..size]);
        let (value, _) = read_varint(&bytes[..size]).ok_or(InvalidRecord::Structure)?;
        Ok(value)
    }

    fn read_deltas(&mut self) -> Result<(), RecordError> {
        // The attributes of a record are unused.
        self.take(1, |_| {})?;
        let (bytes, size) = self.take_number()?;
        let (timestamp_delta, _) = read_varlong(&bytes[..size]).ok_or(InvalidRecord::Structure)?;
        self.timestamp_delta = timestamp_delta;
        self.offset_delta = self.take_varint(&mut |_: &[u8]| {})?;
        Ok(())
    }

    /// Returns the field's size, which is negative for null.
    fn take_field(
        &mut self,
        field: Field,
        visit: &mut impl FnMut(Part<'_>),
        copy: &mut impl FnMut(&[u8]),
    ) -> Result<i32, RecordError> {
        let size = self.take_varint(copy)?;
        if let Ok(size) = usize::try_from(size) {
            visit(Part::Start(field));
            self.take(size, |piece| {
                visit(Part::Piece(field, piece));
                copy(piece);
            })?;
        }
        Ok(size)
    }

    /// Passes the fields to `visit`, and all their bytes as they are encoded to `copy`.
    pub(super) fn walk(
        mut self,
        mut visit: impl FnMut(Part<'_>),
        mut copy: impl FnMut(&[u8]),
    ) -> Result<RecordShape, RecordError> {
        // Any negative size stands for null, which the shape gives as -1.
        let key_size = self.take_field(Field::Key, &mut visit, &mut copy)?.max(-1);
        let value_size = self.take_field(Field::Value, &mut visit, &mut copy)?.max(-1);
        let header_count = self.take_varint(&mut copy)?;
        if header_count < 0 || header_count as usize > *self.unread {
            return Err(InvalidRecord::HeaderCount(header_count).into());
        }
        for _ in 0..header_count {
            let size = self.take_field(Field::HeaderKey, &mut visit, &mut copy)?;
            if size < 0 {
                return Err(InvalidRecord::HeaderKeySize(size).into());
            }
            self.take_field(Field::HeaderValue, &mut visit, &mut copy)?;
        }
        if *self.unread > 0 {
            let (expected, read) = (self.record_size, self.record_size - *self.unread);
            return Err(InvalidRecord::SizeMismatch { expected, read }.into());
        }
        Ok(RecordShape {
            timestamp_delta: self.timestamp_delta,
            offset_delta: self.offset_delta,
            key_size,
            value_size,
        })
    }
}

#[cfg(test)]
#[path = "reader_test.rs"]
mod reader_test;
