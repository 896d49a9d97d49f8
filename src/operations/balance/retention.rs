//! Asks how long each broker would keep each topic's records. A topic that sets no retention has that of its
//! broker, so a move could shorten it.

use std::collections::BTreeMap;

use super::layout::{Layout, Retention};
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::ConfigResource;
use kavka_protocol::ErrorCode;

const OF_BROKER: [&str; 5] = [
    "log.retention.ms",
    "log.retention.minutes",
    "log.retention.hours",
    "log.retention.bytes",
    "log.cleanup.policy",
];
const OF_TOPIC: [&str; 3] = ["retention.ms", "retention.bytes", "cleanup.policy"];

/// Fails unless each live broker tells its defaults, because any of them may be the one that keeps less.
pub(super) async fn add_to(layout: &mut Layout, cluster: &Cluster) -> ClusterResult<()> {
    let live_count = layout.live_brokers().len();
    if live_count < 2 {
        return Ok(());
    }
    let mut nodes = cluster.last_listed_nodes();
    nodes.retain(|node| layout.is_live(node.id));
    let resources = Vec::from_iter(nodes.iter().map(|node| ConfigResource::broker(node.id)));
    let described = cluster.describe_configs(&resources, Some(&OF_BROKER)).await?;
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for (node, resource) in nodes.iter().zip(&resources) {
        // `describe_configs` gives each resource an entry.
        let entries = described[resource].as_ref();
        let entries = entries.map_err(|error| unknown_retention(node.id, error))?;
        let values = OF_BROKER.map(|key| value(entries, key).to_owned());
        alike.entry(values).or_default().push(node);
    }
    if alike.values().any(|some| some.len() == live_count) {
        return Ok(());
    }
    // A broker describes a topic's configs with its own defaults, so one of each kind is asked.
    let topics = Vec::from_iter(layout.topic_ids.keys().map(|name| ConfigResource::topic(name)));
    let mut unknown = Vec::new();
    for nodes in alike.values() {
        let one = cluster.only_at(nodes[0].address.clone());
        for (topic, entries) in one.describe_configs(&topics, Some(&OF_TOPIC)).await? {
            let Ok(entries) = entries else {
                unknown.push(topic);
                continue;
            };
            let known = layout.retentions.entry((*topic.name).into()).or_default();
            known.extend(nodes.iter().map(|node| (node.id, retention(&entries))));
        }
    }
    // The broker that has not told may keep the most, so no broker gets a replica of such a topic.
    for topic in unknown {
        layout.retentions.insert((*topic.name).into(), BTreeMap::new());
    }
    Ok(())
}

fn unknown_retention(broker: i32, error: &ClusterError) -> ClusterError {
    let cause = match error.code() {
        ErrorCode::ClusterAuthorizationFailed => "Your user lacks DescribeConfigs on the cluster.".to_owned(),
        _ => error.to_string(),
    };
    let message = format!("A plan could lose records without the retention of broker {broker}. {cause}");
    ClusterError::api(error.code(), message)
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
