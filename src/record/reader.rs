//! Reads the records of a batch of any magic one by one, in bounded memory, however far the batch inflates.
//!
//! The inflated records come in *chunks*. An ordinary record is parsed where it lies, or is first *gathered*
//! into one buffer if it spans chunks. A large one passes by in pieces, and is skipped if nobody asks for
//! them. Beside the batch itself, a reader holds the codec's window and 256 KiB. Only a compressed message of
//! magic 0 or 1 is held whole, up to 128 MiB.

use bytes::{Bytes, BytesMut};

use crate::record::decompress::InflatedReader;
use crate::record::effort::EffortMeter;
use crate::record::legacy::Messages;
use crate::record::record::{RecordShape, parse_body, read_size, record_timestamp};
use crate::record::record_batch::first_batch;
use crate::record::varint::{read_varint, read_varlong};
use crate::record::{
    BatchHeader, Compression, InvalidRecord, RECORD_BATCH_OVERHEAD, RawRecord, Record, RecordError,
};

/// A record up to this size is gathered if it spans several chunks.
const GATHERED_SIZE_MAX: usize = 256 * 1024;
/// The node's own records, which it has to hold in order to decode them, may inflate to this size.
pub(crate) const DECODED_SIZE_MAX: usize = 64 << 20;

pub(crate) struct RecordReader<'a>(Format<'a>);

