//! `.kavka_journal`, the file of a log directory in which one sync makes the new bytes of many logs durable.
//!
//! The file is a ring. It grows ahead of its entries and is then used again, so that a sync rarely has to
//! write the file system's metadata. An entry is overwritten only after its segment was synced. That begins
//! in the background when half of the ring is in use. A clean shutdown removes the file, and so does a start
//! once it has replayed it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};

use super::Unjournaled;
use super::entries::{self, Place};
use crate::dirs::LogDir;
use crate::manager::in_parallel;
use crate::{LogError, UnifiedLog};
use kavka_io::disk::{Disk, DiskFile, OpenMode};
use kavka_io::threads;

pub(super) const JOURNAL: &str = ".kavka_journal";

/// A larger ring would need fewer syncs of segments, but a start after a power loss reads all of it.
const RING_BYTES_MAX: u64 = 128 << 20;
/// The ring takes at most this share of a small volume.
const VOLUME_SHARE: u64 = 64;
/// A simulation has few records, and must fill the ring all the same.
const SIMULATED_RING_BYTES: u64 = 32 << 10;
pub(super) const PAGE_BYTES: u64 = 4096;
const GROWTH_BYTES: u64 = 256 << 10;
/// This keeps the buffer small, and each of its logs from waiting long for the bytes of the others.
const GROUP_BYTES_MAX: u64 = 4 << 20;
/// These syncs compete with the journal's own for the writes that a disk allows, so only a few run at once.
const RELEASING_THREADS: usize = 4;

/// Positions count all bytes that were ever written, so they lie at their remainder in the file.
#[derive(Debug, Default)]
pub(super) struct Journal {
    file: Option<Arc<dyn DiskFile>>,
    file_bytes: u64,
    ring_bytes: u64,
    head: u64,
    /// No entry before this position is needed.
    tail: u64,
    /// The logs with entries that no release has begun for, by their marks.
    logs: BTreeMap<i64, Weak<UnifiedLog>>,
    is_releasing: bool,
    is_closed: bool,
    group: Vec<u8>,
}

/// What became of the logs of a group.
#[derive(Default)]
pub(super) struct Outcome {
    pub durable: Vec<Arc<UnifiedLog>>,
    /// These have to sync their segments.
    pub refused: Vec<Arc<UnifiedLog>>,
}

impl Journal {
    /// Journals as many of `logs` as one group takes, with one write and one sync. The others stay in `logs`.
    pub(super) fn write(
        &mut self,
        dir: &LogDir,
        logs: &mut impl Iterator<Item = Arc<UnifiedLog>>,
    ) -> Outcome {
        let (mut outcome, mut taken) = (Outcome::default(), Vec::new());
        self.group.clear();
        if self.ring_bytes == 0 {
            self.ring_bytes = ring_bytes(dir.disk(), dir);
        }
        let (start, room) = self.free_stretch();
        while (self.group.len() as u64) < GROUP_BYTES_MAX.min(self.ring_bytes / 8)
            && let Some(log) = logs.next()
        {
            let before = self.group.len();
            match self.add_entry(&log) {
                Some(added) if self.group.len() as u64 <= room => taken.push((log, added)),
                _ => {
                    self.group.truncate(before);
                    outcome.refused.push(log);
                }
            }
        }
        let is_durable = !taken.is_empty() && self.write_group(dir, start).is_ok();
        for (log, added) in taken {
            if is_durable {
                self.logs
                    .entry(added.mark)
                    .or_insert_with(|| Arc::downgrade(&log));
                log.on_journaled(&added);
                outcome.durable.push(log);
            } else {
                outcome.refused.push(log);
            }
        }
        outcome
    }

    /// Where the next group begins, and how many bytes it may have. No group wraps around the file's end.
    fn free_stretch(&self) -> (u64, u64) {
        let lap_end = (self.head + 1).next_multiple_of(self.ring_bytes);
        let usual_bytes = (GROUP_BYTES_MAX + entries::ENTRY_BYTES_MAX as u64).min(self.ring_bytes / 4);
        let (start, lap_end) = match lap_end - self.head < usual_bytes {
            true => (lap_end, lap_end + self.ring_bytes),
            false => (self.head, lap_end),
        };
        // The write fills up its last page with zeros.
        let end = lap_end.min((self.tail + self.ring_bytes) / PAGE_BYTES * PAGE_BYTES);
        (start, end.saturating_sub(start))
    }

