//! The formats of the small text files: the four offset checkpoints, `leader-epoch-checkpoint`,
//! `partition.metadata` and `.kafka_cleanshutdown`. Pure.
//!
//! These files are always replaced as a whole. An empty file is a checkpoint without entries; Kafka writes
//! one when it creates a log directory.
//!
//! An offset checkpoint ends with its checksum, in the form of an entry for a topic that cannot exist. Apache
//! Kafka ignores that entry, and leaves it out when it writes the file. A file that kavka 0.3.0 or an earlier
//! release has stored lacks it too.

use std::collections::BTreeMap;
use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use uuid::Uuid;

use super::leader_epoch_cache::EpochEntry;
use kavka_concepts::TopicPartition;
use kavka_concepts::ids::uuid_text;

pub(crate) const RECOVERY_POINT_CHECKPOINT: &str = "recovery-point-offset-checkpoint";
pub(crate) const HIGH_WATERMARK_CHECKPOINT: &str = "replication-offset-checkpoint";
pub(crate) const LOG_START_OFFSET_CHECKPOINT: &str = "log-start-offset-checkpoint";
pub(crate) const CLEANER_CHECKPOINT: &str = "cleaner-offset-checkpoint";
pub const LEADER_EPOCH_CHECKPOINT: &str = "leader-epoch-checkpoint";
pub const PARTITION_METADATA: &str = "partition.metadata";
pub const CLEAN_SHUTDOWN: &str = ".kafka_cleanshutdown";

const CURRENT_VERSION: i32 = 0;
pub(crate) const TEXT_BEFORE_TOPIC_ID: &str = "version: 0\ntopic_id: ";

/// The topic and the partition of the entry that holds the checksum. The partition is the checksum's version.
const CHECKSUM_ENTRY: (&str, i32) = ("kavka:crc32c", 1);

/// The content of an offset checkpoint.
pub type PartitionOffsets = BTreeMap<TopicPartition, i64>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    #[error("malformed line {line:?}")]
    MalformedLine { line: String },
    #[error("unrecognized version of the checkpoint file: {version}")]
    Version { version: i32 },
    #[error("expected {expected} entries in the checkpoint file, but found {found}")]
    Count { expected: usize, found: usize },
    #[error("the checksum is wrong")]
    Checksum,
}

/// The checksum also covers whose text it is, so that the content of another such file does not pass.
fn checksum_of(owner: impl Display, text: &str) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(owner.to_string().as_bytes()), text.as_bytes())
}

/// Adds a last line with the checksum to a file of kavka's own.
pub(crate) fn add_checksum(owner: &TopicPartition, text: &str) -> String {
    format!("{text}crc32c {:08x}\n", checksum_of(owner, text))
}

/// Returns what [`add_checksum`] was given, or `None` if the text is damaged.
pub(crate) fn strip_checksum<'a>(owner: &TopicPartition, text: &'a str) -> Option<&'a str> {
    let (content, checksum) = text.rsplit_once("crc32c ")?;
    (checksum == format!("{:08x}\n", checksum_of(owner, content))).then_some(content)
}

fn malformed(line: &str) -> CheckpointError {
    CheckpointError::MalformedLine {
        line: line.to_owned(),
    }
}

/// A checkpoint has a line with its version, a line with the number of entries, and a line for each entry.
fn parse_entries<T>(text: &str, parse_line: impl Fn(&str) -> Option<T>) -> Result<Vec<T>, CheckpointError> {
    let mut lines = text.lines();
    let Some(version_line) = lines.next() else {
        return Ok(Vec::new());
    };
    let version: i32 = version_line.trim().parse().map_err(|_| malformed(version_line))?;
    if version != CURRENT_VERSION {
        return Err(CheckpointError::Version { version });
    }
    let Some(count_line) = lines.next() else {
        return Ok(Vec::new());
    };
    let expected: usize = count_line.trim().parse().map_err(|_| malformed(count_line))?;
    let entries = lines
        .map(|line| parse_line(line).ok_or_else(|| malformed(line)))
        .collect::<Result<Vec<T>, CheckpointError>>()?;
    if entries.len() != expected {
        return Err(CheckpointError::Count {
            expected,
            found: entries.len(),
        });
    }
    Ok(entries)
}

