//! Refuses the changes of configs by which a protected topic would lose records sooner. Pure.
//!
//! It compares the values in force, on each broker, so it makes no difference whether a key is set or
//! deleted, or at which level. No node knows the files of the others. So both the forwarding broker and the
//! controller judge a request, each with its own file in the place of all.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::{AlterOperation, ResourceAlteration, ResourceChanges, configs_after};
use kavka_concepts::copy_append::{MARK, MARK_KEY, MIRROR_STATE_TOPIC};
use kavka_concepts::{ConfigResource, ConfigResourceType};
use kavka_config::tiering::is_tiered;
use kavka_config::topic_guards::protected_topics::ProtectedTopics;
use kavka_config::{KafkaConfig, LogConfig, dynamic_config, topic_synonyms};
use kavka_metadata::MetadataImage;
use kavka_protocol::{ApiError, ErrorCode};

type Configs = BTreeMap<String, String>;
/// A key, and how much a log keeps because of it. `None` is no limit.
type Limit = (&'static str, fn(&LogConfig) -> Option<f64>);

const LIMITS: [Limit; 6] = [
    ("retention.ms", |log| retention(log, log.retention_ms)),
    ("retention.bytes", |log| retention(log, log.retention_bytes)),
    ("delete.retention.ms", |log| {
        log.is_compacted().then_some(log.delete_retention_ms as f64)
    }),
    ("min.compaction.lag.ms", |log| {
        log.is_compacted().then_some(log.min_compaction_lag_ms as f64)
    }),
    ("max.compaction.lag.ms", |log| {
        log.is_compacted().then_some(log.max_compaction_lag_ms as f64)
    }),
    ("min.cleanable.dirty.ratio", |log| {
        log.is_compacted().then_some(log.min_cleanable_dirty_ratio)
    }),
];

fn retention(log: &LogConfig, limit: i64) -> Option<f64> {
    (log.is_deleting() && (0..i64::MAX).contains(&limit)).then_some(limit as f64)
}

/// The topics that the node with this file protects.
pub fn protected_topics(file: &KafkaConfig, image: &MetadataImage) -> ProtectedTopics {
    let cluster_default = image.configs.get(&ConfigResource::broker_default());
    ProtectedTopics::of(file, cluster_default.map(|configs| &**configs))
}

/// Judges the resources of one request in their order. Two changes may each be harmless and together not, as
/// when one deletes a topic's retention and the other lowers the default.
pub struct ProtectionCheck<'a> {
    file: &'a KafkaConfig,
    image: &'a MetadataImage,
    /// False if no broker's file has a say in this request.
    knows_broker_file: bool,
    /// It is that from before the request, so lifting a protection takes a request of its own.
    protected: ProtectedTopics,
    accepted: BTreeMap<ConfigResource, Configs>,
    /// The defaults for logs on each broker. Building them takes long, and most brokers have the same.
    defaults: BTreeMap<[Configs; 2], KafkaConfig>,
}

impl<'a> ProtectionCheck<'a> {
    pub fn new(file: &'a KafkaConfig, image: &'a MetadataImage, is_forwarded: bool) -> Self {
        Self {
            file,
            image,
            knows_broker_file: is_forwarded || file.is_broker(),
            protected: protected_topics(file, image),
            accepted: BTreeMap::new(),
            defaults: BTreeMap::new(),
        }
    }

    pub fn admit(&mut self, alteration: &ResourceAlteration) -> Result<(), ApiError> {
        let resource = &alteration.resource;
        let topics = self.topics_affected_by(resource);
        if topics.is_empty() {
            return Ok(());
        }
        let altered = configs_after(self.stored(resource), alteration)?;
        let mut baseline = self.stored(resource);
        if is_marked(&baseline) && !is_marked(&altered) && &*resource.name != MIRROR_STATE_TOPIC {
            baseline.extend(retention_of_opened_copy(&alteration.changes));
        }
        let before_and_after = |of: &ConfigResource| match of == resource {
            true => [baseline.clone(), altered.clone()],
            false => [self.stored(of), self.stored(of)],
        };
        // Many topics have equal configs, and one of them stands for all.
        let mut overrides = BTreeMap::new();
        for topic in topics {
            overrides
                .entry(before_and_after(&ConfigResource::topic(topic)))
                .or_insert(topic);
        }
        let of_logs = |of: ConfigResource| before_and_after(&of).map(only_of_logs);
        let cluster = of_logs(ConfigResource::broker_default());
        // A replica may move to any broker, also to a new one that has no configs of its own.
        let ids = self.image.cluster.brokers.keys();
        let mut brokers = BTreeSet::from([Default::default()]);
        brokers.extend(ids.map(|id| of_logs(ConfigResource::broker(*id))));
        for own in brokers {
            let levels = [0, 1].map(|time| [cluster[time].clone(), own[time].clone()]);
            for level in &levels {
                let build = || dynamic_config::effective(self.file, &level[0], &level[1]).config;
                self.defaults.entry(level.clone()).or_insert_with(build);
            }
            for (configs, topic) in &overrides {
                let sides = [0, 1].map(|time| (&self.defaults[&levels[time]], &configs[time]));
                if let Some(harm) = self.harm(sides) {
                    let message = self.protected.refusal(topic, &harm);
                    return Err(ApiError::new(ErrorCode::PolicyViolation, message));
                }
            }
        }
        self.accepted.insert(resource.clone(), altered);
        Ok(())
    }

