//! The values, sources and synonyms that DescribeConfigs reports, in Kafka's order (`ConfigHelper`).

use std::collections::BTreeMap;

use super::definition::{self, ConfigKey, UpdateMode};
use super::group_config::STREAMS_ASSIGNOR;
use super::value::{self, ConfigValue};
use super::{ConfigDefinition, ConfigError, ConfigType, KafkaConfig, support, topic_config};

/// Where a value comes from; the numbers are those of DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigSource {
    Unknown = 0,
    TopicConfig = 1,
    DynamicBrokerConfig = 2,
    DynamicDefaultBrokerConfig = 3,
    StaticBrokerConfig = 4,
    DefaultConfig = 5,
    DynamicBrokerLoggerConfig = 6,
    ClientMetricsConfig = 7,
    GroupConfig = 8,
}

/// One place where a config's value may come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: String,
    /// `None` for null and for sensitive values.
    pub value: Option<String>,
    pub source: ConfigSource,
}

impl ConfigSynonym {
    fn new(name: &str, value: Option<String>, source: ConfigSource) -> Self {
        let name = name.to_owned();
        Self { name, value, source }
    }
}

/// One config as DescribeConfigs shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConfig {
    pub name: String,
    /// `None` for null and for sensitive values.
    pub value: Option<String>,
    pub read_only: bool,
    pub source: ConfigSource,
    pub is_sensitive: bool,
    /// Every source that has a value, the one in force first; the request decides whether to send them.
    pub synonyms: Vec<ConfigSynonym>,
    /// `None` when the key is unknown (type UNKNOWN, 0).
    pub config_type: Option<ConfigType>,
}

/// Describes all public keys of the table, and then the other keys that are set.
pub fn broker_configs(config: &KafkaConfig) -> Result<Vec<DescribedConfig>, ConfigError> {
    let mut described = Vec::with_capacity(ConfigDefinition::broker().keys().len());
    let all_synonyms = |_: &ConfigSynonym| true;
    let keys = ConfigDefinition::broker().keys();
    for key in keys.iter().filter(|key| !key.is_internal) {
        let value = match config.original(key.name) {
            Some(text) => value::parse(key, text)?,
            None => value::default_of(key)?,
        };
        described.push(broker_config(
            config,
            key.name,
            Some(key),
            to_text(&value),
            all_synonyms,
        ));
    }
    for (name, text) in other_keys_set(config) {
        let key = described_key(name);
        described.push(broker_config(config, name, key, Some(text.clone()), all_synonyms));
    }
    Ok(described)
}

/// The keys that are set although they are internal or not in the table, each with its value in force.
fn other_keys_set(config: &KafkaConfig) -> BTreeMap<&String, &String> {
    // The first source that has a key wins.
    let sources = [
        config.dynamic_broker(),
        config.dynamic_default(),
        config.file_properties(),
    ];
    let mut others = BTreeMap::new();
    for (name, text) in sources.into_iter().flatten() {
        let is_public = ConfigDefinition::broker()
            .get(name)
            .is_some_and(|key| !key.is_internal);
        if !is_public {
            others.entry(name).or_insert(text);
        }
    }
    others
}

/// Describes the cluster-wide defaults, which are the BROKER resource with an empty name.
pub fn default_broker_configs(config: &KafkaConfig) -> Vec<DescribedConfig> {
    let is_default = |synonym: &ConfigSynonym| synonym.source == ConfigSource::DynamicDefaultBrokerConfig;
    config
        .dynamic_default()
        .iter()
        .map(|(name, text)| broker_config(config, name, described_key(name), Some(text.clone()), is_default))
        .collect()
}

/// Every config of a topic with these overrides on this node, in the table's order. As for nodes and groups,
/// an internal key is shown only if it is set.
pub fn topic_configs(
    config: &KafkaConfig,
    overrides: &BTreeMap<String, String>,
) -> Result<Vec<DescribedConfig>, ConfigError> {
    some_topic_configs(config, overrides, |_| true)
}

