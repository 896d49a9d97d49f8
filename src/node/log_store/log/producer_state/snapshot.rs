//! The format of a producer `.snapshot` file. Pure.
//!
//! An entry has room for one batch, and Kafka writes only each producer's last one. It rarely misses the four
//! before it, because it appends a connection's next batch only after it has answered the previous one. Kavka
//! appends all batches in flight while the first waits for the followers. After a crash the producer retries
//! them all, and retention or compaction may have taken some from the log by then.
//!
//! So Kavka writes an entry for each remembered batch, oldest first. A reader that expects one entry for each
//! producer, as Kafka does, lets a later one replace an earlier one, and so ends with its usual state.

use bytes::Buf;

use super::entry::RecentBatches;
use super::{BatchMetadata, ProducerStateEntry};

const SNAPSHOT_VERSION: i16 = 1;

/// A snapshot is its version (i16), the CRC-32C of the rest, the number of entries (i32), and the entries.
const VERSION_AT: usize = 0;
const CRC_AT: usize = 2;
const COUNT_AT: usize = 6;
const ENTRIES_AT: usize = 10;

const SNAPSHOT_ENTRY_SIZE: usize = 46;
/// With more producers only their last batches are written, because tiered storage limits a snapshot's size.
const PRODUCERS_WITH_ALL_BATCHES_MAX: usize = 100_000;

/// Why a `.snapshot` file is not used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CorruptSnapshot {
    #[error("Snapshot contained an unknown file version {0}")]
    Version(i16),
    #[error("Snapshot is corrupt (CRC is no longer valid). Stored crc: {stored}. Computed crc: {computed}")]
    Crc { stored: u32, computed: u32 },
    #[error("Snapshot failed schema validation")]
    Length,
}

pub fn encode_snapshot<'a>(entries: impl ExactSizeIterator<Item = &'a ProducerStateEntry>) -> Vec<u8> {
    let mut bytes = vec![0u8; ENTRIES_AT];
    let has_all_batches = entries.len() <= PRODUCERS_WITH_ALL_BATCHES_MAX;
    for entry in entries {
        for batch in entry.batches.older().filter(|_| has_all_batches) {
            // Kafka skips each entry that has expired, so no entry may outlive the producer's last one.
            let timestamp = batch.timestamp.min(entry.last_timestamp);
            encode_entry(&mut bytes, entry, BatchMetadata { timestamp, ..*batch });
        }
        let last_batch = BatchMetadata {
            last_sequence: entry.last_sequence(),
            last_offset: entry.last_data_offset(),
            offset_delta: entry.last_offset_delta(),
            timestamp: entry.last_timestamp,
        };
        encode_entry(&mut bytes, entry, last_batch);
    }
    let count = ((bytes.len() - ENTRIES_AT) / SNAPSHOT_ENTRY_SIZE) as i32;
    bytes[VERSION_AT..CRC_AT].copy_from_slice(&SNAPSHOT_VERSION.to_be_bytes());
    bytes[COUNT_AT..ENTRIES_AT].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[COUNT_AT..]);
    bytes[CRC_AT..COUNT_AT].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn encode_entry(bytes: &mut Vec<u8>, producer: &ProducerStateEntry, batch: BatchMetadata) {
    bytes.extend_from_slice(&producer.producer_id.to_be_bytes());
    bytes.extend_from_slice(&producer.producer_epoch.to_be_bytes());
    bytes.extend_from_slice(&batch.last_sequence.to_be_bytes());
    bytes.extend_from_slice(&batch.last_offset.to_be_bytes());
    bytes.extend_from_slice(&batch.offset_delta.to_be_bytes());
    bytes.extend_from_slice(&batch.timestamp.to_be_bytes());
    bytes.extend_from_slice(&producer.coordinator_epoch.to_be_bytes());
    bytes.extend_from_slice(&producer.txn_first_offset.to_be_bytes());
}

pub fn decode_snapshot(bytes: &[u8]) -> Result<Vec<ProducerStateEntry>, CorruptSnapshot> {
    let version = i16::from_be_bytes(field(bytes, VERSION_AT)?);
    if version != SNAPSHOT_VERSION {
        return Err(CorruptSnapshot::Version(version));
    }
    let stored = u32::from_be_bytes(field(bytes, CRC_AT)?);
    let count = i32::from_be_bytes(field(bytes, COUNT_AT)?);
    let computed = crc32c::crc32c(&bytes[COUNT_AT..]);
    if stored != computed {
        return Err(CorruptSnapshot::Crc { stored, computed });
    }
    let entries = &bytes[ENTRIES_AT..];
    let count = usize::try_from(count).map_err(|_| CorruptSnapshot::Length)?;
    if count.checked_mul(SNAPSHOT_ENTRY_SIZE) != Some(entries.len()) {
        return Err(CorruptSnapshot::Length);
    }
    let (entries, _) = entries.as_chunks::<SNAPSHOT_ENTRY_SIZE>();
    let mut producers: Vec<ProducerStateEntry> = Vec::new();
    for entry in entries.iter().map(|entry| decode_entry(entry)) {
        match producers.last_mut() {
            Some(producer) if producer.producer_id == entry.producer_id => producer.update(&entry),
            _ => producers.push(entry),
        }
    }
    Ok(producers)
}

/// `bytes` must be one whole entry.
fn decode_entry(mut bytes: &[u8]) -> ProducerStateEntry {
    let producer_id = bytes.get_i64();
    let producer_epoch = bytes.get_i16();
    let last_batch = BatchMetadata {
        last_sequence: bytes.get_i32(),
        last_offset: bytes.get_i64(),
        offset_delta: bytes.get_i32(),
        timestamp: bytes.get_i64(),
    };
    let mut entry = ProducerStateEntry {
        producer_id,
        producer_epoch,
        last_timestamp: last_batch.timestamp,
        coordinator_epoch: bytes.get_i32(),
        // Any negative offset becomes -1, which means that no transaction is open.
        txn_first_offset: bytes.get_i64().max(-1),
        batches: RecentBatches::NONE,
    };
    // A producer without a batch has a negative last offset.
    if last_batch.last_offset >= 0 {
        entry.batches.push(last_batch);
    }
    entry
}

fn field<const N: usize>(bytes: &[u8], position: usize) -> Result<[u8; N], CorruptSnapshot> {
    bytes
        .get(position..)
        .and_then(|rest| rest.first_chunk::<N>())
        .copied()
        .ok_or(CorruptSnapshot::Length)
}
