//! The partitions that this broker hosts, as their leader or as a follower.
//!
//! This layer decides what may be appended, read and acknowledged. Files belong to `log`, the versions of
//! clients' requests to `api`, and every change of the metadata to `controller`.
//!
//! | job | files |
//! | --- | --- |
//! | which partitions are hosted | `replica_manager`, `reconcile`, `reconcile_queues`, `log_placement` |
//! | one partition | `partition/`, with its rules in `replica_state` and its surroundings in `context` |
//! | requests that wait | `delayed_produce`, `delayed_fetch`, `delayed_delete_records`, `purgatory` |
//! | fetch sessions | `fetch_session`, `fetch_session_cache`, `idle_partitions`, `idle_fetches` |
//! | replication | `replication` runs `fetcher/`, `alter_partition` and `handover`; `throttle` limits it |
//! | which partitions `replication` checks each second | `check_list` |
//! | partitions without a leader | `log_reports`; `foreign_logs` and `log_inquiry` for Apache Kafka's |
//! | log directories | `disk_gate`, `alter_log_dirs`, `directory_assignments` |
//! | producer ids from the controller | `producer_ids` |

pub mod alter_log_dirs;
mod alter_partition;
mod check_list;
mod context;
pub mod delayed_delete_records;
pub mod delayed_fetch;
pub mod delayed_produce;
pub mod directory_assignments;
pub mod disk_gate;
pub mod error;
pub mod fetch;
pub mod fetch_session;
pub mod fetch_session_cache;
#[cfg(test)]
mod fetch_session_model_test;
pub mod fetcher;
mod foreign_logs;
mod handover;
mod idle_fetches;
mod idle_partitions;
mod log_inquiry;
mod log_placement;
mod log_reports;
mod metrics;
pub mod partition;
pub mod producer_ids;
pub mod purgatory;
mod reconcile;
mod reconcile_queues;
pub mod replica_manager;
pub mod replica_state;
mod replication;
#[cfg(test)]
pub(crate) mod test_brokers;
#[cfg(test)]
mod test_session;
#[cfg(test)]
pub(crate) mod test_support;
mod throttle;

pub use alter_log_dirs::AlterLogDirError;
pub(crate) use context::RACK_AWARE_SELECTOR;
pub use context::ReplicationConfig;
pub use delayed_delete_records::{DeleteRecordsResult, DeletedRecords};
pub use delayed_produce::{AppendResult, Appended, RefusedRecord, VerificationGuards};
pub use directory_assignments::{DirectoryAssigner, DirectoryAssignments};
pub use disk_gate::{DiskGate, Pass};
pub use error::ReplicaError;
pub use fetch::{
    AbortedTransaction, DivergingEpoch, FetchIsolation, FetchParams, FetchPartition, FetchPartitionData,
    FetchResult, OffsetResult, OffsetSpec,
};
pub use fetch_session_cache::FetchSessionCache;
pub use idle_partitions::IdlePartitions;
pub(crate) use idle_partitions::{SessionFetch, SessionRequest};
pub use partition::{LeaderOffsets, Partition, PartitionListener};
pub use producer_ids::{
    ControllerProducerIdAllocator, ProducerIdAllocator, ProducerIdBlock, ProducerIdManager,
};
pub use replica_manager::{ReplicaManager, ReplicaManagerConfig, TopicLogConfig};
pub use replication::ClusterLinks;

use std::fmt;
use uuid::Uuid;

use crate::log::TopicPartition;

/// The `acks` of a produce that waits for all in-sync replicas.
const ACKS_ALL: i16 = -1;

/// A topic id and a partition index.
pub type PartitionKey = (Uuid, i32);

/// A partition with its topic id. The id is nil if the request named the topic by name only.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TopicIdPartition {
    pub topic_id: Uuid,
    pub topic_partition: TopicPartition,
}

impl TopicIdPartition {
    pub fn new(topic_id: Uuid, topic: impl Into<std::sync::Arc<str>>, partition: i32) -> Self {
        let topic = topic.into();
        Self {
            topic_id,
            topic_partition: TopicPartition { topic, partition },
        }
    }

    pub fn key(&self) -> PartitionKey {
        (self.topic_id, self.topic_partition.partition)
    }
}

impl fmt::Display for TopicIdPartition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.topic_id, self.topic_partition)
    }
}
