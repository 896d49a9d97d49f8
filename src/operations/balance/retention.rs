//! Asks how long each broker would keep each topic's records. A topic that sets no retention has that of its
//! broker, so a move could shorten it.

use std::collections::BTreeMap;

use super::layout::{Layout, Retention};
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_cluster_client::{Cluster, ClusterResult};
use kavka_concepts::ConfigResource;

const OF_BROKER: [&str; 5] = [
    "log.retention.ms",
    "log.retention.minutes",
    "log.retention.hours",
    "log.retention.bytes",
    "log.cleanup.policy",
];
const OF_TOPIC: [&str; 3] = ["retention.ms", "retention.bytes", "cleanup.policy"];

/// A user who may not describe the configs plans without them.
pub(super) async fn add_to(layout: &mut Layout, cluster: &Cluster) -> ClusterResult<()> {
    let mut nodes = cluster.last_listed_nodes();
    nodes.retain(|node| layout.is_live(node.id));
    let resources = Vec::from_iter(nodes.iter().map(|node| ConfigResource::broker(node.id)));
    let mut described = cluster.describe_configs(&resources, Some(&OF_BROKER)).await?;
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for (node, resource) in nodes.iter().zip(&resources) {
        if let Some(Ok(entries)) = described.remove(resource) {
            let values = OF_BROKER.map(|key| value(&entries, key).to_owned());
            alike.entry(values).or_default().push(node);
        }
    }
    if alike.values().next().is_none_or(|some| some.len() == nodes.len()) {
        return Ok(());
    }
    // A broker describes a topic's configs with its own defaults, so one of each kind is asked.
    let topics = Vec::from_iter(layout.topic_ids.keys().map(|name| ConfigResource::topic(name)));
    for nodes in alike.values() {
        let one = cluster.only_at(nodes[0].address.clone());
        for (topic, entries) in one.describe_configs(&topics, Some(&OF_TOPIC)).await? {
            // Brokers whose retention of a topic is unknown get none of its replicas.
            let known = layout.retentions.entry((*topic.name).into()).or_default();
            if let Ok(entries) = entries {
                known.extend(nodes.iter().map(|node| (node.id, retention(&entries))));
            }
        }
    }
    Ok(())
}

fn value<'a>(entries: &'a [ConfigEntry], key: &str) -> &'a str {
    let entry = entries.iter().find(|it| it.name.as_str() == key);
    entry.and_then(|it| it.value.as_deref()).unwrap_or_default()
}

fn retention(entries: &[ConfigEntry]) -> Retention {
    let [ms, bytes, policy] = OF_TOPIC.map(|key| value(entries, key));
    // A negative value means no limit.
    let limit = |text: &str| {
        text.parse()
            .ok()
            .filter(|_| policy.contains("delete"))
            .unwrap_or(u64::MAX)
    };
    Retention {
        ms: limit(ms),
        bytes: limit(bytes),
        is_compacted: policy.contains("compact"),
    }
}
