//! OffsetForLeaderEpoch (key 23), versions 2-4.
//!
//! | version | what changed |
//! | --- | --- |
//! | 2 | current leader epoch, so that a stale client is fenced (KIP-320) |
//! | 3 | replica id: consumers ask too |
//! | 4 | compact forms |

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use kavka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_replica::error_map::replica_error;
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> Result<Reply<OffsetForLeaderEpochResponse>, ApiError> {
    let mut response = OffsetForLeaderEpochResponse::default();
    let is_broker = context.has_cluster_permission(AclOperation::ClusterAction);
    for topic in &request.topics {
        let is_authorized =
            is_broker || context.is_authorized(AclOperation::Describe, ResourceType::Topic, &topic.topic);
        let mut result = OffsetForLeaderTopicResult::default();
        result.topic = topic.topic.clone();
        result.partitions = topic
            .partitions
            .iter()
            .map(|partition| match is_authorized {
                true => end_offset(context, &topic.topic, partition),
                false => answer(partition, ErrorCode::TopicAuthorizationFailed),
            })
            .collect();
        response.topics.push(result);
    }
    Ok(Reply::Value(response))
}

fn end_offset(context: &RequestContext, topic: &str, partition: &OffsetForLeaderPartition) -> EpochEndOffset {
    let topic_partition = TopicPartition::new(topic, partition.partition);
    // -1 means that the request names no epoch. Any other negative one counts as old (FENCED_LEADER_EPOCH).
    let current_leader_epoch =
        (partition.current_leader_epoch != -1).then_some(partition.current_leader_epoch);
    let found = context.broker.replica_manager.last_offset_for_leader_epoch(
        &topic_partition,
        current_leader_epoch,
        partition.leader_epoch,
    );
    match found {
        Ok(found) => {
            let mut answer = answer(partition, ErrorCode::None);
            if let Some((leader_epoch, end_offset)) = found {
                answer.leader_epoch = leader_epoch;
                answer.end_offset = end_offset;
            }
            answer
        }
        Err(error) => answer(partition, replica_error(&error)),
    }
}

/// A result whose epoch and end offset are unknown.
fn answer(partition: &OffsetForLeaderPartition, error: ErrorCode) -> EpochEndOffset {
    let mut answer = EpochEndOffset::default();
    answer.error_code = error.code();
    answer.partition = partition.partition;
    answer.leader_epoch = -1;
    answer.end_offset = -1;
    answer
}

impl ErrorResponse<OffsetForLeaderEpochRequest> for OffsetForLeaderEpochResponse {
    fn error_response(_: &RequestContext, request: &OffsetForLeaderEpochRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        for topic in &request.topics {
            let mut result = OffsetForLeaderTopicResult::default();
            result.topic = topic.topic.clone();
            result.partitions = topic
                .partitions
                .iter()
                .map(|partition| answer(partition, error.code))
                .collect();
            response.topics.push(result);
        }
        response
    }
}
