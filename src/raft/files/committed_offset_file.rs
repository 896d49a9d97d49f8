//! The file `kavka-committed-offset`: an offset below which this node has seen every record committed.
//!
//! Raft learns the high watermark anew after each start, from the leader. Without this file a leader that was
//! elected by voters with new disks could make the node cut the last copy of the metadata.
//!
//! An older value is as true as a newer one. So the file is overwritten in place and synced only now and
//! then, and a content that a power loss has torn counts as none. Apache Kafka ignores the file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::RaftError;
use kavka_io::disk::{Disk, DiskFile, OpenMode, is_no_space};

const FILE_NAME: &str = "kavka-committed-offset";

#[derive(Debug)]
pub(crate) struct CommittedOffsetFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The first write opens the file.
    file: Option<Arc<dyn DiskFile>>,
    offset: Option<i64>,
    is_dirty: bool,
}

impl CommittedOffsetFile {
    /// `log_end_offset` limits the value, because a power loss may have taken the end of the log.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: &Path, log_end_offset: i64) -> Result<Self, RaftError> {
        let path = dir.join(FILE_NAME);
        let stored = match disk.read(&path) {
            Ok(content) => decode(&content),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(RaftError::io("reading", &path, error)),
        };
        Ok(Self {
            disk,
            dir: dir.to_owned(),
            file: None,
            offset: stored.map(|offset| offset.min(log_end_offset)),
            is_dirty: false,
        })
    }

    pub(crate) fn offset(&self) -> Option<i64> {
        self.offset
    }

    /// The new value survives the death of the process, but not yet a power loss.
    pub(crate) fn advance(&mut self, offset: i64) -> Result<(), RaftError> {
        if Some(offset) <= self.offset {
            return Ok(());
        }
        self.offset = Some(offset);
        let written = self.write(offset);
        self.ignore_full_disk("writing", written)
    }

    fn write(&mut self, offset: i64) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => self
                .file
                .insert(self.disk.open(&self.dir.join(FILE_NAME), OpenMode::Create)?),
        };
        self.is_dirty = true;
        file.write_all_at(encode(offset).as_bytes(), 0)
    }

    pub(crate) fn sync(&mut self) -> Result<(), RaftError> {
        if !self.is_dirty {
            return Ok(());
        }
        self.is_dirty = false;
        let Some(file) = &self.file else {
            return Ok(());
        };
        let synced = file.sync_data().and_then(|()| self.disk.sync_dir(&self.dir));
        self.ignore_full_disk("syncing", synced)
    }

    /// A full disk leaves an older value or none, and must not stop the quorum.
    fn ignore_full_disk(&self, operation: &'static str, result: io::Result<()>) -> Result<(), RaftError> {
        match result {
            Err(error) if !is_no_space(&error) => {
                Err(RaftError::io(operation, self.dir.join(FILE_NAME), error))
            }
            _ => Ok(()),
        }
    }
}

/// Every value has the same length, and a checksum.
fn encode(offset: i64) -> String {
    format!("{offset:020} {:08x}\n", crc32c::crc32c(&offset.to_be_bytes()))
}

fn decode(content: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(content).ok()?;
    let (digits, _checksum) = text.split_once(' ')?;
    let offset = digits.parse().ok()?;
    // Encoding the offset again checks the checksum.
    (encode(offset) == text).then_some(offset)
}

#[cfg(test)]
mod committed_offset_file_test {
    use super::*;
    use kavka_io::sim_disk::SimDisk;

    #[test]
    fn offset_only_grows_and_is_limited_by_the_log_and_dropped_if_torn() {
        let (disk, dir): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new()), Path::new("/log"));
        disk.create_dir_all(dir).unwrap();
        let open = |log_end_offset| CommittedOffsetFile::open(disk.clone(), dir, log_end_offset).unwrap();
        let mut file = open(0);
        assert_eq!(file.offset(), None);
        file.advance(19).unwrap();
        file.advance(7).unwrap();
        assert_eq!((open(30).offset(), open(12).offset()), (Some(19), Some(12)));

        // The write of 20 ends before its last digit, which leaves 29 with the checksum of 19.
        let torn = disk.open(&dir.join(FILE_NAME), OpenMode::ReadWrite).unwrap();
        torn.write_all_at(&encode(20).as_bytes()[..19], 0).unwrap();
        assert_eq!(open(30).offset(), None);
    }
}
