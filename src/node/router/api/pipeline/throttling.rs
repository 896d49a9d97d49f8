//! Charges each request to its client's quotas, puts the throttle time into the response, and orders the
//! connection to be muted for as long (KIP-219).
//!
//! The time of a request and the bytes of a produce are charged here, after the handler. The bytes of a fetch
//! and the mutations of partitions are charged while the handler runs, and noted in `context.charges`.

use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};

use super::request_log;
use crate::request_error::RequestError;
use crate::row::{ApiRow, Handling};
use crate::{Answer, ListenerScope, RequestContext, ResponseFrame, ResponsePart};
use kavka_protocol::{ApiError, ApiKey, ErrorCode, layout};
use kavka_quota::{LongPause, QuotaType, Throttle};
use kavka_replica::log_dirs::disk_gate::take_long_work_time;

/// Runs the handler of `row`, the API's entry in the router table. `request_bytes` includes the header.
pub(crate) async fn handle(
    row: &ApiRow,
    context: &RequestContext,
    body: Bytes,
    request_bytes: usize,
) -> Result<Answer, RequestError> {
    if let Some(throttle) = rest_of_long_pause(context) {
        return refuse_produce(row, context, body, throttle);
    }
    let begin = || match request_log::is_on() {
        true => request_log::logged(context, &body, (row.handler)(context, body.clone())),
        false => (row.handler)(context, body),
    };
    if context.broker.quotas.is_empty() {
        return begin().await;
    }
    let (answer, time) = match context.broker.quotas.has(QuotaType::Request) {
        true => timed(begin).await,
        false => (begin().await, Duration::ZERO),
    };
    let throttle = charge(context, answer.as_ref().ok(), time, request_bytes);
    Ok(apply_throttle(context, answer?, throttle))
}

fn rest_of_long_pause(context: &RequestContext) -> Option<Throttle> {
    if context.api_key != ApiKey::Produce {
        return None;
    }
    let mut pause = context.connection.long_pause.lock();
    let refusal = pause.as_mut()?.refusal();
    pause.take_if(|_| refusal.is_none());
    refusal
}

/// The connection is not muted, so that the requests behind this one are refused before they time out.
fn refuse_produce(
    row: &ApiRow,
    context: &RequestContext,
    body: Bytes,
    throttle: Throttle,
) -> Result<Answer, RequestError> {
    context.count_throttle(throttle);
    let message = format!("This client is far above its {}.", throttle.cause.key());
    let frame = (row.refuse)(
        context,
        body,
        &ApiError::new(ErrorCode::ThrottlingQuotaExceeded, message),
    )?;
    let (key, version) = (context.api_key, context.api_version);
    Ok(Answer::Ready(with_throttle_time(
        frame,
        key,
        version,
        throttle.time_ms,
    )))
}

/// Adds up the time in which the handler runs, and leaves out the time in which it waits. Work on large
/// batches that it has handed to the blocking pool ("long work") counts as running.
async fn timed<'a>(begin: impl FnOnce() -> Handling<'a>) -> (Result<Answer, RequestError>, Duration) {
    // Some handlers read the body before they return their future.
    let began = Instant::now();
    let mut handling = begin();
    let mut time = began.elapsed();
    poll_fn(|task| {
        // The long work is summed up for each thread. What the sum holds now belongs to other requests.
        let _of_other_requests = take_long_work_time();
        let began = Instant::now();
        let polled = handling.as_mut().poll(task);
        time += began.elapsed() + take_long_work_time();
        polled.map(|answer| (answer, time))
    })
    .await
}

