//! IncrementalAlterConfigs (key 44), versions 0-1: changes single configs of a resource (KIP-339).
//! `config_changes` does the work.

use super::config_changes::{self, ConfigChanges, resource_response};
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::ApiError;
use kavka_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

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
