//! ListOffsets (key 2), versions 1-11.
//!
//! | version | what changed |
//! | --- | --- |
//! | 1 | one offset by time stamp instead of many |
//! | 2 | isolation level |
//! | 4 | leader epochs (KIP-320) |
//! | 5 | OFFSET_NOT_AVAILABLE (before: LEADER_NOT_AVAILABLE) |
//! | 6 | compact forms |
//! | 7 | -3: the largest time stamp (KIP-734) |
//! | 8 | -4: the earliest local offset (KIP-405) |
//! | 9 | -5: the latest tiered offset (KIP-1005) |
//! | 10 | a timeout, for tiered lookups (KIP-1075) |
//! | 11 | -6: the earliest offset that waits for its upload (KIP-1023) |

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use indexmap::IndexMap;
use tokio::time::{Instant, timeout_at};

use super::fetch::is_isolation_level;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::REGISTRY_CLIENT_ID;
use kavka_log::FetchIsolation;
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use kavka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use kavka_protocol::special_timestamps::{
    EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP,
};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_replica::OffsetSpec;
use kavka_replica::error_map::replica_error;
use kavka_security::acl::{AclOperation, ResourceType};

const SEARCHES_AT_ONCE_MAX: usize = 16;
const FIRST_VERSION_WITH_LEADER_EPOCHS: i16 = 4;
const FIRST_VERSION_WITH_NOT_AVAILABLE: i16 = 5;
const CONSUMER_REPLICA_ID: i32 = -1;
const DEBUGGING_REPLICA_ID: i32 = -2;
const READ_COMMITTED: i8 = 1;

pub async fn handle(
    context: &RequestContext,
    request: ListOffsetsRequest,
) -> Result<Reply<ListOffsetsResponse>, ApiError> {
    // Kafka answers an unknown level with this error too.
    if !is_isolation_level(request.isolation_level) {
        return Err(ErrorCode::UnknownServerError.into());
    }
    let duplicates = duplicate_partitions(&request);
    // A partition that is named twice gets one INVALID_REQUEST, whether its topic is named once or twice.
    let mut answered_duplicates = HashSet::new();
    let mut listed: IndexMap<TopicName, Vec<ListOffsetsPartitionResponse>> = IndexMap::new();
    // Searches that may wait for remote storage run first, side by side. The loop answers the other
    // partitions one by one, and puts all answers into the order of the request.
    let mut searched = Box::pin(search_side_by_side(context, &request, &duplicates)).await;
    for topic in &request.topics {
        let name: Arc<str> = Arc::from(&**topic.name);
        let answers = listed.entry(topic.name.clone()).or_default();
        if !context.is_authorized(AclOperation::Describe, ResourceType::Topic, &name) {
            answers.extend(
                topic
                    .partitions
                    .iter()
                    .map(|partition| without_offset(partition, ErrorCode::TopicAuthorizationFailed)),
            );
            continue;
        }
        for partition in &topic.partitions {
            let topic_partition = TopicPartition {
                topic: name.clone(),
                partition: partition.partition_index,
            };
            if duplicates.contains(&topic_partition) {
                let is_first = answered_duplicates.insert(topic_partition);
                if is_first {
                    answers.push(without_offset(partition, ErrorCode::InvalidRequest));
                }
            } else if let Some(answer) = searched.remove(&topic_partition) {
                answers.push(answer);
            } else {
                answers.push(list_offset(context, &request, &topic_partition, partition).await);
            }
        }
    }
    Ok(Reply::Value(response(listed)))
}

/// A topic without partitions is left out.
fn response(listed: IndexMap<TopicName, Vec<ListOffsetsPartitionResponse>>) -> ListOffsetsResponse {
    let mut response = ListOffsetsResponse::default();
    for (name, partitions) in listed {
        if !partitions.is_empty() {
            let mut topic = ListOffsetsTopicResponse::default();
            topic.name = name;
            topic.partitions = partitions;
            response.topics.push(topic);
        }
    }
    response
}

