//! Maps each key in the dirty part of a log to its latest offset (Kafka's SkimpyOffsetMap).
//!
//! An entry has 24 bytes however long its key is: a hash of 128 bits and the offset. Two keys with the same
//! hash would lose a record. The hash is SipHash with a random key, so nobody can construct such keys, and
//! their chance among n keys is about n^2 / 2^129.
//!
//! The caller puts the keys in the order of the log, so a later offset replaces an earlier one.

use std::hash::{BuildHasher, Hasher, RandomState};

use super::table_memory::TableMemory;
use kavka_record::RecordError;
use kavka_record::reader::{Field, Part, StreamedRecord};

/// An entry is as large as in Kafka, so the same buffer holds the same number of keys.
pub(crate) const BYTES_PER_ENTRY: usize = 24;

/// The two halves of the hash, and the offset plus one. The memory begins as zeros, and adding one lets
/// offset 0 differ from a free slot.
type Slot = [u64; 3];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyHash(u64, u64);

impl KeyHash {
    /// A hasher gives only 64 bits, so the second half is the hash of the key with one more byte.
    fn of(mut hasher: impl Hasher) -> Self {
        let first = hasher.finish();
        hasher.write_u8(1);
        Self(first, hasher.finish())
    }
}

#[derive(Debug)]
pub(crate) struct OffsetMap {
    slots: TableMemory,
    entries: usize,
    entries_max: usize,
    hasher: RandomState,
    latest_offset: i64,
}

impl OffsetMap {
    /// How many keys a buffer of `bytes` takes when it may be filled up to `load_factor`.
    pub fn capacity_of(bytes: usize, load_factor: f64) -> usize {
        ((bytes / BYTES_PER_ENTRY) as f64 * load_factor) as usize
    }

    /// Allocates space for `keys_max` keys, so that a small dirty part costs little memory.
    pub fn new(keys_max: usize, load_factor: f64) -> Self {
        // At least one slot always stays free, which ends every search.
        let slots = (keys_max as f64 / load_factor.clamp(0.01, 1.0)) as usize + 1;
        Self {
            slots: TableMemory::zeroed(slots * BYTES_PER_ENTRY),
            entries: 0,
            entries_max: keys_max,
            hasher: RandomState::new(),
            latest_offset: -1,
        }
    }

    /// Reads the record to its end. Returns the hash of its key, and true if it has a value.
    pub fn read(&self, record: StreamedRecord<'_, '_>) -> Result<(Option<KeyHash>, bool), RecordError> {
        // SipHash gives the same result however the key is cut into pieces.
        let mut hasher = self.hasher.build_hasher();
        let shape = record.visit(|part| {
            if let Part::Piece(Field::Key, piece) = part {
                hasher.write(piece);
            }
        })?;
        // A null key or value has a negative size.
        let hash = (shape.key_size >= 0).then(|| KeyHash::of(hasher));
        Ok((hash, shape.value_size >= 0))
    }

    #[cfg(test)]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key);
        KeyHash::of(hasher)
    }

    #[cfg(test)]
    pub fn put(&mut self, key: &[u8], offset: i64) -> bool {
        self.put_hash(self.hash(key), offset)
    }

    #[cfg(test)]
    pub fn get(&self, key: &[u8]) -> Option<i64> {
        self.offset_of(self.hash(key))
    }

    fn slot(&self, index: usize) -> Slot {
        let (words, _) = self.slots[index * BYTES_PER_ENTRY..][..BYTES_PER_ENTRY].as_chunks();
        [words[0], words[1], words[2]].map(u64::from_ne_bytes)
    }

    fn set_slot(&mut self, index: usize, slot: Slot) {
        let bytes = &mut self.slots[index * BYTES_PER_ENTRY..][..BYTES_PER_ENTRY];
        bytes.copy_from_slice(slot.map(u64::to_ne_bytes).as_flattened());
    }

    /// Returns `None` for a free slot.
    fn offset_at(&self, index: usize) -> Option<i64> {
        match self.slot(index) {
            [_, _, 0] => None,
            [_, _, offset_plus_one] => Some((offset_plus_one - 1) as i64),
        }
    }

    /// Returns the slot that holds this hash, or the free slot where it belongs.
    fn find(&self, KeyHash(first, second): KeyHash) -> usize {
        let count = self.slots.len() / BYTES_PER_ENTRY;
        // This scales the hash to `0..count` without a division.
        let mut index = ((u128::from(first) * count as u128) >> 64) as usize;
        loop {
            let [stored_first, stored_second, offset_plus_one] = self.slot(index);
            let is_free = offset_plus_one == 0;
            if is_free || (stored_first == first && stored_second == second) {
                return index;
            }
            index = if index + 1 == count { 0 } else { index + 1 };
        }
    }

    /// Sets the key's offset. Returns false if the key is new and the map is full.
    pub fn put_hash(&mut self, hash: KeyHash, offset: i64) -> bool {
        let index = self.find(hash);
        if self.offset_at(index).is_none() {
            if self.entries >= self.entries_max {
                return false;
            }
            self.entries += 1;
        }
        let KeyHash(first, second) = hash;
        self.set_slot(index, [first, second, offset as u64 + 1]);
        self.latest_offset = offset;
        true
    }

    pub fn offset_of(&self, hash: KeyHash) -> Option<i64> {
        self.offset_at(self.find(hash))
    }

    #[cfg(test)]
    pub fn entries(&self) -> usize {
        self.entries
    }

    /// The last offset that the map covers. Every record above it stays.
    pub fn latest_offset(&self) -> i64 {
        self.latest_offset
    }

    /// Makes the map cover the offsets up to `offset`, including those for which no key was put.
    pub fn update_latest_offset(&mut self, offset: i64) {
        self.latest_offset = offset;
    }
}

#[cfg(test)]
#[path = "offset_map_test.rs"]
mod offset_map_test;
