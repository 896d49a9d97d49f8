//! Fetch (key 1), versions 4-18.
//!
//! | version | what changed |
//! | --- | --- |
//! | 4 | isolation level (KIP-98) |
//! | 5 | log start offset |
//! | 7 | incremental sessions (KIP-227) |
//! | 9 | current leader epoch (KIP-320) |
//! | 10 | ZStandard (KIP-110); as in Kafka 4.x, older clients are sent such batches too |
//! | 11 | rack, preferred read replica (KIP-392) |
//! | 12 | compact forms, last fetched epoch and diverging epoch (KIP-595) |
//! | 13 | topic ids (KIP-516) |
//! | 15 | replica state with the broker's epoch (KIP-903) |
//! | 16 | current leader's end point (KIP-951) |
//! | 17, 18 | a follower's directory id and high watermark: for KRaft voters only |
//!
//! A fetch has three steps: `open` finds its session and authorizes its partitions, `OpenFetch::read` waits
//! for records, and `respond` applies the quotas and encodes the response. There are two entries to these
//! steps. The router tries the faster `answer_by_hand` first, and calls `handle` if that declines.
//!
//! On the controller listener a fetch reads the metadata log instead: `metadata_fetch`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use smallvec::SmallVec;

use super::current_leader::CurrentLeaders;
use super::fetch_request::{FIRST_VERSION_WITH_SESSIONS, FIRST_VERSION_WITH_TOPIC_IDS, FetchFields};
use super::fetch_response::{FetchAnswerBody, PartitionAnswer};
use crate::pipeline::{dispatch, refusals};
use crate::quorum::metadata_fetch;
use crate::reply::ResponseHead;
use crate::row::Handling;
use crate::{Answer, ErrorResponse, ListenerScope, Reply, RequestContext, ResponsePart};
use kavka_activity::clients::Access;
use kavka_log::FetchIsolation;
use kavka_metadata::MetadataImage;
use kavka_protocol::layout::{Failure, Named};
use kavka_protocol::messages::fetch_request::FetchRequest;
use kavka_protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_replica::error_map::{replica_error, session_error};
use kavka_replica::sessions::fetch_session::{
    INVALID_SESSION_ID, SessionError, SessionPartition, SessionRequest, SessionResponse,
};
use kavka_replica::{
    FetchParams, FetchPartitionData, FetchSender, OpenFetch, ReplicaError, TopicIdPartition,
};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

const READ_COMMITTED: i8 = 1;
/// KafkaJS and kafka-go, which cannot pass the fillers of a copy, ask with older versions. Mirrors and
/// backups ask with newer ones, and need the fillers to reach the end of a log that ends in a gap.
const FIRST_VERSION_WITH_FILLERS: i16 = 12;
const FIRST_VERSION_WITH_CURRENT_LEADER: i16 = 16;

pub async fn handle(
    context: &RequestContext,
    request: FetchRequest,
) -> Result<Reply<FetchResponse>, ApiError> {
    let version = context.api_version;
    if context.scope() == ListenerScope::Controller {
        // The version decides which of the two fields holds the replica id. The other is -1.
        let replica_id = request.replica_id.0.max(request.replica_state.replica_id.0);
        mark_sender(context, replica_id);
        return metadata_fetch::handle(context, request).await;
    }
    let fields = FetchFields::of(version, &request, &context.broker.metadata.load().topics);
    // The request is freed before the fetch waits for records.
    drop(request);
    let params = params(context, &fields);
    let mut opened = open(context, fields, &params)?;
    if let Ok(fetch) = &mut opened {
        fetch.read().await;
    }
    let parts = respond(context, &params, &mut opened, |response| response.encode(version));
    Ok(Reply::Encoded(parts))
}

