//! Every file operation that `log` and `raft` use, as traits, so that tests can make them fail or lose data.
//! `SystemDisk` is the real implementation.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, fcntl_lock};

use super::{no_wait, platform};

/// Other users must not read records, or the credentials in the metadata. The umask decides for the group.
pub const DATA_DIR_MODE: u32 = 0o770;

/// How a file is opened. Reads and writes are always positioned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Creates the file if it is missing.
    Create,
    /// Creates the file, or empties it if it exists.
    CreateTruncate,
}

/// One open file.
pub trait DiskFile: Send + Sync + Debug {
    /// Reads until `buffer` is full or the file ends; returns the bytes read.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    fn write_all_at(&self, data: &[u8], position: u64) -> io::Result<()>;
    /// Writes all of `parts` one after the other from `position` (pwritev).
    fn write_all_vectored_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Preallocates disk space without changing the file's length. `set_len` releases it.
    fn reserve(&self, _position: u64, _length: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Makes the content durable (fdatasync).
    fn sync_data(&self) -> io::Result<()>;
    /// Drops the cached pages from `position` on, so that reads show what the device holds. Pages that still
    /// wait to be written stay.
    fn drop_cache_from(&self, _position: u64) -> io::Result<()> {
        Ok(())
    }
    /// The modification time in milliseconds since the Unix epoch.
    fn modified_ms(&self) -> io::Result<i64> {
        let file = self.as_file().ok_or(io::ErrorKind::Unsupported)?;
        let modified = file.metadata()?.modified()?;
        Ok(modified
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_millis() as i64))
    }
    fn set_modified_ms(&self, modified_ms: i64) -> io::Result<()> {
        let file = self.as_file().ok_or(io::ErrorKind::Unsupported)?;
        file.set_modified(UNIX_EPOCH + Duration::from_millis(modified_ms.max(0).unsigned_abs()))
    }
    /// True if [`Self::is_cached_at`] is reliable for this file. If not, any read may wait for the device.
    fn foretells_waits(&self) -> bool {
        true
    }
    /// False if reading this byte would wait for the device. If that is unknown, the answer is true.
    fn is_cached_at(&self, _position: u64) -> bool {
        true
    }
    /// Fills the buffer from the page cache. Returns false if that is not possible without waiting.
    fn read_cached(&self, _buffer: &mut [u8], _position: u64) -> bool {
        false
    }
    /// For a file that lies in memory, returns bytes from `position` on, so that they can be sent without a
    /// copy. They need not reach to the end of the file.
    fn memory_at(&self, _position: u64) -> Option<&[u8]> {
        None
    }
    /// Identifies the file's device. Files on one device stall together.
    fn device(&self) -> u64 {
        0
    }
    /// The real file, for sendfile. A simulated file has none, and its readers copy the bytes.
    fn as_file(&self) -> Option<&File>;
}

/// An exclusive lock on a file, held until it is dropped.
pub trait DiskLock: Send + Sync + Debug {
    /// Syncs the whole file system that holds the locked file (syncfs), and fails if any write to it has
    /// failed since the lock was taken. A descriptor that is opened later would miss an error that another
    /// program has already collected. Returns false where syncfs cannot be trusted; the caller then syncs
    /// file by file.
    fn sync_file_system(&self) -> io::Result<bool>;
}

/// The size of a file system, and how much this process can still write to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub total_bytes: u64,
    pub usable_bytes: u64,
    /// `None` if the file system has no fixed number of inodes, or does not tell.
    pub usable_inodes: Option<u64>,
}

/// A file system.
pub trait Disk: Send + Sync + Debug + 'static {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// Writes `<path>.tmp`, syncs it, renames it over `path` and syncs the directory.
    fn write_atomically(&self, path: &Path, content: &[u8]) -> io::Result<()>;
    /// Like `write_atomically`, but without syncs. After a power loss the file may be old, new or incomplete.
    fn replace(&self, path: &Path, content: &[u8]) -> io::Result<()>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names in a directory in no particular order, each with true if it is a directory.
    fn list(&self, path: &Path) -> io::Result<Vec<(PathBuf, bool)>>;
    fn exists(&self, path: &Path) -> bool;
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.open(path, OpenMode::Read)?.len()
    }
    /// Sets mode 0400, with which Kafka marks a complete metadata snapshot.
    fn set_read_only(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Measures the file system that holds `path`.
    fn space(&self, _path: &Path) -> io::Result<DiskSpace> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Identifies the page cache. It changes whenever unsynced writes may have been lost.
    fn boot_id(&self) -> Option<String> {
        None
    }
    /// Locks a file, creating it if necessary. Returns `None` if it is locked already.
    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>>;
    fn is_simulated(&self) -> bool {
        false
    }
}

