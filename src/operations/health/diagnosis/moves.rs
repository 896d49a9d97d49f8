//! Findings about moves that do not end, and about the throttles and cordons that moves leave behind. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name, named, partitions_are};
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::TroubleKind;
use kavka_shell::quoting::shell_word;

/// A command cancels at most this many moves, so that it fits on a screen.
const CANCELLED_MAX: usize = 10;

type Moves = BTreeMap<TopicPartition, Reassignment>;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = stale_cordons(case);
    // Without the moves, nobody can tell whether a throttle or a cordon is still needed.
    let Some(moves) = &case.overview.moves else {
        return findings;
    };
    let directories = case
        .overview
        .brokers
        .values()
        .flat_map(|broker| broker.log_dirs.iter().flatten());
    let moves_between_disks = directories
        .flat_map(|directory| &directory.replicas)
        .any(|replica| replica.is_future);
    if !moves.is_empty() {
        findings.extend(to_absent_brokers(case, moves));
        for has_fetched in [true, false] {
            findings.extend(slow(case, moves, has_fetched));
        }
        let of_healer = case.moves_of_healer();
        let by_whom = match moves.keys().filter(|it| of_healer.contains(it)).count() {
            0 => String::new(),
            count if count == moves.len() => " by self-healing".to_owned(),
            count => format!(", {count} of them by self-healing"),
        };
        let title = format!("{} being moved{by_whom}.", partitions_are(moves.len()));
        let finding = Finding::new(
            Kind::Moving,
            Level::Note,
            title,
            "The copies take a share of the disks and the network.",
        );
        findings.push(
            finding
                .step("List the moves:")
                .command(case.command("reassign-partitions", "--list")),
        );
    }
    // A move to a broker that is down copies nothing, so it explains neither a throttle nor a cordon.
    let is_copying =
        |reassignment: &Reassignment| reassignment.adding.iter().all(|id| case.overview.is_running(*id));
    if !moves_between_disks && !moves.values().any(is_copying) {
        findings.extend(forgotten_throttle(case));
        findings.extend(cordons(case));
    }
    findings
}

fn stuck(partitions: &[&TopicPartition], problem: &str) -> Finding {
    let title = format!("The move of {} {problem}.", listed(partitions));
    let effect = "The old replicas keep their space until the move ends.";
    Finding::new(Kind::StuckMove, Level::Advice, title, effect)
}

/// The command that takes back those of these moves for which that is safe. It leaves those of
/// self-healing alone.
pub(super) fn cancellation(case: &Case<'_>, partitions: &[&TopicPartition]) -> Option<String> {
    let (overview, of_healer) = (case.overview, case.moves_of_healer());
    let of_people = partitions
        .iter()
        .filter(|partition| !of_healer.contains(partition));
    let entries = of_people.filter_map(|partition| {
        let Reassignment { replicas, adding, .. } = overview.moves.as_ref()?.get(*partition)?;
        let isr = &overview.metadata.partition(partition).ok()?.isr;
        // If only new replicas are in sync, going back to the old ones would lose records.
        let is_old_replica_in_sync = isr
            .iter()
            .any(|id| !adding.contains(id) && overview.is_running(*id));
        if !is_old_replica_in_sync {
            return None;
        }
        Some(json!({ "topic": &*partition.topic, "partition": partition.partition, "replicas": replicas }))
    });
    let entries = Vec::from_iter(entries.take(CANCELLED_MAX));
    let arguments = "--cancel --preserve-throttles --reassignment-json-file";
    (!entries.is_empty()).then(|| case.command_with_partitions("reassign-partitions", arguments, entries))
}

fn with_cancellation(case: &Case<'_>, finding: Finding, partitions: &[&TopicPartition]) -> Finding {
    match cancellation(case, partitions) {
        Some(command) => finding.step("Or cancel the reassignment:").command(command),
        None => finding,
    }
}

fn to_absent_brokers(case: &Case<'_>, moves: &Moves) -> Option<Finding> {
    let (mut partitions, mut absent) = (Vec::new(), BTreeSet::<i32>::new());
    for (partition, reassignment) in moves {
        let targets = Vec::from_iter(
            reassignment
                .adding
                .iter()
                .filter(|id| !case.overview.is_running(**id)),
        );
        if !targets.is_empty() {
            partitions.push(partition);
        }
        absent.extend(targets);
    }
    if partitions.is_empty() {
        return None;
    }
    let absent = named("broker", absent);
    let finding = stuck(&partitions, &format!("waits for {absent}")).step(format!("Bring back {absent}."));
    Some(with_cancellation(case, finding, &partitions))
}

