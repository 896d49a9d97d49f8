//! DeleteAcls (key 31), versions 1-3: the active controller removes the ACLs that match filters.
//!
//! Version 2 is flexible, and 3 adds the resource type User (KIP-373).

use crate::api::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::controller::security::acls::failed_filter;
use crate::protocol::ErrorCode;
use crate::protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};
use crate::security::acl::{AclOperation, codes};

pub async fn handle(
    context: &RequestContext,
    request: DeleteAclsRequest,
) -> Result<Reply<DeleteAclsResponse>, ApiError> {
    let has_unknown_code = request.filters.iter().any(|each| {
        [
            each.resource_type_filter,
            each.pattern_type_filter,
            each.operation,
            each.permission_type,
        ]
        .contains(&codes::UNKNOWN)
    });
    // Kafka fails to parse such a request.
    if has_unknown_code {
        return Ok(Reply::CloseConnection);
    }
    context.authorize_cluster(AclOperation::Alter)?;
    if context.broker.authorizer.is_none() {
        return Err(ApiError::new(
            ErrorCode::SecurityDisabled,
            "No Authorizer is configured.",
        ));
    }
    let caller = context.for_controller(0).without_deadline();
    let response = context
        .controller()?
        .submit(&caller, move |state, _| state.delete_acls(&request))
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<DeleteAclsRequest> for DeleteAclsResponse {
    fn error_response(_: &RequestContext, request: &DeleteAclsRequest, error: &ApiError) -> Self {
        Self::default().with_filter_results(vec![failed_filter(error); request.filters.len()])
    }
}
