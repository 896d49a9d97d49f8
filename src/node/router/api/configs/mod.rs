//! The requests that show and change configs and quotas.
//!
//! `config_changes` holds what AlterConfigs and IncrementalAlterConfigs share.

pub mod alter_client_quotas;
pub mod alter_configs;
pub(super) mod config_changes;
pub mod describe_client_quotas;
pub mod describe_configs;
pub mod incremental_alter_configs;
pub mod list_config_resources;
