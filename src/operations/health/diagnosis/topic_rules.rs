//! Findings about topics that break a rule, and about controllers that would not enforce the rules. Pure.

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, name, named};
use kavka_concepts::node_report::NodeReport;
use kavka_config::topic_guards::topic_rules::{MAX_PARTITIONS, MAX_RETENTION, MIN_REPLICAS};

/// Commands are shown for this many topics.
const COMMANDS_MAX: usize = 5;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(not_enforced(case));
    if let Some(report) = &case.overview.controller_report {
        for (key, value) in report.topic_rules.iter().flatten() {
            let topics = report.broken_rules.get(key);
            findings.extend(topics.map(|topics| broken(case, key, value, topics)));
        }
    }
    findings
}

fn broken(case: &Case<'_>, key: &str, value: &str, topics: &[String]) -> Finding {
    let names = named("topic", topics.iter().map(|topic| name(topic)));
    let title = format!("The rule {key}={value} is broken by the {names}.");
    let effect = "Such a topic keeps working, but no change may take it further from the rule.";
    let finding = Finding::new(Kind::TopicBreaksRule, Level::Advice, title, effect);
    let (finding, tool, arguments) = match key {
        MIN_REPLICAS => {
            let arguments = format!("--replication-factor {} --execute", name(value));
            (finding.step("Add replicas:"), "add-replicas", arguments)
        }
        MAX_RETENTION => {
            let arguments = format!("--alter --add-config retention.ms={}", name(value));
            let step = "Raise the rule, or lower the retention, which deletes the older records:";
            (finding.losing_step(step), "configs", arguments)
        }
        MAX_PARTITIONS => {
            return finding.step("Raise the rule, or move the applications to a smaller topic.");
        }
        _ => return finding.step("Widen the rule, or move the applications to a topic that keeps it."),
    };
    topics.iter().take(COMMANDS_MAX).fold(finding, |finding, topic| {
        finding.command(case.command(tool, &format!("{} {arguments}", flag("topic", topic))))
    })
}

/// Only the active controller enforces rules, and each voter may become that.
fn not_enforced(case: &Case<'_>) -> Option<Finding> {
    let nodes = case.overview.answering_nodes();
    let rules_of = |report: &Option<&NodeReport>| report.and_then(|it| it.topic_rules.clone());
    let all = Vec::from_iter(nodes.values().filter_map(rules_of).flatten());
    let voters = case.overview.voters.iter().flatten();
    let unable = Vec::from_iter(voters.map(|voter| voter.id).filter(
        |id| match nodes.get(id).map(rules_of) {
            Some(Some(own)) => all.iter().any(|(key, value)| own.get(key) != Some(value)),
            Some(None) => !all.is_empty() || case.overview.has_ignored_rules,
            None => false,
        },
    ));
    if unable.is_empty() {
        return None;
    }
    let title = format!(
        "The rules for topics are not all enforced by {}.",
        named("node", unable)
    );
    let effect = "As the active controller, such a node lets clients create and change topics against them.";
    Some(
        Finding::new(Kind::RulesNotEnforced, Level::Advice, title, effect).step(
            "Run kavka there, because Apache Kafka ignores the rules. Set each kavka.topic.* key in the \
             cluster's default configs, or to the same value in the files of all nodes.",
        ),
    )
}
