//! A coordinator's access to its log, and the mapping of the log's errors to those that clients see.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

use kavka_concepts::TopicPartition;
use kavka_log::{LogError, TransactionCheck};
use kavka_protocol::ErrorCode;
use kavka_replica::log_dirs::disk_gate::DiskGate;
use kavka_replica::{LeaderOffsets, PartitionListener, ReplicaError, ReplicaManager};

/// Implemented by the replica manager, and in tests by a vector.
pub trait PartitionLog: Send + Sync + 'static {
    /// Appends a batch if the replica leads in exactly `leader_epoch`. Returns the new log end offset.
    fn append(
        &self,
        topic_partition: &TopicPartition,
        leader_epoch: i32,
        batch: Bytes,
        check: TransactionCheck,
    ) -> Result<i64, ReplicaError>;
    /// Returns at least one whole batch from `start_offset`, or nothing at the end of the log.
    fn read(
        &self,
        topic_partition: &TopicPartition,
        start_offset: i64,
        max_bytes: usize,
    ) -> Result<Bytes, ReplicaError>;
    fn leader_offsets(&self, topic_partition: &TopicPartition) -> Result<LeaderOffsets, ReplicaError>;
    /// The leader epoch of the local replica, or an error if it does not lead.
    fn leader_epoch(&self, topic_partition: &TopicPartition) -> Result<i32, ReplicaError>;
    /// Succeeds once the followers have confirmed that this replica still leads. No newer leader can then
    /// have committed anything before this call.
    fn confirm_leadership(
        &self,
        _topic_partition: &TopicPartition,
    ) -> Pin<Box<dyn Future<Output = Result<(), ReplicaError>> + Send>> {
        Box::pin(async { Ok(()) })
    }
    /// Raises the log start offset to a committed offset. A log that cannot do that keeps its records.
    fn delete_records_before(
        &self,
        _topic_partition: &TopicPartition,
        _offset: i64,
    ) -> Result<(), ReplicaError> {
        Ok(())
    }
    /// The partition's log directory, and the gate that moves file work off the worker threads while that
    /// directory stalls. It is `None` for a log that cannot stall.
    fn gate(&self, _topic_partition: &TopicPartition) -> Option<(&DiskGate, Arc<Path>)> {
        None
    }
    /// `max.message.bytes` of the topic.
    fn max_message_bytes(&self, topic_partition: &TopicPartition) -> usize;
    /// Returns false if the partition is offline or not hosted here.
    fn add_listener(&self, topic_partition: &TopicPartition, listener: Arc<dyn PartitionListener>) -> bool;
    fn remove_listener(&self, topic_partition: &TopicPartition, listener: &Arc<dyn PartitionListener>);
}

pub struct ReplicaLog {
    replica_manager: Arc<ReplicaManager>,
}

impl ReplicaLog {
    pub fn new(replica_manager: Arc<ReplicaManager>) -> Self {
        Self { replica_manager }
    }
}

impl PartitionLog for ReplicaLog {
    fn append(
        &self,
        topic_partition: &TopicPartition,
        leader_epoch: i32,
        batch: Bytes,
        check: TransactionCheck,
    ) -> Result<i64, ReplicaError> {
        self.replica_manager
            .append_coordinator_batch(topic_partition, leader_epoch, batch, check)
    }

    fn read(
        &self,
        topic_partition: &TopicPartition,
        start_offset: i64,
        max_bytes: usize,
    ) -> Result<Bytes, ReplicaError> {
        self.replica_manager
            .read_coordinator_batches(topic_partition, start_offset, max_bytes)
    }

    fn leader_offsets(&self, topic_partition: &TopicPartition) -> Result<LeaderOffsets, ReplicaError> {
        self.replica_manager
            .get_partition(topic_partition)?
            .leader_offsets()
    }

