//! Maps the errors of logs and partitions to error codes.
//!
//! The matches have no wildcard, so a new variant does not compile until someone picks its code. A temporary
//! fault must get a code that clients retry.
#![deny(clippy::wildcard_enum_match_arm)]

use crate::ReplicaError;
use crate::sessions::fetch_session::SessionError;
use kavka_log::LogError;
use kavka_log::validator::ValidationError;
use kavka_protocol::ErrorCode;

/// A `ReplicaError` knows its own code, unless it wraps a `LogError`, which `code` then returns as `Err`.
pub fn replica_error(error: &ReplicaError) -> ErrorCode {
    error.code().unwrap_or_else(log_error)
}

pub fn log_error(error: &LogError) -> ErrorCode {
    match error {
        LogError::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        LogError::CorruptRecord { .. } => ErrorCode::CorruptMessage,
        LogError::RecordTooLarge { .. } => ErrorCode::MessageTooLarge,
        LogError::RecordBatchTooLarge { .. } => ErrorCode::RecordListTooLarge,
        LogError::Validation(error) => validation_error(error),
        LogError::InvalidRecord { .. } => ErrorCode::InvalidRecord,
        LogError::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
        LogError::InvalidProducerEpoch { .. } => ErrorCode::InvalidProducerEpoch,
        LogError::InvalidTxnState { .. } => ErrorCode::InvalidTxnState,
        LogError::TransactionCoordinatorFenced { .. } => ErrorCode::TransactionCoordinatorFenced,
        // Only a replica fetcher meets this error.
        LogError::UnexpectedAppendOffset { .. } => ErrorCode::UnknownServerError,
        LogError::InconsistentTopicId { .. } => ErrorCode::InconsistentTopicId,
        // Kafka has no code for a full disk. The Java client and librdkafka retry this one until
        // `delivery.timeout.ms`, and an idempotent producer survives it.
        LogError::Storage { .. }
        | LogError::NoSpace { .. }
        | LogError::DirectoryOffline { .. }
        | LogError::NoLogDirectory
        | LogError::LockHeld { .. }
        | LogError::ShuttingDown
        | LogError::InvalidLogDirectory { .. } => ErrorCode::KafkaStorageError,
        // The log was deleted or closed during the request, so the client must look for the leader again.
        LogError::Closed { .. } => ErrorCode::NotLeaderOrFollower,
    }
}

pub(crate) fn validation_error(error: &ValidationError) -> ErrorCode {
    match error {
        ValidationError::CorruptRecord(_) => ErrorCode::CorruptMessage,
        ValidationError::InvalidRecord { .. } => ErrorCode::InvalidRecord,
        ValidationError::InvalidTimestamp { .. } => ErrorCode::InvalidTimestamp,
        ValidationError::RecordTooLarge(_) => ErrorCode::MessageTooLarge,
        ValidationError::Unexpected(_) => ErrorCode::UnknownServerError,
        // All clients retry this code, and know that nothing was stored. Kafka too gives it if a batch cannot
        // be verified, because the transaction coordinator is out of reach.
        ValidationError::SchemaAwaited | ValidationError::RegistryUnavailable(_) => {
            ErrorCode::NotEnoughReplicas
        }
    }
}

pub fn session_error(error: SessionError) -> ErrorCode {
    match error {
        SessionError::IdNotFound => ErrorCode::FetchSessionIdNotFound,
        SessionError::InvalidEpoch => ErrorCode::InvalidFetchSessionEpoch,
        SessionError::TopicId => ErrorCode::FetchSessionTopicIdError,
    }
}

#[cfg(test)]
#[path = "error_map_test.rs"]
mod error_map_test;
