//! Findings about log directories that have failed, stall, fill up or hold damaged records. Pure.

use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name};
use super::{Case, Reported};
use crate::health::large_topics;
use crate::health::overview::{Broker, stored_bytes};
use crate::shell::units::bytes;
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::TroubleKind;

/// A disk counts as nearly full when this share of it is used. The balancer keeps disks below it too.
pub const DISK_SHARE_MAX: f64 = 0.85;
/// A disk of which less than this share is used has room for the replicas of a full one.
const ROOMY_SHARE_MAX: f64 = 0.7;
/// If a broker calls a disk full although this much is free, the cause is a setting or a quota.
const AMPLE_BYTES: u64 = 64 << 20;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(case.reported().filter_map(|reported| of_report(case, &reported)));
    for (id, broker) in &case.overview.brokers {
        findings.extend(of_description(case, *id, broker));
    }
    findings
}

fn of_report(case: &Case<'_>, reported: &Reported<'_>) -> Option<Finding> {
    let id = reported.node;
    let finding = match reported.kind {
        TroubleKind::DiskFull { path } => full(case, id, path),
        TroubleKind::DiskStalled { path } => stalled(format!(
            "The disk {} of broker {id} does not respond.",
            name(path)
        )),
        TroubleKind::DiskFailed { path, cause } => failed(case, id, path, Some(cause.as_str())),
        TroubleKind::DamagedRange {
            partition,
            first_offset,
            end_offset,
            is_gap,
        } => match is_gap {
            true => gap(id, &partition.into(), *first_offset, *end_offset),
            false => damaged(case, id, &partition.into(), *first_offset, *end_offset),
        },
        _ => return None,
    };
    Some(finding.since(reported.age_ms))
}

