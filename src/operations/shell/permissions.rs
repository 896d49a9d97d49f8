//! Finds out what a tool's user may see.

use kavka_cluster_client::{Cluster, ClusterResult};

/// No ACL names this topic, so a user who may describe it has a permission for all topics.
const ANY_TOPIC: &str = "any-topic.kavka-tools";

/// False if metadata may leave out topics, which it does without a sign.
pub async fn may_describe_all_topics(cluster: &Cluster) -> ClusterResult<bool> {
    Ok(cluster.hidden_among(&[ANY_TOPIC]).await?.is_empty())
}