enum Format<'a> {
    Current(CurrentRecords<'a>),
    Legacy(Messages<'a>),
}

impl<'a> RecordReader<'a> {
    /// The batch's checksum is not verified.
    pub(crate) fn new(batch: &'a [u8]) -> Result<Self, RecordError> {
        Self::limited(batch, None, i32::MAX)
    }

    /// `record_size_max` applies to the records of a compressed batch of magic 2.
    pub(crate) fn limited(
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
    pub(crate) fn inflated_size(&self) -> usize {
        match &self.0 {
            Format::Current(records) => records.input.inflated_size(),
            Format::Legacy(messages) => messages.inflated_size,
        }
    }

    /// After an error the reader must not be used again.
    #[inline]
    pub(crate) fn next_record(&mut self) -> Result<Option<StreamedRecord<'_, 'a>>, RecordError> {
        match &mut self.0 {
            Format::Current(records) => records.next_record(),
            Format::Legacy(messages) => messages.next_record(),
        }
    }
}

struct CurrentRecords<'a> {
    header: BatchHeader,
    input: InflatedReader<'a>,
    remaining: i32,
    record_size_max: i32,
    gathered: BytesMut,
    /// The bytes of the last record that are still in `input`.
    unread: usize,
}

impl<'a> CurrentRecords<'a> {
    #[inline]
    fn next_record(&mut self) -> Result<Option<StreamedRecord<'_, 'a>>, RecordError> {
        // What the caller has not read of the last record is skipped. `skip` and `read_into` return how many
        // bytes the input lacked.
        if let missing @ 1.. = self.input.skip(std::mem::take(&mut self.unread))? {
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
            if self.input.read_into(&mut self.gathered, size)? > 0 {
                return Err(InvalidRecord::SizeAtEnd(size).into());
            }
            &self.gathered[..]
        } else {
            self.unread = size;
            let mut fields = LargeFields {
                input: &mut self.input,
                unread: &mut self.unread,
                record_size: size,
            };
            let deltas = fields.read_deltas()?;
            return Ok(Some(StreamedRecord::new(
                &self.header,
                deltas,
                Fields::Large(fields),
            )));
        };
        let record = parse_body(body)?;
        let deltas = (record.timestamp_delta, record.offset_delta);
        Ok(Some(StreamedRecord::new(
            &self.header,
            deltas,
            Fields::Whole(record),
        )))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Key,
    Value,
    HeaderKey,
    HeaderValue,
}

/// A field comes as its start and any number of pieces. One that is null does not come at all.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Part<'a> {
    Start(Field),
    Piece(Field, &'a [u8]),
}

/// A record whose key, value and headers can be read once.
pub(crate) struct StreamedRecord<'r, 'a> {
    pub offset: i64,
    pub timestamp: i64,
    /// With magic 0 and 1, the message with its own header and checksum.
    pub legacy_message: Option<&'r [u8]>,
    /// The deltas of the timestamp and the offset.
    pub(super) deltas: (i64, i32),
    pub(super) fields: Fields<'r, 'a>,
}

pub(super) enum Fields<'r, 'a> {
    Whole(RawRecord<'r>),
    Large(LargeFields<'r, 'a>),
}

/// A record in memory, and the sizes that its key and value have in the batch.
#[derive(Debug)]
pub(crate) struct KeptRecord {
    pub record: Record,
    pub shape: RecordShape,
    pub is_cut: bool,
}

impl<'r, 'a> StreamedRecord<'r, 'a> {
    #[inline]
    fn new(header: &BatchHeader, deltas: (i64, i32), fields: Fields<'r, 'a>) -> Self {
        Self {
            offset: header.base_offset.wrapping_add(i64::from(deltas.1)),
            timestamp: record_timestamp(header, deltas.0),
            legacy_message: None,
            deltas,
            fields,
        }
    }

    /// Checks the rest of the record, and passes its fields to `visit`.
    #[inline]
    pub(crate) fn visit(self, mut visit: impl FnMut(Part<'_>)) -> Result<RecordShape, RecordError> {
        let record = match self.fields {
            Fields::Whole(record) => record,
            Fields::Large(fields) => return fields.walk(self.deltas, visit, |_| {}),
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

    /// Copies the record into memory. Its key, its value and its headers are each cut off at `size_max`.
    pub(crate) fn keep(self, size_max: usize) -> Result<KeptRecord, RecordError> {
        type KeptHeader = (Vec<u8>, Option<Vec<u8>>);
        let (offset, timestamp) = (self.offset, self.timestamp);
        let (mut key, mut value) = (None::<Vec<u8>>, None::<Vec<u8>>);
        let mut headers: Vec<KeptHeader> = Vec::new();
        let (mut headers_size, mut is_cut) = (0, false);
        let shape = self.visit(|part| match part {
            Part::Start(Field::Key) => key = Some(Vec::new()),
            Part::Start(Field::Value) => value = Some(Vec::new()),
            Part::Piece(field @ (Field::Key | Field::Value), piece) => {
                let kept = if field == Field::Key { &mut key } else { &mut value };
                let kept = kept.get_or_insert_default();
                let room = size_max - kept.len();
                is_cut |= piece.len() > room;
                kept.extend_from_slice(&piece[..piece.len().min(room)]);
            }
            // This arm and the next are for headers. Beyond the limit they only count.
            Part::Start(field) => {
                // Even an empty header takes memory, so it counts towards the limit.
                headers_size += size_of::<KeptHeader>();
                match field {
                    _ if headers_size > size_max => {}
                    Field::HeaderKey => headers.push((Vec::new(), None)),
                    _ => headers
                        .last_mut()
                        .into_iter()
                        .for_each(|last| last.1 = Some(Vec::new())),
                }
            }
            Part::Piece(_, piece) => {
                headers_size += piece.len();
                if let Some((key, value)) = headers.last_mut().filter(|_| headers_size <= size_max) {
                    // The piece belongs to the header's value once that has started, and otherwise to its
                    // key.
                    value.as_mut().unwrap_or(key).extend_from_slice(piece);
                }
            }
        })?;
        let shared = |(key, value): KeptHeader| (Bytes::from(key), value.map(Bytes::from));
        Ok(KeptRecord {
            record: Record {
                offset,
                timestamp,
                key: key.map(Bytes::from),
                value: value.map(Bytes::from),
                headers: headers.into_iter().map(shared).collect(),
            },
            shape,
            is_cut: is_cut || headers_size > size_max,
        })
    }

    /// Like [`Self::keep`], but fails if the record would be cut off.
    pub(crate) fn keep_whole(self, size_max: usize) -> Result<Record, RecordError> {
        match self.keep(size_max)? {
            KeptRecord { is_cut: true, .. } => Err(RecordError::InflatedTooLarge { limit: size_max }),
            kept => Ok(kept.record),
        }
    }
}

/// The part of a large record that is not inflated yet.
pub(super) struct LargeFields<'r, 'a> {
    input: &'r mut InflatedReader<'a>,
    unread: &'r mut usize,
    record_size: usize,
}

impl LargeFields<'_, '_> {
    /// The encoded size of key, value and headers.
    pub(super) fn size(&self) -> usize {
        *self.unread
    }

    fn take(&mut self, size: usize, mut visit: impl FnMut(&[u8])) -> Result<(), RecordError> {
        *self.unread = self.unread.checked_sub(size).ok_or(InvalidRecord::Structure)?;
        match self.input.read_pieces(size, &mut visit)? {
            0 => Ok(()),
            _ => Err(InvalidRecord::SizeAtEnd(self.record_size).into()),
        }
    }

    /// Returns the bytes of a variable-length number, and how many they are.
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

    fn take_varint(&mut self, copy: &mut impl FnMut(&[u8])) -> Result<i32, RecordError> {
        let (bytes, size) = self.take_number()?;
        copy(&bytes[..size]);
        Ok(read_varint(&bytes[..size]).ok_or(InvalidRecord::Structure)?.0)
    }

    fn read_deltas(&mut self) -> Result<(i64, i32), RecordError> {
        // The attributes of a record are unused.
        self.take(1, |_| {})?;
        let (bytes, size) = self.take_number()?;
        let (timestamp_delta, _) = read_varlong(&bytes[..size]).ok_or(InvalidRecord::Structure)?;
        Ok((timestamp_delta, self.take_varint(&mut |_: &[u8]| {})?))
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
        (timestamp_delta, offset_delta): (i64, i32),
        mut visit: impl FnMut(Part<'_>),
        mut copy: impl FnMut(&[u8]),
    ) -> Result<RecordShape, RecordError> {
        let key_size = self.take_field(Field::Key, &mut visit, &mut copy)?.max(-1);
        let value_size = self.take_field(Field::Value, &mut visit, &mut copy)?.max(-1);
        let header_count = self.take_varint(&mut copy)?;
        if usize::try_from(header_count).map_or(true, |count| count > *self.unread) {
            return Err(InvalidRecord::HeaderCount(header_count).into());
        }
        for _ in 0..header_count {
            if let size @ ..0 = self.take_field(Field::HeaderKey, &mut visit, &mut copy)? {
                return Err(InvalidRecord::HeaderKeySize(size).into());
            }
            self.take_field(Field::HeaderValue, &mut visit, &mut copy)?;
        }
        if *self.unread > 0 {
            let (expected, read) = (self.record_size, self.record_size - *self.unread);
            return Err(InvalidRecord::SizeMismatch { expected, read }.into());
        }
        Ok(RecordShape {
            timestamp_delta,
            offset_delta,
            key_size,
            value_size,
        })
    }
}

#[cfg(test)]
#[path = "reader_test.rs"]
mod reader_test;
