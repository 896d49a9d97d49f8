//! Tracks whether a log directory is full.
//!
//! A full directory stays online. It serves reads and deletions, refuses appends without trying to write,
//! and accepts them again once space is free. Apache Kafka takes such a directory offline.
//!
//! Free bytes do not show a lack of inodes or an exceeded quota, so a directory reopens only after a trial
//! has written some files there.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::LogDir;
use crate::LogError;
use kavka_concepts::node_report::Shortage;
use kavka_io::clock::{AtomicMonotonicMs, Clock};
use kavka_io::disk::{DiskSpace, OpenMode, is_no_space};
use kavka_io::private_files::TRIAL_PREFIX;
use kavka_telemetry::{error, info};

/// A full directory needs this much free space to reopen. It is more than the removal of a partly written
/// append frees, so that removal alone does not reopen the directory.
const REOPEN_BYTES: u64 = 128 * 1024;

/// Files are preallocated only while this much is free above `kavka.log.min.free.bytes`.
const PLENTY_BYTES: u64 = 1024 * 1024 * 1024;

/// How often refused appends make a full directory measure its free space.
const PROBE_INTERVAL_MS: i64 = 100;
/// The same for a shortage that each probe needs a trial to see.
const TRIAL_INTERVAL_MS: i64 = 1000;

/// A trial takes more files than a roll or a new log, and more bytes than a batch of the default maximum
/// size. So what a failed write gives back does not reopen the directory.
const TRIAL_FILES: u64 = 8;
const TRIAL_BYTES: u64 = 2 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct SpaceGate {
    is_full: AtomicBool,
    /// Why the directory is full. This lock is never held during file work.
    shortage: Mutex<Shortage>,
    /// Held during a probe of a full directory, because two trials would use the same files.
    probing: Mutex<()>,
    next_probe_ms: AtomicMonotonicMs,
    /// `kavka.log.min.free.bytes`: with less free space the directory counts as full.
    min_free_bytes: AtomicU64,
}

impl LogDir {
    /// Handles a failed write. On a full disk the caller must leave everything as it was, so that the write
    /// can be retried. A failed sync cannot be retried, because its pages may be lost: its caller uses
    /// `fail`, which takes the directory offline.
    pub(crate) fn write_failed(&self, path: &Path, operation: &'static str, source: io::Error) -> LogError {
        if !is_no_space(&source) {
            return self.fail(path, operation, source);
        }
        if !self.is_full() {
            let shortage = Self::evident_shortage(self.measure()).unwrap_or(match source.kind() {
                io::ErrorKind::QuotaExceeded => Shortage::Quota,
                _ => Shortage::Bytes,
            });
            let lack = match shortage {
                Shortage::Bytes => "no space left",
                Shortage::Inodes => "no inodes left",
                Shortage::Quota => "the quota was exceeded",
            };
            self.mark_full(shortage, &format!("{lack} while {operation} {}", path.display()));
        }
        self.no_space(path, operation)
    }

    fn no_space(&self, path: &Path, operation: &'static str) -> LogError {
        let (dir, path) = (self.path.to_path_buf(), path.to_path_buf());
        LogError::NoSpace { dir, path, operation }
    }

    fn mark_full(&self, shortage: Shortage, reason: &str) {
        *self.space.shortage.lock() = shortage;
        if !self.space.is_full.swap(true, Ordering::AcqRel) {
            error!(
                "{} is full, so appends are refused: {reason}",
                self.path.display()
            );
        }
    }

    pub fn is_full(&self) -> bool {
        self.space.is_full.load(Ordering::Acquire)
    }

