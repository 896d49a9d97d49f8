//! A topic's configs (Kafka's `LogConfig`): their defaults on this node, and their validation.

use std::collections::BTreeMap;

use super::definition::{self, ConfigDefinition, ConfigKey};
use super::value::{self, ConfigValue, FromConfigValue};
use super::{ConfigError, KafkaConfig, tiering};

/// Share groups write their dead letters only to a topic in which this is true.
pub const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
/// Apache Kafka 3.9 accepts segments from this size on, and later releases only from 1 MiB on.
const OLD_SEGMENT_BYTES_MIN: i32 = 14;
const UNLIMITED_RETENTION: i64 = -1;

/// Declares [`LogConfig`] from lines of the form `field: Type = "key"`, with a constructor that asks for the
/// value of each key.
macro_rules! log_config {
    ($($(#[$doc:meta])* $field:ident: $type:ty = $key:literal,)*) => {
        /// The settings of one log. Each comes from the topic, else from the node, else from the default.
        #[derive(Debug, Clone, PartialEq)]
        pub struct LogConfig {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl LogConfig {
            fn from_values(
                mut value: impl FnMut(&'static str) -> Result<ConfigValue, ConfigError>,
            ) -> Result<Self, ConfigError> {
                Ok(Self {
                    $($field: {
                        let value = value($key)?;
                        <$type>::from_config_value(&value)
                            .ok_or_else(|| ConfigError::invalid($key, format!("{value:?}"), "another type"))?
                    },)*
                })
            }
        }
    };
}

log_config! {
    cleanup_policy: Vec<String> = "cleanup.policy",
    compression_gzip_level: i32 = "compression.gzip.level",
    compression_lz4_level: i32 = "compression.lz4.level",
    /// `uncompressed`, `zstd`, `lz4`, `snappy`, `gzip` or `producer`.
    compression_type: String = "compression.type",
    compression_zstd_level: i32 = "compression.zstd.level",
    delete_retention_ms: i64 = "delete.retention.ms",
    file_delete_delay_ms: i64 = "file.delete.delay.ms",
    flush_messages: i64 = "flush.messages",
    flush_ms: i64 = "flush.ms",
    follower_replication_throttled_replicas: Vec<String> = "follower.replication.throttled.replicas",
    index_interval_bytes: i32 = "index.interval.bytes",
    /// Tests use it for segments below the minimum of 1 MiB.
    internal_segment_bytes: Option<i32> = "internal.segment.bytes",
    leader_replication_throttled_replicas: Vec<String> = "leader.replication.throttled.replicas",
    max_compaction_lag_ms: i64 = "max.compaction.lag.ms",
    max_decompressed_message_bytes: i32 = "max.decompressed.message.bytes",
    max_message_bytes: i32 = "max.message.bytes",
    message_timestamp_after_max_ms: i64 = "message.timestamp.after.max.ms",
    message_timestamp_before_max_ms: i64 = "message.timestamp.before.max.ms",
    /// `CreateTime` or `LogAppendTime`.
    message_timestamp_type: String = "message.timestamp.type",
    min_cleanable_dirty_ratio: f64 = "min.cleanable.dirty.ratio",
    min_compaction_lag_ms: i64 = "min.compaction.lag.ms",
    min_insync_replicas: i32 = "min.insync.replicas",
    preallocate: bool = "preallocate",
    retention_bytes: i64 = "retention.bytes",
    retention_ms: i64 = "retention.ms",
    segment_bytes: i32 = "segment.bytes",
    segment_index_bytes: i32 = "segment.index.bytes",
    segment_jitter_ms: i64 = "segment.jitter.ms",
    segment_ms: i64 = "segment.ms",
    unclean_leader_election_enable: bool = "unclean.leader.election.enable",
}

impl LogConfig {
    /// Applies a topic's `overrides` to the node's settings. Unknown keys are skipped, as in Kafka.
    pub fn from_overrides(
        config: &KafkaConfig,
        overrides: &BTreeMap<String, String>,
    ) -> Result<Self, ConfigError> {
        Self::from_values(|name| value_in_force(config, overrides, topic_key(name)?))
    }

    /// Returns an error for each of a topic's values that is invalid. An older release may have stored one.
    pub fn invalid_overrides(overrides: &BTreeMap<String, String>) -> Vec<ConfigError> {
        overrides
            .iter()
            .filter_map(|(name, text)| value::parse(ConfigDefinition::topic().get(name)?, text).err())
            .collect()
    }

    /// The settings on a node that configures nothing.
    pub fn kafka_defaults() -> Result<Self, ConfigError> {
        Self::from_values(|name| value::default_of(topic_key(name)?))
    }

    /// The segment size in force: `internal.segment.bytes` wins.
    pub fn segment_size(&self) -> i32 {
        self.internal_segment_bytes.unwrap_or(self.segment_bytes)
    }

    pub fn is_compacted(&self) -> bool {
        self.cleanup_policy.iter().any(|policy| policy == "compact")
    }

    pub fn is_deleting(&self) -> bool {
        self.cleanup_policy.iter().any(|policy| policy == "delete")
    }

    /// A random share of `segment_jitter_ms`, by which a segment is rolled early; `random` is any number.
    pub fn random_segment_jitter(&self, random: u64) -> i64 {
        if self.segment_jitter_ms == 0 {
            return 0;
        }
        let jitter_max_ms = self.segment_jitter_ms.min(self.segment_ms);
        (random % jitter_max_ms.unsigned_abs()) as i64
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self::kafka_defaults().unwrap_or_else(|error| panic!("configs.tsv: {error}"))
    }
}

fn topic_key(name: &str) -> Result<&'static ConfigKey, ConfigError> {
    ConfigDefinition::topic()
        .get(name)
        .ok_or_else(|| ConfigError::rule(format!("Unknown topic config name: {name}")))
}

/// The topic's own value of `key`, else the node's.
pub(super) fn value_in_force(
    config: &KafkaConfig,
    overrides: &BTreeMap<String, String>,
    key: &ConfigKey,
) -> Result<ConfigValue, ConfigError> {
    match overrides.get(key.name) {
        Some(text) => value::parse(key, text).or_else(|_| in_place_of_invalid(config, key, text)),
        None => default_on(config, key),
    }
}

/// The value to use if an older release has stored one that is refused today. An error would cost the topic
/// its other configs. So the node's default is used, except where that could delete records that the topic
/// was meant to keep, or where the meaning of the old value is plain.
fn in_place_of_invalid(
    config: &KafkaConfig,
    key: &ConfigKey,
    text: &str,
) -> Result<ConfigValue, ConfigError> {
    match (key.name, text.trim().parse::<i32>()) {
        ("segment.bytes", Ok(bytes)) if bytes >= OLD_SEGMENT_BYTES_MIN => Ok(ConfigValue::Int(bytes)),
        // An unlimited retention and an empty policy both delete nothing.
        ("retention.ms" | "retention.bytes", _) => Ok(ConfigValue::Long(UNLIMITED_RETENTION)),
        ("cleanup.policy", _) => Ok(ConfigValue::List(Vec::new())),
        // A list that begins with `*` and has further entries still throttles every replica.
        ("leader.replication.throttled.replicas" | "follower.replication.throttled.replicas", _)
            if text.split(',').next().map(str::trim) == Some("*") =>
        {
            Ok(ConfigValue::List(vec!["*".to_owned()]))
        }
        _ => default_on(config, key),
    }
}

/// The node's default for a topic's key: the first synonym that is set, converted to the topic's unit.
fn default_on(config: &KafkaConfig, key: &ConfigKey) -> Result<ConfigValue, ConfigError> {
    for synonym in definition::topic_synonyms(key.name) {
        if let Some(text) = config.original(synonym) {
            return in_topic_unit(key, synonym, text);
        }
    }
    value::default_of(key)
}

/// Parses the text of a node's `synonym` as a value of the topic's `key`. Hours and minutes become
/// milliseconds.
pub(super) fn in_topic_unit(key: &ConfigKey, synonym: &str, text: &str) -> Result<ConfigValue, ConfigError> {
    let broker_key = ConfigDefinition::broker()
        .get(synonym)
        .ok_or_else(|| ConfigError::rule(format!("Unknown broker config name: {synonym}")))?;
    // On a node, every negative retention means unlimited. A topic takes only -1 for that.
    let is_retention = key.name == "retention.ms";
    let Some(milliseconds_in_unit) = milliseconds_in_unit_of(synonym) else {
        if !is_retention {
            return value::parse(key, text);
        }
        return match value::parse(broker_key, text)? {
            ConfigValue::Long(..0) => Ok(ConfigValue::Long(UNLIMITED_RETENTION)),
            other => Ok(other),
        };
    };
    match value::parse(broker_key, text)? {
        ConfigValue::Int(..0) if is_retention => Ok(ConfigValue::Long(UNLIMITED_RETENTION)),
        ConfigValue::Int(number) => Ok(ConfigValue::Long(i64::from(number) * milliseconds_in_unit)),
        other => Err(ConfigError::invalid(
            synonym,
            format!("{other:?}"),
            "Not a number of type INT",
        )),
    }
}

/// Returns `None` unless the synonym is in hours or minutes.
fn milliseconds_in_unit_of(synonym: &str) -> Option<i64> {
    match synonym.rsplit_once('.')? {
        (_, "hours") => Some(3_600_000),
        (_, "minutes") => Some(60_000),
        _ => None,
    }
}

/// The value in force of a topic's config that [`LogConfig`] lacks.
pub(super) fn topic_value<T: FromConfigValue>(
    config: &KafkaConfig,
    overrides: &BTreeMap<String, String>,
    name: &str,
) -> Option<T> {
    let key = topic_key(name).ok()?;
    T::from_config_value(&value_in_force(config, overrides, key).ok()?)
}

/// Checks all `overrides` that are to replace a topic's `existing` ones. The error's text is sent to the
/// client with INVALID_CONFIG.
pub fn validate_topic_config(
    config: &KafkaConfig,
    existing: &BTreeMap<String, String>,
    overrides: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    for (name, text) in overrides {
        // An old topic may still have a key that Kafka 4 has removed, such as `message.format.version`.
        // So only a key that is new or gets another value must be a known one.
        if existing.get(name) != Some(text) {
            topic_key(name)?;
        }
    }
    if let Some(error) = LogConfig::invalid_overrides(overrides).into_iter().next() {
        return Err(error);
    }
    let in_force = |name: &str| value_in_force(config, overrides, topic_key(name)?);
    let lags = (
        in_force("min.compaction.lag.ms")?,
        in_force("max.compaction.lag.ms")?,
    );
    if let (ConfigValue::Long(min), ConfigValue::Long(max)) = lags
        && min > max
    {
        return Err(ConfigError::rule(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
        )));
    }
    tiering::checks::check_topic(config, existing, overrides)
}

#[cfg(test)]
#[path = "topic_config_test.rs"]
mod topic_config_test;
