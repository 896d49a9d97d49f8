//! The records that a caller hands in, and the batch that they form. Pure.

use bytes::{Bytes, BytesMut};

use super::ProducerSettings;
use crate::record::record_batch::{ATTRIBUTES_OFFSET, CRC_OFFSET};
use crate::record::varint::{put_varlong, size_of_varlong};
use crate::record::{
    BatchBuilder, BatchHeader, BatchOptions, RECORD_BATCH_OVERHEAD, RawRecord, RecordError, records_of,
};

/// A record's length, attributes, timestamp and offset take at most this.
const RECORD_OVERHEAD_MAX: usize = 21;

/// The headers of a record, encoded. One value can serve record after record without new memory.
#[derive(Debug, Default)]
pub(crate) struct Headers {
    count: i32,
    encoded: Vec<u8>,
}

impl Headers {
    pub(crate) fn clear(&mut self) {
        self.count = 0;
        self.encoded.clear();
    }

    pub(crate) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.count = self.count.saturating_add(1);
        for field in [Some(key), value] {
            put_varlong(&mut self.encoded, field.map_or(-1, |bytes| bytes.len() as i64));
            self.encoded.extend_from_slice(field.unwrap_or_default());
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct NewRecord<'a> {
    pub(crate) timestamp_ms: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: &'a Headers,
}

impl<'a> NewRecord<'a> {
    /// The most that the record adds to a batch, by the estimate with which Java checks its limits.
    pub(super) fn size_max(&self) -> usize {
        let sized = |field: Option<&[u8]>| field.map_or(1, |it| size_of_varlong(it.len() as i64) + it.len());
        let headers = size_of_varlong(self.headers.count.into()) + self.headers.encoded.len();
        RECORD_OVERHEAD_MAX + sized(self.key) + sized(self.value) + headers
    }

    pub(crate) fn raw(&self) -> RawRecord<'a> {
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
    /// It takes records until the batch is sent for the first time. From then on, `bytes` holds them.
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
            // The builder insists on a producer. The real one is known only when the batch is sent.
            (options.producer_id, options.producer_epoch, options.base_sequence) = (0, 0, 0);
        }
        Self {
            builder: Some(BatchBuilder::new(options)),
            bytes: Bytes::new(),
            count: 0,
            size: RECORD_BATCH_OVERHEAD,
        }
    }

    /// Adds the record unless the batch is closed or would outgrow `size_max`. A first record always fits.
    pub(super) fn try_append(&mut self, record: &NewRecord<'_>, size_max: usize) -> bool {
        let fits = self.count == 0 || self.size + record.size_max() <= size_max;
        let Some(builder) = self.builder.as_mut().filter(|_| fits) else {
            return false;
        };
        builder.append_raw(self.count.into(), record.timestamp_ms, &record.raw());
        (self.count, self.size) = (builder.count(), builder.estimated_size_in_bytes());
        true
    }

    /// Closes the batch, and returns it with this producer and base sequence.
    pub(super) fn encode(&mut self, numbers: Option<(Identity, i32)>) -> Result<Bytes, RecordError> {
        if let Some(builder) = self.builder.take() {
            self.bytes = builder.build()?;
        }
        if let Some((identity, base_sequence)) = numbers {
            let header = BatchHeader {
                producer_id: identity.id,
                producer_epoch: identity.epoch,
                base_sequence,
                ..BatchHeader::parse(&self.bytes)?
            };
            let mut bytes = BytesMut::from(std::mem::take(&mut self.bytes));
            bytes[..RECORD_BATCH_OVERHEAD].copy_from_slice(&header.encode());
            let crc = crc32c::crc32c(&bytes[ATTRIBUTES_OFFSET..]);
            bytes[CRC_OFFSET..ATTRIBUTES_OFFSET].copy_from_slice(&crc.to_be_bytes());
            self.bytes = bytes.freeze();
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
            };
            while !pieces
                .last_mut()
                .is_some_and(|it| it.try_append(&record, size_max))
            {
                pieces.push(Self::new(settings));
            }
        }
        for piece in &mut pieces {
            piece.encode(None)?;
        }
        Ok(pieces)
    }
}
