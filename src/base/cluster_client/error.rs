//! Why a call to a cluster failed. Scripts read these texts in the output of Kafka's tools, so an error can
//! also show itself as the exception that the Java client would throw. Pure.

use std::collections::BTreeMap;
use std::fmt::Display;

use kavka_client::{ClientError, LoginFailure};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

pub type ClusterResult<T> = Result<T, ClusterError>;

/// For an error that a node has sent, the text is what Java's `getMessage` returns.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClusterError {
    /// A node has answered with an error code.
    #[error("{}", .0.message_or_default())]
    Api(ApiError),
    /// No answer came, but one may come if the request is repeated.
    #[error("{0}")]
    Unanswered(String),
    /// The last failure before the deadline of a call.
    #[error("Timed out: {0}")]
    TimedOut(String),
    #[error("{0}")]
    Login(String, LoginFailure),
    #[error("{0}")]
    Tls(String),
    #[error("The node does not support {api}")]
    Unsupported { api: &'static str },
    /// An address, a request or a response makes no sense.
    #[error("{0}")]
    Invalid(String),
}

/// Turns the error code and the message of a response into a result.
pub fn check(error_code: i16, message: Option<&StrBytes>) -> ClusterResult<()> {
    ApiError::check(error_code).map_err(|mut error| {
        error.message = message.filter(|text| !text.is_empty()).map(ToString::to_string);
        error.into()
    })
}

/// Gives each of `asked` an entry, so that what a response leaves out does not pass for a success.
pub fn completed<K: Ord + Display, T>(
    mut results: BTreeMap<K, ClusterResult<T>>,
    asked: impl IntoIterator<Item = K>,
) -> BTreeMap<K, ClusterResult<T>> {
    for key in asked {
        results
            .entry(key)
            .or_insert_with_key(|key| Err(ClusterError::left_out(key)));
    }
    results
}

impl ClusterError {
    pub fn api(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::Api(ApiError::new(code, message))
    }

    pub fn left_out(subject: impl Display) -> Self {
        Self::Invalid(format!("The response says nothing about {subject}."))
    }

    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Api(error) => error.code,
            Self::Unanswered(_) => ErrorCode::NetworkException,
            Self::TimedOut(_) => ErrorCode::RequestTimedOut,
            Self::Login(..) | Self::Tls(_) => ErrorCode::SaslAuthenticationFailed,
            Self::Unsupported { .. } => ErrorCode::UnsupportedVersion,
            Self::Invalid(_) => ErrorCode::UnknownServerError,
        }
    }

    /// True if the request may not have reached the node that is in charge of it.
    pub fn is_misrouted(&self) -> bool {
        matches!(
            self.code(),
            ErrorCode::NetworkException
                | ErrorCode::NotController
                | ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::RebootstrapRequired
        )
    }

    /// The text for an error that has outlasted its retries. It replaces the default messages of a few codes,
    /// which speak of a brief change of leaders, or give no cause.
    pub(super) fn lasting_cause(&self) -> String {
        let (text, code) = (self.to_string(), self.code());
        if text != code.message() {
            // The error has a cause of its own.
            return text;
        }
        let cause = match code {
            ErrorCode::LeaderNotAvailable => "The partition has no leader.",
            ErrorCode::OffsetNotAvailable => {
                "The leader cannot look up the offset, as when it cannot read a remote segment, or has just \
                 taken over. Its log says more."
            }
            ErrorCode::ReplicaNotAvailable => {
                "The broker cannot serve the partition, as when it cannot read a remote segment. Its log \
                 says more."
            }
            ErrorCode::CoordinatorNotAvailable => {
                "The coordinator is not available, as when its internal topic cannot be created or has no \
                 leader. `kavka status` says more."
            }
            _ => return text,
        };
        cause.to_owned()
    }

    /// What Java's `toString` returns: the class of the exception, and its message.
    pub fn java_text(&self) -> String {
        format!("{}: {self}", self.java_class())
    }

    pub fn java_class(&self) -> String {
        if self.code() == ErrorCode::InvalidRecord {
            return "org.apache.kafka.common.InvalidRecordException".to_owned();
        }
        let name = match self {
            Self::Invalid(_) => return "org.apache.kafka.common.KafkaException".to_owned(),
            Self::Tls(_) => "SslAuthenticationException".to_owned(),
            _ => exception_name(self.code()),
        };
        format!("org.apache.kafka.common.errors.{name}")
    }
}

