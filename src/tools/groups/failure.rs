//! Why a tool for groups gives up. Pure.
//!
//! Kafka's tools print the message of an exception to stdout. How often it was wrapped on its way shows in
//! that message, so each step says here how its error travels.

use crate::cluster_client::ClusterError;
use crate::tools::shell::ToolError;

pub(super) type Outcome<T = ()> = Result<T, Failure>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// The message of an exception that reaches the tool's last handler.
    Thrown(String),
    /// A flag has an unusable value, which Kafka's tools notice only after they have begun.
    BadValue(String),
    /// A wrong command line.
    Usage(String),
    /// A line for stderr, and the exit code 1.
    Refused(String),
}

impl Failure {
    /// The error's own message.
    pub(super) fn plain(error: &ClusterError) -> Self {
        Self::Thrown(error.to_string())
    }

    /// The error inside an `ExecutionException`.
    pub(super) fn awaited(error: &ClusterError) -> Self {
        Self::Thrown(error.java_text())
    }

    /// The error inside an `ExecutionException` inside a `RuntimeException`.
    pub(super) fn rethrown(error: &ClusterError) -> Self {
        Self::awaited(error).wrapped_again()
    }

    pub(super) fn wrapped_again(self) -> Self {
        match self {
            Self::Thrown(message) => {
                Self::Thrown(format!("java.util.concurrent.ExecutionException: {message}"))
            }
            other => other,
        }
    }

    pub(super) fn of_flag(error: ToolError) -> Self {
        Self::BadValue(error.to_string())
    }
}

impl From<Failure> for ToolError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::BadValue(message) | Failure::Usage(message) => Self::Usage(message),
            Failure::Thrown(message) | Failure::Refused(message) => Self::Failed(message),
        }
    }
}
