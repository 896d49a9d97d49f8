//! Validates and applies changes to a running node's configs (`DynamicBrokerConfig`). Pure.
//!
//! The broker that is asked checks a change against the configuration that would result. A key that asks for
//! a feature which kavka lacks is refused here, as it is at the start. A change that is sent straight to a
//! controller gets none of these checks, as in Kafka.
//!
//! Stored configs may still be unusable on this node, so `effective` leaves those out when it applies them.

use std::collections::BTreeMap;
use std::fmt;

use super::definition::{ConfigDefinition, ConfigKey, ConfigType, UpdateMode};
use super::java::java_order::sort_as_java_hash_map;
use super::listener_changes::{LISTENERS, PROTOCOL_MAP};
use super::listeners::LISTENER_LIMITS;
use super::value::{self, ConfigValue};
use super::{
    ConfigError, KafkaConfig, ListenerSettings, group_config, listener_changes, providers, support, tiering,
};

/// This key of the file names the stored configs that the node leaves out.
pub const IGNORED_CONFIGS: &str = "kavka.stored.configs.ignored";

/// The values of `for_one_broker`.
const FOR_ONE_BROKER: bool = true;
const FOR_CLUSTER: bool = false;

/// Security configs that make sense for a listener only (`SslConfigs.RECONFIGURABLE_CONFIGS`).
pub(super) const DYNAMIC_SECURITY_CONFIGS: &[&str] = &[
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Keys that may be given for one listener and for the whole cluster.
pub(super) const CLUSTER_LEVEL_LISTENER_CONFIGS: &[&str] = &[
    "max.connections",
    "max.connection.creation.rate",
    "num.network.threads",
];

/// One change may at most double or halve the size of these pools.
const THREAD_POOLS: &[&str] = &[
    "num.io.threads",
    "num.network.threads",
    "num.replica.fetchers",
    "num.recovery.threads.per.data.dir",
    "background.threads",
    "remote.log.reader.threads",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
];

/// Finds the definition of a key that can be changed, with or without a listener's prefix.
fn dynamic_key(name: &str) -> Option<&'static ConfigKey> {
    support::base_key(name)
        .filter(|key| key.update_mode != UpdateMode::ReadOnly)
        .or_else(|| ConfigDefinition::broker_dynamic_only().get(name))
}

fn is_read_only(name: &str) -> bool {
    ConfigDefinition::broker()
        .get(name)
        .is_some_and(|key| key.update_mode == UpdateMode::ReadOnly)
}

fn is_per_broker(name: &str) -> bool {
    let key = ConfigDefinition::broker().get(name);
    let is_per_broker_key = key.is_some_and(|key| key.update_mode == UpdateMode::PerBroker);
    let is_per_listener_key = support::without_listener_prefix(name)
        .is_some_and(|base| !CLUSTER_LEVEL_LISTENER_CONFIGS.contains(&base));
    is_per_broker_key || is_per_listener_key
}

/// True for a key that a running broker changes only if it has a listener's prefix.
pub fn needs_listener_prefix(name: &str) -> bool {
    DYNAMIC_SECURITY_CONFIGS.contains(&name)
}

/// If `name` has a listener's prefix and a running broker can change it, this is the key without the prefix.
pub fn changeable_for_listener(name: &str) -> Option<&str> {
    support::without_listener_prefix(name).filter(|base| {
        let is_of_a_listener = base.starts_with("ssl.")
            || support::is_sasl_key(base)
            || CLUSTER_LEVEL_LISTENER_CONFIGS.contains(base);
        is_of_a_listener && dynamic_key(base).is_some()
    })
}

