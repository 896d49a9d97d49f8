//! Reads the segments on a disk without the node's code, whether a node runs on that disk or not.

use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};
use uuid::Uuid;

use super::setup::DATA_DIRS;
use kavka_concepts::TopicPartition;
use kavka_io::disk::Disk;
use kavka_io::private_files::JOURNAL;
use kavka_io::sim_disk::SimDisk;
use kavka_log::checkpoint::parse_partition_metadata;
use kavka_log::{Folder, FolderKind};
use kavka_record::{BatchHeader, Batches, crc_is_valid};

const ENTRY_MAGIC: &[u8] = b"\xF7KJ\x01";
const ENTRY_HEADER_BYTES: usize = 44;

pub struct SegmentFile {
    pub path: PathBuf,
    pub base_offset: i64,
    pub batches: Vec<StoredBatch>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct StoredBatch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

impl StoredBatch {
    /// The batches up to the first that is cut short.
    pub fn all_in(bytes: &Bytes) -> impl Iterator<Item = Self> {
        let batches = Batches::of_bytes(bytes).map_while(Result::ok);
        batches.map(|(header, bytes)| Self { header, bytes })
    }

    /// The offset and the leader epoch identify a batch on all replicas, even after compaction.
    pub fn id(&self) -> (i64, i32) {
        (self.header.base_offset, self.header.partition_leader_epoch)
    }

