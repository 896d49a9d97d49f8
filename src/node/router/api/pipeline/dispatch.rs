//! Takes a request from its bytes to its handler, and the handler's reply back to bytes.
//!
//! The router table holds three functions for each API, which it makes from the API's handler:
//!
//! - `answer` serves a request.
//! - `decode_for` only checks that a request decodes.
//! - `refuse_for` answers a request with a given error.
//!
//! The last two never call the handler. They take it only so that its signature gives the message types.

use bytes::Bytes;

use super::forwarding;
use crate::context::{ListenerScope, RequestContext};
use crate::reply::{
    Answer, BoxFuture, ErrorResponse, Reply, ResponseFrame, ResponseHead, ResponsePart,
    SMALL_REQUEST_BYTES_MAX,
};
use crate::request::{activity_request, decode};
use crate::request_error::{EncodeError, RequestError};
use crate::row::{Check, Handling, Refuse};
use kavka_protocol::{ApiError, ApiKey, Decodable, Encodable, ErrorCode};

/// Decodes the request, handles or forwards it, and encodes the response.
///
/// This is compiled once for each API, so all that does not need the message types is in other functions.
pub(crate) fn answer<'a, Request, Response, Handle, Handled>(
    context: &'a RequestContext,
    body: Bytes,
    is_forwardable: bool,
    handle: Handle,
) -> Handling<'a>
where
    Request: Decodable + Default + Send,
    Response: Encodable + ErrorResponse<Request> + Send + 'static,
    Handle: FnOnce(&'a RequestContext, Request) -> Handled + Send + 'a,
    Handled: Future<Output = Result<Reply<Response>, ApiError>> + Send,
{
    if is_forwardable && context.scope() == ListenerScope::Broker {
        return forward(context, body, check::<Request>, refuse::<Request, Response>);
    }
    Box::pin(async move {
        let head = ResponseHead::of(context);
        // The versions differ only for an ApiVersions request that is too new, which still gets an answer.
        let is_unsupported_api_versions = context.requested_version != context.api_version;
        let request: Request = if is_unsupported_api_versions {
            // The body has an unknown version, so it is not read.
            Request::default()
        } else {
            decode(context.api_key, context.api_version, body.clone())?
        };
        let reply = match context.check_authorizer_is_ready() {
            Ok(()) => handle(context, request).await,
            Err(error) => Err(error),
        };
        match reply {
            Ok(Reply::Value(response)) => Ok(counted(context, &body, head.encode(&response)?)),
            // A fetch counts its errors itself.
            Ok(Reply::Encoded(parts)) if context.api_key == ApiKey::Fetch => {
                Ok(Answer::Ready(head.frame(parts)?))
            }
            Ok(Reply::Encoded(parts)) => Ok(counted(context, &body, head.frame(parts)?)),
            Ok(Reply::Frame(frame)) => Ok(counted(context, &body, frame?)),
            Ok(Reply::TwoStage(later)) => {
                let encoded = Box::pin(async move { head.encode(&later.await) });
                answer_later(context, body, encoded).await
            }
            Ok(Reply::Nothing) => Ok(Answer::Nothing),
            Ok(Reply::CloseConnection) => Err(RequestError::Unanswered(context.api_key.name())),
            Err(error) => answer_failure(context, body, error, refuse::<Request, Response>),
        }
    })
}

/// The connection's next request may start while this response waits.
async fn answer_later(
    context: &RequestContext,
    mut body: Bytes,
    encoded: BoxFuture<Result<ResponseFrame, EncodeError>>,
) -> Result<Answer, RequestError> {
    let (view, key, version) = (
        context.listener_view().clone(),
        context.api_key,
        context.api_version,
    );
    if key == ApiKey::Produce {
        // Its response names all that an error is about, so the records need not be kept.
        body = Bytes::new();
    } else if body.len() > SMALL_REQUEST_BYTES_MAX {
        return Ok(counted(context, &body, encoded.await?));
    }
    Ok(Answer::Later(Box::pin(async move {
        let frame = encoded.await?;
        view.count_errors(key, version, &body, &frame);
        Ok(frame)
    })))
}

/// Passes the body on to the active controller. `check` and `refuse` are the functions of those names below,
/// passed as pointers so that this function need not be generic.
fn forward(context: &RequestContext, body: Bytes, check: Check, refuse: Refuse) -> Handling<'_> {
    Box::pin(async move {
        check(context.api_key, context.api_version, body.clone())?;
        if let Err(error) = forwarding::check_own_ban(context) {
            return answer_failure(context, body, error, refuse);
        }
        match forwarding::forward_unchanged(context, &body).await {
            Ok(Some(response)) => {
                let parts = vec![ResponsePart::Bytes(response)];
                Ok(counted(context, &body, ResponseHead::of(context).frame(parts)?))
            }
            // The controller does not serve this version, so the client must connect again and ask anew.
            Ok(None) => Err(RequestError::Unanswered(context.api_key.name())),
            Err(error) => answer_failure(context, body, error, refuse),
        }
    })
}

/// Answers an error of the whole request, for a handler that has parsed the body itself instead of going
/// through `answer`.
pub(crate) fn fail<Request: Decodable, Response: Encodable + ErrorResponse<Request>>(
    context: &RequestContext,
    body: Bytes,
    error: ApiError,
) -> Result<Answer, RequestError> {
    answer_failure(context, body, error, refuse::<Request, Response>)
}

/// The handler has consumed the decoded request, so `refuse` decodes `body` once more. Errors of a whole
/// request are rare, which makes that cheaper than a copy of every request.
fn answer_failure(
    context: &RequestContext,
    body: Bytes,
    error: ApiError,
    refuse: Refuse,
) -> Result<Answer, RequestError> {
    if forwarding::check_in_touch(context).is_err_and(|cut_off| cut_off.code == error.code) {
        return Err(RequestError::Unanswered(context.api_key.name()));
    }
    // The forwarding broker gets this error instead of the client, and looks for the active controller.
    if context.is_forwarded && error.code == ErrorCode::NotController {
        return Err(RequestError::NotController);
    }
    // The throttling looks at the error to decide whether the request is exempt from quotas.
    context.charges.error.get_or_init(|| error.code);
    let response = refuse(context, body.clone(), &error)?;
    // Tools also ask this unbidden, and go on without the answer.
    if activity_request(context.api_key, context.api_version, &body).is_some() {
        return Ok(Answer::Ready(response));
    }
    Ok(counted(context, &body, response))
}

fn counted(context: &RequestContext, body: &[u8], response: ResponseFrame) -> Answer {
    context.count_errors(body, &response);
    Answer::Ready(response)
}

fn check<Request: Decodable>(api_key: ApiKey, version: i16, body: Bytes) -> Result<(), RequestError> {
    decode::<Request>(api_key, version, body).map(drop)
}

fn refuse<Request: Decodable, Response: Encodable + ErrorResponse<Request>>(
    context: &RequestContext,
    body: Bytes,
    error: &ApiError,
) -> Result<ResponseFrame, RequestError> {
    let request = decode(context.api_key, context.api_version, body)?;
    Ok(ResponseHead::of(context).encode(&Response::error_response(context, &request, error))?)
}

/// Decodes the body into the request type of the given handler.
pub(crate) fn decode_for<'a, Request, Response, Handle, Handled>(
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
    check::<Request>(api_key, version, body)
}

/// Encodes the error response for the request type of the given handler, which is not called.
pub(crate) fn refuse_for<'a, Request, Response, Handle, Handled>(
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
    refuse::<Request, Response>(context, body, error)
}
