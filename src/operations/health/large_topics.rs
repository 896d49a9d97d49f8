//! Finds the largest topics on disks that run out of space, and reads the configs that say how they can be
//! shortened.

use std::collections::{BTreeMap, HashMap};

use super::diagnosis::DISK_SHARE_MAX;
use super::overview::{BrokerAnswers, Retention};
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_concepts::node_report::TroubleKind;
use kavka_concepts::{ConfigResource, OwnTopic};

const TOPICS_OF_A_DISK_MAX: usize = 5;
const KEYS: [&str; 3] = ["cleanup.policy", "remote.storage.enable", "segment.bytes"];

/// The largest topics on this disk with their bytes there, the largest first. The cluster's own topics are
/// left out, because their records must not be given up.
pub(super) fn on_disk(directory: &LogDir, is_own: impl Fn(&str) -> bool) -> Vec<(&str, u64)> {
    let mut sizes = HashMap::<&str, u64>::new();
    for replica in &directory.replicas {
        let size = sizes.entry(&replica.partition.topic).or_default();
        *size = size.saturating_add(replica.size_bytes.max(0).cast_unsigned());
    }
    sizes.retain(|topic, _| !is_own(topic));
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(topic, size)| (std::cmp::Reverse(*size), *topic));
    sizes.truncate(TOPICS_OF_A_DISK_MAX);
    sizes
}

/// The largest topics of each disk that is nearly full, and of all disks of a broker that reports a full one.
fn on_tight_disks(brokers: &BTreeMap<i32, BrokerAnswers>) -> Vec<&str> {
    let mut topics = Vec::new();
    for broker in brokers.values() {
        let reports = || broker.report.iter().flatten();
        let is_own =
            |topic: &str| OwnTopic::of(topic, reports().flat_map(|it| &it.registry_topics)).is_some();
        let mut troubles = reports().flat_map(|report| &report.troubles);
        let has_full_disk = troubles.any(|trouble| matches!(trouble.kind, TroubleKind::DiskFull { .. }));
        let tight = broker
            .log_dirs
            .iter()
            .flatten()
            .filter(|directory| has_full_disk || directory.used_share() >= Some(DISK_SHARE_MAX));
        topics.extend(tight.flat_map(|it| on_disk(it, is_own)).map(|(topic, _)| topic));
    }
    topics.sort_unstable();
    topics.dedup();
    topics
}

/// A topic whose configs cannot be read is left out, so that no advice deletes from it blindly.
pub(super) async fn retentions(
    cluster: &Cluster,
    brokers: &BTreeMap<i32, BrokerAnswers>,
) -> BTreeMap<String, Retention> {
    let topics = on_tight_disks(brokers);
    let mut retentions = BTreeMap::new();
    if topics.is_empty() {
        return retentions;
    }
    let resources = Vec::from_iter(topics.into_iter().map(ConfigResource::topic));
    let Ok(described) = cluster.describe_configs(&resources, Some(&KEYS)).await else {
        return retentions;
    };
    for (topic, configs) in described {
        let Ok(configs) = configs else { continue };
        let value = |key: &str| {
            configs
                .iter()
                .find(|entry| entry.name.as_str() == key)?
                .value
                .as_deref()
        };
        if let [Some(policy), Some(is_tiered), Some(segment_bytes)] = KEYS.map(value)
            && let Ok(segment_bytes) = segment_bytes.parse()
        {
            let retention = Retention {
                deletes: policy.split(',').any(|part| part.trim() == "delete"),
                is_tiered: is_tiered.trim().eq_ignore_ascii_case("true"),
                segment_bytes,
            };
            retentions.insert(topic.name.to_string(), retention);
        }
    }
    retentions
}
