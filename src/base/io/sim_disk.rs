//! A file system in memory that can behave as badly as a real one, for tests and the simulator.
//!
//! It keeps two versions of every file and name: the one that a process sees, and the durable one. Only a
//! sync updates the durable version. A crash of the process loses nothing, while `lose_power` drops, keeps or
//! tears unsynced data as its seed decides.
//!
//! A failed call changes nothing, except that a torn write leaves a part of its bytes. If a capacity is set,
//! a write stops where the space ends.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::disk::{Disk, DiskFile, DiskLock, DiskSpace, OpenMode};
use super::no_wait;

/// The block that a device writes whole or not at all.
const SECTOR_BYTES: usize = 512;

/// Kinds of calls that can be told to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SimOperation {
    Open,
    Read,
    Write,
    Sync,
    SetLen,
    Rename,
    Remove,
    /// Every call that changes something.
    AnyChange,
}

#[derive(Debug, Clone)]
struct PlannedFailure {
    operation: SimOperation,
    /// The number of calls that succeed first.
    remaining: u64,
    /// If true, all later calls fail too.
    forever: bool,
    kind: io::ErrorKind,
    /// A failing write still writes this percentage of its bytes.
    torn_percent: usize,
}

impl PlannedFailure {
    /// Fails one call, after `remaining` successful ones.
    fn once(operation: SimOperation, remaining: u64, kind: io::ErrorKind) -> Self {
        Self {
            operation,
            remaining,
            forever: false,
            kind,
            torn_percent: 0,
        }
    }
}

struct FailedCall {
    error: io::Error,
    /// The percentage of its bytes that a write still gets through.
    torn_percent: usize,
}

#[derive(Debug, Default, Clone)]
struct FileContent {
    bytes: Vec<u8>,
    durable: Vec<u8>,
    /// Bytes whose write-back failed. The cache shows them, but no sync writes them again.
    lost: Range<usize>,
    /// The device fails each read of these bytes, until they are written again.
    unreadable: Range<usize>,
    /// The page cache has dropped the file, and no read has waited for it since.
    is_evicted: bool,
    modified_ms: i64,
}

impl FileContent {
    fn without_lost_bytes(&self) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        let end = self.lost.end.min(bytes.len());
        bytes[self.lost.start.min(end)..end].fill(0);
        bytes
    }

    fn sync(&mut self) {
        self.durable = self.without_lost_bytes();
    }

    fn check_readable(&self, range: Range<usize>) -> io::Result<()> {
        match range.start.max(self.unreadable.start) < range.end.min(self.unreadable.end) {
            true => Err(io::Error::from(rustix::io::Errno::IO)),
            false => Ok(()),
        }
    }

    fn set_len(&mut self, len: usize) {
        self.bytes.resize(len, 0);
        self.unreadable.end = self.unreadable.end.min(len);
    }
}

type Inode = u64;

#[derive(Debug, Default, Clone)]
struct SimFileSystem {
    files: BTreeMap<Inode, FileContent>,
    next_inode: Inode,
    /// The names a process sees.
    names: BTreeMap<PathBuf, Inode>,
    directories: BTreeSet<PathBuf>,
    /// The names that survive a power loss.
    durable_names: BTreeMap<PathBuf, Inode>,
    durable_directories: BTreeSet<PathBuf>,
    locked: BTreeSet<PathBuf>,
    /// The files that cannot be opened (`deny_access`).
    denied: BTreeSet<Inode>,
    failures: Vec<PlannedFailure>,
    /// The directories that fail, each with true if it can still be read.
    broken: BTreeMap<PathBuf, bool>,
    /// The file of each `fail_write_back`, in order. An open file or a lock reports only the failures that
    /// were added after it was opened.
    failed_write_backs: Vec<Inode>,
    now_ms: i64,
    writes: u64,
    #[cfg(any(test, feature = "testing"))]
    bytes_read: u64,
    syncs: u64,
    changes: u64,
    power_losses: u64,
    /// The limit on the total size of all files.
    capacity: Option<u64>,
    /// The limit on the number of files. Directories do not count.
    files_max: Option<u64>,
    #[cfg(any(test, feature = "testing"))]
    sync_time: std::time::Duration,
    /// The share of reads that miss the page cache.
    cold_percent: u8,
    /// The value of `changes` at which `interrupted` is taken.
    interrupts_at: Option<u64>,
    interrupted: Option<Box<SimFileSystem>>,
}

