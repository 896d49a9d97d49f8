//! The warnings about settings that stand in the file of a node which does not decide them. Pure.
//!
//! Nodes often share their files, so a key is named only if the deciding node has another value.

use std::collections::BTreeMap;

use super::is_same;
use crate::definition::{ConfigDefinition, ConfigKey};
use crate::{KafkaConfig, authorizer_config, describe, support};

const SESSION_TIMEOUT: &str = "broker.session.timeout.ms";
/// A broker uses its own values of these for the topics that it creates on first use.
const TOPIC_DEFAULTS: [&str; 2] = ["default.replication.factor", "num.partitions"];
/// The active controller decides by these, whatever the other nodes have.
const CONTROLLER_KEYS: [&str; 13] = [
    "auto.leader.rebalance.enable",
    SESSION_TIMEOUT,
    "controller.quota.window.num",
    "controller.quota.window.size.seconds",
    "delegation.token.expiry.check.interval.ms",
    "delegation.token.expiry.time.ms",
    "delegation.token.max.lifetime.ms",
    "delete.topic.enable",
    "kavka.fast.failover.enable",
    "leader.imbalance.check.interval.seconds",
    "metadata.max.idle.interval.ms",
    "unclean.leader.election.enable",
    "unclean.leader.election.interval.ms",
];
/// Each broker decides by its own values of the keys that begin like this.
const BROKER_KEY_STARTS: [&str; 19] = [
    "auto.create.topics.",
    "compression.",
    "fetch.",
    "group.",
    "log.clean",
    "log.flush.",
    "log.local.",
    "log.message.",
    "log.retention.",
    "log.roll.",
    "log.segment.",
    "message.",
    "min.insync.",
    "num.replica.",
    "offset",
    "producer.id.",
    "replica",
    "share.",
    "transaction",
];

/// The controller's keys that are set for this node. A default of the cluster applies to the controller too.
fn controller_keys_in(config: &KafkaConfig) -> impl Iterator<Item = (&'static ConfigKey, &str)> {
    TOPIC_DEFAULTS
        .into_iter()
        .chain(CONTROLLER_KEYS)
        .filter_map(|name| {
            let is_own =
                config.dynamic_broker().contains_key(name) || !config.dynamic_default().contains_key(name);
            let text = config.original(name).filter(|_| is_own)?;
            Some((ConfigDefinition::broker().get(name)?, text))
        })
}

/// With ACLs, the controller may deny the question and log that. So a node then asks only if it has set one
/// of the controller's keys to another value than its default.
pub fn is_worth_comparing(config: &KafkaConfig) -> bool {
    !authorizer_config::is_enabled(config)
        || controller_keys_in(config).any(|(key, text)| !is_same(key, text, key.default))
}

/// `of_controller` has the values that are set on the active controller, without the defaults.
pub fn compared(config: &KafkaConfig, of_controller: &BTreeMap<String, String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, text) in controller_keys_in(config) {
        let deciding = of_controller.get(key.name).map(String::as_str).or(key.default);
        if !is_same(key, text, deciding) {
            let exception = match key.name {
                _ if !config.is_broker() => "",
                SESSION_TIMEOUT => " when it fences brokers",
                name if TOPIC_DEFAULTS.contains(&name) => {
                    ", except for topics that this broker creates on first use"
                }
                _ => "",
            };
            warnings.push(format!(
                "{}={text} is overruled by the active controller's value {}{exception}. Set it in the files of \
                 all controllers.",
                key.name,
                deciding.unwrap_or_default()
            ));
        }
    }
    let default_session = ConfigDefinition::broker()
        .get(SESSION_TIMEOUT)
        .and_then(|key| key.default);
    let session = of_controller
        .get(SESSION_TIMEOUT)
        .map(String::as_str)
        .or(default_session);
    if let Some(Ok(session_ms)) = session.map(str::parse::<i32>)
        && config.is_broker()
        && config.broker_heartbeat_interval_ms > session_ms / 2
    {
        warnings.push(format!(
            "broker.heartbeat.interval.ms is more than half of the active controller's \
             {SESSION_TIMEOUT}={session_ms}, so this broker may be fenced while it runs."
        ));
    }
    let is_separate = of_controller
        .get("process.roles")
        .is_some_and(|roles| roles == "controller");
    for (name, text) in of_controller.iter().filter(|_| is_separate && config.is_broker()) {
        let synonyms = describe::broker_synonyms(name);
        if BROKER_KEY_STARTS.iter().any(|start| name.starts_with(start))
            && synonyms.iter().all(|synonym| config.original(synonym).is_none())
            && support::base_key(name).is_some_and(|key| !is_same(key, text, key.default))
        {
            warnings.push(format!(
                "The active controller has {name}={text}, which does not apply to this broker. Set it in the \
                 files of the brokers."
            ));
        }
    }
    warnings
}

/// The warnings of a broker to which the active controller does not show its settings.
pub fn not_compared(config: &KafkaConfig) -> Vec<String> {
    let chosen = controller_keys_in(config).filter(|(key, text)| !is_same(key, text, key.default));
    let warnings = chosen.filter(|_| !config.is_controller()).map(|(key, text)| {
        format!(
            "{}={text} may be overruled by the active controller, which does not show its value. Move it to the \
             files of the controllers, or allow this broker DescribeConfigs on the cluster.",
            key.name
        )
    });
    warnings.collect()
}
