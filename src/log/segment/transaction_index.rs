//! A segment's transaction index: the aborted transactions whose markers lie in the segment.
//!
//! An entry has 34 bytes: the version (i16, 0), then producer id, first offset, last offset and last stable
//! offset (i64 each). Entries are in the order of their markers. The file is created with the first entry.
//!
//! No checksum covers an entry, and a wrong one would hide records or expose aborted ones. An index with
//! impossible entries is therefore never used: reads fail, and the next start rebuilds it.
//!
//! The first read checks the whole file and keeps a summary of each block of entries. Later reads use the
//! summaries to find the blocks that they need, and check only those again.
//!
//! An entry that a full disk refuses waits in memory, where readers see it. It is written before the next
//! append to the segment. If the process dies first, the recovery finds the marker in the log.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::LogSegment;
use crate::AbortedTransaction;
use crate::dirs::open_file_cache::FileHandle;
use kavka_io::disk::{DiskFile, is_inaccessible, is_no_space};
use kavka_io::no_wait;
use kavka_telemetry::error;

const ENTRY_SIZE: usize = 34;
const BLOCK_ENTRIES: usize = 128;
const BLOCK_SIZE: usize = BLOCK_ENTRIES * ENTRY_SIZE;

const CURRENT_VERSION: i16 = 0;

/// The derived order is by first offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbortedTxn {
    pub first_offset: i64,
    pub producer_id: i64,
    /// The offset of the marker.
    pub last_offset: i64,
    /// The last stable offset just after the marker. A read that ends below it needs no later entry.
    pub last_stable_offset: i64,
}

impl AbortedTxn {
    pub fn as_aborted_transaction(&self) -> AbortedTransaction {
        AbortedTransaction {
            producer_id: self.producer_id,
            first_offset: self.first_offset,
        }
    }

    pub(crate) fn encode(&self) -> [u8; ENTRY_SIZE] {
        let mut entry = [0u8; ENTRY_SIZE];
        let mut rest = &mut entry[..];
        rest.put_i16(CURRENT_VERSION);
        rest.put_i64(self.producer_id);
        rest.put_i64(self.first_offset);
        rest.put_i64(self.last_offset);
        rest.put_i64(self.last_stable_offset);
        entry
    }

    pub fn decode(mut entry: &[u8]) -> Option<Self> {
        if entry.len() != ENTRY_SIZE {
            return None;
        }
        let version = entry.get_i16();
        if version != CURRENT_VERSION {
            return None;
        }
        let mut txn = Self {
            producer_id: entry.get_i64(),
            first_offset: entry.get_i64(),
            last_offset: entry.get_i64(),
            last_stable_offset: entry.get_i64(),
        };
        // The last stable offset can be at most the offset after the marker. An Apache Kafka follower may
        // have stored a higher one: the start of a transaction that came later in the same fetch.
        txn.last_stable_offset = txn.last_stable_offset.min(txn.last_offset.saturating_add(1));
        Some(txn)
    }
}

/// True if the entries are consistent and in order, and their markers lie in `markers`.
fn are_possible(entries: &[AbortedTxn], markers: Range<i64>) -> bool {
    let is_consistent = |txn: &AbortedTxn| {
        txn.producer_id >= 0
            && (0..txn.last_offset).contains(&txn.first_offset)
            && markers.contains(&txn.last_offset)
            && txn.last_stable_offset >= 0
    };
    entries.iter().all(is_consistent)
        && entries.is_sorted_by(|a, b| {
            a.last_offset < b.last_offset && a.last_stable_offset <= b.last_stable_offset
        })
}

/// Describes a full block of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BlockSummary {
    first_offset_min: i64,
    last: AbortedTxn,
}

impl BlockSummary {
    /// Returns `None` if the block is not full.
    fn of(entries: &[AbortedTxn]) -> Option<Self> {
        Some(Self {
            first_offset_min: entries.iter().map(|txn| txn.first_offset).min()?,
            last: *entries.get(BLOCK_ENTRIES - 1)?,
        })
    }
}

/// Collects the aborted transactions that overlap `offsets`, from entries that come in order.
struct OverlapSearch {
    offsets: Range<i64>,
    found: Vec<AbortedTxn>,
    /// No later entry can overlap, because the last stable offset has reached the end of `offsets`.
    is_complete: bool,
}

impl OverlapSearch {
    fn collect_from(&mut self, entries: &[AbortedTxn]) {
        for txn in entries {
            if txn.last_offset >= self.offsets.start && txn.first_offset < self.offsets.end {
                self.found.push(*txn);
            }
            if txn.last_stable_offset >= self.offsets.end {
                self.is_complete = true;
                return;
            }
        }
    }
}

#[derive(Debug)]
pub struct TransactionIndex {
    handle: Arc<FileHandle>,
    base_offset: i64,
    /// True if the file exists.
    present: AtomicBool,
    /// Entries that are not in the file yet. This lock is never held during I/O.
    pending: Mutex<Vec<AbortedTxn>>,
    /// Held while pending entries are written or truncated.
    writing: Mutex<()>,
    /// Describes the file's full blocks, from the first on. The file shrinks only under this lock, which
    /// appends never take.
    summaries: RwLock<Vec<BlockSummary>>,
    was_found_damaged: AtomicBool,
}