/// The disk. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct SimDisk {
    state: Arc<Mutex<SimFileSystem>>,
}

fn not_found(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, path.display().to_string())
}

impl SimFileSystem {
    /// Counts a call, and fails it if its directory is broken or a planned failure is due.
    fn count_call(&mut self, operation: SimOperation, path: &Path) -> Result<(), FailedCall> {
        let is_change = !matches!(operation, SimOperation::Open | SimOperation::Read);
        if is_change && self.interrupts_at.take_if(|at| *at == self.changes).is_some() {
            self.interrupted = Some(Box::new(self.clone()));
        }
        self.changes += u64::from(is_change);
        #[cfg(any(test, feature = "testing"))]
        if operation == SimOperation::Sync {
            super::sim_threads::on_sync(path, self.sync_time);
        }
        if !is_change && no_wait::is_attempting() && self.misses_cache() {
            let (error, torn_percent) = (no_wait::refuse(), 0);
            return Err(FailedCall { error, torn_percent });
        }
        for (directory, can_be_read) in &self.broken {
            let is_allowed = *can_be_read && operation == SimOperation::Read;
            if path.starts_with(directory) && !is_allowed {
                return Err(FailedCall {
                    error: io::Error::other("simulated failure of a device"),
                    torn_percent: 0,
                });
            }
        }
        for index in 0..self.failures.len() {
            let failure = &mut self.failures[index];
            let hit =
                failure.operation == operation || (is_change && failure.operation == SimOperation::AnyChange);
            if !hit {
                continue;
            }
            if failure.remaining > 0 {
                failure.remaining -= 1;
                continue;
            }
            let error = io::Error::new(failure.kind, "simulated");
            let torn_percent = failure.torn_percent;
            if !failure.forever {
                self.failures.remove(index);
            }
            return Err(FailedCall { error, torn_percent });
        }
        Ok(())
    }

    fn misses_cache(&self) -> bool {
        self.cold_percent > 0 && fastrand::u8(..100) < self.cold_percent
    }

    /// `count_call` for the calls that cannot be torn.
    fn begin_call(&mut self, operation: SimOperation, path: &Path) -> io::Result<()> {
        self.count_call(operation, path).map_err(|failed| failed.error)
    }

    fn inode(&self, path: &Path) -> io::Result<Inode> {
        self.names.get(path).copied().ok_or_else(|| not_found(path))
    }

    fn content(&mut self, inode: Inode) -> &mut FileContent {
        self.files.entry(inode).or_default()
    }

    fn create(&mut self, path: &Path) -> io::Result<Inode> {
        let parent = path.parent().unwrap_or(Path::new(""));
        if !self.directories.contains(parent) {
            return Err(not_found(parent));
        }
        if self.usable_inodes() == Some(0) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.files.insert(
            inode,
            FileContent {
                modified_ms: self.now_ms,
                ..FileContent::default()
            },
        );
        self.names.insert(path.to_path_buf(), inode);
        Ok(inode)
    }

    fn used(&self) -> u64 {
        let named: BTreeSet<&Inode> = self.names.values().collect();
        let files = named.iter().filter_map(|inode| self.files.get(inode));
        files.map(|content| content.bytes.len() as u64).sum()
    }

    fn usable_inodes(&self) -> Option<u64> {
        Some(self.files_max?.saturating_sub(self.names.len() as u64))
    }

    /// How many bytes of this write fit on the disk.
    fn room_for(&mut self, inode: Inode, length: usize, position: usize) -> usize {
        let Some(capacity) = self.capacity else {
            return length;
        };
        let free = usize::try_from(capacity.saturating_sub(self.used())).unwrap_or(usize::MAX);
        let end = self.content(inode).bytes.len();
        // Bytes that overwrite the file's content need no space.
        let overwritable = end.saturating_sub(position);
        length.min(overwritable.saturating_add(free))
    }

