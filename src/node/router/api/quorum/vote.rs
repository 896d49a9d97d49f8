//! Vote (key 52), versions 0-2: a candidate asks this node for its vote (KIP-595).
//!
//! - 1: directory ids and the leader's endpoints (KIP-853). 2: pre-votes (KIP-996).

use super::quorum_messages::{election_response, metadata_partition, voter_key};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{VoteRequest, VoteResponse, vote_response};
use kavka_protocol::private_tags::LAST_COPY_TAG;
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::ReplicaKey;
use kavka_raft::machine::rpc::{Candidacy, RaftRequest, RaftResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(context: &RequestContext, request: VoteRequest) -> Result<Reply<VoteResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let partition = metadata_partition!(request).ok_or(ErrorCode::InvalidRequest)?;
    let vote = RaftRequest::Vote(Candidacy {
        cluster_id: request.cluster_id.as_deref().map(str::to_owned),
        voter: voter_key(request.voter_id, partition.voter_directory_id),
        candidate: ReplicaKey::new(partition.replica_id.0, partition.replica_directory_id),
        candidate_epoch: partition.replica_epoch,
        last_epoch: partition.last_offset_epoch,
        last_epoch_end_offset: partition.last_offset,
        pre_vote: partition.pre_vote,
        is_last_copy: request.unknown_tagged_fields.contains_key(&LAST_COPY_TAG),
    });
    let answer = context.broker.raft.handle(vote).await;
    // The macro builds a response with one topic and one partition, or returns from here with an error.
    let mut response = election_response!(VoteResponse, vote_response, context, answer);
    if let RaftResponse::Vote { vote_granted, .. } = answer {
        response.topics[0].partitions[0].vote_granted = vote_granted;
    }
    Ok(Reply::Value(response))
}

impl ErrorResponse<VoteRequest> for VoteResponse {
    fn error_response(_: &RequestContext, _: &VoteRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