/// `proposed` holds all dynamic configs of this broker (`for_one_broker`) or of the cluster's default. The
/// other level is taken from `current`. The error's text is sent to the client.
pub fn validate_change(
    current: &KafkaConfig,
    proposed: &BTreeMap<String, String>,
    for_one_broker: bool,
) -> Result<KafkaConfig, ConfigError> {
    refuse_names(proposed, is_read_only, "Cannot update these configs dynamically")?;
    refuse_names(
        proposed,
        |name| DYNAMIC_SECURITY_CONFIGS.contains(&name),
        "These security configs can be dynamically updated only per-listener using the listener prefix",
    )?;
    for (name, text) in proposed {
        check_value(name, text)?;
        // A list in the file may repeat an entry, so only a new value is checked for repetitions.
        if current.original(name) != Some(text.as_str()) {
            refuse_repeated_entries(name, text)?;
        }
    }
    if !for_one_broker {
        refuse_names(
            proposed,
            is_per_broker,
            "Cannot update these configs at default cluster level, broker id must be specified",
        )?;
    }
    let stored = match for_one_broker {
        true => current.dynamic_broker(),
        false => current.dynamic_default(),
    };
    refuse_unsupported(current, stored, proposed)?;
    providers::refuse_declaration_in(proposed)?;
    check_connection_overrides(proposed)?;
    if proposed.get("log.cleaner.threads").map(String::as_str) == Some("0") {
        // Kafka divides the cleaner's buffer by this number, and answers with the exception's text.
        return Err(ConfigError::rule("/ by zero"));
    }
    // The result must be a valid configuration by itself, and then one that the running node can change to.
    let combined = match for_one_broker {
        true => current.with_dynamic_unchecked(current.dynamic_default(), proposed),
        false => current.with_dynamic_unchecked(proposed, current.dynamic_broker()),
    };
    let changed = combined.map_err(listener_changes::as_answer)?;
    group_config::check_changed_defaults(&changed, proposed)?;
    check_reconfiguration(current, &changed)?;
    refuse_ignored_logins(current, stored, proposed)?;
    Ok(changed)
}

/// An open listener of the file keeps the file's settings for logins. Whoever changes a password or demands
/// certificates must not believe that this has locked anybody out.
fn refuse_ignored_logins(
    current: &KafkaConfig,
    stored: &BTreeMap<String, String>,
    proposed: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let applies_stored_sasl: bool = current.get("kavka.stored.sasl.settings.enable")?;
    for (name, text) in proposed {
        let Some(key) = support::base_key(name).map(|key| key.name) else {
            continue;
        };
        let is_of_sasl = support::is_sasl_key(key) && !applies_stored_sasl;
        let is_new = stored.get(name) != Some(text) && current.file_properties().get(name) != Some(text);
        if !is_new || !(is_of_sasl || key == "ssl.client.auth") {
            continue;
        }
        for endpoint in current.without_dynamic()?.listeners {
            let (listener, protocol) = (endpoint.listener_name, endpoint.security_protocol);
            let is_for_it = name == key || name.starts_with(&listener_changes::prefix_of(&listener));
            let has_use_for_it = if is_of_sasl {
                protocol.uses_sasl()
            } else {
                protocol.uses_tls()
            };
            if is_for_it && has_use_for_it && listener_changes::find(&current.listeners, &listener).is_some()
            {
                return Err(ConfigError::rule(format!(
                    "The listener {listener} would not apply {name}, and would admit the same clients as \
                     before. Change the node's properties file, and restart it."
                )));
            }
        }
    }
    Ok(())
}

/// A key whose feature kavka lacks blocks the change, even if it was `stored` before. Only an unchanged key
/// of a Java metric reporter is let through, because no safety depends on it.
fn refuse_unsupported(
    current: &KafkaConfig,
    stored: &BTreeMap<String, String>,
    proposed: &BTreeMap<String, String>,
) -> Result<(), ConfigError> {
    let mut to_check = proposed.clone();
    to_check.retain(|name, text| {
        let is_changed = stored.get(name) != Some(&*text);
        // Only the keys of metric reporters have a waiver, a setting that lets the node run without them.
        let is_of_reporter = support::waiver_of(name).is_some();
        is_changed || !is_of_reporter
    });
    support::refuse_unsupported_in(&to_check, current.file_properties())
}

fn refuse_names(
    proposed: &BTreeMap<String, String>,
    is_refused: impl Fn(&str) -> bool,
    message: &str,
) -> Result<(), ConfigError> {
    let mut refused: Vec<&str> = proposed
        .keys()
        .map(String::as_str)
        .filter(|name| is_refused(name))
        .collect();
    if refused.is_empty() {
        return Ok(());
    }
    sort_as_java_hash_map(&mut refused, |name| name);
    Err(ConfigError::rule(format!("{message}: [{}]", refused.join(", "))))
}

/// Parses `text` as a value of the key `name`. As in Kafka, an unknown key accepts any value.
fn check_value(name: &str, text: &str) -> Result<ConfigValue, ConfigError> {
    match dynamic_key(name) {
        Some(key) => value::parse(key, text),
        None => Ok(ConfigValue::Null),
    }
}

