//! Tracks whether a log directory is full.
//!
//! A full directory stays online. It serves reads and deletions, refuses appends without trying to write,
//! and accepts them again once space is free. Apache Kafka takes such a directory offline.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use super::LogDir;
use crate::{LogError, Reserve};
use kavka_io::clock::Clock;
use kavka_io::disk::is_no_space;
use kavka_telemetry::{error, info};

/// A full directory needs this much free space to reopen. It is more than the removal of a partly written
/// append frees, so that removal alone does not reopen the directory.
const REOPEN_BYTES: u64 = 128 * 1024;

/// Files are preallocated only while this much is free above `kavka.log.min.free.bytes`.
const PLENTY_BYTES: u64 = 1024 * 1024 * 1024;

/// How often refused appends make a full directory measure its free space.
const PROBE_INTERVAL_MS: i64 = 100;

#[derive(Debug, Default)]
pub(super) struct SpaceGate {
    is_full: AtomicBool,
    next_probe_ms: AtomicI64,
    /// `kavka.log.min.free.bytes`: with less free space the directory counts as full.
    min_free_bytes: AtomicU64,
    /// The size of the `Reserve`: a file that is deleted on a full disk, so that the metadata log can still
    /// grow.
    reserve_bytes: AtomicU64,
}

impl LogDir {
    /// Handles a failed write. On a full disk the caller must leave everything as it was, so that the write
    /// can be retried. A failed sync cannot be retried, because its pages may be lost: its caller uses
    /// `fail`, which takes the directory offline.
    pub fn write_failed(&self, path: &Path, operation: &'static str, source: io::Error) -> LogError {
        if !is_no_space(&source) {
            return self.fail(path, operation, source);
        }
        self.mark_full(&format!("no space left while {operation} {}", path.display()));
        self.no_space(path, operation)
    }

    fn no_space(&self, path: &Path, operation: &'static str) -> LogError {
        let (dir, path) = (self.path.to_path_buf(), path.to_path_buf());
        LogError::NoSpace { dir, path, operation }
    }

    fn mark_full(&self, reason: &str) {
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

    fn free_bytes(&self) -> Option<u64> {
        self.disk.space(&self.path).ok().map(|space| space.usable_bytes)
    }

    /// Fails while the directory is full.
    pub fn check_space(&self, clock: &dyn Clock) -> Result<(), LogError> {
        let next_probe_ms = &self.space.next_probe_ms;
        if self.is_full() && clock.monotonic_ms() >= next_probe_ms.load(Ordering::Relaxed) {
            next_probe_ms.store(clock.monotonic_ms() + PROBE_INTERVAL_MS, Ordering::Relaxed);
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

    /// Notes the size of the reserve. If the node has deleted the reserve to be able to start, and space is
    /// still short, this also marks the directory full. The freed space is thus left to the metadata log.
    pub fn set_reserve(&self, reserve: &Reserve) {
        self.space.reserve_bytes.store(reserve.bytes(), Ordering::Relaxed);
        // Space counts as short until `Reserve::restore` would succeed, which needs twice the reserve's size.
        let needed = reserve.bytes().saturating_mul(2).saturating_add(REOPEN_BYTES);
        let was_given_up = reserve.bytes() > 0 && reserve.is_missing();
        if was_given_up && self.free_bytes().is_some_and(|free| free < needed) {
            self.mark_full("the remaining space is reserved for the metadata log");
        }
    }

    /// Measures the free space, and closes or reopens the directory for appends.
    pub fn probe_space(&self) {
        let min_free = self.space.min_free_bytes.load(Ordering::Relaxed);
        let reserve = self.space.reserve_bytes.load(Ordering::Relaxed);
        // The directory reopens only if the reserve would fit too.
        let needed = min_free.saturating_add(reserve).saturating_add(REOPEN_BYTES);
        // If the file system does not report its space, the next write finds out.
        if self.is_full() && self.free_bytes().is_none_or(|free| free >= needed) {
            self.space.is_full.store(false, Ordering::Release);
            info!("{} has space: appends are taken again", self.path.display());
        } else if min_free > 0 && self.free_bytes().is_some_and(|free| free < min_free) {
            self.mark_full(&format!("less than kavka.log.min.free.bytes={min_free} is free"));
        }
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

    pub fn has_plenty_of_space(&self) -> bool {
        let min_free = self.space.min_free_bytes.load(Ordering::Relaxed);
        let needed = min_free.saturating_add(PLENTY_BYTES);
        !self.is_full() && self.free_bytes().is_some_and(|free| free >= needed)
    }
}