/// Each entry is `<topic> <partition> <offset>`. `name` is the file's. One without a checksum is believed.
pub fn parse_offsets(name: &str, text: &str) -> Result<PartitionOffsets, CheckpointError> {
    let entries = parse_entries(text, |line| {
        let mut words = line.split_whitespace();
        let topic = words.next()?;
        let partition = words.next()?.parse().ok()?;
        let offset = words.next()?.parse().ok()?;
        if words.next().is_some() {
            return None;
        }
        Some((TopicPartition::new(topic, partition), offset))
    })?;
    let mut offsets: PartitionOffsets = entries.into_iter().collect();
    let (topic, version) = CHECKSUM_ENTRY;
    match offsets.remove(&TopicPartition::new(topic, version)) {
        Some(stored) if stored != i64::from(checksum_of(name, &offset_lines(&offsets))) => {
            Err(CheckpointError::Checksum)
        }
        _ => Ok(offsets),
    }
}

fn offset_lines(offsets: &PartitionOffsets) -> String {
    let lines = offsets.iter();
    String::from_iter(lines.map(|(tp, offset)| format!("{} {} {offset}\n", tp.topic, tp.partition)))
}

pub(crate) fn format_offsets(name: &str, offsets: &PartitionOffsets) -> String {
    if offsets.is_empty() {
        return format!("{CURRENT_VERSION}\n0\n");
    }
    let (count, lines, (topic, version)) = (offsets.len() + 1, offset_lines(offsets), CHECKSUM_ENTRY);
    let checksum = checksum_of(name, &lines);
    format!("{CURRENT_VERSION}\n{count}\n{lines}{topic} {version} {checksum}\n")
}

/// Each entry is `<epoch> <start offset>`. The file is not always synced, so its last line must be complete:
/// a number that a power loss cut short would otherwise pass for a smaller one.
pub fn parse_epochs(text: &str) -> Result<Vec<EpochEntry>, CheckpointError> {
    // A file that ends after its version was cut too, although `parse_entries` would accept it.
    let has_count_line = text.lines().nth(1).is_some();
    let is_cut = !text.ends_with('\n') || !has_count_line;
    if !text.is_empty() && is_cut {
        return Err(malformed(text.lines().last().unwrap_or_default()));
    }
    parse_entries(text, |line| {
        let mut words = line.split_whitespace();
        let epoch = words.next()?.parse().ok()?;
        let start_offset = words.next()?.parse().ok()?;
        if words.next().is_some() {
            return None;
        }
        Some(EpochEntry { epoch, start_offset })
    })
}

pub fn format_epochs(epochs: &[EpochEntry]) -> String {
    let line = |entry: &EpochEntry| format!("{} {}\n", entry.epoch, entry.start_offset);
    let lines = String::from_iter(epochs.iter().map(line));
    format!("{CURRENT_VERSION}\n{}\n{lines}", epochs.len())
}

/// As in Kafka, the text does not end with a newline.
pub fn format_partition_metadata(topic_id: Uuid) -> String {
    format!("{TEXT_BEFORE_TOPIC_ID}{}", uuid_text(topic_id))
}

/// Returns `None` for a file that a power loss left empty or filled with zeros.
pub fn parse_partition_metadata(text: &str) -> Result<Option<Uuid>, CheckpointError> {
    let text = text.trim_matches(['\0', '\n', '\r', ' ']);
    if text.is_empty() {
        return Ok(None);
    }
    let mut topic_id = None;
    for line in text.lines() {
        let (name, value) = line.split_once(':').ok_or_else(|| malformed(line))?;
        match (name.trim(), value.trim()) {
            ("version", version) => {
                let version: i32 = version.parse().map_err(|_| malformed(line))?;
                if version != CURRENT_VERSION {
                    return Err(CheckpointError::Version { version });
                }
            }
            ("topic_id", id) => {
                let bytes = URL_SAFE_NO_PAD.decode(id).map_err(|_| malformed(line))?;
                topic_id = Some(Uuid::from_slice(&bytes).map_err(|_| malformed(line))?);
            }
            _ => return Err(malformed(line)),
        }
    }
    match topic_id {
        Some(id) if !id.is_nil() => Ok(Some(id)),
        _ => Err(malformed(text)),
    }
}

pub(crate) fn format_clean_shutdown(broker_epoch: i64) -> String {
    format!("{{\"version\":{CURRENT_VERSION},\"brokerEpoch\":{broker_epoch}}}")
}

/// Returns the broker epoch, or -1 if the file has none. Older versions of Kafka leave the file empty.
pub(crate) fn parse_clean_shutdown(text: &str) -> i64 {
    serde_json::from_str::<serde_json::Value>(text)
        .ok()
        .and_then(|json| json.get("brokerEpoch").and_then(serde_json::Value::as_i64))
        .unwrap_or(-1)
}

#[cfg(test)]
#[path = "checkpoint_test.rs"]
mod checkpoint_test;