/// What DescribeLogDirs shows, unless the broker's report has said it more exactly.
fn of_description(case: &Case<'_>, id: i32, broker: &Broker) -> Vec<Finding> {
    let troubles = broker.report.iter().flat_map(|report| &report.troubles);
    let reported_paths = Vec::from_iter(troubles.filter_map(|trouble| match &trouble.kind {
        TroubleKind::DiskFull { path }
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
    let drain = format!("--broker {id} {} --execute", flag("log-dir", path));
    Finding::new(
        Kind::DiskFailed,
        Level::Trouble,
        title,
        "Its replicas are offline until the broker starts again.",
    )
    .step(
        "Mend the disk, and restart the broker. The broker's log has the error. A new disk must \
               be formatted first, as docs/cluster.md says.",
    )
    .step(
        "Or copy its replicas from their leaders to other brokers, and then restart the broker \
               without it in log.dirs:",
    )
    .command(case.command("drain", &drain))
}

fn stalled(title: String) -> Finding {
    let effect = "Requests for its partitions wait. Where another replica is in sync, that one takes over.";
    Finding::new(Kind::DiskStalled, Level::Trouble, title, effect).step(
        "Look at the device or the network storage behind it, and at the kernel's log. The broker goes on by \
         itself once the disk responds.",
    )
}

fn full(case: &Case<'_>, id: i32, path: &str) -> Finding {
    let title = format!("The disk {} of node {id} is full.", name(path));
    let effect = "It refuses writes, so producers fail unless another replica takes over. Reads go on, and \
                  writes resume by themselves when there is space.";
    let finding = Finding::new(Kind::DiskFull, Level::Trouble, title, effect);
    let log_dirs = case
        .overview
        .brokers
        .get(&id)
        .and_then(|broker| broker.log_dirs.as_ref());
    match log_dirs.and_then(|log_dirs| log_dirs.iter().find(|directory| directory.path == path)) {
        Some(directory) => with_ways_to_space(case, with_limit_of_setting(finding, directory), directory),
        None => finding.step("Enlarge its file system, or delete other files on it."),
    }
}

fn with_limit_of_setting(finding: Finding, directory: &LogDir) -> Finding {
    match directory.usable_bytes.filter(|usable| *usable >= AMPLE_BYTES) {
        Some(usable) => finding.step(format!(
            "{} are free, so it counts as full because of kavka.log.min.free.bytes, or because of a quota of \
             the file system. Lower that setting in the broker's properties file, and restart the broker.",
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
        Finding::new(Kind::DiskNearlyFull, Level::Advice, title, effect),
        directory,
    ))
}

fn with_ways_to_space(case: &Case<'_>, finding: Finding, directory: &LogDir) -> Finding {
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
    let has_room = |disk: &LogDir| disk.used_share().is_some_and(|share| share < ROOMY_SHARE_MAX);
    if directories.any(|other| !other.is_cordoned && has_room(other)) {
        finding = finding
            .step("Or move replicas to the disks that have room:")
            .command(case.command("balance", "--execute"));
    }
    let mut large = large_topics::on_disk(directory).into_iter();
    match large.find_map(|(topic, size)| way_to_shorten(case, directory, topic, size)) {
        Some((step, command)) => finding.step(step).command(command),
        None => finding,
    }
}

/// A step and its command that take records of `topic`, which has `size` bytes there, off this disk.
fn way_to_shorten(case: &Case<'_>, directory: &LogDir, topic: &str, size: u64) -> Option<(String, String)> {
    let retention = case
        .overview
        .retentions
        .get(topic)
        .filter(|retention| retention.deletes)?;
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
    match (retention.is_tiered, can_retention_help) {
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
                "Or, if you can give up ALL its records, delete the topic {subject}. A shorter retention would \
                 not help, because its partitions have too few segments. By default space is free within a minute:"
            ),
            case.command("topics", &format!("--delete {topic_flag}")),
        )),
    }
}

/// The broker has found, when it started, that offsets are missing between two segments. Here and in
/// `damaged`, `end_offset` is the first offset after the range.
fn gap(id: i32, partition: &TopicPartition, first_offset: i64, end_offset: i64) -> Finding {
    let title = format!(
        "Broker {id} lacks the offsets {first_offset} to {} of {partition}.",
        end_offset.saturating_sub(1)
    );
    Finding::new(
        Kind::DamagedRange,
        Level::Advice,
        title,
        "Consumers skip them. Compaction or a power loss has removed them.",
    )
    .step(
        "If another replica is in sync, this one fetches its log anew by itself. Otherwise \
               nothing can be done.",
    )
}

fn damaged(
    case: &Case<'_>,
    id: i32,
    partition: &TopicPartition,
    first_offset: i64,
    end_offset: i64,
) -> Finding {
    let title = format!(
        "The offsets {first_offset} to {} of {partition} are damaged on broker {id}.",
        end_offset.saturating_sub(1)
    );
    let Ok(state) = case.overview.metadata.partition(partition) else {
        let effect = "Consumers get CORRUPT_MESSAGE there if this replica leads.";
        return Finding::new(Kind::DamagedRange, Level::Advice, title, effect)
            .step("Its other replicas are not known. Ask again as a user who may describe the topic.");
    };
    let others = Vec::from_iter(state.replicas.iter().filter(|other| **other != id));
    let (level, effect) = match state.leader.is_some_and(|leader| leader != id) {
        true => (
            Level::Advice,
            "Another replica leads, so consumers do not notice.",
        ),
        false => (Level::Trouble, "Consumers get CORRUPT_MESSAGE there, and stop."),
    };
    let finding = Finding::new(Kind::DamagedRange, level, title, effect);
    if !others.is_empty() {
        return finding.step(format!(
            "The replica fetches its log anew by itself once min.insync.replicas others are in sync. See that \
             the other replicas run ({}), and that min.insync.replicas is not above {}.",
            listed(&others),
            others.len()
        ));
    }
    finding
        .step(format!(
            "No other copy exists. To keep the earlier records, let consumers seek to offset {end_offset}."
        ))
        .step(format!(
            "Or give up the partition's records below offset {end_offset}:"
        ))
        .command(case.delete_records_command(partition, end_offset))
}
