//! Findings about log directories that have failed, stall, fill up or are not synced. Pure.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::finding::{Finding, Kind, Level};
use super::partitions::harm_beyond;
use super::wording::{flag, listed, name, named};
use super::{Case, Reported};
use crate::large_topics;
use crate::overview::{Broker, Part, stored_bytes};
use kavka_cluster_client::Partition;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::{Shortage, TroubleKind};
use kavka_concepts::self_healing::HealingPurpose;
use kavka_shell::units::{bytes, duration};

/// A disk counts as nearly full when this share of it is used. The balancer keeps disks below it too.
pub const DISK_SHARE_MAX: f64 = 0.85;
/// A disk of which less than this share is used has room for the replicas of a full one.
const ROOMY_SHARE_MAX: f64 = 0.7;
/// If a broker calls a disk full although this much is free, the cause is a setting.
const AMPLE_BYTES: u64 = 128 << 20;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(case.reported().filter_map(|reported| of_report(case, &reported)));
    for (id, broker) in &case.overview.brokers {
        findings.extend(of_description(case, *id, broker));
    }
    let without_room = case.overview.full_metadata_dirs();
    findings.extend(
        without_room
            .into_iter()
            .map(|(id, path)| metadata_disk_full(id, path)),
    );
    findings.extend(durable_acks_off(case));
    findings
}

impl Case<'_> {
    /// True if the node reports a disk that is full, stalled or failed.
    pub(super) fn has_bad_disk(&self, node: i32) -> bool {
        use TroubleKind::{DiskFailed, DiskFull, DiskStalled};
        let mut own = self.reported().filter(|it| it.node == node);
        own.any(|it| matches!(it.kind, DiskFailed { .. } | DiskFull { .. } | DiskStalled { .. }))
    }
}

fn durable_acks_off(case: &Case<'_>) -> Option<Finding> {
    let reports = case.overview.reports().filter(|it| it.lacks_durable_acks);
    let ids = Vec::from_iter(reports.map(|it| it.node_id));
    ids.first()?;
    let title = format!("Durable acks are off on {}.", named("broker", ids));
    let effect = "A power loss that hits all replicas of a partition loses acknowledged records.";
    let change = "--alter --broker-defaults --add-config kavka.durable.acks.enable=true";
    let finding = Finding::new(Kind::DurableAcksOff, Level::Note, title, effect)
        .step("Unless that is intended, switch them on. A broker's own dynamic config overrides this:")
        .command(case.command("configs", change));
    Some(finding)
}

/// Such a node would never learn that a topic is deleted, so no step asks the cluster for anything.
fn metadata_disk_full(id: i32, path: &str) -> Finding {
    let title = format!(
        "The disk {} of node {id} has no room for the metadata log.",
        name(path)
    );
    let effect = "Its reserve is used up too. The node takes no part in the quorum, and its broker is fenced. \
         Deleting a topic does not free this disk.";
    Finding::new(Kind::MetadataDiskFull, Level::Trouble, title, effect).step(
        "Enlarge its file system or its quota, or delete other files on it. A few megabytes are enough, and the \
         node then returns by itself. Never delete files of a replica or of the metadata log by hand.",
    )
}

fn of_report(case: &Case<'_>, reported: &Reported<'_>) -> Option<Finding> {
    let id = reported.node;
    let finding = match reported.kind {
        TroubleKind::DiskFull { path, .. }
            if case.overview.full_metadata_dirs().get(&id) == Some(&&**path) =>
        {
            return None;
        }
        TroubleKind::DiskFull { path, shortage } => full(case, id, path, *shortage),
        TroubleKind::DiskStalled { path } => stalled(format!(
            "The disk {} of broker {id} does not respond.",
            name(path)
        )),
        TroubleKind::DiskFailed { path, cause } => failed(case, id, path, Some(cause.as_str())),
        TroubleKind::DiskFilling { path, full_in_ms } => {
            let title = format!(
                "The disk {} of node {id} will be full in {}.",
                name(path),
                duration(*full_in_ms)
            );
            let effect = "That is at its rate of the last minutes. A full disk refuses writes.";
            Finding::new(Kind::DiskFilling, Level::Advice, title, effect).step(
                "Enlarge it, or make sure that retention begins to delete before then. `kavka log-dirs` \
                     shows what grows.",
            )
        }
        _ => return None,
    };
    Some(finding.since(reported.age_ms))
}

