//! UnregisterBroker (key 64), version 0: removes the registration of a decommissioned broker.
//!
//! With a private field, it retires a node of either role, or admits one again.

use bytes::Bytes;
use uuid::Uuid;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use kavka_protocol::private_tags::{ADMIT_TAG, RETIRE_TAG};
use kavka_protocol::{ApiError, StrBytes};
use kavka_raft::machine::rpc::{RaftRequest, RaftResponse};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: UnregisterBrokerRequest,
) -> Result<Reply<UnregisterBrokerResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    let (controller, caller) = (context.controller()?, context.for_controller_untimed());
    let (id, mut response) = (request.broker_id.0, UnregisterBrokerResponse::default());
    if let Some(id) = admitted_node(&request) {
        controller
            .submit(&caller, move |state, _| state.admit_node(id))
            .await?;
    } else if request.unknown_tagged_fields.contains_key(&RETIRE_TAG) {
        let directories = directories_of_observer(context, id).await;
        controller
            .submit(&caller, move |state, _| state.retire_node(id, directories))
            .await?;
        response.unknown_tagged_fields.insert(RETIRE_TAG, Bytes::new());
    } else {
        controller
            .submit(&caller, move |state, _| state.unregister_broker(id))
            .await?;
    }
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

pub(crate) fn admitted_node(request: &UnregisterBrokerRequest) -> Option<i32> {
    let field = request.unknown_tagged_fields.get(&ADMIT_TAG)?;
    Some(i32::from_be_bytes(field[..].try_into().ok()?))
}

/// No registration names the directory of a node's metadata log, but its fetches do.
async fn directories_of_observer(context: &RequestContext, id: i32) -> Vec<Uuid> {
    let response = context.broker.raft.handle(RaftRequest::DescribeQuorum).await;
    let RaftResponse::DescribeQuorum(Some(quorum)) = response else {
        return Vec::new();
    };
    let own = quorum.observers.iter().filter(|it| it.replica_id == id);
    own.map(|it| it.replica_directory_id)
        .filter(|it| !it.is_nil())
        .collect()
}

impl ErrorResponse<UnregisterBrokerRequest> for UnregisterBrokerResponse {
    fn error_response(_: &RequestContext, _: &UnregisterBrokerRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = Some(StrBytes::from_string(error.message_or_default().to_owned()));
        response
    }
}
