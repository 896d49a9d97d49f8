//! Checks the settings of tiered storage: a node's, a change of them, and a topic's. Pure.
//!
//! The messages about topics and dynamic configs are Kafka's.

use std::collections::BTreeMap;

use crate::store_settings::{self, StoreSettings};
use crate::topic_config::topic_value;
use crate::{ConfigError, KafkaConfig, tiering};

/// Kafka's tiered storage has two managers as plug-ins. Each pair is the key that names a manager's class,
/// and the one class for which kavka stands in.
const STORAGE_MANAGER: (&str, &str) = (
    "remote.log.storage.manager.class.name",
    "io.aiven.kafka.tieredstorage.RemoteStorageManager",
);
const METADATA_MANAGER: (&str, &str) = (
    "remote.log.metadata.manager.class.name",
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
);
/// The metadata manager's keys that kavka acts on, without `remote.log.metadata.topic.` in front.
const METADATA_TOPIC_KEYS: [&str; 4] = ["num.partitions", "replication.factor", "min.isr", "retention.ms"];
const UNLIMITED: i64 = -1;
/// A local retention of this value is that of the whole log.
const SAME_AS_WHOLE: i64 = -2;

/// A controller needs no store. It only has to know that the brokers have one.
pub(crate) fn check_node(config: &KafkaConfig) -> Result<(), ConfigError> {
    // The store's URL must be well formed on any node that has one.
    store_settings::url_of(config)?;
    if !config.is_broker() || !tiering::is_enabled(config) {
        return Ok(());
    }
    for (key, built_in) in [STORAGE_MANAGER, METADATA_MANAGER] {
        if let Some(class) = config.original(key).filter(|class| class.trim() != built_in) {
            // The message must not advise switching tiered storage off: a node that runs without it would
            // make the other nodes delete remote segments.
            let expected = format!(
                "kavka cannot load Java classes, and stands in only for {built_in}; run this node with Apache \
                 Kafka as long as any topic is tiered with another class"
            );
            return Err(ConfigError::invalid(key, class, expected));
        }
    }
    StoreSettings::of(config).map(drop)
}

/// What becomes of a key that has the prefix of one of the two managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ManagerKey {
    ActedOn,
    WithoutEffect,
    Unknown,
}

/// Returns `None` if `name` has neither prefix. The prefixes are themselves settings.
pub(crate) fn manager_key(config: &KafkaConfig, name: &str) -> Option<ManagerKey> {
    let after_prefix = |prefix_key| name.strip_prefix(&config.get::<String>(prefix_key).ok()?);
    let kind = match after_prefix(store_settings::PREFIX_KEY) {
        Some(key) => storage_manager_key(key),
        None => metadata_manager_key(after_prefix("remote.log.metadata.manager.impl.prefix")?),
    };
    if kind == ManagerKey::ActedOn && !tiering::is_enabled(config) {
        return Some(ManagerKey::WithoutEffect);
    }
    Some(kind)
}

fn storage_manager_key(key: &str) -> ManagerKey {
    if store_settings::is_acted_on(key) {
        ManagerKey::ActedOn
    } else if store_settings::is_without_effect(key) {
        ManagerKey::WithoutEffect
    } else {
        ManagerKey::Unknown
    }
}

fn metadata_manager_key(key: &str) -> ManagerKey {
    match key.strip_prefix("remote.log.metadata.topic.") {
        Some(key) if METADATA_TOPIC_KEYS.contains(&key) => ManagerKey::ActedOn,
        Some(_) => ManagerKey::Unknown,
        None => ManagerKey::WithoutEffect,
    }
}

/// The retentions and the copy lag of a log in one unit, `ms` or `bytes`.
#[derive(PartialEq)]
struct Limits {
    unit: &'static str,
    /// What messages put before a key: `log.` for a node's keys, and nothing for a topic's.
    prefix: &'static str,
    /// The retention of the whole log, and that of its local part.
    whole: i64,
    local: i64,
    /// How far the copying to remote storage may stay behind the log's end.
    copy_lag: i64,
}

