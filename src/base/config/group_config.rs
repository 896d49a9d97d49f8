//! Validates the configs of a group (`GroupConfig`), and the node's `group.*` keys that bound them. Pure.

use std::collections::BTreeMap;

use super::value::{self, ConfigValue};
use super::{ConfigDefinition, ConfigError, KafkaConfig};

/// The group keys that the node bounds, in the order in which Kafka checks them.
const BOUNDED_KEYS: &[&str] = &[
    "consumer.heartbeat.interval.ms",
    "consumer.session.timeout.ms",
    "consumer.assignment.interval.ms",
    "share.heartbeat.interval.ms",
    "share.session.timeout.ms",
    "share.record.lock.duration.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "share.assignment.interval.ms",
    "streams.heartbeat.interval.ms",
    "streams.session.timeout.ms",
    "streams.num.standby.replicas",
    "streams.assignment.interval.ms",
    "streams.task.offset.interval.ms",
    "streams.num.warmup.replicas",
];

/// The bounded keys whose node-wide default, `group.` and the key, is checked at start.
const BOUNDED_DEFAULTS: &[&str] = &[
    "consumer.heartbeat.interval.ms",
    "consumer.session.timeout.ms",
    "consumer.assignment.interval.ms",
    "share.heartbeat.interval.ms",
    "share.session.timeout.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "share.record.lock.duration.ms",
    "streams.heartbeat.interval.ms",
    "streams.session.timeout.ms",
    "streams.num.standby.replicas",
];

/// The only one that runs, whatever `group.streams.assignors` lists.
pub(super) const STREAMS_ASSIGNOR: &str = "sticky";

/// The built-in assignors. A name with a dot is a Java class. kavka cannot load one, but does not refuse it.
const ASSIGNORS: &[(&str, &[&str])] = &[
    ("group.consumer.assignors", &["range", "uniform"]),
    ("group.share.assignors", &["simple"]),
    ("group.streams.assignors", &[STREAMS_ASSIGNOR]),
];

/// The node's keys for the minimum and the maximum of a group key. `share.x` has `group.share.min.x` and
/// `group.share.max.x`. A `num.` is dropped, so `streams.num.x` has `group.streams.max.x`. For some group
/// keys, only one of the two exists.
fn bound_keys(name: &str) -> [String; 2] {
    let (kind, rest) = name.split_once('.').unwrap_or_default();
    ["min", "max"].map(|side| format!("group.{kind}.{side}.{}", rest.trim_start_matches("num.")))
}

/// Checks the node's `group.*` keys against each other (`GroupCoordinatorConfig`).
pub(super) fn check_node_keys(config: &KafkaConfig) -> Result<(), ConfigError> {
    for name in BOUNDED_DEFAULTS {
        check_default_in_bounds(config, name)?;
    }
    for kind in ["consumer", "share", "streams"] {
        let heartbeat = format!("group.{kind}.heartbeat.interval.ms");
        let session = format!("group.{kind}.session.timeout.ms");
        if config.get::<i32>(&heartbeat)? >= config.get::<i32>(&session)? {
            return Err(ConfigError::rule(format!(
                "{heartbeat} must be less than {session}"
            )));
        }
    }
    if config.get::<i32>("group.share.max.share.sessions")? < config.get::<i32>("group.share.max.size")? {
        return Err(ConfigError::rule(
            "group.share.max.share.sessions must be greater than or equal to group.share.max.size",
        ));
    }
    for (key, known) in ASSIGNORS {
        let is_unknown = |entry: &&String| !entry.contains('.') && !known.contains(&entry.as_str());
        if let Some(unknown) = config.get::<Vec<String>>(key)?.iter().find(is_unknown) {
            return Err(ConfigError::invalid(key, unknown, "Class cannot be found"));
        }
    }
    Ok(())
}

/// Checks the defaults that a request sets. A file's intervals for share and streams groups are not checked,
/// because nodes have always started with any.
pub(super) fn check_changed_defaults(
    changed: &KafkaConfig,
    proposed: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let mut names = proposed.keys().filter_map(|key| bounded_name(key));
    names.try_for_each(|name| check_default_in_bounds(changed, name))
}

/// If a stored default lies beyond this node's bounds, returns the nearest bound, which applies in its place.
pub(super) fn capped_default(file: &KafkaConfig, key: &str, text: &str) -> Option<i32> {
    let [min, max] = bound_keys(bounded_name(key)?).map(|bound| file.get::<i32>(&bound).ok());
    let value: i32 = text.trim().parse().ok()?;
    Some(value.min(max?).max(min?)).filter(|capped| *capped != value)
}

/// The bounded group key whose default this key of a node is.
fn bounded_name(key: &str) -> Option<&str> {
    key.strip_prefix("group.")
        .filter(|name| BOUNDED_KEYS.contains(name))
}

