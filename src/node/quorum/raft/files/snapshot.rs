//! Checkpoint files: the snapshots of the metadata log (KIP-630) and the bootstrap checkpoint.
//!
//! ```text
//! <20-digit end offset>-<10-digit epoch>.checkpoint    complete, synced and read-only
//! <...>-<number>.checkpoint.part                       being written; removed at the next start
//! <...>.checkpoint.deleted                             removed a minute later or at the next start
//! ```
//! A file is a sequence of batches whose offsets start at 0. The first holds SnapshotHeader and, with
//! kraft.version 1, KRaftVersion and KRaftVoters. Data batches follow, and the last batch holds
//! SnapshotFooter. Without it, a file that was cut between two batches would seem whole.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::control::ControlRecord;
use super::metadata_log::MetadataLog;
use super::records::{self, DecodedBatch};
use crate::machine::voters::VoterSet;
use crate::{CommittedBatch, OffsetAndEpoch, RaftError, SnapshotContents};
use kavka_io::disk::{Disk, DiskFile, OpenMode};
use kavka_protocol::records::VersionedRecord;
use kavka_record::{BatchHeader, RECORD_BATCH_OVERHEAD, crc_is_valid};

const SUFFIX: &str = ".checkpoint";
const PARTIAL_SUFFIX: &str = ".checkpoint.part";
const DELETED_SUFFIX: &str = ".checkpoint.deleted";
const OFFSET_WIDTH: usize = 20;
const EPOCH_WIDTH: usize = 10;

/// Kafka's image writer hands records over in lists of this size; each becomes a batch.
pub(crate) const RECORDS_PER_BATCH: usize = 1024;

fn stem(id: OffsetAndEpoch) -> String {
    format!("{:020}-{:010}", id.offset, id.epoch)
}

pub(crate) fn snapshot_path(dir: &Path, id: OffsetAndEpoch) -> PathBuf {
    dir.join(stem(id) + SUFFIX)
}

pub(crate) fn deleted_path(dir: &Path, id: OffsetAndEpoch) -> PathBuf {
    dir.join(stem(id) + DELETED_SUFFIX)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SnapshotFileName {
    pub id: OffsetAndEpoch,
    pub partial: bool,
    pub deleted: bool,
}

impl SnapshotFileName {
    pub fn parse(name: &str) -> Option<Self> {
        let partial = name.ends_with(PARTIAL_SUFFIX);
        let deleted = name.ends_with(DELETED_SUFFIX);
        if !partial && !deleted && !name.ends_with(SUFFIX) {
            return None;
        }
        let digits = |from: usize, width: usize| {
            name.get(from..from + width)
                .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))
        };
        let offset = digits(0, OFFSET_WIDTH)?.parse().ok()?;
        if name.as_bytes().get(OFFSET_WIDTH) != Some(&b'-') {
            return None;
        }
        // The epoch follows the offset and the dash.
        let epoch = digits(OFFSET_WIDTH + 1, EPOCH_WIDTH)?.parse().ok()?;
        Some(Self {
            id: OffsetAndEpoch::new(offset, epoch),
            partial,
            deleted,
        })
    }
}

/// A checkpoint under its temporary name. It is removed if it is dropped before `publish`.
pub(crate) struct PartialSnapshot {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    id: OffsetAndEpoch,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    size: u64,
    is_published: bool,
    /// The log whose reserve it may use on a full disk.
    log: Option<Arc<MetadataLog>>,
}