/// Describes the wanted keys. It also describes all that the topic sets, so that a value which cannot be used
/// fails the call whichever keys are wanted.
pub fn some_topic_configs(
    config: &KafkaConfig,
    overrides: &BTreeMap<String, String>,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<DescribedConfig>, ConfigError> {
    ConfigDefinition::topic()
        .keys()
        .iter()
        .filter(|key| (!key.is_internal && is_wanted(key.name)) || overrides.contains_key(key.name))
        .map(|key| describe_topic_key(config, overrides, key))
        .collect()
}

fn describe_topic_key(
    config: &KafkaConfig,
    overrides: &BTreeMap<String, String>,
    key: &ConfigKey,
) -> Result<DescribedConfig, ConfigError> {
    let mut synonyms = match definition::topic_synonym(key.name) {
        Some(synonym) => synonyms_of(config, synonym),
        None => Vec::new(),
    };
    let in_force = to_text(&topic_config::value_in_force(config, overrides, key)?);
    if overrides.contains_key(key.name) {
        let own = ConfigSynonym::new(key.name, in_force.clone(), ConfigSource::TopicConfig);
        synonyms.insert(0, own);
    }
    Ok(DescribedConfig {
        name: key.name.to_owned(),
        value: in_force,
        read_only: false,
        source: synonyms
            .first()
            .map_or(ConfigSource::DefaultConfig, |synonym| synonym.source),
        is_sensitive: false,
        synonyms,
        config_type: Some(key.config_type),
    })
}

/// Describes a group's configs. A key that the group does not set falls back to the node's `group.*` key.
pub fn group_configs(config: &KafkaConfig, overrides: &BTreeMap<String, String>) -> Vec<DescribedConfig> {
    let is_set =
        |name: &str| overrides.contains_key(name) || config.original(&format!("group.{name}")).is_some();
    let shown = ConfigDefinition::group()
        .keys()
        .iter()
        .filter(|key| !key.is_internal || is_set(key.name));
    let described = shown.map(|key| {
        let parsed =
            |text: &String| value::parse(key, text).map_or(Some(text.clone()), |value| to_text(&value));
        let mut synonyms = group_synonyms(config, key);
        let value = if let Some(text) = overrides.get(key.name) {
            synonyms.insert(
                0,
                ConfigSynonym::new(key.name, parsed(text), ConfigSource::GroupConfig),
            );
            parsed(text)
        } else if key.name == "streams.assignor.name" {
            Some(STREAMS_ASSIGNOR.to_owned())
        } else {
            synonyms.first().and_then(|first| parsed(first.value.as_ref()?))
        };
        let first = synonyms.first();
        DescribedConfig {
            name: key.name.to_owned(),
            value,
            read_only: false,
            source: first.map_or(ConfigSource::DefaultConfig, |first| first.source),
            is_sensitive: false,
            config_type: Some(key.config_type),
            synonyms,
        }
    });
    described.collect()
}

fn group_synonyms(config: &KafkaConfig, key: &ConfigKey) -> Vec<ConfigSynonym> {
    let broker_key = match key.name {
        "streams.assignor.name" => "group.streams.assignors".to_owned(),
        name => format!("group.{name}"),
    };
    if ConfigDefinition::broker().get(&broker_key).is_some() {
        return synonyms_of(config, &broker_key);
    }
    let value = key.default.map(str::to_owned);
    vec![ConfigSynonym::new(key.name, value, ConfigSource::DefaultConfig)]
}

/// A value as Kafka writes it: lists joined by commas without spaces; `None` is null.
pub fn to_text(value: &ConfigValue) -> Option<String> {
    match value {
        ConfigValue::Null => None,
        ConfigValue::Boolean(value) => Some(value.to_string()),
        ConfigValue::Short(value) => Some(value.to_string()),
        ConfigValue::Int(value) => Some(value.to_string()),
        ConfigValue::Long(value) => Some(value.to_string()),
        ConfigValue::Double(value) => Some(value::java_double(*value)),
        ConfigValue::String(value) => Some(value.clone()),
        ConfigValue::List(value) => Some(value.join(",")),
    }
}

/// The definition of a node's key, which may have a listener's prefix, or may exist only as a dynamic config.
fn described_key(name: &str) -> Option<&'static ConfigKey> {
    support::base_key(name).or_else(|| ConfigDefinition::broker_dynamic_only().get(name))
}