    fn leader_epoch(&self, topic_partition: &TopicPartition) -> Result<i32, ReplicaError> {
        let partition = self.replica_manager.get_partition(topic_partition)?;
        let leader_epoch = partition.leader_epoch();
        // This call fails on a follower. The offsets themselves are not needed.
        partition.leader_offsets()?;
        Ok(leader_epoch)
    }

    fn confirm_leadership(
        &self,
        topic_partition: &TopicPartition,
    ) -> Pin<Box<dyn Future<Output = Result<(), ReplicaError>> + Send>> {
        let partition = self.replica_manager.get_partition(topic_partition);
        Box::pin(async move { partition?.confirm_leadership().await })
    }

    fn delete_records_before(
        &self,
        topic_partition: &TopicPartition,
        offset: i64,
    ) -> Result<(), ReplicaError> {
        let partition = self.replica_manager.get_partition(topic_partition)?;
        partition.delete_records_on_leader(offset).map(drop)
    }

    fn gate(&self, topic_partition: &TopicPartition) -> Option<(&DiskGate, Arc<Path>)> {
        let partition = self.replica_manager.get_partition(topic_partition).ok()?;
        Some((self.replica_manager.gate(), partition.log().parent_dir()))
    }

    fn max_message_bytes(&self, topic_partition: &TopicPartition) -> usize {
        const KAFKA_DEFAULT: usize = 1024 * 1024 + 12;
        match self.replica_manager.get_partition(topic_partition) {
            Ok(partition) => {
                usize::try_from(partition.log().config().max_message_bytes).unwrap_or(KAFKA_DEFAULT)
            }
            Err(_) => KAFKA_DEFAULT,
        }
    }

    fn add_listener(&self, topic_partition: &TopicPartition, listener: Arc<dyn PartitionListener>) -> bool {
        self.replica_manager
            .add_partition_listener(topic_partition, listener)
    }

    fn remove_listener(&self, topic_partition: &TopicPartition, listener: &Arc<dyn PartitionListener>) {
        self.replica_manager
            .remove_partition_listener(topic_partition, listener)
    }
}

/// The error code of a failed append or read, as a partition leader reports it.
pub fn error_code(error: &ReplicaError) -> ErrorCode {
    match error {
        // The leader epoch has changed, and the coordinator has not learned of it yet.
        ReplicaError::FencedLeaderEpoch { .. } | ReplicaError::UnknownLeaderEpoch { .. } => {
            ErrorCode::NotLeaderOrFollower
        }
        // `ReplicaError::code` does not translate a `LogError`, but hands it back as its `Err`.
        error => error.code().unwrap_or_else(log_error_code),
    }
}

fn log_error_code(error: &LogError) -> ErrorCode {
    match error {
        LogError::RecordTooLarge { .. } => ErrorCode::MessageTooLarge,
        LogError::RecordBatchTooLarge { .. } => ErrorCode::RecordListTooLarge,
        LogError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        LogError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        LogError::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
        LogError::TransactionCoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        LogError::Storage { .. }
        | LogError::NoSpace { .. }
        | LogError::DirectoryOffline { .. }
        | LogError::NoLogDirectory
        | LogError::ShuttingDown
        | LogError::Closed { .. } => ErrorCode::KafkaStorageError,
        // The coordinator builds its own batches, so these mean a bug or a damaged log.
        LogError::CorruptRecord { .. }
        | LogError::Validation(_)
        | LogError::InvalidRecord { .. }
        | LogError::OutOfOrderSequence { .. }
        | LogError::UnexpectedAppendOffset { .. }
        | LogError::InconsistentTopicId { .. }
        | LogError::LockHeld { .. }
        | LogError::InvalidLogDirectory { .. } => ErrorCode::UnknownServerError,
    }
}

/// Turns the error of a failed operation into one that makes the client retry, or look for the coordinator.
pub fn coordinator_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge | ErrorCode::InvalidFetchSize => {
            ErrorCode::UnknownServerError
        }
        other => other,
    }
}
