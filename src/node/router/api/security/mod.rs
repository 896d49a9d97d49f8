//! The requests of logins, ACLs, SCRAM users and delegation tokens.
//!
//! `acl_changes` and `token_requests` hold what several handlers share.

mod acl_changes;
pub(super) mod alter_user_scram_credentials;
pub(super) mod create_acls;
pub(super) mod create_delegation_token;
pub(super) mod delete_acls;
pub(super) mod describe_acls;
pub(super) mod describe_delegation_token;
pub(super) mod describe_user_scram_credentials;
pub(super) mod expire_delegation_token;
pub(super) mod renew_delegation_token;
pub mod sasl_authenticate;
pub mod sasl_handshake;
pub(super) mod token_requests;