/// Like `handle`, but reads the body with a hand-written parser instead of decoding a `FetchRequest`. If that
/// parser does not cover the request, the body comes back as `Err`, and the router passes it to `handle`.
pub(crate) fn answer_by_hand(context: &RequestContext, body: Bytes) -> Result<Handling<'_>, Bytes> {
    if context.scope() != ListenerScope::Broker {
        return Err(body);
    }
    let topics = &context.broker.metadata.load().topics;
    let Some(fields) = FetchFields::read(context.api_version, &body, topics) else {
        return Err(body);
    };
    Ok(Box::pin(async move {
        let params = params(context, &fields);
        let authorized = context
            .check_authorizer_is_ready()
            .and_then(|()| open(context, fields, &params));
        let mut opened = match authorized {
            Ok(opened) => opened,
            Err(error) => return dispatch::fail::<FetchRequest, FetchResponse>(context, body, error),
        };
        drop(body);
        if let Ok(fetch) = &mut opened {
            fetch.read().await;
        }
        let head = ResponseHead::of(context);
        let frame = respond(context, &params, &mut opened, |response| {
            response.encode_frame(&head)
        })?;
        Ok(Answer::Ready(frame))
    }))
}

/// Runs only the parser of `answer_by_hand`, for fuzzers.
pub(crate) fn read_by_hand(version: i16, body: &Bytes) {
    FetchFields::read(version, body, &Default::default());
}

/// Notes on the connection whether a follower is fetching, for the request metrics and the quotas.
fn mark_sender(context: &RequestContext, replica_id: i32) {
    context
        .connection
        .is_follower
        .store(replica_id >= 0, Ordering::Relaxed);
}

/// An open fetch, or the error of its session. That error is kept apart from an `ApiError` of the whole
/// request, because it goes through `respond`: its response lists no partitions, and may be throttled.
type Opened<'a> = Result<OpenFetch<'a>, SessionError>;

/// Finds the fetch session, and sets the partitions aside that the sender may not or cannot read.
fn open<'a>(
    context: &'a RequestContext,
    fields: FetchFields,
    params: &'a FetchParams,
) -> Result<Opened<'a>, ApiError> {
    mark_sender(context, params.replica_id);
    let image = &*context.broker.metadata.load();
    let request = SessionRequest {
        metadata: fields.session,
        uses_topic_ids: context.api_version >= FIRST_VERSION_WITH_TOPIC_IDS,
        requested: &fields.requested,
        forgotten: &fields.forgotten,
        now_ms: context.broker.clock.monotonic_ms(),
    };
    let sender = FetchSender {
        principal: &context.principal,
        address: context.client_address,
        image,
    };
    let mut opened = OpenFetch::open(&context.broker.replica_manager, request, params, sender);
    if let Ok(fetch) = &mut opened {
        refuse_unreadable(fetch, FetchAccess::of(context, image, params), image);
        // As in Kafka, the isolation level is checked only if there is something to read, and only after the
        // session has advanced.
        if fetch.has_partitions() && !is_isolation_level(fields.isolation_level) {
            return Err(ErrorCode::UnknownServerError.into());
        }
    }
    Ok(opened)
}

struct TopicDecision {
    /// `None` stands for an unknown topic id.
    topic: Option<Arc<str>>,
    is_allowed: bool,
}

/// Refuses the partitions that are denied or do not exist.
fn refuse_unreadable(fetch: &mut OpenFetch<'_>, access: FetchAccess<'_>, image: &MetadataImage) {
    // The partitions of a topic mostly follow each other, so the decision on the last topic is reused.
    let mut last_decision: Option<TopicDecision> = None;
    fetch.refuse(|partition| {
        let is_allowed = match &last_decision {
            Some(last) if last.topic == partition.topic => last.is_allowed,
            _ => {
                let is_allowed = access.allows(partition.topic.as_deref());
                let topic = partition.topic.clone();
                last_decision = Some(TopicDecision { topic, is_allowed });
                is_allowed
            }
        };
        if !is_allowed {
            return Err(ReplicaError::TopicAuthorizationFailed);
        }
        check_exists(partition, image)
    });
}

