//! Holds topics to the rules of `topic_guards::topic_rules`, and finds those that break one. Pure.
//!
//! A topic that inherits its retention is measured on the broker that would keep its records longest. The
//! notes tell what the brokers' files say.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::{ResourceAlteration, configs_after};
use super::protection::is_marked;
use kavka_concepts::{ConfigResource, ConfigResourceType, OwnTopic};
use kavka_config::KafkaConfig;
use kavka_config::topic_guards::topic_rules::{MAX_RETENTION, Measure, TopicRules};
use kavka_metadata::MetadataImage;
use kavka_metadata::notes::{self, CLEANUP_POLICY, DEFAULT_RETENTION_MS, RETENTION_MS};
use kavka_metadata::partition::PartitionRegistration;
use kavka_protocol::{ApiError, ErrorCode};

type Configs = BTreeMap<String, String>;
/// Each pair of a cleanup policy and a retention by time that some broker has as its default.
type Defaults = BTreeSet<(String, i64)>;

/// Judges one request by the rules that held before it.
pub struct RuleCheck<'a> {
    file: &'a KafkaConfig,
    image: &'a MetadataImage,
    pub rules: TopicRules,
    /// Two changes of one request may each keep the rule for retention, and together break it.
    accepted: BTreeMap<ConfigResource, Configs>,
}

impl<'a> RuleCheck<'a> {
    pub fn new(file: &'a KafkaConfig, image: &'a MetadataImage) -> Self {
        let cluster_default = image.configs.get(&ConfigResource::broker_default());
        Self {
            file,
            image,
            rules: TopicRules::of(file, &cluster_default.cloned().unwrap_or_default()),
            accepted: BTreeMap::new(),
        }
    }

    /// Each topic that breaks a rule, after the key of that rule.
    pub fn broken(&self) -> Vec<(&'static str, &'a str)> {
        let mut broken = Vec::new();
        if self.rules.settings().is_empty() {
            return broken;
        }
        let defaults = self.defaults(None);
        for topic in self.image.topics.sorted_by_name() {
            let partitions = topic.partitions.values().map(|it| &**it);
            let configs = self.image.configs.topic_overrides(&topic.name);
            let measures = measures(&topic.name, partitions, &configs, &defaults);
            let keys = measures.filter_map(|measure| self.rules.broken_by(&topic.name, measure));
            broken.extend(keys.map(|key| (key, &*topic.name)));
        }
        broken.retain(|(_, topic)| !self.is_of_nodes(topic));
        broken
    }

    pub(crate) fn check_creation(
        &self,
        topic: &str,
        partitions: &[PartitionRegistration],
        configs: &Configs,
    ) -> Result<(), ApiError> {
        if self.rules.settings().is_empty() {
            return Ok(());
        }
        measures(topic, partitions.iter(), configs, &self.defaults(None))
            .try_for_each(|measure| self.verdict(topic, self.rules.refusal(topic, None, measure)))
    }

    pub(crate) fn check_change(&self, topic: &str, before: Measure, after: Measure) -> Result<(), ApiError> {
        self.verdict(topic, self.rules.refusal(topic, Some(before), after))
    }

    /// The change counts for those after it only if `last_check` passes too.
    pub(super) fn admit(
        &mut self,
        alteration: &ResourceAlteration,
        last_check: impl FnOnce() -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        if !self.rules.settings().contains_key(MAX_RETENTION) {
            return last_check();
        }
        let resource = &alteration.resource;
        let altered = configs_after(self.stored(resource).clone(), alteration)?;
        match resource.resource_type {
            ConfigResourceType::Topic if !is_marked(&altered) => {
                let (topic, defaults) = (&*resource.name, self.defaults(None));
                let [before, after] =
                    [self.stored(resource), &altered].map(|it| retention(topic, it, &defaults));
                self.check_change(topic, before, after)?;
            }
            ConfigResourceType::Broker => self.check_defaults(resource, &altered)?,
            _ => {}
        }
        last_check()?;
        self.accepted.insert(resource.clone(), altered);
        Ok(())
    }

