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

mod batch_builder;
pub mod checksum;
pub mod compression;
pub mod control_record;
pub mod decompress;
pub mod effort;
mod error;
pub mod excerpt;
pub mod framing;
mod gzip;
mod large_snappy;
pub mod legacy;
mod lz4_high;
pub mod reader;
#[allow(clippy::module_inception)] // Kafka's name for it.
mod record;
mod record_batch;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
pub mod varint;
pub mod writer;

pub use batch_builder::{BatchBuilder, BatchOptions, HeaderRef, empty_batch, finish_batch};
pub use error::{InvalidRecord, RecordError};
pub use record::{
    Header, RawRecord, Record, RecordShape, Records, parse_record, record_timestamp, records_of,
    records_of_bounded, walk_inflated, walk_payload,
};
pub use record_batch::{
    ATTRIBUTES_OFFSET, BASE_TIMESTAMP_OFFSET, BatchHeader, Batches, COMPRESSION_CODEC_MASK, CONTROL_MASK,
    CRC_OFFSET, DELETE_HORIZON_MASK, LENGTH_OFFSET, LOG_OVERHEAD, MAGIC_OFFSET, MAX_TIMESTAMP_OFFSET,
    NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP,
    RECORD_BATCH_OVERHEAD, TIMESTAMP_TYPE_MASK, TRANSACTIONAL_MASK, TimestampType, check_crc, crc_is_valid,
    decrement_sequence, increment_sequence,
};

#[cfg(test)]
mod golden_test;
