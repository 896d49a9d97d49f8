//! The names of the topics that Kafka keeps for itself.

pub const GROUP_METADATA_TOPIC: &str = "__consumer_offsets";
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
pub const SHARE_GROUP_STATE_TOPIC: &str = "__share_group_state";
/// As in Kafka, it does not count as internal.
pub const REMOTE_LOG_METADATA_TOPIC: &str = "__remote_log_metadata";
pub const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";

/// True for the topics of the coordinators. The metadata log is not a topic that clients can see.
pub fn is_internal(name: &str) -> bool {
    matches!(
        name,
        GROUP_METADATA_TOPIC | TRANSACTION_STATE_TOPIC | SHARE_GROUP_STATE_TOPIC
    )
}
