//! DescribeProducers (key 61), version 0: lists a partition's producers and open transactions (KIP-664).

use std::collections::HashSet;

use crate::pipeline::repeats::Repeats;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::{TopicPartition, topic_name};
use kavka_log::ProducerStateSummary;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::describe_producers_request::TopicRequest;
use kavka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kavka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_replica::error_map::replica_error;
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: DescribeProducersRequest,
) -> Result<Reply<DescribeProducersResponse>, ApiError> {
    let image = context.broker.metadata.image();
    let mut response = DescribeProducersResponse::default();
    let mut repeats = Repeats::new();
    let mut seen: HashSet<(&str, i32)> = HashSet::new();
    for topic in &request.topics {
        let checked = check_topic(context, &image, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for partition in &topic.partition_indexes {
            let described = match &checked {
                Err(error) => refused(*partition, error),
                Ok(()) => describe(context, &topic.name, *partition).await,
            };
            // A request that names the same partitions too often fails, because its response would be huge.
            let is_repeat = !seen.insert((&topic.name, *partition));
            if is_repeat {
                repeats.add(described.active_producers.len())?;
            }
            partitions.push(described);
        }
        let described = TopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions);
        response.topics.push(described);
    }
    Ok(Reply::Value(response))
}

fn check_topic(context: &RequestContext, image: &MetadataImage, name: &str) -> Result<(), ApiError> {
    topic_name::validate(name).map_err(|message| ApiError::new(ErrorCode::InvalidTopicException, message))?;
    if !context.is_authorized(AclOperation::Read, ResourceType::Topic, name) {
        return Err(ErrorCode::TopicAuthorizationFailed.into());
    }
    if image.topics.by_name(name).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition.into());
    }
    Ok(())
}

/// This broker need not lead the partition: a follower answers too.
async fn describe(context: &RequestContext, topic: &str, index: i32) -> PartitionResponse {
    let topic_partition = TopicPartition::new(topic, index);
    let mut response = PartitionResponse::default();
    response.partition_index = index;
    response.error_message = None;
    match context
        .broker
        .replica_manager
        .active_producers(&topic_partition)
        .await
    {
        Ok(producers) => response.active_producers = producers.into_iter().map(producer_state).collect(),
        Err(error) => response.error_code = replica_error(&error).code(),
    }
    response
}

fn producer_state(producer: ProducerStateSummary) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.producer_epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.current_txn_start_offset)
}

fn refused(partition: i32, error: &ApiError) -> PartitionResponse {
    PartitionResponse::default()
        .with_partition_index(partition)
        .with_error_code(error.code.code())
        .with_error_message(Some(StrBytes::from_string(error.message_or_default().to_owned())))
}

impl ErrorResponse<DescribeProducersRequest> for DescribeProducersResponse {
    fn error_response(_: &RequestContext, request: &DescribeProducersRequest, error: &ApiError) -> Self {
        let topic = |topic: &TopicRequest| {
            let partitions = topic.partition_indexes.iter();
            TopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.map(|partition| refused(*partition, error)).collect())
        };
        Self::default().with_topics(request.topics.iter().map(topic).collect())
    }
}
