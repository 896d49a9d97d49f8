//! Configs, the protection of topics and their rules, quotas and feature levels.

pub(super) mod client_quotas;
pub mod configs;
pub mod features;
pub mod protection;
pub mod topic_rules;
