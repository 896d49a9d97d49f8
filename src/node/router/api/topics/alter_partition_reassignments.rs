//! AlterPartitionReassignments (key 45), versions 0-1: starts or cancels moves of replicas (KIP-455).
//!
//! - 1: the client can forbid a change of the replication factor (KIP-860).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kavka_protocol::messages::{AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> Result<Reply<AlterPartitionReassignmentsResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    // Kafka answers an empty request without any further check, even on a standby.
    if request.topics.is_empty() {
        return Ok(Reply::Value(AlterPartitionReassignmentsResponse::default()));
    }
    let caller = context.for_controller(request.timeout_ms);
    let response = context
        .controller()?
        .submit(&caller, move |state, _| {
            Ok(state.alter_partition_reassignments(&request))
        })
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<AlterPartitionReassignmentsRequest> for AlterPartitionReassignmentsResponse {
    fn error_response(
        _: &RequestContext,
        request: &AlterPartitionReassignmentsRequest,
        error: &ApiError,
    ) -> Self {
        let message = error.message.clone().map(StrBytes::from_string);
        let failed = ReassignablePartitionResponse::default()
            .with_error_code(error.code.code())
            .with_error_message(message.clone());
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|partition| failed.clone().with_partition_index(partition.partition_index));
            ReassignableTopicResponse::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        Self::default()
            .with_error_code(error.code.code())
            .with_error_message(message)
            .with_responses(topics.collect())
    }
}
