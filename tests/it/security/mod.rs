//! Who gets in, what they may do, and what is recorded of it.

pub mod acls;
mod audit_trail;
mod console_sign_on;
mod msk_login;
mod protected_topics;
mod safeguards;
pub mod sasl;
pub mod tls;
mod topic_rules;
