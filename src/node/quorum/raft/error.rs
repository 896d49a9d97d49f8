//! The local errors of raft. Errors that other nodes see are codes in the responses.

use std::io;
use std::path::PathBuf;

use super::OffsetAndEpoch;
use kavka_io::disk::{is_inaccessible, is_no_space};

#[derive(Debug, Clone, thiserror::Error)]
pub enum RaftError {
    #[error("this node is not the leader of epoch {epoch} (the current epoch is {current_epoch})")]
    NotLeader { epoch: i32, current_epoch: i32 },
    #[error("the append of {size} bytes exceeds the {max} bytes of a batch")]
    RecordBatchTooLarge { size: usize, max: usize },
    #[error("{pending} bytes are already waiting to be written")]
    BufferFull { pending: usize },
    #[error("an append needs records")]
    EmptyBatch,
    #[error("snapshot {id} cannot be made: {reason}")]
    InvalidSnapshot { id: OffsetAndEpoch, reason: String },
    #[error("the leader sent invalid data: {0}")]
    InvalidFetchedData(String),
    #[error(
        "the leader's log differs from offset {offset} on, but this node has committed up to {committed}. \
         The leader's log is damaged, or the voters have lost their logs or got older copies. This node keeps \
         its metadata log, which may be the last copy. See \"The leader lacks committed records\" in \
         docs/reference/broker/quorum.md"
    )]
    CommittedRecordsDiverge { offset: i64, committed: i64 },
    #[error("the quorum has gone back in its log, without a change of the metadata. Start this node again")]
    ListenersAreAhead,
    #[error("raft is shut down")]
    ShutDown,
    #[error("{operation} {} failed: {source}", path.display())]
    Io {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: std::sync::Arc<io::Error>,
    },
    #[error("{} is corrupt: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    /// `finding` names the file.
    #[error("{finding}. {remedy}.")]
    Damaged { finding: String, remedy: &'static str },
    #[error("the metadata log failed: {0}")]
    Log(String),
    /// Nothing was written, and the write can be repeated when there is room.
    #[error("the disk of the metadata log is full: {0}")]
    NoSpace(String),
}

impl RaftError {
    pub(crate) fn io(operation: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::Io {
            operation,
            path: path.into(),
            source: std::sync::Arc::new(source),
        }
    }

    pub fn is_no_space(&self) -> bool {
        match self {
            Self::NoSpace(_) => true,
            Self::Io { source, .. } => is_no_space(source),
            _ => false,
        }
    }

    /// True if a file's content is wrong, or cannot be read.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. } => true,
            Self::Io { source, .. } => is_damage(source),
            _ => false,
        }
    }

    pub(crate) fn damaged(finding: impl ToString, remedy: &'static str) -> Self {
        let finding = finding.to_string();
        Self::Damaged { finding, remedy }
    }

    pub(crate) fn corrupt(path: impl Into<PathBuf>, reason: impl Into<String>) -> Self {
        Self::Corrupt {
            path: path.into(),
            reason: reason.into(),
        }
    }
}

/// False if a read has failed for a reason that says nothing about the file's content.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    // These are ENFILE and EMFILE.
    let lacks_descriptors = matches!(error.raw_os_error(), Some(23 | 24));
    !is_inaccessible(error) && !lacks_descriptors && error.kind() != io::ErrorKind::OutOfMemory
}
