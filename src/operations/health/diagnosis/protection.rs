//! Findings about nodes that let requests harm a protected topic. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{listed, name, named};
use kavka_config::topic_guards::covers;
use kavka_config::topic_guards::protected_topics::PROTECTED_TOPICS;

const EFFECT: &str = "As the active controller, such a node lets clients delete those topics or shorten their \
                      retention. As a leader, it lets them delete records.";

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let nodes = case.overview.answering_nodes();
    let lists = nodes
        .iter()
        .filter_map(|(id, report)| Some((*id, (*report)?.protected_topics.as_ref()?)));
    let mut all = BTreeSet::new();
    all.extend(lists.clone().flat_map(|(_, list)| list));
    let mut findings = Vec::new();
    let unable = Vec::from_iter(
        nodes
            .iter()
            .filter(|(_, it)| it.is_none_or(|it| it.version.is_empty()))
            .map(|(id, _)| id),
    );
    if !unable.is_empty() && (!all.is_empty() || case.overview.has_ignored_protection) {
        let title = format!(
            "The protection of topics cannot be enforced by {}.",
            named("node", unable)
        );
        findings.push(
            Finding::new(Kind::ProtectionNotEnforced, Level::Advice, title, EFFECT).step(format!(
                "Run kavka there. Apache Kafka ignores {PROTECTED_TOPICS}."
            )),
        );
    }
    let mut nodes_by_lack = BTreeMap::<Vec<String>, Vec<i32>>::new();
    for (id, list) in lists {
        let lacking = all
            .iter()
            .filter(|entry| !list.iter().any(|own| covers(own, entry)));
        nodes_by_lack
            .entry(lacking.map(|entry| name(entry)).collect())
            .or_default()
            .push(id);
    }
    for (entries, ids) in nodes_by_lack
        .into_iter()
        .filter(|(entries, _)| !entries.is_empty())
    {
        let title = format!(
            "The protection of {} is not enforced by {}.",
            listed(entries),
            named("node", ids)
        );
        findings.push(Finding::new(Kind::ProtectionNotEnforced, Level::Advice, title, EFFECT).step(format!(
            "Give {PROTECTED_TOPICS} the same value in the files of all brokers and controllers, and restart \
             those that change. Or add the entries to the cluster's default configs, which needs no restart."
        )));
    }
    findings
}