/// On a broker with tiered storage, answers the searches by time, each of which may wait for remote storage.
/// Denied topics and duplicate partitions are skipped: `handle` gives them their errors.
async fn search_side_by_side(
    context: &RequestContext,
    request: &ListOffsetsRequest,
    duplicates: &HashSet<TopicPartition>,
) -> BTreeMap<TopicPartition, ListOffsetsPartitionResponse> {
    let (mut answers, mut running) = (BTreeMap::new(), FuturesUnordered::new());
    if !context.broker.replica_manager.has_tiering() {
        return answers;
    }
    let deadline = Instant::now() + search_timeout(request);
    for topic in &request.topics {
        let has_searches = topic.partitions.iter().any(is_search_by_time);
        if !has_searches || !context.is_authorized(AclOperation::Describe, ResourceType::Topic, &topic.name) {
            continue;
        }
        for partition in &topic.partitions {
            if !is_search_by_time(partition) {
                continue;
            }
            let name = TopicPartition::new(topic.name.as_str(), partition.partition_index);
            if duplicates.contains(&name) {
                continue;
            }
            if running.len() == SEARCHES_AT_ONCE_MAX {
                // One search must end before the next starts.
                let finished = running.next().await;
                answers.extend(finished);
            }
            running.push(async move {
                let answer = timeout_at(deadline, list_offset(context, request, &name, partition)).await;
                (
                    name,
                    answer.unwrap_or_else(|_| without_offset(partition, ErrorCode::RequestTimedOut)),
                )
            });
        }
    }
    while let Some((name, answer)) = running.next().await {
        answers.insert(name, answer);
    }
    answers
}

fn is_search_by_time(partition: &ListOffsetsPartition) -> bool {
    partition.timestamp >= 0 || partition.timestamp == MAX_TIMESTAMP
}

/// Versions before 10 have no timeout, and neither has a request whose timeout is not positive.
fn search_timeout(request: &ListOffsetsRequest) -> Duration {
    const UNLIMITED: Duration = Duration::from_millis(u32::MAX as u64);
    match request.timeout_ms {
        ..=0 => UNLIMITED,
        timeout_ms => Duration::from_millis(timeout_ms as u64),
    }
}

fn duplicate_partitions(request: &ListOffsetsRequest) -> HashSet<TopicPartition> {
    let (mut seen, mut duplicates) = (HashSet::new(), HashSet::new());
    for topic in &request.topics {
        let name: Arc<str> = Arc::from(&**topic.name);
        for partition in &topic.partitions {
            let topic_partition = TopicPartition::new(name.clone(), partition.partition_index);
            let is_repeat = !seen.insert(topic_partition.clone());
            if is_repeat {
                duplicates.insert(topic_partition);
            }
        }
    }
    duplicates
}

/// Returns `None` for a special timestamp that this version does not have.
fn offset_spec(timestamp: i64, version: i16) -> Option<OffsetSpec> {
    let (spec, first_version) = match timestamp {
        0.. => (OffsetSpec::Timestamp(timestamp), 0),
        LATEST => (OffsetSpec::Latest, 1),
        EARLIEST => (OffsetSpec::Earliest, 1),
        MAX_TIMESTAMP => (OffsetSpec::MaxTimestamp, 7),
        EARLIEST_LOCAL => (OffsetSpec::EarliestLocal, 8),
        LATEST_TIERED => (OffsetSpec::LatestTiered, 9),
        EARLIEST_PENDING_UPLOAD => (OffsetSpec::EarliestPendingUpload, 11),
        _ => return None,
    };
    (version >= first_version).then_some(spec)
}

