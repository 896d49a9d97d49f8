//! Bounds the number of open segment files. A file is opened when it is needed, and one that was not used
//! lately is closed when there are too many. A file that a reader still holds stays open beyond the bound.
//!
//! Invariants: a handle's path follows renames, so that its file can always be opened again. The cache's
//! lock is never held during I/O, because one stalled disk would then stall all the others.
//!
//! A file with unsynced writes is synced before it is closed. The kernel may report a lost write only through
//! a descriptor that was open at the time.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use super::partition_files::{FileKind, PartitionDir, file_name, remove_if_exists};
use kavka_io::disk::{Disk, DiskFile, OpenMode, is_inaccessible};
use kavka_io::no_wait;

/// How many unsynced files the cache passes over in search of one that it can close without a sync.
const UNSYNCED_SKIPS_MAX: usize = 256;

/// One file of a segment, whether it is open or not.
#[derive(Debug)]
pub struct FileHandle {
    cache: Arc<OpenFileCache>,
    dir: Arc<PartitionDir>,
    base_offset: i64,
    kind: FileKind,
    /// What follows the file's usual name, such as `.cleaned`, `.swap` or `.deleted`. Mostly it is empty.
    suffix: Mutex<&'static str>,
    open: ArcSwapOption<Arc<dyn DiskFile>>,
    /// True if the file was used since the cache last considered closing it.
    used: AtomicBool,
    /// Held while the file is opened or renamed.
    opening: Mutex<()>,
    /// True after `unlink`. The cache must not close the file, because it could not be opened again.
    is_unlinked: AtomicBool,
    /// The descriptor through which the file was written since its last sync.
    unsynced: Mutex<Option<Arc<dyn DiskFile>>>,
    /// Held during a sync, so that a second sync cannot succeed before the first one's failure is recorded.
    syncing: Mutex<()>,
    /// The error of the first sync that failed.
    sync_failure: OnceLock<String>,
}

impl FileHandle {
    pub fn new(
        cache: &Arc<OpenFileCache>,
        dir: &Arc<PartitionDir>,
        base_offset: i64,
        kind: FileKind,
    ) -> Arc<Self> {
        Arc::new(Self {
            cache: Arc::clone(cache),
            dir: Arc::clone(dir),
            base_offset,
            kind,
            suffix: Mutex::new(""),
            open: ArcSwapOption::empty(),
            used: AtomicBool::new(false),
            opening: Mutex::new(()),
            is_unlinked: AtomicBool::new(false),
            unsynced: Mutex::default(),
            syncing: Mutex::default(),
            sync_failure: OnceLock::new(),
        })
    }

    pub fn path(&self) -> PathBuf {
        self.path_with(*self.suffix.lock())
    }

    fn path_with(&self, suffix: &str) -> PathBuf {
        self.dir
            .path()
            .join(file_name(self.base_offset, self.kind) + suffix)
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.cache.disk
    }

    /// Returns the file's length without opening it.
    pub fn file_len(&self) -> io::Result<u64> {
        match &*self.open.load() {
            Some(file) => file.len(),
            None => self.len_at_path(),
        }
    }

    /// The length of the file that has this handle's name now, which need not be the open one.
    /// `despite_rename` tries again if the folder was being renamed.
    pub(crate) fn len_at_path(&self) -> io::Result<u64> {
        let _opening = self.opening.lock();
        self.dir.despite_rename(|| self.disk().file_len(&self.path()))
    }

