//! Findings about replicas, leaders and disks that are spread unevenly. Pure.
//!
//! The margins are far wider than those of `kavka balance`, so that running it makes a finding go away.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{name, partitions_are};
use crate::overview::{Broker, BrokerState, Overview, Part, stored_bytes};
use kavka_cluster_client::Partition;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_concepts::TopicPartition;
use kavka_concepts::placement::could_be_in_more_racks;
use kavka_concepts::self_healing::{HealingPurpose, NO_BROKER};
use kavka_shell::units::bytes;

/// A difference of this many partitions is not worth a word, however small the cluster.
const COUNT_MARGIN: usize = 4;
/// Two brokers may also differ by this much of the mean count.
const MARGIN_PERCENT_OF_MEAN: usize = 20;
/// Up to this share of all partitions may be led by another replica than the preferred one.
const DISPLACED_PERCENT_MAX: usize = 10;
/// The disks of a broker that holds less than this are not compared.
const BYTES_MIN: u64 = 64 << 20;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let overview = case.overview;
    let mut findings = Vec::from_iter(too_few_racks(case));
    if !is_settled(overview) {
        return findings;
    }
    let partitions = Vec::from_iter(
        overview
            .metadata
            .known_topics()
            .flat_map(|(_, topic)| &topic.partitions),
    );
    let mut preferred = BTreeMap::<i32, usize>::new();
    for id in partitions
        .iter()
        .filter_map(|partition| partition.replicas.first())
    {
        *preferred.entry(*id).or_default() += 1;
    }
    let replicas_of = |_: i32, broker: &Broker| broker.replicas;
    let preferred_of = |id: i32, _: &Broker| preferred.get(&id).copied().unwrap_or(0);
    // At most one finding compares the brokers: the first of these three that applies.
    let of_brokers = uneven(case, Kind::LopsidedReplicas, "replicas", &replicas_of)
        .or_else(|| uneven(case, Kind::LopsidedLeaders, "preferred leaders", &preferred_of))
        .or_else(|| displaced_leaders(case, &partitions));
    findings.extend(of_brokers);
    for (id, broker) in &overview.brokers {
        findings.extend(uneven_disks(case, *id, broker));
    }
    findings
}

/// While brokers are down, partitions are catching up or moving, or self-healing is about to move some, an
/// even spread cannot be expected.
fn is_settled(overview: &Overview) -> bool {
    let is_up = |broker: &Broker| broker.state == BrokerState::Running && broker.log_dirs.is_some();
    let are_partitions_well = overview
        .partitions
        .as_ref()
        .is_some_and(|all| all.in_trouble.is_empty());
    let is_healing = overview.healing().is_some_and(|it| it.has_task_in_hand());
    !is_healing
        && overview.has_read(Part::Partitions)
        && overview.brokers.values().all(is_up)
        && are_partitions_well
}

/// Names the partitions that have several replicas in one rack, and none in another that takes replicas.
fn too_few_racks(case: &Case<'_>) -> Option<Finding> {
    let overview = case.overview;
    let open = overview.brokers.values().filter(|it| it.takes_replicas());
    let open_racks = BTreeSet::from_iter(open.filter_map(Broker::rack));
    let mut crowded = overview.metadata.known_topics().flat_map(|(topic, described)| {
        let partitions = described.partitions.iter();
        let partitions = partitions.map(move |it| (TopicPartition::new(topic, it.index), &it.replicas));
        partitions.filter(|(partition, replicas)| {
            let racks = replicas.iter().map(|id| overview.brokers.get(id)?.rack());
            could_be_in_more_racks(racks, &open_racks)
                && !overview
                    .moves
                    .as_ref()
                    .is_some_and(|it| it.contains_key(partition))
        })
    });
    let (first, _) = crowded.next()?;
    let title = format!(
        "{} in fewer racks than there could be, such as {first}.",
        partitions_are(1 + crowded.count())
    );
    let effect = "The loss of one rack can take several of their replicas, and stop producers with acks=all.";
    let finding = Finding::new(Kind::TooFewRacks, Level::Advice, title, effect);
    let finding = finding.step("Spread them. Without --execute this only prints the plan:");
    let finding = finding.command(case.command("balance", "--execute"));
    Some(case.healed_or(finding, (HealingPurpose::SpreadOverRacks, NO_BROKER), |it| it))
}

fn with_balance(case: &Case<'_>, finding: Finding) -> Finding {
    finding
        .step("Even them out. Without --execute this only prints the plan:")
        .command(case.command("balance", "--execute"))
}

