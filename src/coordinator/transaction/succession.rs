//! Gives a former coordinator that is still running the time to resign. Pure.
//!
//! In transaction version 2, brokers add a transaction's partitions, and the producer sends only EndTxn. So a
//! transaction can begin at the new coordinator while its producer still knows the former one. Until that
//! one has resigned, it answers EndTxn with INVALID_TXN_STATE, which is fatal for the producer.

use std::collections::HashMap;

use super::TRANSACTION_STATE_TOPIC;
use crate::metadata::MetadataImage;

/// Nothing tells a broker that another has resigned. Apache Kafka does so only after it has applied all other
/// changes of leaders, which takes tens of milliseconds for a hundred partitions.
const RESIGNATION_MS: i64 = 1000;

#[derive(Default)]
pub(super) struct Succession {
    /// For each partition of `__transaction_state`, the time by which its former leader should have resigned.
    resigned_at_ms: HashMap<i32, i64>,
}

impl Succession {
    pub(super) fn on_metadata_update(
        &mut self,
        node_id: i32,
        previous: &MetadataImage,
        image: &MetadataImage,
        now_ms: i64,
    ) {
        let Some(topic) = previous.topics.by_name(TRANSACTION_STATE_TOPIC) else {
            return;
        };
        for (index, before) in &topic.partitions {
            let after = image.topics.partition(topic.id, *index);
            // The fail-over after a crash does not wait, because the former leader is fenced.
            if after.is_some_and(|after| after.leader == node_id)
                && before.leader != node_id
                && image.cluster.alive_broker(before.leader).is_some()
            {
                self.resigned_at_ms.insert(*index, now_ms + RESIGNATION_MS);
            }
        }
    }

    pub(super) fn is_pending(&self, partition: i32, now_ms: i64) -> bool {
        self.resigned_at_ms
            .get(&partition)
            .is_some_and(|at_ms| now_ms < *at_ms)
    }
}
