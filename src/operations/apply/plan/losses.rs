//! Decides whether a change of configs deletes records. It goes by the values in force, which a topic may
//! inherit from the cluster's defaults or from a broker's file.

use std::collections::BTreeMap;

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

const HARMFUL: [(&str, Harm); 8] = [
    (POLICY, Harm::AddingPolicy),
    (BY_TIME, Harm::Lowering("delete")),
    (BY_SIZE, Harm::Lowering("delete")),
    ("delete.retention.ms", Harm::Lowering("compact")),
    ("min.compaction.lag.ms", Harm::Lowering("compact")),
    ("max.compaction.lag.ms", Harm::Lowering("compact")),
    ("remote.storage.enable", Harm::TurningTo("false")),
    ("unclean.leader.election.enable", Harm::TurningTo("true")),
];

impl Harm {
    /// A value that is not known counts as the worst.
    fn follows(self, old: Option<&str>, new: Option<&str>) -> bool {
        let limit = |text: Option<&str>| Some(u64::try_from(text?.parse::<i64>().ok()?).unwrap_or(u64::MAX));
        match self {
            Self::Lowering(_) => limit(new).unwrap_or(0) < limit(old).unwrap_or(u64::MAX),
            Self::AddingPolicy => ["compact", "delete"].iter().any(|word| {
                new.is_none_or(|it| it.contains(word)) && !old.is_some_and(|it| it.contains(word))
            }),
            Self::TurningTo(value) => old != Some(value) && new.is_none_or(|it| it == value),
        }
    }
}

/// What a topic has without a config of its own. Each key has the cluster's default, and then what applies
/// without that.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inherited(pub BTreeMap<&'static str, (Option<String>, Option<String>)>);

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
            let is_inherited = entry.config_source != ConfigSource::TopicConfig as i8;
            let fixed = from(ConfigSource::StaticBrokerConfig).or_else(|| from(ConfigSource::DefaultConfig));
            let layers = match (from(ConfigSource::DynamicDefaultBrokerConfig), fixed) {
                // Brokers differ, and only one has answered.
                _ if from(ConfigSource::DynamicBrokerConfig).is_some() => (None, None),
                _ if topic_synonyms(key).is_empty() => (
                    None,
                    ConfigDefinition::topic()
                        .get(key)
                        .and_then(|it| it.default)
                        .map(str::to_owned),
                ),
                // Some vendors list no synonyms.
                (None, None) if is_inherited => (None, entry.value.as_deref().map(str::to_owned)),
                (None, None) => continue,
                layers => layers,
            };
            self.0.insert(key, layers);
        }
    }

    fn in_force<'a>(&'a self, key: &str, own: &'a Values, defaults: &'a Edits) -> Option<&'a str> {
        let (default, fixed) = self.0.get(key).map_or((None, None), |(default, fixed)| {
            (default.as_ref(), fixed.as_ref())
        });
        let default = default_key(key)
            .and_then(|key| defaults.get(key))
            .map_or(default, |(_, new)| new.as_ref());
        own.get(key).or(default).or(fixed).map(String::as_str)
    }

    /// The keys by which a topic loses records, if its configs change from `old` to `new` and the cluster's
    /// defaults change too.
    pub fn harmful_keys(&self, old: &Values, new: &Values, defaults: &Edits) -> Vec<&'static str> {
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

pub(crate) fn default_key(topic_key: &str) -> Option<&'static str> {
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