impl Limits {
    /// With `overrides` these are a topic's limits, and without them the node's defaults.
    fn of(config: &KafkaConfig, overrides: Option<&BTreeMap<String, String>>, unit: &'static str) -> Self {
        let none = BTreeMap::new();
        let number = |key| {
            topic_value(config, overrides.unwrap_or(&none), &format!("{key}.{unit}")).unwrap_or(UNLIMITED)
        };
        Self {
            unit,
            prefix: if overrides.is_some() { "" } else { "log." },
            whole: number("retention"),
            local: number("local.retention"),
            copy_lag: number("remote.copy.lag"),
        }
    }

    fn check_retention(&self) -> Result<(), ConfigError> {
        let Self {
            unit,
            prefix,
            whole,
            local,
            ..
        } = *self;
        // Any local retention fits into an unlimited one.
        if whole < 0 {
            return Ok(());
        }
        let expected = if local == UNLIMITED {
            format!("Value must not be -1 as {prefix}retention.{unit} value is set as {whole}.")
        } else if local > whole {
            format!("Value must not be more than {prefix}retention.{unit} property value: {whole}")
        } else {
            return Ok(());
        };
        Err(ConfigError::invalid(
            &format!("{prefix}local.retention.{unit}"),
            local,
            expected,
        ))
    }

    fn check_copy_lag(&self) -> Result<(), ConfigError> {
        let Self {
            unit,
            prefix,
            copy_lag,
            ..
        } = *self;
        let local = if self.local == SAME_AS_WHOLE {
            self.whole
        } else {
            self.local
        };
        if local < 0 || copy_lag <= local {
            return Ok(());
        }
        let expected =
            format!("Value must not exceed {prefix}local.retention.{unit} (effective value: {local})");
        Err(ConfigError::invalid(
            &format!("{prefix}remote.copy.lag.{unit}"),
            copy_lag,
            expected,
        ))
    }

    fn check_without_copying(&self) -> Result<(), ConfigError> {
        if self.local == SAME_AS_WHOLE || self.local == self.whole {
            return Ok(());
        }
        let unit = self.unit;
        Err(ConfigError::rule(format!(
            "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` must \
             be set to the identical value because there will be no more logs copied to the remote storage."
        )))
    }
}

/// Checks a change of a node's dynamic configs. As in Kafka, a change that leaves all defaults of logs as
/// they are passes unchecked.
pub(crate) fn check_change(current: &KafkaConfig, changed: &KafkaConfig) -> Result<(), ConfigError> {
    let limits_of = |config| ["ms", "bytes"].map(|unit| Limits::of(config, None, unit));
    let limits = limits_of(changed);
    if limits == limits_of(current) && changed.log_config == current.log_config {
        return Ok(());
    }
    limits.iter().try_for_each(Limits::check_retention)?;
    limits.iter().try_for_each(Limits::check_copy_lag)
}

/// Checks the configs that a topic is to have, `overrides`. `existing` are those that it has now.
pub(crate) fn check_topic(
    config: &KafkaConfig,
    existing: &BTreeMap<String, String>,
    overrides: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let is_on = |name| topic_value(config, overrides, name).unwrap_or(false);
    if !tiering::is_tiered(overrides) {
        if tiering::is_tiered(existing) && !is_on("remote.log.delete.on.disable") {
            return Err(ConfigError::rule(
                "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote \
                 data and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If \
                 you want to disable remote storage and delete all remote data, please set \
                 `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
            ));
        }
        return Ok(());
    }
    if !tiering::is_enabled(config) {
        return Err(ConfigError::rule(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.",
        ));
    }
    let policies: Vec<String> = topic_value(config, overrides, "cleanup.policy").unwrap_or_default();
    if policies.iter().any(|policy| policy != "delete") {
        return Err(ConfigError::rule(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.",
        ));
    }
    let limits = ["bytes", "ms"].map(|unit| Limits::of(config, Some(overrides), unit));
    limits.iter().try_for_each(Limits::check_retention)?;
    limits.iter().try_for_each(Limits::check_copy_lag)?;
    if is_on("remote.log.copy.disable") {
        limits.iter().try_for_each(Limits::check_without_copying)?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "checks_test.rs"]
mod checks_test;
