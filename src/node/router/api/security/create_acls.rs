//! CreateAcls (key 30), versions 1-3: the active controller stores ACLs.
//!
//! Version 2 is flexible, and 3 adds the resource type User (KIP-373).

use super::acl_changes;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_controller::security::acls::failed_creation;
use kavka_protocol::ApiError;
use kavka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

pub async fn handle(
    context: &RequestContext,
    request: CreateAclsRequest,
) -> Result<Reply<CreateAclsResponse>, ApiError> {
    let codes = request.creations.iter().map(|each| {
        [
            each.resource_type,
            each.resource_pattern_type,
            each.operation,
            each.permission_type,
        ]
    });
    // Kafka fails to parse a request with the code UNKNOWN, and so closes the connection.
    if acl_changes::has_unknown_code(codes) {
        return Ok(Reply::CloseConnection);
    }
    // `submit` also authorizes the request, and waits until this node enforces the new ACLs.
    acl_changes::submit(context, move |state, inputs| state.create_acls(inputs, &request)).await
}

impl ErrorResponse<CreateAclsRequest> for CreateAclsResponse {
    fn error_response(_: &RequestContext, request: &CreateAclsRequest, error: &ApiError) -> Self {
        Self::default().with_results(vec![failed_creation(error); request.creations.len()])
    }
}
