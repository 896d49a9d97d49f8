//! Decides about the batches that were in flight behind a refused one, if the cause has gone by then. For
//! example, a producer's batch 0 is refused just before this broker becomes the leader, and its batch 1
//! arrives just after. Pure.
//!
//! Batch 1 must not overtake batch 0. But a log accepts any sequence number from a producer that it does not
//! know, because the producer's state may have expired. librdkafka would take the success of batch 1 as proof
//! that batch 0 was written too, and report records as delivered that are in no log. So the partition asks
//! `overtaken_by` before the append, and treats such a batch as out of order.
//!
//! Batch 1 must not get OUT_OF_ORDER_SEQUENCE_NUMBER either. librdkafka would take a new epoch, and write
//! again whatever is unconfirmed on any partition. So the partition replaces that error by the earlier
//! refusal, which `repeat_for` returns. A refusal is repeated only a few times, so a producer that has given
//! up a batch still learns of the gap.
//!
//! A batch that is uncommitted when its leader resigns counts as refused too, because it may be truncated.
//!
//! The repeated refusals are those for lack of a leader, of replicas or of disk space, and for a topic that
//! this broker did not know yet. If the log has deleted records and holds none of this producer, another
//! leader may have accepted the refused batch. So after the last repeat the next batch is accepted, as Apache
//! Kafka would do at once. A new leader knows nothing of its predecessor's refusals, so a change of the
//! leader can still make librdkafka take a new epoch.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kavka_io::clock::MonotonicMs;
use uuid::Uuid;

use crate::{ReplicaError, TopicIdPartition};
use kavka_log::producer_state::BatchStart;
use kavka_record::BatchHeader;

const PRODUCERS_MAX: usize = 1_000;
const EARLY_BATCHES_MAX: usize = 20_000;
/// No topic has a longer name, so a batch for a longer one need not be remembered.
const TOPIC_LENGTH_MAX: usize = 249;
/// Only requests that were in flight at the refusal can overtake, and clients give those up sooner than this.
const REMEMBER_MS: i64 = 120_000;
/// A producer has up to five batches in flight. So four can be behind a refused one, and four more on a
/// connection that was given up.
const REPEATS_MAX: u8 = 8;

/// The earliest refused batch of one producer.
struct Refusal {
    batch: BatchStart,
    /// It is the producer's first batch for this log, which would therefore accept any later one.
    is_first: bool,
    /// How many later batches have been given the same error.
    repeats: u8,
    /// The earliest of those later batches.
    successor: Option<BatchStart>,
    refused_ms: MonotonicMs,
}

impl Refusal {
    fn new(batch: BatchStart, is_first: bool, now_ms: MonotonicMs) -> Self {
        Self {
            batch,
            is_first,
            repeats: 0,
            successor: None,
            refused_ms: now_ms,
        }
    }

    fn is_recent(&self, now_ms: MonotonicMs) -> bool {
        now_ms - self.refused_ms < REMEMBER_MS
    }

    fn precedes(&self, batch: BatchStart) -> bool {
        comes_before(self.batch, batch)
    }

    fn note_successor(&mut self, batch: BatchStart) -> BatchStart {
        let earlier = self.successor.filter(|successor| comes_before(*successor, batch));
        *self.successor.insert(earlier.unwrap_or(batch))
    }

    /// Replaces this with a later refusal of the same producer, but keeps the earlier of the two batches.
    fn renew(&mut self, mut later: Refusal) {
        // The producer has given up the older epoch, and only batches of the newer one can still be lost.
        if later.batch.producer_epoch < self.batch.producer_epoch {
            return;
        }
        if self.precedes(later.batch) {
            later.batch = self.batch;
            later.is_first |= self.is_first;
        }
        *self = later;
    }
}

/// Compares batches of one producer and epoch. After `i32::MAX`, sequence numbers go on with 0.
fn comes_before(first: BatchStart, second: BatchStart) -> bool {
    // The mask counts modulo 2^31. A distance of more than half of that means that `second` is behind.
    let distance = second.sequence.wrapping_sub(first.sequence) & i32::MAX;
    (first.producer_id, first.producer_epoch) == (second.producer_id, second.producer_epoch)
        && (1..=i32::MAX / 2).contains(&distance)
}

/// The recent refusals of one partition. Only those count whose cause is temporary and not the batch's fault.
#[derive(Default)]
pub(crate) struct RefusedBatches {
    refusals: VecDeque<Refusal>,
    /// Boxed, because most partitions never have one.
    last_error: Option<Box<ReplicaError>>,
}

impl RefusedBatches {
    pub fn is_empty(&self) -> bool {
        self.refusals.is_empty()
    }

    /// `is_first` means that the log has no earlier batch of the producer.
    pub fn remember(&mut self, batch: BatchStart, is_first: bool, error: ReplicaError, now_ms: MonotonicMs) {
        self.forget(|refusal| !refusal.is_recent(now_ms));
        self.push(Refusal::new(batch, is_first, now_ms));
        self.last_error = Some(Box::new(error));
    }

    /// Remembers a batch that came just before its partition was hosted or led here. It counts as its
    /// producer's first.
    pub fn remember_early(&mut self, id: &TopicIdPartition, batch: &BatchHeader, now_ms: MonotonicMs) {
        let is_first = true;
        self.remember(batch.into(), is_first, not_leader(id), now_ms);
    }