/// Charges the quotas, finishes the fetch, and returns what `encode` makes of its response.
fn respond<T>(
    context: &RequestContext,
    params: &FetchParams,
    opened: &mut Opened<'_>,
    encode: impl FnOnce(&FetchAnswerBody<'_>) -> T,
) -> T {
    let is_throttled = context.throttle_fetch(|| encode_preview(context, opened));
    let fetch = match opened {
        Ok(fetch) => fetch,
        // Kafka reports the error of the session only once the client is within its quotas.
        Err(_) if is_throttled => return encode(&without_partitions(ErrorCode::None, INVALID_SESSION_ID)),
        Err(error) => return encode(&without_partitions(session_error(*error), INVALID_SESSION_ID)),
    };
    let is_from_follower = params.is_from_follower();
    if !is_from_follower && !is_throttled && !is_lag_probe(context, params) {
        count_reads(context, fetch);
    }
    // Only now is the session updated, because a throttled response is empty and must not count as sent.
    let finished = fetch.finish(is_throttled);
    if let Err(error) = finished {
        return encode(&without_partitions(session_error(error), fetch.session_id()));
    }
    with_body(
        context,
        fetch.session_id(),
        is_from_follower,
        fetch.answers(),
        |body| {
            // A follower complains by itself.
            if !is_from_follower && body.partitions.iter().any(|it| it.error.is_error()) {
                count_errors(context, body);
            }
            encode(body)
        },
    )
}

/// The tools and the console fetch single batches to measure lag, also that of a group that is long gone.
/// That must not make a topic look used. The permission keeps an application from hiding in this way.
fn is_lag_probe(context: &RequestContext, params: &FetchParams) -> bool {
    (params.max_bytes, params.min_bytes, params.max_wait_ms) == (1, 0, 0)
        && context.has_cluster_permission(AclOperation::DescribeConfigs)
}

/// A consumer that only waits for records is a reader too, also where its session skips the partition.
fn count_reads(context: &RequestContext, fetch: &OpenFetch<'_>) {
    let Some(tally) = &context.tally else { return };
    for answer in fetch.answers().filter(|answer| answer.data.error.is_none()) {
        if let Some(topic) = &answer.partition.topic {
            context.count_bytes(Access::Read, topic, answer.data.records_size());
        }
    }
    fetch.visit_idle_topics(|| tally.is_due_for_waiting_topics(context.now_ms), &mut |topic| {
        context.count_bytes(Access::Read, topic, 0)
    });
}

#[cold]
fn count_errors(context: &RequestContext, body: &FetchAnswerBody<'_>) {
    let mut failures = Vec::new();
    for partition in body.partitions.iter().filter(|it| it.error.is_error()) {
        let named = match partition.topic {
            "" => Named::TopicId(partition.topic_id),
            name => Named::Topic(name.as_bytes()),
        };
        let (error, named, message) = (partition.error, Some(named), None);
        refusals::keep_if_new(
            &mut failures,
            Failure {
                error,
                named,
                message,
            },
        );
    }
    let view = context.listener_view();
    view.count_failures(context.api_key, context.api_version, &[], failures);
}

/// Encodes the response as it would be without a throttle, only so that its size can be charged to the quota.
fn encode_preview(context: &RequestContext, opened: &Opened<'_>) -> Vec<ResponsePart> {
    let (session_id, answers) = match opened {
        Ok(fetch) => (fetch.session_id(), fetch.preview()),
        Err(_) => (INVALID_SESSION_ID, Vec::new()),
    };
    // A follower is exempt from client quotas, so its response is never previewed.
    let is_from_follower = false;
    with_body(
        context,
        session_id,
        is_from_follower,
        answers.iter(),
        |response| response.encode(context.api_version),
    )
}

fn without_partitions<'a>(error: ErrorCode, session_id: i32) -> FetchAnswerBody<'a> {
    FetchAnswerBody {
        error,
        session_id,
        partitions: &[],
        node_endpoints: &[],
    }
}

fn params(context: &RequestContext, fields: &FetchFields) -> FetchParams {
    let replica_id = fields.replica_id;
    // A follower sends its broker id, a consumer -1, and Kafka's debugging consumer -2.
    let is_consumer = replica_id < 0;
    let is_debugging_consumer = replica_id < FetchParams::ORDINARY_CONSUMER_ID;
    // The quota limits the size of a response, because a larger one would be throttled for ever.
    let quota_bytes = match is_consumer {
        true => context.broker.quotas.fetch_bytes_max(context.quota_client()),
        false => None,
    };
    let max_bytes = fields
        .max_bytes
        .min(context.broker.config.fetch_max_bytes)
        .min(quota_bytes.unwrap_or(i32::MAX))
        .max(0);
    let isolation = match (replica_id, fields.isolation_level) {
        (FetchParams::ORDINARY_CONSUMER_ID, READ_COMMITTED) => FetchIsolation::TxnCommitted,
        (FetchParams::ORDINARY_CONSUMER_ID, _) => FetchIsolation::HighWatermark,
        _ => FetchIsolation::LogEnd,
    };
    FetchParams {
        replica_id,
        replica_epoch: fields.replica_epoch,
        max_wait_ms: fields.max_wait_ms.max(0) as u64,
        min_bytes: fields.min_bytes.clamp(0, max_bytes) as usize,
        max_bytes: max_bytes as usize,
        isolation,
        // From version 11 on a consumer can read from a follower. The debugging consumer always can.
        allow_follower: context.api_version >= 11 || is_debugging_consumer,
        // A quota may replace a consumer's response by an empty one, whose records must not count as sent.
        may_be_withheld: is_consumer && !context.broker.quotas.is_empty(),
        hides_fillers: is_consumer && !passes_fillers(context),
        rack: fields.rack.clone().filter(|rack| can_reach_rack(context, rack)),
    }
}

/// A client that can pass fillers gets them, because it would otherwise not see the end of a log that ends
/// with one.
fn passes_fillers(context: &RequestContext) -> bool {
    let client = || context.connection.client_information.get();
    context.api_version >= FIRST_VERSION_WITH_FILLERS
        || client().is_some_and(|it| it.is_librdkafka() || it.software_name.as_str() == "apache-kafka-java")
}

/// A consumer would read nothing if it were sent to a follower that lacks its listener.
fn can_reach_rack(context: &RequestContext, rack: &str) -> bool {
    let image = context.broker.metadata.load();
    let brokers = image.cluster.brokers.values();
    brokers
        .filter(|broker| !broker.fenced && broker.rack.as_deref() == Some(rack))
        .all(|broker| broker.listener(context.listener_name()).is_some())
}

/// Only read_uncommitted and read_committed exist. Kafka answers other levels with UNKNOWN_SERVER_ERROR.
pub(super) fn is_isolation_level(level: i8) -> bool {
    matches!(level, 0 | 1)
}

/// What the sender may read. A session authorizes all its partitions anew if the sender or the ACLs change.
#[derive(Clone, Copy)]
enum FetchAccess<'a> {
    /// A consumer needs READ on each topic.
    Consumer(&'a RequestContext, &'a MetadataImage),
    /// A follower needs CLUSTER_ACTION, and may then read every topic.
    Follower,
    DeniedFollower,
}

