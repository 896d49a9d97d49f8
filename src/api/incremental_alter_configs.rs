//! IncrementalAlterConfigs (key 44), versions 0-1: sets, deletes and changes single configs of topics, nodes, loggers, groups and
//! client metrics subscriptions (KIP-339).
//!
//! - 1: flexible.
//!
//! The checks of a broker are in `config_changes`, the rules of what is stored are the controller's.

use super::config_changes::{self, ConfigChanges, resource_response};
use super::{ApiError, ErrorResponse, Reply, RequestContext};
use crate::protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

pub async fn handle(
    context: &RequestContext,
    request: IncrementalAlterConfigsRequest,
) -> Result<Reply<IncrementalAlterConfigsResponse>, ApiError> {
    let changes = ConfigChanges {
        resources: request.resources,
        validate_only: request.validate_only,
        is_incremental: true,
    };
    let responses = config_changes::alter(context, changes).await?;
    Ok(Reply::Value(
        IncrementalAlterConfigsResponse::default().with_responses(responses),
    ))
}

impl ErrorResponse<IncrementalAlterConfigsRequest> for IncrementalAlterConfigsResponse {
    fn error_response(
        _: &RequestContext,
        request: &IncrementalAlterConfigsRequest,
        error: &ApiError,
    ) -> Self {
        let failed = |resource| resource_response(resource, Err(error.clone()));
        Self::default().with_responses(request.resources.iter().map(failed).collect())
    }
}
