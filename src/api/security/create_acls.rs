//! CreateAcls (key 30), versions 1-3: the active controller stores ACLs.
//!
//! Version 2 is flexible, and 3 adds the resource type User (KIP-373).

use crate::api::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::controller::security::acls::failed_creation;
use crate::protocol::ErrorCode;
use crate::protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use crate::security::acl::{AclOperation, codes};

pub async fn handle(
    context: &RequestContext,
    request: CreateAclsRequest,
) -> Result<Reply<CreateAclsResponse>, ApiError> {
    let has_unknown_code = request.creations.iter().any(|each| {
        [
            each.resource_type,
            each.resource_pattern_type,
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
        .submit(&caller, move |state, inputs| state.create_acls(inputs, &request))
        .await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<CreateAclsRequest> for CreateAclsResponse {
    fn error_response(_: &RequestContext, request: &CreateAclsRequest, error: &ApiError) -> Self {
        Self::default().with_results(vec![failed_creation(error); request.creations.len()])
    }
}
