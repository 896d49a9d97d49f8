//! AllocateProducerIds (key 67), version 0: the controller gives a broker a block of producer ids (KIP-730).
//!
//! Ids that the broker does not use are lost. They are never given out again.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: AllocateProducerIdsRequest,
) -> Result<Reply<AllocateProducerIdsResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let asker = context.for_controller(context.broker.config.controller_quorum_request_timeout_ms);
    let response = context
        .controller()?
        .allocate_producer_ids(&asker, request)
        .await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<AllocateProducerIdsRequest> for AllocateProducerIdsResponse {
    fn error_response(_: &RequestContext, _: &AllocateProducerIdsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response
    }
}