fn check_default_in_bounds(config: &KafkaConfig, name: &str) -> Result<(), ConfigError> {
    let key = format!("group.{name}");
    let [min_key, max_key] = bound_keys(name);
    let (value, max): (i32, i32) = (config.get(&key)?, config.get(&max_key)?);
    // The key of the minimum may not exist.
    let min = config.get::<i32>(&min_key).ok();
    let message = if min.is_some_and(|min| max < min) {
        format!("{max_key} must be greater than or equal to {min_key}")
    } else if min.is_some_and(|min| value < min) {
        format!("{key} must be greater than or equal to {min_key}")
    } else if value > max {
        format!("{key} must be less than or equal to {max_key}")
    } else {
        return Ok(());
    };
    Err(ConfigError::rule(message))
}

/// Checks all configs of a group. The error's text is sent to the client with INVALID_CONFIG.
pub fn validate_group_config(
    config: &KafkaConfig,
    settings: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    for name in settings.keys() {
        if ConfigDefinition::group().get(name).is_none() {
            return Err(ConfigError::rule(format!("Unknown group config name: {name}")));
        }
    }
    check_rack_aware_tags(settings)?;
    let mut parsed = BTreeMap::new();
    for key in ConfigDefinition::group().keys() {
        if let Some(text) = settings.get(key.name) {
            parsed.insert(key.name, value::parse(key, text)?);
        }
    }
    for name in BOUNDED_KEYS {
        if let Some(ConfigValue::Int(value)) = parsed.get(name) {
            check_bounds(config, name, *value)?;
        }
    }
    check_assignor(&parsed)?;
    for kind in ["consumer", "share", "streams"] {
        check_session_exceeds_heartbeat(config, &parsed, kind)?;
    }
    match parsed.get("errors.deadletterqueue.topic.name") {
        Some(ConfigValue::String(topic)) if topic.starts_with("__") => Err(ConfigError::rule(
            "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'",
        )),
        _ => Ok(()),
    }
}

fn check_rack_aware_tags(settings: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    const KEY: &str = "streams.rack.aware.assignment.tags";
    let mut tags = settings
        .get(KEY)
        .map(|text| value::split_list(text))
        .unwrap_or_default();
    let all = tags.len();
    tags.sort_unstable();
    tags.dedup();
    match tags.len() == all {
        true => Ok(()),
        false => Err(ConfigError::rule(format!(
            "{KEY} must not contain duplicate tag keys."
        ))),
    }
}

fn check_bounds(config: &KafkaConfig, name: &str, value: i32) -> Result<(), ConfigError> {
    let expected = match bound_keys(name).map(|key| config.get::<i32>(&key).ok()) {
        [Some(min), Some(max)] if value < min || value > max => {
            format!("in the range {min} to {max} inclusive.")
        }
        [None, Some(max)] if value > max => format!("less than or equal to {max}"),
        [Some(min), None] if value < min => format!("greater than or equal to {min}"),
        _ => return Ok(()),
    };
    Err(ConfigError::rule(format!("{name} must be {expected}")))
}

fn check_assignor(parsed: &BTreeMap<&str, ConfigValue>) -> Result<(), ConfigError> {
    match parsed.get("streams.assignor.name") {
        Some(ConfigValue::String(name)) if name != STREAMS_ASSIGNOR => Err(ConfigError::rule(format!(
            "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors are: \
             [{STREAMS_ASSIGNOR}]."
        ))),
        _ => Ok(()),
    }
}

fn check_session_exceeds_heartbeat(
    config: &KafkaConfig,
    parsed: &BTreeMap<&str, ConfigValue>,
    kind: &str,
) -> Result<(), ConfigError> {
    let (session, heartbeat) = (
        format!("{kind}.session.timeout.ms"),
        format!("{kind}.heartbeat.interval.ms"),
    );
    let own = |name: &str| match parsed.get(name) {
        Some(ConfigValue::Int(value)) => Some(*value),
        _ => None,
    };
    if own(&session).is_none() && own(&heartbeat).is_none() {
        // The node's two defaults were compared when its configuration was built.
        return Ok(());
    }
    let in_force = |name: &str| own(name).or_else(|| config.get(&format!("group.{name}")).ok());
    if in_force(&session) <= in_force(&heartbeat) {
        return Err(ConfigError::rule(format!(
            "{session} must be greater than {heartbeat}"
        )));
    }
    Ok(())
}

/// Returns the name of the built-in assignor that an entry of `group.consumer.assignors` stands for. As in
/// Kafka, the entry may be that name or the assignor's class.
pub fn built_in_assignor(entry: &str) -> Option<&'static str> {
    match entry {
        "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some("range"),
        "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some("uniform"),
        _ => None,
    }
}

#[cfg(test)]
#[path = "group_config_test.rs"]
mod group_config_test;
