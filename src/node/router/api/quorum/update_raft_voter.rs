//! UpdateRaftVoter (key 82), version 0: a voter reports its endpoints and its range of kraft.version to the
//! leader (KIP-853).

use super::quorum_messages::{endpoints, leader_address};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{UpdateRaftVoterRequest, UpdateRaftVoterResponse};
use kavka_raft::machine::rpc::{RaftRequest, UpdateVoter};
use kavka_raft::{ReplicaKey, VoterNode};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: UpdateRaftVoterRequest,
) -> Result<Reply<UpdateRaftVoterResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let update = UpdateVoter {
        cluster_id: request.cluster_id.as_deref().map(str::to_owned),
        current_leader_epoch: request.current_leader_epoch,
        voter: VoterNode {
            key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
            endpoints: endpoints!(request.listeners),
            min_kraft_version: request.k_raft_version_feature.min_supported_version,
            max_kraft_version: request.k_raft_version_feature.max_supported_version,
        },
    };
    let raft = &context.broker.raft;
    let answer = raft.handle(RaftRequest::UpdateVoter(update)).await;
    let leader = match answer.error_and_leader() {
        Some((_, leader)) => leader.clone(),
        None => raft.current_leader(),
    };
    let mut response = UpdateRaftVoterResponse::default().with_error_code(answer.error().code());
    response.current_leader.leader_id = leader.leader_id_or_sentinel().into();
    response.current_leader.leader_epoch = leader.epoch;
    if let Some((_, host, port)) = leader_address(context, &leader) {
        response.current_leader.host = host;
        response.current_leader.port = port;
    }
    Ok(Reply::Value(response))
}

impl ErrorResponse<UpdateRaftVoterRequest> for UpdateRaftVoterResponse {
    fn error_response(_: &RequestContext, _: &UpdateRaftVoterRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
