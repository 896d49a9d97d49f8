//! Why a step of the mirror has failed. Pure.

use kavka_buckets::StoreError;
use kavka_cluster_client::{ClusterError, ClusterResult};
use kavka_protocol::ErrorCode;

pub type MirrorResult<T = ()> = Result<T, MirrorError>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    #[error("At the source: {0}")]
    Source(ClusterError),
    #[error("At the destination: {0}")]
    Destination(ClusterError),
    /// The store of a backup has failed, or one of its objects is missing or damaged.
    #[error("In the backup: {0}")]
    Store(#[from] StoreError),
    /// The step may be tried again.
    #[error("{0}")]
    Refused(String),
    /// The topic cannot be copied rightly any further.
    #[error("{0}")]
    Stop(String),
    /// The process must end.
    #[error("{0}")]
    Fatal(String),
}

impl MirrorError {
    /// True if a cluster denies a right, which no waiting cures.
    pub(crate) fn is_denial(&self) -> bool {
        let codes = [
            ErrorCode::TopicAuthorizationFailed,
            ErrorCode::GroupAuthorizationFailed,
        ];
        matches!(self, Self::Source(it) | Self::Destination(it) if codes.contains(&it.code()))
    }

    /// True if the source's brokers disagree, as `reading::confirmation` reports it.
    pub(crate) fn is_disagreement(&self) -> bool {
        matches!(self, Self::Source(it) if it.code() == ErrorCode::LeaderNotAvailable)
    }

    /// True if the topic was deleted at the source, or is so new that the broker has not heard of it.
    pub(crate) fn is_unknown_topic(&self) -> bool {
        let codes = [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::UnknownTopicId,
            ErrorCode::InconsistentTopicId,
        ];
        matches!(self, Self::Source(it) if codes.contains(&it.code()))
    }
}

/// Says which cluster an error comes from.
pub(crate) trait At<T> {
    fn at_source(self) -> MirrorResult<T>;
    fn at_destination(self) -> MirrorResult<T>;
}

impl<T> At<T> for ClusterResult<T> {
    fn at_source(self) -> MirrorResult<T> {
        self.map_err(MirrorError::Source)
    }

    fn at_destination(self) -> MirrorResult<T> {
        self.map_err(MirrorError::Destination)
    }
}

macro_rules! refuse {
    ($($message:tt)*) => {
        return Err($crate::MirrorError::Refused(format!($($message)*)))
    };
}
pub(crate) use refuse;

macro_rules! stop {
    ($($message:tt)*) => {
        return Err($crate::MirrorError::Stop(format!($($message)*)))
    };
}
pub(crate) use stop;
