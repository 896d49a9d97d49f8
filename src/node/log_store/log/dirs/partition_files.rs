//! The files in one partition's folder: their names, and the operations that a running log and its recovery
//! share. Every I/O error is reported to the log directory, which decides whether it goes offline.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicI32;

use arc_swap::ArcSwap;
use kavka_io::clock::MonotonicMs;
use parking_lot::Mutex;

use super::LogDir;
use super::context::LogContext;
use super::deferred::Deletion;
use super::open_file_cache::FileHandle;
use super::unsynced::Unsynced;
use crate::LogError;
use crate::checkpoint::PARTITION_METADATA;
use crate::segment::LogSegment;
use kavka_config::LogConfig;
use kavka_io::disk::{Disk, OpenMode, is_no_space};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileKind {
    Log,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    ProducerSnapshot,
}

impl FileKind {
    pub fn extension(self) -> &'static str {
        match self {
            FileKind::Log => ".log",
            FileKind::OffsetIndex => ".index",
            FileKind::TimeIndex => ".timeindex",
            FileKind::TransactionIndex => ".txnindex",
            FileKind::ProducerSnapshot => ".snapshot",
        }
    }
}

pub(crate) const DELETED_SUFFIX: &str = ".deleted";
pub(crate) const CLEANED_SUFFIX: &str = ".cleaned";
pub(crate) const SWAP_SUFFIX: &str = ".swap";
/// Marks an offset index that is being rebuilt. Apache Kafka ignores files with this suffix.
pub(crate) const REBUILT_SUFFIX: &str = ".rebuilt";

pub(crate) fn file_name(base_offset: i64, kind: FileKind) -> String {
    format!("{base_offset:020}{}", kind.extension())
}

/// Parses a text of one line that ends with an offset.
pub(super) fn offset_after(before: &str, text: &str) -> Option<i64> {
    text.strip_prefix(before)?.strip_suffix('\n')?.parse().ok()
}

pub(crate) fn remove_if_exists(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The file with the topic id goes last, so that a start still knows whose remains a crash has left.
fn move_files(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let mut names = disk.list(from)?;
    names.sort_by_key(|(name, _)| name == Path::new(PARTITION_METADATA));
    disk.create_dir_all(to)?;
    for (name, is_folder) in names {
        match is_folder {
            true => move_files(disk, &from.join(&name), &to.join(&name))?,
            false => disk.rename(&from.join(&name), &to.join(&name))?,
        }
    }
    disk.sync_dir(to)?;
    disk.remove_dir_all(from)
}

/// A partition's folder. It is renamed when the log is deleted, found to be a stray, or moved.
#[derive(Debug)]
pub struct PartitionDir {
    path: ArcSwap<PathBuf>,
    unsynced: Unsynced,
    /// Held from the rename of the folder until `path` is updated.
    renaming: Mutex<()>,
}

impl PartitionDir {
    pub fn new(path: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            path: ArcSwap::from_pointee(path),
            unsynced: Unsynced::default(),
            renaming: Mutex::new(()),
        })
    }

    pub fn path(&self) -> Arc<PathBuf> {
        self.path.load_full()
    }

    pub fn rename(&self, disk: &dyn Disk, to: PathBuf) -> io::Result<()> {
        let _renaming = self.renaming.lock();
        let from = self.path();
        match disk.rename(&from, &to) {
            // overlayfs renames no folder that has come with a container's image.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                // It copies each file that it renames, so the disk may fill halfway. The way back copies
                // nothing.
                move_files(disk, &from, &to).inspect_err(|_| _ = move_files(disk, &to, &from))?;
            }
            renamed => renamed?,
        }
        self.path.store(Arc::new(to));
        Ok(())
    }

    /// Runs an operation on a path, and runs it again if a rename of the folder may have made it fail.
    pub(crate) fn despite_rename<T>(&self, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match operation() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // Taking the lock waits for a rename that is under way.
                drop(self.renaming.lock());
                operation()
            }
            result => result,
        }
    }

    /// Notes that a file was created, renamed or removed.
    pub(crate) fn mark_dirty(&self) {
        self.unsynced.mark();
    }

    pub fn is_dirty(&self) -> bool {
        self.unsynced.is_marked()
    }

    pub(crate) fn sync_if_dirty(&self, disk: &dyn Disk) -> io::Result<()> {
        self.unsynced
            .sync(|| self.despite_rename(|| disk.sync_dir(&self.path())))
    }
}

