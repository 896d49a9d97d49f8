//! WriteTxnMarkers (key 27), versions 1-2: ends transactions on partitions that this broker leads.
//!
//! Version 2 adds the transaction version, by which the log checks the marker's epoch (KIP-1228).
//! Coordinators send this request, and so do administrators who abort a hanging transaction.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_coordinator::futures::join_all;
use kavka_coordinator::runtime::{ProducerIdAndEpoch, TransactionEnd};
use kavka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kavka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kavka_protocol::messages::{ProducerId, TopicName, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: WriteTxnMarkersRequest,
) -> Result<Reply<WriteTxnMarkersResponse>, ApiError> {
    if !context.has_cluster_permission(AclOperation::Alter) {
        context.authorize_cluster(AclOperation::ClusterAction)?;
    }
    let mut answer = MarkerResults::default();
    let mut remaining = &request.markers[..];
    while !remaining.is_empty() {
        // Markers wait for replication together, but those of one producer must keep their order.
        let (markers, rest) = split_at_repeated_producer(remaining);
        let writer = &context.broker.markers;
        let writes = markers
            .iter()
            .map(|marker| writer.write_here(end_of(marker), partitions_of(marker)))
            .collect();
        for (results, marker) in join_all(writes).await.into_iter().zip(markers) {
            for (partition, error) in results {
                answer.add(marker.producer_id, &partition, error);
            }
        }
        remaining = rest;
    }
    Ok(Reply::Value(answer.value))
}

/// Splits before the first marker whose producer has occurred already. So the first part has at most one
/// marker of each producer.
fn split_at_repeated_producer(markers: &[WritableTxnMarker]) -> (&[WritableTxnMarker], &[WritableTxnMarker]) {
    let mut producers = HashSet::new();
    for (index, marker) in markers.iter().enumerate() {
        let is_new = producers.insert(marker.producer_id.0);
        if !is_new {
            return markers.split_at(index);
        }
    }
    (markers, &[])
}

fn end_of(marker: &WritableTxnMarker) -> TransactionEnd {
    TransactionEnd {
        producer: ProducerIdAndEpoch {
            producer_id: marker.producer_id.0,
            producer_epoch: marker.producer_epoch,
        },
        coordinator_epoch: marker.coordinator_epoch,
        committed: marker.transaction_result,
        transaction_version: i16::from(marker.transaction_version),
    }
}

fn partitions_of(marker: &WritableTxnMarker) -> Vec<TopicPartition> {
    let mut partitions = Vec::new();
    for topic in &marker.topics {
        for partition in &topic.partition_indexes {
            partitions.push(TopicPartition::new(topic.name.as_str(), *partition));
        }
    }
    partitions
}

/// Builds a response in which each producer, topic and partition appears once. The maps give the position
/// of each in its list in `value`.
#[derive(Default)]
struct MarkerResults {
    value: WriteTxnMarkersResponse,
    producers: HashMap<i64, usize>,
    /// The key begins with the producer's index.
    topics: HashMap<(usize, Arc<str>), usize>,
    /// The key begins with the indexes of the producer and the topic.
    partitions: HashMap<(usize, usize, i32), usize>,
}

impl MarkerResults {
    fn add(&mut self, producer_id: ProducerId, partition: &TopicPartition, error: ErrorCode) {
        let producers = &mut self.value.markers;
        let producer = *self.producers.entry(producer_id.0).or_insert_with(|| {
            producers.push(WritableTxnMarkerResult::default().with_producer_id(producer_id));
            producers.len() - 1
        });
        let topics = &mut producers[producer].topics;
        let key = (producer, partition.topic.clone());
        let topic = *self.topics.entry(key).or_insert_with(|| {
            topics.push(
                WritableTxnMarkerTopicResult::default()
                    .with_name(TopicName(StrBytes::from_string(partition.topic.to_string()))),
            );
            topics.len() - 1
        });
        let partitions = &mut topics[topic].partitions;
        let result = WritableTxnMarkerPartitionResult::default()
            .with_partition_index(partition.partition)
            .with_error_code(error.code());
        // Of two markers for one partition, the response reports the last.
        match self.partitions.entry((producer, topic, partition.partition)) {
            Entry::Occupied(place) => partitions[*place.get()] = result,
            Entry::Vacant(place) => {
                place.insert(partitions.len());
                partitions.push(result);
            }
        }
    }
}

impl ErrorResponse<WriteTxnMarkersRequest> for WriteTxnMarkersResponse {
    fn error_response(_: &RequestContext, request: &WriteTxnMarkersRequest, error: &ApiError) -> Self {
        let mut answer = MarkerResults::default();
        for marker in &request.markers {
            for partition in partitions_of(marker) {
                answer.add(marker.producer_id, &partition, error.code);
            }
        }
        answer.value
    }
}

#[cfg(test)]
#[path = "write_txn_markers_test.rs"]
mod write_txn_markers_test;
