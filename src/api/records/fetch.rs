//! Fetch (key 1), versions 4-18.
//!
//! | version | what changed |
//! | --- | --- |
//! | 4 | isolation level (KIP-98) |
//! | 5 | log start offset |
//! | 7 | incremental sessions (KIP-227) |
//! | 9 | current leader epoch (KIP-320) |
//! | 10 | ZStandard (KIP-110): 4.x looks at no batch, and sends an older client what there is |
//! | 11 | rack, preferred read replica (KIP-392) |
//! | 12 | compact forms, last fetched epoch and diverging epoch (KIP-595) |
//! | 13 | topic ids (KIP-516) |
//! | 15 | replica state with the broker's epoch (KIP-903) |
//! | 16 | current leader's end point (KIP-951) |
//! | 17, 18 | a follower's directory id and high watermark: for KRaft voters only |
//!
//! On the controller listener it reads the metadata log: `metadata_fetch`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use indexmap::IndexMap;
use uuid::Uuid;

use super::current_leader::CurrentLeaders;
use super::fetch_response::{FetchAnswerBody, PartitionAnswer};
use crate::api::error_map::{replica_error, session_error};
use crate::api::quorum::metadata_fetch;
use crate::api::{ApiError, ErrorResponse, ListenerScope, Reply, RequestContext, ResponsePart};
use crate::metadata::MetadataImage;
use crate::protocol::ErrorCode;
use crate::protocol::messages::fetch_request::{self, FetchRequest};
use crate::protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use crate::replica::sessions::fetch_session::{
    FetchMetadata, INVALID_SESSION_ID, SessionError, SessionPartition, SessionResponse,
};
use crate::replica::{
    FetchIsolation, FetchParams, FetchPartition, FetchPartitionData, FinishedFetch, OpenFetch, ReplicaError,
    SessionRequest, TopicIdPartition,
};
use crate::security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

const FIRST_VERSION_WITH_SESSIONS: i16 = 7;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
const READ_COMMITTED: i8 = 1;

pub async fn handle(
    context: &RequestContext,
    request: FetchRequest,
) -> Result<Reply<FetchResponse>, ApiError> {
    // The request metrics and the quotas look at this mark of the connection.
    let is_follower = request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0;
    context
        .connection
        .is_follower
        .store(is_follower, Ordering::Relaxed);
    if context.scope() == ListenerScope::Controller {
        return metadata_fetch::handle(context, request).await;
    }
    let broker = &context.broker;
    let image = broker.metadata.image();
    let params = params(context, &request);
    let isolation_level = request.isolation_level;
    let uses_topic_ids = context.api_version >= FIRST_VERSION_WITH_TOPIC_IDS;
    let session_request = SessionRequest {
        metadata: session_metadata(context.api_version, &request),
        uses_topic_ids,
        requested: requested_partitions(&request, uses_topic_ids, &image),
        forgotten: forgotten_partitions(&request, uses_topic_ids),
        principal: context.principal.clone(),
        address: context.client_address,
        now_ms: context.now_ms,
    };
    // This finds or creates the fetch session, and returns the partitions that have to be read.
    let opened = OpenFetch::open(&broker.replica_manager, session_request, &params, &image);
    drop(request);
    let (fetch, partitions) = match opened {
        Ok(opened) => opened,
        Err(error) => return Ok(session_refused(context, error)),
    };
    let access = FetchAccess::of(context, &image, &params);
    let ResolvedPartitions { known, unknown } = ResolvedPartitions::of(partitions, &image, access);
    // Parked partitions are those of the session that had no news, and so are not among `known`.
    // Kafka checks the level only when there is something to read. The session has advanced by then.
    if (fetch.has_parked() || !known.is_empty()) && !is_isolation_level(isolation_level) {
        return Err(ErrorCode::UnknownServerError.into());
    }
    let mut answers = fetch.read(known).await;
    // Unknown partitions come last in the response, as in Kafka.
    answers.extend(unknown);
    // The closure encodes the response as it would be, only so that its size can be charged to the quota.
    let is_throttled =
        context.throttle_fetch(|| encode(context, fetch.session_id(), false, &fetch.preview(&answers)));
    // Only now is the session updated, because a throttled response is empty and must not count as sent.
    let FinishedFetch { session_id, answers } = fetch.finish(answers, is_throttled, broker.clock.now_ms());
    Ok(match answers {
        Ok(answers) => Reply::Encoded(encode(context, session_id, params.is_from_follower(), &answers)),
        Err(error) => session_failed(context, error, session_id),
    })
}

/// Kafka reports the error of the session only once the client is within its quotas.
fn session_refused(context: &RequestContext, error: SessionError) -> Reply<FetchResponse> {
    let empty = || encode(context, INVALID_SESSION_ID, false, &[]);
    match context.throttle_fetch(empty) {
        true => Reply::Encoded(empty()),
        false => session_failed(context, error, INVALID_SESSION_ID),
    }
}