    fn write(&mut self, inode: Inode, data: &[u8], position: usize) {
        let now_ms = self.now_ms;
        let content = self.content(inode);
        if content.bytes.len() < position + data.len() {
            content.bytes.resize(position + data.len(), 0);
        }
        content.bytes[position..position + data.len()].copy_from_slice(data);
        content.modified_ms = now_ms;
        if position <= content.unreadable.start {
            content.unreadable.start = content.unreadable.start.max(position + data.len());
        }
    }

    /// Makes the files that are directly in the directory, and its subdirectories, durable by name.
    fn sync_names_of(&mut self, directory: &Path) {
        let removed = files_in(&self.durable_names, directory).filter(|path| !self.names.contains_key(*path));
        for path in Vec::from_iter(removed.cloned()) {
            self.durable_names.remove(&path);
        }
        for path in files_in(&self.names, directory) {
            self.durable_names.insert(path.clone(), self.names[path]);
        }
        let children = children_of(directory, self.directories.range(directory.to_path_buf()..));
        self.durable_directories.extend(children.cloned());
    }

    fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if let Some(inode) = self.names.remove(from) {
            self.names.insert(to.to_path_buf(), inode);
            return Ok(());
        }
        if !self.directories.contains(from) {
            return Err(not_found(from));
        }
        if self.directories.contains(to) {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                to.display().to_string(),
            ));
        }
        // The simulation treats the rename of a directory as durable at once.
        let moved = |path: PathBuf| path_after_rename(path, from, to);
        for names in [&mut self.names, &mut self.durable_names] {
            let before = std::mem::take(names).into_iter();
            *names = before.map(|(path, inode)| (moved(path), inode)).collect();
        }
        for directories in [&mut self.directories, &mut self.durable_directories] {
            *directories = std::mem::take(directories).into_iter().map(moved).collect();
        }
        Ok(())
    }

    /// The synced names survive. An unsynced one may survive too, even if the file's bytes do not.
    fn names_after_power_loss(&self, random: &mut fastrand::Rng) -> BTreeMap<PathBuf, Inode> {
        let mut names = self.durable_names.clone();
        for (path, inode) in &self.names {
            let parent_is_durable = self.durable_directories.contains(path.parent().unwrap_or(path));
            if !names.contains_key(path) && parent_is_durable && random.bool() {
                names.insert(path.clone(), *inode);
            }
        }
        // A directory that is lost takes its files along.
        names.retain(|path, _| {
            path.parent()
                .is_none_or(|parent| self.durable_directories.contains(parent))
        });
        names
    }

    /// The synced bytes survive, and the seed decides about the others.
    fn bytes_after_power_loss(content: &FileContent, random: &mut fastrand::Rng) -> Vec<u8> {
        let mut result = content.durable.clone();
        if content.bytes == content.durable {
            return result;
        }
        match random.u8(0..4) {
            // No unsynced byte reached the device.
            0 | 1 => {}
            // A prefix of any length reached the device.
            2 => {
                let length = random.usize(0..=content.bytes.len());
                result.resize(length.max(content.durable.len()), 0);
                result[..length].copy_from_slice(&content.bytes[..length]);
            }
            // The new length reached the device, but some sectors are still old or zero.
            _ => {
                result.resize(content.bytes.len().max(content.durable.len()), 0);
                for start in (0..content.bytes.len()).step_by(SECTOR_BYTES) {
                    if random.bool() {
                        let end = (start + SECTOR_BYTES).min(content.bytes.len());
                        result[start..end].copy_from_slice(&content.bytes[start..end]);
                    }
                }
            }
        }
        result
    }
}

/// The paths directly in `directory`. `sorted` must begin at `directory`. Everything within a directory sorts
/// right after it, so the search ends at the first path outside.
fn children_of<'a>(
    directory: &'a Path,
    sorted: impl Iterator<Item = &'a PathBuf>,
) -> impl Iterator<Item = &'a PathBuf> {
    let within = sorted.take_while(move |path| path.starts_with(directory));
    within.filter(move |path| path.parent() == Some(directory))
}