impl PartialSnapshot {
    /// `writer_id` keeps two writers of the same snapshot apart.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        id: OffsetAndEpoch,
        writer_id: u64,
    ) -> Result<Self, RaftError> {
        let path = dir.join(format!("{}-{writer_id}{PARTIAL_SUFFIX}", stem(id)));
        let file = disk
            .open(&path, OpenMode::CreateTruncate)
            .map_err(|error| RaftError::io("creating", &path, error))?;
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            id,
            path,
            file,
            size: 0,
            is_published: false,
            log: None,
        })
    }

    pub fn use_reserve_of(&mut self, log: &Arc<MetadataLog>) {
        self.log = Some(Arc::clone(log));
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), RaftError> {
        let write = || {
            let written = self.file.write_all_at(bytes, self.size);
            written.map_err(|error| RaftError::io("writing", &self.path, error))
        };
        self.log
            .as_ref()
            .map_or_else(write, |log| log.with_reserve(write))?;
        self.size += bytes.len() as u64;
        Ok(())
    }

    pub fn verify(&self) -> Result<Vec<ControlRecord>, RaftError> {
        SnapshotReader::verify(&*self.disk, &self.path, self.id)
    }

    /// Syncs the file and gives it its final name. Returns its size.
    pub fn publish(mut self) -> Result<u64, RaftError> {
        self.file
            .sync_data()
            .map_err(|error| RaftError::io("syncing", &self.path, error))?;
        self.disk
            .set_read_only(&self.path)
            .and_then(|()| self.disk.rename(&self.path, &snapshot_path(&self.dir, self.id)))
            .and_then(|()| self.disk.sync_dir(&self.dir))
            .map_err(|error| RaftError::io("renaming", &self.path, error))?;
        self.is_published = true;
        Ok(self.size)
    }
}

impl Drop for PartialSnapshot {
    fn drop(&mut self) {
        if !self.is_published {
            // If this fails, the next start removes the file.
            let _ = self.disk.remove_file(&self.path);
        }
    }
}

/// Writes one checkpoint from records.
pub(crate) struct SnapshotWriter {
    partial: PartialSnapshot,
    next_offset: i64,
}

impl SnapshotWriter {
    /// Makes the temporary file and writes the header batch. `voters` is written from kraft.version 1 on.
    pub fn create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        id: OffsetAndEpoch,
        last_contained_log_timestamp: i64,
        kraft_version: i16,
        voters: Option<&VoterSet>,
        now_ms: i64,
    ) -> Result<Self, RaftError> {
        // The writer id 0 is left to a download from the leader.
        let writer_id = fastrand::u64(1..);
        let mut writer = Self {
            partial: PartialSnapshot::create(disk, dir, id, writer_id)?,
            next_offset: 0,
        };
        let mut header = vec![ControlRecord::SnapshotHeader {
            last_contained_log_timestamp,
        }];
        if kraft_version >= 1 {
            header.push(ControlRecord::KRaftVersion(kraft_version));
            if let Some(voters) = voters {
                header.push(ControlRecord::KRaftVoters(voters.clone()));
            }
        }
        writer.append_control(&header, now_ms)?;
        Ok(writer)
    }

    pub fn use_reserve_of(&mut self, log: &Arc<MetadataLog>) {
        self.partial.use_reserve_of(log);
    }

    /// Writes one data batch, or several if the records are too large for one.
    pub fn append(&mut self, records: &[VersionedRecord], now_ms: i64) -> Result<(), RaftError> {
        if records.is_empty() {
            return Ok(());
        }
        let batch = records::encode_data_batch(self.next_offset, self.partial.id.epoch, now_ms, records)
            .map_err(|reason| RaftError::corrupt(&self.partial.path, reason))?;
        if batch.len() > records::MAX_BATCH_SIZE_BYTES && records.len() > 1 {
            let (left, right) = records.split_at(records.len() / 2);
            self.append(left, now_ms)?;
            return self.append(right, now_ms);
        }
        self.write(&batch, records.len())
    }

    fn append_control(&mut self, control: &[ControlRecord], now_ms: i64) -> Result<(), RaftError> {
        let batch = records::encode_control_batch(self.next_offset, self.partial.id.epoch, now_ms, control)
            .map_err(|reason| RaftError::corrupt(&self.partial.path, reason))?;
        self.write(&batch, control.len())
    }

    fn write(&mut self, batch: &[u8], records: usize) -> Result<(), RaftError> {
        self.partial.write(batch)?;
        self.next_offset += records as i64;
        Ok(())
    }

    /// Writes the footer and publishes the file. Returns its size.
    pub fn freeze(mut self, now_ms: i64) -> Result<u64, RaftError> {
        self.append_control(&[ControlRecord::SnapshotFooter], now_ms)?;
        self.partial.publish()
    }
}

/// Reads a checkpoint batch by batch.
pub(crate) struct SnapshotReader {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    id: OffsetAndEpoch,
    position: u64,
    size: u64,
    /// True once the footer is read, or an error was returned.
    may_end: bool,
}

