//! A file that holds disk space in reserve, for the writes without which a full disk could not be emptied.
//!
//! Such a write shortens the file by what it needs, and the file takes back whatever becomes free. So neither
//! records nor another program get its space. A full directory reopens only when the file is whole again.
//! Apache Kafka has no such file, and does not start on a full disk.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::LogDir;
use super::partition_files::remove_if_exists;
use crate::LogError;
use kavka_io::disk::{DiskSpace, OpenMode, is_no_space};
use kavka_io::private_files::RESERVE;
use kavka_telemetry::{error, warn};

const CHUNK_BYTES: u64 = 64 * 1024;
/// The first slice that a write gets. Each further one is twice as large.
const SLICE_BYTES: u64 = 8 * 1024;
const SMALL_BYTES: u64 = 1 << 20;
/// This holds a few snapshots of a cluster with 100,000 partitions.
const LARGE_BYTES: u64 = 64 << 20;
/// While this much is free, a small reserve is enough. It spares most starts the writing of a large one.
const FAR_FROM_FULL_BYTES: u64 = 4 << 30;

/// Each use leaves a part of the reserve to the later ones.
#[derive(Debug, Clone, Copy)]
pub enum ReserveUse {
    /// Checkpoints, and the roll with which retention frees an active segment.
    Partitions,
    MetadataRecords,
    /// Elections, and the snapshots that let the metadata log be shortened.
    LastResort,
}

#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// `kavka.metadata.log.reserve.bytes`. This lock is held while the file changes.
    setting: Mutex<Option<u64>>,
    /// The size that the file has, and the size that it should have.
    held: AtomicU64,
    wanted: AtomicU64,
}

/// Without a setting it is a 64th of the disk, within bounds, and never more than a 16th.
fn wanted_bytes(setting: Option<u64>, space: DiskSpace) -> u64 {
    let largest = match space.usable_bytes > FAR_FROM_FULL_BYTES {
        true => SMALL_BYTES,
        false => LARGE_BYTES,
    };
    match setting {
        Some(bytes) => bytes.min(space.total_bytes / 2),
        None => (space.total_bytes / 64)
            .clamp(SMALL_BYTES, largest)
            .min(space.total_bytes / 16),
    }
}

impl Reserve {
    pub(super) fn wanted_bytes(&self) -> u64 {
        self.wanted.load(Ordering::Relaxed)
    }

    /// A file system that copies on write frees what one sync has written only as a whole. So a sync ends
    /// the part of each use, and the parts are whole quarters.
    fn quarter_bytes(&self) -> u64 {
        let quarter = self.wanted_bytes() / 4;
        if quarter < CHUNK_BYTES {
            quarter
        } else {
            quarter - quarter % CHUNK_BYTES
        }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.held.load(Ordering::Relaxed) >= self.wanted_bytes()
    }
}

impl LogDir {
    fn reserve_path(&self) -> PathBuf {
        self.path.join(RESERVE)
    }

    /// The caller holds `setting`. A file system that does not tell its space gets no reserve.
    fn measure_reserve(&self, setting: Option<u64>) -> (u64, Option<DiskSpace>) {
        let (held, space) = (
            self.disk.file_len(&self.reserve_path()).unwrap_or(0),
            self.measure(),
        );
        let wanted = space.map_or(0, |space| wanted_bytes(setting, space));
        self.reserve.held.store(held, Ordering::Relaxed);
        self.reserve.wanted.store(wanted, Ordering::Relaxed);
        (held, space)
    }

    /// On a full disk, the small writes of the start get a little of the reserve.
    pub(crate) fn open_reserve(&self, setting: Option<u64>) {
        *self.reserve.setting.lock() = setting;
        let (held, space) = self.measure_reserve(setting);
        let slice = CHUNK_BYTES.min(held / 16);
        if space.is_some_and(|space| space.usable_bytes < slice) {
            self.mark_full_for_reserve();
            self.release_reserve(slice, 0);
        }
    }

    /// While the directory is full and lives on its reserve: how much is left of that.
    pub(crate) fn reserve_in_use(&self) -> Option<u64> {
        (self.is_full() && !self.reserve.is_whole()).then(|| self.reserve.held.load(Ordering::Relaxed))
    }

