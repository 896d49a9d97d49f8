//! The log of `__cluster_metadata-0` and the snapshots beside it.
//!
//! ```text
//! log start <= earliest snapshot <= latest snapshot <= high watermark <= log end
//! ```
//! A snapshot is deleted only if a later one exists, and the log then starts where the next one ends. Only
//! the raft thread changes the log. One other thread may write snapshots.
//!
//! A snapshot's id is the offset and the epoch at which it ends. To forget one is to rename it to
//! `.deleted`, and `clean` removes that file later. The bootstrap checkpoint is the snapshot that
//! formatting writes.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;

use super::control::ControlRecord;
use super::records::{self, DecodedBatch, MAX_BATCH_SIZE_BYTES};
use super::snapshot::{SnapshotFileName, SnapshotReader, deleted_path, snapshot_path};
use crate::machine::comparison::BatchMark;
use crate::machine::node::LogView;
use crate::machine::rpc::{SnapshotFetch, SnapshotSlice};
use crate::machine::voters::QuorumHistory;
use crate::{
    BOOTSTRAP_SNAPSHOT_ID, CLUSTER_METADATA_TOPIC_ID, CommittedBatch, MetadataRecord, OffsetAndEpoch,
    RaftError, SnapshotContents,
};
use kavka_io::disk::{Disk, OpenMode, is_no_space};
use kavka_log::metadata_move::{save_as_stray, stray_path};
use kavka_log::{FetchIsolation, LogError, ReserveUse, UnifiedLog};
use kavka_protocol::ErrorCode;
use kavka_record::{BatchHeader, Batches, crc_is_valid};
use kavka_telemetry::{error, warn};

/// Kafka's `file.delete.delay.ms`.
const FILE_DELETE_DELAY_MS: i64 = 60_000;
const SHORTENED_REMOVALS_MAX: usize = 100_000;
const START_AGAIN: &str = "Start the node again, so that it checks its metadata and repairs it";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// `metadata.max.retention.bytes`. A negative value means no limit.
    pub max_bytes: i64,
    /// `metadata.max.retention.ms`. A negative value means no limit.
    pub max_ms: i64,
}

#[derive(Debug, Clone, Copy)]
struct SnapshotFile {
    size: u64,
    last_contained_log_timestamp: i64,
}

pub(crate) struct MetadataLog {
    log: Arc<UnifiedLog>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    snapshots: Mutex<BTreeMap<OffsetAndEpoch, SnapshotFile>>,
    /// The `.deleted` files, each with the time at which it is due for removal.
    forgotten: Mutex<Vec<(PathBuf, MonotonicMs)>>,
    /// True if a write since the last append has found no room, not even in its part of the reserve.
    lacks_room: AtomicBool,
    /// The records of removals that the log has given up, with the offsets of their batches. It is `None`
    /// unless a broker has yet to load its logs. The lock is held while the history is read or shortened.
    shortened_removals: Mutex<Option<Vec<(i64, MetadataRecord)>>>,
    pub end_offset_at_start: i64,
}

fn may_remove_replicas(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::PartitionChange(change) => change.replicas.is_some(),
        record => matches!(record, MetadataRecord::RemoveTopic(_)),
    }
}

fn log_error(error: LogError) -> RaftError {
    if error.is_no_space() {
        RaftError::NoSpace(error.to_string())
    } else {
        RaftError::Log(error.to_string())
    }
}

impl MetadataLog {
    /// Finds the snapshots and removes unfinished ones. Empties the log if a crash came between the download
    /// of a snapshot and the replacement of the log.
    pub fn open(log: Arc<UnifiedLog>, disk: Arc<dyn Disk>) -> Result<Self, RaftError> {
        log.assign_topic_id(CLUSTER_METADATA_TOPIC_ID)
            .map_err(log_error)?;
        let dir = log.dir();
        // A killed process may have renamed `quorum-state` or a snapshot without syncing the name. And if
        // the folder itself is new, a power loss could take it away together with a vote.
        disk.sync_dir(&dir)
            .and_then(|()| disk.sync_dir(&log.parent_dir()))
            .map_err(|error| RaftError::io("syncing", &dir, error))?;
        let metadata_log = Self {
            shortened_removals: Mutex::default(),
            end_offset_at_start: log.log_end_offset(),
            log,
            disk,
            dir,
            snapshots: Mutex::new(BTreeMap::new()),
            forgotten: Mutex::new(Vec::new()),
            lacks_room: AtomicBool::new(false),
        };
        metadata_log.recover_snapshots()?;
        metadata_log.truncate_to_latest_snapshot()?;
        Ok(metadata_log)
    }