/// True if the disk or the user's quota is full, so that the same call may succeed later.
pub fn is_no_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// True if one file is missing or may not be opened. Unlike other errors, this says nothing about the device.
pub fn is_inaccessible(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied
    )
}

/// A range of a file that a fetch hands to the network layer, which sends it later.
#[derive(Debug, Clone)]
pub struct FileSlice {
    pub file: Arc<dyn DiskFile>,
    pub position: u64,
    pub length: usize,
    pub guard: TruncationGuard,
}

/// Tells whether a log was truncated after a [`FileSlice`] of it was made. Other records, which may be
/// uncommitted, can then lie at the same positions. The default guard is for files that never change.
#[derive(Debug, Clone, Default)]
pub struct TruncationGuard(Option<TruncationCount>);

#[derive(Debug, Clone)]
struct TruncationCount {
    current: Arc<AtomicU64>,
    /// The count when the slice was made.
    seen: u64,
}

impl TruncationGuard {
    /// The log raises `truncations` before it changes any file.
    pub fn new(truncations: &Arc<AtomicU64>) -> Self {
        Self(Some(TruncationCount {
            current: Arc::clone(truncations),
            seen: truncations.load(Ordering::Acquire),
        }))
    }

    pub fn check(&self) -> io::Result<()> {
        if let Some(count) = &self.0
            && count.current.load(Ordering::Acquire) != count.seen
        {
            return Err(io::Error::other(
                "the log was truncated while its records were being sent",
            ));
        }
        Ok(())
    }
}

/// The machine's file system.
#[derive(Debug, Default)]
pub struct SystemDisk {
    skips_syncs: bool,
}

impl SystemDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// For data that need not outlive a power loss. Each sync succeeds at once, and does nothing.
    pub fn without_syncs() -> Self {
        Self { skips_syncs: true }
    }
}

#[derive(Debug)]
struct SystemFile {
    file: File,
    /// This is read when the file is opened, because a later `stat` would hang on a stalled network file
    /// system.
    device: u64,
    foretells_waits: OnceLock<bool>,
    skips_syncs: bool,
}

/// One pwritev gets at most this many parts, so that their list fits on the stack. An append has two.
const VECTORED_PARTS_MAX: usize = 4;

