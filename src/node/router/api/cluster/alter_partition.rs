//! AlterPartition (key 56), versions 2-3: a leader changes the ISR of its partitions (KIP-497).
//!
//! - 3: each member of the ISR comes with its broker epoch (KIP-903).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: AlterPartitionRequest,
) -> Result<Reply<AlterPartitionResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    // Kafka answers an empty request without any further check, even on a standby.
    if request.topics.is_empty() {
        return Ok(Reply::Value(AlterPartitionResponse::default()));
    }
    let caller = context.for_controller_untimed();
    let response = context
        .controller()?
        .submit(&caller, move |state, _| state.alter_partition(&request))
        .await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<AlterPartitionRequest> for AlterPartitionResponse {
    fn error_response(_: &RequestContext, _: &AlterPartitionRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
