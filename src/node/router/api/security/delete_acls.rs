//! DeleteAcls (key 31), versions 1-3: the active controller removes the ACLs that match filters.
//!
//! Version 2 is flexible, and 3 adds the resource type User (KIP-373).

use super::acl_changes;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_controller::security::acls::failed_filter;
use kavka_protocol::ApiError;
use kavka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

pub async fn handle(
    context: &RequestContext,
    request: DeleteAclsRequest,
) -> Result<Reply<DeleteAclsResponse>, ApiError> {
    let codes = request.filters.iter().map(|each| {
        [
            each.resource_type_filter,
            each.pattern_type_filter,
            each.operation,
            each.permission_type,
        ]
    });
    // Kafka fails to parse a request with the code UNKNOWN, and so closes the connection.
    if acl_changes::has_unknown_code(codes) {
        return Ok(Reply::CloseConnection);
    }
    // This also authorizes the request, and waits until this node enforces the change.
    acl_changes::submit(context, move |state, _| state.delete_acls(&request)).await
}

impl ErrorResponse<DeleteAclsRequest> for DeleteAclsResponse {
    fn error_response(_: &RequestContext, request: &DeleteAclsRequest, error: &ApiError) -> Self {
        Self::default().with_filter_results(vec![failed_filter(error); request.filters.len()])
    }
}
