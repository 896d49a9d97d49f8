//! The two files that say how far this node's metadata log has got. Apache Kafka ignores them.
//!
//! - `kavka-committed-offset`: the node has seen every record below it committed. Raft learns the high
//!   watermark anew after each start, from the leader. Without this file a leader that was elected by voters
//!   with new disks could make the node cut the last copy of the metadata.
//! - `kavka-synced-offset`: a controller has synced every record below it, and may have told the leader so.
//!   Without this file, damage at the end of the log would pass for a write that a power loss has torn.
//!
//! A lower value is as true as a higher one. So a file is overwritten in place and synced only now and then,
//! and a content that is torn or damaged counts as none.
//!
//! The committed offset guards a last copy of the log only until the new leader has deleted the start of its
//! own. The two can then no longer be compared, and the node takes a snapshot that reaches this offset.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::RaftError;
use crate::error::is_damage;
use kavka_io::disk::{Disk, DiskFile, OpenMode, is_no_space};
use kavka_io::private_files::{COMMITTED_OFFSET, SYNCED_OFFSET};

#[derive(Debug)]
pub(crate) struct OffsetFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    name: &'static str,
    /// What the content begins with.
    version: &'static str,
    /// The first write opens the file.
    file: Option<Arc<dyn DiskFile>>,
    offset: Option<i64>,
    is_dirty: bool,
}

impl OffsetFile {
    pub(crate) fn committed(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, RaftError> {
        Self::open(disk, dir, COMMITTED_OFFSET, "")
    }

    pub(crate) fn synced(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, RaftError> {
        Self::open(disk, dir, SYNCED_OFFSET, "0\n")
    }

    fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        name: &'static str,
        version: &'static str,
    ) -> Result<Self, RaftError> {
        let path = dir.join(name);
        let offset = match disk.read(&path) {
            Ok(content) => content.strip_prefix(version.as_bytes()).and_then(decode),
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_damage(&error) => None,
            Err(error) => return Err(RaftError::io("reading", &path, error)),
        };
        // Overwriting would mend neither a bad block nor a content that is too long.
        if offset.is_none() && disk.exists(&path) {
            disk.remove_file(&path)
                .map_err(|error| RaftError::io("removing", &path, error))?;
        }
        Ok(Self {
            disk: Arc::clone(disk),
            dir: dir.to_owned(),
            name,
            version,
            file: None,
            offset,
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
        self.write(offset)
    }

    /// Makes sure, durably, that the file exists and claims no more than `end_offset`.
    pub(crate) fn limit_to(&mut self, end_offset: i64) -> Result<(), RaftError> {
        match self.offset {
            Some(offset) if offset <= end_offset => return Ok(()),
            Some(_) => self.write(end_offset)?,
            None => self.write(0)?,
        }
        self.sync()
    }

    fn write(&mut self, offset: i64) -> Result<(), RaftError> {
        self.offset = Some(offset);
        let written = self.overwrite(&format!("{}{}", self.version, encode(offset)));
        self.ignore_full_disk("writing", written)
    }

    fn overwrite(&mut self, content: &str) -> io::Result<()> {
        let file = match &self.file {
            Some(file) => file,
            None => self
                .file
                .insert(self.disk.open(&self.dir.join(self.name), OpenMode::Create)?),
        };
        self.is_dirty = true;
        file.write_all_at(content.as_bytes(), 0)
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
                Err(RaftError::io(operation, self.dir.join(self.name), error))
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
mod offset_file_test {
    use super::*;
    use kavka_io::sim_disk::SimDisk;

    #[test]
    fn offset_only_grows_and_is_limited_by_the_log_and_dropped_if_torn() {
        let (disk, dir): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new()), Path::new("/log"));
        disk.create_dir_all(dir).unwrap();
        let open = || OffsetFile::committed(&disk, dir).unwrap();
        let mut file = open();
        assert_eq!(file.offset(), None);
        file.advance(22).unwrap();
        file.advance(7).unwrap();
        file.limit_to(30).unwrap();
        assert_eq!(open().offset(), Some(22));
        file.limit_to(19).unwrap();
        assert_eq!(open().offset(), Some(19));

        // The write of 20 ends before its last digit, which leaves 29 with the checksum of 19.
        let torn = disk.open(&dir.join(file.name), OpenMode::ReadWrite).unwrap();
        torn.write_all_at(&encode(20).as_bytes()[..19], 0).unwrap();
        assert_eq!(open().offset(), None);
    }
}
