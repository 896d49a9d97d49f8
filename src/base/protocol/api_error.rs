//! The error with which a request, or a part of one, is answered.

use std::fmt;

use super::ErrorCode;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    pub code: ErrorCode,
    /// `None` stands for the code's default message.
    pub message: Option<String>,
}

impl ApiError {
    /// Turns the error code of a response into a result.
    pub fn check(error_code: i16) -> Result<(), Self> {
        match ErrorCode::from_code(error_code) {
            ErrorCode::None => Ok(()),
            code => Err(code.into()),
        }
    }

    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Some(message.into()),
        }
    }

    /// The message for a response: Kafka sends the code's default when nothing else was said.
    pub fn message_or_default(&self) -> &str {
        self.message.as_deref().unwrap_or_else(|| self.code.message())
    }

    /// The message for the responses in which Kafka leaves out both the code's default text and the details
    /// of an internal error (`ApiError.fromThrowable`).
    pub fn telling_message(&self) -> Option<&str> {
        let message = self.message.as_deref()?;
        (self.code != ErrorCode::UnknownServerError && message != self.code.message()).then_some(message)
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.code, self.message_or_default())
    }
}

impl std::error::Error for ApiError {}
