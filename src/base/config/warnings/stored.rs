//! The warnings about the configs that are stored in the metadata log. Pure.

use std::collections::BTreeMap;

use super::file::{KeyRemark, remark_on_defined_key};
use super::is_same;
use crate::definition::{ConfigDefinition, ConfigKey, topic_synonym};
use crate::dynamic_config::{self, DYNAMIC_SECURITY_CONFIGS};
use crate::support::{self, LISTENER_PREFIX};
use crate::topic_guards::check_spelling;
use crate::topic_guards::protected_topics::PROTECTED_TOPICS;
use crate::{KafkaConfig, describe, providers};

/// `now` is the configuration in force, and `file` that of the properties file alone.
pub fn of_node(file: &KafkaConfig, now: &KafkaConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for (level, stored) in [
        ("the cluster", now.dynamic_default()),
        ("this node", now.dynamic_broker()),
    ] {
        for (name, text) in stored {
            let remark = match support::base_key(name) {
                Some(key) => remark_on_stored_key(file, now, key, name, text),
                None => remark_on_unknown_key(name),
            };
            warnings.extend(remark.map(|remark| format!("{name} is stored for {level}. {remark}")));
        }
    }
    for name in dynamic_config::waiting_for_restart(file, now) {
        warnings.push(format!(
            "The stored listeners change {name} only when they are in the file too, and the node has restarted."
        ));
    }
    let of_file = file.file_properties().iter();
    warnings.extend(of_file.filter_map(|(name, text)| overruled_in_file(file, now, name, text)));
    warnings
}

fn remark_on_stored_key(
    file: &KafkaConfig,
    now: &KafkaConfig,
    key: &ConfigKey,
    name: &str,
    text: &str,
) -> Option<String> {
    // Such a class is a trouble of its own.
    if support::is_security_class(name, text) || file.original(name) == Some(text) {
        return None;
    }
    if let Err(error) = check_spelling(name, text, "") {
        return Some(format!("{error}."));
    }
    let is_of_listener_in_file = file.listeners.iter().any(|endpoint| {
        name.starts_with(&format!(
            "{LISTENER_PREFIX}{}.",
            endpoint.listener_name.to_lowercase()
        ))
    });
    let is_tls_option = key.name.starts_with("ssl.") && !DYNAMIC_SECURITY_CONFIGS.contains(&key.name);
    let is_own_of_controller = !file.is_broker() && now.dynamic_broker().contains_key(name);
    let remark = match remark_on_defined_key(now, key, name, text) {
        _ if support::refusal_of(name, text).is_some() => "kavka cannot run Java classes.",
        KeyRemark::Warning(warning) => return Some(warning),
        KeyRemark::Neglected => "kavka accepts it, but does not act on it.",
        _ if name == providers::KEY => "A node reads this key only from its file.",
        _ if is_own_of_controller && name.starts_with("max.connections.per.ip") => {
            "A controller reads this key only from its file."
        }
        _ if is_tls_option && (is_of_listener_in_file || name == key.name) => {
            "Of the TLS settings, only the stores change while a node runs, so put it into the file too."
        }
        KeyRemark::Nothing => return None,
    };
    Some(remark.to_owned())
}

fn remark_on_unknown_key(name: &str) -> Option<String> {
    if ConfigDefinition::broker_dynamic_only().get(name).is_some() {
        return None;
    }
    Some(match topic_synonym(name) {
        Some(synonym) => format!("It is ignored: it is a topic's key, and the node's is {synonym}."),
        None => "It is ignored: the key is misspelled, or counts only in the file.".to_owned(),
    })
}

fn overruled_in_file(file: &KafkaConfig, now: &KafkaConfig, name: &str, text: &str) -> Option<String> {
    let key = ConfigDefinition::broker().get(name)?;
    let stored_name = *describe::broker_synonyms(name).first()?;
    let stored = (now.dynamic_broker().get(stored_name)).or(now.dynamic_default().get(stored_name))?;
    // Stored values do not simply replace these, and each has a warning of its own.
    let is_special = ["listener", "sasl.", "ssl.", providers::KEY]
        .iter()
        .any(|start| name.starts_with(start));
    // The file may give these in hours or minutes.
    let (before, after) = (&file.log_config, &now.log_config);
    let is_unchanged = match stored_name {
        "log.retention.ms" => before.retention_ms == after.retention_ms,
        "log.roll.ms" => before.segment_ms == after.segment_ms,
        _ => is_same(key, text, Some(stored)),
    };
    // `kavka init` writes this into each file, and the stored value is the way to switch it.
    let is_switch = name == "kavka.self.healing";
    // A topic is protected if either list names it.
    let adds_up = name == PROTECTED_TOPICS;
    if is_special || is_switch || adds_up || describe::is_sensitive(name) || is_unchanged {
        return None;
    }
    let warning = format!("{name}={text} in the file is overruled by the stored {stored_name}={stored}.");
    if name == "min.insync.replicas"
        && file.min_insync_replicas > now.min_insync_replicas
        && !now.dynamic_broker().contains_key(name)
    {
        return Some(format!(
            "{warning} A new cluster stores the value of its first controller. If you want the file's value, \
             store it with the flags `--alter --broker-defaults` of `kavka configs`."
        ));
    }
    // Kafka's stock files spell out many defaults, which nobody has chosen.
    (!is_same(key, text, key.default)).then_some(warning)
}

/// Says why a config has no effect. `configs` are all those of its topic.
pub fn why_topic_ignores(name: &str, configs: &BTreeMap<String, String>) -> Option<&'static str> {
    let Some(key) = ConfigDefinition::topic().get(name) else {
        return Some("Apache Kafka 4.4 no longer has this key");
    };
    let is_tiered = || {
        let text = configs.get("remote.storage.enable");
        text.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
    };
    let reason = match name {
        "preallocate" => "kavka always reserves the space of a segment in steps",
        "local.retention.ms" | "local.retention.bytes" | "remote.copy.lag.ms" | "remote.copy.lag.bytes"
            if !is_tiered() =>
        {
            "it needs remote.storage.enable=true"
        }
        _ => return None,
    };
    (!is_same(key, configs.get(name)?, key.default)).then_some(reason)
}

pub fn why_group_ignores(name: &str) -> Option<&'static str> {
    match name {
        "streams.num.warmup.replicas" => Some("no warm-up tasks are assigned"),
        _ if name.ends_with(".assignor.offload.enable") => Some("assignors have no threads of their own"),
        _ => None,
    }
}
