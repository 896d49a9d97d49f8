//! ShareFetch (key 78), versions 1-2: a member of a share group acknowledges records and acquires new ones.
//!
//! Version 2 adds the acquire mode `record_limit` (KIP-1206) and the renewal of locks (KIP-1222).
//!
//! The acknowledgements of a request are stored while it fetches, and the response waits for both. A
//! throttled response has no records. Kafka leaves the fetched records locked then. kavka makes them
//! available again: dropping a `PartitionAnswer` whose delivery was not sent releases its records.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::acknowledgements::{
    Acknowledged, PartitionResolver, PendingAcknowledgements, check_member, current_leader,
};
use super::share_fetch_response::{ListedPartition, PartitionAnswer, ShareFetchBody};
use crate::records::current_leader::CurrentLeaders;
use crate::{ErrorResponse, Reply, RequestContext, ResponsePart};
use kavka_activity::clients::Access;
use kavka_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_replica::PartitionKey;
use kavka_share::{
    Acknowledgement, Delivery, FINAL_EPOCH, FetchLimits, GroupSettings, INITIAL_EPOCH, Session,
};

// The values of `share_acquire_mode`.
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// At the limit of sessions, a new one waits at least this long for another to end. A request can arrive
/// before the broker has seen the client's old connection close, which ends the old session.
const SESSION_WAIT_MIN: Duration = Duration::from_millis(100);

type Answers = BTreeMap<PartitionKey, PartitionAnswer>;

pub(crate) async fn handle(
    context: &RequestContext,
    mut request: ShareFetchRequest,
) -> Result<Reply<ShareFetchResponse>, ApiError> {
    let member = check_member(context, &request.group_id, &request.member_id)?;
    let limits_asked = [
        request.max_bytes,
        request.min_bytes,
        request.max_records,
        request.max_wait_ms,
    ];
    // A request that renews locks fetches nothing, so all its limits must be zero.
    if request.is_renew_ack && limits_asked != [0; 4] {
        return Err(ErrorCode::InvalidRequest.into());
    }
    let requested = take_partitions(&mut request);
    let has_acknowledgements = requested.values().any(|batches| !batches.is_empty());
    let session = open_or_resume_session(context, &mut request, &member, has_acknowledgements).await?;
    let service = &context.broker.share_partitions;
    let (group_id, _) = &member;
    let mut settings = service.settings_of(group_id);
    let partitions = update_partitions(context, &request, &session, requested.keys().copied());
    let pending = match has_acknowledgements {
        true => PendingAcknowledgements::apply(context, &session, &settings, requested, request.is_renew_ack),
        false => PendingAcknowledgements::default(),
    };
    let mut answers = Answers::new();
    if request.share_session_epoch == FINAL_EPOCH {
        service.close_session(&session);
    } else if !request.is_renew_ack {
        answers = fetch(context, &request, &session, &mut settings, partitions).await?;
    }
    let outcomes = await_acknowledgements(context, &settings, pending, &mut answers).await;
    // This charges the client's fetch quota. The closure encodes the response only to measure its size.
    let is_throttled = context.throttle_fetch(|| encode(context, &settings, &answers));
    if is_throttled {
        answers.clear();
    }
    count_reads(context, &answers);
    remove_unchanged(&session, &mut answers);
    // The outcome of an acknowledgement is always listed, if need be in an answer without records.
    for (key, outcome) in outcomes {
        let answer = answers
            .entry(key)
            .or_insert_with(|| PartitionAnswer::of(Ok(None)));
        answer.acknowledged = outcome;
    }
    let response = encode(context, &settings, &answers);
    let deliveries = answers.into_values().filter_map(|answer| answer.delivery);
    // If the connection tracks them, the records count as delivered only when it has written the response.
    match &context.unsent {
        Some(unsent) => unsent.add(deliveries),
        None => deliveries.for_each(Delivery::count_as_sent),
    }
    Ok(Reply::Encoded(response))
}