/// Compares only brokers whose racks are equally large. With the racks {1, 2} and {3}, for example, broker 3
/// rightly has twice the replicas of broker 1.
fn uneven(
    case: &Case<'_>,
    kind: Kind,
    what: &str,
    count_of: &dyn Fn(i32, &Broker) -> usize,
) -> Option<Finding> {
    let compared = Vec::from_iter(
        case.overview
            .brokers
            .iter()
            .filter(|(_, broker)| broker.takes_replicas()),
    );
    // Each entry is a count and the id of its broker, so `min` and `max` compare the counts first.
    let mut by_rack_size = BTreeMap::<usize, Vec<(usize, i32)>>::new();
    for (id, broker) in &compared {
        let rack_size = compared
            .iter()
            .filter(|(_, other)| other.rack() == broker.rack())
            .count();
        by_rack_size
            .entry(rack_size)
            .or_default()
            .push((count_of(**id, broker), **id));
    }
    by_rack_size.values().find_map(|counts| {
        let ((fewest, emptiest), (most, fullest)) = (counts.iter().min()?, counts.iter().max()?);
        let mean = counts.iter().map(|(count, _)| count).sum::<usize>() / counts.len();
        let margin = COUNT_MARGIN.max(mean * MARGIN_PERCENT_OF_MEAN / 100);
        if most - fewest <= margin {
            return None;
        }
        let title = format!("Broker {fullest} has {most} {what}, but broker {emptiest} has {fewest}.");
        let effect = "The busiest broker limits what the cluster can do.";
        Some(with_balance(
            case,
            Finding::new(kind, Level::Advice, title, effect),
        ))
    })
}

fn displaced_leaders(case: &Case<'_>, partitions: &[&Partition]) -> Option<Finding> {
    let displaced = partitions
        .iter()
        .filter(|partition| {
            let is_due = |id: &i32| {
                ![partition.leader, case.overview.slow_broker()].contains(&Some(*id))
                    && !case.overview.in_maintenance.contains(id)
            };
            partition.replicas.first().is_some_and(is_due)
        })
        .count();
    let tolerated = partitions.len() * DISPLACED_PERCENT_MAX / 100;
    (displaced >= COUNT_MARGIN && displaced > tolerated).then(|| {
        let title = format!(
            "{} not led by their preferred replica.",
            partitions_are(displaced)
        );
        Finding::new(
            Kind::LopsidedLeaders,
            Level::Advice,
            title,
            "Some brokers serve more than their share, as after a restart.",
        )
        .step("By default the controller fixes this within five minutes. To do it now:")
        .command(case.command(
            "leader-election",
            "--election-type preferred --all-topic-partitions",
        ))
    })
}

/// A disk's fair share of its broker's bytes goes by its capacity. A disk is a finding if it holds so much
/// beyond that share that more than a fifth of the broker's bytes could be moved off it.
fn uneven_disks(case: &Case<'_>, id: i32, broker: &Broker) -> Option<Finding> {
    let usable = broker.log_dirs.iter().flatten();
    let disks = Vec::from_iter(usable.filter(|disk| disk.error.is_none() && !disk.is_cordoned));
    let capacity = |disk: &LogDir| disk.total_bytes.unwrap_or(0) as f64;
    let all_capacity: f64 = disks.iter().map(|disk| capacity(disk)).sum();
    let all_bytes = disks
        .iter()
        .map(|disk| stored_bytes(disk))
        .fold(0, u64::saturating_add);
    if all_bytes < BYTES_MIN || all_capacity == 0.0 {
        return None;
    }
    let fullest = disks.iter().find(|disk| {
        let fair_share = all_bytes as f64 * capacity(disk) / all_capacity;
        let excess = stored_bytes(disk) as f64 - fair_share;
        // A replica that is larger than the excess does not count as movable, because moving it would only
        // make another disk the fullest.
        let movable = disk
            .replicas
            .iter()
            .map(|replica| replica.size_bytes as f64)
            .filter(|size| *size <= excess);
        excess.min(movable.sum()) > all_bytes as f64 / 5.0
    })?;
    let title = format!(
        "The disk {} holds {} of the {} of broker {id}.",
        name(&fullest.path),
        bytes(stored_bytes(fullest)),
        bytes(all_bytes)
    );
    Some(with_balance(
        case,
        Finding::new(
            Kind::LopsidedDisks,
            Level::Advice,
            title,
            "It fills up, and slows down, before the broker's other disks.",
        ),
    ))
}