    /// Returns the open file, opening it if necessary.
    pub fn get(self: &Arc<Self>) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = &*self.open.load() {
            if !self.used.load(Ordering::Relaxed) {
                self.used.store(true, Ordering::Relaxed);
            }
            return Ok(Arc::clone(file));
        }
        match self.open_as(OpenMode::ReadWrite) {
            // The records of a write-protected segment can still be served. An index is replaced instead.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied && self.kind == FileKind::Log => {
                self.open_as(OpenMode::Read)
            }
            opened => opened,
        }
    }

    fn open_as(self: &Arc<Self>, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let opening = no_wait::lock(self.opening.try_lock(), || self.opening.lock())?;
        // Another thread may have opened the file meanwhile. That is enough, unless it has to be emptied.
        if mode != OpenMode::CreateTruncate
            && let Some(file) = &*self.open.load()
        {
            return Ok(Arc::clone(file));
        }
        let file = self.dir.despite_rename(|| self.disk().open(&self.path(), mode))?;
        self.open.store(Some(Arc::new(Arc::clone(&file))));
        self.used.store(true, Ordering::Relaxed);
        drop(opening);
        self.cache.add(self);
        Ok(file)
    }

    /// Creates the file, or empties it if it exists.
    pub fn create(self: &Arc<Self>) -> io::Result<()> {
        self.open_as(OpenMode::CreateTruncate)?;
        self.dir.mark_dirty();
        Ok(())
    }

    /// Empties the file. One that is missing or inaccessible is replaced by a new one.
    pub fn clear(self: &Arc<Self>) -> io::Result<()> {
        match self.get() {
            Err(error) if is_inaccessible(&error) => self.remove().and_then(|()| self.create()),
            opened => opened?.set_len(0),
        }
    }

    pub fn write(self: &Arc<Self>, parts: &[&[u8]], position: u64) -> io::Result<()> {
        self.check_no_sync_failed()?;
        let file = self.get()?;
        file.write_all_vectored_at(parts, position)?;
        self.keep_until_synced(file);
        Ok(())
    }

    /// Notes that the file needs a sync, and keeps the descriptor open for it. An earlier descriptor stays.
    pub(crate) fn keep_until_synced(&self, file: Arc<dyn DiskFile>) {
        self.unsynced.lock().get_or_insert(file);
    }

    /// Syncs the file even if no write is noted. Fails if this sync or any earlier one has failed.
    pub fn sync(self: &Arc<Self>) -> io::Result<()> {
        self.keep_until_synced(self.get()?);
        self.sync_written()?;
        self.check_no_sync_failed()
    }

    /// Syncs through the descriptor that `keep_until_synced` has kept, if there is one.
    fn sync_written(&self) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        let written = self.unsynced.lock().take();
        if let Some(file) = written
            && let Err(error) = file.sync_data()
        {
            let _ = self.sync_failure.set(error.to_string());
            return Err(error);
        }
        Ok(())
    }

    /// A failed sync is final, because a retry could succeed without writing the lost pages.
    pub(crate) fn check_no_sync_failed(&self) -> io::Result<()> {
        match self.sync_failure.get() {
            Some(error) => Err(io::Error::other(format!("a sync failed: {error}"))),
            None => Ok(()),
        }
    }

    /// Closes a file that is synced or no longer needed.
    pub fn close(&self) {
        self.open.store(None);
        self.unsynced.lock().take();
    }

    /// Syncs the partition's folder, if a file was created, renamed or removed in it (`mark_dirty`).
    pub(crate) fn sync_folder(&self) -> io::Result<()> {
        self.dir.sync_if_dirty(self.disk())
    }

    /// Sets the suffix of a file that does not exist yet.
    pub(crate) fn set_suffix(&self, suffix: &'static str) {
        *self.suffix.lock() = suffix;
    }

    /// Renames the file. A missing file, such as an unneeded transaction index, is no error.
    pub(crate) fn change_suffix(&self, suffix: &'static str) -> io::Result<()> {
        let _opening = self.opening.lock();
        if *self.suffix.lock() == suffix {
            return Ok(());
        }
        self.rename_to(suffix)
    }

    /// Gives the file its plain name if it still ends in `suffix`. Retention may have renamed it meanwhile.
    pub(crate) fn remove_suffix(&self, suffix: &str) -> io::Result<()> {
        let _opening = self.opening.lock();
        if *self.suffix.lock() == suffix {
            self.rename_to("")?;
        }
        Ok(())
    }

    fn rename_to(&self, suffix: &'static str) -> io::Result<()> {
        match self.disk().rename(&self.path(), &self.path_with(suffix)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.set_suffix(suffix),
        }
        self.dir.mark_dirty();
        Ok(())
    }

    /// Removes the file's name but keeps it readable until `remove`. Unlike a rename, this needs no space.
    pub(crate) fn unlink(self: &Arc<Self>) -> io::Result<()> {
        self.is_unlinked.store(true, Ordering::Release);
        // Only an open file stays readable without its name. An inaccessible one is removed all the same.
        match self.get() {
            Err(error) if !is_inaccessible(&error) => Err(error),
            _ => self.remove_name(),
        }
    }

    pub fn remove(&self) -> io::Result<()> {
        self.close();
        if self.is_unlinked.load(Ordering::Acquire) {
            return Ok(());
        }
        self.remove_name()
    }

    fn remove_name(&self) -> io::Result<()> {
        remove_if_exists(self.disk(), &self.path())?;
        self.dir.mark_dirty();
        Ok(())
    }
}

#[derive(Debug)]
pub struct OpenFileCache {
    disk: Arc<dyn Disk>,
    max_open_files: usize,
    /// The open files, in the order in which they are considered for closing.
    ring: Mutex<VecDeque<Weak<FileHandle>>>,
}

impl OpenFileCache {
    pub fn new(disk: Arc<dyn Disk>, max_open_files: usize) -> Arc<Self> {
        Arc::new(Self {
            disk,
            max_open_files: max_open_files.max(1),
            ring: Mutex::default(),
        })
    }

    /// Makes room for a file that was just opened, by syncing and closing others, and puts it into the ring.
    fn add(&self, opened: &Arc<FileHandle>) {
        while let Some(surplus) = self.take_surplus() {
            // A failure reaches the file's own log at its next append, flush or close.
            let _ = surplus.sync_written();
            surplus.open.store(None);
        }
        let mut ring = self.ring.lock();
        // The entry of a deleted segment keeps its handle's memory, and only a full cache would remove it. So
        // such entries are also swept out whenever the ring would have to grow.
        if ring.len() == ring.capacity() {
            ring.retain(|handle| handle.strong_count() > 0);
            // Room for as many entries again makes sweeps rare, so they cost constant time for each file.
            let kept = ring.len();
            ring.reserve(kept);
        }
        ring.push_back(Arc::downgrade(opened));
    }

    /// Picks a file to close if the cache is full. A file that was used lately gets a second chance.
    fn take_surplus(&self) -> Option<Arc<FileHandle>> {
        let mut ring = self.ring.lock();
        let mut skips_left = UNSYNCED_SKIPS_MAX.min(ring.len());
        // Three rounds through the ring are enough: one clears `used`, one uses up the skips of unsynced
        // files, and the last takes any file that is not unlinked.
        for _ in 0..3 * ring.len() {
            if ring.len() < self.max_open_files {
                break;
            }
            let weak = ring.pop_front()?;
            let Some(handle) = weak.upgrade().filter(|handle| handle.open.load().is_some()) else {
                continue;
            };
            let was_used = handle.used.swap(false, Ordering::Relaxed);
            let must_stay_open = was_used || handle.is_unlinked.load(Ordering::Acquire);
            if !must_stay_open {
                let is_skipped = skips_left > 0 && handle.unsynced.lock().is_some();
                if !is_skipped {
                    return Some(handle);
                }
                skips_left -= 1;
            }
            ring.push_back(weak);
        }
        None
    }
}

#[cfg(test)]
#[path = "open_file_cache_test.rs"]
mod open_file_cache_test;
