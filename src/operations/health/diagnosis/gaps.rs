//! Findings about what could not be read or cannot be seen, so that silence is not taken for health. Pure.

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{name, named};
use kavka_concepts::node_report::TroubleKind;

const REASONS_MAX: usize = 5;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let unknown = case.reported().filter_map(|reported| {
        let TroubleKind::Unknown(trouble) = reported.kind else {
            return None;
        };
        let title = format!(
            "Node {} reports a trouble that this version of kavka does not know.",
            reported.node
        );
        let finding = Finding::new(
            Kind::UnknownTrouble,
            Level::Advice,
            title,
            format!("It says: {trouble}"),
        );
        Some(
            finding
                .since(reported.age_ms)
                .step("Run this command with the version of kavka that the node runs."),
        )
    });
    let gaps = [unread(case), unseen(case), incomplete(case), partial_groups(case)];
    unknown.chain(gaps.into_iter().flatten()).collect()
}

fn incomplete(case: &Case<'_>) -> Option<Finding> {
    case.overview.reports().find(|report| !report.is_complete)?;
    let title = "Refused requests, failed logins and the nodes' warnings cannot be seen.";
    let effect = "Clients may fail without a finding.";
    let step = "Check again as a user who has DescribeConfigs on the cluster.";
    Some(Finding::new(Kind::Unseen, Level::Unseen, title, effect).step(step))
}

fn partial_groups(case: &Case<'_>) -> Option<Finding> {
    let partial = case.overview.groups.iter().flatten().filter(|it| it.is_partial);
    let ids = Vec::from_iter(partial.map(|it| name(&it.group_id)));
    ids.first()?;
    let title = format!(
        "Not all members or lags of the {} can be seen.",
        named("group", ids)
    );
    let effect = "A consumer may be stuck or too slow without a finding.";
    let step = "Check again as a user who may describe their topics. The lag of a share group needs kavka or \
         Apache Kafka 4.2.";
    Some(Finding::new(Kind::Unseen, Level::Unseen, title, effect).step(step))
}

fn unread(case: &Case<'_>) -> Option<Finding> {
    let unread = &case.overview.unread;
    if unread.is_empty() {
        return None;
    }
    let effect = "There may be trouble in these parts.";
    let mut finding = Finding::new(
        Kind::Unread,
        Level::Unread,
        "Not everything could be read.",
        effect,
    );
    for (_, reason) in unread.iter().take(REASONS_MAX) {
        finding = finding.step(reason);
    }
    if unread.len() > REASONS_MAX {
        finding = finding
            .step("List the rest:")
            .command(case.command("status", "--all"));
    }
    Some(finding)
}

fn unseen(case: &Case<'_>) -> Option<Finding> {
    // A kavka broker sends a report of its troubles to each user who may describe its disks. So a broker that
    // describes its disks but sends no report is Apache Kafka.
    let brokers = case.overview.brokers.iter();
    let mute = Vec::from_iter(brokers.filter(|(_, it)| it.gives_no_report).map(|(id, _)| id));
    let first = mute.first()?;
    let title = format!("Some troubles cannot be seen on {}.", named("broker", &mute));
    let effect = "Apache Kafka does not report stalled disks, damaged records, its store, open transactions, \
         groups that rebalance, are stuck or give up records, internal topics that cannot be created, slow \
         moves, throttles, certificates, refused requests or its warnings.";
    let finding = Finding::new(Kind::Unseen, Level::Unseen, title, effect)
        .step(
            "Watch their logs and metrics for these. You can search for hanging transactions on each \
             broker:",
        )
        .command(case.command("transactions", &format!("find-hanging --broker-id {first}")));
    Some(finding)
}
