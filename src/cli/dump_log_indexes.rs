//! `kavka dump-log` for offset indexes, time indexes, transaction indexes and producer snapshots.

use std::io::Write;
use std::path::Path;

use bytes::{Buf, Bytes};

use kavka_record::reader::RecordReader;
use kavka_record::{BatchHeader, NO_TIMESTAMP, decrement_sequence};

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
    base_offset(path)
        .ok_or_else(|| CliError::new(format!("{}: the file name contains no offset", path.display())))
}

fn whole_entries<const SIZE: usize>(bytes: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    let (entries, _) = bytes.as_chunks::<SIZE>();
    entries.iter().map(|entry| &entry[..])
}

/// The offset and position of every entry, including preallocated ones that are all zeros.
fn offset_entries(bytes: &[u8], base_offset: i64) -> impl Iterator<Item = (i64, u64)> + '_ {
    whole_entries::<OFFSET_ENTRY_SIZE>(bytes).map(move |mut entry| {
        let (relative_offset, position) = (entry.get_i32(), entry.get_i32());
        (base_offset + i64::from(relative_offset), position as u64)
    })
}

/// After a crash the rest of a preallocated index is zeros, which read as the segment's base offset. Only the
/// first entry can really have that offset. If it is all zeros and does not match, that is no damage.
fn is_preallocated(index: usize, offset: i64, base_offset: i64) -> bool {
    index > 0 && offset == base_offset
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
        if is_preallocated(index, offset, base_offset) {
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
            mismatches.note_damage_if((offset, position) != (base_offset, 0), path);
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
    let mut entries = whole_entries::<TIME_ENTRY_SIZE>(&bytes).map(|mut entry| {
        let (timestamp, relative_offset) = (entry.get_i64(), entry.get_i32());
        (timestamp, base_offset + i64::from(relative_offset))
    });
    if options.index_sanity_check {
        let last = entries.next_back().map_or(base_offset, |(_, offset)| offset);
        check_sanity(path, bytes.len(), TIME_ENTRY_SIZE, base_offset, last)?;
        return Ok(writeln!(out, "{} passed sanity check.", path.display())?);
    }
    let mut previous_timestamp = NO_TIMESTAMP;
    for (index, (timestamp, offset)) in entries.enumerate() {
        if is_preallocated(index, offset, base_offset) {
            return Ok(());
        }
        log.position = search_start(&offset_index, base_offset, offset);
        let is_sound = check_time_entry(path, &mut log, timestamp, offset, previous_timestamp, mismatches)?;
        mismatches.note_damage_if(!is_sound && (timestamp, offset) != (0, base_offset), path);
        if !options.verify_index_only {
            writeln!(out, "timestamp: {timestamp} offset: {offset}")?;
        }
        previous_timestamp = timestamp;
    }
    Ok(())
}

/// The position in the last entry of the offset index that is not beyond `wanted`, or else the log's start.
fn search_start(offset_index: &[u8], base_offset: i64, wanted: i64) -> u64 {
    let mut start = 0;
    for (index, (offset, position)) in offset_entries(offset_index, base_offset).enumerate() {
        if offset > wanted || is_preallocated(index, offset, base_offset) {
            break;
        }
        start = position;
    }
    start
}

/// Reads on from the log's position to the first batch that ends at or beyond `offset`.
fn batch_reaching(log: &mut LogFile, offset: i64) -> Result<Option<(BatchHeader, Bytes)>, CliError> {
    while let Some((header, batch)) = log.next_batch()? {
        if header.last_offset() >= offset {
            return Ok(Some((header, batch)));
        }
    }
    Ok(None)
}

/// An entry of a time index is right if a batch ends at its `offset`, if its `timestamp` is the largest in
/// that batch, and if that lies above the previous entry's. Anything else is noted as a mismatch. Returns
/// false if that shows damage.
fn check_time_entry(
    path: &Path,
    log: &mut LogFile,
    timestamp: i64,
    offset: i64,
    previous_timestamp: i64,
    mismatches: &mut Mismatches,
) -> Result<bool, CliError> {
    let Some((header, batch)) = batch_reaching(log, offset)? else {
        let no_offset = -1;
        mismatches.offsets_not_found.push((offset, no_offset));
        return Ok(false);
    };
    if header.last_offset() != offset {
        mismatches.offsets_not_found.push((offset, header.last_offset()));
        return Ok(false);
    }
    let mut max_timestamp = NO_TIMESTAMP;
    let mut reader = RecordReader::new(&batch)?;
    while let Some(record) = reader.next_record()? {
        max_timestamp = max_timestamp.max(record.timestamp);
    }
    if max_timestamp != timestamp {
        mismatches
            .timestamp_mismatches
            .push((absolute(path), timestamp, max_timestamp));
    }
    if previous_timestamp >= timestamp {
        mismatches
            .out_of_order_timestamps
            .push((absolute(path), timestamp, previous_timestamp));
    }
    // Compaction can leave a batch without records, and so only its header says what is right.
    Ok(header.max_timestamp == timestamp && previous_timestamp < timestamp)
}

pub(super) fn dump_transaction_index(bytes: &[u8], out: &mut dyn Write) -> Result<(), CliError> {
    for mut entry in whole_entries::<TRANSACTION_ENTRY_SIZE>(bytes) {
        write!(out, "version: {}", entry.get_i16())?;
        for name in ["producerId", "firstOffset", "lastOffset", "lastStableOffset"] {
            write!(out, " {name}: {}", entry.get_i64())?;
        }
        writeln!(out)?;
    }
    Ok(())
}

pub(super) fn dump_producer_snapshot(
    path: &Path,
    out: &mut dyn Write,
    mismatches: &mut Mismatches,
) -> Result<(), CliError> {
    let bytes = &read(path)?[..];
    if bytes.len() < PRODUCER_SNAPSHOT_HEADER_SIZE {
        mismatches.damaged.insert(path.to_owned());
        kavka_io::print_error(&format!(
            "Snapshot is corrupt: {} bytes are less than its header",
            bytes.len()
        ));
        return Ok(());
    }
    // The CRC covers all that comes after it.
    let mut rest = bytes;
    let (_version, stored) = (rest.get_i16(), rest.get_u32());
    let computed = crc32c::crc32c(rest);
    if stored != computed {
        mismatches.damaged.insert(path.to_owned());
        kavka_io::print_error(&format!(
            "Snapshot is corrupt (CRC is no longer valid). Stored crc: {stored}. Computed crc: {computed}"
        ));
        return Ok(());
    }
    for mut entry in whole_entries::<PRODUCER_ENTRY_SIZE>(&bytes[PRODUCER_SNAPSHOT_HEADER_SIZE..]) {
        let (producer_id, producer_epoch) = (entry.get_i64(), entry.get_i16());
        let (last_sequence, last_offset) = (entry.get_i32(), entry.get_i64());
        let (offset_delta, timestamp) = (entry.get_i32(), entry.get_i64());
        let (coordinator_epoch, first_offset) = (entry.get_i32(), entry.get_i64());
        // The first offset of the open transaction is negative if there is none.
        let first_offset = optional_long((first_offset >= 0).then_some(first_offset));
        let mut line = format!(
            "producerId: {producer_id} producerEpoch: {producer_epoch} coordinatorEpoch: {coordinator_epoch} \
             currentTxnFirstOffset: {first_offset} lastTimestamp: {timestamp}"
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
