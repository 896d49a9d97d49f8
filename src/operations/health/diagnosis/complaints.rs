//! Findings about what nodes keep logging, unless another finding explains it, and about the settings that
//! they have warned of. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::named;
use kavka_concepts::node_report::TroubleKind;
use kavka_telemetry::complaints::SETTINGS;

const OF_NODES: &[Kind] = &[
    Kind::MetadataDiskFull,
    Kind::NoQuorum,
    Kind::BrokerDown,
    Kind::WrongAddress,
    Kind::ListenerMissing,
];
/// A full, stalled or failed disk replaces the lines of these modules, but only on its own node.
const MODULES_ON_DISKS: [&str; 4] = [
    "kavka::replica",
    "kavka::log",
    "kavka::raft",
    "kavka::server::storage",
];

/// The start of a module's path, and the findings that replace its lines.
const EXPLAINED_BY: [(&str, &[Kind]); 7] = [
    ("kavka::metadata::hearsay", &[Kind::BrokerFenced, Kind::NoQuorum]),
    ("kavka::replica::fetcher", OF_NODES),
    ("kavka::metadata::lifecycle", OF_NODES),
    ("kavka::api::pipeline::forwarding", OF_NODES),
    ("kavka::replica::replication", &[Kind::WrongAddress]),
    (
        "kavka::coordinator",
        &[Kind::Offline, Kind::UnderMinIsr, Kind::DiskFull],
    ),
    ("kavka::replica::tiering", &[Kind::StoreFails]),
];

pub(super) fn findings(case: &Case<'_>, known: &[Finding]) -> Vec<Finding> {
    let explaining = EXPLAINED_BY
        .iter()
        .filter(|(_, kinds)| known.iter().any(|it| kinds.contains(&it.kind)));
    let explained = Vec::from_iter(explaining.map(|(module, _)| *module));
    let findings = case.reported().filter_map(|reported| {
        let TroubleKind::Complaint {
            module,
            text,
            is_error,
            times,
        } = reported.kind
        else {
            return None;
        };
        let verb = match (times, is_error) {
            (2.., _) => "keeps logging",
            (_, true) => "has logged the error",
            (_, false) => "has warned",
        };
        let title = format!("Node {} {verb}: {text}", reported.node);
        let effect = "Clients may suffer from it.";
        let finding = Finding::new(Kind::Complaint, Level::Advice, title, effect)
            .since(reported.age_ms)
            .step("If the cause that the message reports still exists, fix it. The node's log has what came before.");
        let is_in = |modules: &[&str]| modules.iter().any(|start| module.starts_with(start));
        let is_of_disk = is_in(&MODULES_ON_DISKS) && case.has_bad_disk(reported.node);
        (module != SETTINGS && !is_of_disk && !is_in(&explained)).then_some(finding)
    });
    findings.chain(settings(case)).collect()
}

/// Nodes mostly have the same settings, so those with the same warning share a finding.
fn settings(case: &Case<'_>) -> Vec<Finding> {
    let mut nodes_by_warning = BTreeMap::<&str, BTreeSet<i32>>::new();
    for reported in case.reported() {
        if let TroubleKind::Complaint { module, text, .. } = reported.kind
            && module == SETTINGS
        {
            nodes_by_warning.entry(text).or_default().insert(reported.node);
        }
    }
    let findings = nodes_by_warning.into_iter().map(|(warning, nodes)| {
        let title = format!("On {}: {warning}", named("node", nodes));
        Finding::new(
            Kind::Setting,
            Level::Advice,
            title,
            "The cluster may not do what you have set.",
        )
        .step(
            "Correct or remove the setting. A change in a properties file needs a restart, and one with \
             `kavka configs` or `kavka acls` does not.",
        )
    });
    findings.collect()
}
