//! Findings about what nodes keep logging, unless another finding explains it. Pure.

use super::Case;
use super::finding::{Finding, Kind, Level};
use kavka_concepts::node_report::TroubleKind;

const OF_NODES: &[Kind] = &[
    Kind::NoQuorum,
    Kind::BrokerDown,
    Kind::WrongAddress,
    Kind::ListenerMissing,
];
const OF_DISKS: &[Kind] = &[
    Kind::DiskFailed,
    Kind::DiskFull,
    Kind::DiskStalled,
    Kind::DamagedRange,
];

/// The start of a module's path, and the findings that replace its lines.
const EXPLAINED_BY: [(&str, &[Kind]); 10] = [
    ("kavka::replica::fetcher", OF_NODES),
    ("kavka::metadata::lifecycle", OF_NODES),
    ("kavka::api::pipeline::forwarding", OF_NODES),
    ("kavka::replica::replication", &[Kind::WrongAddress]),
    (
        "kavka::coordinator",
        &[Kind::Offline, Kind::UnderMinIsr, Kind::DiskFull],
    ),
    ("kavka::replica::tiering", &[Kind::StoreFails]),
    ("kavka::replica", OF_DISKS),
    ("kavka::log", OF_DISKS),
    ("kavka::raft", OF_DISKS),
    ("kavka::server::storage", OF_DISKS),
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
            .step("Remove the cause that it names. The node's log has what came before.");
        (!explained.iter().any(|start| module.starts_with(start))).then_some(finding)
    });
    findings.collect()
}