    /// How much of the log is read at a time. Tests and simulations read little, so that reads end inside
    /// batches.
    fn read_bytes_max(&self) -> usize {
        match cfg!(test) || self.disk.is_simulated() {
            true => 700,
            false => 1024 * 1024,
        }
    }

    /// Registers the usable snapshots. The other snapshot files are removed last, so that a directory that
    /// turns out to be corrupt keeps them.
    fn recover_snapshots(&self) -> Result<(), RaftError> {
        let start = self.log.log_start_offset();
        let names = self
            .disk
            .list(&self.dir)
            .map_err(|error| RaftError::io("listing", &self.dir, error))?;
        let (mut unneeded, mut ids) = (Vec::new(), Vec::new());
        for (name, _) in names {
            let Some(file) = name.to_str().and_then(SnapshotFileName::parse) else {
                continue;
            };
            if file.partial || file.deleted || file.id.offset < start {
                unneeded.push(self.dir.join(&name));
            } else {
                ids.push(file.id);
            }
        }
        ids.sort_unstable();
        for id in ids.into_iter().rev() {
            match self.note_snapshot(id) {
                Err(error) if error.is_damage() && self.latest_snapshot_id().is_some() => {
                    warn!("{error}; a later snapshot takes its place");
                    unneeded.push(snapshot_path(&self.dir, id));
                }
                result => result?,
            }
        }
        let latest = self.latest_snapshot_id();
        if start > 0 && latest.is_none_or(|latest| latest.offset < start) {
            return Err(RaftError::corrupt(
                &self.dir,
                format!("the log starts at offset {start}, but no snapshot holds what came before"),
            ));
        }
        unneeded.iter().try_for_each(|path| self.remove_file(path))
    }

    /// Empties the log unless it continues the latest snapshot.
    fn truncate_to_latest_snapshot(&self) -> Result<(), RaftError> {
        let Some(latest) = self.latest_snapshot_id() else {
            return Ok(());
        };
        let start = self.log.log_start_offset();
        let last_offset = latest.offset - 1;
        // The log continues the snapshot if it reaches the snapshot's end. If it still has the snapshot's
        // last record, the two must also agree on that record's epoch.
        let is_continued = self.log.log_end_offset() >= latest.offset
            && (last_offset < start || self.header_at(last_offset)?.partition_leader_epoch == latest.epoch);
        // A crash in the middle of `restart_at_snapshot` can leave an empty log with the old log's epoch.
        let is_empty_at_snapshot = start == latest.offset && self.log.log_end_offset() == start;
        let has_stale_epoch =
            is_empty_at_snapshot && self.log.latest_epoch().is_some_and(|epoch| epoch != latest.epoch);
        if is_continued && !has_stale_epoch {
            Ok(())
        } else {
            self.restart_at_snapshot(latest)
        }
    }

    fn header_at(&self, offset: i64) -> Result<BatchHeader, RaftError> {
        // With a limit of one byte, `read` returns just the batch that holds `offset`.
        BatchHeader::parse(&self.read(offset, 1)?).map_err(|error| self.corrupt(error))
    }

    /// Empties the log, so that it starts where the snapshot ends.
    pub fn restart_at_snapshot(&self, id: OffsetAndEpoch) -> Result<(), RaftError> {
        self.log
            .truncate_fully_and_start_at(id.offset, None)
            .map_err(log_error)?;
        // The older snapshots go last. Without them, a start would let a log that has diverged begin at this
        // one. They count as forgotten long ago, so the next `clean` removes their files.
        self.forget_snapshots_before(id, MonotonicMs::MIN)
    }

