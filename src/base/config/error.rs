//! Why a configuration was refused. The texts are Kafka's, because users and clients see them.

use std::path::PathBuf;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// `ConfigException(name, value, message)`.
    #[error("Invalid value {value} for configuration {key}: {expected}")]
    InvalidValue {
        key: String,
        value: String,
        expected: String,
    },
    #[error("Missing required configuration \"{key}\" which has no default value.")]
    Missing { key: String },
    /// A rule about several keys is broken.
    #[error("{message}")]
    Rule { message: String },
    /// Like `Rule`, but Kafka checks it with `require`. So the answer to a dynamic change begins with
    /// "requirement failed: ".
    #[error("{message}")]
    Requirement { message: String },
    /// kavka lacks this feature, and ignoring the key would make the node less safe than its file says.
    #[error(
        "Invalid value {value} for configuration {key}: kavka does not act on it yet ({reason}); {expected}"
    )]
    Unsupported {
        key: String,
        value: String,
        reason: &'static str,
        expected: &'static str,
    },
    /// A key store or trust store cannot be used. `message` is for the operator. A client that has asked for
    /// the change is told only `exception`, which is Kafka's text and says less.
    #[error("{message}")]
    KeyStore { message: String, exception: String },
    #[error("Cannot read {}: {reason}", path.display())]
    File { path: PathBuf, reason: String },
    #[error("{}:{line}: {message}", path.display())]
    Syntax {
        path: PathBuf,
        line: usize,
        message: String,
    },
}

impl ConfigError {
    pub fn invalid(key: &str, value: impl ToString, expected: impl ToString) -> Self {
        Self::InvalidValue {
            key: key.to_owned(),
            value: hide_password(&value.to_string()),
            expected: expected.to_string(),
        }
    }

    /// What is wrong, without the value, which may be a secret.
    pub fn without_value(&self) -> String {
        match self {
            Self::InvalidValue { expected, .. } => expected.clone(),
            Self::Unsupported { reason, .. } => format!("kavka does not act on it yet ({reason})"),
            error => error.to_string(),
        }
    }

    pub fn rule(message: impl Into<String>) -> Self {
        Self::Rule {
            message: message.into(),
        }
    }
}

/// Cuts a text where it begins to set a password. Any value may hold one, because a stray backslash or quote
/// makes the next line of a file a part of the value.
pub fn hide_password(text: &str) -> String {
    let ends = [
        "password=",
        "jaas.config=",
        "secret=",
        ".key=",
        ".token=",
        "connection.string=",
        "credentials.json=",
    ]
    .map(|mark| Some(text.find(mark)? + mark.len()));
    match ends.into_iter().flatten().min() {
        Some(end) => format!("{}[hidden]", &text[..end]),
        None => text.to_owned(),
    }
}
