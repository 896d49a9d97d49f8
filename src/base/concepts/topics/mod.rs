//! The types that name a partition, and one of the cluster's own topics.

pub(crate) mod own_topic;
pub(crate) mod topic_partition;