fn files_in<'a>(
    names: &'a BTreeMap<PathBuf, Inode>,
    directory: &'a Path,
) -> impl Iterator<Item = &'a PathBuf> {
    children_of(
        directory,
        names.range(directory.to_path_buf()..).map(|(path, _)| path),
    )
}

/// The new path of a file or directory after the directory `from` was renamed to `to`.
fn path_after_rename(path: PathBuf, from: &Path, to: &Path) -> PathBuf {
    let Ok(rest) = path.strip_prefix(from) else {
        return path;
    };
    if rest.as_os_str().is_empty() {
        to.to_path_buf()
    } else {
        to.join(rest)
    }
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    PathBuf::from(name)
}

impl SimDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// Lets `n` more calls of this kind succeed, and makes the next one fail.
    pub fn fail_nth(&self, operation: SimOperation, n: u64, kind: io::ErrorKind) {
        self.plan(PlannedFailure::once(operation, n, kind));
    }

    /// Lets `n` more calls of this kind succeed, and makes all later ones fail.
    pub fn fail_from(&self, operation: SimOperation, n: u64, kind: io::ErrorKind) {
        self.plan(PlannedFailure {
            forever: true,
            ..PlannedFailure::once(operation, n, kind)
        });
    }

    /// Lets `n` more writes succeed, and makes the next one fail after `percent` of its bytes.
    pub fn tear_write(&self, n: u64, percent: usize, kind: io::ErrorKind) {
        self.plan(PlannedFailure {
            torn_percent: percent.min(100),
            ..PlannedFailure::once(SimOperation::Write, n, kind)
        });
    }

    /// Makes the calls within these directories fail. Reads still work in one whose value is true.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_broken(&self, directories: BTreeMap<PathBuf, bool>) {
        self.state.lock().broken = directories;
    }

    /// Makes each sync take this long in a simulated cluster, and this share of the reads miss the cache.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_slowness(&self, sync_time: std::time::Duration, cold_percent: u8) {
        let mut state = self.state.lock();
        (state.sync_time, state.cold_percent) = (sync_time, cold_percent);
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_capacity(&self, capacity: Option<u64>) {
        self.state.lock().capacity = capacity;
    }

    /// Limits the number of files to those that exist and `more`.
    pub fn leave_inodes(&self, more: u64) {
        let mut state = self.state.lock();
        state.files_max = Some(state.names.len() as u64 + more);
    }

    /// The total size of all files, without those that were removed but are still open.
    pub fn used(&self) -> u64 {
        self.state.lock().used()
    }

    /// Cancels the failures that `fail_nth`, `fail_from` and `tear_write` have planned.
    pub fn heal(&self) {
        self.state.lock().failures.clear();
    }

    fn plan(&self, failure: PlannedFailure) {
        self.state.lock().failures.push(failure);
    }

    /// Makes all writes durable, as the kernel does by itself after a while.
    pub fn write_back(&self) {
        let mut state = self.state.lock();
        for content in state.files.values_mut() {
            content.durable = content.bytes.clone();
        }
        state.durable_directories = state.directories.clone();
        state.durable_names = state.names.clone();
    }

    /// Simulates a power loss, and releases all locks. Files that are still open must not be used afterwards.
    pub fn lose_power(&self, seed: u64) {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut state = self.state.lock();
        let names = state.names_after_power_loss(&mut random);
        for content in state.files.values_mut() {
            content.bytes = SimFileSystem::bytes_after_power_loss(content, &mut random);
            content.durable = content.bytes.clone();
            content.lost = 0..0;
        }
        state.power_losses += 1;
        state.directories = state.durable_directories.clone();
        state.names = names.clone();
        state.durable_names = names;
        state.locked.clear();
        state.failures.clear();
    }

    /// Leaves only what was synced, as the worst power loss does.
    pub fn drop_unsynced(&self) {
        let mut state = self.state.lock();
        for content in state.files.values_mut() {
            content.bytes = content.durable.clone();
        }
        state.directories = state.durable_directories.clone();
        state.names = state.durable_names.clone();
    }

    /// Another disk with only what was synced on this one.
    pub fn synced_copy(&self) -> Self {
        let state = Arc::new(Mutex::new(self.state.lock().clone()));
        let copy = Self { state };
        copy.drop_unsynced();
        copy.lose_power(0);
        copy
    }

    /// Lets `n` more changes count. Later ones succeed too, but `rewind` undoes them. So a process can be
    /// ended between any two calls, without meeting an error that it would react to.
    pub fn interrupt_after(&self, n: u64) {
        let mut state = self.state.lock();
        state.interrupts_at = Some(state.changes + n);
    }

    pub fn is_interrupted(&self) -> bool {
        self.state.lock().interrupted.is_some()
    }

    /// Goes back to the interruption, or cancels it if it has not come yet.
    pub fn rewind(&self) {
        let mut state = self.state.lock();
        state.interrupts_at = None;
        if let Some(interrupted) = state.interrupted.take() {
            *state = *interrupted;
            state.broken.clear();
        }
    }

    /// Simulates a killed process: all writes stay, and all locks are released.
    pub fn crash_process(&self) {
        self.state.lock().locked.clear();
    }

    /// Flips one bit of a file (on the device too).
    pub fn flip_bit(&self, path: &Path, bit: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.inode(path)?;
        let content = state.content(inode);
        let index = (bit / 8) as usize;
        let mask = 1 << (bit % 8);
        for bytes in [&mut content.bytes, &mut content.durable] {
            if let Some(byte) = bytes.get_mut(index) {
                *byte ^= mask;
            }
        }
        Ok(())
    }

    /// Changes the bytes of a file on the device. The page cache would hide that, so it drops the file.
    #[cfg(any(test, feature = "testing"))]
    pub fn corrupt(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.inode(path)?;
        let content = state.content(inode);
        change(&mut content.bytes);
        content.sync();
        content.is_evicted = true;
        Ok(())
    }

    /// Makes each read of these bytes fail with EIO, until they are written again.
    #[cfg(any(test, feature = "testing"))]
    pub fn make_unreadable(&self, path: &Path, range: Range<usize>) -> io::Result<()> {
        self.corrupt(path, |_| {})?;
        let mut state = self.state.lock();
        let inode = state.inode(path)?;
        state.content(inode).unreadable = range;
        Ok(())
    }

    /// Loses the unsynced end of a file the way Linux does: the cache keeps the bytes, and only descriptors
    /// that are open now report the error.
    pub fn fail_write_back(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.inode(path)?;
        state.failed_write_backs.push(inode);
        let content = state.content(inode);
        content.lost = content.durable.len()..content.bytes.len();
        Ok(())
    }

    /// Treats a file as if another user owned it: it cannot be opened, but it can be renamed and removed.
    pub fn deny_access(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        let inode = state.inode(path)?;
        state.denied.insert(inode);
        Ok(())
    }

    pub fn set_now_ms(&self, now_ms: i64) {
        self.state.lock().now_ms = now_ms;
    }

    /// The number of syncs so far.
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// The number of bytes that were read so far.
    #[cfg(any(test, feature = "testing"))]
    pub fn bytes_read(&self) -> u64 {
        self.state.lock().bytes_read
    }

    /// The number of writes so far.
    pub fn writes(&self) -> u64 {
        self.state.lock().writes
    }

    /// The number of calls so far that match `SimOperation::AnyChange`.
    pub fn changes(&self) -> u64 {
        self.state.lock().changes
    }

    fn remove_if_failed(&self, temporary: &Path, result: io::Result<()>) -> io::Result<()> {
        if result.is_err() {
            let _ = self.remove_file(temporary);
        }
        result
    }

    /// Copies a real directory onto this disk, durably.
    pub fn import(&self, real: &Path, at: &Path) -> io::Result<()> {
        self.create_dir_all(at)?;
        for entry in std::fs::read_dir(real)? {
            let entry = entry?;
            let target = at.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                self.import(&entry.path(), &target)?;
            } else {
                self.write_atomically(&target, &std::fs::read(entry.path())?)?;
            }
        }
        let mut state = self.state.lock();
        for path in at.ancestors() {
            state.durable_directories.insert(path.to_path_buf());
        }
        state.sync_names_of(at);
        Ok(())
    }
}

