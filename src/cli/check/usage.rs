//! Judges whether kavka serves the features, groups and settings that a cluster is using. In the report, an
//! `obstacle` keeps kavka from taking the node over, and `unseen` says what could not be checked.

use std::collections::BTreeMap;

use super::report::{Report, Subject, some_of};
use super::stored_acls;
use kavka_concepts::metadata_version::{GROUP_VERSION, MetadataVersion};
use kavka_config::{KafkaConfig, authorizer_config};
use kavka_protocol::messages::list_groups_response::ListedGroup;
use kavka_server::cluster_checks::{unenforced_acls, unserved_features};

/// A list is `None` if no broker serves the request that would fill it.
pub(super) struct Usage {
    pub features: BTreeMap<String, i16>,
    pub groups: Vec<ListedGroup>,
    /// The number of ACLs, or `None` if no broker has an authorizer. Even `Some(0)` matters, because an
    /// authorizer without ACLs denies requests too.
    pub enforced_acls: Option<usize>,
    pub scram_users: Option<Vec<String>>,
    pub quotas: Option<Vec<String>>,
    pub subscriptions: Option<Vec<String>>,
}

pub(super) fn check(config: &KafkaConfig, usage: &Usage, report: &mut Report) {
    let level = |name: &str| usage.features.get(name).copied().unwrap_or(0);
    check_features(config, usage, level(MetadataVersion::FEATURE_NAME), report);
    check_groups(&usage.groups, &level, report);
    check_access(config, usage, report);
    check_subscriptions(usage, report);
}

fn check_features(config: &KafkaConfig, usage: &Usage, metadata_level: i16, report: &mut Report) {
    let too_old = MetadataVersion(metadata_level).check_minimum().err();
    match (too_old, unserved_features(&usage.features)) {
        (Some(advice), _) => report.obstacle(
            Subject::Features,
            "kavka would not start in this cluster.",
            &advice.to_string(),
        ),
        (None, None) => report.ok(Subject::Features, "kavka serves every finalized feature level."),
        (None, Some(_)) if config.kavka_unserved_features_allowed => {
            report.note(
                Subject::Features,
                "The file allows finalized features that kavka does not serve.",
            );
        }
        (None, Some(advice)) => report.obstacle(
            Subject::Features,
            "Clients rely on every node to serve the finalized features.",
            &advice,
        ),
    }
}

fn check_subscriptions(usage: &Usage, report: &mut Report) {
    let Some(subscriptions) = &usage.subscriptions else {
        let fact = "No running broker lists client metrics subscriptions.";
        return report.unseen(Subject::Telemetry, fact);
    };
    // `some_of` lists the first few names, and gives `None` if there are none.
    match some_of(subscriptions) {
        None => report.ok(Subject::Telemetry, "There are no client metrics subscriptions."),
        Some(names) => report.note(
            Subject::Telemetry,
            format!(
                "kavka will show on its metrics page what clients push for these subscriptions: {names}."
            ),
        ),
    }
}

fn check_access(config: &KafkaConfig, usage: &Usage, report: &mut Report) {
    match usage.enforced_acls {
        None => match unenforced_acls(config, stored_acls::has_any(&config.metadata_log_dir)) {
            Some(fact) => report.obstacle(Subject::Security, fact, "Put one of them into the file."),
            None => report.ok(Subject::Security, "No broker enforces ACLs."),
        },
        Some(count) if authorizer_config::is_enabled(config) => {
            report.ok(
                Subject::Security,
                format!("kavka will enforce all {count} ACL(s)."),
            );
            report.unseen(
                Subject::Topics,
                "Unless a super user asks, ACLs may hide topics from this check.",
            );
        }
        Some(count) => report.obstacle(
            Subject::Security,
            format!(
                "An authorizer enforces {count} ACL(s), but with this file kavka would allow every request."
            ),
            "Set authorizer.class.name and super.users as on the running brokers.",
        ),
    }
    if let Some(users) = some_of(usage.scram_users.iter().flatten()) {
        report.ok(
            Subject::Security,
            format!("kavka will know the SCRAM users {users}."),
        );
    }
    if let Some(entities) = some_of(usage.quotas.iter().flatten()) {
        report.ok(
            Subject::Quotas,
            format!("kavka will enforce the quotas of {entities}."),
        );
    }
}

fn check_groups(groups: &[ListedGroup], level: &dyn Fn(&str) -> i16, report: &mut Report) {
    // A feature that was switched off leaves empty groups behind. They do no harm, except for those of the
    // early access in Apache Kafka 4.0, whose records later releases cannot read. So they pass only in a
    // cluster that has reached 4.1.
    let is_at_least_4_1 = MetadataVersion::from_name("4.1-IV0")
        .is_some_and(|MetadataVersion(first)| level(MetadataVersion::FEATURE_NAME) >= first);
    let is_left_over =
        |group: &ListedGroup| is_at_least_4_1 && group.group_state.eq_ignore_ascii_case("empty");
    let is_served = |group: &ListedGroup| match &*group.group_type.to_lowercase() {
        // Brokers before 3.8 report no type, and have only classic groups.
        "" | "classic" => true,
        // kavka serves the other types only if their feature is finalized. The previews in Apache Kafka 3.9
        // to 4.1 may have such groups without it.
        "consumer" => level(GROUP_VERSION) >= 1,
        "share" => level("share.version") >= 1 || is_left_over(group),
        "streams" => level("streams.version") >= 1 || is_left_over(group),
        _ => false,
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
            "Move their applications to classic groups, and delete the groups.",
        ),
    }
}
