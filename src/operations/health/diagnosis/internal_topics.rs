//! Findings about the cluster's own topics: one cannot be created, was deleted, or has too few replicas.
//! Pure.

use std::collections::BTreeSet;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed};
use kavka_concepts::OwnTopic;
use kavka_concepts::node_report::TroubleKind;
use kavka_protocol::internal_topics::{
    GROUP_METADATA_TOPIC, REMOTE_LOG_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};
use kavka_shell::units::counted;

/// Kafka's default for these topics. A cluster with fewer brokers is taken to have chosen its risk.
const SAFE_REPLICAS: usize = 3;

/// Each topic, and what depends on it.
const TOPICS: [(&str, &str); 4] = [
    (GROUP_METADATA_TOPIC, "groups"),
    (TRANSACTION_STATE_TOPIC, "transactions"),
    (SHARE_GROUP_STATE_TOPIC, "share groups"),
    (REMOTE_LOG_METADATA_TOPIC, "tiered topics"),
];

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let overview = case.overview;
    let running = overview
        .brokers
        .keys()
        .filter(|id| overview.is_running(**id))
        .count();
    let taking_replicas = overview
        .brokers
        .values()
        .filter(|broker| broker.takes_replicas())
        .count();
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    for reported in case.reported() {
        if let TroubleKind::InternalTopicDeleted { topic } = reported.kind
            && seen.insert(topic)
        {
            findings.extend(deleted(case, topic).map(|it| it.since(reported.age_ms)));
        }
    }
    for (topic, dependants) in TOPICS {
        let Ok(found) = overview.metadata.topic(topic) else {
            findings.extend(missing(case, topic, dependants, running));
            continue;
        };
        let fewest_replicas = found
            .partitions
            .iter()
            .map(|partition| partition.replicas.len())
            .min();
        if let Some(replicas) = fewest_replicas
            && replicas < SAFE_REPLICAS
            && taking_replicas >= SAFE_REPLICAS
        {
            findings.push(underprotected(case, topic, dependants, replicas));
        }
    }
    findings
}

fn deleted(case: &Case<'_>, topic: &str) -> Option<Finding> {
    let own = case.overview.own_topic(topic)?;
    let title = format!("The topic {topic} was deleted, and with it {}.", own.contents());
    let (effect, step) = match own {
        OwnTopic::Groups | OwnTopic::ShareGroups => (
            "Groups begin where their reset policy says, so they skip or repeat records.",
            "Check the committed offsets of each group, and reset those that are wrong.",
        ),
        OwnTopic::Transactions => (
            "The transactions that were open may hang, and their producers fail.",
            "Restart the transactional producers, and ask again to find what hangs.",
        ),
        OwnTopic::Mirrors => (
            "The copied topics stay read-only, but no mirror can continue to copy them or promote them.",
            "Delete the copies and copy them again, if their source still has the records. Otherwise remove \
             their read-only marks, and set their retention and the offsets of their groups yourself.",
        ),
        _ if case.overview.metadata.topic(topic).is_ok() => (
            "It was created again, so ids begin at 1 again. Old records may be decoded with the wrong schema.",
            "Unless the schemas were imported with their old ids, stop the producers that register schemas, \
             and import them from a backup or a mirror; see docs/reference/registry/schema-registry.md.",
        ),
        _ => (
            "A running registry may have the last copy in its memory. With a new topic, ids begin at 1 again, so \
             old records would be decoded with the wrong schema.",
            "Do not create the topic or restart a registry yet. First save the registry's \
             /schemas?deleted=true, which gives 1,000 versions at a time (continue with &offset=1000), and \
             also /config and each /config/SUBJECT. Or find a backup. Then import the schemas with their \
             old ids before any producer registers one; see docs/reference/registry/schema-registry.md.",
        ),
    };
    let effect = format!("{effect} This is shown for a day, whether or not it is fixed.");
    let finding = Finding::new(Kind::InternalTopicDeleted, Level::Advice, title, effect)
        .step(step)
        .step("If it was a mistake, add the topic to kavka.protected.topics. This shows who has deleted it:")
        .command(case.command("changes", &flag("topic", topic)));
    Some(finding)
}

/// A topic that does not exist is a finding only if a node reports that it cannot be created.
fn missing(case: &Case<'_>, wanted: &str, dependants: &str, running: usize) -> Option<Finding> {
    let (settings, cause, age_ms) = case.reported().find_map(|reported| match reported.kind {
        TroubleKind::InternalTopicMissing {
            topic,
            settings,
            cause,
        } if topic == wanted => Some((settings, cause, reported.age_ms)),
        _ => None,
    })?;
    let title = format!("The topic {wanted} cannot be created.");
    let effect = format!("Without it, {dependants} do not work, and their clients wait.");
    let finding = Finding::new(Kind::InternalTopicMissing, Level::Trouble, title, effect).since(age_ms);
    // `settings` are the configs that ask for more replicas than there are brokers, with their values. There
    // are none if the cause is another.
    let Some(needed) = settings.iter().map(|(_, value)| *value).max() else {
        return Some(finding.step(format!("Remove the cause: {cause}.")));
    };
    let mut lowered = BTreeSet::new();
    lowered.extend(settings.iter().map(|(key, _)| format!("{key}={running}")));
    Some(
        finding
            .step(format!(
                "It needs {needed} brokers, but the cluster has {running} running. Start more brokers."
            ))
            .step(format!(
                "Or set {} in the properties file of each broker, and restart them.",
                listed(lowered)
            )),
    )
}

fn underprotected(case: &Case<'_>, topic: &str, dependants: &str, replicas: usize) -> Finding {
    let title = format!("The topic {topic} has only {}.", counted(replicas, "replica"));
    let effect = format!(
        "The loss of {} stops {dependants}, however many replicas their own topics have.",
        counted(replicas, "broker")
    );
    let arguments = format!(
        "{} --replication-factor {SAFE_REPLICAS} --execute",
        flag("topic", topic)
    );
    Finding::new(Kind::InternalTopicUnderprotected, Level::Advice, title, effect)
        .step("Give it more replicas. If its min.insync.replicas is above their present number, writes fail until \
             the copies are in sync, so choose a quiet moment:")
        .command(case.command("add-replicas", &arguments))
}