    fn topics_affected_by(&self, resource: &ConfigResource) -> Vec<&'a str> {
        let all = &self.image.topics;
        let mut names = match resource.resource_type {
            ConfigResourceType::Topic => Vec::from_iter(all.by_name(&resource.name).map(|it| &*it.name)),
            ConfigResourceType::Broker => Vec::from_iter(all.iter().map(|it| &*it.name)),
            _ => Vec::new(),
        };
        names.retain(|name| self.protected.contains(name));
        names
    }

    fn stored(&self, resource: &ConfigResource) -> Configs {
        let in_image = self.image.configs.get(resource).map(|configs| &**configs);
        self.accepted
            .get(resource)
            .or(in_image)
            .cloned()
            .unwrap_or_default()
    }

    /// `sides` has a broker's defaults and the topic's own configs, before and after. The result completes
    /// the sentence "It cannot ...".
    fn harm(&self, sides: [(&KafkaConfig, &Configs); 2]) -> Option<String> {
        if sides.map(|(_, own)| is_tiered(own)) == [true, false] {
            return Some("give up its records in tiered storage".to_owned());
        }
        if sides.map(|(_, own)| is_marked(own)) == [false, true] {
            return Some(format!("get the mark of a mirror, {MARK_KEY}={MARK}"));
        }
        let [before, after] = sides.map(|(defaults, own)| LogConfig::from_overrides(defaults, own).ok());
        let harm = harm_between(&before?, &after?);
        if harm.is_some() || self.knows_broker_file {
            return harm;
        }
        let mut keys = LIMITS
            .iter()
            .map(|(key, _)| *key)
            .chain(["cleanup.policy", "message.timestamp.type"]);
        let key = keys.find(|key| stored_value(key, sides[0]) != stored_value(key, sides[1]))?;
        Some(format!(
            "get another {key} from a request that bypasses the brokers, whose defaults a controller does not know"
        ))
    }
}

pub(super) fn is_marked(configs: &Configs) -> bool {
    configs
        .get(MARK_KEY)
        .is_some_and(|it| it.trim().parse() == Ok(MARK))
}

/// A copy has no retention until a promotion or a restore removes its mark, and sets that of its source in
/// the same incremental request. These values are judged as if the topic had them already.
fn retention_of_opened_copy(changes: &ResourceChanges) -> Configs {
    let ResourceChanges::Incremental(changes) = changes else {
        return Configs::new();
    };
    changes
        .iter()
        .filter(|it| it.operation == AlterOperation::Set)
        .filter(|it| ["retention.ms", "retention.bytes"].contains(&it.name.as_str()))
        .filter_map(|it| Some((it.name.clone(), it.value.clone()?)))
        .collect()
}

fn only_of_logs(mut configs: Configs) -> Configs {
    configs.retain(|key, _| key.starts_with("log."));
    configs
}

/// Returns `None` if the value comes from the broker's file.
fn stored_value<'a>(key: &str, (defaults, own): (&'a KafkaConfig, &'a Configs)) -> Option<&'a String> {
    let in_level = |level: &'a Configs| topic_synonyms(key).iter().find_map(|name| level.get(*name));
    own.get(key)
        .or(in_level(defaults.dynamic_broker()))
        .or(in_level(defaults.dynamic_default()))
}

fn harm_between(before: &LogConfig, after: &LogConfig) -> Option<String> {
    if after.is_compacted() && !before.is_compacted() {
        return Some("become compacted".to_owned());
    }
    let is_stamped_by_broker = [before, after].map(|log| log.message_timestamp_type == "LogAppendTime");
    if is_stamped_by_broker == [true, false] && retention(after, after.retention_ms).is_some() {
        return Some(
            "get message.timestamp.type=CreateTime, with which old timestamps expire early".to_owned(),
        );
    }
    LIMITS
        .iter()
        .find_map(|(key, limit)| match (limit(before), limit(after)?) {
            (None, new) => Some(format!("begin to lose records to {key}={new}")),
            // NaN passes the range of a ratio, and is neither below nor above any other value.
            (Some(old), new) if old.is_nan() != new.is_nan() => {
                Some(format!("have its {key} changed from {old} to {new}"))
            }
            (Some(old), new) => (new < old).then(|| format!("have its {key} lowered from {old} to {new}")),
        })
}
