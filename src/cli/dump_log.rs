//! `kavka dump-log` prints segments, snapshots and indexes exactly as `kafka-dump-log.sh` does.
//!
//! It does not use the `log` module, so that it can show files which that module would refuse.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use kavka_record::control_record::{ControlRecordType, EndTransactionMarker};
use kavka_record::reader::{KeptRecord, RecordReader};
use kavka_record::{
    BatchHeader, LOG_OVERHEAD, NO_SEQUENCE, Record, RecordError, crc_is_valid, increment_sequence,
};

use super::CliError;
use super::basic_command::BasicCommand;
use super::dump_log_decoders::quorum_control;
use super::dump_log_indexes as indexes;
use super::dump_log_options::{self, DumpOptions};

pub(super) const COMMAND: BasicCommand = BasicCommand {
    name: "dump-log",
    summary: "prints log segments, indexes and snapshots",
    flags: |command| {
        command
            .args(dump_log_options::flags())
            .arg(dump_log_options::plain_files())
    },
    main: |flags, _| {
        let options = DumpOptions::of_basic_command(flags)?;
        let found = run(&options)?;
        if found.unknown_files == options.files.len() {
            refuse!("None of the files is a segment, an index or a snapshot.");
        }
        if !found.damaged.is_empty() {
            let names = Vec::from_iter(found.damaged.iter().map(|path| path.display().to_string()));
            refuse!("Damage was found in {}.", names.join(", "));
        }
        Ok(())
    },
};

/// A record's key, value and headers are each cut off at this size, or at their batch's if that is larger.
const PRINTED_SIZE_MAX: usize = 32 << 20;
/// The bytes behind a batch's offset and length, up to and with its magic.
const BYTES_THROUGH_MAGIC: u64 = 5;
/// The length of the smallest message, which has magic 0.
const RECORD_OVERHEAD_MIN: i32 = 14;
/// The default of `--max-bytes`.
const NO_BYTE_LIMIT: u64 = i32::MAX as u64;

/// Wrong index entries and gaps between offsets. They are printed to stderr after the last file.
#[derive(Debug, Default)]
pub(super) struct Mismatches {
    /// The file, the offset in the index, and the offset in the log.
    pub index_mismatches: Vec<(PathBuf, i64, i64)>,
    /// The file, the timestamp in the index, and the timestamp in the log.
    pub timestamp_mismatches: Vec<(PathBuf, i64, i64)>,
    /// The file, the timestamp of an entry, and that of the entry before it.
    pub out_of_order_timestamps: Vec<(PathBuf, i64, i64)>,
    /// The offset in a time index, and the one that was found in the log instead.
    pub offsets_not_found: Vec<(i64, i64)>,
    /// The file, an offset, and the one that follows it.
    pub non_consecutive: Vec<(PathBuf, i64, i64)>,
    /// The files in which something is wrong. Sound ones can have gaps, and some of the mismatches above.
    pub damaged: BTreeSet<PathBuf>,
    pub unknown_files: usize,
}

/// Before magic 2, each message has its own checksum.
struct LegacyCrc {
    value: u32,
    is_valid: bool,
}

pub(super) fn run(options: &DumpOptions) -> Result<Mismatches, CliError> {
    let mut mismatches = Mismatches::default();
    let mut out = BufWriter::new(io::stdout().lock());
    let result = dump(options, &mut out, &mut mismatches);
    match out.flush() {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(mismatches),
        flushed => flushed?,
    }
    result?;
    io::stderr().write_all(mismatches.text().as_bytes())?;
    Ok(mismatches)
}

