//! CONFIGURATION of nodes, topics and groups. Nothing here opens a socket or knows a request.
//!
//! A file is read by `properties`, typed by `value` against the table in `definition`, and becomes a
//! [`KafkaConfig`]. `support` says which keys kavka acts on, and `warnings` names the settings that have no
//! effect. `dynamic_config` applies the changes that are stored in the metadata log, and `describe` reports
//! the result. `tiering` and `store_settings` are about tiered storage. `text` decodes
//! the text files of all commands.
//!
//! The *stored* configs are a broker's dynamic configs in the metadata. They have two *levels*: the cluster's
//! default, and those of one broker, which win. A stored config is in force unless the broker has left it out
//! of its running configuration. A *fixed* listener stays as the properties file has it.

pub mod authorizer_config;
pub mod client_metrics_config;
mod current_config;
mod definition;
pub mod describe;
pub mod documentation;
pub mod dynamic_config;
mod error;
pub mod group_config;
pub mod java;
mod kafka_config;
mod kafka_config_checks;
pub mod listener_changes;
mod listener_settings;
pub mod listeners;
pub mod properties;
pub mod providers;
pub mod secrets;
pub mod store_settings;
pub mod support;
pub mod text;
pub mod tiering;
mod topic_config;
pub mod topic_guards;
pub mod value;
pub mod warnings;

pub use current_config::CurrentConfig;
pub use definition::{ConfigDefinition, ConfigKey, ConfigType, topic_synonyms};
pub use error::{ConfigError, hide_password};
pub use kafka_config::{KafkaConfig, ProcessRole, development_properties};
pub use listener_settings::ListenerSettings;
pub use topic_config::{LogConfig, TAKES_DEAD_LETTERS, validate_topic_config};
