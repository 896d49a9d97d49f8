//! DeleteGroups (key 42), versions 0-3: deletes empty groups with their offsets or their share state.
//!
//! Version 3 adds error messages and GROUP_DELETION_FAILED, for which older ones get UNKNOWN_SERVER_ERROR.

use crate::pipeline::repeats::each_once;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kavka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: DeleteGroupsRequest,
) -> Result<Reply<DeleteGroupsResponse>, ApiError> {
    let mut group_ids = each_once(&request.groups_names);
    let denied = context.take_unauthorized(AclOperation::Delete, ResourceType::Group, &mut group_ids, |id| {
        id.as_str()
    });
    let (coordinator, persister) = (&context.broker.group_coordinator, &context.broker.share_persister);
    let mut results = coordinator.delete_groups_with_state(persister, group_ids).await;
    results.extend(
        denied
            .iter()
            .map(|id| failed(id, ErrorCode::GroupAuthorizationFailed)),
    );
    if context.api_version < 3 {
        for result in &mut results {
            if result.error_code == ErrorCode::GroupDeletionFailed.code() {
                result.error_code = ErrorCode::UnknownServerError.code();
            }
        }
    }
    Ok(Reply::Value(
        DeleteGroupsResponse::default().with_results(results),
    ))
}

fn failed(group_id: &GroupId, error: ErrorCode) -> DeletableGroupResult {
    DeletableGroupResult::default()
        .with_group_id(group_id.clone())
        .with_error_code(error.code())
}

impl ErrorResponse<DeleteGroupsRequest> for DeleteGroupsResponse {
    fn error_response(_context: &RequestContext, request: &DeleteGroupsRequest, error: &ApiError) -> Self {
        let results = request
            .groups_names
            .iter()
            .map(|group_id| failed(group_id, error.code));
        Self::default().with_results(results.collect())
    }
}
