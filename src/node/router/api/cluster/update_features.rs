//! UpdateFeatures (key 57), versions 0-2: the active controller changes feature levels (KIP-584, KIP-778).
//!
//! Version 0 cannot downgrade: its flag is ignored, as in Kafka. Version 1 adds upgrade types and
//! `validate_only`. Version 2 has one result for the whole request.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: UpdateFeaturesRequest,
) -> Result<Reply<UpdateFeaturesResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    // As in Kafka, the timeout of the request is ignored.
    let asker = context.for_controller_untimed();
    let response = context.controller()?.update_features(&asker, request).await?;
    context.broker.wait_until_published().await;
    Ok(Reply::Value(response))
}

impl ErrorResponse<UpdateFeaturesRequest> for UpdateFeaturesResponse {
    fn error_response(_: &RequestContext, _: &UpdateFeaturesRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response.error_message = error.message.clone().map(StrBytes::from_string);
        response
    }
}