    /// What the directory lacks, if it is full.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.is_full().then(|| *self.space.shortage.lock())
    }

    /// True if the directory is full, although it has free bytes.
    pub(crate) fn is_full_despite_free_bytes(&self) -> bool {
        matches!(self.shortage(), Some(Shortage::Inodes | Shortage::Quota))
    }

    /// The shortage that the file system's own figures show, if any.
    fn evident_shortage(space: Option<DiskSpace>) -> Option<Shortage> {
        // Bytes come first, because some file systems make their inodes of free bytes.
        if space?.usable_bytes < REOPEN_BYTES {
            return Some(Shortage::Bytes);
        }
        (space?.usable_inodes? < TRIAL_FILES).then_some(Shortage::Inodes)
    }

    pub(super) fn measure(&self) -> Option<DiskSpace> {
        self.disk.space(&self.path).ok()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.measure().map(|space| space.usable_bytes)
    }

    /// Fails while the directory is full.
    pub(crate) fn check_space(&self, clock: &dyn Clock) -> Result<(), LogError> {
        let next_probe_ms = &self.space.next_probe_ms;
        if self.is_full() && clock.monotonic_ms() >= next_probe_ms.load(Ordering::Relaxed) {
            let interval_ms = match self.is_full_despite_free_bytes() {
                true => TRIAL_INTERVAL_MS,
                false => PROBE_INTERVAL_MS,
            };
            next_probe_ms.store(clock.monotonic_ms() + interval_ms, Ordering::Relaxed);
            self.probe_space();
        }
        if self.is_full() {
            return Err(self.no_space(&self.path, "appending in"));
        }
        Ok(())
    }

    pub fn set_min_free_bytes(&self, bytes: u64) {
        self.space.min_free_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn mark_full_for_reserve(&self) {
        if !self.is_full() {
            let shortage = Self::evident_shortage(self.measure()).unwrap_or_default();
            self.mark_full(shortage, "the remaining space is kept in reserve");
        }
    }

    /// Gives what is free to the reserve, and then measures. Writing the reserve is too slow for an append.
    pub(crate) fn check_room(&self) {
        // The reserve goes by free bytes, so it would take back the inode or the quota that it has freed.
        if !self.is_full_despite_free_bytes() {
            self.refill_reserve();
        }
        self.probe_space();
    }

    /// Measures the free space, and closes or reopens the directory for appends.
    pub fn probe_space(&self) {
        let min_free = self.space.min_free_bytes.load(Ordering::Relaxed);
        if !self.is_full() {
            if min_free > 0 && self.free_bytes().is_some_and(|free| free < min_free) {
                let reason = format!("less than kavka.log.min.free.bytes={min_free} is free");
                self.mark_full(Shortage::Bytes, &reason);
            }
            return;
        }
        let Some(_probing) = self.space.probing.try_lock() else {
            return;
        };
        // If nothing else is short, the next `check_room` refills the reserve.
        let short_reserve = (!self.reserve.is_whole()).then_some(Shortage::Bytes);
        match self.lasting_shortage(min_free).or(short_reserve) {
            Some(shortage) => *self.space.shortage.lock() = shortage,
            None => {
                self.space.is_full.store(false, Ordering::Release);
                info!("{} has space: appends are taken again", self.path.display());
            }
        }
    }

    /// What a full directory still lacks. The count of inodes only names the cause of a failed trial, because
    /// some file systems always report that none is free.
    fn lasting_shortage(&self, min_free: u64) -> Option<Shortage> {
        // What another directory on this file system takes from its reserve must not reopen this one.
        let reserve = self.reserve.wanted_bytes();
        let needed = min_free.saturating_add(reserve).saturating_add(REOPEN_BYTES);
        let space = self.measure();
        let trial_bytes = match space {
            Some(space) if space.usable_bytes < needed => return Some(Shortage::Bytes),
            // Under a quota, only the trial shows whether the reserve would fit.
            Some(space) => TRIAL_BYTES.saturating_add(reserve).min(space.usable_bytes / 2),
            None if self.is_full_despite_free_bytes() => TRIAL_BYTES,
            // If the file system does not report its space, the next write finds out.
            None => return None,
        };
        // Any other error is left to the next write too, which takes the directory offline.
        let is_refused = self
            .run_trial(trial_bytes)
            .is_err_and(|error| is_no_space(&error));
        is_refused.then(|| Self::evident_shortage(space).unwrap_or(Shortage::Quota))
    }

    /// Spreads `bytes` over new files, and removes them again. The bytes are random, so that no file system
    /// can compress them.
    fn run_trial(&self, bytes: u64) -> io::Result<()> {
        let paths = (0..TRIAL_FILES).map(|index| self.path.join(format!("{TRIAL_PREFIX}{index}")));
        let bytes_of_a_file = bytes / TRIAL_FILES;
        let mut chunk = vec![0; bytes_of_a_file.clamp(1, TRIAL_BYTES) as usize];
        fastrand::Rng::with_seed(bytes).fill(&mut chunk);
        let written = paths.clone().try_for_each(|path| {
            let file = self.disk.open(&path, OpenMode::CreateTruncate)?;
            let mut positions = (0..bytes_of_a_file).step_by(chunk.len());
            positions.try_for_each(|position| file.write_all_at(&chunk, position))
        });
        for path in paths {
            let _ = self.disk.remove_file(&path);
        }
        written
    }

    /// Fails if the directory would be full after `bytes` more.
    pub fn check_space_for(&self, bytes: u64, operation: &'static str) -> Result<(), LogError> {
        let min_free = self.space.min_free_bytes.load(Ordering::Relaxed);
        let needed = min_free.saturating_add(bytes).saturating_add(REOPEN_BYTES);
        match self.free_bytes() {
            Some(free) if free < needed => Err(self.no_space(&self.path, operation)),
            _ => Ok(()),
        }
    }

    pub(crate) fn has_plenty_of_space(&self) -> bool {
        let min_free = self.space.min_free_bytes.load(Ordering::Relaxed);
        let needed = min_free.saturating_add(PLENTY_BYTES);
        !self.is_full() && self.free_bytes().is_some_and(|free| free >= needed)
    }
}
