//! `.kavka_journal`, the file of a log directory in which one sync makes the new bytes of many logs durable.
//!
//! The file is a ring. It grows ahead of its entries and is then used again, so that a sync rarely has to
//! write the file system's metadata. Positions count all bytes that were ever written, so they lie at their
//! remainder in the file:
//!
//! ```text
//!      cleared                  tail                     head
//!  zeros -|- no longer needed -|- needed by some log -|- the oldest lap
//! ```
//!
//! `release` raises the first two. A clean shutdown removes the file, and so does a start once it has
//! replayed it.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use crate::dirs::LogDir;
use crate::{LogError, UnifiedLog};
use kavka_io::disk::{DiskFile, OpenMode};
use kavka_io::private_files::JOURNAL;
use kavka_telemetry::warn;

/// A larger ring would need fewer syncs of segments, but a start after a power loss reads all of it.
const RING_BYTES_MAX: u64 = 128 << 20;
/// The ring takes at most this share of a small volume.
const VOLUME_SHARE: u64 = 64;
/// A simulation has few records, and must fill the ring all the same.
const SIMULATED_RING_BYTES: u64 = 32 << 10;
pub(super) const PAGE_BYTES: u64 = 4096;
const GROWTH_BYTES: u64 = 256 << 10;

/// One thread's way to the file. Linux reports a failed write once to each descriptor, so of two syncs
/// through a shared one, the wrong one could fail.
#[derive(Debug, Default)]
pub(super) struct Descriptor {
    file_number: u64,
    file: Option<Arc<dyn DiskFile>>,
}

#[derive(Debug, Default)]
pub(super) struct Ring {
    /// Counts the files that another program has removed.
    file_number: u64,
    /// It is `None` while there is no file.
    file_bytes: Option<u64>,
    ring_bytes: u64,
    head: u64,
    tail: u64,
    cleared: u64,
    /// The logs with entries after the tail, by their marks. Each has the end of its last entry.
    logs: BTreeMap<i64, (Weak<UnifiedLog>, u64)>,
    is_closed: bool,
}

fn path_in(dir: &LogDir) -> PathBuf {
    dir.path().join(JOURNAL)
}

pub(super) fn sync(dir: &LogDir, file: &dyn DiskFile) -> Result<(), LogError> {
    (file.sync_data()).map_err(|error| dir.fail(&path_in(dir), "flushing", error))
}

impl Ring {
    pub fn head(&self) -> u64 {
        self.head
    }

    pub fn tail(&self) -> u64 {
        self.tail
    }

    pub fn used_eighths(&self) -> u64 {
        ((self.head - self.tail) * 8)
            .checked_div(self.ring_bytes)
            .unwrap_or(0)
    }

    pub fn logs(&self) -> Vec<Weak<UnifiedLog>> {
        Vec::from_iter(self.logs.values().map(|(log, _)| Weak::clone(log)))
    }

    /// Writes a group, and returns the file to sync. While another group is being synced, the last page of
    /// that must stay as it is, or this sync would have to wait for that one.
    pub fn write(
        &mut self,
        dir: &LogDir,
        descriptor: &mut Descriptor,
        group: &mut Vec<u8>,
        is_other_in_flight: bool,
    ) -> Option<Arc<dyn DiskFile>> {
        let file = self.open(dir, descriptor)?;
        let (length, ring_bytes) = (group.len() as u64, self.ring_bytes);
        let next = self
            .head
            .next_multiple_of(if is_other_in_flight { PAGE_BYTES } else { 1 });
        let lap_end = (next + 1).next_multiple_of(ring_bytes);
        // No group wraps around the file's end.
        let start = if next + length > lap_end { lap_end } else { next };
        if (start + length).next_multiple_of(PAGE_BYTES) > self.tail + ring_bytes {
            return None;
        }
        // The head must leave no bytes of the last lap behind, because `clear_some` would miss them.
        self.write_zeros(dir, &*file, next..start)?;
        // Even a write that fails may leave records there.
        self.head = start + length;
        let (position, file_bytes) = (start % ring_bytes, self.file_bytes?);
        // The kernel would have to read a page that is written only in part.
        let mut end = (position + length).next_multiple_of(PAGE_BYTES);
        if end > file_bytes {
            end = end.next_multiple_of(GROWTH_BYTES).min(ring_bytes);
        }
        group.resize((end - position) as usize, 0);
        self.write_at(dir, &*file, group, position)?;
        Some(file)
    }

    /// The group that was just written has an entry of this log.
    pub fn note_entry(&mut self, mark: i64, log: &Weak<UnifiedLog>) {
        self.logs.entry(mark).or_insert_with(|| (Weak::clone(log), 0)).1 = self.head;
    }

