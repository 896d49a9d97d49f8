//! Builds a node's configuration from the command line. Without a file, the built-in defaults adapt to the
//! overrides, so that a start never fails over a key that the user did not set.

use std::collections::BTreeMap;
use std::path::Path;

use super::CliError;
use kavka_concepts::meta_properties::META_PROPERTIES_NAME;
use kavka_config::value::split_list;
use kavka_config::{KafkaConfig, development_properties};
use kavka_telemetry::warn;

pub(super) fn load(file: Option<&Path>, overrides: &[(String, String)]) -> Result<KafkaConfig, CliError> {
    if file.is_some() {
        return Ok(KafkaConfig::load(file, overrides)?);
    }
    Ok(KafkaConfig::from_properties(without_file(overrides))?)
}

/// The properties of a node that is started without a file.
pub(super) fn without_file(overrides: &[(String, String)]) -> BTreeMap<String, String> {
    let mut node: BTreeMap<String, String> = overrides.iter().cloned().collect();
    let mut defaults = development_properties();
    set_default_log_dir(&mut node, &defaults.remove("log.dirs").unwrap_or_default());
    let is_controller = node
        .get("process.roles")
        .is_none_or(|roles| roles.contains("controller"));
    let has_default_controller = is_controller && !node.contains_key("controller.listener.names");
    if let Some(listeners) = node.get_mut("listeners") {
        adapt_to_listeners(&mut defaults, listeners);
        if has_default_controller && controller_address(listeners).is_none() {
            listeners.push_str(",CONTROLLER://localhost:9093");
        }
    }
    defaults.extend(node);
    defaults
}

/// Makes the node advertise the given `listeners` if it must, and bootstrap from its own controller listener.
fn adapt_to_listeners(defaults: &mut BTreeMap<String, String>, listeners: &str) {
    if listeners.contains("://0.0.0.0:") {
        defaults.insert(
            "advertised.listeners".to_owned(),
            advertisable(listeners).join(","),
        );
    }
    if let Some(address) = controller_address(listeners) {
        let lacks_host = address.starts_with(':');
        let server = if lacks_host {
            format!("localhost{address}")
        } else {
            address
        };
        defaults.insert("controller.quorum.bootstrap.servers".to_owned(), server);
    }
}

/// The entries of `listeners`, with the empty host in place of 0.0.0.0. Both mean every interface, but only
/// the empty host can be advertised (as the machine's name).
fn advertisable(listeners: &str) -> Vec<String> {
    split_list(&listeners.replace("://0.0.0.0:", "://:"))
}

/// The `host:port` of the listener CONTROLLER.
fn controller_address(listeners: &str) -> Option<String> {
    let entries = advertisable(listeners);
    let mut endpoints = entries.iter().filter_map(|entry| entry.split_once("://"));
    let (_, address) = endpoints.find(|(name, _)| name.eq_ignore_ascii_case("CONTROLLER"))?;
    Some(address.to_owned())
}

/// Sets `log.dirs` to `default` unless `log.dirs` or `log.dir` names a directory.
///
/// Earlier releases ignored `log.dir` here, and may have left data in `default`. So `default` wins over
/// `log.dir` if it alone holds data.
pub(super) fn set_default_log_dir(node: &mut BTreeMap<String, String>, default: &str) {
    let is_formatted = |dir: &str| Path::new(dir).join(META_PROPERTIES_NAME).exists();
    if node.contains_key("log.dirs") {
        return;
    }
    if let Some(dirs) = node.get("log.dir") {
        let has_data_elsewhere = is_formatted(default) && Path::new(dirs) != Path::new(default);
        if !has_data_elsewhere {
            return;
        }
        if split_list(dirs).iter().any(|dir| is_formatted(dir)) {
            warn!("Both {default} and log.dir={dirs} hold a node's data. log.dir is used.");
            return;
        }
        warn!("The node's data is in {default}, so the empty log.dir={dirs} is not used.");
    }
    node.insert("log.dirs".to_owned(), default.to_owned());
}

#[cfg(test)]
mod node_config_test {
    use super::*;

    #[test]
    fn defaults_follow_overridden_listeners() {
        for listeners in [
            "PLAINTEXT://:9092",
            "PLAINTEXT://0.0.0.0:9092",
            "PLAINTEXT://:1, controller://:2",
            "PLAINTEXT://:1,CONTROLLER://127.0.0.1:2",
        ] {
            let config = load(None, &[("listeners".to_owned(), listeners.to_owned())]).unwrap();
            assert!(crate::first_start::bootstraps_from_itself(&config), "{listeners}");
            assert_eq!(config.advertised_broker_listeners[0].host, "");
        }
    }

    #[test]
    fn log_dir_wins_over_the_default_unless_only_the_default_has_data() {
        let [named, default] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let uses_default = || {
            let mut node = [("log.dir".to_owned(), named.path().display().to_string())].into();
            set_default_log_dir(&mut node, default.path().to_str().unwrap());
            node.contains_key("log.dirs")
        };
        assert!(!uses_default());
        std::fs::write(default.path().join(META_PROPERTIES_NAME), "").unwrap();
        assert!(uses_default());
        std::fs::write(named.path().join(META_PROPERTIES_NAME), "").unwrap();
        assert!(!uses_default());
    }
}
