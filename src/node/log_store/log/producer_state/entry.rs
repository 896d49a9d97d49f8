//! What a log remembers about one producer: its epoch, its open transaction and its last five batches. Pure.

use kavka_record::{BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE, NO_TIMESTAMP, decrement_sequence};

pub(super) const NO_OFFSET: i64 = -1;
const NO_COORDINATOR_EPOCH: i32 = -1;

/// A client has at most this many batches in flight, and may retry any of them until the producer expires.
pub(super) const NUM_BATCHES_TO_RETAIN: usize = 5;

/// What is remembered of one appended batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BatchMetadata {
    pub last_sequence: i32,
    pub last_offset: i64,
    pub offset_delta: i32,
    pub timestamp: i64,
}

impl BatchMetadata {
    pub(crate) fn first_sequence(&self) -> i32 {
        decrement_sequence(self.last_sequence, self.offset_delta)
    }

    pub fn first_offset(&self) -> i64 {
        self.last_offset - i64::from(self.offset_delta)
    }
}

/// The place of a batch among those of its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchStart {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub sequence: i32,
}

impl From<&BatchHeader> for BatchStart {
    fn from(batch: &BatchHeader) -> Self {
        Self {
            producer_id: batch.producer_id,
            producer_epoch: batch.producer_epoch,
            sequence: batch.base_sequence,
        }
    }
}

/// The last batches of a producer's epoch. Space for older batches is allocated only when there are any,
/// because a log may know a million producers that each wrote once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecentBatches {
    /// Its last offset is `NO_OFFSET` if there is no batch.
    newest: BatchMetadata,
    older: Option<Box<OlderBatches>>,
}

/// The first `length` batches are in use, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct OlderBatches {
    batches: [BatchMetadata; NUM_BATCHES_TO_RETAIN - 1],
    length: usize,
}

impl RecentBatches {
    pub(super) const NONE: Self = Self {
        newest: BatchMetadata {
            last_sequence: NO_SEQUENCE,
            last_offset: NO_OFFSET,
            offset_delta: 0,
            timestamp: NO_TIMESTAMP,
        },
        older: None,
    };

    fn iter(&self) -> impl Iterator<Item = &BatchMetadata> {
        self.older().chain(self.last())
    }

    /// All but the last batch, oldest first.
    pub(super) fn older(&self) -> impl Iterator<Item = &BatchMetadata> {
        self.older.iter().flat_map(|older| &older.batches[..older.length])
    }

    fn last(&self) -> Option<&BatchMetadata> {
        (self.newest.last_offset >= 0).then_some(&self.newest)
    }

    pub(super) fn push(&mut self, batch: BatchMetadata) {
        let before = std::mem::replace(&mut self.newest, batch);
        let was_empty = before.last_offset < 0;
        if was_empty {
            return;
        }
        let older = self.older.get_or_insert_default();
        if older.length == older.batches.len() {
            // The oldest batch moves to the end, where it is overwritten.
            older.batches.rotate_left(1);
            older.length -= 1;
        }
        older.batches[older.length] = before;
        older.length += 1;
    }

    fn clear(&mut self) {
        *self = Self::NONE;
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerStateEntry {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    pub last_timestamp: i64,
    /// This is `NO_OFFSET` if no transaction is open.
    pub(super) txn_first_offset: i64,
    pub(super) batches: RecentBatches,
}

impl ProducerStateEntry {
    pub fn empty(producer_id: i64) -> Self {
        Self {
            producer_id,
            producer_epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: NO_COORDINATOR_EPOCH,
            last_timestamp: NO_TIMESTAMP,
            txn_first_offset: NO_OFFSET,
            batches: RecentBatches::NONE,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.batches.last().is_none()
    }

    pub fn current_txn_first_offset(&self) -> Option<i64> {
        (self.txn_first_offset >= 0).then_some(self.txn_first_offset)
    }

    pub fn last_sequence(&self) -> i32 {
        self.batches
            .last()
            .map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    pub(crate) fn last_data_offset(&self) -> i64 {
        self.batches.last().map_or(NO_OFFSET, |batch| batch.last_offset)
    }

    pub fn last_offset_delta(&self) -> i32 {
        self.batches.last().map_or(0, |batch| batch.offset_delta)
    }

    /// The remembered batches, oldest first.
    pub fn batches(&self) -> impl Iterator<Item = &BatchMetadata> {
        self.batches.iter()
    }

    /// The oldest remembered batch that has a record at `offset` or later.
    pub(crate) fn first_batch_from(&self, offset: i64) -> Option<BatchStart> {
        let batch = self.batches().find(|batch| batch.last_offset >= offset)?;
        Some(BatchStart {
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            sequence: batch.first_sequence(),
        })
    }

    pub(super) fn maybe_update_producer_epoch(&mut self, producer_epoch: i16) {
        if self.producer_epoch != producer_epoch {
            self.batches.clear();
            self.producer_epoch = producer_epoch;
        }
    }

    pub(super) fn add_batch(&mut self, producer_epoch: i16, batch: BatchMetadata) {
        self.maybe_update_producer_epoch(producer_epoch);
        self.batches.push(batch);
        self.last_timestamp = batch.timestamp;
    }

    /// Adds the batches of `next`, which holds only those of one append, and takes over its other fields.
    pub(super) fn update(&mut self, next: &ProducerStateEntry) {
        self.maybe_update_producer_epoch(next.producer_epoch);
        for batch in next.batches.iter() {
            self.batches.push(*batch);
        }
        self.coordinator_epoch = next.coordinator_epoch;
        self.txn_first_offset = next.txn_first_offset;
        self.last_timestamp = next.last_timestamp;
    }

    /// Kafka's snapshots store only a producer's last batch. If `batch` may be a retry of one before that,
    /// this returns the offset below which the original would lie. For example, a restart has left only the
    /// batch with the sequences 40 to 49. A batch of the same epoch that begins at 30 may then be a retry.
    /// One at 50 is simply the next.
    pub(crate) fn forgotten_below(&self, batch: &BatchHeader) -> Option<i64> {
        let oldest = self.batches().next()?;
        let is_next = decrement_sequence(batch.base_sequence, 1) == self.last_sequence();
        if is_next || batch.producer_epoch != self.producer_epoch {
            return None;
        }
        // Sequences wrap, so the half of them that ends at the oldest batch counts as before it.
        let distance = decrement_sequence(oldest.first_sequence(), batch.base_sequence);
        let is_before_oldest = batch.base_sequence >= 0 && (1..=i32::MAX / 2).contains(&distance);
        // If all five batches are remembered, the client cannot be retrying an older one.
        let may_be_forgotten = is_before_oldest && self.batches().count() < NUM_BATCHES_TO_RETAIN;
        may_be_forgotten.then(|| oldest.first_offset())
    }

    /// Finds an earlier batch with the same epoch and sequences.
    pub fn find_duplicate(&self, batch: &BatchHeader) -> Option<BatchMetadata> {
        if batch.producer_epoch != self.producer_epoch {
            return None;
        }
        let same = |seen: &&BatchMetadata| {
            seen.first_sequence() == batch.base_sequence && seen.last_sequence == batch.last_sequence()
        };
        self.batches().find(same).copied()
    }
}