fn session_failed(context: &RequestContext, error: SessionError, session_id: i32) -> Reply<FetchResponse> {
    let body = FetchAnswerBody {
        error: session_error(error),
        session_id,
        partitions: &[],
        node_endpoints: &[],
    };
    Reply::Encoded(body.encode(context.api_version))
}

fn params(context: &RequestContext, request: &FetchRequest) -> FetchParams {
    let version = context.api_version;
    let replica_id = if version >= 15 {
        request.replica_state.replica_id.0
    } else {
        request.replica_id.0
    };
    let replica_epoch = if version >= 15 {
        request.replica_state.replica_epoch
    } else {
        -1
    };
    // A negative id is a consumer's. A response larger than its quota allows would be throttled for ever.
    let quota_bytes = match replica_id {
        ..0 => context.broker.quotas.fetch_bytes_max(context.quota_client()),
        _ => None,
    };
    let max_bytes = request
        .max_bytes
        .min(context.broker.config.fetch_max_bytes)
        .min(quota_bytes.unwrap_or(i32::MAX))
        .max(0);
    let isolation = match (replica_id, request.isolation_level) {
        (FetchParams::ORDINARY_CONSUMER_ID, READ_COMMITTED) => FetchIsolation::TxnCommitted,
        (FetchParams::ORDINARY_CONSUMER_ID, _) => FetchIsolation::HighWatermark,
        _ => FetchIsolation::LogEnd,
    };
    FetchParams {
        replica_id,
        replica_epoch,
        max_wait_ms: request.max_wait_ms.max(0) as u64,
        min_bytes: request.min_bytes.clamp(0, max_bytes) as usize,
        max_bytes: max_bytes as usize,
        isolation,
        // From version 11 on a consumer can read from a follower. The debugging consumer always can.
        allow_follower: version >= 11 || replica_id < FetchParams::ORDINARY_CONSUMER_ID,
        // A quota may replace a consumer's response by an empty one, whose records must not count as sent.
        may_be_withheld: replica_id < 0 && !context.broker.quotas.is_empty(),
        rack: (!request.rack_id.is_empty()).then(|| Arc::from(&*request.rack_id)),
    }
}

/// Only read_uncommitted and read_committed exist. Kafka answers other levels with UNKNOWN_SERVER_ERROR.
pub(super) fn is_isolation_level(level: i8) -> bool {
    matches!(level, 0 | 1)
}

fn session_metadata(version: i16, request: &FetchRequest) -> FetchMetadata {
    if version < FIRST_VERSION_WITH_SESSIONS {
        return FetchMetadata::LEGACY;
    }
    FetchMetadata {
        session_id: request.session_id,
        epoch: request.session_epoch,
    }
}

/// From version 13 on topics are named by id. An unknown id gets no name.
fn topic_of(
    topic: &str,
    topic_id: Uuid,
    uses_topic_ids: bool,
    image: &MetadataImage,
) -> (Uuid, Option<Arc<str>>) {
    if uses_topic_ids {
        return (topic_id, image.topics.name_of(topic_id));
    }
    // Sharing the image's string saves an allocation.
    let known = image.topics.by_name(topic).map(|topic| topic.name.clone());
    (Uuid::nil(), Some(known.unwrap_or_else(|| Arc::from(topic))))
}

/// If a partition is named twice, the last entry counts.
fn requested_partitions(
    request: &FetchRequest,
    uses_topic_ids: bool,
    image: &MetadataImage,
) -> Vec<(SessionPartition, FetchPartition)> {
    let count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let mut all = Vec::with_capacity(count);
    for fetch_topic in &request.topics {
        let (topic_id, topic) = topic_of(&fetch_topic.topic, fetch_topic.topic_id, uses_topic_ids, image);
        for requested in &fetch_topic.partitions {
            let partition = SessionPartition {
                topic_id,
                topic: topic.clone(),
                partition: requested.partition,
            };
            all.push((partition, fetch_partition(requested)));
        }
    }
    // Within a session, most requests name one partition or two. Those need no map to remove duplicates.
    match &all[..] {
        [] | [_] => all,
        [(first, _), (second, _)] if first != second => all,
        _ => IndexMap::<_, _>::from_iter(all).into_iter().collect(),
    }
}

fn fetch_partition(requested: &fetch_request::FetchPartition) -> FetchPartition {
    let optional = |epoch: i32| (epoch >= 0).then_some(epoch);
    FetchPartition {
        fetch_offset: requested.fetch_offset,
        log_start_offset: requested.log_start_offset,
        max_bytes: requested.partition_max_bytes,
        current_leader_epoch: optional(requested.current_leader_epoch),
        last_fetched_epoch: optional(requested.last_fetched_epoch),
    }
}

