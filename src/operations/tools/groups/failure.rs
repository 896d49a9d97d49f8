//! Why a tool for groups gives up. Pure.
//!
//! The code that fails says only what went wrong, and at which stage. [`Failure::exception`] puts that into
//! the words of Kafka's tools, which show how often an exception was wrapped on its way.

use super::session::Kind;
use kavka_cluster_client::ClusterError;
use kavka_shell::ToolError;

pub(super) type Outcome<T = ()> = Result<T, Failure>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("{1}")]
    Cluster(Stage, ClusterError),
    /// The members of the group are no consumers, but for example workers of Kafka Connect.
    #[error("java.lang.IllegalArgumentException: GroupId {group} is not a consumer group ({protocol}).")]
    OtherProtocol {
        stage: Stage,
        group: String,
        protocol: String,
    },
    #[error("java.nio.file.NoSuchFileException: {0}")]
    NoConfigFile(String),
    #[error("java.io.IOException: Unable to read file {0}")]
    NoPlanFile(String),
    #[error("java.text.ParseException: {0}")]
    BadTime(String),
    /// The message of any other exception that reaches the last handler of Kafka's tool.
    #[error("{0}")]
    Thrown(String),
    /// A flag has an unusable value, which Kafka's tools notice only after they have begun.
    #[error("{0}")]
    BadValue(String),
    /// A wrong command line.
    #[error("{0}")]
    Usage(String),
    /// A line for stderr, and the exit code 1.
    #[error("{0}")]
    Refused(String),
}

/// What a tool was asking the cluster for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    ListAll,
    /// `--list` with `--state` or `--type`.
    ListFiltered,
    Describe,
    /// Describes a group whose offsets are to be reset or deleted.
    DescribeForChange,
    ReadOffsets,
    /// Reads the logs for the lag of a streams group.
    ReadLag,
    /// Reads the logs for a reset.
    ReadLogs,
    /// Looks up the partitions of the topics that flags name.
    FindPartitions,
    Commit,
}

pub(super) fn failed_at(stage: Stage) -> impl Fn(ClusterError) -> Failure {
    move |error| Failure::Cluster(stage, error)
}

impl Failure {
    pub(super) fn of_flag(error: ToolError) -> Self {
        Self::BadValue(error.to_string())
    }

    /// The message of the exception that Kafka's tool prints to stdout, or `None` if the failure belongs on
    /// stderr. Depending on the tool and the stage, a cluster's error has one of three forms: `MESSAGE`,
    /// `CLASS: MESSAGE` (which is `java_text`), or `ExecutionException: CLASS: MESSAGE`.
    pub(super) fn exception(&self, kind: Kind) -> Option<String> {
        let wrapped = |inner: String| format!("java.util.concurrent.ExecutionException: {inner}");
        Some(match self {
            Self::Usage(_) | Self::Refused(_) => return None,
            Self::BadValue(_) if kind == Kind::Streams => return None,
            Self::Cluster(stage, error) => match stage {
                Stage::DescribeForChange if kind == Kind::Share => return None,
                Stage::ListAll | Stage::ReadOffsets if kind == Kind::Share => error.to_string(),
                Stage::FindPartitions | Stage::Commit => error.to_string(),
                Stage::ListFiltered | Stage::Describe | Stage::ReadLag => error.java_text(),
                Stage::ListAll | Stage::DescribeForChange | Stage::ReadOffsets | Stage::ReadLogs => {
                    wrapped(error.java_text())
                }
            },
            Self::OtherProtocol { stage, .. } if *stage == Stage::DescribeForChange => {
                wrapped(self.to_string())
            }
            _ => self.to_string(),
        })
    }
}

impl From<Failure> for ToolError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::BadValue(message) | Failure::Usage(message) => Self::Usage(message),
            other => Self::Failed(other.to_string()),
        }
    }
}
