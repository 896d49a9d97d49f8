//! Record batches as they lie in segment files, Produce requests and Fetch responses. Pure.
//!
//! It reads and writes magic 2, and reads magic 0 and 1. It trusts no size that the bytes declare: every
//! length is checked against the available bytes before it is used.
//!
//! A small batch can inflate to gigabytes. Code that meets the batches of clients therefore uses `reader` and
//! `writer`, which work in bounded memory. With `effort`, such code finds out that a batch is too much work
//! for a thread that also serves other clients.
//!
//! To *inflate* is to decompress, and a *chunk* is as much as is inflated at once. An *allowance* is the work
//! and the memory that an attempt may take.

pub mod batch_builder;
#[doc(hidden)]
pub mod checksum;
pub mod compression;
pub mod control_record;
#[doc(hidden)]
pub mod decompress;
#[doc(hidden)]
pub mod effort;
pub mod error;
#[doc(hidden)]
pub mod excerpt;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
pub mod inflate {
    //! Decompresses the records of a batch in bounded memory.
    pub use super::decompress::*;
}
mod gzip;
mod large_snappy;
pub mod legacy;
mod lz4_high;
#[doc(hidden)]
pub mod reader;
#[allow(clippy::module_inception)] // Kafka's name for it.
pub mod record;
pub mod record_batch;
pub mod varint;
#[doc(hidden)]
pub mod writer;

pub use batch_builder::{BatchBuilder, BatchOptions, HeaderRef, empty_batch};
pub use compression::Compression;
pub use error::{InvalidRecord, RecordError};
pub use record::{Header, RawRecord, Record, Records, records_of, records_of_bounded};
pub use record_batch::{
    BatchHeader, Batches, LOG_OVERHEAD, MAGIC_OFFSET, NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP, RECORD_BATCH_OVERHEAD, TimestampType, crc_is_valid,
    decrement_sequence, increment_sequence,
};

#[cfg(test)]
mod golden_test;
