//! A file of sorted entries of a fixed size, on which the offset index and the time index are built.
//!
//! The newest entries are kept in memory, because most readers follow the end of the log. New entries are
//! written in groups, since a write for each would slow a produce down noticeably. A crash can lose only
//! entries of a segment that the next start recovers anyway.
//!
//! Kafka preallocates these files, so one that it left after a kill ends in zeros, which are not entries.
//!
//! Invariant: every counted entry is in the file or among the recent ones.
//!
//! An entry's `slot` is its number, from 0 on.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::dirs::open_file_cache::FileHandle;
use crate::error::is_unreadable;
use kavka_io::no_wait;

/// A search reads this many entries at once.
const SEARCH_BLOCK_ENTRIES: usize = 256;

/// The bounds on the entries that wait to be written, and on all recent entries in memory.
const UNWRITTEN_MAX: usize = 64;
const RECENT_MAX: usize = 128;

/// Stands in for the number of entries until the file is first read.
const UNKNOWN: usize = usize::MAX;

/// An index file with entries of `N` bytes.
#[derive(Debug)]
pub struct IndexFile<const N: usize> {
    handle: Arc<FileHandle>,
    entries: AtomicUsize,
    /// The file must have at least so many entries when it is first read.
    expected: AtomicUsize,
    /// The number of entries changes only under this lock.
    cached: Mutex<CachedEntries<N>>,
}

/// The entries in memory. `recent` holds the newest ones, and at least the last one.
#[derive(Debug, Default)]
struct CachedEntries<const N: usize> {
    recent: Vec<[u8; N]>,
    /// This many entries at the end of `recent` are not in the file yet.
    unwritten: usize,
    /// The block that the last search read. A lagging reader usually needs it again.
    searched: Vec<[u8; N]>,
    first_searched_slot: usize,
    /// Counts truncations, so that a search does not cache a block that was cut off meanwhile.
    truncations: u64,
}

impl<const N: usize> CachedEntries<N> {
    fn reset_to(&mut self, last: Option<[u8; N]>) {
        self.recent = last.into_iter().collect();
        self.unwritten = 0;
        self.forget_searched();
    }

    fn forget_searched(&mut self) {
        self.searched = Vec::new();
        self.first_searched_slot = 0;
        self.truncations += 1;
    }

    /// Returns `None` if the file has to be searched. `first_recent` is the slot at which `recent` begins.
    fn find_around(
        &self,
        first_recent: usize,
        is_at_or_before: impl Fn(&[u8; N]) -> bool,
    ) -> Option<Neighbours<N>> {
        let count = self.recent.partition_point(&is_at_or_before);
        if count > 0 {
            return Some(Neighbours::of(&self.recent, first_recent, count));
        }
        let count = self.searched.partition_point(&is_at_or_before);
        let has_both_neighbours = count > 0 && count < self.searched.len();
        has_both_neighbours.then(|| Neighbours::of(&self.searched, self.first_searched_slot, count))
    }
}

/// The entries on both sides of a search's target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Neighbours<const N: usize> {
    /// The last entry at or before the target, and its slot.
    pub before: Option<(usize, [u8; N])>,
    pub after: Option<[u8; N]>,
}

impl<const N: usize> Neighbours<N> {
    /// `entries` begin at slot `first`, and `count` of them are at or before the target.
    fn of(entries: &[[u8; N]], first: usize, count: usize) -> Self {
        Self {
            before: count.checked_sub(1).map(|index| (first + index, entries[index])),
            after: entries.get(count).copied(),
        }
    }
}

impl<const N: usize> IndexFile<N> {
    pub fn new(handle: Arc<FileHandle>) -> Self {
        Self {
            handle,
            entries: AtomicUsize::new(UNKNOWN),
            expected: AtomicUsize::new(0),
            cached: Mutex::default(),
        }
    }