fn refuse_repeated_entries(name: &str, text: &str) -> Result<(), ConfigError> {
    let Some(key) = dynamic_key(name).filter(|key| key.config_type == ConfigType::List) else {
        return Ok(());
    };
    let entries = value::split_list(text);
    match entries.len() == value::distinct(entries).len() {
        true => Ok(()),
        false => Err(ConfigError::rule(format!(
            "Configuration '{}' values must not be duplicated.",
            key.name
        ))),
    }
}

/// Each entry must have the form `host:count`. The error has the text of Java's `NumberFormatException`.
fn check_connection_overrides(proposed: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    let text = proposed.get("max.connections.per.ip.overrides");
    for entry in text.map(|text| value::split_text(text)).unwrap_or_default() {
        let count = entry.rsplit_once(':').map_or("", |(_, count)| count);
        if count.trim().parse::<i32>().is_err() {
            return Err(ConfigError::rule(format!("For input string: \"{count}\"")));
        }
    }
    Ok(())
}

/// Refuses a change in Kafka's words.
fn refuse_change(message: String) -> Result<(), ConfigError> {
    Err(ConfigError::rule(format!(
        "Invalid value org.apache.kafka.common.config.ConfigException: {message} for configuration Invalid dynamic \
         configuration"
    )))
}

/// Checks the rules that compare the new configuration with the running one.
fn check_reconfiguration(current: &KafkaConfig, changed: &KafkaConfig) -> Result<(), ConfigError> {
    if let Err(message) = listener_changes::check(current, changed) {
        return refuse_change(message);
    }
    for endpoint in &changed.listeners {
        for key in LISTENER_LIMITS {
            let limit =
                |config: &KafkaConfig| ListenerSettings::new(config, &endpoint.listener_name).get::<i32>(key);
            if limit(changed)? == 0 && limit(current)? != 0 {
                return refuse_change(format!("Invalid {key} 0"));
            }
        }
    }
    if let Err(error) = tiering::checks::check_change(current, changed) {
        return refuse_change(error.to_string());
    }
    check_thread_counts(current, changed)
}

fn check_thread_counts(current: &KafkaConfig, changed: &KafkaConfig) -> Result<(), ConfigError> {
    for key in THREAD_POOLS {
        let (before, after): (i32, i32) = (current.get(key)?, changed.get(key)?);
        let failed = format!("Dynamic thread count update validation failed for {key}={after}");
        if after < before / 2 {
            return refuse_change(format!(
                "{failed}, value should be at least half the current value {before}"
            ));
        }
        if after > before.saturating_mul(2) {
            return refuse_change(format!(
                "{failed}, value should not be greater than double the current value {before}"
            ));
        }
    }
    let (before, after) = (current.log_cleaner_threads, changed.log_cleaner_threads);
    if after < before / 2 {
        return refuse_change(format!(
            "Log cleaner threads cannot be reduced to less than half the current value {before}"
        ));
    }
    if after > before.saturating_mul(2) {
        return refuse_change(format!(
            "Log cleaner threads cannot be increased to more than double the current value {before}"
        ));
    }
    Ok(())
}

/// A stored dynamic config that is not in force. The value is omitted, because it may be a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    pub key: String,
    pub for_one_broker: bool,
    pub reason: String,
}

impl LeftOut {
    fn new(key: &str, for_one_broker: bool, reason: impl Into<String>) -> Self {
        Self {
            key: key.to_owned(),
            for_one_broker,
            reason: reason.into(),
        }
    }

    fn refused(key: &str, for_one_broker: bool, error: &ConfigError) -> Self {
        // The text of an error could show a password, or the value of an unknown key.
        let is_public = dynamic_key(key).is_some_and(|key| key.config_type != ConfigType::Password);
        let reason = match is_public {
            true => error.without_value(),
            false => "its value is refused".to_owned(),
        };
        Self::new(key, for_one_broker, reason)
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.for_one_broker {
            true => "this broker",
            false => "the cluster",
        };
        write!(f, "{} of {level}: {}", self.key, self.reason)
    }
}

/// Drops the stored configs that a broker cannot use (`fromPersistentProps`).
pub fn usable(stored: &BTreeMap<String, String>, for_one_broker: bool) -> BTreeMap<String, String> {
    filter_usable(stored, for_one_broker, &mut Vec::new())
}

