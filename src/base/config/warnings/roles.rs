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
const BROKER_KEY_STARTS: &[&str] = &[
    "add.partitions.to.txn.",
    "auto.create.topics.",
    "broker.heartbeat.",
    "compression.",
    "controlled.shutdown.",
    "errors.deadletterqueue.",
    "fetch.",
    "follower.",
    "group.",
    "kavka.durable.",
    "kavka.log.scrub.",
    "kavka.remote.cache.",
    "kavka.schema.check.",
    "log.clean",
    "log.flush.",
    "log.index.",
    "log.initial.",
    "log.local.",
    "log.message.",
    "log.remote.",
    "log.retention.",
    "log.roll.",
    "log.segment.",
    "max.decompressed.",
    "max.incremental.",
    "max.request.partition.",
    "message.",
    "min.insync.",
    "num.recovery.",
    "num.replica.",
    "offset",
    "producer.id.",
    "remote.",
    "replica",
    "share.",
    "telemetry.",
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
            // Any broker's ban on deletions holds, whatever the controller has.
            let is_ban = name == "delete.topic.enable" && config.is_broker() && !config.delete_topic_enable;
            let text = config.original(name).filter(|_| is_own && !is_ban)?;
            Some((ConfigDefinition::broker().get(name)?, text))
        })
}

/// Returns the controller's session timeout, or its default, if this broker's heartbeats are too rare for it.
fn too_short_session_ms(config: &KafkaConfig, of_controller: Option<&String>) -> Option<i32> {
    let default = ConfigDefinition::broker().get(SESSION_TIMEOUT)?.default;
    let session_ms: i32 = of_controller.map(String::as_str).or(default)?.parse().ok()?;
    (config.is_broker() && config.broker_heartbeat_interval_ms > session_ms / 2).then_some(session_ms)
}

/// With ACLs, the controller may deny the question and log that. So a node then asks only if it has set one
/// of the controller's keys to another value than its default, or if the default session timeout would be
/// too short for it.
pub fn is_worth_comparing(config: &KafkaConfig) -> bool {
    !authorizer_config::is_enabled(config)
        || too_short_session_ms(config, None).is_some()
        || controller_keys_in(config).any(|(key, text)| !is_same(key, text, key.default))
}

/// `of_controller` has the values that are set on the active controller, without the defaults.
pub fn compared(config: &KafkaConfig, of_controller: &BTreeMap<String, String>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, text) in controller_keys_in(config) {
        let deciding = of_controller.get(key.name).map(String::as_str).or(key.default);
        // A controller without this key goes by the files of the brokers.
        let is_followed = key.name == "default.replication.factor" && !of_controller.contains_key(key.name);
        if !is_same(key, text, deciding) && !is_followed {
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
    if let Some(session_ms) = too_short_session_ms(config, of_controller.get(SESSION_TIMEOUT)) {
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
    let of_heartbeat = too_short_session_ms(config, None)
        .filter(|_| !config.is_controller() && config.original(SESSION_TIMEOUT).is_none())
        .map(|session_ms| {
            format!(
                "broker.heartbeat.interval.ms is more than half of the default {SESSION_TIMEOUT}={session_ms}. \
                 Unless the controllers have a longer one, this broker may be fenced while it runs."
            )
        });
    warnings.chain(of_heartbeat).collect()
}

#[cfg(test)]
mod roles_test {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|&(key, text)| (key.into(), text.into()))
            .collect()
    }

    fn broker_with_acls(heartbeat_ms: &str) -> KafkaConfig {
        KafkaConfig::from_properties(properties(&[
            ("node.id", "1"),
            ("process.roles", "broker"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", "2@localhost:9093"),
            ("authorizer.class.name", authorizer_config::STANDARD_AUTHORIZER),
            ("broker.heartbeat.interval.ms", heartbeat_ms),
        ]))
        .unwrap()
    }

    #[test]
    fn slow_heartbeat_is_named_whether_or_not_the_controller_shows_its_session_timeout() {
        assert!(!is_worth_comparing(&broker_with_acls("4500")));
        let config = broker_with_acls("8000");
        assert!(is_worth_comparing(&config));
        assert_eq!(not_compared(&config).len(), 1);
        assert_eq!(compared(&config, &properties(&[])).len(), 1);
        assert!(compared(&config, &properties(&[(SESSION_TIMEOUT, "18000")])).is_empty());
    }

    #[test]
    fn key_of_brokers_is_named_if_only_the_controller_has_it() {
        for (key, is_named) in [
            ("log.index.interval.bytes", true),
            ("remote.fetch.max.wait.ms", true),
            ("max.decompressed.message.bytes", true),
            ("log.dirs", false),
        ] {
            let of_controller = properties(&[("process.roles", "controller"), (key, "77")]);
            let warnings = compared(&broker_with_acls("2000"), &of_controller);
            assert_eq!(warnings.len(), usize::from(is_named), "{key}");
        }
    }
}