impl Disk for SimDisk {
    fn is_simulated(&self) -> bool {
        true
    }

    fn boot_id(&self) -> Option<String> {
        Some(format!("boot {}\n", self.state.lock().power_losses))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Open, path)?;
        let inode = match (state.names.get(path).copied(), mode) {
            (Some(inode), _) if state.denied.contains(&inode) => {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            (Some(inode), OpenMode::CreateTruncate) => {
                state.content(inode).set_len(0);
                inode
            }
            (Some(inode), _) => inode,
            (None, OpenMode::Create | OpenMode::CreateTruncate) => state.create(path)?,
            (None, OpenMode::Read | OpenMode::ReadWrite) => return Err(not_found(path)),
        };
        Ok(Arc::new(SimFile {
            earlier_failures: state.failed_write_backs.len(),
            disk: self.clone(),
            path: path.to_path_buf(),
            inode,
            writable: mode != OpenMode::Read,
        }))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Read, path)?;
        let inode = state.inode(path)?;
        let content = state.content(inode);
        content.check_readable(0..content.bytes.len())?;
        Ok(content.bytes.clone())
    }

    fn write_atomically(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let temporary = temporary_path(path);
        let file = self.open(&temporary, OpenMode::CreateTruncate)?;
        let renamed = file
            .write_all_at(content, 0)
            .and_then(|()| file.sync_data())
            .and_then(|()| self.rename(&temporary, path));
        self.remove_if_failed(&temporary, renamed)?;
        path.parent().map_or(Ok(()), |parent| self.sync_dir(parent))
    }

    fn replace(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let temporary = temporary_path(path);
        let file = self.open(&temporary, OpenMode::CreateTruncate)?;
        let renamed = file
            .write_all_at(content, 0)
            .and_then(|()| self.rename(&temporary, path));
        self.remove_if_failed(&temporary, renamed)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Rename, from)?;
        state.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Remove, path)?;
        state
            .names
            .remove(path)
            .map(|_| ())
            .ok_or_else(|| not_found(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Remove, path)?;
        if !state.directories.contains(path) {
            return Err(not_found(path));
        }
        state.names.retain(|name, _| !name.starts_with(path));
        state.directories.retain(|name| !name.starts_with(path));
        // Like the rename of a directory, its removal is durable at once.
        state.durable_names.retain(|name, _| !name.starts_with(path));
        state.durable_directories.retain(|name| !name.starts_with(path));
        Ok(())
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        // This call has no kind of its own, so of the planned failures only those of any change hit it.
        state.begin_call(SimOperation::AnyChange, path)?;
        for ancestor in path.ancestors() {
            state.directories.insert(ancestor.to_path_buf());
        }
        // Only the root is durable. Every other directory needs a sync of its parent.
        if let Some(top) = path.ancestors().last() {
            state.durable_directories.insert(top.to_path_buf());
        }
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Read, path)?;
        if !state.directories.contains(path) {
            return Err(not_found(path));
        }
        let files = files_in(&state.names, path).map(|child| (child, false));
        let directories = children_of(path, state.directories.range(path.to_path_buf()..));
        let children = files.chain(directories.map(|child| (child, true)));
        Ok(children
            .filter_map(|(child, is_folder)| Some((PathBuf::from(child.file_name()?), is_folder)))
            .collect())
    }

    fn exists(&self, path: &Path) -> bool {
        let state = self.state.lock();
        state.names.contains_key(path) || state.directories.contains(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Open, path)?;
        let inode = state.inode(path)?;
        Ok(state.content(inode).bytes.len() as u64)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.begin_call(SimOperation::Sync, path)?;
        if !state.directories.contains(path) {
            return Err(not_found(path));
        }
        state.syncs += 1;
        state.sync_names_of(path);
        Ok(())
    }

    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        let state = self.state.lock();
        let total_bytes = state.capacity.ok_or(io::ErrorKind::Unsupported)?;
        Ok(DiskSpace {
            total_bytes,
            usable_bytes: total_bytes.saturating_sub(state.used()),
            usable_inodes: state.usable_inodes(),
        })
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        self.open(path, OpenMode::Create)?;
        let is_held_already = !self.state.lock().locked.insert(path.to_path_buf());
        if is_held_already {
            return Ok(None);
        }
        Ok(Some(Box::new(SimLock {
            earlier_failures: self.state.lock().failed_write_backs.len(),
            disk: self.clone(),
            path: path.to_path_buf(),
        })))
    }
}