fn filter_usable(
    stored: &BTreeMap<String, String>,
    for_one_broker: bool,
    left_out: &mut Vec<LeftOut>,
) -> BTreeMap<String, String> {
    let mut usable = BTreeMap::new();
    for (name, text) in stored {
        match why_unusable(name, text, for_one_broker) {
            Some(reason) => left_out.push(reason),
            None => {
                usable.insert(name.clone(), text.clone());
            }
        }
    }
    usable
}

fn why_unusable(name: &str, text: &str, for_one_broker: bool) -> Option<LeftOut> {
    let left_out = |reason: &str| Some(LeftOut::new(name, for_one_broker, reason));
    if is_read_only(name) {
        return left_out("it cannot be changed while the node runs");
    }
    if DYNAMIC_SECURITY_CONFIGS.contains(&name) {
        return left_out("it can be changed for one listener only");
    }
    if !for_one_broker && is_per_broker(name) {
        return left_out("it can be changed for one broker only");
    }
    let is_limit = dynamic_key(name).is_some_and(|key| LISTENER_LIMITS.contains(&key.name));
    if is_limit && text.trim().parse() == Ok(0) {
        return left_out("with 0, no tool could connect to undo it");
    }
    let error = check_value(name, text).err()?;
    Some(LeftOut::refused(name, for_one_broker, &error))
}

#[derive(Debug)]
pub struct Effective {
    pub config: KafkaConfig,
    pub left_out: Vec<LeftOut>,
}

/// Overrides the file with the cluster's defaults and then with the broker's own configs. If they conflict,
/// as few keys as possible are left out, so that one bad value does not lift unrelated limits.
pub fn effective(
    file: &KafkaConfig,
    cluster_default: &BTreeMap<String, String>,
    own: &BTreeMap<String, String>,
) -> Effective {
    let mut left_out = Vec::new();
    let mut default = filter_usable(cluster_default, FOR_CLUSTER, &mut left_out);
    let mut own = filter_usable(own, FOR_ONE_BROKER, &mut left_out);
    drop_stale_cordons(file, &mut own, &mut left_out);
    for (for_one_broker, level) in [(FOR_CLUSTER, &mut default), (FOR_ONE_BROKER, &mut own)] {
        for name in ignored_configs(file) {
            if level.remove(&name).is_some() {
                left_out.push(LeftOut::new(
                    &name,
                    for_one_broker,
                    format!("{IGNORED_CONFIGS} names it"),
                ));
            }
        }
        for (name, text) in level {
            if let Some(bound) = group_config::capped_default(file, name, text) {
                *text = bound.to_string();
                let reason = format!("this node's bound of {bound} applies in its place");
                left_out.push(LeftOut::new(name, for_one_broker, reason));
            }
        }
    }
    let config = match file.with_dynamic(&default, &own) {
        Ok(config) => config,
        Err(_) => key_by_key(file, default, own, &mut left_out),
    };
    Effective { config, left_out }
}

pub fn ignored_configs(config: &KafkaConfig) -> Vec<String> {
    config.get(IGNORED_CONFIGS).unwrap_or_default()
}

/// A cordon outlives the removal of its disk from `log.dirs`. The cordons of the other disks stay in force.
fn drop_stale_cordons(file: &KafkaConfig, own: &mut BTreeMap<String, String>, left_out: &mut Vec<LeftOut>) {
    const KEY: &str = "cordoned.log.dirs";
    let Some(text) = own.get_mut(KEY) else { return };
    let is_log_dir = |path: &String| file.log_dirs.iter().any(|dir| dir.as_os_str() == path.as_str());
    let (kept, stale): (Vec<_>, Vec<_>) = value::split_list(text).into_iter().partition(is_log_dir);
    if !kept.is_empty() && !stale.is_empty() {
        *text = kept.join(",");
        let reason = format!(
            "log.dirs lacks {}, so only the other entries apply",
            stale.join(", ")
        );
        left_out.push(LeftOut::new(KEY, FOR_ONE_BROKER, reason));
    }
}

struct StoredSetting {
    for_one_broker: bool,
    name: String,
    text: String,
}