/// Most exceptions are named as their code, followed by `Exception`. The arms list those that are not.
fn exception_name(code: ErrorCode) -> String {
    let name = format!("{code:?}");
    let stem = match code {
        ErrorCode::OffsetMetadataTooLarge
        | ErrorCode::NetworkException
        | ErrorCode::InvalidTopicException
        | ErrorCode::InvalidRegularExpression => return name,
        ErrorCode::UnknownServerError => "UnknownServer",
        ErrorCode::CorruptMessage => "CorruptRecord",
        ErrorCode::RequestTimedOut => "Timeout",
        ErrorCode::MessageTooLarge => "RecordTooLarge",
        ErrorCode::StaleControllerEpoch => "ControllerMoved",
        ErrorCode::RecordListTooLarge => "RecordBatchTooLarge",
        ErrorCode::TopicAlreadyExists => "TopicExists",
        ErrorCode::InvalidConfig => "InvalidConfiguration",
        ErrorCode::OutOfOrderSequenceNumber => "OutOfOrderSequence",
        ErrorCode::DuplicateSequenceNumber => "DuplicateSequence",
        ErrorCode::InvalidProducerIdMapping => "InvalidPidMapping",
        ErrorCode::InvalidTransactionTimeout => "InvalidTxnTimeout",
        ErrorCode::KafkaStorageError => "KafkaStorage",
        ErrorCode::DelegationTokenAuthDisabled => "DelegationTokenDisabled",
        ErrorCode::DelegationTokenRequestNotAllowed => "UnsupportedByAuthentication",
        ErrorCode::NonEmptyGroup => "GroupNotEmpty",
        ErrorCode::PrincipalDeserializationFailure => "PrincipalDeserialization",
        ErrorCode::FetchSessionTopicIdError => "FetchSessionTopicId",
        _ if name.ends_with("AuthorizationFailed") || name.ends_with("AuthenticationFailed") => {
            name.trim_end_matches("Failed")
        }
        _ => &name,
    };
    format!("{stem}Exception")
}

impl From<ApiError> for ClusterError {
    fn from(error: ApiError) -> Self {
        Self::Api(error)
    }
}

impl From<ErrorCode> for ClusterError {
    fn from(code: ErrorCode) -> Self {
        Self::Api(code.into())
    }
}

impl From<ClientError> for ClusterError {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        match error {
            ClientError::Login { failure, .. } => match failure {
                LoginFailure::ConnectionBroke | LoginFailure::TooFrequent => Self::Unanswered(message),
                LoginFailure::Refused | LoginFailure::Other => Self::Login(message, failure),
            },
            ClientError::UnsupportedVersion { api } => Self::Unsupported { api },
            // Waiting mends neither of the next two, so they come before the look at `is_retriable`.
            ClientError::HandshakeFailed { is_refusal: true, .. } => Self::Tls(message),
            ClientError::OtherProtocol { .. } => Self::Invalid(message),
            _ if error.is_retriable() => Self::Unanswered(message),
            _ => Self::Invalid(message),
        }
    }
}

#[cfg(test)]
mod error_test {
    use super::*;

    #[test]
    fn login_is_repeated_only_if_its_credentials_were_not_judged() {
        let is_repeated = |failure| {
            let error = ClientError::Login {
                address: kavka_client::Address::new("host", 1),
                mechanism: "PLAIN".to_owned(),
                reason: "the connection to a database failed".to_owned(),
                failure,
            };
            ClusterError::from(error).is_misrouted()
        };
        assert!(is_repeated(LoginFailure::ConnectionBroke));
        assert!(is_repeated(LoginFailure::TooFrequent));
        assert!(!is_repeated(LoginFailure::Refused));
        assert!(!is_repeated(LoginFailure::Other));
    }

    #[test]
    fn errors_are_named_as_in_java() {
        for (code, name) in [
            (ErrorCode::GroupIdNotFound, "GroupIdNotFoundException"),
            (ErrorCode::NonEmptyGroup, "GroupNotEmptyException"),
            (ErrorCode::TopicAuthorizationFailed, "TopicAuthorizationException"),
            (ErrorCode::GroupDeletionFailed, "GroupDeletionFailedException"),
            (ErrorCode::InvalidTopicException, "InvalidTopicException"),
        ] {
            let expected = format!("org.apache.kafka.common.errors.{name}: {}", code.message());
            assert_eq!(ClusterError::from(code).java_text(), expected);
        }
    }
}
