//! ACLs, SCRAM users and delegation tokens.

pub mod acls;
pub mod delegation_tokens;
pub(super) mod scram_credentials;