async fn list_offset(
    context: &RequestContext,
    request: &ListOffsetsRequest,
    topic_partition: &TopicPartition,
    partition: &ListOffsetsPartition,
) -> ListOffsetsPartitionResponse {
    let Some(spec) = offset_spec(partition.timestamp, context.api_version) else {
        return without_offset(partition, ErrorCode::UnsupportedVersion);
    };
    let isolation = match (request.replica_id.0, request.isolation_level) {
        (CONSUMER_REPLICA_ID, READ_COMMITTED) => Some(FetchIsolation::TxnCommitted),
        (CONSUMER_REPLICA_ID, _) => Some(FetchIsolation::HighWatermark),
        // Followers and the debugging consumer see the log up to its end.
        _ => None,
    };
    // -1 means that the request names no epoch. Any other negative one counts as old (FENCED_LEADER_EPOCH).
    let current_leader_epoch =
        (partition.current_leader_epoch != -1).then_some(partition.current_leader_epoch);
    let only_from_leader = request.replica_id.0 != DEBUGGING_REPLICA_ID;
    // The schema registry concludes from the end of its topic that an id does not exist, and a broker then
    // refuses records for good. A leader that was replaced without knowing it would give an old end.
    if partition.timestamp == LATEST
        && context.client_id_or_empty() == REGISTRY_CLIENT_ID
        && let Ok(hosted) = context.broker.replica_manager.get_partition(topic_partition)
        && let Err(error) = Box::pin(hosted.confirm_leadership()).await
    {
        return without_offset(partition, replica_error(&error));
    }
    let found = context.broker.replica_manager.find_offset(
        topic_partition,
        spec,
        isolation,
        current_leader_epoch,
        only_from_leader,
    );
    match found.await {
        Ok(Some(found)) => {
            let mut answer = without_offset(partition, ErrorCode::None);
            answer.timestamp = found.timestamp;
            answer.offset = found.offset;
            if context.api_version >= FIRST_VERSION_WITH_LEADER_EPOCHS {
                answer.leader_epoch = found.leader_epoch.unwrap_or(-1);
            }
            answer
        }
        Ok(None) => without_offset(partition, ErrorCode::None),
        Err(error) => match replica_error(&error) {
            ErrorCode::OffsetNotAvailable if context.api_version < FIRST_VERSION_WITH_NOT_AVAILABLE => {
                without_offset(partition, ErrorCode::LeaderNotAvailable)
            }
            code => without_offset(partition, code),
        },
    }
}

/// The result for an error, and with NONE for a timestamp that no record matches.
fn without_offset(partition: &ListOffsetsPartition, error: ErrorCode) -> ListOffsetsPartitionResponse {
    let mut answer = ListOffsetsPartitionResponse::default();
    answer.partition_index = partition.partition_index;
    answer.error_code = error.code();
    answer.timestamp = -1;
    answer.offset = -1;
    answer.leader_epoch = -1;
    answer
}

impl ErrorResponse<ListOffsetsRequest> for ListOffsetsResponse {
    fn error_response(_: &RequestContext, request: &ListOffsetsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        for topic in &request.topics {
            let mut failed_topic = ListOffsetsTopicResponse::default();
            failed_topic.name = topic.name.clone();
            failed_topic.partitions = topic
                .partitions
                .iter()
                .map(|partition| without_offset(partition, error.code))
                .collect();
            response.topics.push(failed_topic);
        }
        response
    }
}

#[cfg(test)]
mod list_offsets_test {
    use super::*;
    use kavka_protocol::messages::list_offsets_request::ListOffsetsTopic;

    #[test]
    fn special_time_stamp_below_its_version_or_unknown_is_refused() {
        let since = [(-1, 1), (-2, 1), (-3, 7), (-4, 8), (-5, 9), (-6, 11)];
        for (timestamp, since) in since {
            assert!(offset_spec(timestamp, since).is_some(), "{timestamp}");
            assert_eq!(offset_spec(timestamp, since - 1), None, "{timestamp}");
        }
        assert_eq!(offset_spec(-7, 11), None);
        assert_eq!(offset_spec(0, 1), Some(OffsetSpec::Timestamp(0)));
        assert_eq!(offset_spec(i64::MAX, 1), Some(OffsetSpec::Timestamp(i64::MAX)));
    }

    #[test]
    fn partition_named_twice_is_a_duplicate_over_topics_too() {
        let partition = |index| {
            let mut partition = ListOffsetsPartition::default();
            partition.partition_index = index;
            partition
        };
        let topic = |name: &'static str, partitions: &[i32]| {
            let mut topic = ListOffsetsTopic::default();
            topic.name = kavka_protocol::messages::TopicName(kavka_protocol::StrBytes::from_static_str(name));
            topic.partitions = partitions.iter().map(|index| partition(*index)).collect();
            topic
        };
        let mut request = ListOffsetsRequest::default();
        request.topics = vec![topic("a", &[0, 1, 1]), topic("b", &[0]), topic("a", &[0])];
        let mut duplicates: Vec<_> = duplicate_partitions(&request).into_iter().collect();
        duplicates.sort();
        assert_eq!(
            duplicates,
            [TopicPartition::new("a", 0), TopicPartition::new("a", 1)]
        );
    }
}