    pub fn is_intact(&self) -> bool {
        crc_is_valid(&self.bytes)
    }
}

/// The partition's folders in all log directories. A move that was interrupted, or a former topic of the same
/// name, can leave more than one.
pub fn folders_of(disk: &SimDisk, partition: &TopicPartition) -> Vec<PathBuf> {
    let folders = DATA_DIRS.map(|dir| Path::new(dir).join(partition.to_string()));
    folders.into_iter().filter(|folder| disk.exists(folder)).collect()
}

/// The folders of all partitions in one log directory.
pub fn folders_in(disk: &SimDisk, dir: &str) -> Vec<Folder> {
    let names = disk.list(Path::new(dir)).unwrap_or_default().into_iter();
    let folders = names.filter(|(_, is_folder)| *is_folder);
    folders
        .filter_map(|(name, _)| Folder::parse(name.to_str()?))
        .collect()
}

/// The batches of the copies that moves to other log directories are making.
pub fn future_batches(disk: &SimDisk, partition: &TopicPartition) -> Vec<StoredBatch> {
    let mut batches = Vec::new();
    for dir in DATA_DIRS {
        for folder in folders_in(disk, dir) {
            if folder.kind == FolderKind::Future && folder.topic_partition == *partition {
                batches.extend(batches_of(segments_in(disk, &Path::new(dir).join(folder.name))));
            }
        }
    }
    batches
}

/// The segments of the longest log with this name.
pub fn segments(disk: &SimDisk, partition: &TopicPartition) -> Vec<SegmentFile> {
    longest(disk, folders_of(disk, partition), segments_in)
}

/// Like [`segments`], but without the folders that name another topic id.
pub fn segments_of_topic(disk: &SimDisk, partition: &TopicPartition, topic_id: Uuid) -> Vec<SegmentFile> {
    longest(disk, folders_of_topic(disk, partition, topic_id), segments_in)
}

/// Like [`segments_of_topic`], but with the bytes that a start would put back from the journal.
pub fn replayed_segments(disk: &SimDisk, partition: &TopicPartition, topic_id: Uuid) -> Vec<SegmentFile> {
    longest(
        disk,
        folders_of_topic(disk, partition, topic_id),
        |disk, folder| read_segments(disk, folder, &journal_entries(disk, folder)),
    )
}

fn folders_of_topic(disk: &SimDisk, partition: &TopicPartition, topic_id: Uuid) -> Vec<PathBuf> {
    let id_in = |folder: &PathBuf| {
        let bytes = disk.read(&folder.join("partition.metadata")).ok()?;
        parse_partition_metadata(str::from_utf8(&bytes).ok()?).ok()?
    };
    let mut folders = folders_of(disk, partition);
    folders.retain(|folder| id_in(folder).is_none_or(|id| id == topic_id));
    folders
}

fn longest(
    disk: &SimDisk,
    folders: Vec<PathBuf>,
    read: fn(&SimDisk, &Path) -> Vec<SegmentFile>,
) -> Vec<SegmentFile> {
    let end_of = |segment: &SegmentFile| {
        let last = segment.batches.last();
        last.map_or(segment.base_offset, |batch| batch.header.next_offset())
    };
    let logs = folders.iter().map(|folder| read(disk, folder));
    logs.max_by_key(|segments| segments.last().map(end_of))
        .unwrap_or_default()
}

struct JournalEntry {
    base_offset: i64,
    position: usize,
    bytes: Bytes,
}

/// The whole entries of the log directory's journal whose mark is in this folder.
fn journal_entries(disk: &SimDisk, folder: &Path) -> Vec<JournalEntry> {
    let journal = Bytes::from(disk.read(&folder.with_file_name(JOURNAL)).unwrap_or_default());
    let entry_at = |start: usize| {
        let mut header = journal
            .get(start..start + ENTRY_HEADER_BYTES)?
            .strip_prefix(ENTRY_MAGIC)?;
        let (checksum, length, mark) = (header.get_u32(), header.get_u32() as usize, header.get_i64());
        let content = start + ENTRY_HEADER_BYTES..start + ENTRY_HEADER_BYTES + length;
        let is_whole = crc32c::crc32c(journal.get(start + 8..content.end)?) == checksum;
        let is_marked = disk.exists(&folder.join(format!("{mark:020}.snapshot.deleted")));
        (is_whole && is_marked).then(|| JournalEntry {
            base_offset: header.get_i64(),
            position: header.get_u64() as usize,
            bytes: journal.slice(content),
        })
    };
    let starts = (0..)
        .zip(journal.iter())
        .filter(|(_, byte)| **byte == ENTRY_MAGIC[0]);
    starts.filter_map(|(start, _)| entry_at(start)).collect()
}

pub fn segments_in(disk: &SimDisk, folder: &Path) -> Vec<SegmentFile> {
    read_segments(disk, folder, &[])
}

fn read_segments(disk: &SimDisk, folder: &Path, journaled: &[JournalEntry]) -> Vec<SegmentFile> {
    let mut names = disk.list(folder).unwrap_or_default();
    names.sort();
    let segment = |(name, _): (PathBuf, bool)| {
        let base_offset = name.to_str()?.strip_suffix(".log")?.parse().ok()?;
        let path = folder.join(name);
        let mut bytes = disk.read(&path).ok()?;
        for entry in journaled.iter().filter(|entry| entry.base_offset == base_offset) {
            let end = entry.position + entry.bytes.len();
            bytes.resize(end.max(bytes.len()), 0);
            bytes[entry.position..end].copy_from_slice(&entry.bytes);
        }
        Some(SegmentFile {
            batches: StoredBatch::all_in(&bytes.into()).collect(),
            base_offset,
            path,
        })
    };
    names.into_iter().filter_map(segment).collect()
}

/// False if a segment in this folder cannot be read to its end.
pub fn has_only_whole_batches(disk: &SimDisk, folder: &Path) -> bool {
    let paths = disk
        .list(folder)
        .unwrap_or_default()
        .into_iter()
        .map(|(name, _)| folder.join(name));
    let segments = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let size: u64 = segments.map(|path| disk.file_len(&path).unwrap()).sum();
    let batches = batches_of(segments_in(disk, folder));
    size == batches.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>()
}

pub fn batches_of(segments: Vec<SegmentFile>) -> Vec<StoredBatch> {
    segments.into_iter().flat_map(|segment| segment.batches).collect()
}

/// The segments of the first log directory that a start after a crash would recover.
pub fn segments_above_recovery_points(disk: &SimDisk) -> Vec<PathBuf> {
    let (dir, mut paths) = (Path::new(DATA_DIRS[0]), Vec::new());
    for folder in folders_in(disk, DATA_DIRS[0]) {
        let flushed_end = checkpointed_recovery_point(disk, dir, &folder.topic_partition);
        let mut segments = segments_in(disk, &dir.join(folder.name));
        segments.retain(|it| {
            it.batches
                .iter()
                .any(|batch| batch.header.next_offset() > flushed_end)
        });
        paths.extend(segments.into_iter().map(|segment| segment.path));
    }
    paths
}

/// It is 0 if the checkpoint does not name the log.
pub fn checkpointed_recovery_point(disk: &SimDisk, dir: &Path, name: &TopicPartition) -> i64 {
    let bytes = disk.read(&dir.join("recovery-point-offset-checkpoint"));
    let text = String::from_utf8(bytes.unwrap_or_default()).unwrap();
    let start = format!("{} {} ", name.topic, name.partition);
    let offset = text.lines().find_map(|line| line.strip_prefix(&start));
    offset.map_or(0, |offset| offset.parse().unwrap())
}
