//! Writes transaction markers: directly to the partitions that this node leads, by WriteTxnMarkers to others.
//!
//! A partition of `__consumer_offsets` gets its marker through its group coordinator, which has to apply or
//! drop the offsets of that transaction.

use std::sync::Arc;

use super::PartitionErrors;
use super::broker_requests::{MarkerEntry, PartitionsEntry};
use super::marker_sender::{BoxedFuture, MarkerWriter};
use crate::broker_channel::{BrokerChannel, BrokerDirectory};
use crate::futures::join_all;
use crate::group::GroupCoordinatorService;
use crate::runtime::TransactionEnd;
use crate::runtime::driver::marker_batch;
use crate::runtime::log::error_code;
use kavka_concepts::TopicPartition;
use kavka_io::clock::Clock;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::GROUP_METADATA_TOPIC;
use kavka_replica::{ReplicaManager, TopicIdPartition};

pub struct LocalMarkerWriter {
    replica_manager: Arc<ReplicaManager>,
    group_coordinator: Arc<GroupCoordinatorService>,
    clock: Arc<dyn Clock>,
    /// How long a marker may take to be replicated.
    timeout_ms: u64,
}

impl LocalMarkerWriter {
    pub fn new(
        replica_manager: Arc<ReplicaManager>,
        group_coordinator: Arc<GroupCoordinatorService>,
        clock: Arc<dyn Clock>,
        timeout_ms: u64,
    ) -> Self {
        Self {
            replica_manager,
            group_coordinator,
            clock,
            timeout_ms,
        }
    }

    /// Returns when all markers are replicated or refused, with the results in the order of `partitions`.
    pub async fn write_here(&self, end: TransactionEnd, partitions: Vec<TopicPartition>) -> PartitionErrors {
        let writes = partitions
            .iter()
            .map(|partition| self.write_one(end, partition))
            .collect();
        let results = join_all(writes).await.into_iter();
        let errors = results.map(|result| result.err().unwrap_or(ErrorCode::None));
        partitions.into_iter().zip(errors).collect()
    }

    async fn write_one(&self, end: TransactionEnd, partition: &TopicPartition) -> Result<(), ErrorCode> {
        if self.replica_manager.get_partition(partition).is_err() {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        if &*partition.topic == GROUP_METADATA_TOPIC {
            return self
                .group_coordinator
                .end_transaction(partition.partition, end)
                .await;
        }
        // With the nil topic id, the partition is looked up by its topic's name.
        let by_name = TopicIdPartition::new(uuid::Uuid::nil(), partition.topic.clone(), partition.partition);
        let entries = vec![(by_name, marker_batch(end, self.clock.agreed_ms())?)];
        let appended = self
            .replica_manager
            .append_markers(self.timeout_ms, end.transaction_version, entries)
            .await;
        // This waits for the replication. There is one result, because there was one entry.
        let mut results = appended.completed().await;
        match results.pop().and_then(|(_, result)| result.error) {
            Some(error) => Err(error_code(&error)),
            None => Ok(()),
        }
    }
}

/// Chooses between the local writer and a request to another broker.
pub struct MarkerRouter {
    local: Arc<LocalMarkerWriter>,
    remote: BrokerChannel<MarkerEntry>,
}

impl MarkerRouter {
    pub fn new(local: Arc<LocalMarkerWriter>, brokers: BrokerDirectory) -> Self {
        let remote = BrokerChannel::new(brokers);
        Self { local, remote }
    }
}

impl MarkerWriter for MarkerRouter {
    fn write(
        &self,
        leader: i32,
        end: TransactionEnd,
        partitions: Vec<TopicPartition>,
    ) -> BoxedFuture<'_, PartitionErrors> {
        match leader == self.remote.brokers.node_id {
            true => Box::pin(self.local.write_here(end, partitions)),
            false => Box::pin(MarkerEntry { end, partitions }.send_to(&self.remote, leader)),
        }
    }
}
