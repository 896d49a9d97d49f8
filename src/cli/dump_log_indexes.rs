//! `kavka dump-log` for offset indexes, time indexes, transaction indexes and producer snapshots.

use std::io::Write;
use std::path::Path;

use bytes::Buf;

use crate::record::decrement_sequence;
use crate::record::reader::RecordReader;

use super::CliError;
use super::dump_log::{LogFile, Mismatches, absolute, base_offset, optional_long};
use super::dump_log_options::DumpOptions;

const OFFSET_ENTRY_SIZE: usize = 8;
const TIME_ENTRY_SIZE: usize = 12;
const TRANSACTION_ENTRY_SIZE: usize = 34;
const PRODUCER_ENTRY_SIZE: usize = 46;
/// The header holds the version, the CRC and the number of entries.
const PRODUCER_SNAPSHOT_HEADER_SIZE: usize = 10;

fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    std::fs::read(path).map_err(|error| CliError::in_file(path, error))
}

fn open_log(index: &Path) -> Result<LogFile, CliError> {
    let path = index.with_extension("log");
    LogFile::open(&path).map_err(|error| CliError::in_file(&path, error))
}

fn base_offset_of(path: &Path) -> Result<i64, CliError> {
    base_offset(path).ok_or_else(|| CliError::new(format!("{}: the name says no offset", path.display())))
}

/// The offset and position of every entry, including preallocated ones that are all zeros.
fn offset_entries(bytes: &[u8], base_offset: i64) -> impl Iterator<Item = (i64, u64)> + '_ {
    bytes.chunks_exact(OFFSET_ENTRY_SIZE).map(move |entry| {
        (
            base_offset + i64::from((&entry[0..]).get_i32()),
            (&entry[4..]).get_i32() as u64,
        )
    })
}

pub(super) fn dump_offset_index(
    path: &Path,
    options: &DumpOptions,
    out: &mut dyn Write,
    mismatches: &mut Mismatches,
) -> Result<(), CliError> {
    let base_offset = base_offset_of(path)?;
    let mut log = open_log(path)?;
    let bytes = read(path)?;
    if bytes.len() < OFFSET_ENTRY_SIZE {
        return Ok(writeln!(out, "{} is empty.", path.display())?);
    }
    if options.index_sanity_check {
        let last = offset_entries(&bytes, base_offset)
            .last()
            .map_or(base_offset, |(offset, _)| offset);
        check_sanity(path, bytes.len(), OFFSET_ENTRY_SIZE, base_offset, last)?;
        return Ok(writeln!(out, "{} passed sanity check.", path.display())?);
    }
    for (index, (offset, position)) in offset_entries(&bytes, base_offset).enumerate() {
        // After a crash the rest of a preallocated index is zeros.
        if offset == base_offset && index > 0 {
            return Ok(());
        }
        log.position = position;
        let last_offset = match log.next_batch()? {
            Some((header, _)) if header.size_in_bytes() <= options.max_message_size => header.last_offset(),
            _ => {
                refuse!("{}: no batch at position {position}", path.display());
            }
        };
        if last_offset != offset {
            mismatches
                .index_mismatches
                .push((absolute(path), offset, last_offset));
        }
        if !options.verify_index_only {
            writeln!(out, "offset: {offset} position: {position}")?;
        }
    }
    Ok(())
}

fn check_sanity(
    path: &Path,
    length: usize,
    entry_size: usize,
    base_offset: i64,
    last_offset: i64,
) -> Result<(), CliError> {
    let file = absolute(path);
    if last_offset < base_offset {
        refuse!(
            "Corrupt index found, index file ({}) has non-zero size but the last offset is {last_offset} which is \
             less than the base offset {base_offset}",
            file.display()
        );
    }
    if !length.is_multiple_of(entry_size) {
        refuse!(
            "Index file {} is corrupt, found {length} bytes which is neither positive nor a multiple of {entry_size}",
            file.display()
        );
    }
    Ok(())
}

