//! GetTelemetrySubscriptions (key 71), version 0: tells a client which metrics to push (KIP-714).
//!
//! A client that sends the zero id is given an instance id.

use uuid::Uuid;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_record::compression::Compression;

/// In order of preference: a client compresses its metrics with the first of these that it supports.
const CODECS: [Compression; 4] = [
    Compression::Zstd,
    Compression::Lz4,
    Compression::Gzip,
    Compression::Snappy,
];

pub(crate) async fn handle(
    context: &RequestContext,
    request: GetTelemetrySubscriptionsRequest,
) -> Result<Reply<GetTelemetrySubscriptionsResponse>, ApiError> {
    let instance_id = match request.client_instance_id.is_nil() {
        true => new_instance_id(),
        false => request.client_instance_id,
    };
    let terms = context
        .broker
        .client_metrics
        .subscribe(&super::caller(context, instance_id))?;
    let metrics = terms.metrics.iter();
    let mut response = GetTelemetrySubscriptionsResponse::default();
    response.client_instance_id = instance_id;
    response.subscription_id = terms.subscription_id;
    response.accepted_compression_types = CODECS.map(|codec| codec.id() as i8).to_vec();
    response.push_interval_ms = terms.interval_ms;
    response.telemetry_max_bytes = context.broker.config.telemetry_max_bytes;
    response.delta_temporality = true;
    response.requested_metrics = metrics
        .map(|prefix| StrBytes::from_string(prefix.to_string()))
        .collect();
    Ok(Reply::Value(response))
}

/// As in Kafka, the text of an id never begins with a dash, which a tool would take for a flag.
fn new_instance_id() -> Uuid {
    // The top six bits make the first character, and `-` is number 62 of the URL-safe base64 alphabet. So
    // no number below this one begins with a dash.
    const FIRST_WITH_DASH: u128 = 62 << 122;
    uuid::Builder::from_random_bytes(fastrand::u128(..FIRST_WITH_DASH).to_be_bytes()).into_uuid()
}

impl ErrorResponse<GetTelemetrySubscriptionsRequest> for GetTelemetrySubscriptionsResponse {
    fn error_response(_: &RequestContext, _: &GetTelemetrySubscriptionsRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