    fn add_entry(&mut self, log: &UnifiedLog) -> Option<Unjournaled> {
        let added = log.unjournaled(&log.durability.state.lock())?;
        let place = Place {
            mark: added.mark,
            base_offset: added.segment.base_offset(),
            position: added.bytes.start,
            end_offset: added.end.message_offset,
        };
        let read = |bytes: &mut [u8]| match added.segment.file()?.read_at(bytes, place.position)? {
            count if count == bytes.len() => Ok(()),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        };
        let length = (added.bytes.end - added.bytes.start) as usize;
        // A truncation may have cut the segment meanwhile. Any other error is left to the segment's sync.
        entries::append(&mut self.group, place, length, read).ok()?;
        Some(added)
    }

    fn write_group(&mut self, dir: &LogDir, start: u64) -> Result<(), LogError> {
        dir.check_online()?;
        let path = || dir.path().join(JOURNAL);
        let file = match &self.file {
            _ if self.is_closed => return Err(LogError::ShuttingDown),
            Some(file) => file,
            None => {
                let created = dir.disk().open(&path(), OpenMode::CreateTruncate);
                let file = created.map_err(|error| dir.write_failed(&path(), "creating", error))?;
                dir.mark_dirty();
                dir.sync_if_dirty()?;
                self.file.insert(file)
            }
        };
        let (position, length) = (start % self.ring_bytes, self.group.len() as u64);
        // The kernel would have to read a page that is written only in part.
        let mut end = (position + length).next_multiple_of(PAGE_BYTES);
        if end > self.file_bytes {
            end = end.next_multiple_of(GROWTH_BYTES).min(self.ring_bytes);
        }
        self.group.resize((end - position) as usize, 0);
        let written = file.write_all_at(&self.group, position);
        written.map_err(|error| dir.write_failed(&path(), "writing", error))?;
        (file.sync_data()).map_err(|error| dir.fail(&path(), "flushing", error))?;
        (self.head, self.file_bytes) = (start + length, self.file_bytes.max(end));
        Ok(())
    }

    /// Begins to sync the segments in the background, if half of the ring is in use.
    pub(super) fn release_if_due(&mut self, dir: &Arc<LogDir>) {
        if self.is_releasing || self.head - self.tail < self.ring_bytes / 2 {
            return;
        }
        let (logs, head, dir) = (
            Vec::from_iter(self.logs.values().cloned()),
            self.head,
            Arc::clone(dir),
        );
        let release = move || {
            // A log that is gone was deleted, or replaced by one that is flushed.
            let sync = |log: &Weak<UnifiedLog>| log.upgrade().map_or(Ok(()), |log| log.sync_journaled());
            // A failed sync has taken the directory offline.
            if in_parallel(&logs, RELEASING_THREADS, sync).is_ok() {
                let mut journal = dir.lanes.journal.lock();
                (journal.tail, journal.is_releasing) = (head, false);
                journal.release_if_due(&dir);
            }
        };
        if threads::spawn("log-release", release).is_ok() {
            self.logs.clear();
            self.is_releasing = true;
        }
    }

    /// The logs of the directory are closed and synced.
    pub(super) fn remove(&mut self, dir: &LogDir) -> Result<(), LogError> {
        self.is_closed = true;
        match self.file.take() {
            Some(_) => dir.remove_durably(JOURNAL),
            None => Ok(()),
        }
    }
}

fn ring_bytes(disk: &dyn Disk, dir: &LogDir) -> u64 {
    if disk.is_simulated() {
        return SIMULATED_RING_BYTES;
    }
    let share = disk
        .space(dir.path())
        .map(|space| space.total_bytes / VOLUME_SHARE);
    // Some file systems of the network tell a size of 0.
    let share = share.ok().filter(|bytes| *bytes > 0).unwrap_or(RING_BYTES_MAX);
    share.next_multiple_of(GROWTH_BYTES).min(RING_BYTES_MAX)
}
