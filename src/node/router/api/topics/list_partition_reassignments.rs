//! ListPartitionReassignments (key 46), version 0: lists the moves of replicas in progress (KIP-455).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kavka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: ListPartitionReassignmentsRequest,
) -> Result<Reply<ListPartitionReassignmentsResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Describe)?;
    // Kafka answers an empty request without any further check, even on a standby.
    if request.topics.as_ref().is_some_and(Vec::is_empty) {
        return Ok(Reply::Value(
            ListPartitionReassignmentsResponse::default().with_error_message(None),
        ));
    }
    // The request's timeout is ignored, as in Kafka.
    let caller = context.for_controller_untimed();
    let response = context
        .controller()?
        .submit(&caller, move |state, _| {
            Ok(state.list_partition_reassignments(&request))
        })
        .await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<ListPartitionReassignmentsRequest> for ListPartitionReassignmentsResponse {
    fn error_response(
        _: &RequestContext,
        request: &ListPartitionReassignmentsRequest,
        error: &ApiError,
    ) -> Self {
        let message = error.message.clone().map(StrBytes::from_string);
        let topics = request.topics.iter().flatten().map(|topic| {
            let partitions = topic
                .partition_indexes
                .iter()
                .map(|index| OngoingPartitionReassignment::default().with_partition_index(*index));
            OngoingTopicReassignment::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(message)
            .with_topics(topics.collect())
    }
}
