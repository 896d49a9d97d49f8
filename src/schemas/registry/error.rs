//! The errors of the REST API. Pure.

use kavka_schema_formats::SchemaError;

pub(crate) type RegistryResult<T> = Result<T, RegistryError>;

/// Clients act on these numbers. The first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    NoLogin = 40101,
    Forbidden = 40301,
    NoSuchRoute = 404,
    NoSuchSubject = 40401,
    NoSuchVersion = 40402,
    NoSuchSchema = 40403,
    SubjectSoftlyDeleted = 40404,
    SubjectNotSoftlyDeleted = 40405,
    VersionSoftlyDeleted = 40406,
    VersionNotSoftlyDeleted = 40407,
    NoConfig = 40408,
    NoMode = 40409,
    WrongMethod = 405,
    Incompatible = 409,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    OtherId = 42207,
    InvalidSubject = 42208,
    TooLarge = 42209,
    ContextNotEmpty = 42211,
    Store = 50001,
    TimedOut = 50002,
    Forwarding = 50003,
    NoWriter = 50004,
    Busy = 503,
}

impl Code {
    pub(crate) fn because(self, message: impl Into<String>) -> RegistryError {
        RegistryError {
            code: self,
            message: message.into(),
        }
    }

    /// True if this error may be given only by an instance that has read all records.
    pub(super) fn depends_on_state(self) -> bool {
        !matches!(
            self,
            Self::BadRequest
                | Self::NoSuchRoute
                | Self::WrongMethod
                | Self::Forbidden
                | Self::InvalidSubject
                | Self::TooLarge
        )
    }

    pub(crate) fn status(self) -> u16 {
        match self as u16 {
            status @ ..1000 => status,
            code => code / 100,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct RegistryError {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl From<SchemaError> for RegistryError {
    fn from(error: SchemaError) -> Self {
        match error {
            SchemaError::Invalid(reason) => Code::InvalidSchema.because(format!("Invalid schema: {reason}")),
            SchemaError::TooLarge(reason) => Code::TooLarge.because(format!("Schema is too large: {reason}")),
        }
    }
}
