//! LeaveGroup (key 13), versions 0-5: members leave at once instead of timing out.
//!
//! - Versions 0 to 2 name one member, whose error becomes that of the response.
//! - Version 3 names many members, static ones by instance id (KIP-345). Version 5 adds a reason (KIP-800).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::leave_group_request::MemberIdentity;
use kavka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    mut request: LeaveGroupRequest,
) -> Result<Reply<LeaveGroupResponse>, ApiError> {
    context.authorize(AclOperation::Read, ResourceType::Group, &request.group_id)?;
    if context.api_version < 3 {
        request.members = vec![MemberIdentity::default().with_member_id(request.member_id.clone())];
    }
    let response = context.broker.group_coordinator.leave_group(request).await?;
    Ok(Reply::Value(in_version(context.api_version, response)))
}

fn in_version(version: i16, response: LeaveGroupResponse) -> LeaveGroupResponse {
    if version >= 3 {
        return response;
    }
    let member_error = response.members.first().map_or(0, |member| member.error_code);
    let error_code = match response.error_code {
        0 => member_error,
        error_code => error_code,
    };
    LeaveGroupResponse::default().with_error_code(error_code)
}

impl ErrorResponse<LeaveGroupRequest> for LeaveGroupResponse {
    fn error_response(_context: &RequestContext, _request: &LeaveGroupRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}

#[cfg(test)]
mod leave_group_test {
    use super::*;
    use kavka_protocol::ErrorCode;
    use kavka_protocol::messages::leave_group_response::MemberResponse;

    #[test]
    fn error_of_the_one_member_is_that_of_the_response_before_version_3() {
        let unknown = ErrorCode::UnknownMemberId.code();
        let member = MemberResponse::default().with_error_code(unknown);
        let response = LeaveGroupResponse::default().with_members(vec![member]);
        assert_eq!(in_version(3, response.clone()), response);
        assert_eq!(
            in_version(2, response),
            LeaveGroupResponse::default().with_error_code(unknown)
        );
        let failed = LeaveGroupResponse::default().with_error_code(ErrorCode::NotCoordinator.code());
        assert_eq!(in_version(0, failed.clone()), failed);
    }
}
