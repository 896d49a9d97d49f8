//! A segment's transaction index: the aborted transactions whose markers lie in the segment.
//!
//! An entry has 34 bytes: the version (i16, 0), then producer id, first offset, last offset and last stable
//! offset (i64 each). Entries are in the order of their markers. The file is created with the first entry.
//!
//! The file has no checksum, and a wrong entry would hide records or expose aborted ones. So memory holds a
//! summary and a checksum of each block of entries, and a start compares those with the inventory. A read
//! finds its blocks by the summaries, and checks them. After a mismatch, reads fail until the index is
//! rebuilt.
//!
//! An entry that a full disk refuses waits in memory, where readers see it. It is written before the next
//! append to the segment. If the process dies first, the recovery finds the marker in the log.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, BufMut};
use parking_lot::{Mutex, RwLock};

use super::LogSegment;
use crate::AbortedTransaction;
use crate::dirs::open_file_cache::FileHandle;
use crate::error::is_unreadable;
use kavka_io::disk::{is_inaccessible, is_no_space};
use kavka_io::no_wait;
use kavka_telemetry::warn;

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

/// Describes a block of entries. Only the last block of a file can have fewer than `BLOCK_ENTRIES`.
#[derive(Debug, Clone, Copy)]
struct BlockSummary {
    entries: usize,
    checksum: u32,
    first_offset_min: i64,
    last: AbortedTxn,
}

/// What the index must hold.
#[derive(Debug, Default)]
struct IndexContent {
    blocks: Vec<BlockSummary>,
    /// Entries that are not in the file yet.
    pending: Vec<AbortedTxn>,
}

impl IndexContent {
    /// Notes that the file has these entries behind its earlier ones.
    fn add_written(&mut self, bytes: &[u8]) {
        let (entries, _) = bytes.as_chunks::<ENTRY_SIZE>();
        for (entry, txn) in entries.iter().zip(decode_all(bytes)) {
            let open = self.blocks.pop_if(|block| block.entries < BLOCK_ENTRIES);
            self.blocks.push(BlockSummary {
                entries: open.map_or(0, |block| block.entries) + 1,
                checksum: crc32c::crc32c_append(open.map_or(0, |block| block.checksum), entry),
                first_offset_min: open
                    .map_or(i64::MAX, |block| block.first_offset_min)
                    .min(txn.first_offset),
                last: txn,
            });
        }
    }

    fn written_bytes(&self) -> u64 {
        let in_last = self.blocks.last().map_or(0, |block| block.entries * ENTRY_SIZE);
        (self.blocks.len().saturating_sub(1) * BLOCK_SIZE + in_last) as u64
    }
}

/// It ends before the first entry that is cut short or of another version.
fn decode_all(bytes: &[u8]) -> Vec<AbortedTxn> {
    bytes.chunks(ENTRY_SIZE).map_while(AbortedTxn::decode).collect()
}

fn is_lost(error: &io::Error) -> bool {
    is_inaccessible(error) || is_unreadable(error)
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
    /// This lock is never held during I/O.
    content: Mutex<IndexContent>,
    /// Held while the file changes.
    writing: Mutex<()>,
    /// Written entries go only under this lock. Reads share it, and appends never take it.
    shrinking: RwLock<()>,
    was_found_damaged: AtomicBool,
}

impl TransactionIndex {
    /// If the file is `present`, `load` must follow.
    pub fn new(handle: Arc<FileHandle>, base_offset: i64, present: bool) -> Self {
        Self {
            handle,
            base_offset,
            present: AtomicBool::new(present),
            content: Mutex::default(),
            writing: Mutex::default(),
            shrinking: RwLock::default(),
            was_found_damaged: AtomicBool::new(false),
        }
    }

    pub fn handle(&self) -> &Arc<FileHandle> {
        &self.handle
    }

    pub(crate) fn is_present(&self) -> bool {
        self.present.load(Ordering::Acquire)
    }