    /// Fails if a truncation to `offset` would remove committed records. A leader demands that only if its
    /// own log is damaged or its voters have lost theirs, and this node's copy may then be the last one.
    pub fn check_uncommitted_from(&self, offset: i64, high_watermark: Option<i64>) -> Result<(), RaftError> {
        match self.committed_end(high_watermark) {
            Some(committed) if offset < committed => {
                Err(RaftError::CommittedRecordsDiverge { offset, committed })
            }
            _ => Ok(()),
        }
    }

    /// True if records from `offset` on are committed, none of them changes the metadata or the voters, and
    /// the node can do without the snapshots that cover them.
    pub fn has_only_idle_commits_from(
        &self,
        mut offset: i64,
        high_watermark: Option<i64>,
    ) -> Result<bool, RaftError> {
        let committed = self.committed_end(high_watermark).unwrap_or(0);
        let has_earlier_state = self.log.log_start_offset() == 0
            || self.earliest_snapshot_id().is_some_and(|id| id.offset <= offset);
        if offset >= committed || !has_earlier_state {
            return Ok(false);
        }
        while offset < committed {
            let batches = self.whole_batches(offset)?.into_iter();
            for (header, batch) in batches.take_while(|(header, _)| header.base_offset < committed) {
                let batch = records::decode_batch(header, &batch).map_err(|reason| self.corrupt(reason))?;
                let is_idle = batch
                    .records
                    .iter()
                    .all(|it| matches!(it, MetadataRecord::NoOp(_)))
                    && batch
                        .control_records
                        .iter()
                        .all(|it| matches!(it, ControlRecord::LeaderChange { .. }));
                if !is_idle {
                    return Ok(false);
                }
                offset = header.next_offset();
            }
        }
        Ok(true)
    }

    pub fn remove_snapshots_after(&self, offset: i64) -> Result<(), RaftError> {
        while let Some(id) = self.latest_snapshot_id().filter(|id| id.offset > offset) {
            self.remove_file(&snapshot_path(&self.dir, id))?;
            self.snapshots.lock().remove(&id);
        }
        let synced = self.disk.sync_dir(&self.dir);
        synced.map_err(|error| RaftError::io("syncing", &self.dir, error))
    }

    fn committed_end(&self, high_watermark: Option<i64>) -> Option<i64> {
        high_watermark.max(self.latest_snapshot_id().map(|id| id.offset))
    }

    /// True if this log was saved because a leader lacked its records, and nothing was committed since.
    pub(crate) fn is_last_copy(&self, high_watermark: Option<i64>) -> bool {
        let saved = |committed| stray_path(self.log.log_dir().path(), committed);
        self.committed_end(high_watermark)
            .is_some_and(|committed| self.disk.exists(&saved(committed)))
    }

    /// A node that is restarted after that failure may replace its log with a snapshot of the new leader.
    pub(crate) fn save_copy(&self, committed: i64) {
        let save = || save_as_stray(&*self.disk, self.log.log_dir().path(), committed);
        // A snapshot that is being written can change its name during the first attempt.
        match save().or_else(|_| save()) {
            Ok(saved) => warn!(
                "the metadata log is saved in {}; docs/reference/broker/quorum.md says how to recover from \
                 it",
                saved.display()
            ),
            Err(error) => {
                error!(%error, "the metadata log is not saved, so copy it before this node starts again")
            }
        }
    }

    pub fn truncate_to(&self, end_offset: i64) -> Result<(), RaftError> {
        self.log.truncate_to(end_offset).map(drop).map_err(log_error)
    }

    /// Registers a snapshot file that has its final name.
    pub fn note_snapshot(&self, id: OffsetAndEpoch) -> Result<(), RaftError> {
        let path = snapshot_path(&self.dir, id);
        let size = self
            .disk
            .open(&path, OpenMode::Read)
            .and_then(|file| file.len())
            .map_err(|error| RaftError::io("sizing", &path, error))?;
        let contents = SnapshotReader::open(&*self.disk, &path, id)?.into_contents()?;
        let file = SnapshotFile {
            size,
            last_contained_log_timestamp: contents.last_contained_log_timestamp,
        };
        self.snapshots.lock().insert(id, file);
        Ok(())
    }

