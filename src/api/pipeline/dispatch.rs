//! Makes the three functions of a row of the table from its handler, whose signature gives the message types.

use bytes::Bytes;

use super::forwarding;
use crate::api::context::{ListenerScope, RequestContext};
use crate::api::reply::{Answer, ErrorResponse, Reply, ResponseFrame, ResponseHead, ResponsePart};
use crate::api::request::decode;
use crate::api::request_error::RequestError;
use crate::protocol::{ApiError, ApiKey, Decodable, Encodable, ErrorCode};

/// Decodes the request, handles or forwards it, and encodes the response.
pub(in crate::api) async fn answer<'a, Request, Response, Handle, Handled>(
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

/// Decodes the body into the request type of the given handler.
pub(in crate::api) fn decode_for<'a, Request, Response, Handle, Handled>(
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