/// Records the request's time, and the bytes of a produce. Returns the throttle for the response, for which
/// it also looks at what the handler has left in `context.charges`.
fn charge(
    context: &RequestContext,
    answer: Option<&Answer>,
    time: Duration,
    request_bytes: usize,
) -> Throttle {
    let (quotas, client) = (&context.broker.quotas, context.quota_client());
    let gets_no_response = matches!(answer, Some(Answer::Nothing));
    let by_time = if is_exempt(context) || gets_no_response {
        quotas.record_exempt_time(time);
        Throttle::NONE
    } else {
        quotas.record_request_time(client, time)
    };
    if context.api_key == ApiKey::Produce {
        let by_bytes_ms = quotas.record_produce(client, request_bytes);
        by_time.at_least(by_bytes_ms, QuotaType::Produce)
    } else if let Some(decided) = context.charges.fetch.get() {
        // `throttle_fetch` has decided before the response was built. The time that was recorded above can
        // therefore throttle only the client's next request.
        *decided
    } else if let Some(mutations) = context.charges.mutations.get() {
        by_time.at_least(mutations.throttle_time_ms(), QuotaType::ControllerMutation)
    } else if let Some(Answer::Ready(frame)) = answer
        && context.api_key.is_forwardable()
    {
        // The controller has charged a forwarded request too, and its throttle time must not be lost.
        let by_controller = throttle_time_ms(frame, context.api_key, context.api_version);
        let by_controller_ms = by_controller.unwrap_or(0);
        // A long pause follows the limit of its cause. Kafka's metrics count any other as one for requests.
        match by_controller_ms > quotas.announced_ms_max && context.is_strict_mutation().is_some() {
            true => by_time.at_least(by_controller_ms, QuotaType::ControllerMutation),
            false => by_time.at_least(by_controller_ms, QuotaType::Request),
        }
    } else {
        by_time
    }
}

/// Replication and the quorum are never throttled. The request in an Envelope is charged on its own.
fn is_exempt(context: &RequestContext) -> bool {
    let error = context.charges.error.get();
    let is_between_nodes = match context.api_key {
        // As in Kafka, this one is exempt only if it has failed.
        ApiKey::AllocateProducerIds => error.is_some(),
        ApiKey::WriteTxnMarkers | ApiKey::AlterPartition | ApiKey::Envelope => true,
        ApiKey::Fetch if context.connection.is_follower.load(Ordering::Relaxed) => true,
        ApiKey::Fetch
        | ApiKey::FetchSnapshot
        | ApiKey::Vote
        | ApiKey::BeginQuorumEpoch
        | ApiKey::EndQuorumEpoch
        | ApiKey::DescribeQuorum
        | ApiKey::AddRaftVoter
        | ApiKey::RemoveRaftVoter
        | ApiKey::UpdateRaftVoter => context.scope() == ListenerScope::Controller,
        _ => false,
    };
    // A client does not escape its quota by sending the requests of a node.
    is_between_nodes && error != Some(&ErrorCode::ClusterAuthorizationFailed)
}

/// Mutes the connection, and writes the throttle time into the response.
fn apply_throttle(context: &RequestContext, answer: Answer, throttle: Throttle) -> Answer {
    if throttle.time_ms == 0 {
        return answer;
    }
    // The connection of a forwarded request serves other clients too. Their broker mutes the right one, and
    // must know the whole time for that.
    let time_ms = if context.is_forwarded {
        context.count_throttle(throttle);
        throttle.time_ms
    } else {
        mute(context, throttle, !matches!(answer, Answer::Nothing))
    };
    let (key, version) = (context.api_key, context.api_version);
    let complete = move |frame| with_throttle_time(frame, key, version, time_ms);
    match answer {
        Answer::Ready(frame) => Answer::Ready(complete(frame)),
        Answer::Later(later) => Answer::Later(Box::pin(async move { later.await.map(complete) })),
        Answer::Nothing => Answer::Nothing,
    }
}

