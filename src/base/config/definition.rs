//! The table of all keys of Apache Kafka 4.4, parsed from `configs.tsv` at first use. Only
//! `client_metrics_config` defines its three keys itself.

use std::collections::HashMap;
use std::sync::OnceLock;

static TABLE: &str = include_str!("configs.tsv");

/// The type of a configuration's value; the codes are those of DescribeConfigs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigType {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
    Class = 8,
    Password = 9,
}

/// When a broker's key can be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpdateMode {
    ReadOnly,
    PerBroker,
    ClusterWide,
    /// The keys of topics and groups can always be changed.
    Always,
}

/// What values of a key are valid, beyond its type.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ValidValues {
    Any,
    NonNull,
    NonEmpty,
    Range {
        min: f64,
        max: Option<f64>,
    },
    /// gzip's levels: 1 to 9, or -1.
    GzipLevel,
    OneOf(Vec<&'static str>),
    OneOfIgnoringCase(Vec<&'static str>),
    /// `share.auto.offset.reset`.
    AutoOffsetReset,
    /// `leader.replication.throttled.replicas` and `follower.replication.throttled.replicas`.
    ThrottledReplicas,
}

/// One row of the table.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfigKey {
    pub name: &'static str,
    pub config_type: ConfigType,
    /// `None` stands for null. The entries of a list are separated by commas.
    pub default: Option<&'static str>,
    pub is_required: bool,
    pub(crate) valid_values: ValidValues,
    pub is_internal: bool,
    pub(crate) update_mode: UpdateMode,
}

/// The keys of one scope, in the table's order.
#[derive(Debug, Default)]
pub struct ConfigDefinition {
    keys: Vec<ConfigKey>,
    by_name: HashMap<&'static str, usize>,
}

impl ConfigDefinition {
    /// The keys of `server.properties`.
    pub fn broker() -> &'static Self {
        &tables().broker
    }

    /// The throttle rates, which can only be set dynamically (`QuotaConfig.brokerQuotaConfigs`).
    pub fn broker_dynamic_only() -> &'static Self {
        &tables().broker_dynamic_only
    }

    pub fn topic() -> &'static Self {
        &tables().topic
    }

    pub fn group() -> &'static Self {
        &tables().group
    }

    pub fn get(&self, name: &str) -> Option<&ConfigKey> {
        self.by_name.get(name).map(|index| &self.keys[*index])
    }

    pub fn keys(&self) -> &[ConfigKey] {
        &self.keys
    }

    fn push(&mut self, key: ConfigKey) {
        self.by_name.insert(key.name, self.keys.len());
        self.keys.push(key);
    }
}

/// The node's keys that give a topic's key its default. The first one that is set wins.
pub fn topic_synonyms(topic_key: &str) -> &'static [&'static str] {
    tables().synonyms.get(topic_key).map_or(&[], Vec::as_slice)
}

/// The synonym that DescribeConfigs shows (`LogConfig.TOPIC_CONFIG_SYNONYMS`).
pub(crate) fn topic_synonym(topic_key: &str) -> Option<&'static str> {
    topic_synonyms(topic_key).first().copied()
}

#[derive(Default)]
struct Tables {
    broker: ConfigDefinition,
    broker_dynamic_only: ConfigDefinition,
    topic: ConfigDefinition,
    group: ConfigDefinition,
    synonyms: HashMap<&'static str, Vec<&'static str>>,
}

fn tables() -> &'static Tables {
    static TABLES: OnceLock<Tables> = OnceLock::new();
    TABLES.get_or_init(|| {
        let mut tables = Tables::default();
        for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
            let columns: Vec<&'static str> = line.split('\t').collect();
            match columns.first().copied() {
                Some("broker") => tables.broker.push(parse_row(&columns)),
                Some("broker-dynamic") => tables.broker_dynamic_only.push(parse_row(&columns)),
                Some("topic") => tables.topic.push(parse_row(&columns)),
                Some("group") => tables.group.push(parse_row(&columns)),
                Some("synonyms") => {
                    let (topic_key, node_keys) = (columns[1], columns[2]);
                    tables
                        .synonyms
                        .insert(topic_key, node_keys.split_whitespace().collect());
                }
                _ => {}
            }
        }
        tables
    })
}

fn parse_row(columns: &[&'static str]) -> ConfigKey {
    let &[
        _scope,
        name,
        type_name,
        default,
        valid_values,
        visibility,
        update_mode,
        ..,
    ] = columns
    else {
        panic!("configs.tsv: row {columns:?}");
    };
    let config_type = match type_name {
        "BOOLEAN" => ConfigType::Boolean,
        "STRING" => ConfigType::String,
        "INT" => ConfigType::Int,
        "SHORT" => ConfigType::Short,
        "LONG" => ConfigType::Long,
        "DOUBLE" => ConfigType::Double,
        "LIST" => ConfigType::List,
        "CLASS" => ConfigType::Class,
        "PASSWORD" => ConfigType::Password,
        other => panic!("configs.tsv: type {other}"),
    };
    let is_required = default == "(required)";
    let default = match default {
        "(required)" | "null" => None,
        list if config_type == ConfigType::List => Some(without_brackets(list)),
        other => Some(other),
    };
    ConfigKey {
        name,
        config_type,
        default,
        is_required,
        valid_values: parse_valid_values(valid_values),
        is_internal: visibility == "internal",
        update_mode: match update_mode {
            "read-only" => UpdateMode::ReadOnly,
            "per-broker" => UpdateMode::PerBroker,
            "cluster-wide" => UpdateMode::ClusterWide,
            _ => UpdateMode::Always,
        },
    }
}

/// Reads the notation of Kafka's documentation, such as `[1,...]`, `[0,...,1]` or `[compact, delete]`.
fn parse_valid_values(text: &'static str) -> ValidValues {
    let names = |list: &'static str| without_brackets(list).split(", ").collect::<Vec<&'static str>>();
    if let Some(list) = text.strip_prefix("(case insensitive) ") {
        return ValidValues::OneOfIgnoringCase(names(list));
    }
    match text {
        "" => ValidValues::Any,
        "non-null string" => ValidValues::NonNull,
        "non-empty string" | "non-empty list" => ValidValues::NonEmpty,
        "[1,...,9] or -1" => ValidValues::GzipLevel,
        text if text.starts_with("[latest, earliest, by_duration") => ValidValues::AutoOffsetReset,
        text if text.starts_with("[partitionId]") => ValidValues::ThrottledReplicas,
        text => match without_brackets(text).split_once(",...") {
            Some((min, max)) => ValidValues::Range {
                min: min
                    .parse()
                    .unwrap_or_else(|_| panic!("configs.tsv: range {text}")),
                max: max.strip_prefix(',').and_then(|max| max.parse().ok()),
            },
            None => ValidValues::OneOf(names(text)),
        },
    }
}

fn without_brackets(text: &str) -> &str {
    text.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
#[path = "definition_test.rs"]
mod definition_test;
