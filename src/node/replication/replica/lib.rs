//! The partitions that this broker hosts, as their leader or as a follower.
//!
//! This layer decides what may be appended, read and acknowledged. Files belong to `log`, the versions of
//! clients' requests to `api`, and every change of the metadata to `controller`.
//!
//! | job | files |
//! | --- | --- |
//! | which partitions are hosted; the entry, `ReplicaManager` | `hosting/` |
//! | one partition | `partition/`, with its surroundings in `context` |
//! | the ISR and the high watermark | `isr/` |
//! | requests that wait | `waiting/` |
//! | checking a producer's records against their schemas | `schema_check` |
//! | fetches | `fetch` has their types, and `sessions/` their sessions |
//! | replication | `replication` runs `fetcher/` and the checks of `isr/`; `throttle` limits it |
//! | partitions without a leader | `leaderless/` |
//! | stalled disks, and moves between log directories | `log_dirs/` |
//! | tiered storage | `tiering/` |
//! | what the broker reports of itself | `metrics`, `troubles` and `produce_waits` |
//! | producer ids from the controller | `producer_ids` |
//! | this broker as a producer to any partition | `broker_producer` |
//!
//! - A *proposal* is a change of an ISR that a leader asks the controller for.
//! - A replica that cannot work, as on a full or stalled disk, *withdraws*: it tells the controller that its
//!   directory is `LOST`, and so leaves the ISR and the leadership.
//! - The *disk gate* runs file work inline, in one of a few *inline slots*, or on the blocking pool, in a
//!   *pool turn*. So a stalled disk does not block the runtime's workers. Work that is known to wait for the
//!   disk takes a *slow turn*. Records are *cold* if they are not in the page cache.
//! - A fetch session skips its *idle partitions*, which have no news. For these, its requests count as
//!   *idle fetches*. The methods `park` and `unpark` make a partition idle and active.
//! - A leader that needs proof that it was not replaced begins a numbered *round of confirmation*, and
//!   answers the waiting fetches. A follower confirms it by its next fetch.

pub mod broker_producer;
mod context;
mod error;
pub mod error_map;
mod fetch;
pub mod fetcher;
pub(crate) mod hosting;
pub(crate) mod isr;
pub(crate) mod leaderless;
pub mod log_dirs;
mod metrics;
mod partition;
mod produce_waits;
mod producer_ids;
mod replication;
mod schema_check;
pub mod sessions;
#[cfg(test)]
pub(crate) mod test_brokers;
#[cfg(any(test, feature = "testing"))]
pub mod test_support;
mod throttle;
pub mod tiering;
mod troubles;
pub mod waiting;

pub use context::ReplicationConfig;
pub use error::ReplicaError;
pub use fetch::{DivergingEpoch, FetchParams, FetchPartition, FetchPartitionData, OffsetResult, OffsetSpec};
pub use hosting::replica_manager::{ReplicaManager, ReplicaManagerConfig, TopicLogConfig};
pub use partition::{LeaderOffsets, Partition, PartitionListener, PartitionRead, ReadLimits};
pub use produce_waits::WaitMeter;
pub use producer_ids::{
    ControllerProducerIdAllocator, ProducerIdAllocator, ProducerIdBlock, ProducerIdManager,
};
pub use replication::ClusterLinks;
pub use schema_check::UnfitInBatch;
pub use sessions::idle_partitions::FetchSender;
pub(crate) use sessions::idle_partitions::IdlePartitions;
pub(crate) use sessions::idle_partitions::SessionFetch;
pub use sessions::open_fetch::OpenFetch;

use std::fmt;
use uuid::Uuid;

use kavka_concepts::TopicPartition;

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
