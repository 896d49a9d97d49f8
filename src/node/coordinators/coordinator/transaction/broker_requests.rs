//! The two requests that brokers send each other about transactions, and the reading of their responses.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use super::{PartitionErrors, Transaction, by_topic, same_error};
use crate::broker_channel::{BrokerChannel, RequestEntry};
use crate::runtime::TransactionEnd;
use kavka_client::{ClientError, Peer, warn_if_denied};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kavka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kavka_protocol::messages::{
    AddPartitionsToTxnRequest, ProducerId, TopicName, TransactionalId, WriteTxnMarkersRequest,
};
use kavka_protocol::{ApiKey, ErrorCode, StrBytes};

/// One transaction's part of a request, which is answered for each partition.
pub(super) trait PartitionsEntry: RequestEntry<Answer = PartitionErrors> {
    fn partitions(&self) -> &[TopicPartition];

    /// Returns a code for every partition. It is NETWORK_EXCEPTION if the queue is full, if the request
    /// fails, or if the response leaves the partition out.
    async fn send_to(self, channel: &BrokerChannel<Self>, broker_id: i32) -> PartitionErrors {
        let partitions = self.partitions().to_vec();
        let answered = channel.send(broker_id, self).await.unwrap_or_default();
        let answered: HashMap<_, _> = answered.into_iter().collect();
        let with_code = |partition| {
            let code = answered.get(&partition).copied();
            (partition, code.unwrap_or(ErrorCode::NetworkException))
        };
        partitions.into_iter().map(with_code).collect()
    }
}

fn partition_error(topic: &str, partition: i32, code: i16) -> (TopicPartition, ErrorCode) {
    (TopicPartition::new(topic, partition), ErrorCode::from_code(code))
}

/// An entry of WriteTxnMarkers, which a coordinator sends to the leader of `partitions`.
pub(super) struct MarkerEntry {
    pub end: TransactionEnd,
    pub partitions: Vec<TopicPartition>,
}

impl MarkerEntry {
    fn to_wire(&self, version: i16) -> WritableTxnMarker {
        let topics = by_topic(&self.partitions).map(|(name, partition_indexes)| {
            WritableTxnMarkerTopic::default()
                .with_name(TopicName(name))
                .with_partition_indexes(partition_indexes)
        });
        WritableTxnMarker::default()
            .with_producer_id(ProducerId(self.end.producer.producer_id))
            .with_producer_epoch(self.end.producer.producer_epoch)
            .with_transaction_result(self.end.committed)
            .with_topics(topics.collect())
            .with_coordinator_epoch(self.end.coordinator_epoch)
            // The field exists from version 2 of the request. Before that it must keep its default.
            .with_transaction_version(if version >= 2 {
                self.end.transaction_version as i8
            } else {
                0
            })
    }
}

impl PartitionsEntry for MarkerEntry {
    fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }
}

impl RequestEntry for MarkerEntry {
    /// The response identifies each marker by its producer id.
    type Key = i64;
    type Answer = PartitionErrors;

    fn convoy(&self) -> impl Hash {
        &self.partitions
    }

    fn key(&self) -> i64 {
        self.end.producer.producer_id
    }

    async fn send(
        peer: &mut Peer,
        timeout: Duration,
        entries: &[Self],
    ) -> Result<HashMap<i64, PartitionErrors>, ClientError> {
        let request = |version| {
            WriteTxnMarkersRequest::default()
                .with_markers(entries.iter().map(|entry| entry.to_wire(version)).collect())
        };
        let response = peer.send(timeout, request).await?;
        let mut answers = HashMap::with_capacity(response.markers.len());
        for marker in &response.markers {
            let mut errors = PartitionErrors::new();
            for topic in &marker.topics {
                for result in &topic.partitions {
                    warn_if_denied(ApiKey::WriteTxnMarkers, result.error_code);
                    errors.push(partition_error(
                        &topic.name,
                        result.partition_index,
                        result.error_code,
                    ));
                }
            }
            answers.insert(marker.producer_id.0, errors);
        }
        Ok(answers)
    }
}

/// An entry of AddPartitionsToTxn, which the leader of `partitions` sends to the transaction's coordinator.
pub(super) struct VerificationEntry {
    pub transaction: Transaction,
    /// The partition of `__transaction_state` that has the transaction.
    pub state_partition: i32,
    pub verify_only: bool,
    pub partitions: Vec<TopicPartition>,
}

impl VerificationEntry {
    fn to_wire(&self) -> AddPartitionsToTxnTransaction {
        let topics = by_topic(&self.partitions).map(|(name, partitions)| {
            AddPartitionsToTxnTopic::default()
                .with_name(TopicName(name))
                .with_partitions(partitions)
        });
        AddPartitionsToTxnTransaction::default()
            .with_transactional_id(TransactionalId(self.key()))
            .with_producer_id(ProducerId(self.transaction.producer.producer_id))
            .with_producer_epoch(self.transaction.producer.producer_epoch)
            .with_verify_only(self.verify_only)
            .with_topics(topics.collect())
    }
}

impl PartitionsEntry for VerificationEntry {
    fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }
}

impl RequestEntry for VerificationEntry {
    type Key = StrBytes;
    type Answer = PartitionErrors;

    fn convoy(&self) -> impl Hash {
        self.state_partition
    }

    fn key(&self) -> StrBytes {
        self.transaction.transactional_id.clone()
    }

    async fn send(
        peer: &mut Peer,
        timeout: Duration,
        entries: &[Self],
    ) -> Result<HashMap<StrBytes, PartitionErrors>, ClientError> {
        let request = |_| {
            AddPartitionsToTxnRequest::default()
                .with_transactions(entries.iter().map(Self::to_wire).collect())
        };
        let response = peer.send(timeout, request).await?;
        warn_if_denied(ApiKey::AddPartitionsToTxn, response.error_code);
        let error = match ErrorCode::from_code(response.error_code) {
            // As in Kafka, the producer does not see an authorization failure between brokers.
            ErrorCode::ClusterAuthorizationFailed => ErrorCode::InvalidTxnState,
            error => error,
        };
        if error != ErrorCode::None {
            let failed = |entry: &Self| (entry.key(), same_error(&entry.partitions, error));
            return Ok(entries.iter().map(failed).collect());
        }
        let results = response.results_by_transaction.iter().map(|transaction| {
            let errors = transaction.topic_results.iter().flat_map(|topic| {
                topic.results_by_partition.iter().map(|result| {
                    partition_error(&topic.name, result.partition_index, result.partition_error_code)
                })
            });
            (transaction.transactional_id.0.clone(), errors.collect())
        });
        Ok(results.collect())
    }
}
