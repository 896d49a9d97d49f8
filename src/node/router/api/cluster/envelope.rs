//! Envelope (key 58), version 0: a broker forwards the request of a client to the controller (KIP-590).
//!
//! The inner request runs with the principal and the address of the client. If this controller is not the
//! active one, the envelope itself gets NOT_CONTROLLER, so that the broker retries and the client sees
//! nothing.

use std::net::IpAddr;

use bytes::{Buf, Bytes};

use crate::pipeline::throttling;
use crate::{Answer, ErrorResponse, ListenerScope, Reply, RequestContext, RequestError};
use crate::{RequestHead, router};
use kavka_protocol::messages::{EnvelopeRequest, EnvelopeResponse};
use kavka_protocol::records::principal::default_principal_data::DefaultPrincipalData;
use kavka_protocol::{ApiError, Decodable, ErrorCode};
use kavka_security::Principal;
use kavka_security::acl::AclOperation;

pub async fn handle(
    context: &RequestContext,
    request: EnvelopeRequest,
) -> Result<Reply<EnvelopeResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let principal = request
        .request_principal
        .and_then(decode_principal)
        .ok_or(ErrorCode::PrincipalDeserializationFailure)?;
    let client_address = decode_address(&request.client_host_address).ok_or(ErrorCode::InvalidRequest)?;
    let mut frame = request.request_data;
    let size = frame.len();
    let head = RequestHead::decode(&mut frame, None).map_err(error_code)?;
    if !head.api_key.is_forwardable() {
        return Err(ErrorCode::InvalidRequest.into());
    }
    // The row is the entry of the inner request's API in the router table, which holds its handler.
    let (row, version) = router::route(&head, ListenerScope::Controller).map_err(error_code)?;
    // The channel is local if this node leads the quorum.
    if !context.broker.controller_channel.is_local() {
        return Err(ErrorCode::NotController.into());
    }
    let inner = RequestContext {
        principal,
        client_address,
        is_forwarded: true,
        ..RequestContext::new(&context.broker, &context.connection, head, version)
    };
    // This runs the inner handler, and charges the request to the quotas of the client.
    let handling = throttling::handle(row, &inner, frame, size);
    let Answer::Ready(response) = handling.await.map_err(error_code)? else {
        return Err(ErrorCode::UnknownServerError.into());
    };
    Ok(EnvelopeResponse::default()
        .with_response_data(response.without_size_prefix())
        .into())
}

fn error_code(error: RequestError) -> ErrorCode {
    match error {
        RequestError::NotController => ErrorCode::NotController,
        RequestError::Encode(_) => ErrorCode::UnknownServerError,
        // As in Kafka, an inner request that cannot be parsed is assumed to be of a version that is too new.
        // On this error the forwarding broker closes the connection of its client.
        _ => ErrorCode::UnsupportedVersion,
    }
}

fn decode_principal(mut bytes: Bytes) -> Option<Principal> {
    let version = bytes.try_get_i16().ok()?;
    let data = DefaultPrincipalData::decode(&mut bytes, version).ok()?;
    Some(Principal {
        principal_type: data._type,
        name: data.name,
        is_token_authenticated: data.token_authenticated,
    })
}

fn decode_address(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

impl ErrorResponse<EnvelopeRequest> for EnvelopeResponse {
    fn error_response(_: &RequestContext, _: &EnvelopeRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