    pub(crate) fn was_found_damaged(&self) -> bool {
        self.was_found_damaged.load(Ordering::Acquire)
    }

    /// True if the segment surely has no aborted transaction.
    pub fn is_empty(&self) -> bool {
        let content = self.content.lock();
        content.blocks.is_empty() && content.pending.is_empty() && !self.was_found_damaged()
    }

    /// Reads the file at a start. It counts as damaged unless it holds only whole entries that are possible
    /// in a segment that ends at `end_offset`.
    pub fn load(&self, end_offset: i64) -> io::Result<()> {
        if !self.is_present() {
            return Ok(());
        }
        let bytes = match self.handle.disk().read(&self.handle.path()) {
            Err(error) if is_lost(&error) => None,
            bytes => Some(bytes?),
        };
        let bytes = bytes.filter(|bytes| {
            let entries = decode_all(bytes);
            entries.len() * ENTRY_SIZE == bytes.len() && are_possible(&entries, self.base_offset..end_offset)
        });
        self.set_written(bytes.as_deref().unwrap_or_default());
        self.was_found_damaged.store(bytes.is_none(), Ordering::Release);
        Ok(())
    }

    fn set_written(&self, bytes: &[u8]) {
        let mut content = IndexContent::default();
        content.add_written(bytes);
        *self.content.lock() = content;
        self.was_found_damaged.store(false, Ordering::Release);
    }

    /// Stands for what the file must hold. It is `None` if the index is damaged.
    pub fn checksum(&self) -> Option<u32> {
        let add = |sum, block: &BlockSummary| crc32c::crc32c_append(sum, &block.checksum.to_be_bytes());
        (!self.was_found_damaged()).then(|| self.content.lock().blocks.iter().fold(0, add))
    }

    /// Makes the index count as damaged unless it has the checksum that an earlier process has found.
    pub(crate) fn expect_checksum(&self, expected: Option<u32>) {
        if self.checksum() != expected {
            self.was_found_damaged.store(true, Ordering::Release);
        }
    }

    /// Reads the whole file, and returns false if it is damaged.
    pub fn check(&self) -> io::Result<bool> {
        match self.all() {
            Err(_) if self.was_found_damaged() => Ok(false),
            all => all.map(|_| true),
        }
    }

    /// Returns all entries. Fails with `InvalidData` if the file is damaged.
    pub fn all(&self) -> io::Result<Vec<AbortedTxn>> {
        Ok(self.collect_aborted_txns(i64::MIN, i64::MAX)?.0)
    }

    /// Notes and logs the damage once, and returns the error for the caller.
    fn report_damage(&self) -> io::Error {
        if !self.was_found_damaged.swap(true, Ordering::AcqRel) {
            warn!(
                "rebuilding {}, which is damaged or unreadable",
                self.handle.path().display()
            );
        }
        io::Error::new(io::ErrorKind::InvalidData, "damaged transaction index")
    }