impl TransactionIndex {
    pub fn new(handle: Arc<FileHandle>, base_offset: i64, present: bool) -> Self {
        Self {
            handle,
            base_offset,
            present: AtomicBool::new(present),
            pending: Mutex::default(),
            writing: Mutex::default(),
            summaries: RwLock::default(),
            was_found_damaged: AtomicBool::new(false),
        }
    }

    pub fn handle(&self) -> &Arc<FileHandle> {
        &self.handle
    }

    pub fn is_present(&self) -> bool {
        self.present.load(Ordering::Acquire)
    }

    pub fn was_found_damaged(&self) -> bool {
        self.was_found_damaged.load(Ordering::Acquire)
    }

    /// Returns all entries. Fails with `InvalidData` if the file is damaged.
    pub fn all(&self) -> io::Result<Vec<AbortedTxn>> {
        // The pending entries are copied before the file is read, so that none is missed on its way there.
        let mut pending = self.pending.lock().clone();
        let mut all = self.written()?;
        pending.retain(|txn| !all.contains(txn));
        all.append(&mut pending);
        Ok(all)
    }

    fn written(&self) -> io::Result<Vec<AbortedTxn>> {
        self.read_file(i64::MAX)?.ok_or_else(|| self.report_damage())
    }

    /// Notes and logs the damage once, and returns the error for the caller.
    fn report_damage(&self) -> io::Error {
        if !self.was_found_damaged.swap(true, Ordering::AcqRel) {
            error!(
                "{} is damaged or unreadable, and read_committed fetches that need it get \
                 CORRUPT_MESSAGE. Restart the node to rebuild it",
                self.handle.path().display()
            );
        }
        io::Error::new(io::ErrorKind::InvalidData, "damaged transaction index")
    }

    /// Returns what the file has of a block. `previous` is the last entry before it.
    fn read_block(
        &self,
        file: &dyn DiskFile,
        number: usize,
        previous: Option<AbortedTxn>,
    ) -> io::Result<Vec<AbortedTxn>> {
        let mut bytes = [0u8; BLOCK_SIZE];
        let read = file.read_at(&mut bytes, (number * BLOCK_SIZE) as u64)?;
        // `previous` is checked with the block, so that the order also holds across blocks, and then dropped.
        let mut entries: Vec<AbortedTxn> = Vec::new();
        entries.extend(previous);
        for entry in bytes[..read].chunks_exact(ENTRY_SIZE) {
            entries.push(AbortedTxn::decode(entry).ok_or_else(|| self.report_damage())?);
        }
        if !are_possible(&entries, self.base_offset..i64::MAX) {
            return Err(self.report_damage());
        }
        if previous.is_some() {
            entries.remove(0);
        }
        Ok(entries)
    }

