//! Configs, quotas and feature levels.

pub(super) mod client_quotas;
pub mod configs;
pub mod features;
