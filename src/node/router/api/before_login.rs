//! Makes the only two answers of this layer that a client gets before its SASL login is complete.
//!
//! They bypass the handlers, so nothing is authorized or charged to a quota under a provisional principal.
//! `route` finds the request's row in the table of all APIs, and the version in which to answer it.

use std::sync::Arc;

use bytes::Bytes;

use super::context::{ConnectionContext, RequestContext};
use super::reply::{ErrorResponse, ResponseFrame, ResponseHead};
use super::request::{RequestHead, decode};
use super::request_error::RequestError;
use super::router::{Router, route};
use super::table;
use kavka_protocol::ApiError;
use kavka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};

impl Router {
    /// Returns the response and whether the request was valid. Kafka does not check the cluster id here.
    pub fn api_versions_before_login(
        &self,
        connection: &Arc<ConnectionContext>,
        mut frame: Bytes,
    ) -> Result<(ResponseFrame, bool), RequestError> {
        let head = RequestHead::decode(&mut frame, None)?;
        let (row, version) = route(&head, connection.scope)?;
        // The versions differ if the request is too new. It is then answered in version 0, without reading
        // its body (KIP-511).
        let request = match version == head.api_version {
            true => decode(row.key, version, frame)?,
            false => ApiVersionsRequest::default(),
        };
        let context = RequestContext::new(&self.broker, connection, head, version);
        let response = table::answer_api_versions(&context, &request)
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
        let head = RequestHead::decode(&mut frame, None)?;
        let (row, version) = route(&head, connection.scope)?;
        let context = RequestContext::new(&self.broker, connection, head, version);
        // This function of the row decodes the request and builds the error response of its API.
        (row.refuse)(&context, frame, error)
    }
}
