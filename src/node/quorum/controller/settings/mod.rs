//! Configs, the protection of topics, quotas and feature levels.

pub(super) mod client_quotas;
pub mod configs;
pub mod features;
pub mod protection;
