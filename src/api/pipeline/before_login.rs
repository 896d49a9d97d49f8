//! Makes the only two answers of this layer that a client gets before its SASL login is complete.
//!
//! They bypass the handlers, so nothing is authorized or charged to a quota under a provisional principal.

use std::sync::Arc;

use bytes::Bytes;

use crate::api::cluster::api_versions;
use crate::api::reply::ResponseHead;
use crate::api::router::{RequestHead, decode, route};
use crate::api::{
    ApiError, ConnectionContext, ErrorResponse, Reply, RequestContext, RequestError, ResponseFrame, Router,
};
use crate::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::{Decodable, Encodable};

impl Router {
    /// Returns the response and whether the request was valid. Kafka does not check the cluster id here.
    pub fn api_versions_before_login(
        &self,
        connection: &Arc<ConnectionContext>,
        mut frame: Bytes,
    ) -> Result<(ResponseFrame, bool), RequestError> {
        let head = RequestHead::decode(&mut frame)?;
        let (row, version) = route(&head, connection.scope)?;
        let request = match version == head.api_version {
            true => decode(row.key, version, frame)?,
            false => ApiVersionsRequest::default(),
        };
        let context = RequestContext::new(&self.broker, connection, head, version);
        let response = api_versions::answer(&context, &request)
            .unwrap_or_else(|error| ApiVersionsResponse::error_response(&context, &request, &error));
        Ok((
            ResponseHead::of(&context).encode(&response)?,
            response.error_code == 0,
        ))
    }

    /// Answers a request of any type with `error`.
    pub fn refuse_before_login(
        &self,
        connection: &Arc<ConnectionContext>,
        mut frame: Bytes,
        error: &ApiError,
    ) -> Result<ResponseFrame, RequestError> {
        let head = RequestHead::decode(&mut frame)?;
        let (row, version) = route(&head, connection.scope)?;
        (row.refuse)(
            &RequestContext::new(&self.broker, connection, head, version),
            frame,
            error,
        )
    }
}

/// Encodes the error response for the request type of the given handler, which is not called.
pub(in crate::api) fn refuse_for<'a, Request, Response, Handle, Handled>(
    context: &'a RequestContext,
    body: Bytes,
    error: &ApiError,
    _: Handle,
) -> Result<ResponseFrame, RequestError>
where
    Request: Decodable,
    Response: Encodable + ErrorResponse<Request>,
    Handle: FnOnce(&'a RequestContext, Request) -> Handled,
    Handled: Future<Output = Result<Reply<Response>, ApiError>>,
{
    let request = decode(context.api_key, context.api_version, body)?;
    Ok(ResponseHead::of(context).encode(&Response::error_response(context, &request, error))?)
}