impl<'a> FetchAccess<'a> {
    /// The ACLs of `image` decide, even if newer ones have arrived meanwhile. The session has noted that
    /// image, and will compare later ACLs with it to see whether they have changed.
    fn of(context: &'a RequestContext, image: &'a MetadataImage, params: &FetchParams) -> Self {
        if !params.is_from_follower() {
            Self::Consumer(context, image)
        } else if context.is_authorized_by(
            image,
            AclOperation::ClusterAction,
            ResourceType::Cluster,
            CLUSTER_NAME,
        ) {
            Self::Follower
        } else {
            Self::DeniedFollower
        }
    }

    /// `None` stands for an unknown topic id. A consumer passes with it, and `check_exists` then refuses it.
    fn allows(self, topic: Option<&str>) -> bool {
        match self {
            Self::Consumer(context, image) => topic.is_none_or(|topic| {
                context.is_authorized_by(image, AclOperation::Read, ResourceType::Topic, topic)
            }),
            Self::Follower => true,
            Self::DeniedFollower => false,
        }
    }
}

fn check_exists(partition: &SessionPartition, image: &MetadataImage) -> Result<(), ReplicaError> {
    let Some(topic) = &partition.topic else {
        return Err(ReplicaError::UnknownTopicId);
    };
    let known = image.topics.by_name(topic);
    if !known.is_some_and(|topic| topic.partitions.contains_key(&partition.partition)) {
        let partition = format!("{topic}-{}", partition.partition);
        return Err(ReplicaError::UnknownTopicOrPartition { partition });
    }
    Ok(())
}