fn count_reads(context: &RequestContext, answers: &Answers) {
    let image = context.broker.metadata.load();
    for ((topic_id, _), answer) in answers.iter().filter(|(_, answer)| !answer.error.is_error()) {
        if let Some(topic) = image.topics.by_id(*topic_id) {
            let bytes = answer.delivery.as_ref().map_or(0, |delivery| delivery.bytes);
            context.count_bytes(Access::Read, &topic.name, bytes);
        }
    }
}

/// Waits until the acknowledgements are stored, and returns their outcomes. Meanwhile the locks of the
/// fetched records run out. So after a third of the lock duration this clears `answers`, which releases the
/// records for other members, and goes on waiting.
async fn await_acknowledgements(
    context: &RequestContext,
    settings: &GroupSettings,
    pending: PendingAcknowledgements,
    answers: &mut Answers,
) -> BTreeMap<PartitionKey, Acknowledged> {
    let mut stored = pin!(pending.outcomes(context));
    let patience = Duration::from_millis(settings.rules.lock_duration_ms.max(0) as u64 / 3);
    match tokio::time::timeout(patience, &mut stored).await {
        Ok(outcomes) => outcomes,
        Err(_) => {
            answers.clear();
            stored.await
        }
    }
}

/// Keeps a partition without records only if it is new in the session, has an error or had one last time.
/// For that, the session also notes of each partition whether it has an error now.
fn remove_unchanged(session: &Session, answers: &mut Answers) {
    answers.retain(|key, answer| {
        let must_list = session.must_list(*key, answer.error.is_error());
        must_list || answer.delivery.is_some()
    });
}

/// Takes the partitions out of the request, each with its acknowledgements.
fn take_partitions(request: &mut ShareFetchRequest) -> BTreeMap<PartitionKey, Vec<Acknowledgement>> {
    let mut requested = BTreeMap::new();
    for topic in std::mem::take(&mut request.topics) {
        for partition in topic.partitions {
            let batches = partition
                .acknowledgement_batches
                .into_iter()
                .map(|batch| Acknowledgement {
                    first_offset: batch.first_offset,
                    last_offset: batch.last_offset,
                    types: batch.acknowledge_types,
                });
            requested.insert((topic.topic_id, partition.partition_index), batches.collect());
        }
    }
    requested
}

fn max_wait(request: &ShareFetchRequest) -> Duration {
    Duration::from_millis(request.max_wait_ms.max(0) as u64)
}

/// The time spent waiting for a new session is deducted from the request's `max_wait_ms`.
async fn open_or_resume_session(
    context: &RequestContext,
    request: &mut ShareFetchRequest,
    member: &(StrBytes, StrBytes),
    has_acknowledgements: bool,
) -> Result<Arc<Session>, ErrorCode> {
    let service = &context.broker.share_partitions;
    match request.share_session_epoch {
        INITIAL_EPOCH if has_acknowledgements => Err(ErrorCode::InvalidRequest),
        INITIAL_EPOCH => {
            let (began, wait) = (Instant::now(), max_wait(request));
            let session = open_session(context, member, began + wait.max(SESSION_WAIT_MIN)).await;
            request.max_wait_ms = wait.as_millis().saturating_sub(began.elapsed().as_millis()) as i32;
            session
        }
        epoch => service.resume_session(member, epoch),
    }
}

/// Closes the session when it is dropped, unless the session was taken out first.
struct Unclaimed<'a> {
    context: &'a RequestContext,
    session: Option<Arc<Session>>,
}

impl Drop for Unclaimed<'_> {
    fn drop(&mut self) {
        if let Some(session) = &self.session {
            self.context.broker.share_partitions.close_session(session);
        }
    }
}

/// A session ends when its connection closes. But a large request has a task of its own, which is cancelled
/// only at its next await, so it may open a session after the close. Nothing would end that session. So this
/// yields once: a cancelled task is dropped there, and `Unclaimed` closes the session.
async fn open_session(
    context: &RequestContext,
    member: &(StrBytes, StrBytes),
    deadline: Instant,
) -> Result<Arc<Session>, ErrorCode> {
    let service = &context.broker.share_partitions;
    let session = service
        .open_session(member, context.connection.id, deadline)
        .await?;
    let mut unclaimed = Unclaimed {
        context,
        session: Some(session.clone()),
    };
    tokio::task::yield_now().await;
    unclaimed.session.take();
    Ok(session)
}