pub(super) fn dump(
    options: &DumpOptions,
    out: &mut dyn Write,
    mismatches: &mut Mismatches,
) -> Result<(), CliError> {
    for path in &options.files {
        let io_error = |error: io::Error| CliError::in_file(path, error);
        writeln!(out, "Dumping {}", path.display())?;
        let extension = path
            .extension()
            .and_then(|extension| extension.to_str())
            .unwrap_or_default();
        match extension {
            "log" | "checkpoint" => dump_log(path, options, out, mismatches)?,
            "index" => indexes::dump_offset_index(path, options, out, mismatches)?,
            "timeindex" => indexes::dump_time_index(path, options, out, mismatches)?,
            "snapshot" => indexes::dump_producer_snapshot(path, out, mismatches)?,
            "txnindex" => indexes::dump_transaction_index(&std::fs::read(path).map_err(io_error)?, out)?,
            _ => {
                mismatches.unknown_files += 1;
                kavka_io::print_error(&format!("Ignoring unknown file {}", path.display()));
            }
        }
    }
    Ok(())
}

fn dump_log(
    path: &Path,
    options: &DumpOptions,
    out: &mut dyn Write,
    mismatches: &mut Mismatches,
) -> Result<(), CliError> {
    let io_error = |error: io::Error| CliError::in_file(path, error);
    print_log_title(path, out)?;
    let mut batches = LogFile::open(path).map_err(io_error)?;
    batches.size = batches.size.min(options.max_bytes);
    // Offset 0 is expected first, so a segment that begins at 40 gets "-1 is followed by 40".
    let mut last_offset = -1;
    while let Some((header, batch)) = batches.next_batch()? {
        // `batches.position` is already behind this batch.
        let position = batches.position - header.size_in_bytes() as u64;
        let is_valid = crc_is_valid(&batch);
        print_batch(&header, is_valid, position, out)?;
        mismatches.note_damage_if(!is_valid, path);
        if !options.deep_iteration {
            continue;
        }
        let mut reader = RecordReader::new(&batch)?;
        while let Some(record) = reader.next_record()? {
            let legacy_crc = record.legacy_message.and_then(legacy_crc);
            if record.offset != last_offset + 1 {
                mismatches
                    .non_consecutive
                    .push((absolute(path), last_offset, record.offset));
            }
            last_offset = record.offset;
            let kept = record.keep(PRINTED_SIZE_MAX.max(batch.len()))?;
            let line = record_line(&header, &kept, legacy_crc, options)?;
            writeln!(out, "{line}")?;
        }
    }
    let trailing = batches.size.saturating_sub(batches.position);
    // `--max-bytes` may end in the middle of a sound batch, so bytes that are left count only without it.
    let has_no_limit = options.max_bytes == NO_BYTE_LIMIT;
    if trailing > 0 && has_no_limit {
        mismatches.damaged.insert(path.to_owned());
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        writeln!(out, "Found {trailing} invalid bytes at the end of {name}")?;
    }
    Ok(())
}

fn print_log_title(path: &Path, out: &mut dyn Write) -> Result<(), CliError> {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned();
    let refuse = || CliError::new(format!("{}: the file name contains no offset", path.display()));
    let title = if name == "bootstrap.checkpoint" {
        "KRaft bootstrap snapshot".to_owned()
    } else if let Some(stem) = name.strip_suffix(".checkpoint") {
        let (offset, epoch) = stem.split_once('-').ok_or_else(refuse)?;
        let offset: i64 = offset.parse().map_err(|_| refuse())?;
        let epoch: i32 = epoch.parse().map_err(|_| refuse())?;
        format!("Snapshot end offset: {offset}, epoch: {epoch}")
    } else {
        format!("Log starting offset: {}", base_offset(path).ok_or_else(refuse)?)
    };
    writeln!(out, "{title}").map_err(CliError::new)
}

/// The offset in a segment file's name.
pub(super) fn base_offset(path: &Path) -> Option<i64> {
    path.file_name()?.to_str()?.split('.').next()?.parse().ok()
}

pub(super) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

pub(super) fn optional_long(value: Option<i64>) -> String {
    value.map_or_else(
        || "OptionalLong.empty".to_owned(),
        |value| format!("OptionalLong[{value}]"),
    )
}

