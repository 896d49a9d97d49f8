//! Findings about clocks, and the retention that they hold up. Pure.

use super::Case;
use super::finding::{Finding, Kind, Level};
use kavka_concepts::clocks::OUTVOTED_BEYOND_MS;
use kavka_concepts::node_report::{ClockDoubt, TroubleKind};
use kavka_shell::units::duration;

const CLOCKS_APART_MAX_MS: i64 = 5000;
const USE_NTP: &str = "Let all machines take their time from NTP.";

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(case.reported().filter_map(|reported| match reported.kind {
        TroubleKind::ClockInDoubt { doubt } => Some(in_doubt(reported.node, *doubt)),
        _ => None,
    }));
    if !findings.iter().any(|it| it.kind == Kind::ClockOutvoted) {
        findings.extend(between_brokers(case).or_else(|| against_tool(case)));
    }
    findings
}

fn distance(ahead_ms: i64) -> String {
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{} {side}", duration(ahead_ms.saturating_abs()))
}

fn in_doubt(node: i32, doubt: ClockDoubt) -> Finding {
    match doubt {
        ClockDoubt::Outvoted { ahead_ms } => {
            let title = format!(
                "The clock of node {node} is {} that of most nodes.",
                distance(ahead_ms)
            );
            let effect = match ahead_ms > 0 {
                true => "The timestamps that it sets lie in the future, and it refuses tokens early.",
                false => "Its retention by time, and all other expiry, is late by that much.",
            };
            Finding::new(Kind::ClockOutvoted, Level::Trouble, title, effect)
                .step("Set its clock, best by NTP. It needs no restart.")
        }
        ClockDoubt::Jumped { ahead_ms, left_ms } => {
            let title = format!(
                "The clock of node {node} has jumped {} its former time.",
                distance(ahead_ms)
            );
            let effect = format!(
                "Retention by the later of the two times is paused. In {} the node believes the jump, unless \
                 most nodes contradict it.",
                duration(left_ms)
            );
            Finding::new(Kind::ClockJumped, Level::Advice, title, effect).step(
                "If the new time is wrong, set the clock before then. After a sleep, nothing is to be done.",
            )
        }
        ClockDoubt::Unconfirmed { left_ms } => {
            let title = format!("Since its start, node {node} has found no majority of clocks that agree.");
            let effect = format!(
                "Its retention by time is paused, as is all other expiry. In {} it goes by its own clock.",
                duration(left_ms)
            );
            Finding::new(Kind::ClockUnconfirmed, Level::Advice, title, effect)
                .step("Start the nodes that are down, and let all machines take their time from NTP.")
        }
    }
}

fn between_brokers(case: &Case<'_>) -> Option<Finding> {
    let brokers = case.overview.brokers.iter();
    let clocks = brokers.filter_map(|(id, broker)| Some((id, broker.clock_ms.as_ref()?)));
    let (ahead, latest) = clocks.clone().max_by_key(|(_, clock)| clock.start)?;
    let (behind, earliest) = clocks.min_by_key(|(_, clock)| clock.end)?;
    let apart_ms = latest.start.saturating_sub(earliest.end);
    let title = format!(
        "The clock of broker {ahead} is {} that of broker {behind}.",
        distance(apart_ms)
    );
    let effect = "The timestamps that a broker sets, and the tokens that it accepts, depend on its clock.";
    let finding = Finding::new(Kind::ClocksDiffer, Level::Advice, title, effect);
    (apart_ms > CLOCKS_APART_MAX_MS).then(|| finding.step(USE_NTP))
}

/// Nobody else can contradict a single broker, or brokers that share one wrong clock.
fn against_tool(case: &Case<'_>) -> Option<Finding> {
    let mut brokers = case.overview.brokers.iter();
    let (id, clock) = brokers.find_map(|(id, broker)| Some((id, broker.clock_ms.as_ref()?)))?;
    let ahead_ms = clock.end.saturating_sub(case.overview.tool_clock_ms?);
    let title = format!(
        "The clock of broker {id} is {} that of this machine.",
        distance(ahead_ms)
    );
    let effect = match ahead_ms > 0 {
        true => "If the broker is wrong, its retention deletes records early.",
        false => {
            "If the broker is wrong, it may refuse records with right timestamps, and its retention is late."
        }
    };
    let finding = Finding::new(Kind::ClocksDiffer, Level::Advice, title, effect);
    (ahead_ms.saturating_abs() > OUTVOTED_BEYOND_MS).then(|| finding.step(USE_NTP))
}
