//! AlterReplicaLogDirs (key 34), versions 1-2: moves replicas between this broker's log directories
//! (KIP-113).
//!
//! The response leaves when the moves have begun. A partition that is not on this broker gets
//! REPLICA_NOT_AVAILABLE, but is created in the requested directory if it is assigned here later. A cordoned
//! directory is refused as a target, even for a replica that is in it already (KIP-1066).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::TopicPartition;
use kavka_io::threads;
use kavka_log::LogManager;
use kavka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kavka_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_replica::log_dirs::alter_log_dirs::AlterLogDirError;
use kavka_replica::{ReplicaManager, error_map};
use kavka_security::acl::AclOperation;
use kavka_telemetry::warn;

pub async fn handle(
    context: &RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> Result<Reply<AlterReplicaLogDirsResponse>, ApiError> {
    context.authorize_cluster(AclOperation::Alter)?;
    let requested = requested_dirs(&request);
    let replicas = context.broker.replica_manager.clone();
    // The call blocks: it creates folders and may wait for the log cleaner.
    let altered = threads::spawn_blocking(move || {
        let alter = |(topic_partition, dir): (TopicPartition, PathBuf)| {
            let code = start_move(&replicas, &topic_partition, &dir);
            (topic_partition, code)
        };
        requested.into_iter().map(alter).collect::<Vec<_>>()
    });
    let altered = altered
        .await
        .map_err(|error| ApiError::new(ErrorCode::UnknownServerError, error.to_string()))?;
    Ok(Reply::Value(response_of(altered)))
}

fn start_move(replicas: &ReplicaManager, topic_partition: &TopicPartition, dir: &Path) -> ErrorCode {
    // If the topic's name is too long for a move, that error takes precedence over a cordoned directory.
    let is_name_short_enough = LogManager::can_be_moved(topic_partition);
    if is_name_short_enough && is_cordoned(replicas.log_manager(), dir) {
        warn!(partition = %topic_partition, dir = %dir.display(), "a move to a cordoned log directory is refused");
        return ErrorCode::InvalidReplicaAssignment;
    }
    let Err(error) = replicas.alter_replica_log_dir(topic_partition, dir) else {
        return ErrorCode::None;
    };
    // Tools name the directory before they assign the replica, so a missing replica is worth no warning.
    if !matches!(error, AlterLogDirError::ReplicaNotAvailable { .. }) {
        warn!(partition = %topic_partition, dir = %dir.display(), %error, "unable to alter log dirs");
    }
    code_of(&error)
}

/// False for a directory that is offline, so that the move fails with the error for that.
fn is_cordoned(logs: &LogManager, absolute: &Path) -> bool {
    let dir = logs.find_log_dir(absolute);
    dir.is_some_and(|dir| logs.is_log_dir_online(dir) && logs.is_cordoned(dir))
}

/// If a partition is named twice, the last directory counts.
fn requested_dirs(request: &AlterReplicaLogDirsRequest) -> BTreeMap<TopicPartition, PathBuf> {
    let mut requested = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            for partition in &topic.partitions {
                let topic_partition = TopicPartition::new(&**topic.name, *partition);
                requested.insert(topic_partition, PathBuf::from(&*dir.path));
            }
        }
    }
    requested
}

fn code_of(error: &AlterLogDirError) -> ErrorCode {
    match error {
        AlterLogDirError::TopicNameTooLong => ErrorCode::InvalidTopicException,
        AlterLogDirError::LogDirNotFound { .. } => ErrorCode::LogDirNotFound,
        AlterLogDirError::LogDirOffline { .. } => ErrorCode::KafkaStorageError,
        AlterLogDirError::ReplicaNotAvailable { .. } => ErrorCode::ReplicaNotAvailable,
        AlterLogDirError::Replica(error) => error_map::replica_error(error),
        AlterLogDirError::Log(error) => error_map::log_error(error),
    }
}

/// `altered` must be sorted by partition.
fn response_of(altered: Vec<(TopicPartition, ErrorCode)>) -> AlterReplicaLogDirsResponse {
    let mut response = AlterReplicaLogDirsResponse::default();
    for (topic_partition, code) in altered {
        let mut partition = AlterReplicaLogDirPartitionResult::default();
        partition.partition_index = topic_partition.partition;
        partition.error_code = code.code();
        let is_same_topic = response
            .results
            .last()
            .is_some_and(|topic| **topic.topic_name == *topic_partition.topic);
        if !is_same_topic {
            let mut topic = AlterReplicaLogDirTopicResult::default();
            topic.topic_name = TopicName(StrBytes::from_string(topic_partition.topic.to_string()));
            response.results.push(topic);
        }
        if let Some(topic) = response.results.last_mut() {
            topic.partitions.push(partition);
        }
    }
    response
}

impl ErrorResponse<AlterReplicaLogDirsRequest> for AlterReplicaLogDirsResponse {
    fn error_response(_: &RequestContext, request: &AlterReplicaLogDirsRequest, error: &ApiError) -> Self {
        let failed = requested_dirs(request).into_keys();
        response_of(
            failed
                .map(|topic_partition| (topic_partition, error.code))
                .collect(),
        )
    }
}