/// A partition's folder, with the log directory that gets its errors and with what all logs share.
#[derive(Debug)]
pub struct PartitionFiles {
    pub context: Arc<LogContext>,
    pub log_dir: Arc<LogDir>,
    pub dir: Arc<PartitionDir>,
    /// See `commit_epoch.rs`.
    pub commit_epoch: AtomicI32,
}

impl PartitionFiles {
    pub fn disk(&self) -> &dyn Disk {
        &*self.context.disk
    }

    pub fn now_ms(&self) -> i64 {
        self.context.clock.now_ms()
    }

    pub fn monotonic_ms(&self) -> MonotonicMs {
        self.context.clock.monotonic_ms()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn path_of(&self, offset: i64, kind: FileKind) -> PathBuf {
        self.path(&file_name(offset, kind))
    }

    /// For `map_err`: any error takes the log directory offline.
    pub fn failed(&self, operation: &'static str, segment: &LogSegment) -> impl Fn(io::Error) -> LogError {
        move |error| self.log_dir.fail(&segment.path(), operation, error)
    }

    /// For `map_err`: any error except a full disk takes the log directory offline.
    pub(crate) fn write_failed(
        &self,
        operation: &'static str,
        segment: &LogSegment,
    ) -> impl Fn(io::Error) -> LogError {
        move |error| self.log_dir.write_failed(&segment.path(), operation, error)
    }

    /// Replaces a small file without syncing it.
    pub fn replace(&self, path: &Path, content: &[u8]) -> Result<(), LogError> {
        let replaced = self.disk().replace(path, content);
        self.dir.mark_dirty();
        replaced.map_err(|error| self.log_dir.write_failed(path, "writing", error))
    }

    pub fn rename(&self, from: &Path, to: &Path) -> Result<(), LogError> {
        let renamed = self.disk().rename(from, to);
        self.dir.mark_dirty();
        renamed.map_err(|error| self.log_dir.fail(from, "renaming", error))
    }

    pub fn remove(&self, path: &Path) -> Result<(), LogError> {
        let removed = remove_if_exists(self.disk(), path);
        self.dir.mark_dirty();
        removed.map_err(|error| self.log_dir.fail(path, "deleting", error))
    }

    /// Syncs a small file if it exists. The next `sync_folder` then makes its name durable too.
    pub(crate) fn sync_file(&self, path: &Path) -> Result<(), LogError> {
        self.dir.mark_dirty();
        let opened = self.disk().open(path, OpenMode::Read);
        match opened.and_then(|file| file.sync_data()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.map_err(|error| self.log_dir.fail(path, "flushing", error)),
        }
    }

    /// Creates a file whose name is all that it says. That name is durable only after `sync_folder`.
    pub(crate) fn create_empty(&self, name: &str) -> io::Result<()> {
        let created = (self.dir).despite_rename(|| self.disk().open(&self.path(name), OpenMode::Create));
        self.dir.mark_dirty();
        created.map(drop)
    }

    /// Makes the file names in the folder durable.
    pub(crate) fn sync_folder(&self) -> Result<(), LogError> {
        let synced = self.dir.sync_if_dirty(self.disk());
        synced.map_err(|error| self.log_dir.fail(&self.dir.path(), "flushing", error))
    }

    pub(crate) fn create_segment(
        &self,
        base_offset: i64,
        config: &LogConfig,
    ) -> Result<Arc<LogSegment>, LogError> {
        let path = self.path_of(base_offset, FileKind::Log);
        let no_suffix = "";
        LogSegment::create(self, base_offset, config, no_suffix)
            .map_err(|error| self.log_dir.write_failed(&path, "creating", error))
    }

    /// Durably gives a segment's files another suffix.
    pub(crate) fn rename_segment(&self, segment: &LogSegment, suffix: &'static str) -> Result<(), LogError> {
        segment
            .change_suffix(suffix)
            .map_err(self.failed("renaming", segment))?;
        self.sync_folder()
    }

    /// Renames a segment's files to `.deleted`. Readers can use them for `file.delete.delay.ms` more.
    pub(crate) fn delete_segment(
        &self,
        segment: &Arc<LogSegment>,
        config: &LogConfig,
    ) -> Result<(), LogError> {
        let renamed = match segment.change_suffix(DELETED_SUFFIX) {
            // A full disk may have no room for the longer names, so the files are removed at once.
            Err(error) if is_no_space(&error) => segment.handles().try_for_each(FileHandle::unlink),
            result => result,
        };
        renamed.map_err(self.failed("renaming", segment))?;
        let due_ms = self.monotonic_ms().saturating_add(config.file_delete_delay_ms);
        let deletion = Deletion::Segment(Arc::clone(segment));
        self.log_dir.deferred.delete_at(due_ms, deletion);
        Ok(())
    }
}
