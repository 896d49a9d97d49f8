//! PushTelemetry (key 72), version 0: takes a client's metrics for the metrics page (KIP-714).
//!
//! A payload that cannot be inflated within `telemetry.max.bytes`, or cannot be read, gets INVALID_RECORD.

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_client_metrics::Push;
use kavka_protocol::ApiError;
use kavka_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};

pub(crate) async fn handle(
    context: &RequestContext,
    request: PushTelemetryRequest,
) -> Result<Reply<PushTelemetryResponse>, ApiError> {
    let push = Push {
        subscription_id: request.subscription_id,
        is_terminating: request.terminating,
        compression_type: request.compression_type,
        payload: &request.metrics,
    };
    let caller = super::caller(context, request.client_instance_id);
    context.broker.client_metrics.push(&caller, &push)?;
    Ok(Reply::Value(PushTelemetryResponse::default()))
}

impl ErrorResponse<PushTelemetryRequest> for PushTelemetryResponse {
    fn error_response(_: &RequestContext, _: &PushTelemetryRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