impl DiskFile for SystemFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if no_wait::is_attempting() && self.foretells_waits() {
            match platform::read_without_waiting(&self.file, buffer, position) {
                // A short read ends at the end of the file, or at the first page that is not cached.
                Ok(read) if read == buffer.len() || position + read as u64 >= self.len()? => return Ok(read),
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {}
                _ => return Err(no_wait::refuse()),
            }
        }
        let mut read = 0;
        while read < buffer.len() {
            match self.file.read_at(&mut buffer[read..], position + read as u64) {
                Ok(0) => break,
                Ok(count) => read += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn write_all_at(&self, data: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(data, position)
    }

    fn write_all_vectored_at(&self, parts: &[&[u8]], mut position: u64) -> io::Result<()> {
        for chunk in parts.chunks(VECTORED_PARTS_MAX) {
            // The array is filled up with empty slices, which `rest` leaves out.
            let mut slices: [IoSlice<'_>; VECTORED_PARTS_MAX] =
                std::array::from_fn(|index| IoSlice::new(chunk.get(index).copied().unwrap_or_default()));
            let mut rest = &mut slices[..chunk.len()];
            // This drops leading empty parts, so that a write of no bytes is not taken for a failure.
            IoSlice::advance_slices(&mut rest, 0);
            while !rest.is_empty() {
                match rustix::io::pwritev(&self.file, rest, position) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(written) => {
                        position += written as u64;
                        IoSlice::advance_slices(&mut rest, written);
                    }
                    Err(rustix::io::Errno::INTR) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn reserve(&self, position: u64, length: u64) -> io::Result<()> {
        platform::reserve(&self.file, position, length)
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.skips_syncs {
            return Ok(());
        }
        self.file.sync_data()
    }

    fn drop_cache_from(&self, position: u64) -> io::Result<()> {
        platform::drop_cache_from(&self.file, position)
    }

    fn foretells_waits(&self) -> bool {
        *self
            .foretells_waits
            .get_or_init(|| platform::foretells_waits(&self.file))
    }

    fn is_cached_at(&self, position: u64) -> bool {
        let read = platform::read_without_waiting(&self.file, &mut [0], position);
        let would_wait = read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        !would_wait
    }

    fn read_cached(&self, buffer: &mut [u8], position: u64) -> bool {
        platform::read_without_waiting(&self.file, buffer, position).is_ok_and(|read| read == buffer.len())
    }

    fn device(&self) -> u64 {
        self.device
    }

    fn as_file(&self) -> Option<&File> {
        Some(&self.file)
    }
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    PathBuf::from(name)
}

/// A temporary file that could not be completed must not take space on a full disk.
fn remove_if_failed(temporary: &Path, result: io::Result<()>) -> io::Result<()> {
    if result.is_err() {
        let _ = fs::remove_file(temporary);
    }
    result
}

impl Disk for SystemDisk {
    fn boot_id(&self) -> Option<String> {
        let id = platform::boot_id()?;
        (!id.trim().is_empty()).then_some(id)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if no_wait::is_attempting() {
            return Err(no_wait::refuse());
        }
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create(true);
            }
            OpenMode::CreateTruncate => {
                options.write(true).create(true).truncate(true);
            }
        }
        let file = options.open(path)?;
        Ok(Arc::new(SystemFile {
            device: file.metadata().map_or(0, |metadata| metadata.dev()),
            file,
            foretells_waits: OnceLock::new(),
            skips_syncs: self.skips_syncs,
        }))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn write_atomically(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let temporary = temporary_path(path);
        let file = File::create(&temporary)?;
        let renamed = file
            .write_all_at(content, 0)
            .and_then(|()| {
                if self.skips_syncs {
                    Ok(())
                } else {
                    file.sync_data()
                }
            })
            .and_then(|()| fs::rename(&temporary, path));
        remove_if_failed(&temporary, renamed)?;
        path.parent().map_or(Ok(()), |parent| self.sync_dir(parent))
    }

    fn replace(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let temporary = temporary_path(path);
        let renamed = fs::write(&temporary, content).and_then(|()| fs::rename(&temporary, path));
        remove_if_failed(&temporary, renamed)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        // The parents stay open, because they may lead to the directories of other users.
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        DirBuilder::new().recursive(true).mode(DATA_DIR_MODE).create(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let mut kind = entry.file_type()?;
            if kind.is_symlink() {
                // A broken link is an error and is not skipped: it may lead to a log on an unmounted disk.
                let target = fs::metadata(entry.path()).map_err(|error| {
                    io::Error::other(format!(
                        "the link {} cannot be followed: {error}",
                        entry.file_name().display()
                    ))
                })?;
                kind = target.file_type();
            }
            names.push((PathBuf::from(entry.file_name()), kind.is_dir()));
        }
        Ok(names)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let dir = File::open(path)?;
        if self.skips_syncs { Ok(()) } else { dir.sync_all() }
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        Ok(fs::metadata(path)?.len())
    }

    fn set_read_only(&self, path: &Path) -> io::Result<()> {
        fs::set_permissions(path, fs::Permissions::from_mode(0o400))
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let found = rustix::fs::statvfs(path)?;
        Ok(DiskSpace {
            total_bytes: found.f_frsize.saturating_mul(found.f_blocks),
            usable_bytes: found.f_frsize.saturating_mul(found.f_bavail),
            usable_inodes: (found.f_files > 0).then_some(found.f_favail),
        })
    }

    fn try_lock(&self, path: &Path) -> io::Result<Option<Box<dyn DiskLock>>> {
        SystemLock::try_lock(path, self.skips_syncs)
    }
}

/// The device and inode of each file that this process has locked. POSIX record locks, which Kafka also uses,
/// do not exclude their own process, and closing any descriptor of the file releases them. A file in this set
/// must therefore not be opened again.
static LOCKED_BY_THIS_PROCESS: Mutex<BTreeSet<(u64, u64)>> = Mutex::new(BTreeSet::new());

#[derive(Debug)]
struct SystemLock {
    file: File,
    device_and_inode: (u64, u64),
    skips_syncs: bool,
}

impl SystemLock {
    fn try_lock(path: &Path, skips_syncs: bool) -> io::Result<Option<Box<dyn DiskLock>>> {
        let mut locked = LOCKED_BY_THIS_PROCESS.lock();

        if let Ok(metadata) = fs::metadata(path)
            && locked.contains(&(metadata.dev(), metadata.ino()))
        {
            return Ok(None);
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
        let metadata = file.metadata()?;
        let device_and_inode = (metadata.dev(), metadata.ino());
        locked.insert(device_and_inode);
        Ok(Some(Box::new(SystemLock {
            file,
            device_and_inode,
            skips_syncs,
        })))
    }
}

impl DiskLock for SystemLock {
    fn sync_file_system(&self) -> io::Result<bool> {
        Ok(self.skips_syncs || platform::sync_file_system(&self.file)?)
    }
}

impl Drop for SystemLock {
    fn drop(&mut self) {
        LOCKED_BY_THIS_PROCESS.lock().remove(&self.device_and_inode);
    }
}

#[cfg(test)]
#[path = "disk_test.rs"]
mod disk_test;
