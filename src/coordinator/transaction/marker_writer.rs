//! Writes transaction markers: directly to the partitions that this node leads, by WriteTxnMarkers to others.
//!
//! A partition of `__consumer_offsets` gets its marker through its group coordinator, which has to apply or
//! drop the offsets of that transaction.

use std::sync::Arc;

use super::PartitionErrors;
use super::broker_channel::{BrokerChannel, BrokerDirectory};
use super::broker_requests::MarkerEntry;
use super::marker_sender::{Boxed, MarkerWriter};
use crate::coordinator::group::{GROUP_METADATA_TOPIC, GroupCoordinatorService};
use crate::coordinator::runtime::TransactionEnd;
use crate::coordinator::runtime::context::marker_batch;
use crate::coordinator::runtime::log::error_code;
use crate::io::clock::Clock;
use crate::log::TopicPartition;
use crate::protocol::ErrorCode;
use crate::replica::{ReplicaError, ReplicaManager, TopicIdPartition};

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

    /// In the order of `partitions`. One that is not hosted here and online is UNKNOWN_TOPIC_OR_PARTITION.
    pub async fn write_here(&self, end: TransactionEnd, partitions: Vec<TopicPartition>) -> PartitionErrors {
        let mut results = Vec::with_capacity(partitions.len());
        let mut appends = Vec::new();
        let mut groups = Vec::new();
        for topic_partition in partitions {
            let Ok(partition) = self.replica_manager.get_partition(&topic_partition) else {
                results.push((topic_partition, ErrorCode::UnknownTopicOrPartition));
                continue;
            };
            let index = results.len();
            if &*topic_partition.topic == GROUP_METADATA_TOPIC {
                groups.push((index, topic_partition.partition));
            } else {
                let topic_id = partition.topic_id().unwrap_or_default();
                appends.push((
                    index,
                    TopicIdPartition::new(topic_id, topic_partition.topic.clone(), topic_partition.partition),
                ));
            }
            results.push((topic_partition, ErrorCode::None));
        }
        let written = self.append(end, appends);
        let ended = self.end_in_groups(end, groups);
        let (written, ended) = tokio::join!(written, ended);
        for (index, error) in written.into_iter().chain(ended) {
            results[index].1 = error;
        }
        results
    }

    async fn append(
        &self,
        end: TransactionEnd,
        appends: Vec<(usize, TopicIdPartition)>,
    ) -> Vec<(usize, ErrorCode)> {
        if appends.is_empty() {
            return Vec::new();
        }
        let (indices, partitions): (Vec<_>, Vec<_>) = appends.into_iter().unzip();
        let batch = match marker_batch(end, self.clock.now_ms()) {
            Ok(batch) => batch,
            Err(error) => return indices.into_iter().map(|index| (index, error)).collect(),
        };
        let entries = partitions.into_iter().map(|partition| (partition, batch.clone()));
        let appended = self
            .replica_manager
            .append_markers(self.timeout_ms, end.transaction_version, entries.collect())
            .await;
        let results = appended.completed().await;
        let code = |error: Option<ReplicaError>| error.map_or(ErrorCode::None, |error| error_code(&error));
        let codes = results.into_iter().map(|(_, result)| code(result.error));
        indices.into_iter().zip(codes).collect()
    }

    async fn end_in_groups(&self, end: TransactionEnd, groups: Vec<(usize, i32)>) -> Vec<(usize, ErrorCode)> {
        let mut results = Vec::with_capacity(groups.len());
        for (index, partition) in groups {
            let ended = self.group_coordinator.end_transaction(partition, end).await;
            results.push((index, ended.err().unwrap_or(ErrorCode::None)));
        }
        results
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
    ) -> Boxed<'_, PartitionErrors> {
        match leader == self.remote.brokers.node_id {
            true => Box::pin(self.local.write_here(end, partitions)),
            false => Box::pin(self.remote.send(leader, MarkerEntry { end, partitions })),
        }
    }
}