    /// Judges a change of a broker's or the cluster's configs by the topics that inherit from them.
    fn check_defaults(&self, resource: &ConfigResource, altered: &Configs) -> Result<(), ApiError> {
        let defaults = [self.defaults(None), self.defaults(Some((resource, altered)))];
        if defaults[0] == defaults[1] {
            return Ok(());
        }
        // One change may raise both the rule and the default.
        let new_rules = resource
            .name
            .is_empty()
            .then(|| TopicRules::of(self.file, altered));
        let rules = new_rules.as_ref().unwrap_or(&self.rules);
        for topic in self.image.topics.sorted_by_name() {
            let (topic, configs) = (&*topic.name, self.stored(&ConfigResource::topic(&topic.name)));
            if !is_marked(configs) {
                let [before, after] = defaults.each_ref().map(|it| retention(topic, configs, it));
                self.verdict(topic, rules.refusal(topic, Some(before), after))?;
            }
        }
        Ok(())
    }

    fn verdict(&self, topic: &str, refusal: Option<String>) -> Result<(), ApiError> {
        match refusal.filter(|_| !self.is_of_nodes(topic)) {
            Some(message) => Err(ApiError::new(ErrorCode::PolicyViolation, message)),
            None => Ok(()),
        }
    }

    fn is_of_nodes(&self, topic: &str) -> bool {
        OwnTopic::of(topic, &notes::registry_topics(self.file, self.image)).is_some()
    }

    fn stored(&self, resource: &ConfigResource) -> &Configs {
        static NONE: Configs = Configs::new();
        let in_image = self.image.configs.get(resource).map(|configs| &**configs);
        self.accepted.get(resource).or(in_image).unwrap_or(&NONE)
    }

    /// `change` replaces the stored configs of one resource.
    fn defaults(&self, change: Option<(&ConfigResource, &Configs)>) -> Defaults {
        let stored = |resource: ConfigResource| match change {
            Some((changed, configs)) if *changed == resource => configs,
            _ => self.stored(&resource),
        };
        // This node's file stands in for that of a broker which sends no summary, or has yet to register.
        let (summaries, own) = (
            BTreeMap::from_iter(notes::summaries(self.image)),
            notes::summarize(self.file),
        );
        let of_broker = |id: &i32| {
            let levels = [ConfigResource::broker(*id), ConfigResource::broker_default()].map(stored);
            let value = |key: &str| {
                let dynamic = levels.iter().find_map(|level| level.get(key)).cloned();
                dynamic.or_else(|| notes::value_in(summaries.get(id).unwrap_or(&own.as_str()), key))
            };
            let ms = value(RETENTION_MS).and_then(|text| text.trim().parse().ok());
            let policy = value(CLEANUP_POLICY).unwrap_or_else(|| "delete".to_owned());
            (policy, ms.unwrap_or(DEFAULT_RETENTION_MS))
        };
        let ids = || self.image.cluster.brokers.keys();
        let stand_in = ids().next().is_none().then_some(&self.file.node_id);
        ids().chain(stand_in).map(of_broker).collect()
    }
}

/// The retention of a mirror's or restore's copy does not count, because it is off while the mark is on.
fn measures<'a>(
    topic: &str,
    partitions: impl Iterator<Item = &'a PartitionRegistration>,
    configs: &Configs,
    defaults: &Defaults,
) -> impl Iterator<Item = Measure> {
    let staying =
        Vec::from_iter(partitions.map(|it| it.replicas.len().saturating_sub(it.removing_replicas.len())));
    let measures = [
        Some(Measure::Name),
        staying.iter().min().copied().map(Measure::Replicas),
        Some(Measure::Partitions(staying.len())),
        (!is_marked(configs)).then(|| retention(topic, configs, defaults)),
    ];
    measures.into_iter().flatten()
}

fn retention(topic: &str, configs: &Configs, defaults: &Defaults) -> Measure {
    let own_ms = configs
        .get("retention.ms")
        .and_then(|text| text.trim().parse().ok());
    let on_brokers = defaults.iter().map(|(policy, ms)| {
        let policy = configs.get("cleanup.policy").unwrap_or(policy);
        Measure::retention(topic, policy, own_ms.unwrap_or(*ms))
    });
    on_brokers.max().unwrap_or(Measure::RetentionMs(0))
}

#[cfg(test)]
#[path = "topic_rules_test.rs"]
mod topic_rules_test;
