//! DeleteRecords (key 21), versions 0-2. Version 1 changed only throttling, and version 2 is flexible.
//!
//! It raises log start offsets and responds when the live replicas have followed. Clients lose the records at
//! once, and the next retention pass deletes the segments. The offset -1 stands for the high watermark. It
//! refuses topics that are only compacted, internal or protected, and offsets above the high watermark.

use std::sync::Arc;

use indexmap::IndexMap;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_controller::settings::protection::protected_topics;
use kavka_io::threads;
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::delete_records_request::DeleteRecordsRequest;
use kavka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_replica::error_map::replica_error;
use kavka_security::acl::{AclOperation, ResourceType};

const INVALID_LOW_WATERMARK: i64 = -1;

pub async fn handle(
    context: &RequestContext,
    request: DeleteRecordsRequest,
) -> Result<Reply<DeleteRecordsResponse>, ApiError> {
    let timeout_ms = request.timeout_ms.max(0) as u64;
    let image = context.broker.metadata.image();
    let is_known = |partition: &TopicPartition| {
        let topic = image.topics.by_name(&partition.topic);
        topic.is_some_and(|topic| topic.partitions.contains_key(&partition.partition))
    };
    let mut wanted = wanted_offsets(&request);
    let denied = context.take_unauthorized(
        AclOperation::Delete,
        ResourceType::Topic,
        &mut wanted,
        |(partition, _)| &*partition.topic,
    );
    let (known, unknown): (Vec<_>, Vec<_>) =
        wanted.into_iter().partition(|(partition, _)| is_known(partition));
    let protected = protected_topics(&context.broker.config, &image);
    let (refused, known): (Vec<_>, Vec<_>) = known
        .into_iter()
        .partition(|(partition, _)| protected.forbids_deleting_records(&partition.topic));

    let mut answers = ResultsByTopic::default();
    for (partition, _) in refused {
        answers.add(&partition, INVALID_LOW_WATERMARK, ErrorCode::PolicyViolation);
    }
    if !known.is_empty() {
        let replicas = context.broker.replica_manager.clone();
        // This replaces files of each partition, so it must not block an async worker thread.
        let deleted = threads::spawn_blocking(move || replicas.delete_records(known)).await;
        let deleted =
            deleted.map_err(|error| ApiError::new(ErrorCode::UnknownServerError, error.to_string()))?;
        for (partition, result) in deleted.completed(timeout_ms).await {
            let error = result.error.as_ref().map_or(ErrorCode::None, replica_error);
            answers.add(&partition, result.low_watermark, error);
        }
    }
    for (partition, _) in denied {
        answers.add(
            &partition,
            INVALID_LOW_WATERMARK,
            ErrorCode::TopicAuthorizationFailed,
        );
    }
    for (partition, _) in unknown {
        let error = ErrorCode::UnknownTopicOrPartition;
        answers.add(&partition, INVALID_LOW_WATERMARK, error);
    }
    Ok(Reply::Value(answers.into_response()))
}

/// If a partition is named twice, the last offset counts and it is answered once, as in Kafka.
fn wanted_offsets(request: &DeleteRecordsRequest) -> Vec<(TopicPartition, i64)> {
    let mut wanted: IndexMap<TopicPartition, i64> = IndexMap::new();
    for topic in &request.topics {
        let name: Arc<str> = Arc::from(&**topic.name);
        for partition in &topic.partitions {
            wanted.insert(
                TopicPartition::new(name.clone(), partition.partition_index),
                partition.offset,
            );
        }
    }
    Vec::from_iter(wanted)
}

/// The results by topic, in the order in which they were added.
#[derive(Default)]
struct ResultsByTopic(IndexMap<Arc<str>, Vec<DeleteRecordsPartitionResult>>);

impl ResultsByTopic {
    fn add(&mut self, partition: &TopicPartition, low_watermark: i64, error: ErrorCode) {
        let mut result = DeleteRecordsPartitionResult::default();
        result.partition_index = partition.partition;
        result.low_watermark = low_watermark;
        result.error_code = error.code();
        self.0.entry(partition.topic.clone()).or_default().push(result);
    }

    fn into_response(self) -> DeleteRecordsResponse {
        let topics = self.0.into_iter().map(|(name, partitions)| {
            let mut topic = DeleteRecordsTopicResult::default();
            topic.name = TopicName(name.to_string().into());
            topic.partitions = partitions;
            topic
        });
        let mut response = DeleteRecordsResponse::default();
        response.topics = topics.collect();
        response
    }
}

impl ErrorResponse<DeleteRecordsRequest> for DeleteRecordsResponse {
    fn error_response(_: &RequestContext, request: &DeleteRecordsRequest, error: &ApiError) -> Self {
        let mut answers = ResultsByTopic::default();
        for topic in &request.topics {
            let name: Arc<str> = Arc::from(&**topic.name);
            for partition in &topic.partitions {
                let partition = TopicPartition {
                    topic: name.clone(),
                    partition: partition.partition_index,
                };
                answers.add(&partition, INVALID_LOW_WATERMARK, error.code);
            }
        }
        answers.into_response()
    }
}

#[cfg(test)]
#[path = "delete_records_test.rs"]
mod delete_records_test;
