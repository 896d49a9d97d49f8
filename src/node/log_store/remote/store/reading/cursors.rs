//! Keeps the cursors, so that a read that continues an earlier one needs no index.
//!
//! A finished read leaves a cursor for the next offset, so a reader that comes back for that offset needs no
//! index. A read that has to wait leaves a cursor for its own offset, so it does not begin again, whatever
//! was evicted meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use uuid::Uuid;

use super::walk::Place;
use super::{IDLE_TIME, SegmentKey};

/// About the memory that one cursor takes in the two maps.
const CURSOR_BYTES: usize = 384;

/// A segment, and the offset at which a read begins.
type Key = (SegmentKey, i64);

#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor {
    /// The position in the segment at which the read goes on.
    pub(super) place: Place,
    /// How many bytes are read ahead.
    pub(super) window: u64,
    /// How many downloads of the bytes at this place were started without the reader getting them.
    pub(super) loads: u32,
}

pub(super) struct Cursors {
    /// Each cursor with its key in `by_age`.
    by_key: BTreeMap<Key, (Cursor, u64)>,
    /// Each `put` takes the next number as its key here, so the oldest cursor comes first.
    by_age: BTreeMap<u64, (Key, Instant)>,
    puts: u64,
    count_max: usize,
    /// The partitions that were read since the last sweep. The read-ahead divides its memory among them.
    partitions: BTreeSet<(Uuid, i32)>,
    /// How many partitions were read in the interval before the last sweep.
    earlier_partition_count: usize,
}

impl Cursors {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            by_key: BTreeMap::new(),
            by_age: BTreeMap::new(),
            puts: 0,
            count_max: bytes_max / CURSOR_BYTES,
            partitions: BTreeSet::new(),
            earlier_partition_count: 0,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.by_key.len() * CURSOR_BYTES
    }

    pub(super) fn partitions_being_read(&self) -> usize {
        self.partitions.len().max(self.earlier_partition_count).max(1)
    }

    pub(super) fn get(&self, key: Key) -> Option<Cursor> {
        self.by_key.get(&key).map(|(cursor, _)| *cursor)
    }

    pub(super) fn put(&mut self, key: Key, cursor: Cursor) {
        self.remove(key);
        self.puts += 1;
        self.by_key.insert(key, (cursor, self.puts));
        self.by_age.insert(self.puts, (key, Instant::now()));
        let (segment, _) = key;
        self.partitions.insert((segment.topic_id, segment.partition));
        while self.by_key.len() > self.count_max
            && let Some((oldest, _)) = self.oldest()
        {
            self.remove(oldest);
        }
    }

    pub(super) fn remove(&mut self, key: Key) {
        if let Some((_, number)) = self.by_key.remove(&key) {
            self.by_age.remove(&number);
        }
    }

    /// Begins a new interval for the count of partitions, and drops the cursors not put for `IDLE_TIME`.
    pub(super) fn sweep(&mut self) {
        self.earlier_partition_count = self.partitions.len();
        self.partitions.clear();
        while let Some((oldest, used_at)) = self.oldest()
            && used_at.elapsed() >= IDLE_TIME
        {
            self.remove(oldest);
        }
    }

    fn oldest(&self) -> Option<(Key, Instant)> {
        self.by_age.values().next().copied()
    }
}