    /// Creates the file, or empties it if it exists.
    pub fn create(&self) -> io::Result<()> {
        let mut cached = self.cached.lock();
        self.entries.store(0, Ordering::Release);
        cached.reset_to(None);
        self.handle.create()
    }

    pub fn size(&self) -> io::Result<usize> {
        Ok(self.entries()? * N)
    }

    pub fn handle(&self) -> &Arc<FileHandle> {
        &self.handle
    }

    pub fn entries(&self) -> io::Result<usize> {
        match self.entries.load(Ordering::Acquire) {
            UNKNOWN => self.load(),
            entries => Ok(entries),
        }
    }

    pub(crate) fn expect_entries(&self, entries: usize) {
        self.expected.store(entries, Ordering::Release);
    }

    /// Like `entries`, but for a file that was not read yet it gives the number that is expected. If none is,
    /// the file's present length counts from now on.
    pub(crate) fn count_without_reading(&self) -> usize {
        let entries = self.entries.load(Ordering::Acquire);
        if entries != UNKNOWN {
            return entries;
        }
        if self.expected.load(Ordering::Acquire) == 0 {
            self.expect_entries(self.handle.file_len().unwrap_or(0) as usize / N);
        }
        self.expected.load(Ordering::Acquire)
    }

    pub fn last(&self) -> io::Result<Option<[u8; N]>> {
        if self.entries()? == 0 {
            return Ok(None);
        }
        Ok(self.cached.lock().recent.last().copied())
    }

