//! The rules for a change of `listeners` on a running broker (Kafka's `DynamicListenerConfig`). Pure.
//!
//! Listeners are told apart by name. The advertised listeners and those of the quorum are fixed.

use std::collections::BTreeMap;

use super::dynamic_config::{CLUSTER_LEVEL_LISTENER_CONFIGS, DYNAMIC_SECURITY_CONFIGS};
use super::{ConfigError, KafkaConfig, listeners, support, value};
use crate::listeners::{Endpoint, SecurityProtocol};

pub const LISTENERS: &str = "listeners";
pub(super) const PROTOCOL_MAP: &str = "listener.security.protocol.map";

pub fn is_fixed(file: &KafkaConfig, name: &str) -> bool {
    file.controller_listener_names.iter().any(|known| known == name)
        || find(&file.advertised_broker_listeners, name).is_some()
}

pub fn find<'a>(endpoints: &'a [Endpoint], name: &str) -> Option<&'a Endpoint> {
    endpoints.iter().find(|endpoint| endpoint.listener_name == name)
}

pub(super) fn prefix_of(name: &str) -> String {
    format!("listener.name.{}.", name.to_lowercase())
}

/// Refuses a change of the security protocol of a listener for which `is_kept` is true, or of the one by
/// which the node reaches the controllers.
pub(super) fn check_protocols(
    before: &KafkaConfig,
    changed: &KafkaConfig,
    is_kept: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let bound = before.listeners.iter().map(|endpoint| &*endpoint.listener_name);
    let kept = bound.filter(|name| is_kept(name));
    for name in kept.chain([before.controller_listener_name()]) {
        let protocol = changed.listener_security_protocol_map.get(name);
        if protocol.is_some() && protocol != before.listener_security_protocol_map.get(name) {
            return Err(format!(
                "Security protocol cannot be updated for existing listener ListenerName({name})"
            ));
        }
    }
    Ok(())
}

/// Compares a requested configuration with the running one. The error is Kafka's text.
pub(super) fn check(current: &KafkaConfig, changed: &KafkaConfig) -> Result<(), String> {
    let is_kept = |name: &str| find(&changed.listeners, name).is_some();
    // Like Kafka, this compares the keys of a listener only if the list or the map of protocols changes.
    let changes_list_or_map = [LISTENERS, PROTOCOL_MAP]
        .iter()
        .any(|key| current.original(key) != changed.original(key));
    if changes_list_or_map {
        let advertised = &current.advertised_broker_listeners;
        if !advertised.iter().all(|endpoint| is_kept(&endpoint.listener_name)) {
            return Err(format!(
                "Advertised listeners '{}' must be a subset of listeners '{}'",
                as_scala_set(advertised),
                as_scala_set(&changed.listeners)
            ));
        }
        for name in current.listeners.iter().map(|endpoint| &*endpoint.listener_name) {
            if is_kept(name) && unchangeable_keys(current, name) != unchangeable_keys(changed, name) {
                return Err(format!(
                    "Configs cannot be updated dynamically for existing listener ListenerName({name}), restart \
                     broker or create a new listener for update"
                ));
            }
        }
    }
    check_protocols(current, changed, is_kept)
}

fn as_scala_set(endpoints: &[Endpoint]) -> String {
    let names = endpoints
        .iter()
        .map(|endpoint| format!("ListenerName({})", endpoint.listener_name));
    format!("Set({})", names.collect::<Vec<_>>().join(", "))
}

/// The keys of one listener that cannot change while it is open, with their values.
fn unchangeable_keys<'a>(config: &'a KafkaConfig, name: &str) -> BTreeMap<&'a str, &'a str> {
    let prefix = prefix_of(name);
    let sources = [
        config.file_properties(),
        config.dynamic_default(),
        config.dynamic_broker(),
    ];
    let own = sources
        .into_iter()
        .flatten()
        .filter_map(|(key, text)| Some((key.strip_prefix(&prefix)?, text.as_str())));
    own.filter(|(key, _)| {
        !DYNAMIC_SECURITY_CONFIGS.contains(key) && !CLUSTER_LEVEL_LISTENER_CONFIGS.contains(key)
    })
    .collect()
}

/// Words a fault in the list of `listeners` as Kafka does in its answer to a request.
pub(super) fn as_answer(error: ConfigError) -> ConfigError {
    match error {
        ConfigError::InvalidValue { key, value, expected } if key == LISTENERS => ConfigError::rule(format!(
            "Error creating broker listeners from '{value}': {expected}"
        )),
        error => error,
    }
}

/// Fails if the listener `endpoint` could have less protection than was asked for, because one of the
/// broker's `stored` configs is not in force. `file` is the configuration of the properties file, and `now`
/// is the running one. The error names no value, because a value may be a secret.
pub fn check_protection(
    file: &KafkaConfig,
    now: &KafkaConfig,
    stored: &BTreeMap<String, String>,
    endpoint: &Endpoint,
) -> Result<(), ConfigError> {
    let (name, protocol) = (&endpoint.listener_name, endpoint.security_protocol);
    let is_in_force = |key: &str| now.dynamic_broker().contains_key(key);
    let not_in_force = |key: &str| Err(ConfigError::rule(format!("the stored {key} is not in force")));
    let is_of_file = file.listeners.contains(endpoint);
    // A stored map of protocols that was left out must not ask for another protocol than the listener has.
    if let Some(text) = stored.get(PROTOCOL_MAP)
        && !is_in_force(PROTOCOL_MAP)
    {
        let is_as_asked = match protocol_in(text, name) {
            Some(asked) => asked == protocol,
            // Nobody can tell what was asked for, so only a listener of the file may open.
            None => is_of_file,
        };
        if !is_as_asked {
            return not_in_force(PROTOCOL_MAP);
        }
    }
    // If a stored `listeners` was left out, the file's list is in force instead. That must not bring back a
    // listener that the stored one has removed.
    if let Some(text) = stored.get(LISTENERS)
        && !is_in_force(LISTENERS)
    {
        let names_it = |entry: &String| entry.to_uppercase().starts_with(&format!("{name}://"));
        if !value::split_list(text).iter().any(names_it) {
            return not_in_force(LISTENERS);
        }
    }
    // A listener of the file has the file's protection. But with a stored `listeners`, it may have been
    // removed and added again, so its stored keys count like those of a new listener.
    if is_of_file && !stored.contains_key(LISTENERS) {
        return Ok(());
    }
    // Each stored key that may protect this listener must be in force, with a value that kavka serves.
    for (key, text) in stored.iter().filter(|(key, _)| may_protect(key, endpoint)) {
        if !is_in_force(key) || support::refusal_of(key, text).is_some() {
            return not_in_force(key);
        }
    }
    Ok(())
}

/// The protocol of the listener `name`, or `None` if the map cannot be read or lacks that name.
fn protocol_in(map_text: &str, name: &str) -> Option<SecurityProtocol> {
    let map = listeners::parse_security_protocol_map(&value::split_text(map_text)).ok()?;
    map.get(name).copied()
}

fn may_protect(key: &str, listener: &Endpoint) -> bool {
    let is_its_own = key.starts_with(&prefix_of(&listener.listener_name));
    let is_of_its_tls = listener.security_protocol.uses_tls() && key.starts_with("ssl.");
    let is_of_its_sasl = listener.security_protocol.uses_sasl() && key.starts_with("sasl.");
    is_its_own || is_of_its_tls || is_of_its_sasl || key == "principal.builder.class"
}

#[cfg(test)]
#[path = "listener_changes_test.rs"]
mod listener_changes_test;