    /// The segments have all that the journal has before `position`.
    pub fn raise_tail(&mut self, position: u64) {
        self.tail = self.tail.max(position);
        self.logs.retain(|_, (_, end)| *end > position);
    }

    /// What is left to clear before `position`.
    pub fn uncleared_before(&self, position: u64) -> Range<u64> {
        self.cleared.max(self.head.saturating_sub(self.ring_bytes))..position
    }

    /// Overwrites some of the entries before `position` that are not needed, and returns the file to sync.
    pub fn clear_some(
        &mut self,
        dir: &LogDir,
        descriptor: &mut Descriptor,
        position: u64,
    ) -> Option<Arc<dyn DiskFile>> {
        let Range { start, end } =
            Some(self.uncleared_before(position.min(self.tail))).filter(|it| !it.is_empty())?;
        // The next group's sync waits for these bytes too, so they are few.
        let end = end.min((start + 1).next_multiple_of(GROWTH_BYTES.min(self.ring_bytes)));
        let file = self.open(dir, descriptor)?;
        self.write_zeros(dir, &*file, start..end)?;
        self.cleared = end;
        Some(file)
    }

    fn write_zeros(&mut self, dir: &LogDir, file: &dyn DiskFile, range: Range<u64>) -> Option<()> {
        if range.is_empty() {
            return Some(());
        }
        let zeros = vec![0; (range.end - range.start) as usize];
        self.write_at(dir, file, &zeros, range.start % self.ring_bytes)
    }

    /// A failure marks the directory as full, or takes it offline.
    fn write_at(&mut self, dir: &LogDir, file: &dyn DiskFile, bytes: &[u8], position: u64) -> Option<()> {
        let written = file.write_all_at(bytes, position);
        (written.map_err(|error| dir.write_failed(&path_in(dir), "writing", error))).ok()?;
        self.file_bytes = self.file_bytes.max(Some(position + bytes.len() as u64));
        Some(())
    }

    fn open(&mut self, dir: &LogDir, descriptor: &mut Descriptor) -> Option<Arc<dyn DiskFile>> {
        if self.is_closed || !dir.is_online() {
            return None;
        }
        if descriptor.file.is_none() || descriptor.file_number != self.file_number {
            let is_new = self.file_bytes.is_none();
            let mode = if is_new {
                OpenMode::CreateTruncate
            } else {
                OpenMode::ReadWrite
            };
            let file = match dir.disk().open(&path_in(dir), mode) {
                // `check_in_place` deals with that.
                Err(error) if error.kind() == io::ErrorKind::NotFound && !is_new => return None,
                opened => (opened.map_err(|error| dir.write_failed(&path_in(dir), "opening", error))).ok()?,
            };
            if is_new {
                dir.mark_dirty();
                dir.sync_if_dirty().ok()?;
                self.file_bytes = Some(0);
            }
            if self.ring_bytes == 0 {
                self.ring_bytes = ring_bytes(dir);
            }
            (descriptor.file_number, descriptor.file) = (self.file_number, Some(file));
        }
        descriptor.file.clone()
    }

    /// Writes to an open file go on succeeding after another program has removed it. Its logs then sync their
    /// segments, and the next group begins a new file.
    pub fn check_in_place(&mut self, dir: &LogDir) {
        let Some(file_bytes) = self.file_bytes else {
            return;
        };
        let is_lost = match dir.disk().file_len(&path_in(dir)) {
            Ok(length) => length < file_bytes,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        if is_lost {
            warn!(
                "another program has removed or emptied {}, which acknowledged records need. It is made anew",
                path_in(dir).display()
            );
            let lap_end = self.head.next_multiple_of(self.ring_bytes);
            (self.head, self.tail, self.cleared) = (lap_end, lap_end, lap_end);
            (self.file_number, self.file_bytes) = (self.file_number + 1, None);
            let logs = std::mem::take(&mut self.logs).into_values();
            (logs.filter_map(|(log, _)| log.upgrade())).for_each(|log| log.on_entries_lost());
        }
    }

    /// The logs of the directory are closed and synced.
    pub fn remove(&mut self, dir: &LogDir) -> Result<(), LogError> {
        self.is_closed = true;
        match self.file_bytes.take() {
            Some(_) => dir.remove_durably(JOURNAL),
            None => Ok(()),
        }
    }
}

fn ring_bytes(dir: &LogDir) -> u64 {
    if dir.disk().is_simulated() {
        return SIMULATED_RING_BYTES;
    }
    let share = (dir.disk().space(dir.path())).map(|space| space.total_bytes / VOLUME_SHARE);
    // Some file systems of the network tell a size of 0.
    let share = share.ok().filter(|bytes| *bytes > 0).unwrap_or(RING_BYTES_MAX);
    share.next_multiple_of(GROWTH_BYTES).min(RING_BYTES_MAX)
}
