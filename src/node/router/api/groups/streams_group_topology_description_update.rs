//! StreamsGroupTopologyDescriptionUpdate (key 93), version 0: a member pushes the description of its
//! processors and stores (KIP-1331).
//!
//! The request needs `streams.version` 1, and `group.streams.topology.description.plugin.class` must be set.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_security::acl::{AclOperation, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> Result<Reply<StreamsGroupTopologyDescriptionUpdateResponse>, ApiError> {
    let coordinator = &context.broker.group_coordinator;
    if !coordinator.serves_streams_protocol() {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    context.authorize(AclOperation::Read, ResourceType::Group, &request.group_id)?;
    Ok(Reply::Value(
        coordinator.update_topology_description(request).await,
    ))
}

impl ErrorResponse<StreamsGroupTopologyDescriptionUpdateRequest>
    for StreamsGroupTopologyDescriptionUpdateResponse
{
    fn error_response(
        _context: &RequestContext,
        _request: &StreamsGroupTopologyDescriptionUpdateRequest,
        error: &ApiError,
    ) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
