//! EndQuorumEpoch (key 54), versions 0-1: the quorum's leader resigns and ranks its successors (KIP-595).
//!
//! - 1: directory ids and the leader's endpoints (KIP-853).

use uuid::Uuid;

use super::quorum_messages::{election_response, endpoints, metadata_partition};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{EndQuorumEpochRequest, EndQuorumEpochResponse, end_quorum_epoch_response};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::ReplicaKey;
use kavka_raft::machine::rpc::{EndEpoch, RaftRequest};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: EndQuorumEpochRequest,
) -> Result<Reply<EndQuorumEpochResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let partition = metadata_partition!(request).ok_or(ErrorCode::InvalidRequest)?;
    // Version 0 fills only the first list below, and version 1 only the second.
    let ids = partition
        .preferred_successors
        .iter()
        .map(|id| ReplicaKey::new(*id, Uuid::nil()));
    let keys = partition
        .preferred_candidates
        .iter()
        .map(|key| ReplicaKey::new(key.candidate_id.0, key.candidate_directory_id));
    let end = RaftRequest::EndQuorumEpoch(EndEpoch {
        cluster_id: request.cluster_id.as_deref().map(str::to_owned),
        preferred_candidates: ids.chain(keys).collect(),
        leader_id: partition.leader_id.0,
        leader_epoch: partition.leader_epoch,
        leader_endpoints: endpoints!(request.leader_endpoints),
    });
    let answer = context.broker.raft.handle(end).await;
    let response = election_response!(EndQuorumEpochResponse, end_quorum_epoch_response, context, answer);
    Ok(Reply::Value(response))
}

impl ErrorResponse<EndQuorumEpochRequest> for EndQuorumEpochResponse {
    fn error_response(_: &RequestContext, _: &EndQuorumEpochRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
