//! The format of a producer `.snapshot` file. As in Kafka, it holds only each producer's last batch. Pure.

use super::entry::RecentBatches;
use super::{BatchMetadata, ProducerStateEntry};

const SNAPSHOT_VERSION: i16 = 1;

/// The array of entries begins here with its count of 4 bytes, behind the version and the checksum.
const SNAPSHOT_ENTRIES_OFFSET: usize = 6;

const SNAPSHOT_ENTRY_SIZE: usize = 46;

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

/// A snapshot is its version (i16), the CRC-32C of the rest, the number of entries (i32), and the entries.
pub fn encode_snapshot<'a>(entries: impl Iterator<Item = &'a ProducerStateEntry>) -> Vec<u8> {
    let mut bytes = vec![0u8; SNAPSHOT_ENTRIES_OFFSET + 4];
    let mut count = 0i32;
    for entry in entries {
        count += 1;
        bytes.extend_from_slice(&entry.producer_id.to_be_bytes());
        bytes.extend_from_slice(&entry.producer_epoch.to_be_bytes());
        bytes.extend_from_slice(&entry.last_sequence().to_be_bytes());
        bytes.extend_from_slice(&entry.last_data_offset().to_be_bytes());
        bytes.extend_from_slice(&entry.last_offset_delta().to_be_bytes());
        bytes.extend_from_slice(&entry.last_timestamp.to_be_bytes());
        bytes.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
        bytes.extend_from_slice(&entry.txn_first_offset.to_be_bytes());
    }
    bytes[0..2].copy_from_slice(&SNAPSHOT_VERSION.to_be_bytes());
    bytes[SNAPSHOT_ENTRIES_OFFSET..SNAPSHOT_ENTRIES_OFFSET + 4].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[SNAPSHOT_ENTRIES_OFFSET..]);
    bytes[2..SNAPSHOT_ENTRIES_OFFSET].copy_from_slice(&crc.to_be_bytes());
    bytes
}

pub fn decode_snapshot(bytes: &[u8]) -> Result<Vec<ProducerStateEntry>, CorruptSnapshot> {
    let version = i16::from_be_bytes(field(bytes, 0)?);
    if version != SNAPSHOT_VERSION {
        return Err(CorruptSnapshot::Version(version));
    }
    let stored = u32::from_be_bytes(field(bytes, 2)?);
    let count = i32::from_be_bytes(field(bytes, SNAPSHOT_ENTRIES_OFFSET)?);
    let computed = crc32c::crc32c(&bytes[SNAPSHOT_ENTRIES_OFFSET..]);
    if stored != computed {
        return Err(CorruptSnapshot::Crc { stored, computed });
    }
    let entries = &bytes[SNAPSHOT_ENTRIES_OFFSET + 4..];
    if usize::try_from(count)
        .ok()
        .and_then(|count| count.checked_mul(SNAPSHOT_ENTRY_SIZE))
        != Some(entries.len())
    {
        return Err(CorruptSnapshot::Length);
    }
    entries
        .chunks_exact(SNAPSHOT_ENTRY_SIZE)
        .map(decode_entry)
        .collect()
}

/// The positions follow from the order in which `encode_snapshot` writes the fields.
fn decode_entry(bytes: &[u8]) -> Result<ProducerStateEntry, CorruptSnapshot> {
    let last_offset = i64::from_be_bytes(field(bytes, 14)?);
    let timestamp = i64::from_be_bytes(field(bytes, 26)?);
    let txn_first_offset = i64::from_be_bytes(field(bytes, 38)?);
    let mut entry = ProducerStateEntry {
        producer_id: i64::from_be_bytes(field(bytes, 0)?),
        producer_epoch: i16::from_be_bytes(field(bytes, 8)?),
        coordinator_epoch: i32::from_be_bytes(field(bytes, 34)?),
        last_timestamp: timestamp,
        txn_first_offset: txn_first_offset.max(-1),
        batches: RecentBatches::NONE,
    };
    if last_offset >= 0 {
        entry.batches.push(BatchMetadata {
            last_sequence: i32::from_be_bytes(field(bytes, 10)?),
            last_offset,
            offset_delta: i32::from_be_bytes(field(bytes, 22)?),
            timestamp,
        });
    }
    Ok(entry)
}

fn field<const N: usize>(bytes: &[u8], position: usize) -> Result<[u8; N], CorruptSnapshot> {
    bytes
        .get(position..)
        .and_then(|rest| rest.first_chunk::<N>())
        .copied()
        .ok_or(CorruptSnapshot::Length)
}
