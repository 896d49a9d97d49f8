//! The errors of the log layer. Only `replica/error_map.rs` turns them into error codes.
//!
//! Clients see many of these texts, which is why they follow Kafka's word for word.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use uuid::Uuid;

use super::validator::ValidationError;
use kavka_concepts::TopicPartition;

#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    #[error(
        "Received request for offset {offset} for partition {topic_partition}, but we only have log segments \
         from offset {log_start_offset} to {log_end_offset}"
    )]
    OffsetOutOfRange {
        topic_partition: TopicPartition,
        offset: i64,
        log_start_offset: i64,
        log_end_offset: i64,
    },

    /// A batch has a wrong checksum, length or count, or is damaged on disk (CORRUPT_MESSAGE).
    #[error("{reason}")]
    CorruptRecord { reason: String },

    /// One batch is above `max.message.bytes` (MESSAGE_TOO_LARGE).
    #[error(
        "The record batch size in the append to {topic_partition} is {size} bytes which exceeds the maximum \
         configured value of {max}."
    )]
    RecordTooLarge {
        topic_partition: TopicPartition,
        size: usize,
        max: usize,
    },

    /// All batches of one append together are above `segment.bytes` (RECORD_LIST_TOO_LARGE).
    #[error(
        "Message batch size is {size} bytes in append to partition {topic_partition}, which exceeds the maximum \
         configured segment size of {max}."
    )]
    RecordBatchTooLarge {
        topic_partition: TopicPartition,
        size: usize,
        max: usize,
    },

    /// The validator refused records, and says which ones (KIP-467).
    #[error(transparent)]
    Validation(#[from] ValidationError),

    /// A check outside the validator refused a record (INVALID_RECORD).
    #[error("{reason}")]
    InvalidRecord { reason: String },

    #[error("{reason}")]
    OutOfOrderSequence { reason: String },

    #[error("{reason}")]
    InvalidProducerEpoch { reason: String },

    #[error("{reason}")]
    InvalidTxnState { reason: String },

    #[error("{reason}")]
    TransactionCoordinatorFenced { reason: String },

    /// A follower's records do not continue this log (Kafka's UnexpectedAppendOffsetException,
    /// OffsetsOutOfOrderException).
    #[error(
        "Unexpected offset in append to {topic_partition}. First offset {first_offset} is not {expected}"
    )]
    UnexpectedAppendOffset {
        topic_partition: TopicPartition,
        first_offset: i64,
        expected: i64,
    },

    #[error(
        "Tried to assign topic ID {topic_id} to log for topic partition {topic_partition}, but log already contained topic ID {current}"
    )]
    InconsistentTopicId {
        topic_partition: TopicPartition,
        topic_id: Uuid,
        current: Uuid,
    },

    /// An I/O error has taken the log directory offline (KAFKA_STORAGE_ERROR).
    #[error("Error while {operation} {} in dir {}: {source}", path.display(), dir.display())]
    Storage {
        dir: PathBuf,
        path: PathBuf,
        operation: &'static str,
        source: Arc<io::Error>,
    },

    /// The disk is full. Nothing was changed, and the call can be retried (KAFKA_STORAGE_ERROR).
    #[error("No space left while {operation} {} in dir {}", path.display(), dir.display())]
    NoSpace {
        dir: PathBuf,
        path: PathBuf,
        operation: &'static str,
    },

    /// The directory failed before (KAFKA_STORAGE_ERROR).
    #[error("The log dir {} is offline due to a previous I/O error", dir.display())]
    DirectoryOffline { dir: PathBuf },

    /// Every log directory is offline, or the requested one is unknown.
    #[error("No log directory is available")]
    NoLogDirectory,

    /// Another process holds `.lock`.
    #[error(
        "Failed to acquire lock on file {}. A Kafka instance in another process or thread is using this directory.",
        path.display()
    )]
    LockHeld { path: PathBuf },

    /// The log was closed or deleted while the caller still held it.
    #[error("The log of {topic_partition} is closed")]
    Closed { topic_partition: TopicPartition },

    /// The node was stopped while it loaded its logs.
    #[error("The node is shutting down")]
    ShuttingDown,

    /// The log directories contradict each other, for example with two different logs of one partition.
    #[error("{reason}")]
    InvalidLogDirectory { reason: String },
}

impl LogError {
    pub fn is_no_space(&self) -> bool {
        matches!(self, LogError::NoSpace { .. })
    }
}

/// True if a read has failed because the device does not return these bytes. A lack of file descriptors, of
/// memory or of access says nothing about them.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    use io::ErrorKind::{NotFound, OutOfMemory, PermissionDenied, WouldBlock};
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    !matches!(
        error.kind(),
        NotFound | OutOfMemory | PermissionDenied | WouldBlock
    ) && !matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

/// Tolerates a full disk. Returns whether the operation succeeded, and passes every other error on.
pub(crate) fn unless_disk_full(result: Result<(), LogError>) -> Result<bool, LogError> {
    match result {
        Err(error) if error.is_no_space() => Ok(false),
        result => result.map(|()| true),
    }
}