#[derive(Debug)]
struct SimLock {
    /// The number of write-backs that had failed before. They are not reported through this lock.
    earlier_failures: usize,
    disk: SimDisk,
    path: PathBuf,
}

impl DiskLock for SimLock {
    fn sync_file_system(&self) -> io::Result<bool> {
        let mut state = self.disk.state.lock();
        state.begin_call(SimOperation::Sync, &self.path)?;
        if state.failed_write_backs.len() > self.earlier_failures {
            return Err(io::Error::other("simulated failure of a write-back"));
        }
        state.syncs += 1;
        state.files.values_mut().for_each(FileContent::sync);
        state.durable_names = state.names.clone();
        state.durable_directories = state.directories.clone();
        Ok(true)
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.disk.state.lock().locked.remove(&self.path);
    }
}

#[derive(Debug)]
struct SimFile {
    /// The number of write-backs that had failed before. They are not reported through this file.
    earlier_failures: usize,
    disk: SimDisk,
    /// The name by which it was opened.
    path: PathBuf,
    inode: Inode,
    writable: bool,
}

impl SimFile {
    fn check_writable(&self) -> io::Result<()> {
        if self.writable {
            Ok(())
        } else {
            Err(io::ErrorKind::PermissionDenied.into())
        }
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.disk.state.lock();
        state.begin_call(SimOperation::Read, &self.path)?;
        let content = state.content(self.inode);
        if content.is_evicted && no_wait::is_attempting() {
            return Err(no_wait::refuse());
        }
        let bytes = &content.bytes;
        let start = usize::try_from(position).unwrap_or(usize::MAX).min(bytes.len());
        let count = buffer.len().min(bytes.len() - start);
        content.check_readable(start..start + count)?;
        buffer[..count].copy_from_slice(&bytes[start..start + count]);
        // Bytes that cannot be read never get into the cache.
        content.is_evicted = !content.unreadable.is_empty();
        #[cfg(any(test, feature = "testing"))]
        {
            state.bytes_read += count as u64;
        }
        Ok(count)
    }

