//! The identity of a client (`KafkaPrincipal`).

use std::fmt;

use kavka_protocol::StrBytes;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    pub principal_type: StrBytes,
    pub name: StrBytes,
    /// The client logged in with a delegation token, so it may not ask for further tokens.
    pub is_token_authenticated: bool,
}

impl Principal {
    pub fn user(name: impl Into<StrBytes>) -> Self {
        Self {
            principal_type: StrBytes::from_static_str("User"),
            name: name.into(),
            is_token_authenticated: false,
        }
    }

    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.principal_type, self.name)
    }
}
