//! Decides whether a change of configs deletes records. It goes by the values in force, which a topic may
//! inherit from the cluster's defaults or from a broker's file.

use std::collections::{BTreeMap, BTreeSet};

use super::Edits;
use kavka_cluster_client::admin::configs::ConfigEntry;
use kavka_config::describe::ConfigSource;
use kavka_config::{ConfigDefinition, topic_synonyms};
use kavka_copying::configs::{POLICY, Values};
use kavka_copying::retention::{BY_SIZE, BY_TIME};

#[derive(Clone, Copy)]
enum Harm {
    /// A lower limit deletes, if the topic has this policy.
    Lowering(&'static str),
    AddingPolicy,
    TurningTo(&'static str),
}

const HARMFUL: [(&str, Harm); 10] = [
    (POLICY, Harm::AddingPolicy),
    (BY_TIME, Harm::Lowering("delete")),
    (BY_SIZE, Harm::Lowering("delete")),
    ("delete.retention.ms", Harm::Lowering("compact")),
    ("min.compaction.lag.ms", Harm::Lowering("compact")),
    ("max.compaction.lag.ms", Harm::Lowering("compact")),
    ("min.cleanable.dirty.ratio", Harm::Lowering("compact")),
    ("message.timestamp.type", Harm::TurningTo("CreateTime")),
    ("remote.storage.enable", Harm::TurningTo("false")),
    ("unclean.leader.election.enable", Harm::TurningTo("true")),
];

impl Harm {
    /// A value that is not known counts as the worst.
    fn follows(self, old: Option<&str>, new: Option<&str>) -> bool {
        let limit = |text: Option<&str>| {
            let number = text?.parse::<f64>().ok()?;
            Some(if number < 0.0 { f64::INFINITY } else { number })
        };
        match self {
            Self::Lowering(_) => limit(new).unwrap_or(0.0) < limit(old).unwrap_or(f64::INFINITY),
            Self::AddingPolicy => ["compact", "delete"].iter().any(|word| {
                new.is_none_or(|it| it.contains(word)) && !old.is_some_and(|it| it.contains(word))
            }),
            Self::TurningTo(value) => old != Some(value) && new.is_none_or(|it| it == value),
        }
    }
}

/// What a topic inherits for one key. The first of these that is set applies.
#[derive(Debug, Clone, Default)]
pub(crate) struct Layers {
    pub of_broker: Option<String>,
    pub of_cluster: Option<String>,
    /// It comes from the broker's file, or is built in.
    pub fixed: Option<String>,
}

/// What a topic has at one broker without a config of its own.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inherited(pub BTreeMap<&'static str, Layers>);

impl Inherited {
    /// Takes the synonyms from the configs of a topic.
    pub fn learn(&mut self, entries: &[ConfigEntry]) {
        for (key, _) in HARMFUL {
            let Some(entry) = entries.iter().find(|entry| entry.name.as_str() == key) else {
                continue;
            };
            let from = |source: ConfigSource| {
                let mut synonyms = entry.synonyms.iter().filter(|it| it.source == source as i8);
                synonyms.find_map(|it| in_milliseconds(&it.name, it.value.as_deref()?))
            };
            let mut layers = Layers {
                of_broker: from(ConfigSource::DynamicBrokerConfig),
                of_cluster: from(ConfigSource::DynamicDefaultBrokerConfig),
                fixed: from(ConfigSource::StaticBrokerConfig).or_else(|| from(ConfigSource::DefaultConfig)),
            };
            if topic_synonyms(key).is_empty() {
                layers.fixed = ConfigDefinition::topic()
                    .get(key)
                    .and_then(|it| it.default)
                    .map(str::to_owned);
            } else if [&layers.of_broker, &layers.of_cluster, &layers.fixed]
                .iter()
                .all(|it| it.is_none())
            {
                // Some vendors list no synonyms, so only a topic that inherits the value shows it.
                if entry.config_source == ConfigSource::TopicConfig as i8 {
                    continue;
                }
                layers.fixed = entry.value.as_deref().map(str::to_owned);
            }
            self.0.insert(key, layers);
        }
    }

    fn in_force<'a>(&'a self, key: &str, own: &'a Values, defaults: &'a Edits) -> Option<&'a str> {
        let layers = self.0.get(key);
        let of_cluster = match default_key(key).and_then(|key| defaults.get(key)) {
            Some((_, new)) => new.as_ref(),
            None => layers.and_then(|it| it.of_cluster.as_ref()),
        };
        let value = own.get(key).or(layers.and_then(|it| it.of_broker.as_ref()));
        value
            .or(of_cluster)
            .or(layers.and_then(|it| it.fixed.as_ref()))
            .map(String::as_str)
    }

    fn harmful_keys(&self, old: &Values, new: &Values, defaults: &Edits) -> Vec<&'static str> {
        let (unchanged, policy) = (Edits::new(), self.in_force(POLICY, new, defaults));
        let harms = |(key, harm): &(&str, Harm)| {
            let follows_default =
                !new.contains_key(*key) && default_key(key).is_some_and(|it| defaults.contains_key(it));
            let applies =
                !matches!(harm, Harm::Lowering(word) if policy.is_some_and(|it| !it.contains(word)));
            (old.get(*key) != new.get(*key) || follows_default)
                && applies
                && harm.follows(
                    self.in_force(key, old, &unchanged),
                    self.in_force(key, new, defaults),
                )
        };
        HARMFUL
            .iter()
            .filter(|it| harms(it))
            .map(|(key, _)| *key)
            .collect()
    }

    /// True if the edit of the default `name` could delete records of some topic.
    pub fn is_stricter(&self, name: &str, defaults: &Edits) -> bool {
        let (none, unchanged) = (Values::new(), Edits::new());
        HARMFUL.iter().any(|(key, harm)| {
            default_key(key) == Some(name)
                && harm.follows(
                    self.in_force(key, &none, &unchanged),
                    self.in_force(key, &none, defaults),
                )
        })
    }
}

/// The keys by which a topic loses records at one of the brokers, if its configs change from `old` to `new`
/// and the cluster's defaults change too.
pub(super) fn harmful_keys(
    brokers: &[Inherited],
    old: &Values,
    new: &Values,
    defaults: &Edits,
) -> BTreeSet<&'static str> {
    brokers
        .iter()
        .flat_map(|it| it.harmful_keys(old, new, defaults))
        .collect()
}

/// True if a topic with these configs is compacted at one of the brokers, or if none of them tells.
pub(super) fn is_compacted(brokers: &[Inherited], own: &Values, defaults: &Edits) -> bool {
    let policies = Vec::from_iter(brokers.iter().filter_map(|it| it.in_force(POLICY, own, defaults)));
    policies.is_empty() || policies.iter().any(|it| it.contains("compact"))
}

fn default_key(topic_key: &str) -> Option<&'static str> {
    topic_synonyms(topic_key).first().copied()
}

fn in_milliseconds(key: &str, value: &str) -> Option<String> {
    let unit: i64 = match key.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => return Some(value.trim().to_owned()),
    };
    Some(value.trim().parse::<i64>().ok()?.saturating_mul(unit).to_string())
}
