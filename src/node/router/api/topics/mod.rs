//! The requests that show, create and delete topics, and that move their leaders and replicas.
//!
//! Three files are no handlers: `cluster_view` and `cut_off` decide what a client is told of brokers and
//! leaders, and `auto_topic_creation` creates topics on first use.

pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub mod auto_topic_creation;
pub mod cluster_view;
pub mod create_partitions;
pub mod create_topics;
pub(super) mod cut_off;
pub mod delete_topics;
pub mod describe_log_dirs;
pub mod describe_topic_partitions;
pub mod elect_leaders;
pub mod list_partition_reassignments;
pub mod metadata;