    /// Reads a whole snapshot. If it is damaged or gone, it is dropped and the result is false. That fails if
    /// the log does not continue any other snapshot.
    pub(crate) fn check_snapshot(&self, id: OffsetAndEpoch) -> Result<bool, RaftError> {
        let path = snapshot_path(&self.dir, id);
        let error = match SnapshotReader::verify(&*self.disk, &path, id) {
            Err(error) if error.is_damage() || !self.disk.exists(&path) => error,
            _ => return Ok(true),
        };
        let start = self.log.log_start_offset();
        let mut snapshots = self.snapshots.lock();
        if start > 0
            && !snapshots
                .keys()
                .any(|other| *other != id && other.offset >= start)
        {
            return Err(RaftError::damaged(error, START_AGAIN));
        }
        snapshots.remove(&id);
        drop(snapshots);
        warn!("{error}; the metadata log takes the place of this snapshot");
        self.remove_file(&path).map(|()| false)
    }

    fn remove_file(&self, path: &Path) -> Result<(), RaftError> {
        match self.disk.remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(RaftError::io("removing", path, error))
            }
            _ => Ok(()),
        }
    }

    /// Takes the log directory offline if `error` is an I/O error in one of raft's own files, as it would be
    /// after one in a log. A full disk does not count.
    pub fn report_to_log_dir(&self, error: &RaftError) {
        if let RaftError::Io {
            operation,
            path,
            source,
        } = error
            && !error.is_no_space()
        {
            let source = io::Error::new(source.kind(), source.clone());
            self.log.log_dir().fail(path, operation, source);
        }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub fn contains_snapshot(&self, id: OffsetAndEpoch) -> bool {
        self.snapshots.lock().contains_key(&id)
    }

    /// The bootstrap checkpoint does not count as a snapshot here.
    pub fn open_latest_snapshot(&self) -> Result<Option<SnapshotContents>, RaftError> {
        match self.latest_snapshot_id() {
            Some(id) if id != BOOTSTRAP_SNAPSHOT_ID => {
                let path = snapshot_path(&self.dir, id);
                SnapshotReader::open(&*self.disk, &path, id)?
                    .into_contents()
                    .map(Some)
            }
            _ => Ok(None),
        }
    }

    /// The bootstrap checkpoint is never served: the first leader writes its content to the log.
    pub fn read_snapshot(&self, fetch: &SnapshotFetch) -> Result<SnapshotSlice, ErrorCode> {
        let (id, position) = (fetch.snapshot_id, fetch.position);
        let size = self.snapshots.lock().get(&id).map(|file| file.size as i64);
        let size = match size {
            Some(size) if id != BOOTSTRAP_SNAPSHOT_ID => size,
            _ => return Err(ErrorCode::SnapshotNotFound),
        };
        if !(0..size).contains(&position) {
            return Err(ErrorCode::PositionOutOfRange);
        }
        let mut bytes = vec![0; response_limit(fetch.max_bytes).min((size - position) as usize)];
        let read = self
            .disk
            .open(&snapshot_path(&self.dir, id), OpenMode::Read)
            .and_then(|file| file.read_at(&mut bytes, position.unsigned_abs()))
            .map_err(|error| {
                error!(%error, %id, "a snapshot of the metadata log cannot be read");
                ErrorCode::UnknownServerError
            })?;
        bytes.truncate(read);
        Ok(SnapshotSlice {
            id,
            size,
            position,
            bytes: bytes.into(),
        })
    }

    /// Reads the voter sets and kraft.version from the latest snapshot and the log after it.
    pub fn load_quorum_history(&self, history: &mut QuorumHistory) -> Result<(), RaftError> {
        let mut next_offset = self.log.log_start_offset();
        if let Some(id) = self.latest_snapshot_id() {
            let path = snapshot_path(&self.dir, id);
            let mut reader = SnapshotReader::open(&*self.disk, &path, id)?;
            if let Some(first_batch) = reader.next_batch()? {
                history.restart_from_snapshot(id, first_batch.control_records);
            }
            next_offset = id.offset;
        }
        while next_offset < self.log.log_end_offset() {
            for (header, batch) in self.whole_batches(next_offset)? {
                let control = records::control_records(&batch).map_err(|reason| self.corrupt(reason))?;
                for (offset, record) in control {
                    history.apply(offset, record);
                }
                next_offset = header.next_offset();
            }
        }
        Ok(())
    }

    /// Returns at least one batch, the first of which begins at `offset`.
    fn whole_batches(&self, offset: i64) -> Result<Vec<(BatchHeader, Bytes)>, RaftError> {
        let chunk = self.read(offset, self.read_bytes_max())?;
        let whole: Vec<_> = Batches::of_bytes(&chunk).map_while(Result::ok).collect();
        match whole.first() {
            Some((header, _)) if header.base_offset == offset => Ok(whole),
            _ => Err(self.corrupt(format!("no batch begins at offset {offset}"))),
        }
    }

    fn corrupt(&self, reason: impl std::fmt::Display) -> RaftError {
        let finding = RaftError::corrupt(&self.dir, reason.to_string());
        RaftError::damaged(finding, START_AGAIN)
    }

    /// Reads whole batches, from the one that holds `offset`, which may exceed `max_bytes`. They end before
    /// any damage, and the read fails if the first one is damaged.
    pub fn read(&self, offset: i64, max_bytes: usize) -> Result<Bytes, RaftError> {
        let end_offset = self.log.log_end_offset();
        let mut chunk = self.read_unchecked(offset, max_bytes)?;
        if let Ok(first) = BatchHeader::parse(&chunk) {
            // An earlier batch with a damaged offset can pass for the wanted one. The next offset reveals it.
            let size = first.size_in_bytes();
            let with_next_offset = size + size_of::<i64>();
            if max_bytes < with_next_offset {
                chunk = self.read_unchecked(offset, with_next_offset)?;
            }
            let next_offset = chunk.get(size..with_next_offset);
            if next_offset.is_some_and(|next| next != first.next_offset().to_be_bytes()) {
                chunk.clear();
            }
        }
        let (mut length, mut next_offset) = (0, offset);
        for (header, batch) in Batches::of_bytes(&chunk).map_while(Result::ok) {
            let is_in_place =
                header.base_offset == next_offset || (length == 0 && self.holds_inside(&header, offset));
            let epoch = self.log.epoch_for_offset(next_offset);
            let has_its_epoch = epoch.is_none_or(|epoch| epoch == header.partition_leader_epoch);
            if !is_in_place || !has_its_epoch || !crc_is_valid(&batch) {
                break;
            }
            (length, next_offset) = (length + batch.len(), header.next_offset());
        }
        if length == 0 && offset < end_offset {
            return Err(self.corrupt(format!("the batch at offset {offset} is damaged")));
        }
        Ok(chunk.slice(..length))
    }

    fn read_unchecked(&self, offset: i64, max_bytes: usize) -> Result<Bytes, RaftError> {
        let min_one_message = true;
        self.log
            .read_bytes(offset, max_bytes, FetchIsolation::LogEnd, min_one_message)
            .map_err(|error| match error {
                LogError::CorruptRecord { reason } => self.corrupt(reason),
                error => log_error(error),
            })
    }

    /// Anybody may ask for an offset inside a batch. What follows that batch shows that its offset is right.
    fn holds_inside(&self, header: &BatchHeader, offset: i64) -> bool {
        let end = header.next_offset();
        let next = || BatchHeader::parse(&self.read_unchecked(end, 1).ok()?).ok();
        (header.base_offset..end).contains(&offset)
            && (end == self.log.log_end_offset() || next().is_some_and(|next| next.base_offset == end))
    }

    /// Decodes one chunk of the batches between `offset` and `end`.
    pub fn read_batches(&self, offset: i64, end: i64) -> Result<Vec<CommittedBatch>, RaftError> {
        if offset >= end {
            return Ok(Vec::new());
        }
        self.whole_batches(offset)?
            .into_iter()
            .take_while(|(header, _)| header.base_offset < end)
            .map(|(header, batch)| {
                records::decode_batch(header, &batch)
                    .map(DecodedBatch::into_committed)
                    .map_err(|reason| self.corrupt(reason))
            })
            .collect()
    }

    /// The batches are durable after [`MetadataLog::flush`].
    pub fn append(&self, batches: &Bytes) -> Result<(), RaftError> {
        let append = || self.log.append_prepared(batches);
        let dir = self.log.log_dir();
        let appended = dir.with_reserve_for(ReserveUse::MetadataRecords, LogError::is_no_space, append);
        let lacks_room = appended.as_ref().is_err_and(LogError::is_no_space);
        self.lacks_room.store(lacks_room, Ordering::Relaxed);
        appended.map(drop).map_err(log_error)
    }

    /// Repeats a write for as long as the disk is full and the directory's reserve has any space left.
    pub fn with_reserve<T>(&self, write: impl FnMut() -> Result<T, RaftError>) -> Result<T, RaftError> {
        let dir = self.log.log_dir();
        let written = dir.with_reserve_for(ReserveUse::LastResort, RaftError::is_no_space, write);
        if written.as_ref().is_err_and(RaftError::is_no_space) {
            self.lacks_room.store(true, Ordering::Relaxed);
        }
        written
    }

    pub fn lacks_room(&self) -> bool {
        self.lacks_room.load(Ordering::Relaxed) && self.log.is_directory_full()
    }

    /// Returns what is left of the reserve, if the log must give up its history to go on. The history proves
    /// which topics were deleted, so it goes only where a deletion may depend on this node: on a voter, and
    /// on a broker whose partitions fill a disk.
    pub fn room_while_short(&self, is_voter: bool) -> Option<u64> {
        let left = self.log.reserve_in_use();
        left.filter(|_| is_voter || self.log.is_any_log_dir_full())
    }

    /// Starts the log at this snapshot, and frees all that is older at once.
    pub fn shorten_to(&self, id: OffsetAndEpoch, now_ms: i64) -> Result<(), RaftError> {
        let is_within_log =
            (self.log.log_start_offset() + 1..=self.log.high_watermark()).contains(&id.offset);
        if !is_within_log || !self.contains_snapshot(id) || !self.check_snapshot(id)? {
            return Ok(());
        }
        let Some(_saved) = self.save_removals_below(id.offset) else {
            return Ok(());
        };
        self.forget_snapshots_before(id, MonotonicMs::START)?;
        self.remove_forgotten(MonotonicMs::MAX)?;
        self.log.free_metadata_below(id.offset, now_ms).map_err(log_error)
    }

    pub fn keep_removals(&self, is_on: bool) {
        *self.shortened_removals.lock() = is_on.then(Vec::new);
    }

    /// The history below `end` may go while the result is held. Returns `None` while a broker reads it.
    fn save_removals_below(&self, end: i64) -> Option<impl Drop> {
        let mut saved = self.shortened_removals.try_lock()?;
        if let Some(removals) = &mut *saved {
            let start = self.log.log_start_offset();
            // An earlier attempt may have failed after this step.
            removals.retain(|(offset, _)| *offset < start);
            // Damage in this history must not keep the disk full.
            let _ = self.visit(start..end, &mut |offset, record| {
                if may_remove_replicas(record) && removals.len() < SHORTENED_REMOVALS_MAX {
                    removals.push((offset, record.clone()));
                }
            });
        }
        Some(saved)
    }

    pub fn visit_removals(
        &self,
        end: i64,
        visit: &mut dyn FnMut(i64, &MetadataRecord),
    ) -> Result<(), RaftError> {
        let shortened = self.shortened_removals.lock();
        (shortened.iter().flatten().filter(|(offset, _)| *offset < end))
            .for_each(|(offset, record)| visit(*offset, record));
        self.visit(self.log.log_start_offset()..end, &mut |offset, record| {
            if may_remove_replicas(record) {
                visit(offset, record);
            }
        })
    }

    /// Each record comes with the last offset of its batch.
    pub fn visit(
        &self,
        mut offsets: Range<i64>,
        visit: &mut dyn FnMut(i64, &MetadataRecord),
    ) -> Result<(), RaftError> {
        while !offsets.is_empty() {
            for batch in self.read_batches(offsets.start, offsets.end)? {
                batch
                    .records
                    .iter()
                    .for_each(|record| visit(batch.last_offset, record));
                offsets.start = batch.last_offset + 1;
            }
        }
        Ok(())
    }

    pub fn flush(&self) -> Result<(), RaftError> {
        self.log.flush().map_err(log_error)
    }

    pub fn update_high_watermark(&self, high_watermark: i64) {
        self.log.update_high_watermark(high_watermark);
    }

    /// Checks that a snapshot may end at `id`. Returns false if it need not be written, because it exists
    /// already or lies below the log start.
    pub fn validate_new_snapshot(
        &self,
        id: OffsetAndEpoch,
        high_watermark: Option<i64>,
    ) -> Result<bool, RaftError> {
        if id.offset < self.log.log_start_offset() || self.contains_snapshot(id) {
            return Ok(false);
        }
        let invalid = |reason: String| RaftError::InvalidSnapshot { id, reason };
        if high_watermark.is_none_or(|high_watermark| id.offset > high_watermark) {
            return Err(invalid(format!(
                "it is above the high watermark {high_watermark:?}"
            )));
        }
        let end = self.end_offset_for_epoch(id.epoch);
        if end.epoch != id.epoch || end.offset < id.offset {
            return Err(invalid(format!("the log has {end}")));
        }
        if id.offset < self.log.log_end_offset() && self.header_at(id.offset)?.base_offset != id.offset {
            return Err(invalid("it ends within a batch".to_owned()));
        }
        Ok(true)
    }

    /// While a retention limit is exceeded, deletes the oldest snapshot and the log up to the next one. The
    /// latest snapshot always stays. Returns whether anything was deleted.
    pub fn clean(
        &self,
        now_ms: i64,
        monotonic_ms: MonotonicMs,
        retention: Retention,
    ) -> Result<bool, RaftError> {
        self.remove_forgotten(monotonic_ms)?;
        let mut cleaned = false;
        while let Some(new_start) = self.start_due_by_retention(now_ms, retention) {
            // After a restart the log's high watermark may be below a snapshot until the leader has answered.
            if new_start.offset > self.log.high_watermark() {
                break;
            }
            // From here on, this snapshot may be all that holds the older metadata.
            if self.check_snapshot(new_start)? {
                let Some(_saved) = self.save_removals_below(new_start.offset) else {
                    break;
                };
                self.delete_before_snapshot(new_start, now_ms, monotonic_ms)?;
                cleaned = true;
            }
        }
        Ok(cleaned)
    }

    /// If a retention limit is exceeded, returns the second oldest snapshot, at which the log should start.
    fn start_due_by_retention(&self, now_ms: i64, retention: Retention) -> Option<OffsetAndEpoch> {
        let snapshots: Vec<(OffsetAndEpoch, SnapshotFile)> = self
            .snapshots
            .lock()
            .iter()
            .map(|(id, file)| (*id, *file))
            .collect();
        let [(_, oldest), (second_oldest, _), ..] = snapshots.as_slice() else {
            return None;
        };
        let total = self.log.size_in_bytes() + snapshots.iter().map(|(_, file)| file.size).sum::<u64>();
        let too_large = u64::try_from(retention.max_bytes).is_ok_and(|max_bytes| total > max_bytes);
        let too_old =
            retention.max_ms >= 0 && now_ms - oldest.last_contained_log_timestamp > retention.max_ms;
        (too_large || too_old).then_some(*second_oldest)
    }

    /// Starts the log at a snapshot and forgets those before it.
    fn delete_before_snapshot(
        &self,
        id: OffsetAndEpoch,
        now_ms: i64,
        monotonic_ms: MonotonicMs,
    ) -> Result<(), RaftError> {
        // The snapshots are forgotten before the log is cut, because `end_offset_for_epoch` needs the log's
        // epochs from the earliest snapshot on.
        self.forget_snapshots_before(id, monotonic_ms)?;
        self.log
            .maybe_increment_log_start_offset(id.offset)
            .map_err(log_error)?;
        self.log.delete_old_segments(now_ms).map_err(log_error)?;
        Ok(())
    }

    /// Renames the older snapshots to `.deleted`. They are removed `FILE_DELETE_DELAY_MS` after `now_ms`.
    fn forget_snapshots_before(&self, id: OffsetAndEpoch, now_ms: MonotonicMs) -> Result<(), RaftError> {
        let mut snapshots = self.snapshots.lock();
        let kept = snapshots.split_off(&id);
        let old = std::mem::replace(&mut *snapshots, kept);
        drop(snapshots);
        for old in old.into_keys() {
            let (from, to) = (snapshot_path(&self.dir, old), deleted_path(&self.dir, old));
            match self.disk.rename(&from, &to) {
                Ok(()) => {
                    let due_ms = now_ms.saturating_add(FILE_DELETE_DELAY_MS);
                    self.forgotten.lock().push((to, due_ms));
                }
                // Even a rename can need room. Removing the file is safe, because its readers have it open.
                Err(error) if is_no_space(&error) => self.remove_file(&from)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(RaftError::io("renaming", &from, error)),
            }
        }
        self.disk
            .sync_dir(&self.dir)
            .map_err(|error| RaftError::io("syncing", &self.dir, error))
    }

    fn remove_forgotten(&self, now_ms: MonotonicMs) -> Result<(), RaftError> {
        let due: Vec<PathBuf> = self
            .forgotten
            .lock()
            .extract_if(.., |(_, due_ms)| *due_ms <= now_ms)
            .map(|(path, _)| path)
            .collect();
        due.iter().try_for_each(|path| self.remove_file(path))
    }
}

