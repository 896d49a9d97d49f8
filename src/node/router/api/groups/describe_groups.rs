//! DescribeGroups (key 15), versions 0-6: returns the state and the members of classic groups.
//!
//! - Version 3 adds authorized operations, and 4 adds static members (KIP-345).
//! - From version 6 an unknown group gets GROUP_ID_NOT_FOUND; before, it is only called Dead (KIP-1043).

use crate::pipeline::repeats::{as_named, each_once};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::describe_groups_response::DescribedGroup;
use kavka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    mut request: DescribeGroupsRequest,
) -> Result<Reply<DescribeGroupsResponse>, ApiError> {
    let denied = context.take_unauthorized(
        AclOperation::Describe,
        ResourceType::Group,
        &mut request.groups,
        |id| id.as_str(),
    );
    let coordinator = &context.broker.group_coordinator;
    let knows_group_id_not_found = context.api_version >= 6;
    let mut groups = coordinator
        .describe_groups(each_once(&request.groups), knows_group_id_not_found)
        .await;
    // A group that the request repeats was described once, and is now repeated in the response. `as_named`
    // fails if the repetitions, measured in members, would make that too large.
    if groups.len() < request.groups.len() {
        let named = coordinator.in_response_order(request.groups);
        groups = as_named(
            groups,
            named,
            |group| &group.group_id,
            |group| group.members.len(),
        )?;
    }
    // The denied groups come first.
    groups.splice(
        ..0,
        denied
            .iter()
            .map(|id| failed(id, ErrorCode::GroupAuthorizationFailed)),
    );
    if context.api_version >= 3 && request.include_authorized_operations {
        for group in groups.iter_mut().filter(|group| group.error_code == 0) {
            group.authorized_operations = context.authorized_operations(ResourceType::Group, &group.group_id);
        }
    }
    Ok(Reply::Value(
        DescribeGroupsResponse::default().with_groups(groups),
    ))
}

fn failed(group_id: &GroupId, error: ErrorCode) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_id(group_id.clone())
        .with_error_code(error.code())
}

impl ErrorResponse<DescribeGroupsRequest> for DescribeGroupsResponse {
    fn error_response(_context: &RequestContext, request: &DescribeGroupsRequest, error: &ApiError) -> Self {
        let groups = request.groups.iter().map(|group_id| failed(group_id, error.code));
        Self::default().with_groups(groups.collect())
    }
}