    fn write_all_at(&self, data: &[u8], position: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.disk.state.lock();
        state.writes += 1;
        let position = position as usize;
        if let Err(FailedCall { error, torn_percent }) = state.count_call(SimOperation::Write, &self.path) {
            let written = data.len() * torn_percent / 100;
            state.write(self.inode, &data[..written], position);
            return Err(error);
        }
        let room = state.room_for(self.inode, data.len(), position);
        state.write(self.inode, &data[..room], position);
        if room < data.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn write_all_vectored_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        self.write_all_at(&parts.concat(), position)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.state.lock().content(self.inode).bytes.len() as u64)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.disk.state.lock();
        state.begin_call(SimOperation::SetLen, &self.path)?;
        state.content(self.inode).set_len(len as usize);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.begin_call(SimOperation::Sync, &self.path)?;
        state.syncs += 1;
        if state.failed_write_backs[self.earlier_failures..].contains(&self.inode) {
            return Err(io::Error::other("simulated failure of a write-back"));
        }
        state.content(self.inode).sync();
        Ok(())
    }

    fn drop_cache_from(&self, position: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        let content = state.content(self.inode);
        // Only the cache held the lost bytes. Once it is dropped, reads show zeros in their place.
        if position <= content.lost.start as u64 {
            content.bytes = content.without_lost_bytes();
            content.lost = 0..0;
        }
        Ok(())
    }

    fn is_cached_at(&self, _position: u64) -> bool {
        !self.disk.state.lock().content(self.inode).is_evicted
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Ok(self.disk.state.lock().content(self.inode).modified_ms)
    }

    fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        self.disk.state.lock().content(self.inode).modified_ms = modified_ms;
        Ok(())
    }

    fn as_file(&self) -> Option<&File> {
        None
    }
}

#[cfg(test)]
#[path = "sim_disk_test.rs"]
mod sim_disk_test;
