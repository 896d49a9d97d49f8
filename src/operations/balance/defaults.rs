//! Asks which settings each topic would have on each broker. A topic takes what it does not set from the
//! broker that leads it, so a move could shorten its retention or make it refuse records.

use std::collections::BTreeMap;

use super::differences::{self, Settings};
use super::layout::{Layout, Retention};
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_cluster_client::{Cluster, ClusterError, ClusterResult};
use kavka_concepts::ConfigResource;
use kavka_config::tiering::STORAGE_URL;
use kavka_config::topic_guards::covers;
use kavka_config::topic_guards::schema_checks::CHECK_LISTS;
use kavka_config::value::split_list;
use kavka_protocol::ErrorCode;
use kavka_protocol::internal_topics::is_internal;

/// The configs of a topic that its clients can notice, each with the broker's key for its default.
const NOTICEABLE: [(&str, &str); 13] = [
    ("retention.ms", "log.retention.ms"),
    ("retention.bytes", "log.retention.bytes"),
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.type", "compression.type"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    ("max.message.bytes", "message.max.bytes"),
    ("max.decompressed.message.bytes", "max.decompressed.message.bytes"),
    ("message.timestamp.type", "log.message.timestamp.type"),
    (
        "message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
    ),
    (
        "message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
    ),
    ("min.insync.replicas", "min.insync.replicas"),
];
const IS_TIERED: &str = "remote.storage.enable";
const HAS_TIERS: &str = "remote.log.storage.system.enable";
const DURABLE_ACKS: &str = "kavka.durable.acks.enable";
const OTHERS_OF_BROKER: [&str; 5] = [
    "log.retention.minutes",
    "log.retention.hours",
    HAS_TIERS,
    STORAGE_URL,
    DURABLE_ACKS,
];

/// Fails unless each live broker tells its defaults, because any of them may be the one that keeps less.
pub(super) async fn add_to(layout: &mut Layout, cluster: &Cluster) -> ClusterResult<()> {
    let live_count = layout.live_brokers().len();
    if live_count < 2 {
        return Ok(());
    }
    let mut nodes = cluster.last_listed_nodes();
    nodes.retain(|node| layout.is_live(node.id));
    let resources = Vec::from_iter(nodes.iter().map(|node| ConfigResource::broker(node.id)));
    let keys = [
        &NOTICEABLE.map(|(_, key)| key)[..],
        &OTHERS_OF_BROKER,
        &CHECK_LISTS,
    ]
    .concat();
    let described = cluster.describe_configs(&resources, Some(&keys)).await?;
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for (node, resource) in nodes.iter().zip(&resources) {
        // `describe_configs` gives each resource an entry.
        let entries = described[resource].as_ref();
        let entries = entries.map_err(|error| unknown_retention(node.id, error))?;
        let values = keys
            .iter()
            .map(|key| (*key, value(entries, key).unwrap_or_default()));
        alike.entry(BTreeMap::from_iter(values)).or_default().push(node);
    }
    if alike.values().any(|some| some.len() == live_count) {
        return Ok(());
    }
    // A broker describes a topic's configs with its own defaults, so one of each kind is asked.
    let topics = Vec::from_iter(layout.topic_ids.keys().map(|name| ConfigResource::topic(name)));
    let keys = [&NOTICEABLE.map(|(key, _)| key)[..], &[IS_TIERED]].concat();
    let (mut unknown, mut all) = (Vec::new(), BTreeMap::<_, BTreeMap<_, Vec<_>>>::new());
    for (of_broker, nodes) in &alike {
        let (one, ids) = (cluster.only_at(nodes[0].address.clone()), || {
            nodes.iter().map(|it| it.id)
        });
        for (topic, entries) in one.describe_configs(&topics, Some(&keys)).await? {
            let Ok(entries) = entries else {
                unknown.push(topic);
                continue;
            };
            let known = layout.retentions.entry((*topic.name).into()).or_default();
            known.extend(ids().map(|id| (id, retention(&entries, of_broker))));
            let settings = settings(&topic.name, &entries, of_broker);
            all.entry(topic.name.to_string())
                .or_default()
                .entry(settings)
                .or_default()
                .extend(ids());
        }
    }
    // The broker that has not told may keep the most, so no broker gets a replica of such a topic.
    for topic in unknown {
        layout.retentions.insert((*topic.name).into(), BTreeMap::new());
    }
    differences::compare_settings(layout, &all);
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

fn value<'a>(entries: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    entries
        .iter()
        .find(|it| it.name.as_str() == key)?
        .value
        .as_deref()
}

fn is_tiered(entries: &[ConfigEntry]) -> bool {
    value(entries, IS_TIERED) == Some("true")
}

fn retention(entries: &[ConfigEntry], of_broker: &BTreeMap<&str, &str>) -> Retention {
    let [ms, bytes, policy] = ["retention.ms", "retention.bytes", "cleanup.policy"]
        .map(|key| value(entries, key).unwrap_or_default());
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
        lacks_tiers: is_tiered(entries)
            && of_broker[HAS_TIERS] != "true"
            && of_broker[STORAGE_URL].is_empty(),
    }
}

fn settings(topic: &str, entries: &[ConfigEntry], of_broker: &BTreeMap<&str, &str>) -> Settings {
    let policy = value(entries, "cleanup.policy").unwrap_or_default();
    // No client reads the topics of the coordinators, so none notices when they are compacted.
    let shows_compaction = policy.contains("compact") && !is_internal(topic);
    let noticeable = NOTICEABLE.into_iter().filter(|(of_topic, key)| {
        let is_of_deletion = of_topic.starts_with("retention.");
        let is_of_compaction = key.starts_with("log.cleaner.");
        (!is_of_deletion || policy.contains("delete")) && (!is_of_compaction || shows_compaction)
    });
    let values = noticeable.filter_map(|(of_topic, key)| Some((key, value(entries, of_topic)?.to_owned())));
    let mut settings = Settings::from_iter(values);
    let is_durable = !of_broker[DURABLE_ACKS].trim().eq_ignore_ascii_case("false");
    settings.insert(DURABLE_ACKS, is_durable.to_string());
    if is_tiered(entries) && !of_broker[STORAGE_URL].is_empty() {
        settings.insert(
            STORAGE_URL,
            of_broker[STORAGE_URL].trim_end_matches('/').to_owned(),
        );
    }
    for key in CHECK_LISTS {
        let is_listed = split_list(of_broker[key])
            .iter()
            .any(|entry| covers(entry, topic));
        settings.insert(key, if is_listed { topic } else { "[]" }.to_owned());
    }
    settings
}