/// What DescribeLogDirs shows, unless the broker's report has said it more exactly.
fn of_description(case: &Case<'_>, id: i32, broker: &Broker) -> Vec<Finding> {
    let troubles = broker.report.iter().flat_map(|report| &report.troubles);
    let reported_paths = Vec::from_iter(troubles.filter_map(|trouble| match &trouble.kind {
        TroubleKind::DiskFull { path, .. }
        | TroubleKind::DiskStalled { path }
        | TroubleKind::DiskFailed { path, .. } => Some(path),
        _ => None,
    }));
    if broker.are_disks_silent && reported_paths.is_empty() {
        return vec![stalled(format!(
            "Broker {id} answers, but does not describe its disks."
        ))];
    }
    let unreported = broker
        .log_dirs
        .iter()
        .flatten()
        .filter(|directory| !reported_paths.contains(&&directory.path));
    let findings = unreported.filter_map(|directory| match directory.error {
        Some(_) => Some(failed(case, id, &directory.path, None)),
        None => nearly_full(case, id, directory),
    });
    findings.collect()
}

fn failed(case: &Case<'_>, id: i32, path: &str, cause: Option<&str>) -> Finding {
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    let title = format!("The disk {} of broker {id} has failed{cause}.", name(path));
    let effect = "Its replicas are offline until the broker starts again.";
    let finding = Finding::new(Kind::DiskFailed, Level::Trouble, title, effect).step(
        "Fix the disk so that it keeps its files, and restart the broker. The broker's log has the \
             error.",
    );
    let finding = match has_lost_replicas(case, id) {
        true => case.healed_or(finding, (HealingPurpose::RebuildDisk, id), |finding| {
            finding
                .step("Or copy its replicas from their leaders to other brokers:")
                .command(drain_command(case, id, path))
        }),
        false => finding,
    };
    let restart = "restart the broker with a new disk, formatted as docs/guides/cluster.md says, or without \
         this one in log.dirs";
    match loss_with_disk(case, id) {
        Some(loss) => finding.losing_step(format!("Only if its files cannot be saved, {restart}. {loss}.")),
        None => finding.step(format!(
            "Then, or instead, {restart}. Each of its partitions has a replica in sync elsewhere."
        )),
    }
}

/// False once all that the failed disks of this broker held has been rebuilt elsewhere.
fn has_lost_replicas(case: &Case<'_>, id: i32) -> bool {
    let survivors = survivors_of_failed_disks(case).remove(&id).unwrap_or_default();
    let mut topics = case.overview.metadata.known_topics();
    !case.overview.has_read(Part::Partitions)
        || topics.any(|(topic, found)| {
            let mut own = found.partitions.iter().filter(|it| it.replicas.contains(&id));
            own.any(|it| !survivors.contains(&(topic, it.index)))
        })
}

/// What is lost with the offline replicas of this broker. A partition with another replica in sync loses
/// nothing.
fn loss_with_disk(case: &Case<'_>, id: i32) -> Option<String> {
    let (mut alone, mut leaderless, mut harms) = (Vec::new(), Vec::new(), BTreeSet::new());
    let survivors = survivors_of_failed_disks(case);
    for (topic, found) in case.overview.metadata.known_topics() {
        // Until the controller has heard of a failure, the metadata still counts its replicas as in sync.
        let is_at_risk = |state: &&Partition| {
            let is_offline = |id: &i32| {
                let survivors = survivors.get(id);
                survivors.is_some_and(|survivors| !survivors.contains(&(topic, state.index)))
            };
            let has_no_other = state.leader.is_none() || state.isr.iter().all(is_offline);
            state.replicas.contains(&id) && is_offline(&id) && has_no_other
        };
        for state in found.partitions.iter().filter(is_at_risk) {
            let list = if state.replicas.len() == 1 {
                &mut alone
            } else {
                &mut leaderless
            };
            list.push(TopicPartition::new(topic, state.index));
            harms.insert(harm_beyond(case, topic));
        }
    }
    let losses = [
        (!alone.is_empty()).then(|| format!("That LOSES the only replica of {}", listed(&alone))),
        (!leaderless.is_empty())
            .then(|| format!("That may LOSE the newest records of {}", listed(&leaderless))),
        (!case.overview.has_read(Part::Partitions))
            .then(|| "The disk may have the last copy of partitions that could not be read".to_owned()),
    ];
    let losses = Vec::from_iter(losses.into_iter().flatten());
    (!losses.is_empty()).then(|| losses.join(". ") + &String::from_iter(harms))
}

