//! Remembers how far the read of an offset has come, and where reads have ended.
//!
//! A reader that comes back for the next offset therefore needs no index, and one that had to wait does not
//! begin again, whatever was evicted meanwhile.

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
    /// Each cursor with its key in `by_turn`.
    by_key: BTreeMap<Key, (Cursor, u64)>,
    /// Each `put` takes the next number, its turn. So the cursor that was stored longest ago comes first.
    by_turn: BTreeMap<u64, (Key, Instant)>,
    turns: u64,
    count_max: usize,
    /// The partitions that were read since the last sweep, and how many were read in the interval
    /// before it. The read-ahead divides its memory among them.
    partitions: (BTreeSet<(Uuid, i32)>, usize),
}

impl Cursors {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            by_key: BTreeMap::new(),
            by_turn: BTreeMap::new(),
            turns: 0,
            count_max: bytes_max / CURSOR_BYTES,
            partitions: (BTreeSet::new(), 0),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.by_key.len() * CURSOR_BYTES
    }

    pub(super) fn partitions_being_read(&self) -> usize {
        self.partitions.0.len().max(self.partitions.1).max(1)
    }

    pub(super) fn get(&self, key: Key) -> Option<Cursor> {
        self.by_key.get(&key).map(|(cursor, _)| *cursor)
    }

    pub(super) fn put(&mut self, key: Key, cursor: Cursor) {
        self.remove(key);
        self.turns += 1;
        self.by_key.insert(key, (cursor, self.turns));
        self.by_turn.insert(self.turns, (key, Instant::now()));
        self.partitions.0.insert((key.0.topic_id, key.0.partition));
        // This drops the cursors beyond `count_max`.
        self.drop_oldest_while(|surplus, _| surplus > 0);
    }

    pub(super) fn remove(&mut self, key: Key) {
        if let Some((_, turn)) = self.by_key.remove(&key) {
            self.by_turn.remove(&turn);
        }
    }

    pub(super) fn sweep(&mut self) {
        self.partitions = (BTreeSet::new(), self.partitions.0.len());
        self.drop_oldest_while(|_, used_at| used_at.elapsed() >= IDLE_TIME);
    }

    /// `goes` gets the number of cursors beyond `count_max`, and the last use of the oldest.
    fn drop_oldest_while(&mut self, goes: impl Fn(usize, Instant) -> bool) {
        while let Some((_, &(key, used_at))) = self.by_turn.first_key_value()
            && goes(self.by_key.len().saturating_sub(self.count_max), used_at)
        {
            self.remove(key);
        }
    }
}