fn print_batch(header: &BatchHeader, is_valid: bool, position: u64, out: &mut dyn Write) -> io::Result<()> {
    if header.magic >= 2 {
        write!(
            out,
            "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} \
             producerEpoch: {} partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {}",
            header.base_offset,
            header.last_offset(),
            header.records_count,
            header.base_sequence,
            header.last_sequence(),
            header.producer_id,
            header.producer_epoch,
            header.partition_leader_epoch,
            header.is_transactional(),
            header.is_control(),
            optional_long(header.delete_horizon_ms()),
        )?;
    } else {
        write!(out, "offset: {}", header.base_offset)?;
    }
    let compression = header
        .compression()
        .map_or("unknown", |compression| compression.name());
    writeln!(
        out,
        " position: {position} {}: {} size: {} magic: {} compresscodec: {compression} crc: {} isvalid: {is_valid}",
        header.timestamp_type(),
        header.max_timestamp,
        header.size_in_bytes(),
        header.magic,
        header.crc,
    )
}

fn record_line(
    header: &BatchHeader,
    kept: &KeptRecord,
    legacy_crc: Option<LegacyCrc>,
    options: &DumpOptions,
) -> Result<String, CliError> {
    let mut line = String::new();
    if !options.skip_record_metadata {
        push_metadata(&mut line, header, kept, legacy_crc)?;
    }
    if options.print_data_log && !header.is_control() {
        let printed = options.decoder.print(&kept.record);
        if let Some(key) = printed.key {
            push_field(&mut line, &format!("key: {key}"));
        }
        if let Some(payload) = printed.payload {
            push_field(&mut line, &format!("payload: {payload}"));
        }
        if kept.is_cut {
            line.push_str(" (cut off, because the record is too large)");
        }
    }
    Ok(line)
}

/// A record's line begins with a bar, and blanks separate its fields.
fn push_field(line: &mut String, field: &str) {
    let separator = if line.is_empty() { "| " } else { " " };
    line.push_str(separator);
    line.push_str(field);
}

fn push_metadata(
    line: &mut String,
    header: &BatchHeader,
    kept: &KeptRecord,
    legacy_crc: Option<LegacyCrc>,
) -> Result<(), CliError> {
    let record = &kept.record;
    let common = format!(
        "offset: {} {}: {} keySize: {} valueSize: {}",
        record.offset,
        header.timestamp_type(),
        record.timestamp,
        kept.shape.key_size,
        kept.shape.value_size
    );
    push_field(line, &common);
    if header.magic >= 2 {
        let sequence = if header.has_sequence() {
            increment_sequence(header.base_sequence, (record.offset - header.base_offset) as i32)
        } else {
            NO_SEQUENCE
        };
        let keys: Vec<String> = record
            .headers
            .iter()
            .map(|(key, _)| String::from_utf8_lossy(key).into_owned())
            .collect();
        push_field(
            line,
            &format!("sequence: {sequence} headerKeys: [{}]", keys.join(",")),
        );
    } else if let Some(LegacyCrc { value, is_valid }) = legacy_crc {
        push_field(line, &format!("isValid: {is_valid} crc: {value}"));
    }
    if header.is_control() {
        push_field(line, &control_text(record)?);
    }
    Ok(())
}

fn control_text(record: &Record) -> Result<String, CliError> {
    let key = record.key.as_deref().unwrap_or_default();
    let kind = ControlRecordType::parse_key(key)?;
    if matches!(kind, ControlRecordType::Abort | ControlRecordType::Commit) {
        let marker = EndTransactionMarker::parse(key, record.value.as_deref().unwrap_or_default())?;
        return Ok(format!(
            "endTxnMarker: {} coordinatorEpoch: {}",
            marker.control_type.name(),
            marker.coordinator_epoch
        ));
    }
    Ok(quorum_control(kind.name(), record)
        .unwrap_or_else(|| format!("controlType: {}({})", kind.name(), kind.id())))
}

