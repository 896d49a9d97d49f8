//! CONFIGURATION of nodes, topics and groups. Nothing here opens a socket or knows a request.
//!
//! A file is read by `properties`, typed by `value` against the table in `definition`, and becomes a
//! [`KafkaConfig`]. `support` says which keys kavka acts on, and `warnings` names the settings that have no
//! effect. `dynamic_config` applies the changes that are stored in the metadata log, and `describe` reports
//! the result. `tiering`, `tiering_checks` and `store_settings` are about tiered storage.
//!
//! The *stored* configs are a broker's dynamic configs in the metadata. They have two *levels*: the cluster's
//! default, and those of one broker, which win. A stored config is in force unless the broker has left it out
//! of its running configuration. A *fixed* listener stays as the properties file has it.

pub mod authorizer_config;
pub mod client_metrics_config;
pub mod current_config;
pub mod definition;
pub mod describe;
pub mod documentation;
pub mod dynamic_config;
pub mod error;
pub mod group_config;
#[doc(hidden)]
pub mod java;
pub mod kafka_config;
mod kafka_config_checks;
#[doc(hidden)]
pub mod listener_changes;
mod listener_settings;
pub mod listeners;
pub mod properties;
#[doc(hidden)]
pub mod protected_topics;
pub mod providers;
#[doc(hidden)]
pub mod secrets;
#[doc(hidden)]
pub mod store_settings;
pub mod support;
#[doc(hidden)]
pub mod tiering;
mod tiering_checks;
pub mod topic_config;
pub mod value;
#[doc(hidden)]
pub mod warnings;

// The folder `java` is private to the crate, so other crates reach these two modules here.
pub use java::{java_order, jvm_options};

pub use current_config::CurrentConfig;
pub use definition::{ConfigDefinition, ConfigType};
pub use error::ConfigError;
pub use kafka_config::{KafkaConfig, ProcessRole};
pub use listener_settings::ListenerSettings;
pub use listeners::{Endpoint, QuorumVoter, SecurityProtocol};
pub use topic_config::LogConfig;
