//! AssignReplicasToDirs (key 73), version 0: a broker reports the log directories of its replicas (KIP-858).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: AssignReplicasToDirsRequest,
) -> Result<Reply<AssignReplicasToDirsResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let asker = context.for_controller(context.broker.config.controller_quorum_request_timeout_ms);
    let response = context
        .controller()?
        .assign_replicas_to_dirs(&asker, request)
        .await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<AssignReplicasToDirsRequest> for AssignReplicasToDirsResponse {
    fn error_response(_: &RequestContext, _: &AssignReplicasToDirsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response
    }
}
