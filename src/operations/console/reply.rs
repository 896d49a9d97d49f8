//! What a route returns. Pure.

use axum::http::StatusCode;
use maud::Html;

use super::link::Link;
use super::view::Page;
use kavka_cluster_client::ClusterError;
use kavka_protocol::ErrorCode;
use kavka_registry::client::RegistryCallError;
use kavka_shell::ToolError;

pub(super) type ConsoleResult<T = Reply> = Result<T, Problem>;

pub(super) enum Reply {
    Page(Page),
    /// A piece of a page that the script has asked for.
    Fragment(Html),
    /// A change was made. The browser goes to the link, where it is told this sentence.
    Done(Link, String),
    /// Like `Done`, with a warning: nothing had to change, or the change may not do what its user expects.
    DoneWithWarning(Link, String),
    /// The browser saves the bytes under this name.
    Download(String, Vec<u8>),
    /// Like `Download`, for a body that is still being made.
    Stream(String, axum::body::Body),
}

impl From<Page> for Reply {
    fn from(page: Page) -> Self {
        Self::Page(page)
    }
}

/// The reason why a page, or a part of it, cannot be shown, or why a change was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(super) struct Problem {
    pub(super) kind: ProblemKind,
    pub(super) message: String,
    /// The name of the form's field whose input is refused.
    pub(super) field: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProblemKind {
    Invalid,
    /// The brokers no longer accept the login.
    LoggedOut,
    Denied,
    NotFound,
    /// The console's settings name no schema registry.
    NoRegistry,
    Unavailable,
    /// A change got no answer, so it may have been made.
    Unconfirmed,
}

impl Problem {
    pub(super) fn new(kind: ProblemKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            field: None,
        }
    }

    /// The page shows the message at the field of this name.
    pub(super) fn at(self, field: &str) -> Self {
        Self {
            field: Some(field.to_owned()),
            ..self
        }
    }

    /// What the lack of an answer means for a change.
    pub(super) fn unconfirmed(reason: &str) -> Self {
        let message = format!("The change may have been made, so look before you try again. {reason}");
        Self::new(ProblemKind::Unconfirmed, message)
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Invalid, message)
    }

    pub(super) fn denied(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Denied, message)
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::NotFound, message)
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ProblemKind::Unavailable, message)
    }

    pub(super) fn status(&self) -> StatusCode {
        match self.kind {
            ProblemKind::Invalid => StatusCode::BAD_REQUEST,
            ProblemKind::LoggedOut => StatusCode::UNAUTHORIZED,
            ProblemKind::Denied => StatusCode::FORBIDDEN,
            ProblemKind::NotFound | ProblemKind::NoRegistry => StatusCode::NOT_FOUND,
            ProblemKind::Unavailable | ProblemKind::Unconfirmed => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub(super) fn title(&self) -> &'static str {
        match self.kind {
            ProblemKind::Invalid => "That did not work",
            ProblemKind::LoggedOut => "You are not logged in",
            ProblemKind::Denied => "Not allowed",
            ProblemKind::NotFound => "Not found",
            ProblemKind::NoRegistry => "Not set up",
            ProblemKind::Unavailable | ProblemKind::Unconfirmed => "No answer",
        }
    }
}

impl From<&ClusterError> for Problem {
    fn from(error: &ClusterError) -> Self {
        let lacks = |what: &str| Self::denied(format!("Your user lacks a permission for this on {what}."));
        let kind = match (error, error.code()) {
            (ClusterError::Login(..), _) => ProblemKind::LoggedOut,
            (ClusterError::Tls(_), _) => ProblemKind::Unavailable,
            (_, ErrorCode::TopicAuthorizationFailed) => return lacks("the topic"),
            (_, ErrorCode::GroupAuthorizationFailed) => return lacks("the group"),
            (_, ErrorCode::ClusterAuthorizationFailed) => return lacks("the cluster"),
            (_, ErrorCode::TransactionalIdAuthorizationFailed) => return lacks("the transactional id"),
            (
                _,
                ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::GroupIdNotFound,
            ) => ProblemKind::NotFound,
            (_, code) if code.is_retriable() => ProblemKind::Unavailable,
            _ => ProblemKind::Invalid,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ClusterError> for Problem {
    fn from(error: ClusterError) -> Self {
        Self::from(&error)
    }
}

impl From<RegistryCallError> for Problem {
    fn from(error: RegistryCallError) -> Self {
        let kind = match &error {
            // This is not about the user's login, so it must not end the session.
            RegistryCallError::Refused { status: 401, .. } => {
                return Self::denied("The schema registry needs a login, and the console passes none on.");
            }
            RegistryCallError::Refused { status: 403, .. } => ProblemKind::Denied,
            RegistryCallError::Refused { status: 404, .. } => ProblemKind::NotFound,
            RegistryCallError::Refused { status: 500.., .. }
            | RegistryCallError::Unreachable { .. }
            | RegistryCallError::Stopped
            | RegistryCallError::Foreign(_) => ProblemKind::Unavailable,
            _ => ProblemKind::Invalid,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ToolError> for Problem {
    fn from(error: ToolError) -> Self {
        match error {
            ToolError::Cluster(error) => error.into(),
            error => Self::invalid(error.to_string()),
        }
    }
}
