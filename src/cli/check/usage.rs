//! Judges which of the features that kavka lacks a cluster is using.

use std::collections::BTreeMap;

use super::report::{Report, Subject, some_of};
use crate::config::KafkaConfig;
use crate::protocol::messages::list_groups_response::ListedGroup;
use crate::server::cluster_checks::unserved_features;

/// A list is `None` if no broker serves the request that would fill it.
pub(super) struct Usage {
    pub features: BTreeMap<String, i16>,
    pub groups: Vec<ListedGroup>,
    pub tiered_topics: Vec<String>,
    /// An authorizer without ACLs denies requests too, so the ACLs are counted whenever there is one.
    pub enforced_acls: Option<usize>,
    pub scram_users: Option<Vec<String>>,
    pub quotas: Option<Vec<String>>,
    pub subscriptions: Option<Vec<String>>,
}

pub(super) fn check(config: &KafkaConfig, usage: &Usage, report: &mut Report) {
    match unserved_features(&usage.features) {
        None => report.ok(Subject::Features, "kavka serves every finalized feature level."),
        Some(_) if config.kavka_unserved_features_allowed => {
            report.note(
                Subject::Features,
                "The file allows finalized features that kavka does not serve.",
            );
        }
        Some(advice) => report.obstacle(
            Subject::Features,
            "Clients rely on every node to serve the finalized features.",
            &advice,
        ),
    }
    check_groups(&usage.groups, report);
    if let Some(topics) = some_of(&usage.tiered_topics) {
        let fact = format!("kavka cannot read the remote storage of {topics}.");
        report.obstacle(
            Subject::Topics,
            fact,
            "Keep Apache Kafka while topics use tiered storage.",
        );
    }
    if let Some(count) = usage.enforced_acls {
        let fact = format!("An authorizer enforces {count} ACL(s), but kavka would allow every request.");
        report.obstacle(
            Subject::Security,
            fact,
            "Keep Apache Kafka while the cluster needs an authorizer.",
        );
    } else {
        report.ok(Subject::Security, "No broker enforces ACLs.");
    }
    if let Some(users) = some_of(usage.scram_users.iter().flatten()) {
        let fact = format!("kavka keeps these SCRAM users, but cannot authenticate or alter them: {users}.");
        report.note(Subject::Security, fact);
    }
    for (subject, found, what) in [
        (Subject::Quotas, &usage.quotas, "client quotas"),
        (
            Subject::Telemetry,
            &usage.subscriptions,
            "client metrics subscriptions",
        ),
    ] {
        match found.as_ref().map(some_of) {
            None => report.unseen(subject, format!("No running broker reports or acts on {what}.")),
            Some(None) => report.ok(subject, format!("There are no {what}.")),
            Some(Some(names)) => {
                let fact = format!("kavka would keep these {what}, but not act on them: {names}.");
                report.obstacle(
                    subject,
                    fact,
                    "Delete them with `kafka-configs.sh --alter --delete-config`.",
                );
            }
        }
    }
}

fn check_groups(groups: &[ListedGroup], report: &mut Report) {
    // Brokers before 3.8 report no type, and have only classic groups.
    let is_served = |group: &ListedGroup| {
        ["", "classic", "consumer"]
            .iter()
            .any(|served| group.group_type.eq_ignore_ascii_case(served))
    };
    let unserved = groups.iter().filter(|group| !is_served(group));
    let names = unserved.map(|group| {
        format!(
            "{} ({}, {})",
            group.group_id.0, group.group_type, group.group_state
        )
    });
    match some_of(names) {
        None => report.ok(
            Subject::Groups,
            format!("kavka serves all {} group(s).", groups.len()),
        ),
        Some(names) => report.obstacle(
            Subject::Groups,
            format!("kavka would keep these groups, but their members could not work: {names}."),
            "Move their applications to classic or consumer groups, and delete the groups.",
        ),
    }
}
