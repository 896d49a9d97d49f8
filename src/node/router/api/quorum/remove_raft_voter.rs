//! RemoveRaftVoter (key 81), version 0: makes a voter an observer (KIP-853).

use super::quorum_messages::change_voters;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use kavka_protocol::private_tags::RETIRE_TAG;
use kavka_protocol::{ApiError, StrBytes};
use kavka_raft::ReplicaKey;
use kavka_raft::machine::rpc::{RaftRequest, RemoveVoter};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: RemoveRaftVoterRequest,
) -> Result<Reply<RemoveRaftVoterResponse>, ApiError> {
    context.authorize(AclOperation::Alter, ResourceType::Cluster, CLUSTER_NAME)?;
    let remove = RemoveVoter {
        cluster_id: request.cluster_id.as_deref().map(str::to_owned),
        voter: ReplicaKey::new(request.voter_id, request.voter_directory_id),
    };
    if request.unknown_tagged_fields.contains_key(&RETIRE_TAG)
        && let ReplicaKey {
            id,
            directory_id: Some(directory),
        } = remove.voter
        && context.broker.raft.voters().is_voter(&remove.voter)
    {
        let (controller, caller) = (context.controller()?, context.for_controller_untimed());
        controller
            .submit(&caller, move |state, _| Ok(state.retire_voter(id, directory)))
            .await?;
    }
    change_voters(context, RaftRequest::RemoveVoter(remove)).await?;
    let response = RemoveRaftVoterResponse::default().with_error_message(None);
    Ok(Reply::Value(response))
}

impl ErrorResponse<RemoveRaftVoterRequest> for RemoveRaftVoterResponse {
    fn error_response(_: &RequestContext, _: &RemoveRaftVoterRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = Some(StrBytes::from_string(error.message_or_default().to_owned()));
        response
    }
}
