//! The entries that wait for the next request to one broker. Pure.
//!
//! A response identifies its parts by a key, such as the producer id. A request therefore carries each key
//! once, and a second entry with that key waits for the next request.

use std::collections::{HashSet, VecDeque};
use std::hash::Hash;

const QUEUED_MAX: usize = 10_000;
const BATCH_MAX: usize = 256;

pub(super) struct RequestQueue<T>(VecDeque<T>);

impl<T> RequestQueue<T> {
    pub fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Drops the entry if the queue is full. An entry holds the sender for its answer, so its caller then
    /// sees a failure.
    pub fn push(&mut self, entry: T) {
        if self.0.len() < QUEUED_MAX {
            self.0.push_back(entry);
        }
    }

    /// Takes the oldest entries with distinct keys. `key_of` returns `None` to discard an entry. An entry
    /// waits unless it `is_ready` and `goes_with` the oldest one that is.
    pub fn take_batch<K: Hash + Eq>(
        &mut self,
        key_of: impl Fn(&T) -> Option<K>,
        is_ready: impl Fn(&T, &K) -> bool,
        goes_with: impl Fn(&T, &T) -> bool,
    ) -> Vec<T> {
        let (mut batch, mut postponed) = (Vec::new(), Vec::new());
        let mut keys: HashSet<K> = HashSet::new();
        while batch.len() < BATCH_MAX
            && let Some(entry) = self.0.pop_front()
        {
            let fits = batch.first().is_none_or(|oldest| goes_with(&entry, oldest));
            let Some(key) = key_of(&entry) else {
                continue;
            };
            if fits && is_ready(&entry, &key) && !keys.contains(&key) {
                keys.insert(key);
                batch.push(entry);
            } else {
                postponed.push(entry);
            }
        }
        for entry in postponed.into_iter().rev() {
            self.0.push_front(entry);
        }
        batch
    }
}

#[cfg(test)]
#[path = "request_queue_test.rs"]
mod request_queue_test;