/// The overdue moves whose new replicas have fetched, or those whose new replicas have not.
fn slow(case: &Case<'_>, moves: &Moves, has_fetched: bool) -> Option<Finding> {
    let (mut partitions, mut behind, mut oldest_ms) = (BTreeSet::new(), 0_i64, None);
    for reported in case
        .reported()
        .filter(|reported| case.is_overdue(reported.age_ms))
    {
        if let TroubleKind::Move {
            partition,
            broker,
            records_behind,
        } = reported.kind
            && records_behind.is_some() == has_fetched
            && case.overview.is_running(*broker)
            && let Some((partition, _)) = moves.get_key_value(&partition.into())
        {
            partitions.insert(partition);
            behind = behind.saturating_add(records_behind.unwrap_or(0));
            oldest_ms = oldest_ms.max(reported.age_ms);
        }
    }
    // There is no age if no move is overdue.
    let oldest_ms = oldest_ms?;
    let partitions = Vec::from_iter(partitions);
    let (state, condition) = match has_fetched {
        true => (
            format!("has not ended, and {behind} records are left to copy"),
            "Wait while that number falls. If it does not,",
        ),
        false => (
            "waits for a new replica that has not begun to fetch".to_owned(),
            "Check again in a minute. If it still waits,",
        ),
    };
    let finding = stuck(&partitions, &state).since(Some(oldest_ms));
    let removals = throttle_removals(case);
    let step = if removals.is_empty() {
        format!("{condition} look at the log, the disk and the network of the brokers that receive.")
    } else {
        format!("{condition} the throttle is too low. Remove it:")
    };
    let mut finding = finding.step(step);
    for command in removals {
        finding = finding.command(command);
    }
    Some(with_cancellation(case, finding, &partitions))
}

fn throttle_removals(case: &Case<'_>) -> Vec<String> {
    let mut commands = Vec::new();
    for reported in case.reported() {
        if let TroubleKind::Throttle { keys, is_default } = reported.kind
            && !(*is_default && case.is_throttle_of_healer())
        {
            let brokers = match is_default {
                true => "--broker-defaults".to_owned(),
                false => format!("--broker {}", reported.node),
            };
            let command = case.command(
                "configs",
                &format!("--alter {brokers} {}", flag("delete-config", &keys.join(","))),
            );
            // Each broker reports the throttle that all of them share.
            if !commands.contains(&command) {
                commands.push(command);
            }
        }
    }
    commands
}

fn forgotten_throttle(case: &Case<'_>) -> Option<Finding> {
    let removals = throttle_removals(case);
    if removals.is_empty() {
        return None;
    }
    let effect =
        "A replica that it covers catches up slowly after a restart, and may never return to the ISR.";
    let finding = Finding::new(
        Kind::Throttle,
        Level::Advice,
        "Replication is throttled, although no move is copying records.",
        effect,
    );
    let mut finding = finding.step("Unless you want to keep the throttle, remove it:");
    for command in removals {
        finding = finding.command(command);
    }
    Some(finding)
}

fn lift_cordon(case: &Case<'_>, id: i32) -> String {
    case.command(
        "configs",
        &format!("--alter --broker {id} --delete-config cordoned.log.dirs"),
    )
}

fn cordons(case: &Case<'_>) -> Vec<Finding> {
    let findings = case.overview.brokers.iter().filter_map(|(id, broker)| {
        let cordoned = broker
            .log_dirs
            .iter()
            .flatten()
            .filter(|directory| directory.is_cordoned);
        let paths = Vec::from_iter(cordoned.map(|directory| name(&directory.path)));
        (!paths.is_empty()).then(|| {
            let title = format!("Broker {id} has cordoned the {}.", named("disk", paths));
            let effect = "New replicas go to other disks or brokers, which fill up faster.";
            Finding::new(Kind::Cordon, Level::Advice, title, effect)
                .step("Unless you are about to remove what is cordoned, lift the cordon:")
                .command(lift_cordon(case, *id))
                .step("If the broker's properties file sets cordoned.log.dirs, delete it there and restart.")
        })
    });
    findings.collect()
}

fn stale_cordons(case: &Case<'_>) -> Vec<Finding> {
    let findings = case.reported().filter_map(|reported| {
        let TroubleKind::StaleCordon { path } = reported.kind else {
            return None;
        };
        let title = format!(
            "Broker {} has a cordon for {}, which is not in its log.dirs.",
            reported.node,
            name(path)
        );
        let finding = Finding::new(
            Kind::StaleCordon,
            Level::Advice,
            title,
            "No other config of this broker can be changed.",
        );
        let directories = case
            .overview
            .brokers
            .get(&reported.node)?
            .log_dirs
            .iter()
            .flatten();
        let others = Vec::from_iter(directories.filter(|it| it.is_cordoned).map(|it| &*it.path));
        if others.is_empty() {
            return Some(
                finding
                    .step("Lift the cordon:")
                    .command(lift_cordon(case, reported.node)),
            );
        }
        let config = shell_word(&format!("cordoned.log.dirs=[{}]", others.join(",")));
        let arguments = format!("--alter --broker {} --add-config {config}", reported.node);
        let finding = finding.step("Lift the cordon, and keep those of the other disks:");
        Some(finding.command(case.command("configs", &arguments)))
    });
    findings.collect()
}