fn forgotten_partitions(request: &FetchRequest, uses_topic_ids: bool) -> Vec<SessionPartition> {
    let mut all = Vec::new();
    for forgotten in &request.forgotten_topics_data {
        let topic: Option<Arc<str>> = (!uses_topic_ids).then(|| Arc::from(&**forgotten.topic));
        let topic_id = if uses_topic_ids {
            forgotten.topic_id
        } else {
            Uuid::nil()
        };
        let partition = |partition: &i32| SessionPartition {
            topic_id,
            topic: topic.clone(),
            partition: *partition,
        };
        all.extend(forgotten.partitions.iter().map(partition));
    }
    all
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
    /// The session notes that its partitions were authorized under `image`, so newer ACLs must not decide.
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

    /// `None` stands for a topic id that is unknown.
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

/// The partitions of a fetch. Those that the sender may not read count as unknown.
struct ResolvedPartitions {
    known: Vec<(TopicIdPartition, FetchPartition)>,
    unknown: Vec<SessionResponse>,
}

impl ResolvedPartitions {
    fn of(
        partitions: Vec<(SessionPartition, FetchPartition)>,
        image: &MetadataImage,
        access: FetchAccess<'_>,
    ) -> Self {
        let (mut known, mut unknown) = (Vec::with_capacity(partitions.len()), Vec::new());
        let mut is_allowed = None;
        let mut partitions = partitions.into_iter().peekable();
        while let Some((partition, request)) = partitions.next() {
            let resolved = match *is_allowed.get_or_insert_with(|| access.allows(partition.topic.as_deref()))
            {
                true => resolve(&partition, image),
                false => Err(ReplicaError::TopicAuthorizationFailed),
            };
            // The partitions of a topic mostly follow each other, and then they share one decision.
            if partitions
                .peek()
                .is_some_and(|(next, _)| next.topic != partition.topic)
            {
                is_allowed = None;
            }
            match resolved {
                Ok(id) => known.push((id, request)),
                Err(error) => unknown.push(SessionResponse {
                    partition,
                    request,
                    data: refused(error),
                }),
            }
        }
        Self { known, unknown }
    }
}

fn resolve(partition: &SessionPartition, image: &MetadataImage) -> Result<TopicIdPartition, ReplicaError> {
    let Some(topic) = &partition.topic else {
        return Err(ReplicaError::UnknownTopicId);
    };
    let known = image.topics.by_name(topic);
    if !known.is_some_and(|topic| topic.partitions.contains_key(&partition.partition)) {
        let partition = format!("{topic}-{}", partition.partition);
        return Err(ReplicaError::UnknownTopicOrPartition { partition });
    }
    Ok(TopicIdPartition::new(
        partition.topic_id,
        topic.clone(),
        partition.partition,
    ))
}

/// For an unknown partition Kafka sends an empty list of aborted transactions, and null after a failed read.
fn refused(error: ReplicaError) -> FetchPartitionData {
    FetchPartitionData {
        aborted_transactions: Some(Vec::new()),
        ..FetchPartitionData::failed(error)
    }
}

fn error_code(data: &FetchPartitionData, version: i16, is_from_follower: bool) -> ErrorCode {
    match data.error.as_ref().map_or(ErrorCode::None, replica_error) {
        // A fetch meets this only at an offset that is in remote storage alone.
        ErrorCode::OffsetNotAvailable if is_from_follower => ErrorCode::OffsetMovedToTieredStorage,
        ErrorCode::OffsetNotAvailable => ErrorCode::ReplicaNotAvailable,
        // Old clients treat an error code that they do not know as fatal.
        ErrorCode::KafkaStorageError if version <= 5 => ErrorCode::NotLeaderOrFollower,
        error => error,
    }
}

fn encode(
    context: &RequestContext,
    session_id: i32,
    is_from_follower: bool,
    answers: &[SessionResponse],
) -> Vec<ResponsePart> {
    let version = context.api_version;
    let mut leaders: Option<CurrentLeaders> = None;
    let mut partitions = Vec::with_capacity(answers.len());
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
            Some(topic) if moved && version >= 16 => {
                let id = TopicIdPartition::new(*topic_id, topic.clone(), *partition);
                Some(
                    leaders
                        .get_or_insert_with(|| CurrentLeaders::new(context))
                        .of(&id),
                )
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
    let leaders = leaders.filter(|_| !is_from_follower);
    let node_endpoints = leaders.map(CurrentLeaders::into_endpoints).unwrap_or_default();
    FetchAnswerBody {
        error: ErrorCode::None,
        session_id,
        partitions: &partitions,
        node_endpoints: &node_endpoints,
    }
    .encode(version)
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
                partition.records = Some(bytes::Bytes::new());
                topic.partitions.push(partition);
            }
            response.responses.push(topic);
        }
        response
    }
}
