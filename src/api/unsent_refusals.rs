//! Keeps a producer from getting OUT_OF_ORDER_SEQUENCE_NUMBER only because a response was held up.
//!
//! Kafka leaves requests unread while an earlier one waits for replicas, and then handles them in quick
//! succession. Here they are handled as they come. A batch may thus be refused, and its successor arrive
//! seconds later, when the cause has gone but the refusal still waits in the queue of responses. The gap
//! would make librdkafka take a new epoch, and send again what is already in a log. So the successor gets the
//! same refusal, as it would have from Kafka. Neither error appends anything.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;

use super::error_map::replica_error;
use crate::protocol::ErrorCode;
use crate::replica::{AppendResult, PartitionKey, TopicIdPartition};

/// The id of a connection, and a partition.
type RefusalKey = (u64, PartitionKey);

/// The first refusal, and the number of responses that hold one. The pending responses bound its size.
#[derive(Default)]
pub(crate) struct UnsentRefusals(Mutex<HashMap<RefusalKey, (AppendResult, usize)>>);

/// The refusals of one response. They count until this is dropped.
pub(super) struct HeldRefusals {
    all: Arc<UnsentRefusals>,
    keys: Vec<RefusalKey>,
}

impl UnsentRefusals {
    /// Corrects the results of one request. It takes no lock unless one of them is an error.
    pub(super) fn correct(
        self: &Arc<Self>,
        connection_id: u64,
        results: &mut [(TopicIdPartition, AppendResult)],
    ) -> Option<HeldRefusals> {
        let mut keys = Vec::new();
        for (id, result) in results {
            let Some(error) = result.error.as_ref().map(replica_error) else {
                continue;
            };
            let (key, mut all) = ((connection_id, id.key()), self.0.lock());
            if has_passing_cause(error) {
                all.entry(key).or_insert_with(|| (result.clone(), 0)).1 += 1;
                keys.push(key);
            } else if error == ErrorCode::OutOfOrderSequenceNumber
                && let Some((refusal, _)) = all.get(&key)
            {
                // This does not prolong the refusal, so a real gap cannot stay hidden.
                result.clone_from(refusal);
            }
        }
        (!keys.is_empty()).then(|| HeldRefusals {
            all: self.clone(),
            keys,
        })
    }
}

/// True if the error lies with the partition and not with the batch, so that any other would have got it too.
fn has_passing_cause(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::KafkaStorageError
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
    )
}

impl Drop for HeldRefusals {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        for key in &self.keys {
            if let Entry::Occupied(mut entry) = all.entry(*key) {
                entry.get_mut().1 -= 1;
                if entry.get().1 == 0 {
                    entry.remove();
                }
            }
        }
        if all.is_empty() {
            all.shrink_to_fit();
        }
    }
}

#[cfg(test)]
#[path = "unsent_refusals_test.rs"]
mod unsent_refusals_test;
