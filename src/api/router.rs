//! Turns a request frame into a response: it finds the row of the table, decodes, calls the handler, encodes.
//!
//! As in Kafka, the connection is closed if the listener does not serve the key or the version, or if the
//! body does not decode. Bytes after the body are ignored, and invalid UTF-8 is replaced as Java does.

use std::future::Future;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use tokio::runtime::Handle;

use super::pipeline::bulk::{self, BulkRuntime};
use super::pipeline::{forwarding, throttling};
use super::reply::{EncodeError, ResponseHead};
use super::{
    Answer, ApiError, Broker, ConnectionContext, ErrorResponse, ListenerScope, Reply, RequestContext,
    ResponsePart, table,
};
use crate::protocol::{ApiKey, Decodable, Encodable, ErrorCode, StrBytes, WireError, java_text, layout};

/// One request may carry this many array elements. Each takes about 200 bytes once it is decoded.
const ELEMENTS_MAX: usize = 2_000_000;

/// The reason why a connection is closed instead of answered.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("the request header is cut short or malformed: {0}")]
    Header(&'static str),
    #[error("unknown API key {0}")]
    UnknownApiKey(i16),
    #[error("API key {key} version {version} is not enabled on this listener")]
    NotEnabled { key: &'static str, version: i16 },
    #[error("the body of {api} version {version} does not decode: {reason}")]
    Body {
        api: &'static str,
        version: i16,
        reason: String,
    },
    #[error("{0} failed and its client expects no answer")]
    Unanswered(&'static str),
    /// Only a forwarded request ends so. Its Envelope tells the broker to look for the active controller.
    #[error("this node is not the active controller")]
    NotController,
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHead {
    pub api_key: ApiKey,
    pub api_version: i16,
    pub correlation_id: i32,
    pub client_id: Option<StrBytes>,
}

impl RequestHead {
    /// Takes the header off the front of `frame`.
    pub fn decode(frame: &mut Bytes) -> Result<Self, RequestError> {
        if frame.len() < 8 {
            return Err(RequestError::Header("shorter than 8 bytes"));
        }
        let key = frame.get_i16();
        let api_version = frame.get_i16();
        let correlation_id = frame.get_i32();
        let api_key = ApiKey::from_code(key).ok_or(RequestError::UnknownApiKey(key))?;
        let client_id = Self::client_id(frame)?;
        if api_key.request_header_version(api_version) >= 2 {
            Self::skip_tagged_fields(frame)?;
        }
        Ok(Self {
            api_key,
            api_version,
            correlation_id,
            client_id,
        })
    }

    fn client_id(frame: &mut Bytes) -> Result<Option<StrBytes>, RequestError> {
        if frame.len() < 2 {
            return Err(RequestError::Header("no client id"));
        }
        let length = frame.get_i16();
        if length < 0 {
            return Ok(None);
        }
        let length = length as usize;
        if length > frame.len() {
            return Err(RequestError::Header("the client id is longer than the frame"));
        }
        // The id is copied, because a group member keeps it and must not keep the whole frame in memory.
        let text = java_text::decode(&frame[..length]);
        frame.advance(length);
        Ok(Some(StrBytes::from_string(text)))
    }

    fn skip_tagged_fields(frame: &mut Bytes) -> Result<(), RequestError> {
        const CUT: RequestError = RequestError::Header("the tagged fields are cut short");
        for _ in 0..unsigned_varint(frame).ok_or(CUT)? {
            unsigned_varint(frame).ok_or(CUT)?;
            let size = unsigned_varint(frame).ok_or(CUT)? as usize;
            if size > frame.len() {
                return Err(CUT);
            }
            frame.advance(size);
        }
        Ok(())
    }
}

fn unsigned_varint(frame: &mut Bytes) -> Option<u32> {
    let mut value = 0u32;
    for shift in [0, 7, 14, 21, 28] {
        let byte = *frame.first()?;
        frame.advance(1);
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Returns the row and the version of the body. A too new ApiVersions is served as version 0 (KIP-511).
pub fn route(
    head: &RequestHead,
    scope: ListenerScope,
) -> Result<(&'static table::ApiRow, i16), RequestError> {
    let refused = RequestError::NotEnabled {
        key: head.api_key.name(),
        version: head.api_version,
    };
    match table::row(head.api_key).filter(|row| row.is_on(scope)) {
        Some(row) if row.serves(head.api_version) => Ok((row, head.api_version)),
        Some(row) if row.key == ApiKey::ApiVersions => Ok((row, 0)),
        _ => Err(refused),
    }
}

/// Checks the body against its layout before it decodes it, so that no claimed length is reserved on trust.
pub fn decode<T: Decodable>(api_key: ApiKey, version: i16, mut body: Bytes) -> Result<T, RequestError> {
    let failed = |reason: String| RequestError::Body {
        api: api_key.name(),
        version,
        reason,
    };
    let checked = layout::check_request(api_key.code(), version, &body)
        .map_err(|error: WireError| failed(error.to_string()))?;
    if checked.elements > ELEMENTS_MAX {
        return Err(failed(format!("{} elements are too many", checked.elements)));
    }
    if checked.invalid_strings > 0 {
        let valid = layout::replace_invalid_text(api_key.code(), version, &body);
        body = Bytes::from(valid.map_err(|error| failed(error.to_string()))?);
    }
    T::decode(&mut body, version).map_err(|error| failed(error.to_string()))
}

/// Decodes the body into the request type of the given handler.
pub(super) fn decode_for<'a, Request, Response, Handle, Handled>(
    api_key: ApiKey,
    version: i16,
    body: Bytes,
    _: Handle,
) -> Result<(), RequestError>
where
    Request: Decodable,
    Handle: FnOnce(&'a RequestContext, Request) -> Handled,
    Handled: Future<Output = Result<Reply<Response>, ApiError>>,
{
    decode::<Request>(api_key, version, body).map(drop)
}

/// Does all that happens to a frame before its handler runs. Fuzzers and tests call it.
pub fn check_frame(scope: ListenerScope, mut frame: Bytes) -> Result<(), RequestError> {
    let head = RequestHead::decode(&mut frame)?;
    let (row, version) = route(&head, scope)?;
    match version == head.api_version {
        true => (row.check)(row.key, version, frame),
        false => Ok(()),
    }
}

/// Decodes the request, handles or forwards it, and encodes the response.
pub(super) async fn answer<'a, Request, Response, Handle, Handled>(
    context: &'a RequestContext,
    body: Bytes,
    is_forwardable: bool,
    handle: Handle,
) -> Result<Answer, RequestError>
where
    Request: Decodable + Default + Send,
    Response: Encodable + ErrorResponse<Request> + Send + 'static,
    Handle: FnOnce(&'a RequestContext, Request) -> Handled,
    Handled: Future<Output = Result<Reply<Response>, ApiError>> + Send,
{
    let head = ResponseHead::of(context);
    let is_unsupported_api_versions = context.requested_version != context.api_version;
    let request: Request = if is_unsupported_api_versions {
        // The body has an unknown version, so it is not read.
        Request::default()
    } else {
        decode(context.api_key, context.api_version, body.clone())?
    };
    let reply = if is_forwardable && context.scope() == ListenerScope::Broker {
        drop(request);
        Box::pin(forwarding::forward_unchanged(context, &body))
            .await
            .map(|response| match response {
                Some(body) => Reply::Encoded(vec![ResponsePart::Bytes(body)]),
                None => Reply::CloseConnection,
            })
    } else if let Err(error) = context.check_authorizer_is_ready() {
        Err(error)
    } else {
        handle(context, request).await
    };
    match reply {
        Ok(Reply::Value(response)) => Ok(Answer::Ready(head.encode(&response)?)),
        Ok(Reply::Encoded(parts)) => Ok(Answer::Ready(head.frame(parts)?)),
        Ok(Reply::TwoStage(later)) => Ok(Answer::Later(Box::pin(async move { head.encode(&later.await) }))),
        Ok(Reply::Nothing) => Ok(Answer::Nothing),
        Ok(Reply::CloseConnection) => Err(RequestError::Unanswered(context.api_key.name())),
        Err(error) if context.is_forwarded && error.code == ErrorCode::NotController => {
            Err(RequestError::NotController)
        }
        Err(error) => {
            context.charges.error.get_or_init(|| error.code);
            // Errors of a whole request are rare: decoding once more is cheaper than a copy of every request.
            let request = decode(context.api_key, context.api_version, body).unwrap_or_default();
            let response = Response::error_response(context, &request, &error);
            Ok(Answer::Ready(head.encode(&response)?))
        }
    }
}

/// Serves the requests of all connections.
pub struct Router {
    pub(super) broker: Arc<Broker>,
    bulk: BulkRuntime,
}

impl Router {
    /// Bulky requests run on the runtime `bulk`, so that they delay no other request.
    pub fn new(broker: Arc<Broker>, bulk: Handle) -> Self {
        let bulk = BulkRuntime::new(bulk);
        Self { broker, bulk }
    }

    /// `frame` is a request without its size prefix. An error means: close the connection.
    pub async fn handle(
        &self,
        connection: &Arc<ConnectionContext>,
        mut frame: Bytes,
    ) -> Result<Answer, RequestError> {
        let size = frame.len();
        let head = RequestHead::decode(&mut frame)?;
        let (row, api_version) = route(&head, connection.scope)?;
        let context = RequestContext::new(&self.broker, connection, head, api_version);
        match bulk::is_bulky(&context, &frame) {
            true => Box::pin(self.bulk.handle(row, context, frame, size)).await,
            false => throttling::handle(row, &context, frame, size).await,
        }
    }
}

#[cfg(test)]
#[path = "router_test.rs"]
mod router_test;