/// For each broker with a failed disk, the partitions that its other disks have.
fn survivors_of_failed_disks<'a>(case: &Case<'a>) -> HashMap<i32, HashSet<(&'a str, i32)>> {
    let mut survivors = HashMap::new();
    for (id, broker) in &case.overview.brokers {
        let directories = || broker.log_dirs.iter().flatten();
        let mut troubles = broker.report.iter().flat_map(|report| &report.troubles);
        if directories().any(|directory| directory.error.is_some())
            || troubles.any(|trouble| matches!(trouble.kind, TroubleKind::DiskFailed { .. }))
        {
            let current = directories()
                .flat_map(|it| &it.replicas)
                .filter(|it| !it.is_future);
            let names = current.map(|it| (&*it.partition.topic, it.partition.partition));
            survivors.insert(*id, names.collect());
        }
    }
    survivors
}

fn stalled(title: String) -> Finding {
    let effect = "Requests for its partitions wait. Where another replica is in sync, that one takes over.";
    Finding::new(Kind::DiskStalled, Level::Trouble, title, effect).step(
        "Look at the device or the network storage behind it, and at the kernel's log. The broker continues \
         by itself once the disk responds.",
    )
}

fn full(case: &Case<'_>, id: i32, path: &str, shortage: Shortage) -> Finding {
    let title = format!("The disk {} of node {id} is full.", name(path));
    let effect = "It refuses writes, so producers fail unless another replica takes over. Reads continue, \
         and writes resume by themselves when there is space.";
    let finding = Finding::new(Kind::DiskFull, Level::Trouble, title, effect);
    let log_dirs = case
        .overview
        .brokers
        .get(&id)
        .and_then(|broker| broker.log_dirs.as_ref());
    let directory = log_dirs.and_then(|log_dirs| log_dirs.iter().find(|directory| directory.path == path));
    let finding = match (shortage, directory) {
        // The sizes of topics say nothing about these two, so no step gives up records.
        (Shortage::Inodes, _) => finding.step(
            "Its file system has no inodes left, as `df -i` shows, so no new file can be made. Delete other \
             files on it, or enlarge it. A larger segment.bytes or segment.ms makes topics need fewer files.",
        ),
        (Shortage::Quota, _) => finding.step(
            "Its file system has room, but refuses it to the node, as with an exceeded quota. Raise the quota \
             for bytes and files of the node's user or project, or delete other files that count against it.",
        ),
        (Shortage::Bytes, Some(directory)) => with_ways_to_space(case, id, with_limit_of_setting(finding, directory), directory),
        (Shortage::Bytes, None) => finding.step("Enlarge its file system, or delete other files on it."),
    };
    let has_replicas = directory.is_some_and(|directory| !directory.replicas.is_empty());
    let mut siblings = log_dirs.into_iter().flatten().filter(|other| other.path != path);
    let mut in_hand = case
        .overview
        .healing()
        .into_iter()
        .flat_map(|it| it.tasks_in_hand());
    let is_relieved = in_hand.any(|task| (task.purpose, task.broker) == (HealingPurpose::RelieveDisk, id));
    match has_replicas && !is_relieved && siblings.any(has_room) {
        true => finding
            .step("Or move all its replicas away, so that they take records again:")
            .command(drain_command(case, id, path)),
        false => finding,
    }
}

fn has_room(disk: &LogDir) -> bool {
    !disk.is_cordoned && disk.used_share().is_some_and(|share| share < ROOMY_SHARE_MAX)
}

fn drain_command(case: &Case<'_>, id: i32, path: &str) -> String {
    case.command(
        "drain",
        &format!("--broker {id} {} --execute", flag("log-dir", path)),
    )
}

fn with_limit_of_setting(finding: Finding, directory: &LogDir) -> Finding {
    match directory.usable_bytes.filter(|usable| *usable >= AMPLE_BYTES) {
        Some(usable) => finding.step(format!(
            "{} are free, so it counts as full because of kavka.log.min.free.bytes. Lower that setting in the \
             broker's properties file, and restart the broker.",
            bytes(usable)
        )),
        None => finding,
    }
}