/// True if the value of this key of a node is never described. An unknown key may hold a secret.
pub fn is_sensitive(name: &str) -> bool {
    type_of(name).is_none_or(|config_type| config_type == ConfigType::Password)
}

fn type_of(name: &str) -> Option<ConfigType> {
    match name {
        // Kafka 4.1 and 4.2 have these two. Strimzi restarts a broker until it describes their values.
        "group.share.enable" => Some(ConfigType::Boolean),
        "internal.metadata.max.fetch.size.in.bytes" => Some(ConfigType::Int),
        _ => described_key(name).map(|key| key.config_type),
    }
}

/// Describes one key of a node. `key` is its definition if it has one, and `is_shown` picks its synonyms.
fn broker_config(
    config: &KafkaConfig,
    name: &str,
    key: Option<&ConfigKey>,
    value: Option<String>,
    is_shown: impl Fn(&ConfigSynonym) -> bool,
) -> DescribedConfig {
    let is_sensitive = is_sensitive(name);
    let mut synonyms = synonyms_of(config, name);
    if is_sensitive {
        synonyms.iter_mut().for_each(|synonym| synonym.value = None);
    }
    synonyms.retain(is_shown);
    let read_only = match key {
        Some(key) => {
            // Kafka reports a key with a listener's prefix as read-only, although it can be changed.
            let has_listener_prefix = key.name != name;
            key.update_mode == UpdateMode::ReadOnly || has_listener_prefix
        }
        None => true,
    };
    DescribedConfig {
        name: name.to_owned(),
        value: if is_sensitive { None } else { value },
        read_only,
        source: synonyms
            .first()
            .map_or(ConfigSource::DefaultConfig, |synonym| synonym.source),
        is_sensitive,
        synonyms,
        config_type: type_of(name),
    }
}

/// Lists each source that sets `name` or a synonym of it. Like Kafka, it drops the entries before the first
/// one for `name` itself, so an unset `log.retention.ms` does not show `log.retention.hours`.
fn synonyms_of(config: &KafkaConfig, name: &str) -> Vec<ConfigSynonym> {
    let names = broker_synonyms(name);
    let mut synonyms = Vec::new();
    for (source, values) in [
        (ConfigSource::DynamicBrokerConfig, config.dynamic_broker()),
        (ConfigSource::DynamicDefaultBrokerConfig, config.dynamic_default()),
        (ConfigSource::StaticBrokerConfig, config.file_properties()),
    ] {
        for name in &names {
            if let Some(text) = values.get(*name) {
                synonyms.push(ConfigSynonym::new(name, Some(text.clone()), source));
            }
        }
    }
    for name in &names {
        let default = ConfigDefinition::broker()
            .get(name)
            .and_then(|key| value::default_of(key).ok());
        if let Some(text) = default.as_ref().and_then(to_text) {
            synonyms.push(ConfigSynonym::new(name, Some(text), ConfigSource::DefaultConfig));
        }
    }
    let first = synonyms
        .iter()
        .position(|synonym| synonym.name == name)
        .unwrap_or(synonyms.len());
    synonyms.split_off(first)
}

/// The keys that set the same thing as `name`, including itself (`DynamicBrokerConfig.brokerConfigSynonyms`).
pub(super) fn broker_synonyms(name: &str) -> Vec<&str> {
    const FAMILIES: &[&[&str]] = &[
        &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
        &["log.roll.ms", "log.roll.hours"],
        &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    ];
    if let Some(family) = FAMILIES.iter().find(|family| family.contains(&name)) {
        return family.to_vec();
    }
    if name == "log.flush.interval.ms" {
        return vec![name, "log.flush.scheduler.interval.ms"];
    }
    match support::without_listener_prefix(name) {
        Some(base) => vec![name, base],
        None => vec![name],
    }
}

#[cfg(test)]
#[path = "describe_test.rs"]
mod describe_test;