fn error_code(data: &FetchPartitionData, version: i16, is_from_follower: bool) -> ErrorCode {
    match data.error.as_ref().map_or(ErrorCode::None, replica_error) {
        // A fetch gets OFFSET_NOT_AVAILABLE only for an offset that is in remote storage and no longer local.
        ErrorCode::OffsetNotAvailable if is_from_follower => ErrorCode::OffsetMovedToTieredStorage,
        ErrorCode::OffsetNotAvailable => ErrorCode::ReplicaNotAvailable,
        // Old clients treat an error code that they do not know as fatal.
        ErrorCode::KafkaStorageError if version <= 5 => ErrorCode::NotLeaderOrFollower,
        error => error,
    }
}

/// Builds the response that holds `answers`, and passes it to `encode`. The response cannot be returned,
/// because it borrows from locals.
fn with_body<'a, T>(
    context: &RequestContext,
    session_id: i32,
    is_from_follower: bool,
    answers: impl Iterator<Item = &'a SessionResponse>,
    encode: impl FnOnce(&FetchAnswerBody<'_>) -> T,
) -> T {
    let version = context.api_version;
    // This collects the endpoints of the leaders that are looked up. Most responses need none.
    let mut leaders: Option<CurrentLeaders> = None;
    let mut partitions = SmallVec::<_, 4>::with_capacity(answers.size_hint().0);
    for answer in answers {
        let SessionPartition {
            topic_id,
            topic,
            partition,
        } = &answer.partition;
        let error = error_code(&answer.data, version, is_from_follower);
        let moved = matches!(
            error,
            ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
        );
        let current_leader = match topic {
            Some(topic) if moved && version >= FIRST_VERSION_WITH_CURRENT_LEADER => {
                let id = TopicIdPartition::new(*topic_id, topic.clone(), *partition);
                let leaders = leaders.get_or_insert_with(|| CurrentLeaders::new(context));
                Some(leaders.of(&id))
            }
            _ => None,
        };
        partitions.push(PartitionAnswer {
            topic: topic.as_deref().unwrap_or(""),
            topic_id: *topic_id,
            partition: *partition,
            error,
            current_leader,
            data: &answer.data,
        });
    }
    // A follower gets the endpoints from the metadata.
    let node_endpoints = match leaders {
        Some(leaders) if !is_from_follower => leaders.into_endpoints(),
        _ => Vec::new(),
    };
    encode(&FetchAnswerBody {
        error: ErrorCode::None,
        session_id,
        partitions: &partitions,
        node_endpoints: &node_endpoints,
    })
}

impl ErrorResponse<FetchRequest> for FetchResponse {
    /// As in Kafka, the partitions are listed only up to version 12.
    fn error_response(context: &RequestContext, request: &FetchRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        let code = error.code.code();
        if context.api_version >= FIRST_VERSION_WITH_SESSIONS {
            response.error_code = code;
            response.session_id = request.session_id;
        }
        if context.api_version >= FIRST_VERSION_WITH_TOPIC_IDS {
            return response;
        }
        for requested in &request.topics {
            let mut topic = FetchableTopicResponse::default();
            topic.topic = requested.topic.clone();
            for requested in &requested.partitions {
                let mut partition = PartitionData::default();
                partition.partition_index = requested.partition;
                partition.error_code = code;
                partition.high_watermark = -1;
                partition.aborted_transactions = Some(Vec::new());
                partition.records = Some(Bytes::new());
                topic.partitions.push(partition);
            }
            response.responses.push(topic);
        }
        response
    }
}