impl SnapshotReader {
    pub fn open(disk: &dyn Disk, path: &Path, id: OffsetAndEpoch) -> Result<Self, RaftError> {
        let file = disk
            .open(path, OpenMode::Read)
            .map_err(|error| RaftError::io("opening", path, error))?;
        let size = file.len().map_err(|error| RaftError::io("sizing", path, error))?;
        Ok(Self {
            file,
            path: path.to_owned(),
            id,
            position: 0,
            size,
            may_end: false,
        })
    }

    /// Checks the header, every CRC and the footer. Returns the records of the header batch.
    pub fn verify(disk: &dyn Disk, path: &Path, id: OffsetAndEpoch) -> Result<Vec<ControlRecord>, RaftError> {
        let mut reader = Self::open(disk, path, id)?;
        let header = reader.next_batch()?.map(|batch| batch.control_records);
        while let Some((_, batch)) = reader.next_raw_batch()? {
            if !crc_is_valid(&batch) {
                return Err(RaftError::corrupt(path, "a batch fails its CRC"));
            }
        }
        header
            .filter(|header| matches!(header.first(), Some(ControlRecord::SnapshotHeader { .. })))
            .ok_or_else(|| RaftError::corrupt(path, "it has no SnapshotHeader"))
    }

    pub fn next_batch(&mut self) -> Result<Option<DecodedBatch>, RaftError> {
        let Some((header, batch)) = self.next_raw_batch()? else {
            return Ok(None);
        };
        records::decode_batch(header, &batch)
            .map(Some)
            .map_err(|reason| RaftError::corrupt(&self.path, reason))
    }

    pub fn next_raw_batch(&mut self) -> Result<Option<(BatchHeader, Bytes)>, RaftError> {
        if self.position == self.size {
            return match self.may_end {
                true => Ok(None),
                false => Err(RaftError::corrupt(&self.path, "it ends without its footer")),
            };
        }
        let mut header = [0; RECORD_BATCH_OVERHEAD];
        self.peek_exactly(&mut header)?;
        let header =
            BatchHeader::parse(&header).map_err(|error| RaftError::corrupt(&self.path, error.to_string()))?;
        let size = header.size_in_bytes();
        if size as u64 > self.size - self.position {
            return Err(RaftError::corrupt(
                &self.path,
                format!("the batch at position {} is cut off", self.position),
            ));
        }
        let mut batch = vec![0; size];
        self.peek_exactly(&mut batch)?;
        self.position += size as u64;
        let batch = Bytes::from(batch);
        self.may_end = matches!(
            records::control_records(&batch).as_deref(),
            Ok([.., (_, ControlRecord::SnapshotFooter)])
        );
        Ok(Some((header, batch)))
    }

    /// Fills `buffer` from the start of the next batch, and leaves `position` there.
    fn peek_exactly(&self, buffer: &mut [u8]) -> Result<(), RaftError> {
        let read = self
            .file
            .read_at(buffer, self.position)
            .map_err(|error| RaftError::io("reading", &self.path, error))?;
        if read < buffer.len() {
            return Err(RaftError::corrupt(
                &self.path,
                format!("the batch at position {} is cut off", self.position),
            ));
        }
        Ok(())
    }

    /// Reads the header and returns an iterator over the data batches.
    pub fn into_contents(mut self) -> Result<SnapshotContents, RaftError> {
        let header = self.next_batch()?;
        let timestamp = header
            .iter()
            .flat_map(|batch| &batch.control_records)
            .find_map(|record| match record {
                ControlRecord::SnapshotHeader {
                    last_contained_log_timestamp,
                } => Some(*last_contained_log_timestamp),
                _ => None,
            })
            .ok_or_else(|| RaftError::corrupt(&self.path, "it has no SnapshotHeader"))?;
        let id = self.id;
        let batches = std::iter::from_fn(move || self.next_data_batch());
        Ok(SnapshotContents::new(id, timestamp, Box::new(batches)))
    }

    /// Skips control batches. After an error it returns nothing more.
    fn next_data_batch(&mut self) -> Option<Result<CommittedBatch, RaftError>> {
        loop {
            match self.next_batch() {
                Ok(Some(batch)) if batch.header.is_control() => {}
                Ok(Some(batch)) => return Some(Ok(batch.into_committed())),
                Ok(None) => return None,
                Err(error) => {
                    (self.position, self.may_end) = (self.size, true);
                    return Some(Err(error));
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "snapshot_test.rs"]
mod snapshot_test;
