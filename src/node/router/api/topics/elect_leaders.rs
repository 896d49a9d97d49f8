//! ElectLeaders (key 43), versions 0-2: elects the preferred replica, or any live replica (KIP-183).
//!
//! - 1: unclean elections and a top-level error (KIP-460). 2: flexible encoding.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kavka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: ElectLeadersRequest,
) -> Result<Reply<ElectLeadersResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    // Kafka answers an empty request without any further check, even on a standby.
    if request.topic_partitions.as_ref().is_some_and(Vec::is_empty) {
        return Ok(Reply::Value(ElectLeadersResponse::default()));
    }
    let caller = context.for_controller(request.timeout_ms);
    let response = context
        .controller()?
        .submit(&caller, move |state, _| state.elect_leaders(&request))
        .await?;
    // This node acts on the new leaders before it answers, so that the client finds them at once.
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<ElectLeadersRequest> for ElectLeadersResponse {
    fn error_response(context: &RequestContext, request: &ElectLeadersRequest, error: &ApiError) -> Self {
        let message = error.message.clone().map(StrBytes::from_string);
        let failed = PartitionResult::default()
            .with_error_code(error.code.code())
            .with_error_message(message);
        let topics = request.topic_partitions.iter().flatten().map(|topic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|index| failed.clone().with_partition_id(*index));
            ReplicaElectionResult::default()
                .with_topic(topic.topic.clone())
                .with_partition_result(partitions.collect())
        });
        let mut response = Self::default().with_replica_election_results(topics.collect());
        if context.api_version >= 1 {
            response.error_code = error.code.code();
        }
        response
    }
}
