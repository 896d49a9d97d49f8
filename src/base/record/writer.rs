//! Writes the records that a [`crate::reader`] yields into a new batch, in bounded memory.
//!
//! The records are compressed a MiB at a time, and the work ends as soon as the batch has become too large.
//! A batch below that MiB gets the same bytes as from a [`BatchBuilder`].

use bytes::Bytes;

use crate::batch_builder::{self, fields_size};
use crate::compression::Deflater;
use crate::reader::{Fields, StreamedRecord};
use crate::record::RecordShape;
use crate::varint::put_varlong;
use crate::{BatchBuilder, BatchOptions, RECORD_BATCH_OVERHEAD, RecordError};

const PENDING_SIZE_MAX: usize = 1024 * 1024;

#[derive(Debug, PartialEq, Eq)]
pub enum Written {
    Batch(Bytes),
    /// The batch would have at least this many bytes.
    TooLarge(usize),
}

enum Output {
    /// All records are still in the builder.
    Pending,
    Deflating(Box<Deflater>),
    /// The batch is too large, or its compression has failed. `finish` returns this outcome.
    Abandoned(Result<Written, RecordError>),
}

pub struct BatchWriter {
    /// The builder keeps the header's fields. Its `bytes()` are space for the header, followed by the records
    /// that are not compressed yet.
    builder: BatchBuilder,
    output: Output,
    size_max: usize,
}

impl BatchWriter {
    pub fn new(options: BatchOptions, size_max: usize) -> Self {
        Self {
            builder: BatchBuilder::new(options),
            output: Output::Pending,
            size_max,
        }
    }

    pub fn next_offset(&self) -> i64 {
        self.builder.next_offset()
    }

    /// Lets the batch end at an offset above its last record's, as compaction does.
    pub fn override_last_offset(&mut self, last_offset: i64) {
        self.builder.override_last_offset(last_offset);
    }

    /// True once further records can change nothing.
    pub fn is_abandoned(&self) -> bool {
        matches!(self.output, Output::Abandoned(_))
    }

    /// Appends the record at `offset`, and returns its deltas and sizes for the validator. This only fails if
    /// the record cannot be read. A failure to write it is remembered, and `finish` returns it.
    pub fn copy(&mut self, offset: i64, record: StreamedRecord<'_, '_>) -> Result<RecordShape, RecordError> {
        let size = match &record.fields {
            Fields::Whole(raw) => {
                fields_size(raw.key, raw.value, raw.header_count as usize, raw.headers.len())
            }
            Fields::Large(fields) => fields.size(),
        };
        let is_begun = !self.is_abandoned() && self.builder.begin_record(offset, record.timestamp, size);
        if !is_begun {
            // Nothing more is written, but the record is still read to its end and checked.
            return record.visit(|_| {});
        }
        match record.fields {
            // The reader does not hold such a record in memory, and passes its encoded bytes on in pieces.
            Fields::Large(fields) => fields.walk(|_| {}, |bytes| self.put(bytes)),
            Fields::Whole(raw) => {
                for field in [raw.key, raw.value] {
                    // A size of -1 stands for null.
                    put_varlong(self.builder.bytes(), field.map_or(-1, |bytes| bytes.len() as i64));
                    self.put(field.unwrap_or_default());
                }
                put_varlong(self.builder.bytes(), raw.header_count.into());
                self.put(raw.headers);
                Ok(RecordShape::of(&raw))
            }
        }
    }

    /// Adds to the pending bytes, and compresses them whenever they exceed their limit.
    fn put(&mut self, mut bytes: &[u8]) {
        while !self.is_abandoned() {
            let (now, later) = bytes.split_at(bytes.len().min(PENDING_SIZE_MAX));
            self.builder.bytes().extend_from_slice(now);
            if self.builder.bytes().len() > PENDING_SIZE_MAX
                && let Err(error) = self.deflate_pending()
            {
                self.output = Output::Abandoned(Err(error));
            }
            if later.is_empty() {
                break;
            }
            bytes = later;
        }
    }

    fn deflate_pending(&mut self) -> Result<(), RecordError> {
        if let Output::Pending = self.output {
            let options = self.builder.options();
            let header = vec![0; RECORD_BATCH_OVERHEAD];
            let deflater = Deflater::new(options.compression, options.compression_level, header)?;
            self.output = Output::Deflating(Box::new(deflater));
        }
        if let Output::Deflating(deflater) = &mut self.output {
            deflater.write(&self.builder.bytes()[RECORD_BATCH_OVERHEAD..])?;
            self.builder.bytes().truncate(RECORD_BATCH_OVERHEAD);
            let size = deflater.size();
            if size > self.size_max {
                self.output = Output::Abandoned(Ok(Written::TooLarge(size)));
            }
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<Written, RecordError> {
        let batch = match self.output {
            Output::Pending => self.builder.build()?,
            Output::Deflating(mut deflater) => {
                let header = self.builder.header()?;
                deflater.write(&self.builder.bytes()[RECORD_BATCH_OVERHEAD..])?;
                let compressed = Bytes::from(deflater.finish()?);
                batch_builder::finish_batch(header, compressed.into())?
            }
            Output::Abandoned(outcome) => return outcome,
        };
        if batch.len() > self.size_max {
            return Ok(Written::TooLarge(batch.len()));
        }
        Ok(Written::Batch(batch))
    }
}
