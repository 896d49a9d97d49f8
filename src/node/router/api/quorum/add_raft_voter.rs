//! AddRaftVoter (key 80), versions 0-1: makes an observer that has caught up a voter (KIP-853).
//!
//! From version 1 on, a request can ask to be answered before the commit. Controllers that join by themselves
//! use that (KIP-1186).

use super::quorum_messages::{change_voters, endpoints};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{AddRaftVoterRequest, AddRaftVoterResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_raft::ReplicaKey;
use kavka_raft::machine::rpc::{AddVoter, RaftRequest};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: AddRaftVoterRequest,
) -> Result<Reply<AddRaftVoterResponse>, ApiError> {
    context.authorize(AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME)?;
    // Any other node leaves the answer to raft, which refuses it there.
    let raft = &context.broker.raft;
    if raft.leader_and_epoch().is_leader(raft.node_id()) {
        context
            .controller()?
            .check_may_vote(request.voter_id, request.voter_directory_id)?;
    }
    let add = AddVoter {
        cluster_id: request.cluster_id.as_deref().map(str::to_owned),
        timeout_ms: request.timeout_ms,
        voter: ReplicaKey::new(request.voter_id, request.voter_directory_id),
        endpoints: endpoints!(request.listeners),
        ack_when_committed: request.ack_when_committed,
    };
    change_voters(context, RaftRequest::AddVoter(add)).await?;
    let mut response = AddRaftVoterResponse::default();
    response.error_message = None;
    Ok(Reply::Value(response))
}

impl ErrorResponse<AddRaftVoterRequest> for AddRaftVoterResponse {
    fn error_response(_: &RequestContext, _: &AddRaftVoterRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = Some(StrBytes::from_string(error.message_or_default().to_owned()));
        response
    }
}