/// Returns the throttle time to announce.
///
/// A client that comes back after that time must be answered, or its request would time out. So the mute ends
/// then, if refusals can make the quota hold. Otherwise it lasts for the whole pause, as in Kafka.
fn mute(context: &RequestContext, mut throttle: Throttle, has_response: bool) -> i32 {
    let (quotas, client, connection) = (
        &context.broker.quotas,
        context.quota_client(),
        &context.connection,
    );
    let long_pause = LongPause::of(quotas, client, throttle);
    let announced_ms = throttle.time_ms.min(quotas.announced_ms_max);
    let software = connection.client_information.get();
    if context.api_key == ApiKey::Produce
        && has_response
        && software.is_some_and(|it| it.pauses_and_retries())
    {
        connection.long_pause.lock().clone_from(&long_pause);
        throttle.time_ms = announced_ms;
    } else if throttle.cause == QuotaType::Fetch || context.is_strict_mutation() == Some(true) {
        throttle.time_ms = announced_ms;
    }
    context.count_throttle(throttle);
    let mut mute = quotas.mute(client, throttle);
    mute.long_pause = long_pause;
    *connection.mute.lock() = Some(mute);
    announced_ms
}

/// Where the throttle time stands in an encoded response.
struct ThrottleTimeField<'a> {
    /// The index of `part` in the frame.
    part_index: usize,
    part: &'a Bytes,
    /// The position of the field's first byte in `part`.
    position: usize,
}

/// The field is looked for in the encoded response, because the responses to fetches and to forwarded
/// requests never exist as structs.
fn find_throttle_time(frame: &ResponseFrame, key: ApiKey, version: i16) -> Option<ThrottleTimeField<'_>> {
    // The size and the correlation id take 8 bytes. A flexible header adds one for its empty tagged fields.
    let header_bytes = 8 + usize::from(key.response_header_version(version) >= 1);
    let is_header_a_part_of_its_own = frame.parts.first()?.len() == header_bytes;
    let (part_index, body_start) = match is_header_a_part_of_its_own {
        true => (1, 0),
        false => (0, header_bytes),
    };
    let ResponsePart::Bytes(part) = frame.parts.get(part_index)? else {
        return None;
    };
    let body = part.get(body_start..)?;
    let position_in_body = layout::response(key.code())?.position_of("ThrottleTimeMs", version, body)?;
    Some(ThrottleTimeField {
        part_index,
        part,
        position: body_start + position_in_body,
    })
}

fn throttle_time_ms(frame: &ResponseFrame, key: ApiKey, version: i16) -> Option<i32> {
    let field = find_throttle_time(frame, key, version)?;
    Some(i32::from_be_bytes(*field.part[field.position..].first_chunk()?))
}

fn with_throttle_time(mut frame: ResponseFrame, key: ApiKey, version: i16, time_ms: i32) -> ResponseFrame {
    if let Some(ThrottleTimeField {
        part_index,
        part,
        position,
    }) = find_throttle_time(&frame, key, version)
    {
        let mut copy = BytesMut::from(&part[..]);
        copy[position..position + size_of::<i32>()].copy_from_slice(&time_ms.to_be_bytes());
        frame.parts[part_index] = ResponsePart::Bytes(copy.freeze());
    }
    frame
}

impl RequestContext {
    /// Charges a fetch before its session is updated. `response` encodes the body that would be sent. If this
    /// returns true, the fetch is throttled and must get an empty response instead.
    pub(crate) fn throttle_fetch(&self, response: impl FnOnce() -> Vec<ResponsePart>) -> bool {
        let quotas = &self.broker.quotas;
        if quotas.is_empty() || is_exempt(self) {
            return false;
        }
        let client = self.quota_client();
        // The response is encoded and measured only if the client has a fetch quota.
        let mut bytes = 0;
        if quotas.fetch_bytes_max(client).is_some() {
            // Kafka counts the size prefix, but not the header.
            bytes = size_of::<i32>() + response().iter().map(ResponsePart::len).sum::<usize>();
        }
        let throttle = self
            .charges
            .fetch
            .get_or_init(|| quotas.record_fetch(client, bytes));
        throttle.time_ms > 0
    }
}