    fn push(&mut self, refusal: Refusal) {
        let is_of_producer = |other: &&mut Refusal| other.batch.producer_id == refusal.batch.producer_id;
        if let Some(earlier) = self.refusals.iter_mut().find(is_of_producer) {
            return earlier.renew(refusal);
        }
        if self.refusals.len() == PRODUCERS_MAX {
            // A first batch that is overtaken is lost, so the oldest other refusal makes room. If all are
            // first ones, the oldest goes, but only for another first one.
            let evicted = match self.refusals.iter().position(|other| !other.is_first) {
                Some(index) => index,
                None if refusal.is_first => 0,
                None => return,
            };
            self.refusals.remove(evicted);
        }
        self.refusals.push_back(refusal);
    }

    fn forget(&mut self, is_over: impl Fn(&Refusal) -> bool) {
        self.refusals.retain(|refusal| !is_over(refusal));
        // With the last refusal, the error and the memory of the queue go too.
        if self.refusals.is_empty() && self.last_error.is_some() {
            *self = Self::default();
        }
    }

    /// The log has `batch` and all before it, so none of those is missing any more.
    pub fn on_appended(&mut self, batch: BatchStart) {
        self.forget(|refusal| {
            let refused = refusal.batch;
            refused.producer_id == batch.producer_id
                && refused.producer_epoch <= batch.producer_epoch
                && !comes_before(batch, refused)
        });
    }

    /// Returns the sequence number of a refused batch that has to be appended before `batch`.
    pub fn overtaken_by(&mut self, batch: BatchStart, now_ms: MonotonicMs) -> Option<i32> {
        self.forget(|refusal| !refusal.is_recent(now_ms));
        let overtaken = self.refusals.iter().find(|refusal| refusal.precedes(batch));
        overtaken.map(|refusal| refusal.batch.sequence)
    }

    /// Returns the error for a batch that would leave a gap, if a refusal explains the gap, and counts
    /// that repeat.
    pub fn repeat_for(&mut self, batch: BatchStart) -> Option<ReplicaError> {
        let explains = |refusal: &&mut Refusal| refusal.precedes(batch) && refusal.repeats < REPEATS_MAX;
        let refusal = self.refusals.iter_mut().find(explains)?;
        refusal.repeats += 1;
        refusal.note_successor(batch);
        self.last_error.as_deref().cloned()
    }

    /// Stops waiting for a refused batch that has not come again during all repeats. The earliest batch that
    /// was held back takes its place, because that one must not be overtaken either.
    ///
    /// Say that batch 16 was refused here and accepted by another leader. The producer now keeps sending 18,
    /// 19 and 20. If the repeats end just before 20, then 20 must still wait for 18.
    pub fn skip_if_not_retried(&mut self, batch: BatchStart, now_ms: MonotonicMs) {
        let is_spent = |refusal: &&mut Refusal| refusal.precedes(batch) && refusal.repeats == REPEATS_MAX;
        if let Some(refusal) = self.refusals.iter_mut().find(is_spent) {
            let is_first = true;
            *refusal = Refusal::new(refusal.note_successor(batch), is_first, now_ms);
        }
    }
}

fn not_leader(id: &TopicIdPartition) -> ReplicaError {
    let partition = id.topic_partition.to_string();
    ReplicaError::NotLeaderOrFollower { partition }
}

/// A request for an unknown topic has only its id or only its name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum TopicKey {
    Id(Uuid),
    Name(Arc<str>),
}

/// The batches that were refused because this broker did not host their partition, or not yet.
#[derive(Default)]
pub(crate) struct EarlyBatches {
    /// The key is a topic, a partition and a producer id.
    batches: BTreeMap<(TopicKey, i32, i64), Refusal>,
    /// When outdated batches are next removed. That visits all of them, so it is not done for each refusal.
    next_expiry_ms: MonotonicMs,
}

impl EarlyBatches {
    pub fn remember(&mut self, id: &TopicIdPartition, batch: &BatchHeader, now_ms: MonotonicMs) {
        if now_ms >= self.next_expiry_ms {
            self.batches.retain(|_, refused| refused.is_recent(now_ms));
            self.next_expiry_ms = now_ms + REMEMBER_MS / 10;
        }
        let name = &id.topic_partition;
        if self.batches.len() >= EARLY_BATCHES_MAX || name.topic.len() > TOPIC_LENGTH_MAX {
            return;
        }
        let topic = match id.topic_id.is_nil() {
            true => TopicKey::Name(name.topic.clone()),
            false => TopicKey::Id(id.topic_id),
        };
        let key = (topic, name.partition, batch.producer_id);
        // There is no log to ask, so the batch counts as its producer's first.
        let is_first = true;
        let refusal = Refusal::new(batch.into(), is_first, now_ms);
        match self.batches.get_mut(&key) {
            Some(earlier) => earlier.renew(refusal),
            None => drop(self.batches.insert(key, refusal)),
        }
    }

    /// Removes the batches of a partition that is hosted from now on.
    pub fn take(&mut self, id: &TopicIdPartition) -> RefusedBatches {
        let (name, mut taken) = (&id.topic_partition, Vec::<Refusal>::new());
        for topic in [TopicKey::Id(id.topic_id), TopicKey::Name(name.topic.clone())] {
            let keys = (topic.clone(), name.partition, 0)..=(topic, name.partition, i64::MAX);
            let keys = Vec::from_iter(self.batches.range(keys).map(|(key, _)| key.clone()));
            for key in &keys {
                taken.extend(self.batches.remove(key));
            }
        }
        // A producer can have been refused under both keys, and its latest epoch counts.
        taken.sort_by_key(|refusal| refusal.batch.producer_epoch);
        let mut refused = RefusedBatches {
            refusals: VecDeque::new(),
            last_error: (!taken.is_empty()).then(|| Box::new(not_leader(id))),
        };
        for refusal in taken {
            refused.push(refusal);
        }
        refused
    }
}

#[cfg(test)]
#[path = "refused_batches_test.rs"]
mod refused_batches_test;