    fn load(&self) -> io::Result<usize> {
        let mut cached = no_wait::lock(self.cached.try_lock(), || self.cached.lock())?;
        let known = self.entries.load(Ordering::Acquire);
        if known != UNKNOWN {
            return Ok(known);
        }
        let file = self.handle.get()?;
        let slots = (file.len()? / N as u64) as usize;
        let entries = self.count_before_padding(slots)?;
        if entries < self.expected.load(Ordering::Acquire) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the index has lost entries",
            ));
        }
        let last = match entries {
            0 => None,
            _ => Some(self.read_written(entries - 1)?),
        };
        cached.reset_to(last);
        self.entries.store(entries, Ordering::Release);
        Ok(entries)
    }

    /// Counts the entries in a file of so many `slots`. Zeros can only follow the entries, so a binary search
    /// finds where they begin.
    fn count_before_padding(&self, slots: usize) -> io::Result<usize> {
        let is_padding = |slot: usize| self.read_written(slot).map(|entry| entry == [0; N]);
        if slots == 0 || !is_padding(slots - 1)? {
            return Ok(slots);
        }
        let (mut low, mut high) = (0, slots - 1);
        while low < high {
            let middle = low + (high - low) / 2;
            if is_padding(middle)? {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(low)
    }

    /// `InvalidInput` has the index rebuilt, where the device's own error would take the directory offline.
    fn read_at(&self, bytes: &mut [u8], slot: usize) -> io::Result<usize> {
        match self.handle.get()?.read_at(bytes, (slot * N) as u64) {
            Err(error) if is_unreadable(&error) => Err(io::Error::new(io::ErrorKind::InvalidInput, error)),
            read => read,
        }
    }

    fn read_written(&self, slot: usize) -> io::Result<[u8; N]> {
        let mut entry = [0u8; N];
        self.read_at(&mut entry, slot)?;
        Ok(entry)
    }

    #[cfg(test)]
    pub(crate) fn read_entry(&self, slot: usize) -> io::Result<[u8; N]> {
        // This loads the file. The count is read again under the lock.
        self.entries()?;
        {
            let cached = self.cached.lock();
            let first_recent = self.entries.load(Ordering::Acquire) - cached.recent.len();
            if let Some(index) = slot.checked_sub(first_recent) {
                let entry = cached.recent.get(index).copied();
                return entry.ok_or_else(|| io::ErrorKind::UnexpectedEof.into());
            }
        }
        self.read_written(slot)
    }

    /// Adds an entry in memory only, so that a full disk cannot refuse it. Returns the number of entries.
    pub fn push(&self, entry: [u8; N]) -> io::Result<usize> {
        let entries = self.entries()? + 1;
        let mut cached = self.cached.lock();
        cached.recent.push(entry);
        cached.unwritten += 1;
        self.entries.store(entries, Ordering::Release);
        Ok(entries)
    }

    /// Like `push`, but it also writes the unwritten entries once there are `UNWRITTEN_MAX` of them, and
    /// keeps the entries in memory within `RECENT_MAX`.
    pub fn append(&self, entry: [u8; N]) -> io::Result<()> {
        let entries = self.push(entry)?;
        let mut cached = self.cached.lock();
        if cached.unwritten >= UNWRITTEN_MAX
            && let Err(error) = self.write_unwritten(&mut cached)
        {
            // The new entry is dropped, so that a full disk cannot make the memory grow.
            cached.recent.pop();
            cached.unwritten -= 1;
            self.entries.store(entries - 1, Ordering::Release);
            return Err(error);
        }
        // The newest `UNWRITTEN_MAX` entries stay in memory, and they include all that are unwritten.
        if cached.recent.len() > RECENT_MAX {
            let surplus = cached.recent.len() - UNWRITTEN_MAX;
            cached.recent.drain(..surplus);
        }
        Ok(())
    }

    fn write_unwritten(&self, cached: &mut CachedEntries<N>) -> io::Result<()> {
        if cached.unwritten == 0 {
            return Ok(());
        }
        let written = self.entries.load(Ordering::Acquire) - cached.unwritten;
        let unwritten = cached.recent[cached.recent.len() - cached.unwritten..].concat();
        self.handle
            .get()?
            .write_all_at(&unwritten, (written * N) as u64)?;
        cached.unwritten = 0;
        Ok(())
    }

    fn read_block(&self, slots: std::ops::Range<usize>) -> io::Result<Vec<[u8; N]>> {
        let mut block = vec![[0u8; N]; slots.len()];
        let bytes = block.as_flattened_mut();
        let read = self.read_at(bytes, slots.start)?;
        block.truncate(read / N);
        Ok(block)
    }

    /// Finds the entries around a target. `guess` estimates its slot from the last entry and the number of
    /// entries. Entries are usually spread evenly, and then one read is enough.
    pub(crate) fn find_around(
        &self,
        guess: impl FnOnce(&[u8; N], usize) -> usize,
        is_at_or_before: impl Fn(&[u8; N]) -> bool,
    ) -> io::Result<Neighbours<N>> {
        let entries = self.entries()?;
        let cached = self.cached.lock();
        let first_recent = self.entries.load(Ordering::Acquire) - cached.recent.len();
        if let Some(around) = cached.find_around(first_recent, &is_at_or_before) {
            return Ok(around);
        }
        let guessed_slot = cached.recent.last().map_or(0, |last| guess(last, entries));
        let truncations = cached.truncations;
        drop(cached);
        self.search_file(first_recent, guessed_slot, truncations, is_at_or_before)
    }

    /// Searches the slots below `first_recent` without the lock. `truncations` was counted under the lock.
    fn search_file(
        &self,
        first_recent: usize,
        guessed_slot: usize,
        truncations: u64,
        is_at_or_before: impl Fn(&[u8; N]) -> bool,
    ) -> io::Result<Neighbours<N>> {
        // The target lies in the slots `low..high`.
        let (mut low, mut high) = (0, first_recent);
        // The block around the guess is tried first. If the target is not inside, it still narrows the range.
        if high > SEARCH_BLOCK_ENTRIES {
            // Most of the block lies after the guess, because readers move forward.
            let start = guessed_slot
                .saturating_sub(SEARCH_BLOCK_ENTRIES / 4)
                .min(high - SEARCH_BLOCK_ENTRIES);
            let block = self.read_block(start..start + SEARCH_BLOCK_ENTRIES)?;
            match block.partition_point(&is_at_or_before) {
                0 => high = start,
                // The block's last entry stays in the range, because it may be the one before the target.
                count if count == block.len() => low = start + count - 1,
                count => return Ok(self.cache_block(start, block, count, truncations)),
            }
        }
        // A binary search narrows the range down to one block.
        while high - low > SEARCH_BLOCK_ENTRIES {
            let middle = low + (high - low) / 2;
            if is_at_or_before(&self.read_written(middle)?) {
                low = middle;
            } else {
                high = middle;
            }
        }
        // One more entry is read, because it may be the first one after the target.
        let block = self.read_block(low..first_recent.min(high + 1))?;
        let count = block.partition_point(&is_at_or_before);
        Ok(self.cache_block(low, block, count, truncations))
    }

    /// Returns the neighbours in `block`, and keeps the block for the next search. It begins at the slot
    /// `start`, and `count` of its entries are at or before the target. `truncations` is the count from
    /// before it was read.
    fn cache_block(
        &self,
        start: usize,
        block: Vec<[u8; N]>,
        count: usize,
        truncations: u64,
    ) -> Neighbours<N> {
        let mut around = Neighbours::of(&block, start, count);
        let mut cached = self.cached.lock();
        if cached.truncations != truncations {
            return around;
        }
        let first_recent = self.entries.load(Ordering::Acquire) - cached.recent.len();
        // If the block ends where the recent entries begin, the first of those follows its last entry.
        if around.after.is_none() && start + block.len() == first_recent {
            around.after = cached.recent.first().copied();
        }
        cached.searched = block;
        cached.first_searched_slot = start;
        around
    }

    /// Keeps the leading entries that satisfy `is_kept`. It writes nothing, so it works on a full disk.
    pub fn retain(&self, is_kept: impl Fn(&[u8; N]) -> bool) -> io::Result<()> {
        let known = self.entries()?;
        // The cut is guessed to lie at the end.
        let last_kept = self.find_around(|_, entries| entries, is_kept)?.before;
        let kept = last_kept.map_or(0, |(slot, _)| slot + 1);
        let mut cached = self.cached.lock();
        let written = known - cached.unwritten;
        // If the cut lies among the unwritten entries, the file stays as it is.
        if kept > written {
            let kept_recent = cached.recent.len() - (known - kept);
            cached.recent.truncate(kept_recent);
            cached.unwritten = kept - written;
            cached.forget_searched();
            self.entries.store(kept, Ordering::Release);
            return Ok(());
        }
        cached.reset_to(last_kept.map(|(_, entry)| entry));
        self.entries.store(kept, Ordering::Release);
        self.handle.get()?.set_len((kept * N) as u64)
    }

    /// Empties the file, or creates it. Returns whether that has changed the file. A file that is empty
    /// already is not opened.
    pub fn reset(&self) -> io::Result<bool> {
        let mut cached = self.cached.lock();
        self.entries.store(0, Ordering::Release);
        cached.reset_to(None);
        let is_empty = self.handle.file_len().is_ok_and(|length| length == 0);
        if !is_empty {
            self.handle.clear()?;
        }
        Ok(!is_empty)
    }

    /// Writes the unwritten entries, and cuts off the zeros of Kafka's preallocation.
    pub(crate) fn trim_to_valid_size(&self) -> io::Result<()> {
        let expected = (self.entries()? * N) as u64;
        self.write_unwritten(&mut self.cached.lock())?;
        if self.handle.file_len()? != expected {
            self.handle.get()?.set_len(expected)?;
        }
        Ok(())
    }

    /// If the disk is full, this fails and the entries stay in memory, still unwritten.
    pub(crate) fn write_pending(&self) -> io::Result<()> {
        self.write_unwritten(&mut self.cached.lock())
    }

    pub fn sync(&self) -> io::Result<()> {
        self.write_pending()?;
        self.handle.get()?.sync_data()
    }
}
