//! Writes a line for each request when `kafka.request.logger` is at DEBUG. It never shows a secret.

use std::sync::Arc;

use crate::row::Handling;
use crate::{Answer, RequestContext};
use kavka_protocol::layout;
use kavka_telemetry::{Level, debug, enabled};

/// While the logger is off, this costs one load of an atomic.
pub(crate) fn is_on() -> bool {
    enabled!(Level::DEBUG)
}

/// Wraps `handling`, and writes the line when the response is ready. The line begins like Kafka's and uses
/// its field names. Names that a client chooses are cut to 300 characters.
pub(crate) fn logged<'a>(context: &'a RequestContext, body: &[u8], handling: Handling<'a>) -> Handling<'a> {
    let header = serde_json::json!({
        "requestApiKey": context.api_key.code(),
        "requestApiKeyName": context.api_key.name(),
        "requestApiVersion": context.requested_version,
        "correlationId": context.correlation_id,
        "clientId": context.client_id.as_ref().map(|id| format!("{:.300}", id.as_str())),
    });
    let request = format!(
        "\"isForwarded\":{},\"requestHeader\":{header},\"request\":{},\"connection\":\"{}-{}\",\
         \"listener\":{:?},\"principal\":{:?}",
        context.is_forwarded,
        layout::request_text(context.api_key.code(), context.api_version, body),
        context.connection.local,
        context.connection.peer,
        context.listener_name(),
        format!("{:.300}", context.principal.to_string()),
    );
    let clock = Arc::clone(&context.broker.clock);
    let began_ms = clock.monotonic_ms();
    let write = move |response_bytes: usize| {
        debug!(
            "Completed request:{{{request},\"responseBytes\":{response_bytes},\"totalTimeMs\":{}}}",
            clock.monotonic_ms() - began_ms
        );
    };
    Box::pin(async move {
        let answer = handling.await;
        match answer {
            Ok(Answer::Later(later)) => Ok(Answer::Later(Box::pin(async move {
                let frame = later.await;
                write(frame.as_ref().map_or(0, |frame| frame.len()));
                frame
            }))),
            Ok(Answer::Ready(frame)) => {
                write(frame.len());
                Ok(Answer::Ready(frame))
            }
            other => {
                write(0);
                other
            }
        }
    })
}
