//! The errors that close a connection, because no response can be made.

/// The reason why a connection is closed instead of answered.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("the request header is cut short or malformed: {0}")]
    Header(&'static str),
    #[error("unknown API key {0}")]
    UnknownApiKey(i16),
    #[error("API key {key} version {version} is not enabled on this listener")]
    NotEnabled { key: &'static str, version: i16 },
    #[error("the body of {api} version {version} does not decode: {reason}")]
    Body {
        api: &'static str,
        version: i16,
        reason: String,
    },
    /// For example, a Produce with `acks=0` has failed, which only the close can tell its client.
    #[error("{0} failed and its client expects no answer")]
    Unanswered(&'static str),
    /// Only a forwarded request ends so. Its Envelope tells the broker to look for the active controller.
    #[error("this node is not the active controller")]
    NotController,
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

/// A handler has set a field that the version of the response lacks. That is a bug in the handler.
#[derive(Debug, thiserror::Error)]
#[error("the response to {api} version {version} cannot be encoded: {reason}")]
pub struct EncodeError {
    pub api: &'static str,
    pub version: i16,
    pub reason: String,
}
