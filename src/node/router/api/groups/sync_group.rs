//! SyncGroup (key 14), versions 0-5: the leader hands in the assignment, and each member gets its share.
//!
//! - Version 3 adds static members (KIP-345).
//! - Version 5 requires the protocol type and name (KIP-559).

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: SyncGroupRequest,
) -> Result<Reply<SyncGroupResponse>, ApiError> {
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if context.api_version >= 5 && !names_protocol {
        return Err(ErrorCode::InconsistentGroupProtocol.into());
    }
    context.authorize(AclOperation::Read, ResourceType::Group, &request.group_id)?;
    let response = context.broker.group_coordinator.sync_group(request).await?;
    Ok(Reply::Value(response))
}

impl ErrorResponse<SyncGroupRequest> for SyncGroupResponse {
    fn error_response(_context: &RequestContext, _request: &SyncGroupRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
