//! The records that a caller hands in, and the batch that they form. Pure.

use std::mem::take;

use bytes::Bytes;

use super::ProducerSettings;
use kavka_record::compression::Compression;
use kavka_record::varint::{put_varlong, size_of_varlong};
use kavka_record::{
    BatchBuilder, BatchHeader, BatchOptions, RECORD_BATCH_OVERHEAD, RawRecord, RecordError, finish_batch,
    records_of,
};

/// The most bytes that a record's length (5), attributes (1), timestamp (10) and offset (5) take.
const RECORD_OVERHEAD_MAX: usize = 21;

/// The headers of a record, encoded. One value can serve record after record without new memory.
#[derive(Debug, Default)]
pub struct Headers {
    count: i32,
    encoded: Vec<u8>,
}

impl Headers {
    pub fn clear(&mut self) {
        self.count = 0;
        self.encoded.clear();
    }

    pub fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.count = self.count.saturating_add(1);
        for field in [Some(key), value] {
            // The length -1 stands for null.
            put_varlong(&mut self.encoded, field.map_or(-1, |bytes| bytes.len() as i64));
            self.encoded.extend_from_slice(field.unwrap_or_default());
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct NewRecord<'a> {
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a Headers,
}

#[derive(Debug)]
pub(super) struct SizedRecord<'a> {
    pub(super) record: NewRecord<'a>,
    /// The most that the record adds to a batch, by the estimate with which Java checks its limits.
    pub(super) size: usize,
}

impl<'a> NewRecord<'a> {
    pub(super) fn sized(self) -> SizedRecord<'a> {
        // A null field takes one byte, for the length -1.
        let field_size = |field: Option<&[u8]>| match field {
            Some(bytes) => size_of_varlong(bytes.len() as i64) + bytes.len(),
            None => 1,
        };
        let headers = size_of_varlong(self.headers.count.into()) + self.headers.encoded.len();
        SizedRecord {
            record: self,
            size: RECORD_OVERHEAD_MAX + field_size(self.key) + field_size(self.value) + headers,
        }
    }

    pub fn raw(&self) -> RawRecord<'a> {
        RawRecord {
            attributes: 0,
            timestamp_delta: 0,
            offset_delta: 0,
            key: self.key,
            value: self.value,
            header_count: self.headers.count,
            headers: &self.headers.encoded,
        }
    }
}

/// A producer id with its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

#[derive(Debug)]
pub(super) struct Batch {
    /// Takes records until `encode` closes the batch. From then on this is `None`, and `bytes` holds them.
    builder: Option<BatchBuilder>,
    bytes: Bytes,
    pub(super) count: i32,
    /// The size without compression.
    pub(super) size: usize,
}

impl Batch {
    pub(super) fn new(settings: &ProducerSettings) -> Self {
        let is_transactional = settings.transactional_id.is_some();
        let mut options = BatchOptions {
            compression: settings.compression,
            compression_level: settings.compression_level,
            is_transactional,
            ..BatchOptions::default()
        };
        if is_transactional {
            // The builder refuses a transactional batch without a producer. `encode` replaces these zeros.
            (options.producer_id, options.producer_epoch, options.base_sequence) = (0, 0, 0);
        }
        Self {
            builder: Some(BatchBuilder::new(options)),
            bytes: Bytes::new(),
            count: 0,
            size: RECORD_BATCH_OVERHEAD,
        }
    }

    /// Takes the memory for a batch of this size at once.
    pub(super) fn reserve(&mut self, size: usize) {
        if let Some(builder) = &mut self.builder {
            builder.bytes().reserve(size.saturating_sub(self.size));
        }
    }

    /// Adds the record unless the batch is closed or would outgrow `size_max`. A first record always fits.
    pub(super) fn try_append(&mut self, record: &SizedRecord<'_>, size_max: usize) -> bool {
        let SizedRecord { record, size } = record;
        let fits = self.count == 0 || self.size + size <= size_max;
        if !fits {
            return false;
        }
        let Some(builder) = &mut self.builder else {
            return false;
        };
        builder.append_raw(self.count.into(), record.timestamp_ms, &record.raw());
        (self.count, self.size) = (builder.count(), builder.estimated_size_in_bytes());
        true
    }

    /// Closes the batch and returns its bytes. `numbers` are the producer and the base sequence for its
    /// header, and `None` leaves those fields as they are.
    pub(super) fn encode(&mut self, numbers: Option<(Identity, i32)>) -> Result<Bytes, RecordError> {
        let numbered = |header| match numbers {
            Some((identity, base_sequence)) => BatchHeader {
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                base_sequence,
                ..header
            },
            None => header,
        };
        if let Some(mut builder) = self.builder.take() {
            self.bytes = match builder.options().compression {
                // `finish_batch` writes the header and computes the checksum. With the numbers in place from
                // the start, it need not run again below.
                Compression::None => finish_batch(numbered(builder.header()?), take(builder.bytes()))?,
                _ => builder.build()?,
            };
        }
        let header = BatchHeader::parse(&self.bytes)?;
        // The numbers are missing in a batch that was just compressed, and outdated after a new epoch.
        if numbered(header) != header {
            self.bytes = finish_batch(numbered(header), take(&mut self.bytes).into())?;
        }
        Ok(self.bytes.clone())
    }

    /// Spreads the records of a closed batch over smaller closed ones.
    pub(super) fn split(&self, settings: &ProducerSettings) -> Result<Vec<Self>, RecordError> {
        let size_max = (self.size / 2).min(settings.batch_size);
        let (mut pieces, mut headers) = (Vec::<Self>::new(), Headers::default());
        for record in records_of(&self.bytes)? {
            let record = record?;
            headers.clear();
            for (key, value) in &record.headers {
                headers.push(key, value.as_deref());
            }
            let record = NewRecord {
                timestamp_ms: record.timestamp,
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &headers,
            }
            .sized();
            let is_appended = match pieces.last_mut() {
                Some(piece) => piece.try_append(&record, size_max),
                None => false,
            };
            if !is_appended {
                let mut piece = Self::new(settings);
                // A first record always fits.
                piece.try_append(&record, size_max);
                pieces.push(piece);
            }
        }
        for piece in &mut pieces {
            piece.encode(None)?;
        }
        Ok(pieces)
    }
}
