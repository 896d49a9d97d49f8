//! Keeps a producer's later batches from overtaking its refused first one. Pure.
//!
//! A log accepts any sequence number from a producer that it does not know, because the producer's state may
//! have expired. So if the first batch gets a retriable error and the cause then goes away, the next batch in
//! flight would be appended. librdkafka takes that as proof that the first one was written too, and reports
//! records as delivered that are in no log.

use std::collections::VecDeque;

use crate::record::BatchHeader;

const PRODUCERS_MAX: usize = 256;
/// Only requests that were in flight at the refusal can overtake, and clients give those up sooner than this.
const REMEMBER_MS: i64 = 120_000;

struct RefusedBatch {
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    refused_ms: i64,
}

impl RefusedBatch {
    fn precedes(&self, batch: &BatchHeader) -> bool {
        (self.producer_id, self.producer_epoch) == (batch.producer_id, batch.producer_epoch)
            && self.base_sequence < batch.base_sequence
    }
}

/// The earliest refused batch of each producer, ordered by the time of the refusal.
#[derive(Default)]
pub(super) struct RefusedBatches(VecDeque<RefusedBatch>);

impl RefusedBatches {
    pub fn remember(&mut self, batch: &BatchHeader, now_ms: i64) {
        if self.overtaken_by(batch, now_ms).is_some() {
            return;
        }
        self.0.retain(|refused| refused.producer_id != batch.producer_id);
        if self.0.len() == PRODUCERS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(RefusedBatch {
            producer_id: batch.producer_id,
            producer_epoch: batch.producer_epoch,
            base_sequence: batch.base_sequence,
            refused_ms: now_ms,
        });
    }

    /// Returns the sequence number of a refused batch that has to be appended before `batch`.
    pub fn overtaken_by(&mut self, batch: &BatchHeader, now_ms: i64) -> Option<i32> {
        self.0.retain(|refused| now_ms - refused.refused_ms < REMEMBER_MS);
        self.0
            .iter()
            .find(|refused| refused.precedes(batch))
            .map(|refused| refused.base_sequence)
    }
}