/// The most bytes that a Fetch or FetchSnapshot with this limit gets.
pub(crate) fn response_limit(max_bytes: i32) -> usize {
    usize::try_from(max_bytes).unwrap_or(0).min(MAX_BATCH_SIZE_BYTES)
}

impl LogView for MetadataLog {
    fn log_start_offset(&self) -> i64 {
        self.log.log_start_offset()
    }

    fn end_offset(&self) -> OffsetAndEpoch {
        let offset = self.log.log_end_offset();
        let snapshot = self.latest_snapshot_id().filter(|id| id.offset == offset);
        snapshot.unwrap_or_else(|| OffsetAndEpoch::new(offset, self.log.latest_epoch().unwrap_or(0)))
    }

    fn end_offset_for_epoch(&self, epoch: i32) -> OffsetAndEpoch {
        match (self.log.end_offset_for_epoch(epoch), self.earliest_snapshot_id()) {
            // Asked for an epoch that is older than all of its own, the log repeats that epoch with its first
            // offset. If the earliest snapshot ends there, it has the true epoch of the record before.
            (Some((found, offset)), Some(earliest)) if offset == earliest.offset && found == epoch => {
                earliest
            }
            (Some((found, offset)), _) => OffsetAndEpoch::new(offset, found),
            (None, _) => self.end_offset(),
        }
    }

