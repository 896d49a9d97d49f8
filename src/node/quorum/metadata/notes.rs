//! Reads and writes the notes, and the summaries of the brokers' files among them. Pure.
//!
//! The notes are the configs of the broker -1. No node has that id, and no request may name it. So Apache
//! Kafka keeps the notes, but neither applies nor shows them.
//!
//! Each heartbeat carries its broker's summary, as in `a=1;b=2`, and the controller notes it, because no node
//! can read the file of another.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::MetadataImage;
use kavka_concepts::ConfigResource;
use kavka_config::KafkaConfig;
use kavka_protocol::StrBytes;
use kavka_protocol::records::VersionedRecord;
use kavka_protocol::records::metadata::ConfigRecord;

pub const REPLICATION_FACTOR: &str = "default.replication.factor";
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub const RETENTION_MS: &str = "log.retention.ms";
pub(crate) const RETENTION_BYTES: &str = "log.retention.bytes";
pub const CLEANUP_POLICY: &str = "log.cleanup.policy";
const DELETE_TOPIC_ENABLE: &str = "delete.topic.enable";
const REGISTRY_TOPIC: &str = "kavka.schema.registry.topic";
/// A summary leaves out the retention of a file that sets none.
pub const DEFAULT_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// The id of the broker that has given up its leaderships because its disk is slow.
pub const SLOW_BROKER: &str = "kavka.slow.broker";
/// The broker's id follows.
const SUMMARY_PREFIX: &str = "kavka.summary.of.broker.";
const SUMMARY_BYTES_MAX: usize = 1000;

pub(crate) fn resource() -> ConfigResource {
    ConfigResource::broker(-1)
}

pub fn all(image: &MetadataImage) -> &BTreeMap<String, String> {
    static NONE: BTreeMap<String, String> = BTreeMap::new();
    image.configs.get(&resource()).map_or(&NONE, |notes| notes)
}

/// The record that gives the note this value, unless it has it already. `None` removes the note.
pub fn change(image: &MetadataImage, key: &str, value: Option<&str>) -> Option<VersionedRecord> {
    (all(image).get(key).map(String::as_str) != value).then(|| config_record(&resource(), key, value))
}

pub fn config_record(resource: &ConfigResource, key: &str, value: Option<&str>) -> VersionedRecord {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let record = ConfigRecord {
        resource_type: resource.resource_type.id(),
        resource_name: text(&resource.name),
        name: text(key),
        value: value.map(text),
        ..ConfigRecord::default()
    };
    (record.into(), 0)
}

/// True if the file sets a retention by time, in any unit.
pub(crate) fn sets_retention_time(file: &KafkaConfig) -> bool {
    let keys = [RETENTION_MS, "log.retention.minutes", "log.retention.hours"];
    keys.iter().any(|key| file.original(key).is_some())
}

pub fn summarize(file: &KafkaConfig) -> String {
    let log = &file.log_config;
    let values = [
        (REPLICATION_FACTOR, file.default_replication_factor.to_string()),
        (MIN_INSYNC_REPLICAS, file.min_insync_replicas.to_string()),
        (RETENTION_MS, log.retention_ms.to_string()),
        (RETENTION_BYTES, log.retention_bytes.to_string()),
        (CLEANUP_POLICY, log.cleanup_policy.join(",")),
        (REGISTRY_TOPIC, file.get(REGISTRY_TOPIC).unwrap_or_default()),
        (DELETE_TOPIC_ENABLE, file.delete_topic_enable.to_string()),
    ];
    let set = values.iter().filter(|(key, _)| match *key {
        RETENTION_MS => sets_retention_time(file),
        DELETE_TOPIC_ENABLE => !file.delete_topic_enable,
        _ => file.original(key).is_some(),
    });
    Vec::from_iter(set.map(|(key, value)| format!("{key}={value}"))).join(";")
}

/// The record for the summary in a heartbeat. Apache Kafka sends none.
pub fn change_of_summary(image: &MetadataImage, id: i32, sent: Option<&[u8]>) -> Option<VersionedRecord> {
    let sent = sent.filter(|bytes| bytes.len() <= SUMMARY_BYTES_MAX);
    let summary = sent.and_then(|bytes| str::from_utf8(bytes).ok());
    change(image, &format!("{SUMMARY_PREFIX}{id}"), summary)
}

/// False for a broker of Apache Kafka, and for one whose heartbeats only Apache Kafka has received.
pub fn has_summary(image: &MetadataImage, id: i32) -> bool {
    all(image).contains_key(&format!("{SUMMARY_PREFIX}{id}"))
}

/// Each broker's id with its summary. Those of unregistered brokers are among them.
pub fn summaries(image: &MetadataImage) -> impl Iterator<Item = (i32, &str)> {
    let from_first = all(image).range(SUMMARY_PREFIX.to_owned()..);
    from_first
        .map_while(|(key, summary)| Some((key.strip_prefix(SUMMARY_PREFIX)?.parse().ok()?, summary.as_str())))
}

/// The topics that this node's file or any broker's names for the schema registry.
pub fn registry_topics(file: &KafkaConfig, image: &MetadataImage) -> Vec<String> {
    let own = file.original(REGISTRY_TOPIC).map(|name| name.trim().to_owned());
    let of_brokers = summaries(image).filter_map(|(_, summary)| value_in::<String>(summary, REGISTRY_TOPIC));
    of_brokers.chain(own).collect()
}

/// A registered broker whose file forbids the deletion of topics.
pub fn broker_that_bans_deletions(image: &MetadataImage) -> Option<i32> {
    let mut registered = summaries(image).filter(|(id, _)| image.cluster.brokers.contains_key(id));
    let (id, _) = registered.find(|(_, summary)| value_in(summary, DELETE_TOPIC_ENABLE) == Some(false))?;
    Some(id)
}

/// True if the summary names a safeguard that the controller must apply.
pub fn has_safeguard(summary: &[u8]) -> bool {
    let has = |key| value_in::<String>(&String::from_utf8_lossy(summary), key).is_some();
    has(DELETE_TOPIC_ENABLE) || has(REGISTRY_TOPIC)
}

pub fn value_in<T: FromStr>(summary: &str, key: &str) -> Option<T> {
    let mut entries = summary.split(';').filter_map(|entry| entry.split_once('='));
    entries.find(|(name, _)| *name == key)?.1.parse().ok()
}
