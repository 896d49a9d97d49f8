//! ListGroups (key 16), versions 0-5: lists the groups that this broker coordinates.
//!
//! Version 4 adds group states (KIP-518) and version 5 group types (KIP-848), each with a filter.

use super::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::protocol::messages::{ListGroupsRequest, ListGroupsResponse};

pub async fn handle(
    context: &RequestContext,
    request: ListGroupsRequest,
) -> Result<Reply<ListGroupsResponse>, ApiError> {
    let groups = context
        .broker
        .group_coordinator
        .list_groups(request.states_filter, request.types_filter)
        .await?;
    Ok(Reply::Value(ListGroupsResponse::default().with_groups(groups)))
}

impl ErrorResponse<ListGroupsRequest> for ListGroupsResponse {
    fn error_response(_context: &RequestContext, _request: &ListGroupsRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
