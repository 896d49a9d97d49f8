//! DescribeLogDirs (key 35), versions 1-5: lists the replicas and the free space of each log directory.
//!
//! Version 4 adds total and usable bytes (KIP-827). Version 5 says whether a directory is cordoned
//! (KIP-1066).

use std::collections::HashSet;
use std::sync::Arc;

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_io::threads;
use kavka_log::LogDirDescription;
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use kavka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_security::acl::AclOperation;

const UNKNOWN_BYTES: i64 = -1;

pub async fn handle(
    context: &RequestContext,
    request: DescribeLogDirsRequest,
) -> Result<Reply<DescribeLogDirsResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Describe)?;
    // Without a list of topics, all partitions are wanted.
    let wanted = request.topics.map(partitions_of);
    let logs = context.broker.replica_manager.log_manager();
    let task_logs = logs.clone();
    // The call blocks if a file system is slow.
    let described = threads::spawn_blocking(move || task_logs.describe_log_dirs(wanted.as_ref())).await;
    let described =
        described.map_err(|error| ApiError::new(ErrorCode::UnknownServerError, error.to_string()))?;
    let mut response = DescribeLogDirsResponse::default();
    let metadata_version = context
        .broker
        .metadata
        .load()
        .features
        .metadata_version_or_minimum();
    // The descriptions are in the order of `log.dirs`.
    for (description, dir) in described.into_iter().zip(logs.log_dirs()) {
        let is_cordoned = metadata_version.is_cordoned_log_dirs_supported() && logs.is_cordoned(dir);
        response.results.push(result_of(description, is_cordoned));
    }
    Ok(Reply::Value(response))
}

fn partitions_of(topics: Vec<DescribableLogDirTopic>) -> HashSet<TopicPartition> {
    let mut partitions = HashSet::new();
    for topic in topics {
        let name: Arc<str> = Arc::from(&**topic.topic);
        partitions.extend(topic.partitions.into_iter().map(|partition| TopicPartition {
            topic: name.clone(),
            partition,
        }));
    }
    partitions
}

fn result_of(dir: LogDirDescription, is_cordoned: bool) -> DescribeLogDirsResult {
    let mut result = DescribeLogDirsResult::default();
    result.log_dir = StrBytes::from_string(dir.path.display().to_string());
    result.total_bytes = UNKNOWN_BYTES;
    result.usable_bytes = UNKNOWN_BYTES;
    let Some(content) = dir.content else {
        result.error_code = ErrorCode::KafkaStorageError.code();
        return result;
    };
    result.is_cordoned = is_cordoned;
    result.total_bytes = content.total_bytes;
    result.usable_bytes = content.usable_bytes;
    // The replicas are sorted, so those of one topic follow each other.
    for replica in content.replicas {
        let mut partition = DescribeLogDirsPartition::default();
        partition.partition_index = replica.topic_partition.partition;
        partition.partition_size = i64::try_from(replica.size_in_bytes).unwrap_or(i64::MAX);
        partition.offset_lag = replica.offset_lag;
        partition.is_future_key = replica.is_future;
        let name = &replica.topic_partition.topic;
        match result.topics.last_mut() {
            Some(topic) if **topic.name == **name => topic.partitions.push(partition),
            _ => {
                let topic = DescribeLogDirsTopic::default().with_name(TopicName(name.to_string().into()));
                result.topics.push(topic.with_partitions(vec![partition]));
            }
        }
    }
    result
}

impl ErrorResponse<DescribeLogDirsRequest> for DescribeLogDirsResponse {
    fn error_response(_: &RequestContext, _: &DescribeLogDirsRequest, error: &ApiError) -> Self {
        let mut response = Self::default();
        response.error_code = error.code.code();
        response
    }
}
