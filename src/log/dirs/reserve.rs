//! A file that holds disk space in reserve for the metadata log.
//!
//! On a full disk the file is deleted, so that the node can still start and record the deletion of topics. It
//! is created again when there is space. Producers do not get the freed space: see `space.rs`. Apache Kafka
//! has no such file, and does not start on a full disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::partition_files::remove_if_exists;
use kavka_io::disk::{Disk, OpenMode};
use kavka_telemetry::{error, warn};

pub(crate) const FILE_NAME: &str = ".kavka_reserve";
const CHUNK_BYTES: usize = 64 * 1024;

#[derive(Debug, Clone)]
pub struct Reserve {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    bytes: u64,
}

impl Reserve {
    /// `bytes` is `kavka.metadata.log.reserve.bytes`. With 0 there is no reserve.
    pub fn new(disk: Arc<dyn Disk>, metadata_log_dir: &Path, bytes: u64) -> Self {
        Self {
            disk,
            path: metadata_log_dir.join(FILE_NAME),
            bytes,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn is_missing(&self) -> bool {
        !self.disk.exists(&self.path)
    }

    pub(crate) fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn usable_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.space(self.dir())?.usable_bytes)
    }

    /// Frees the reserve if a start would otherwise lack the space for its writes.
    pub fn give_up_if_needed(&self) {
        if self.usable_bytes().is_ok_and(|usable| usable < self.bytes) {
            self.give_up();
        }
    }

    /// Deletes the file. Returns false if that freed nothing.
    pub fn give_up(&self) -> bool {
        if !self.disk.exists(&self.path) {
            return false;
        }
        let result = remove_if_exists(&*self.disk, &self.path);
        match &result {
            Ok(()) => warn!("the disk is full, so {} was deleted", self.path.display()),
            Err(error) => error!("cannot delete {} to free space: {error}", self.path.display()),
        }
        result.is_ok()
    }

    /// Creates the file if it is missing and twice its size is free. With less free space, the new file would
    /// leave so little that `give_up_if_needed` deletes it again.
    pub fn restore(&self) {
        if self.bytes == 0 || self.disk.exists(&self.path) {
            return;
        }
        let needed = self.bytes.saturating_mul(2);
        let has_room = self.usable_bytes().is_ok_and(|usable| usable >= needed);
        if has_room && let Err(error) = self.write() {
            warn!("cannot create {}: {error}", self.path.display());
            // The next call would take a partial file for a complete one.
            let _ = remove_if_exists(&*self.disk, &self.path);
        }
    }

    /// Writes random bytes, which no file system can compress.
    fn write(&self) -> io::Result<()> {
        let file = self.disk.open(&self.path, OpenMode::CreateTruncate)?;
        let mut random = fastrand::Rng::new();
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut position = 0;
        while position < self.bytes {
            random.fill(&mut chunk);
            let length = CHUNK_BYTES.min(usize::try_from(self.bytes - position).unwrap_or(CHUNK_BYTES));
            file.write_all_at(&chunk[..length], position)?;
            position += length as u64;
        }
        // Some file systems allocate the blocks only at the sync.
        file.sync_data()
    }
}

#[cfg(test)]
#[path = "reserve_test.rs"]
mod reserve_test;
