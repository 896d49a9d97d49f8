//! Checks the node's configuration file, and compares it with the settings that the running broker reports.

use std::collections::{BTreeMap, BTreeSet};

use super::report::{Report, Subject, some_of};
use crate::config::authorizer_config::STANDARD_AUTHORIZER;
use crate::config::describe::ConfigSource;
use crate::config::{ConfigDefinition, KafkaConfig, providers, support, value};
use crate::protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use crate::replica::RACK_AWARE_SELECTOR;
use crate::server::security;

/// Returns the configuration without the keys that kavka refuses, so that one run finds all obstacles.
pub(super) fn check_file(
    mut properties: BTreeMap<String, String>,
    report: &mut Report,
) -> Option<KafkaConfig> {
    properties.retain(|key, text| {
        let Some(reason) = objection(key, text) else {
            return true;
        };
        let advice = "Remove the key if the cluster can do without it. Otherwise keep Apache Kafka.";
        report.obstacle(Subject::Settings, format!("{key} is set, but {reason}."), advice);
        false
    });
    match KafkaConfig::from_properties(properties) {
        Ok(config) => {
            for warning in config.warnings() {
                report.note(Subject::Settings, warning);
            }
            Some(config)
        }
        Err(error) => {
            let advice = "kavka would not start with this file. The other checks run once it is corrected.";
            report.obstacle(Subject::Settings, error, advice);
            None
        }
    }
}

pub(super) fn check_security(config: &KafkaConfig, report: &mut Report) {
    if let Err(error) = security::check(config) {
        let advice = "Run the check as the node's user, and with the node's KAFKA_OPTS.";
        report.obstacle(
            Subject::Security,
            format!("kavka would not start: {error}"),
            advice,
        );
    }
}

/// Says why kavka would refuse a setting, or would start with it but serve clients differently.
fn objection(key: &str, text: &str) -> Option<String> {
    if let Err(error) = support::refuse_unsupported_in(&[(key.to_owned(), text.to_owned())].into()) {
        return Some(error.without_value());
    }
    let is_on = text.trim().eq_ignore_ascii_case("true");
    let reason = match key {
        "replica.selector.class" if !["", RACK_AWARE_SELECTOR].contains(&text.trim()) => {
            "kavka cannot load this Java class"
        }
        "authorizer.class.name" if !["", STANDARD_AUTHORIZER].contains(&text.trim()) => {
            "kavka can stand in only for StandardAuthorizer"
        }
        "group.consumer.assignors" if text.contains('.') => {
            "kavka knows only the names range and uniform, and no Java classes"
        }
        "transaction.two.phase.commit.enable" if is_on => "kavka does not serve two-phase commits",
        "zookeeper.connect" if !text.trim().is_empty() => {
            "kavka needs a cluster that has completed its migration to KRaft"
        }
        _ => return None,
    };
    Some(reason.to_owned())
}

pub(super) fn check_running(
    config: &KafkaConfig,
    running: &[DescribeConfigsResourceResult],
    report: &mut Report,
) {
    let values_from = |sources: &[ConfigSource]| -> BTreeSet<(String, String)> {
        let synonyms = running.iter().flat_map(|entry| &entry.synonyms);
        synonyms
            .filter(|synonym| sources.iter().any(|source| *source as i8 == synonym.source))
            .filter_map(|synonym| Some((synonym.name.to_string(), synonym.value.as_ref()?.to_string())))
            .collect()
    };
    let mut harmless = BTreeMap::new();
    for (key, text) in values_from(&[
        ConfigSource::DynamicBrokerConfig,
        ConfigSource::DynamicDefaultBrokerConfig,
    ]) {
        let advice = "Delete it with `kafka-configs.sh --alter --entity-type brokers --delete-config`.";
        match objection(&key, &text) {
            Some(reason) => report.obstacle(
                Subject::Settings,
                format!("{key} is set dynamically, but {reason}."),
                advice,
            ),
            None if ["listeners", providers::KEY].contains(&key.as_str())
                && config.original(&key) != Some(text.as_str()) =>
            {
                let fact = format!("{key} was changed dynamically to {text}.");
                report.obstacle(Subject::Settings, fact, "Put the same value into the file.");
            }
            None => drop(harmless.insert(key, text)),
        }
    }
    if let Some(keys) = some_of(support::neglected(&harmless)) {
        report.note(
            Subject::Settings,
            format!("kavka does not act on these dynamic configs: {keys}."),
        );
    }

    let mut started_with = values_from(&[ConfigSource::StaticBrokerConfig]);
    // Kafka fills in each of the two ids from the other.
    started_with.retain(|(key, text)| key != "broker.id" && key != "node.id" && differs(key, text, config));
    if let Some(settings) = as_settings(started_with) {
        let fact = format!(
            "The broker was started with other values than the file has: {settings}. If they came from \
             --override, give kavka and this check the same flags."
        );
        report.note(Subject::Settings, fact);
    }

    let mut defaults = values_from(&[ConfigSource::DefaultConfig]);
    defaults.retain(|(key, text)| {
        support::ACTED_ON.contains(&key.as_str())
            && config.original(key).is_none()
            && differs(key, text, config)
    });
    if let Some(settings) = as_settings(defaults) {
        let fact =
            format!("kavka has the defaults of Apache Kafka 4.4. To keep this broker's, set {settings}.");
        report.note(Subject::Settings, fact);
    }
}

/// True if kavka knows the key and would use another value than `text`.
fn differs(name: &str, text: &str, config: &KafkaConfig) -> bool {
    ConfigDefinition::broker().get(name).is_some_and(|key| {
        let own = config.original(name).or(key.default).unwrap_or_default();
        value::parse(key, own).ok() != value::parse(key, text).ok()
    })
}

fn as_settings(values: BTreeSet<(String, String)>) -> Option<String> {
    some_of(values.iter().map(|(key, text)| format!("{key}={text}")))
}
