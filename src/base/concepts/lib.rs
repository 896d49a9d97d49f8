//! The names and rules that both nodes and tools need, such as partitions, ids, features and quotas.
//!
//! They are here because the tools may not import the inside of a node.
//!
//! A *refusal* is an error that a client gets, a throttle, or a failed connection or login. In a *rehearsal*
//! a running node tries whether it could start again.
//!
//! A topic is *marked* while its own `max.message.bytes` is 27. It then takes only *copy appends*, by which a
//! mirror writes batches at given offsets. A *copy ticket* is the number that lets one writer do that.

pub mod activity;
pub mod client_quotas;
pub mod clocks;
mod config_resource;
pub mod copy_append;
mod delegation_token;
pub mod embedded_protocol;
pub mod failed_creation;
pub mod feature_table;
mod health_question;
pub mod ids;
pub mod in_flight;
pub mod maintenance;
pub mod meta_properties;
pub mod metadata_version;
pub mod move_condition;
pub mod node_report;
pub mod placement;
mod random;
pub mod refusals;
pub mod rehearsal;
pub mod self_healing;
pub mod subscription_regex;
pub mod topic_name;
mod topics;
pub mod trouble_list;

pub use config_resource::{ConfigResource, ConfigResourceType};
pub use delegation_token::DelegationToken;
pub use health_question::HealthQuestion;
pub use random::ControllerRandom;
pub use topics::own_topic::OwnTopic;
pub use topics::topic_partition::TopicPartition;
