//! Why a step of a mirror, a backup or a restore has failed. Pure.

use crate::outcomes::{Message, Outcome};
use kavka_buckets::StoreError;
use kavka_cluster_client::{ClusterError, ClusterResult};
use kavka_protocol::ErrorCode;

pub type CopyResult<T = ()> = Result<T, CopyError>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    #[error("At the source: {0}")]
    Source(ClusterError),
    #[error("At the destination: {0}")]
    Destination(ClusterError),
    /// The store of a backup has failed, or one of its objects is missing or damaged.
    #[error("In the backup: {0}")]
    Store(#[from] StoreError),
    /// The step may be tried again.
    #[error("{0}")]
    Refused(Message),
    /// The topic cannot be copied rightly any further.
    #[error("{0}")]
    Stop(Message),
    /// The process must end.
    #[error("{0}")]
    Fatal(Message),
}

impl CopyError {
    pub fn outcomes(&self) -> &[Outcome] {
        match self {
            Self::Refused(message) | Self::Stop(message) | Self::Fatal(message) => message.outcomes(),
            Self::Source(_) | Self::Destination(_) | Self::Store(_) => &[],
        }
    }

    /// True if an object of a backup is missing or damaged.
    pub fn is_loss(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_loss())
    }

    /// True if a cluster denies a right, which no waiting cures.
    pub fn is_denial(&self) -> bool {
        let codes = [
            ErrorCode::TopicAuthorizationFailed,
            ErrorCode::GroupAuthorizationFailed,
        ];
        matches!(self, Self::Source(it) | Self::Destination(it) if codes.contains(&it.code()))
    }

    /// True if the source's brokers disagree, as `reading::confirmation` reports it.
    pub fn is_disagreement(&self) -> bool {
        matches!(self, Self::Source(it) if it.code() == ErrorCode::LeaderNotAvailable)
    }

    /// True if the topic was deleted at the source, or is so new that the broker has not heard of it.
    pub fn is_unknown_topic(&self) -> bool {
        let codes = [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::UnknownTopicId,
            ErrorCode::InconsistentTopicId,
        ];
        matches!(self, Self::Source(it) if codes.contains(&it.code()))
    }
}

/// Says which cluster an error comes from.
pub trait At<T> {
    fn at_source(self) -> CopyResult<T>;
    fn at_destination(self) -> CopyResult<T>;
}

impl<T> At<T> for ClusterResult<T> {
    fn at_source(self) -> CopyResult<T> {
        self.map_err(CopyError::Source)
    }

    fn at_destination(self) -> CopyResult<T> {
        self.map_err(CopyError::Destination)
    }
}

impl From<CopyError> for Message {
    fn from(error: CopyError) -> Self {
        Self::around(error.outcomes(), error.to_string())
    }
}

/// Takes what `format!` takes, or an `Outcome` or a `Message`. `refuse!(error => "{error} More.")` keeps the
/// outcomes of `error`.
#[macro_export]
macro_rules! refuse {
    ($inner:ident => $($text:tt)*) => {
        $crate::refuse!($crate::outcomes::Message::around($inner.outcomes(), format!($($text)*)))
    };
    ($text:literal $($arguments:tt)*) => {
        return Err($crate::CopyError::Refused(format!($text $($arguments)*).into()))
    };
    ($message:expr) => {
        return Err($crate::CopyError::Refused($message.into()))
    };
}

#[macro_export]
macro_rules! stop {
    ($text:literal $($arguments:tt)*) => {
        return Err($crate::CopyError::Stop(format!($text $($arguments)*).into()))
    };
    ($message:expr) => {
        return Err($crate::CopyError::Stop($message.into()))
    };
}