/// Reads a segment file one batch at a time.
pub(super) struct LogFile {
    file: File,
    path: PathBuf,
    pub position: u64,
    pub size: u64,
}

impl LogFile {
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        Ok(Self {
            file,
            path: path.to_owned(),
            position: 0,
            size,
        })
    }

    /// Reads the batch at `position`. Returns `None` if no whole batch is left, and fails on an invalid
    /// header.
    pub fn next_batch(&mut self) -> Result<Option<(BatchHeader, Bytes)>, CliError> {
        let io_error = |error: io::Error| CliError::in_file(&self.path, error);
        let left = self.size.saturating_sub(self.position);
        if left < LOG_OVERHEAD as u64 + BYTES_THROUGH_MAGIC {
            return Ok(None);
        }
        let mut overhead = [0; LOG_OVERHEAD];
        self.file
            .read_exact_at(&mut overhead, self.position)
            .map_err(io_error)?;
        // The batch's length follows the eight bytes of its offset.
        let length = i32::from_be_bytes([overhead[8], overhead[9], overhead[10], overhead[11]]);
        if length < RECORD_OVERHEAD_MIN {
            refuse!(
                "Found record size {length} smaller than minimum record overhead (14) in file {}.",
                self.path.display()
            );
        }
        let size = LOG_OVERHEAD as u64 + length as u64;
        if size > left {
            return Ok(None);
        }
        let mut batch = vec![0; size as usize];
        self.file
            .read_exact_at(&mut batch, self.position)
            .map_err(io_error)?;
        let header = match BatchHeader::parse(&batch) {
            Ok(header) => header,
            Err(RecordError::Torn { .. }) => return Ok(None),
            Err(error) => return Err(CliError::in_file(&self.path, error)),
        };
        self.position += size;
        Ok(Some((header, Bytes::from(batch))))
    }
}

fn legacy_crc(message: &[u8]) -> Option<LegacyCrc> {
    Some(LegacyCrc {
        is_valid: crc_is_valid(message),
        value: BatchHeader::parse(message).ok()?.crc,
    })
}

/// Gives each entry a `line` with its two numbers. The entries of one file stand below `title` and its path.
fn section(title: &str, entries: &[(PathBuf, i64, i64)], line: fn(i64, i64) -> String) -> String {
    let mut text = String::new();
    let mut last: Option<&PathBuf> = None;
    for (path, first, second) in entries {
        if last != Some(path) {
            text.push_str(&format!("{title}{}\n", path.display()));
            last = Some(path);
        }
        text.push_str(&line(*first, *second));
        text.push('\n');
    }
    text
}

impl Mismatches {
    pub fn note_damage_if(&mut self, is_damaged: bool, path: &Path) {
        if is_damaged {
            self.damaged.insert(path.to_owned());
        }
    }

    /// The report in the words of Kafka's tool.
    pub fn text(&self) -> String {
        let mut text = section("Mismatches in :", &self.index_mismatches, |index, log| {
            format!("  Index offset: {index}, log offset: {log}")
        });
        text += &section(
            "Found timestamp mismatch in :",
            &self.timestamp_mismatches,
            |index, log| format!("  Index timestamp: {index}, log timestamp: {log}"),
        );
        text += &section(
            "Found out of order timestamp in :",
            &self.out_of_order_timestamps,
            |index, previous| format!("  Index timestamp: {index}, Previously indexed timestamp: {previous}"),
        );
        text += &section(
            "Non-consecutive offsets in ",
            &self.non_consecutive,
            |first, second| format!("  {first} is followed by {second}"),
        );
        if !self.offsets_not_found.is_empty() {
            text.push_str("The following indexed offsets are not found in the log.\n");
            for (indexed, found) in &self.offsets_not_found {
                text.push_str(&format!("Indexed offset: {indexed}, found log offset: {found}\n"));
            }
        }
        text
    }
}

#[cfg(test)]
#[path = "dump_log_test.rs"]
mod dump_log_test;
