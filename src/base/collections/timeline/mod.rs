//! The coordinators' one way to undo uncommitted changes. Pure.
//!
//! A shard, which is a coordinator's state for one partition, applies a record before it is appended. The
//! change is noted in an [`UndoLog`] under the record's offset, so that it can be reverted if the append
//! fails; the note is dropped once the record is committed. A [`TimelineMap`] does this for a map, and can
//! also be read as it was at the committed offset.

use std::borrow::Borrow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeBounds;

/// An undo log keeps room for this many entries, so that ordinary writes do not allocate.
const UNDO_CAPACITY_KEPT: usize = 256;

/// Says how to undo each uncommitted change, in the order of the offsets.
#[derive(Debug, Clone)]
pub struct UndoLog<U> {
    entries: VecDeque<(i64, U)>,
    /// The records below this offset are committed.
    committed: i64,
}

impl<U> Default for UndoLog<U> {
    fn default() -> Self {
        Self {
            entries: VecDeque::new(),
            committed: 0,
        }
    }
}

impl<U> UndoLog<U> {
    /// During a load, records are known to be committed before they are applied. They need no undo.
    pub fn is_committed(&self, offset: i64) -> bool {
        offset < self.committed
    }

    pub fn push(&mut self, offset: i64, undo: U) {
        debug_assert!(self.entries.back().is_none_or(|(last, _)| *last <= offset));
        if !self.is_committed(offset) {
            self.entries.push_back((offset, undo));
        }
    }

    /// Removes the entries below `committed` and yields them, oldest first.
    pub fn commit(&mut self, committed: i64) -> impl Iterator<Item = U> {
        self.committed = self.committed.max(committed);
        let end = self.entries.partition_point(|(offset, _)| *offset < committed);
        self.entries.drain(..end).map(|(_, undo)| undo)
    }

    /// Gives back the memory that a burst of changes has left unused.
    pub fn shrink(&mut self) {
        let needed = self.entries.len().max(UNDO_CAPACITY_KEPT);
        if self.entries.capacity() > 4 * needed {
            self.entries.shrink_to(needed);
        }
    }

    /// Removes the entries at and above `from` and yields them, newest first.
    pub fn revert(&mut self, from: i64) -> impl Iterator<Item = U> {
        let start = self.entries.partition_point(|(offset, _)| *offset < from);
        self.entries.drain(start..).rev().map(|(_, undo)| undo)
    }
}

/// A map that remembers its uncommitted changes, which must be made in the order of their offsets.
#[derive(Debug, Clone)]
pub struct TimelineMap<K, V> {
    latest: BTreeMap<K, V>,
    /// For each key with uncommitted changes: their offsets and the value before each, oldest first.
    before: BTreeMap<K, VecDeque<(i64, Option<V>)>>,
    changes: UndoLog<K>,
}

impl<K, V> Default for TimelineMap<K, V> {
    fn default() -> Self {
        Self {
            latest: BTreeMap::new(),
            before: BTreeMap::new(),
            changes: UndoLog::default(),
        }
    }
}

impl<K: Ord + Clone, V> TimelineMap<K, V> {
    /// The latest value.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.latest.get(key)
    }

    /// The value after the records below `committed`.
    pub fn get_at<Q: Ord + ?Sized>(&self, key: &Q, committed: i64) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        // The first change at or above `committed` remembers the value that it has replaced. Without such a
        // change, the latest value is the wanted one.
        let past = self.before.get(key).and_then(|changes| {
            let first = changes.partition_point(|(offset, _)| *offset < committed);
            changes.get(first)
        });
        match past {
            Some((_, value)) => value.as_ref(),
            None => self.latest.get(key),
        }
    }

    /// Latest entries in the order of keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.latest.iter()
    }

    /// Latest entries of a range of keys.
    pub fn range<Q: Ord + ?Sized, R: RangeBounds<Q>>(&self, range: R) -> impl Iterator<Item = (&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.latest.range(range)
    }

    /// The entries of a range of keys after the records below `committed`.
    pub fn range_at<R: RangeBounds<K> + Clone>(&self, range: R, committed: i64) -> Vec<(&K, &V)> {
        let mut keys: Vec<&K> = self
            .latest
            .range(range.clone())
            .map(|(key, _)| key)
            .chain(self.before.range(range).map(|(key, _)| key))
            .collect();
        keys.sort();
        keys.dedup();
        keys.into_iter()
            .filter_map(|key| Some((key, self.get_at(key, committed)?)))
            .collect()
    }

    pub fn len(&self) -> usize {
        self.latest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    fn remember(&mut self, offset: i64, key: K, previous: Option<V>) {
        let history = self.before.entry(key.clone()).or_default();
        history.push_back((offset, previous));
        self.changes.push(offset, key);
    }

    pub fn insert(&mut self, offset: i64, key: K, value: V) {
        if self.changes.is_committed(offset) {
            self.latest.insert(key, value);
        } else {
            let previous = self.latest.insert(key.clone(), value);
            self.remember(offset, key, previous);
        }
    }

    pub fn remove(&mut self, offset: i64, key: &K) {
        let previous = self.latest.remove(key);
        if previous.is_some() && !self.changes.is_committed(offset) {
            self.remember(offset, key.clone(), previous);
        }
    }

    /// Makes the changes below `committed` final, including those that are applied later.
    pub fn commit(&mut self, committed: i64) {
        for key in self.changes.commit(committed) {
            if let Some(history) = self.before.get_mut(&key) {
                history.pop_front();
                if history.is_empty() {
                    self.before.remove(&key);
                }
            }
        }
        self.changes.shrink();
    }

    /// Undoes the changes at and above `offset`.
    pub fn revert(&mut self, offset: i64) {
        for key in self.changes.revert(offset) {
            let Some(history) = self.before.get_mut(&key) else {
                continue;
            };
            let previous = history.pop_back().and_then(|(_, previous)| previous);
            if history.is_empty() {
                self.before.remove(&key);
            }
            match previous {
                Some(value) => self.latest.insert(key, value),
                None => self.latest.remove(&key),
            };
        }
    }
}

#[cfg(test)]
mod timeline_test;
