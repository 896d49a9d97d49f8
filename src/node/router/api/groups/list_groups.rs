//! ListGroups (key 16), versions 0-5: lists the groups that this broker coordinates.
//!
//! Version 4 adds group states (KIP-518) and version 5 group types (KIP-848), each with a filter.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: ListGroupsRequest,
) -> Result<Reply<ListGroupsResponse>, ApiError> {
    let mut groups = context
        .broker
        .group_coordinator
        .list_groups(request.states_filter, request.types_filter)
        .await?;
    if !context.has_cluster_permission(AclOperation::Describe) {
        groups.retain(|group| {
            context.is_authorized_quietly(AclOperation::Describe, ResourceType::Group, &group.group_id)
        });
    }
    Ok(Reply::Value(ListGroupsResponse::default().with_groups(groups)))
}

impl ErrorResponse<ListGroupsRequest> for ListGroupsResponse {
    fn error_response(_context: &RequestContext, _request: &ListGroupsRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
