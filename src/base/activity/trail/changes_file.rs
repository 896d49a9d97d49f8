//! Reads and writes `.kavka_changes`, in which the recent changes outlive the process.
//!
//! ```text
//! CRC [id, change]                    a later line with the same id replaces an earlier one
//! CRC [complete since, metadata end]  only a clean stop writes this, and it counts only as the last line
//! ```
//!
//! Each CRC also covers the cluster's id, so the file of another cluster yields nothing. The list goes on
//! without a gap only if every line is sound, and the metadata log still ends where it did at the stop. Any
//! other program that has run on this directory meanwhile has made that log longer.

use std::collections::HashSet;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kavka_concepts::activity::changes::Change;
use kavka_io::disk::{Disk, OpenMode};
use kavka_io::private_files::CHANGES;

pub(super) const FILE_BYTES_MAX: usize = 16 << 20;
/// The line of a clean stop always finds room.
const LAST_LINE_BYTES_MAX: usize = 1024;
/// The last free space of a disk belongs to the metadata log.
const FREE_BYTES_MIN: u64 = 4 << 20;
const CRC_DIGITS: usize = 8;

pub struct ChangesFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    metadata_log: PathBuf,
    cluster_crc: u32,
    /// It is `None` while the file is missing or not sound, so that nothing may be appended.
    length: Option<usize>,
    is_synced: bool,
    /// The changes that the file had at the start, with their ids. The oldest comes first.
    pub(super) found: Vec<(u64, Change)>,
    /// Since when `found` lacks nothing, if that is known.
    pub(super) complete_since_ms: Option<i64>,
}

impl ChangesFile {
    /// Reads what is sound. It must be called before the metadata log is opened.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, metadata_log: PathBuf, cluster_id: &str) -> Self {
        let mut file = Self {
            disk,
            dir: dir.to_owned(),
            metadata_log,
            cluster_crc: crc32c::crc32c(cluster_id.as_bytes()),
            length: None,
            is_synced: true,
            found: Vec::new(),
            complete_since_ms: None,
        };
        if let Ok(content) = file.read() {
            file.parse(&content);
        }
        file
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.join(CHANGES)
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        let file = self.disk.open(&self.path(), OpenMode::Read)?;
        let mut content = vec![0; file.len()?.min(FILE_BYTES_MAX as u64 + 1) as usize];
        let length = file.read_at(&mut content, 0)?;
        content.truncate(length);
        Ok(content)
    }

    fn parse(&mut self, content: &[u8]) {
        let (mut is_sound, mut stop) = (true, None);
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            let json = self.checked(line).unwrap_or_default();
            stop = serde_json::from_slice::<(i64, String)>(json).ok();
            match serde_json::from_slice(json) {
                Ok(entry) => self.found.push(entry),
                Err(_) => is_sound &= stop.is_some(),
            }
        }
        let mut ids = HashSet::new();
        self.found.reverse();
        self.found.retain(|(id, _)| ids.insert(*id));
        self.found.reverse();
        self.length = is_sound.then_some(content.len());
        let stop = stop.filter(|(_, end)| is_sound && self.metadata_end().is_ok_and(|now| now == *end));
        self.complete_since_ms = stop.map(|(since_ms, _)| since_ms);
    }

    fn checked<'a>(&self, line: &'a [u8]) -> Option<&'a [u8]> {
        let (crc, rest) = line.strip_suffix(b"\n")?.split_at_checked(CRC_DIGITS)?;
        let json = rest.strip_prefix(b" ")?;
        (crc == self.crc_of(json).as_bytes()).then_some(json)
    }

    fn crc_of(&self, json: &[u8]) -> String {
        format!("{:08x}", crc32c::crc32c_append(self.cluster_crc, json))
    }

    fn line(&self, json: serde_json::Result<String>) -> String {
        // Serializing would fail only for a map whose keys are not strings, and these types have none.
        let json = json.unwrap_or_default();
        format!("{} {json}\n", self.crc_of(json.as_bytes()))
    }

    pub(super) fn line_of(&self, id: u64, change: &Change) -> String {
        self.line(serde_json::to_string(&(id, change)))
    }

    /// The name and the length of the last segment.
    fn metadata_end(&self) -> io::Result<String> {
        let names = self.disk.list(&self.metadata_log)?.into_iter();
        let segments = names.filter(|(name, _)| name.extension().is_some_and(|it| it == "log"));
        let (last, _) = segments.max().ok_or(io::ErrorKind::NotFound)?;
        let length = self.disk.file_len(&self.metadata_log.join(&last))?;
        Ok(format!("{} {length}", last.display()))
    }

    pub(super) fn can_append(&self, bytes: usize) -> bool {
        self.length
            .is_some_and(|length| length + bytes + LAST_LINE_BYTES_MAX <= FILE_BYTES_MAX)
    }

    pub(super) fn check_room(&self, bytes: usize) -> io::Result<()> {
        match self.disk.space(&self.dir) {
            Ok(space) if space.usable_bytes < bytes as u64 + FREE_BYTES_MIN => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn append(&mut self, lines: &str) -> io::Result<()> {
        self.check_room(lines.len())?;
        let length = self.length.take().ok_or(io::ErrorKind::InvalidData)?;
        let file = self.disk.open(&self.path(), OpenMode::ReadWrite)?;
        file.write_all_at(lines.as_bytes(), length as u64)?;
        (self.length, self.is_synced) = (Some(length + lines.len()), false);
        Ok(())
    }

    pub(super) fn replace(&mut self, lines: &str) -> io::Result<()> {
        self.check_room(lines.len())?;
        let (path, temporary) = (self.path(), self.dir.join(format!("{CHANGES}.tmp")));
        let write = || {
            let file = self.disk.open(&temporary, OpenMode::CreateTruncate)?;
            if let Some(real) = file.as_file() {
                // The umask decides for the group. A file system without modes refuses this.
                let mode = real.metadata()?.permissions().mode() & 0o660;
                let _ = real.set_permissions(Permissions::from_mode(mode));
            }
            file.write_all_at(lines.as_bytes(), 0)?;
            if self.disk.exists(&path) {
                file.sync_data()?;
            }
            self.disk.rename(&temporary, &path)
        };
        write().inspect_err(|_| drop(self.disk.remove_file(&temporary)))?;
        (self.length, self.is_synced) = (Some(lines.len()), false);
        Ok(())
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.is_synced, true) {
            // What a failed sync leaves is unknown.
            let length = self.length.take();
            self.disk.open(&self.path(), OpenMode::ReadWrite)?.sync_data()?;
            self.disk.sync_dir(&self.dir)?;
            self.length = length;
        }
        Ok(())
    }

    /// Notes a clean stop. The metadata log must not grow any more.
    pub(super) fn close(&mut self, complete_since_ms: i64) -> io::Result<()> {
        let line = self.line(serde_json::to_string(&(complete_since_ms, self.metadata_end()?)));
        self.append(&line)?;
        self.sync()
    }
}
