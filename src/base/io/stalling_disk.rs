//! A disk on which chosen calls hang until they are released. Tests use it to show what goes on meanwhile.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::disk::{Disk, DiskFile, DiskLock, DiskSpace, OpenMode};
use super::no_wait;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StallingCall {
    Write,
    Sync,
    Read,
    /// A rename is matched by its old name, and hangs after it has taken effect.
    Rename,
}

#[derive(Debug, Default)]
struct StallState {
    /// The calls that hang: those of this kind on files under this path.
    stalled: Option<(PathBuf, StallingCall)>,
    hanging: usize,
    syncs: usize,
}

#[derive(Debug, Default)]
struct Stall {
    state: Mutex<StallState>,
    changed: Condvar,
}

impl StallState {
    fn is_stalled(&self, path: &Path, call: StallingCall) -> bool {
        let stalled = self.stalled.as_ref();
        stalled.is_some_and(|(prefix, stalled_call)| *stalled_call == call && path.starts_with(prefix))
    }
}

impl Stall {
    fn is_stalled(&self, path: &Path, call: StallingCall) -> bool {
        self.state.lock().is_stalled(path, call)
    }

    /// Blocks for as long as this call is stalled, and counts it if it is a sync.
    fn wait_while_stalled(&self, path: &Path, call: StallingCall) {
        let mut state = self.state.lock();
        state.syncs += usize::from(call == StallingCall::Sync);
        state.hanging += 1;
        while state.is_stalled(path, call) {
            self.changed.wait(&mut state);
        }
        state.hanging -= 1;
    }
}

/// Wraps a disk; clones share it.
#[derive(Debug, Clone)]
pub struct StallingDisk {
    disk: Arc<dyn Disk>,
    stall: Arc<Stall>,
}

impl StallingDisk {
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            stall: Arc::default(),
        }
    }

    /// From now on these calls on files under `prefix` hang.
    pub fn stall(&self, prefix: &Path, call: StallingCall) {
        self.stall.state.lock().stalled = Some((prefix.to_path_buf(), call));
    }

    pub fn release(&self) {
        self.stall.state.lock().stalled = None;
        self.stall.changed.notify_all();
    }

    /// The number of calls that hang now.
    pub fn hanging(&self) -> usize {
        self.stall.state.lock().hanging
    }

    /// The number of file syncs that have started.
    pub fn syncs(&self) -> usize {
        self.stall.state.lock().syncs
    }
}

#[derive(Debug)]
struct StallingFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    stall: Arc<Stall>,
}

impl DiskFile for StallingFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if no_wait::is_attempting() && self.stall.is_stalled(&self.path, StallingCall::Read) {
            return Err(no_wait::refuse());
        }
        self.stall.wait_while_stalled(&self.path, StallingCall::Read);
        self.file.read_at(buffer, position)
    }

    fn write_all_at(&self, data: &[u8], position: u64) -> io::Result<()> {
        self.stall.wait_while_stalled(&self.path, StallingCall::Write);
        self.file.write_all_at(data, position)
    }

    fn write_all_vectored_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        self.stall.wait_while_stalled(&self.path, StallingCall::Write);
        self.file.write_all_vectored_at(parts, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.stall.wait_while_stalled(&self.path, StallingCall::Sync);
        self.file.sync_data()
    }

    fn drop_cache_from(&self, position: u64) -> io::Result<()> {
        self.file.drop_cache_from(position)
    }

    fn modified_ms(&self) -> io::Result<i64> {
        self.file.modified_ms()
    }

    fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        self.file.set_modified_ms(modified_ms)
    }

    fn foretells_waits(&self) -> bool {
        self.file.foretells_waits()
    }

    fn is_cached_at(&self, position: u64) -> bool {
        !self.stall.is_stalled(&self.path, StallingCall::Read) && self.file.is_cached_at(position)
    }

    fn read_cached(&self, buffer: &mut [u8], position: u64) -> bool {
        !self.stall.is_stalled(&self.path, StallingCall::Read) && self.file.read_cached(buffer, position)
    }

    fn device(&self) -> u64 {
        self.file.device()
    }

    fn as_file(&self) -> Option<&File> {
        self.file.as_file()
    }
}

impl Disk for StallingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(StallingFile {
            file: self.disk.open(path, mode)?,
            path: path.to_path_buf(),
            stall: Arc::clone(&self.stall),
        }))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.disk.read(path)
    }

    fn write_atomically(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.stall.wait_while_stalled(path, StallingCall::Write);
        self.stall.wait_while_stalled(path, StallingCall::Sync);
        self.disk.write_atomically(path, content)
    }

    fn replace(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        self.stall.wait_while_stalled(path, StallingCall::Write);
        self.disk.replace(path, content)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)?;
        self.stall.wait_while_stalled(from, StallingCall::Rename);
        Ok(())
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

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        self.disk.space(path)
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.disk.try_lock(path)
    }
}