    /// Returns the summaries, after adding those of the blocks that have become full.
    fn update_summaries(&self, file: &dyn DiskFile) -> io::Result<RwLockReadGuard<'_, Vec<BlockSummary>>> {
        let full_blocks = || file.len().map(|length| (length / BLOCK_SIZE as u64) as usize);
        let summaries = no_wait::lock(self.summaries.try_read(), || self.summaries.read())?;
        if summaries.len() == full_blocks()? {
            return Ok(summaries);
        }
        drop(summaries);
        let mut summaries = self.summaries.write();
        summaries.truncate(full_blocks()?);
        loop {
            let previous = summaries.last().map(|block| block.last);
            match BlockSummary::of(&self.read_block(file, summaries.len(), previous)?) {
                Some(summary) => summaries.push(summary),
                None => return Ok(RwLockWriteGuard::downgrade(summaries)),
            }
        }
    }

    /// Returns `None` if the file is inaccessible or impossible for a segment that ends at `end_offset`.
    fn read_file(&self, end_offset: i64) -> io::Result<Option<Vec<AbortedTxn>>> {
        if !self.is_present() {
            return Ok(Some(Vec::new()));
        }
        let file = match self.handle.get() {
            Err(error) if is_inaccessible(&error) => return Ok(None),
            opened => opened?,
        };
        let mut bytes = vec![0u8; file.len()? as usize];
        let read = file.read_at(&mut bytes, 0)?;
        let entries: Option<Vec<_>> = bytes[..read]
            .chunks_exact(ENTRY_SIZE)
            .map(AbortedTxn::decode)
            .collect();
        Ok(entries.filter(|entries| are_possible(entries, self.base_offset..end_offset)))
    }

    /// True if the file holds only whole entries that are possible in a segment that ends at `end_offset`.
    pub fn sanity_check(&self, end_offset: i64) -> io::Result<bool> {
        if !self.is_present() {
            return Ok(true);
        }
        Ok(
            self.read_file(end_offset)?.is_some()
                && self.handle.file_len()?.is_multiple_of(ENTRY_SIZE as u64),
        )
    }

    /// Succeeds on a full disk too, because the marker is in the log already.
    pub fn append(&self, txn: &AbortedTxn) -> io::Result<()> {
        self.pending.lock().push(*txn);
        match self.write_pending() {
            Err(error) if is_no_space(&error) => Ok(()),
            result => result,
        }
    }

    pub fn write_pending(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let pending = self.pending.lock().clone();
        for txn in pending {
            if !self.is_present() {
                self.handle.create()?;
                self.present.store(true, Ordering::Release);
            }
            // The entry overwrites what a failed write may have left.
            let length = self.handle.file_len()?;
            let end_of_whole_entries = length - length % ENTRY_SIZE as u64;
            self.handle.write(&[&txn.encode()], end_of_whole_entries)?;
            self.pending.lock().remove(0);
        }
        Ok(())
    }

    /// Returns the aborted transactions that overlap `fetch_offset..upper_bound`, and true if later segments
    /// cannot hold more of them.
    pub fn collect_aborted_txns(
        &self,
        fetch_offset: i64,
        upper_bound: i64,
    ) -> io::Result<(Vec<AbortedTxn>, bool)> {
        // The pending entries are copied before the file is read, so that none is missed on its way there.
        let mut pending = self.pending.lock().clone();
        let mut search = OverlapSearch {
            offsets: fetch_offset..upper_bound,
            found: Vec::new(),
            is_complete: false,
        };
        if self.is_present() {
            let last_written = self.search_file(&mut search)?;
            // A pending entry that was written meanwhile must not be collected twice.
            pending.retain(|txn| last_written.is_none_or(|last| txn.last_offset > last.last_offset));
        }
        if !search.is_complete {
            search.collect_from(&pending);
        }
        Ok((search.found, search.is_complete))
    }

    /// Feeds `search` with blocks until it is complete or the file ends. Returns the last entry that the walk
    /// has reached.
    fn search_file(&self, search: &mut OverlapSearch) -> io::Result<Option<AbortedTxn>> {
        let file = match self.handle.get() {
            Err(error) if is_inaccessible(&error) => return Err(self.report_damage()),
            opened => opened?,
        };
        let summaries = self.update_summaries(&*file)?;
        let first = summaries.partition_point(|block| block.last.last_offset < search.offsets.start);
        let mut last = summaries[..first].last().map(|block| block.last);
        for number in first.. {
            let entries = match summaries.get(number) {
                // All transactions of this block began after the range, so it need not be read. Its last
                // entry still tells whether the search is complete. While one transaction stays open, many
                // such blocks can follow.
                Some(summary) if summary.first_offset_min >= search.offsets.end => vec![summary.last],
                Some(summary) => {
                    let entries = self.read_block(&*file, number, last)?;
                    if BlockSummary::of(&entries) != Some(*summary) {
                        return Err(self.report_damage());
                    }
                    entries
                }
                // This block was not full when the summaries were made.
                None => self.read_block(&*file, number, last)?,
            };
            search.collect_from(&entries);
            last = entries.last().copied().or(last);
            let is_end_of_file = number >= summaries.len() && entries.len() < BLOCK_ENTRIES;
            if search.is_complete || is_end_of_file {
                break;
            }
        }
        Ok(last)
    }

    /// Removes the transactions whose markers are at or above `offset`.
    pub fn truncate_to(&self, offset: i64) -> io::Result<()> {
        let _writing = self.writing.lock();
        let written = self.written()?;
        self.pending.lock().retain(|txn| txn.last_offset < offset);
        let kept = written.partition_point(|txn| txn.last_offset < offset);
        if kept < written.len() {
            let mut summaries = self.summaries.write();
            summaries.truncate(kept / BLOCK_ENTRIES);
            self.handle.get()?.set_len((kept * ENTRY_SIZE) as u64)?;
        }
        Ok(())
    }

    pub fn reset(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let mut summaries = self.summaries.write();
        summaries.clear();
        self.pending.lock().clear();
        self.was_found_damaged.store(false, Ordering::Release);
        if self.is_present() {
            self.handle.clear()
        } else {
            Ok(())
        }
    }

    /// Skips a damaged index. Its file may be gone, which must not fail a shutdown, and a start rebuilds it.
    pub fn sync(&self) -> io::Result<()> {
        if self.is_present() && !self.was_found_damaged() {
            self.handle.sync()
        } else {
            Ok(())
        }
    }
}

/// Returns the aborted transactions that overlap `offsets`. The first segment holds the first offset.
pub(crate) fn collect_aborted(
    segments: &[Arc<LogSegment>],
    offsets: Range<i64>,
) -> io::Result<Vec<AbortedTxn>> {
    let mut aborted = Vec::new();
    for segment in segments {
        let (found, is_complete) = segment
            .txn_index
            .collect_aborted_txns(offsets.start, offsets.end)?;
        aborted.extend(found);
        if is_complete {
            break;
        }
    }
    Ok(aborted)
}

#[cfg(test)]
#[path = "transaction_index_test.rs"]
mod transaction_index_test;