pub(super) fn dump_time_index(
    path: &Path,
    options: &DumpOptions,
    out: &mut dyn Write,
    mismatches: &mut Mismatches,
) -> Result<(), CliError> {
    let base_offset = base_offset_of(path)?;
    let mut log = open_log(path)?;
    let offset_index = read(&path.with_extension("index"))?;
    let bytes = read(path)?;
    let mut entries = bytes.chunks_exact(TIME_ENTRY_SIZE).map(|entry| {
        (
            (&entry[0..]).get_i64(),
            base_offset + i64::from((&entry[8..]).get_i32()),
        )
    });
    if options.index_sanity_check {
        let last = entries.next_back().map_or(base_offset, |(_, offset)| offset);
        check_sanity(path, bytes.len(), TIME_ENTRY_SIZE, base_offset, last)?;
        return Ok(writeln!(out, "{} passed sanity check.", path.display())?);
    }
    // `previous` is the timestamp of the entry before. The loop ends where the preallocated zeros begin.
    let mut previous = -1;
    for (index, (timestamp, offset)) in entries.enumerate() {
        if offset == base_offset && index > 0 {
            return Ok(());
        }
        // The search starts at the last entry of the offset index that is not beyond this offset. Its offsets
        // rise until the preallocated zeros begin.
        let position = offset_entries(&offset_index, base_offset)
            .enumerate()
            .take_while(|(index, (indexed, _))| {
                *indexed <= offset && !(*index > 0 && *indexed == base_offset)
            })
            .last()
            .map_or(0, |(_, (_, position))| position);
        log.position = position;
        check_time_entry(path, &mut log, timestamp, offset, previous, mismatches)?;
        if !options.verify_index_only {
            writeln!(out, "timestamp: {timestamp} offset: {offset}")?;
        }
        previous = timestamp;
    }
    Ok(())
}

/// Reads on from the log's position. It notes a mismatch unless a batch ends at `offset`, has `timestamp` as
/// its largest, and that lies above the `previous` entry's.
fn check_time_entry(
    path: &Path,
    log: &mut LogFile,
    timestamp: i64,
    offset: i64,
    previous: i64,
    mismatches: &mut Mismatches,
) -> Result<(), CliError> {
    let found = loop {
        match log.next_batch()? {
            Some((header, batch)) if header.last_offset() >= offset => break Some((header, batch)),
            Some(_) => {}
            None => break None,
        }
    };
    match found {
        Some((header, batch)) if header.last_offset() == offset => {
            let mut max_timestamp = -1;
            let mut reader = RecordReader::new(&batch)?;
            while let Some(record) = reader.next_record()? {
                max_timestamp = max_timestamp.max(record.timestamp);
            }
            if max_timestamp != timestamp {
                mismatches
                    .timestamp_mismatches
                    .push((absolute(path), timestamp, max_timestamp));
            }
            if previous >= timestamp {
                mismatches
                    .out_of_order_timestamps
                    .push((absolute(path), timestamp, previous));
            }
        }
        other => {
            let last_offset = other.map_or(-1, |(header, _)| header.last_offset());
            mismatches.offsets_not_found.push((offset, last_offset));
        }
    }
    Ok(())
}

pub(super) fn dump_transaction_index(bytes: &[u8], out: &mut dyn Write) -> Result<(), CliError> {
    for mut entry in bytes.chunks_exact(TRANSACTION_ENTRY_SIZE) {
        write!(out, "version: {}", entry.get_i16())?;
        for name in ["producerId", "firstOffset", "lastOffset", "lastStableOffset"] {
            write!(out, " {name}: {}", entry.get_i64())?;
        }
        writeln!(out)?;
    }
    Ok(())
}

pub(super) fn dump_producer_snapshot(bytes: &[u8], out: &mut dyn Write) -> Result<(), CliError> {
    if bytes.len() < PRODUCER_SNAPSHOT_HEADER_SIZE {
        crate::io::print_error(&format!(
            "Snapshot is corrupt: {} bytes are less than its header",
            bytes.len()
        ));
        return Ok(());
    }
    // The CRC follows the version, and covers all that comes after it.
    let stored = (&bytes[2..]).get_i32() as u32;
    let computed = crc32c::crc32c(&bytes[6..]);
    if stored != computed {
        crate::io::print_error(&format!(
            "Snapshot is corrupt (CRC is no longer valid). Stored crc: {stored}. Computed crc: {computed}"
        ));
        return Ok(());
    }
    for entry in bytes[PRODUCER_SNAPSHOT_HEADER_SIZE..].chunks_exact(PRODUCER_ENTRY_SIZE) {
        // An entry holds the producer's id and epoch, the last sequence and offset, the offset delta, the
        // timestamp, the coordinator's epoch, and the first offset of an open transaction.
        let (last_sequence, last_offset) = ((&entry[10..]).get_i32(), (&entry[14..]).get_i64());
        let (offset_delta, timestamp) = ((&entry[22..]).get_i32(), (&entry[26..]).get_i64());
        let first_offset = optional_long(Some((&entry[38..]).get_i64()).filter(|offset| *offset >= 0));
        let mut line = format!(
            "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {first_offset} \
             lastTimestamp: {timestamp}",
            (&entry[0..]).get_i64(),
            (&entry[8..]).get_i16(),
            (&entry[34..]).get_i32()
        );
        // A producer that has only a transaction marker has no last batch.
        if last_offset >= 0 {
            line.push_str(&format!(
                " firstSequence: {} lastSequence: {last_sequence} lastOffset: {last_offset} offsetDelta: \
                 {offset_delta} timestamp: {timestamp}",
                decrement_sequence(last_sequence, offset_delta)
            ));
        }
        writeln!(out, "{line}")?;
    }
    Ok(())
}
