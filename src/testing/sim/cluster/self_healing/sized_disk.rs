//! Gives each log directory a size of its own, without which a broker would describe it as offline.
//!
//! Only segments take room, because here the other files are as large as they. No write fails for this size.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use kavka_io::disk::{Disk, DiskFile, DiskLock, DiskSpace, OpenMode};
use kavka_io::sim_disk::SimDisk;

const AMPLE_BYTES: u64 = 1 << 40;

#[derive(Debug, Clone)]
pub struct SizedDisk {
    disk: SimDisk,
    /// The other directories have ample room.
    pub sizes: Arc<Mutex<BTreeMap<PathBuf, u64>>>,
}

impl SizedDisk {
    pub fn new(disk: SimDisk) -> Self {
        let sizes = Arc::default();
        Self { disk, sizes }
    }

    /// This includes the replicas that wait for their deletion.
    fn segment_bytes(&self, dir: &Path) -> u64 {
        let entries = self.disk.list(dir).unwrap_or_default().into_iter();
        let bytes = entries.map(|(name, is_folder)| match is_folder {
            true => self.segment_bytes(&dir.join(name)),
            false if name.extension().is_some_and(|it| it == "log") => {
                self.disk.file_len(&dir.join(name)).unwrap_or(0)
            }
            false => 0,
        });
        bytes.sum()
    }

    /// Makes the directory so small that it is nine tenths full, and returns its size.
    pub fn shrink(&self, dir: &str) -> u64 {
        let size = (self.segment_bytes(dir.as_ref()) * 10 / 9).max(1000);
        self.sizes.lock().insert(dir.into(), size);
        size
    }
}

impl Disk for SizedDisk {
    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        // A disk that a fault has filled has a size already.
        self.disk.space(path).or_else(|_| {
            let size = self.sizes.lock().get(path).copied();
            let used = size.map_or(0, |_| self.segment_bytes(path));
            let total_bytes = size.unwrap_or(AMPLE_BYTES);
            Ok(DiskSpace {
                total_bytes,
                usable_bytes: total_bytes.saturating_sub(used),
                usable_inodes: None,
            })
        })
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(path, mode)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.read(path)
    }

    fn write_atomically(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.disk.write_atomically(path, content)
    }

    fn replace(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.disk.replace(path, content)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
        self.disk.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.disk.exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.disk.file_len(path)
    }

    fn boot_id(&self) -> Option<String> {
        self.disk.boot_id()
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.disk.try_lock(path)
    }

    fn is_simulated(&self) -> bool {
        self.disk.is_simulated()
    }
}
