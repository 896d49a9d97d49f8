//! The transaction coordinator, whose state is stored in `__transaction_state`.
//!
//! | module | job |
//! | --- | --- |
//! | `service` | the async entry: finds an id's partition and runs an operation on its shard |
//! | `shard` | the transactional ids of one partition |
//! | `transaction_state` | one transactional id: its states and transitions |
//! | `succession` | lets the former coordinator resign before transactions begin here |
//! | `marker_sender` | retries the markers of a decided transaction until all are written |
//! | `marker_writer` | writes a marker here, or sends it to another broker |
//! | `verifier` | on a partition leader: asks the coordinator whether a producer may write |
//! | `broker_requests` | the requests that brokers send each other about transactions |
//! | `records`, `config` | the record format and the settings |

mod broker_requests;
pub(crate) mod config;
mod marker_sender;
mod marker_writer;
pub(crate) mod records;
pub(crate) mod service;
pub(crate) mod shard;
mod succession;
pub(crate) mod transaction_state;
pub(crate) mod verifier;

pub use super::broker_channel::BrokerDirectory;
pub use config::TransactionConfig;
pub use marker_writer::{LocalMarkerWriter, MarkerRouter};
pub use service::{Transaction, TransactionCoordinatorParts, TransactionCoordinatorService};
pub use transaction_state::{TransactionMetadata, TransactionState, TransactionVersion};
pub use verifier::{SupportedOperation, TransactionVerifier, VerifiedPartitions};

use std::collections::BTreeMap;
use std::sync::Arc;

use kavka_concepts::TopicPartition;
use kavka_protocol::internal_topics::TRANSACTION_STATE_TOPIC;
use kavka_protocol::{ErrorCode, StrBytes};

/// The result for each partition; `ErrorCode::None` means success.
pub type PartitionErrors = Vec<(TopicPartition, ErrorCode)>;

fn same_error(partitions: &[TopicPartition], error: ErrorCode) -> PartitionErrors {
    partitions
        .iter()
        .map(|partition| (partition.clone(), error))
        .collect()
}

/// Groups partitions by topic name, as requests and records list them.
pub fn by_topic<'a>(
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

#[cfg(test)]
mod simulation_test;