fn nearly_full(case: &Case<'_>, id: i32, directory: &LogDir) -> Option<Finding> {
    let share = directory.used_share().filter(|share| *share >= DISK_SHARE_MAX)?;
    let title = format!(
        "The disk {} of broker {id} is {:.0} % full.",
        name(&directory.path),
        (share * 100.0).floor()
    );
    let effect = format!(
        "{} are left. A full disk refuses writes.",
        bytes(directory.usable_bytes?)
    );
    Some(with_ways_to_space(
        case,
        id,
        Finding::new(Kind::DiskNearlyFull, Level::Advice, title, effect),
        directory,
    ))
}

fn with_ways_to_space(case: &Case<'_>, id: i32, finding: Finding, directory: &LogDir) -> Finding {
    let used = directory
        .total_bytes
        .unwrap_or(0)
        .saturating_sub(directory.usable_bytes.unwrap_or(0));
    let stored = stored_bytes(directory);
    let mut finding = finding.step(format!(
        "Enlarge its file system, or delete other files on it. Replicas take {} of the {} that are used. \
         Records that were just deleted keep their space for a minute. Never delete files of a replica by hand.",
        bytes(stored),
        bytes(used)
    ));
    // If replicas take less than a twentieth of the used space, moving or deleting them would not help.
    if stored < used / 20 {
        return finding;
    }
    let mut directories = case
        .overview
        .brokers
        .values()
        .flat_map(|broker| broker.log_dirs.iter().flatten());
    if directories.any(has_room) {
        finding = case.healed_or(finding, (HealingPurpose::RelieveDisk, id), |finding| {
            finding
                .step("Or move replicas to the disks that have room:")
                .command(case.command("balance", "--execute"))
        });
    }
    // The largest tiered topic and the largest other one get a step each. Only the latter loses records.
    let large = large_topics::on_disk(directory, |topic| case.overview.own_topic(topic).is_some());
    for is_tiered in [true, false] {
        let mut ways = large
            .iter()
            .filter_map(|(topic, size)| way_to_shorten(case, directory, topic, *size, is_tiered));
        if let Some((text, command)) = ways.next() {
            finding = if is_tiered {
                finding.step(text)
            } else {
                finding.losing_step(text)
            }
            .command(command);
        }
    }
    finding
}

/// A step and its command that take records of `topic`, which has `size` bytes there, off this disk.
fn way_to_shorten(
    case: &Case<'_>,
    directory: &LogDir,
    topic: &str,
    size: u64,
    is_tiered: bool,
) -> Option<(String, String)> {
    let retention = case
        .overview
        .retentions
        .get(topic)
        .filter(|retention| retention.deletes && retention.is_tiered == is_tiered)?;
    let replicas = directory
        .replicas
        .iter()
        .filter(|replica| &*replica.partition.topic == topic);
    // The advice is a retention of half the size of the topic's largest replica on this disk.
    let limit = replicas.map(|replica| replica.size_bytes).max()? / 2;
    let subject = format!("{topic}, which takes {} here", bytes(size));
    let topic_flag = flag("topic", topic);
    let set = |key| {
        case.command(
            "configs",
            &format!("--alter {topic_flag} --add-config {key}={limit}"),
        )
    };
    // Retention deletes only whole segments, so it cannot free less than one.
    let can_retention_help = limit >= retention.segment_bytes;
    match (is_tiered, can_retention_help) {
        (true, true) => Some((
            format!(
                "Or keep less of the tiered topic {subject}, on the disks. Only records that are in the \
                 store leave them:"
            ),
            set("local.retention.bytes"),
        )),
        (true, false) => None,
        (false, true) => Some((
            format!(
                "Or give up the oldest records of the topic {subject}. This cuts each of its partitions, on all \
                 brokers, to {}. By default that frees space within six minutes:",
                bytes(limit.cast_unsigned())
            ),
            set("retention.bytes"),
        )),
        (false, false) => Some((
            format!(
                "Or, if you can give up ALL its records, delete the topic {subject}. A limit on its size would \
                 not help, because its partitions have too few segments. By default space is free within a minute:"
            ),
            case.command("topics", &format!("--delete {topic_flag}")),
        )),
    }
}