/// Adds partitions to the session and removes the forgotten ones. Returns those that this request fetches.
fn update_partitions(
    context: &RequestContext,
    request: &ShareFetchRequest,
    session: &Session,
    added: impl Iterator<Item = PartitionKey>,
) -> Vec<PartitionKey> {
    let image = context.broker.metadata.load();
    // A request that opens a session has nothing to forget.
    let forgotten_topics: &[_] = match request.share_session_epoch {
        INITIAL_EPOCH => &[],
        _ => request.forgotten_topics_data.as_slice(),
    };
    let forgotten = forgotten_topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)));
    let exists = |(topic_id, index): PartitionKey| image.topics.partition(topic_id, index).is_some();
    session.change_partitions(added, forgotten, exists)
}

async fn fetch(
    context: &RequestContext,
    request: &ShareFetchRequest,
    session: &Arc<Session>,
    settings: &mut GroupSettings,
    partitions: Vec<PartitionKey>,
) -> Result<Answers, ErrorCode> {
    let (mut answers, mut known) = (Answers::new(), Vec::with_capacity(partitions.len()));
    {
        let image = context.broker.metadata.load();
        let mut resolver = PartitionResolver::new(context, &image);
        for key in partitions {
            match resolver.resolve(key) {
                Ok(id) => known.push(id),
                Err(code) => {
                    answers.insert(key, PartitionAnswer::of(Err(code)));
                }
            }
        }
    }
    if known.is_empty() {
        return Ok(answers);
    }
    let limits = limits(context, request)?;
    if limits.max_records > 0 && limits.max_bytes > 0 {
        let results = context
            .broker
            .share_partitions
            .fetch(session, settings, &known, limits)
            .await;
        let keys = known.iter().map(|id| id.key());
        answers.extend(keys.zip(results.into_iter().map(PartitionAnswer::of)));
    }
    Ok(answers)
}

fn limits(context: &RequestContext, request: &ShareFetchRequest) -> Result<FetchLimits, ErrorCode> {
    if ![BATCH_OPTIMIZED, RECORD_LIMIT].contains(&request.share_acquire_mode) {
        return Err(ErrorCode::UnknownServerError);
    }
    let quota_bytes = context.broker.quotas.fetch_bytes_max(context.quota_client());
    let max_bytes = request.max_bytes.min(context.broker.config.fetch_max_bytes);
    let max_bytes = max_bytes.min(quota_bytes.unwrap_or(i32::MAX)).max(0);
    Ok(FetchLimits {
        max_wait: max_wait(request),
        min_bytes: request.min_bytes.clamp(0, max_bytes) as usize,
        max_bytes: max_bytes as usize,
        max_records: request.max_records.into(),
        batch_size: request.batch_size.into(),
        is_record_limit: request.share_acquire_mode == RECORD_LIMIT,
    })
}

fn encode(context: &RequestContext, settings: &GroupSettings, answers: &Answers) -> Vec<ResponsePart> {
    let mut leaders = CurrentLeaders::new(context);
    let mut partitions = Vec::with_capacity(answers.len());
    for (&(topic_id, index), answer) in answers {
        let (leader_id, leader_epoch) =
            current_leader(context, &mut leaders, (topic_id, index), answer.error);
        partitions.push(ListedPartition {
            topic_id,
            index,
            answer,
            leader_id,
            leader_epoch,
        });
    }
    let body = ShareFetchBody {
        lock_duration_ms: settings.rules.lock_duration_ms,
        partitions,
        node_endpoints: leaders.into_endpoints(),
    };
    body.encode()
}

impl ErrorResponse<ShareFetchRequest> for ShareFetchResponse {
    fn error_response(_: &RequestContext, _: &ShareFetchRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
