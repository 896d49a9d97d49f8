//! The requests that show, create and delete topics, and that move their leaders and replicas.
//!
//! Four files are no handlers: `cluster_view` and `cut_off` decide what a client is told of brokers and
//! leaders, `metadata_response` encodes that, and `auto_topic_creation` creates topics on first use.

pub(crate) mod alter_partition_reassignments;
pub(crate) mod alter_replica_log_dirs;
pub mod auto_topic_creation;
pub(crate) mod cluster_view;
pub(crate) mod create_partitions;
pub(crate) mod create_topics;
pub(super) mod cut_off;
pub(crate) mod delete_topics;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_topic_partitions;
pub(crate) mod elect_leaders;
pub(crate) mod list_partition_reassignments;
pub(crate) mod metadata;
mod metadata_response;
