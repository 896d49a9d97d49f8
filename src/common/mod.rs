//! The names and rules that both nodes and tools need, such as partitions, ids, features and quotas.
//!
//! They are here because the tools may not import the inside of a node. Most of them are also re-exported by
//! the layer that uses them most, and programs that use this crate import them from there.

pub(crate) mod client_quotas;
mod config_resource;
mod delegation_token;
pub(crate) mod embedded_protocol;
pub(crate) mod failed_creation;
pub(crate) mod feature_table;
mod health_question;
pub(crate) mod ids;
pub(crate) mod in_flight;
pub(crate) mod meta_properties;
pub(crate) mod metadata_version;
pub(crate) mod node_report;
pub(crate) mod node_view;
pub(crate) mod placement;
pub(crate) mod subscription_regex;
pub(crate) mod topic_name;
mod topic_partition;
pub(crate) mod trouble_list;
pub(crate) mod web_port;

pub use config_resource::{ConfigResource, ConfigResourceType};
pub use delegation_token::DelegationToken;
pub(crate) use health_question::HealthQuestion;
pub use metadata_version::MetadataVersion;
pub use topic_partition::TopicPartition;
