//! A map of what clients have used, which stays bounded although clients choose its keys. Pure.
//!
//! The map has two generations, and a use moves a sensor into the current one. So a sensor that nobody uses
//! during a whole generation is forgotten.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use kavka_io::clock::MonotonicMs;

/// A generation ends with this many sensors.
pub(super) const GENERATION_SENSORS_MAX: usize = 25_000;
/// By default a generation also ends after the time for which Kafka keeps an idle sensor.
pub(super) const GENERATION_MS: i64 = 3_600_000;

/// Passes a key on as its own hash. It is for keys that are hashes already, with a seed that no client knows.
#[derive(Debug, Default)]
pub(super) struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Debug)]
pub(super) struct Sensors<K, V, S = RandomState> {
    current: HashMap<K, V, S>,
    previous: HashMap<K, V, S>,
    began_ms: MonotonicMs,
    generation_ms: i64,
}

impl<K, V, S: Default> Default for Sensors<K, V, S> {
    fn default() -> Self {
        Self::new(GENERATION_MS)
    }
}

impl<K, V, S: Default> Sensors<K, V, S> {
    pub(super) fn new(generation_ms: i64) -> Self {
        Self {
            current: HashMap::default(),
            previous: HashMap::default(),
            began_ms: MonotonicMs::START,
            generation_ms,
        }
    }
}

impl<K: Hash + Eq, V, S: BuildHasher + Default> Sensors<K, V, S> {
    pub(super) fn get_or_create(
        &mut self,
        now_ms: MonotonicMs,
        key: K,
        create: impl FnOnce() -> V,
    ) -> &mut V {
        self.expire(now_ms);
        let entry = self.current.entry(key);
        entry.or_insert_with_key(|key| self.previous.remove(key).unwrap_or_else(create))
    }

    pub(super) fn all(&mut self, now_ms: MonotonicMs) -> impl Iterator<Item = (&K, &V)> {
        self.expire(now_ms);
        self.current.iter().chain(&self.previous)
    }

    /// Begins a new generation if the current one is full or old, which drops the previous one.
    fn expire(&mut self, now_ms: MonotonicMs) {
        if self.current.len() >= GENERATION_SENSORS_MAX || now_ms - self.began_ms >= self.generation_ms {
            self.previous = std::mem::take(&mut self.current);
            self.began_ms = now_ms;
        }
    }
}