    /// Like [`Self::with_reserve_for`], for a write of a partition or a checkpoint.
    pub(crate) fn with_reserve<T>(&self, write: impl FnMut() -> Result<T, LogError>) -> Result<T, LogError> {
        self.with_reserve_for(ReserveUse::Partitions, LogError::is_no_space, write)
    }

    /// Repeats a write for as long as it lacks space, and the reserve has some for that use.
    pub fn with_reserve_for<T, E>(
        &self,
        purpose: ReserveUse,
        lacks_space: impl Fn(&E) -> bool,
        mut write: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let kept = match purpose {
            ReserveUse::Partitions => 2 * self.reserve.quarter_bytes(),
            ReserveUse::MetadataRecords => self.reserve.quarter_bytes(),
            ReserveUse::LastResort => 0,
        };
        let mut slice = SLICE_BYTES;
        loop {
            let result = write();
            if !result.as_ref().is_err_and(&lacks_space) {
                return result;
            }
            self.mark_full_for_reserve();
            if !self.release_reserve(slice, kept) {
                return result;
            }
            slice = slice.saturating_mul(2);
        }
    }

    /// Returns false if that freed nothing. With its last byte the file goes too, which frees an inode.
    fn release_reserve(&self, bytes: u64, kept: u64) -> bool {
        let (_changing, path) = (self.reserve.setting.lock(), self.reserve_path());
        let held = self.reserve.held.load(Ordering::Relaxed);
        if held <= kept {
            return false;
        }
        let left = held.saturating_sub(bytes).max(kept);
        let released = match left {
            0 => remove_if_exists(&*self.disk, &path),
            _ => (self.disk.open(&path, OpenMode::ReadWrite)).and_then(|file| file.set_len(left)),
        };
        // A file system that copies on write may lack the room to shorten a file, but not to remove it.
        let released = match released {
            Err(error) if is_no_space(&error) => remove_if_exists(&*self.disk, &path).map(|()| 0),
            released => released.map(|()| left),
        };
        match &released {
            Ok(left) => self.reserve.held.store(*left, Ordering::Relaxed),
            Err(error) => error!("cannot shorten {} to free space: {error}", path.display()),
        }
        released.is_ok()
    }

    /// Lets the file grow towards its size. It takes all that is free on a full disk, and otherwise half.
    pub(crate) fn refill_reserve(&self) {
        let setting = self.reserve.setting.lock();
        let (held, Some(space)) = self.measure_reserve(*setting) else {
            return;
        };
        // Another directory may share the file system. Records must not get the slices of its reserve.
        if space.usable_bytes < CHUNK_BYTES.min(self.reserve.wanted_bytes()) {
            self.mark_full_for_reserve();
        }
        let room = held.saturating_add(space.usable_bytes) / if self.is_full() { 1 } else { 2 };
        let goal = self.reserve.wanted_bytes().min(room);
        if goal <= held {
            return;
        }
        let quarter = self.reserve.quarter_bytes();
        let ends = [held, quarter, 2 * quarter, goal].map(|end| end.clamp(held, goal));
        let mut parts = ends.array_windows().filter(|[from, to]| from < to);
        if let Err(error) = parts.try_for_each(|[from, to]| self.extend_reserve(*from, *to))
            && !is_no_space(&error)
        {
            warn!("cannot write {}: {error}", self.reserve_path().display());
        }
        self.measure_reserve(*setting);
    }

    /// Writes random bytes, which no file system can compress.
    fn extend_reserve(&self, from: u64, to: u64) -> io::Result<()> {
        let file = self.disk.open(&self.reserve_path(), OpenMode::Create)?;
        let (mut random, mut chunk) = (fastrand::Rng::new(), vec![0; CHUNK_BYTES as usize]);
        let written = (from..to).step_by(chunk.len()).try_for_each(|position| {
            random.fill(&mut chunk);
            file.write_all_at(&chunk[..CHUNK_BYTES.min(to - position) as usize], position)
        });
        // Some file systems allocate the blocks only at the sync.
        file.sync_data()
            .or_else(|error| file.set_len(from).and(Err(error)))?;
        written
    }
}

#[cfg(test)]
#[path = "reserve_test.rs"]
mod reserve_test;