    fn read_block(&self, number: usize, block: &BlockSummary) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; block.entries * ENTRY_SIZE];
        let file = self.handle.get();
        match file.and_then(|file| file.read_at(&mut bytes, (number * BLOCK_SIZE) as u64)) {
            Ok(read) if read == bytes.len() && crc32c::crc32c(&bytes) == block.checksum => Ok(bytes),
            Err(error) if !is_lost(&error) => Err(error),
            _ => Err(self.report_damage()),
        }
    }

    /// Succeeds on a full disk too, because the marker is in the log already.
    pub fn append(&self, txn: &AbortedTxn) -> io::Result<()> {
        self.content.lock().pending.push(*txn);
        match self.write_pending() {
            Err(error) if is_no_space(&error) => Ok(()),
            result => result,
        }
    }

    pub(crate) fn write_pending(&self) -> io::Result<()> {
        let _writing = self.writing.lock();
        let pending = self.content.lock().pending.clone();
        for txn in pending {
            if !self.is_present() {
                self.handle.create()?;
                self.present.store(true, Ordering::Release);
            }
            // The entry overwrites what a failed write may have left.
            let (entry, position) = (txn.encode(), self.content.lock().written_bytes());
            match self.handle.write(&[&entry], position) {
                // The rebuild finds the marker in the log.
                Err(error) if is_inaccessible(&error) => drop(self.report_damage()),
                written => written?,
            }
            let mut content = self.content.lock();
            content.pending.remove(0);
            content.add_written(&entry);
        }
        Ok(())
    }

    /// Returns the aborted transactions that overlap `fetch_offset..upper_bound`, and true if later segments
    /// cannot hold more of them.
    pub(crate) fn collect_aborted_txns(
        &self,
        fetch_offset: i64,
        upper_bound: i64,
    ) -> io::Result<(Vec<AbortedTxn>, bool)> {
        let mut search = OverlapSearch {
            offsets: fetch_offset..upper_bound,
            found: Vec::new(),
            is_complete: false,
        };
        if !self.is_empty() {
            self.search(&mut search)?;
        }
        Ok((search.found, search.is_complete))
    }

    /// Feeds `search` with blocks until it is complete, and then with the pending entries.
    fn search(&self, search: &mut OverlapSearch) -> io::Result<()> {
        let _shrinking = no_wait::lock(self.shrinking.try_read(), || self.shrinking.read())?;
        if self.was_found_damaged() {
            return Err(self.report_damage());
        }
        // Appends go on meanwhile, but they change only the last block and the pending entries.
        let content = self.content.lock();
        let (count, last, pending) = (
            content.blocks.len(),
            content.blocks.last().copied(),
            content.pending.clone(),
        );
        let first = content
            .blocks
            .partition_point(|block| block.last.last_offset < search.offsets.start);
        drop(content);
        for number in first..count {
            let block = last.filter(|_| number + 1 == count);
            let block = block.unwrap_or_else(|| self.content.lock().blocks[number]);
            // If all transactions of a block began after the range, it need not be read. Its last entry still
            // tells whether the search is complete. While one transaction stays open, many such blocks
            // follow.
            match block.first_offset_min >= search.offsets.end {
                true => search.collect_from(&[block.last]),
                false => search.collect_from(&decode_all(&self.read_block(number, &block)?)),
            }
            if search.is_complete {
                return Ok(());
            }
        }
        search.collect_from(&pending);
        Ok(())
    }

    /// Removes the transactions whose markers are at or above `offset`.
    pub fn truncate_to(&self, offset: i64) -> io::Result<()> {
        let _locks = (self.writing.lock(), self.shrinking.write());
        let mut content = self.content.lock();
        content.pending.retain(|txn| txn.last_offset < offset);
        let number = content
            .blocks
            .partition_point(|block| block.last.last_offset < offset);
        let Some(block) = content.blocks.get(number).copied() else {
            return Ok(());
        };
        drop(content);
        let bytes = self.read_block(number, &block)?;
        let kept = decode_all(&bytes).partition_point(|txn| txn.last_offset < offset) * ENTRY_SIZE;
        self.handle.get()?.set_len((number * BLOCK_SIZE + kept) as u64)?;
        let mut content = self.content.lock();
        content.blocks.truncate(number);
        content.add_written(&bytes[..kept]);
        Ok(())
    }

    pub fn reset(&self) -> io::Result<()> {
        let _locks = (self.writing.lock(), self.shrinking.write());
        self.set_written(&[]);
        if self.is_present() {
            self.handle.clear()
        } else {
            Ok(())
        }
    }

    /// Atomically and durably puts a new file with these entries in the place of the old one.
    pub fn replace(&self, entries: &[AbortedTxn]) -> io::Result<()> {
        let _locks = (self.writing.lock(), self.shrinking.write());
        let bytes = Vec::from_iter(entries.iter().flat_map(AbortedTxn::encode));
        self.handle.disk().write_atomically(&self.handle.path(), &bytes)?;
        self.handle.close();
        self.present.store(true, Ordering::Release);
        self.set_written(&bytes);
        Ok(())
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
