//! Forwards the request of a client to the active controller in an Envelope (Kafka's `ForwardingManager`).
//!
//! As in Kafka, a request is sent again when the connection breaks or the controller changes. A client may
//! therefore get TOPIC_ALREADY_EXISTS for the topic that it has just created.

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::time::Instant;

use crate::RequestContext;
use kavka_client::{ClientError, ControllerChannel};
use kavka_controller::topic_admin::topics::deletion_ban;
use kavka_io::backoff::Backoff;
use kavka_protocol::messages::{EnvelopeRequest, RequestHeader, ResponseHeader};
use kavka_protocol::records::principal::default_principal_data::DefaultPrincipalData;
use kavka_protocol::{ApiError, ApiKey, Decodable, Encodable, ErrorCode, Request};
use kavka_security::Principal;
use kavka_telemetry::{debug, warn};

/// Kafka's forwarding channel gives up after the same time.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Backoff = Backoff::new(5, 100);
const PRINCIPAL_DATA_VERSION: i16 = 0;

/// Forwards the body as the client sent it and returns the body of the response. Returns `None` if the
/// controller does not serve this version: the client must connect again and ask for the versions.
pub(crate) async fn forward_unchanged(
    context: &RequestContext,
    body: &[u8],
) -> Result<Option<Bytes>, ApiError> {
    check_in_touch(context)?;
    let (key, version) = (context.api_key, context.api_version);
    let mut frame = BytesMut::new();
    RequestHeader::default()
        .with_request_api_key(key.code())
        .with_request_api_version(version)
        .with_correlation_id(context.correlation_id)
        .with_client_id(context.client_id.clone())
        .encode(&mut frame, key.request_header_version(version))
        .map_err(unexpected)?;
    frame.extend_from_slice(body);
    let envelope = wrap(context, frame.freeze());
    let mut response = match deliver(&context.broker.controller_channel, envelope, &context.was_resent).await
    {
        Err(error) if error.code == ErrorCode::UnsupportedVersion => return Ok(None),
        response => response?,
    };
    // Decoding consumes the header, which leaves only the body in `response`.
    ResponseHeader::decode(&mut response, key.response_header_version(version)).map_err(unexpected)?;
    Ok(Some(response))
}

/// Forwards a request that this broker has made on behalf of the client.
pub(crate) async fn forward<R: Request>(
    context: &RequestContext,
    request: &R,
    version: i16,
) -> Result<R::Response, ApiError> {
    check_in_touch(context)?;
    forward_detached(context, request, version, &*context.was_resent).await
}

/// The same with a future that may outlive `context`.
pub(crate) fn forward_detached<R: Request, Flag: Deref<Target = AtomicBool>>(
    context: &RequestContext,
    request: &R,
    version: i16,
    was_resent: Flag,
) -> impl Future<Output = Result<R::Response, ApiError>> + use<R, Flag> {
    let correlation_id = context.correlation_id;
    let frame = kavka_client::encode_request(request, version, correlation_id, context.client_id.clone());
    let envelope = frame.map(|frame| wrap(context, frame)).map_err(unexpected);
    let channel = context.broker.controller_channel.clone();
    async move {
        let response = deliver(&channel, envelope?, &was_resent).await?;
        kavka_client::decode_response::<R>(response, version, correlation_id).map_err(unexpected)
    }
}

/// Fails if other brokers say that this one is fenced, so that it reaches no controller. The connection is
/// then closed, because that makes every client try another broker, and an error code would not.
pub(super) fn check_in_touch(context: &RequestContext) -> Result<(), ApiError> {
    let (metadata, node_id) = (&context.broker.metadata, context.broker.node_id);
    match metadata.has_hearsay() && metadata.for_clients().cluster.alive_broker(node_id).is_none() {
        true => Err(ErrorCode::NetworkException.into()),
        false => Ok(()),
    }
}

/// The active controller may be one that ignores what this broker's file forbids, as Apache Kafka's does.
pub(super) fn check_own_ban(context: &RequestContext) -> Result<(), ApiError> {
    let broker = &context.broker;
    match context.api_key == ApiKey::DeleteTopics && !broker.config.delete_topic_enable {
        true => Err(deletion_ban(context.api_version, broker.node_id)),
        false => Ok(()),
    }
}

/// Puts a frame into an envelope that names the client of `context`.
fn wrap(context: &RequestContext, frame: Bytes) -> EnvelopeRequest {
    let address = match context.client_address.to_canonical() {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    };
    EnvelopeRequest::default()
        .with_request_data(frame)
        .with_request_principal(encode_principal(&context.principal))
        .with_client_host_address(address.into())
}

fn encode_principal(principal: &Principal) -> Option<Bytes> {
    let data = DefaultPrincipalData {
        _type: principal.principal_type.clone(),
        name: principal.name.clone(),
        token_authenticated: principal.is_token_authenticated,
        ..Default::default()
    };
    let mut bytes = BytesMut::new();
    bytes.put_i16(PRINCIPAL_DATA_VERSION);
    data.encode(&mut bytes, PRINCIPAL_DATA_VERSION).ok()?;
    Some(bytes.freeze())
}

/// Sends the envelope until the active controller answers it, and returns the response that is inside.
async fn deliver(
    channel: &ControllerChannel,
    envelope: EnvelopeRequest,
    was_resent: &AtomicBool,
) -> Result<Bytes, ApiError> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let mut backoff = RETRY_BACKOFF;
    while let Some(timeout) = deadline.checked_duration_since(Instant::now()) {
        match channel.send(timeout, |_version| envelope.clone()).await {
            Ok(response) => match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => return Ok(response.response_data.unwrap_or_default()),
                // The next attempt goes to the controller that is active by then.
                ErrorCode::NotController => was_resent.store(true, Ordering::Relaxed),
                ErrorCode::UnsupportedVersion => return Err(ErrorCode::UnsupportedVersion.into()),
                code => {
                    kavka_client::warn_if_denied(ApiKey::Envelope, code.code());
                    return Err(unexpected(code));
                }
            },
            Err(error) if error.is_retriable() => {
                use ClientError::{Connect, HandshakeFailed, Login, NoController};
                let was_sent = !matches!(
                    error,
                    Connect { .. } | HandshakeFailed { .. } | Login { .. } | NoController
                );
                was_resent.fetch_or(was_sent, Ordering::Relaxed);
                debug!(%error, "a request is forwarded again");
            }
            Err(error) => return Err(unexpected(error)),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    Err(ErrorCode::RequestTimedOut.into())
}

/// The client gets no details, because the fault lies between this broker and the controller.
fn unexpected(error: impl std::fmt::Display) -> ApiError {
    warn!(%error, "a request could not be forwarded to the active controller");
    ErrorCode::UnknownServerError.into()
}