    fn latest_snapshot_id(&self) -> Option<OffsetAndEpoch> {
        self.snapshots.lock().last_key_value().map(|(id, _)| *id)
    }

    fn earliest_snapshot_id(&self) -> Option<OffsetAndEpoch> {
        // A download can move the log start while another thread is still writing an older snapshot. That
        // snapshot then lies below the log start, and does not count.
        let start = self.log.log_start_offset();
        self.snapshots
            .lock()
            .keys()
            .copied()
            .find(|id| id.offset >= start)
    }

    fn batch_before(&self, offset: i64) -> Option<BatchMark> {
        let start = self.log.log_start_offset();
        let header = (offset > start).then(|| self.header_at(offset - 1).ok())??;
        let epoch_before = match header.base_offset {
            0 => 0,
            base if base > start => self.log.epoch_for_offset(base - 1)?,
            base => self.earliest_snapshot_id().filter(|id| id.offset == base)?.epoch,
        };
        Some(BatchMark {
            before: OffsetAndEpoch::new(header.base_offset, epoch_before),
            end: OffsetAndEpoch::new(header.next_offset(), header.partition_leader_epoch),
            crc: header.crc,
            size: header.size_in_bytes(),
        })
    }
}

impl std::fmt::Debug for MetadataLog {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("MetadataLog")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}
