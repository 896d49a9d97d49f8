//! BeginQuorumEpoch (key 53), versions 0-1: the quorum's leader announces itself to a voter (KIP-595).
//!
//! - 1: directory ids and the leader's endpoints (KIP-853).

use super::quorum_messages::{election_response, endpoints, metadata_partition, voter_key};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, begin_quorum_epoch_response,
};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::machine::rpc::{BeginEpoch, RaftRequest};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: BeginQuorumEpochRequest,
) -> Result<Reply<BeginQuorumEpochResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let partition = metadata_partition!(request).ok_or(ErrorCode::InvalidRequest)?;
    let begin = RaftRequest::BeginQuorumEpoch(BeginEpoch {
        cluster_id: request.cluster_id.as_deref().map(str::to_owned),
        voter: voter_key(request.voter_id, partition.voter_directory_id),
        leader_id: partition.leader_id.0,
        leader_epoch: partition.leader_epoch,
        leader_endpoints: endpoints!(request.leader_endpoints),
    });
    let answer = context.broker.raft.handle(begin).await;
    // If the answer names no leader, the macro returns from this function with the answer's error.
    let response = election_response!(
        BeginQuorumEpochResponse,
        begin_quorum_epoch_response,
        context,
        answer
    );
    Ok(Reply::Value(response))
}

impl ErrorResponse<BeginQuorumEpochRequest> for BeginQuorumEpochResponse {
    fn error_response(_: &RequestContext, _: &BeginQuorumEpochRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
