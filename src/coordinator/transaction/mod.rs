//! Transactions by transactional id, on the partitions of `__transaction_state`.
//!
//! ```text
//! service            the async front: which partition, which operation, errors as answers; late transactions
//!   marker_sender    carries a decided transaction to its partitions, until all have its marker
//!     local_markers  writes markers to the partitions of this node
//! verifier           asks whether a producer may write to partitions of this node
//! shard*             the state machine of one partition: transactional ids; init, add, end, complete, list, expire
//!   transaction_state*   one transactional id: its states and their transitions
//! records*           the records of all this
//! config             the settings that matter here
//! ```
//! `*` = pure.

mod broker_channel;
mod broker_requests;
pub mod config;
mod marker_sender;
mod marker_writer;
pub mod records;
mod request_queue;
pub mod service;
pub mod shard;
pub mod transaction_state;
pub mod verifier;

pub use broker_channel::BrokerDirectory;
pub use config::TransactionConfig;
pub use marker_writer::{LocalMarkerWriter, MarkerRouter};
pub use records::TransactionRecord;
pub use service::{Transaction, TransactionCoordinatorParts, TransactionCoordinatorService};
pub use shard::{MarkerSink, TransactionMarkers, TransactionShard, TransactionShardConfig};
pub use transaction_state::{ProducerIdAndEpoch, TransactionMetadata, TransactionState, TransactionVersion};
pub use verifier::{SupportedOperation, TransactionVerifier, Verified};

use std::collections::BTreeMap;
use std::sync::Arc;

use super::topic_partitions::CoordinatorPartitions;
use crate::log::TopicPartition;
use crate::metadata::{MetadataCache, MetadataImage};
use crate::protocol::{ErrorCode, StrBytes};

/// The internal topic.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// `__transaction_state` and its partitions; before there is one, as many as Kafka makes unless told otherwise.
fn transaction_state_partitions(metadata: MetadataCache) -> Arc<CoordinatorPartitions> {
    const KAFKA_DEFAULT: i32 = 50;
    Arc::new(CoordinatorPartitions::new(
        TRANSACTION_STATE_TOPIC,
        KAFKA_DEFAULT,
        metadata,
    ))
}

/// The result for each partition; `ErrorCode::None` means success.
pub type PartitionErrors = Vec<(TopicPartition, ErrorCode)>;

fn same_error(partitions: &[TopicPartition], error: ErrorCode) -> PartitionErrors {
    partitions
        .iter()
        .map(|partition| (partition.clone(), error))
        .collect()
}

/// Groups partitions by topic name, as requests and records list them.
fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> impl Iterator<Item = (StrBytes, Vec<i32>)> {
    let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
    for TopicPartition { topic, partition } in partitions {
        topics.entry(topic.clone()).or_default().push(*partition);
    }
    topics
        .into_iter()
        .map(|(name, partitions)| (StrBytes::from_string(name.to_string()), partitions))
}

/// Returns `None` if the partition does not exist, and `NO_LEADER` if it has no leader.
fn leader_of(image: &MetadataImage, topic: &str, partition: i32) -> Option<i32> {
    Some(image.topics.by_name(topic)?.partitions.get(&partition)?.leader)
}

#[cfg(test)]
mod simulation_test;
