//! JoinGroup (key 11), versions 0-9: a member joins a classic group. The response waits for all members.
//!
//! - Version 1 adds the rebalance timeout; version 0 uses the session timeout for it.
//! - From version 4 a new member must join again with the id that it is given (KIP-394).
//! - Version 5 adds static members (KIP-345), 7 the protocol type, and 8 a reason.
//! - From version 9 the leader can be told to skip the assignment (KIP-814).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_coordinator::group::{JoiningClient, random_uuid};
use kavka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kavka_protocol::{ApiError, StrBytes};

pub async fn handle(
    context: &RequestContext,
    mut request: JoinGroupRequest,
) -> Result<Reply<JoinGroupResponse>, ApiError> {
    context.authorize_use_of_group(&request.group_id)?;
    if context.api_version == 0 {
        request.rebalance_timeout_ms = request.session_timeout_ms;
    }
    let client = JoiningClient {
        client_id: StrBytes::from_string(context.client_id_or_empty().to_owned()),
        client_host: StrBytes::from_string(context.client_host()),
        requires_known_member_id: context.api_version >= 4,
        supports_skipping_assignment: context.api_version >= 9,
        // This becomes part of the id of a new member.
        random: random_uuid(),
        requester: context.requester(),
    };
    let response = context.broker.group_coordinator.join_group(client, request).await;
    Ok(Reply::Value(in_version(context.api_version, response)))
}

/// A missing protocol name is null from version 7, and empty before.
fn in_version(version: i16, mut response: JoinGroupResponse) -> JoinGroupResponse {
    response.protocol_name = match response.protocol_name {
        None if version < 7 => Some(StrBytes::new()),
        Some(name) if version >= 7 && name.is_empty() => None,
        name => name,
    };
    response
}

impl ErrorResponse<JoinGroupRequest> for JoinGroupResponse {
    fn error_response(context: &RequestContext, _request: &JoinGroupRequest, error: &ApiError) -> Self {
        in_version(
            context.api_version,
            Self::default().with_error_code(error.code.code()),
        )
    }
}

#[cfg(test)]
mod join_group_test {
    use super::*;

    #[test]
    fn protocol_that_is_missing_is_null_or_empty_as_the_version_has_it() {
        let none = JoinGroupResponse::default().with_protocol_name(None);
        assert_eq!(in_version(6, none.clone()).protocol_name, Some(StrBytes::new()));
        assert_eq!(in_version(7, none).protocol_name, None);
        let empty = JoinGroupResponse::default().with_protocol_name(Some(StrBytes::new()));
        assert_eq!(in_version(9, empty).protocol_name, None);
        let range = JoinGroupResponse::default().with_protocol_name(Some(StrBytes::from_static_str("range")));
        assert_eq!(in_version(9, range.clone()), range);
    }
}