/// Finds the keys that fit together by adding them one by one, the cluster's first. One key may depend on
/// another, so the refused ones are tried again until a round accepts none. Those left then go to `left_out`.
fn key_by_key(
    file: &KafkaConfig,
    default: BTreeMap<String, String>,
    own: BTreeMap<String, String>,
    left_out: &mut Vec<LeftOut>,
) -> KafkaConfig {
    let own_protocol_map = own.get(PROTOCOL_MAP).cloned();
    let mut remaining = Vec::new();
    for (for_one_broker, level) in [(FOR_CLUSTER, default), (FOR_ONE_BROKER, own)] {
        for (name, text) in level {
            remaining.push(StoredSetting {
                for_one_broker,
                name,
                text,
            });
        }
    }
    let mut config = file.clone();
    loop {
        let count_before = remaining.len();
        let mut refused = Vec::new();
        for setting in std::mem::take(&mut remaining) {
            match with_setting(file, &config, &setting, own_protocol_map.as_deref()) {
                Ok(fitting) => config = fitting,
                Err(error) => {
                    refused.push(LeftOut::refused(&setting.name, setting.for_one_broker, &error));
                    remaining.push(setting);
                }
            }
        }
        if remaining.len() == count_before || remaining.is_empty() {
            left_out.append(&mut refused);
            return config;
        }
    }
}

/// Combines `file` with the dynamic configs of `accepted` and with one more setting. `own_protocol_map` is
/// this broker's stored value of `PROTOCOL_MAP`, which `accepted` need not hold yet.
fn with_setting(
    file: &KafkaConfig,
    accepted: &KafkaConfig,
    setting: &StoredSetting,
    own_protocol_map: Option<&str>,
) -> Result<KafkaConfig, ConfigError> {
    let mut default = accepted.dynamic_default().clone();
    let mut own = accepted.dynamic_broker().clone();
    let level = match setting.for_one_broker {
        true => &mut own,
        false => &mut default,
    };
    level.insert(setting.name.clone(), setting.text.clone());
    let alone = file.with_dynamic(&default, &own);
    if alone.is_ok() || setting.name != LISTENERS {
        return alone;
    }
    // The list of listeners and the map of their protocols may each need the other, so they are also tried
    // together. If that fails too, the error is that of the list alone.
    if let Some(text) = own_protocol_map {
        own.insert(PROTOCOL_MAP.to_owned(), text.to_owned());
    }
    file.with_dynamic(&default, &own).or(alone)
}

/// The changed keys that take effect only when they are put in the file and the node is restarted.
pub fn waiting_for_restart(file: &KafkaConfig, now: &KafkaConfig) -> Vec<&'static str> {
    // A listener of the quorum, or one that the file advertises, cannot change while the node runs.
    let mut unchangeable = file
        .listeners
        .iter()
        .filter(|endpoint| listener_changes::is_fixed(file, &endpoint.listener_name));
    if unchangeable.any(|endpoint| !now.listeners.contains(endpoint)) {
        vec![LISTENERS]
    } else if now.advertised_broker_listeners.len() > file.advertised_broker_listeners.len() {
        // Without `advertised.listeners`, an added listener counts as advertised. But clients learn of it
        // only after a restart, because the broker has registered with the old ones.
        vec!["advertised.listeners"]
    } else {
        Vec::new()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListChange {
    Append,
    Subtract,
}

/// Appends to or subtracts from the list `name`. Without a `current` value it starts from the default.
pub fn changed_list(
    current: Option<&String>,
    name: &str,
    change: ListChange,
    value: &str,
) -> Result<String, ConfigError> {
    let Some(key) = ConfigDefinition::broker().get(name) else {
        return Err(ConfigError::rule(format!("Unknown config name: {name}")));
    };
    if key.config_type != ConfigType::List {
        let change = match change {
            ListChange::Append => "append",
            ListChange::Subtract => "subtract",
        };
        return Err(ConfigError::rule(format!(
            "Config value {change} is not allowed for config key: {name}"
        )));
    }
    let current = current.map(String::as_str).or(key.default).unwrap_or_default();
    let mut entries: Vec<&str> = current.split(',').filter(|entry| !entry.is_empty()).collect();
    match change {
        ListChange::Append => {
            let added = value.split(',').filter(|entry| !entries.contains(entry));
            let added: Vec<&str> = added.collect();
            entries.extend(added);
        }
        ListChange::Subtract => {
            for entry in value.split(',') {
                if let Some(position) = entries.iter().position(|known| *known == entry) {
                    entries.remove(position);
                }
            }
        }
    }
    Ok(entries.join(","))
}

/// The text of a refused change, as Kafka answers it.
pub fn message_of(error: &ConfigError) -> String {
    match error {
        ConfigError::Requirement { message } => format!("requirement failed: {message}"),
        error => error.to_string(),
    }
}

#[cfg(test)]
#[path = "dynamic_config_test.rs"]
mod dynamic_config_test;
