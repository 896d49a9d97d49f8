//! Findings about log directories that have failed, stall, fill up or hold damaged records. Pure.

use std::collections::HashMap;

use serde_json::json;

use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name};
use super::{Case, Reported};
use crate::cluster_client::admin::log_dirs::LogDir;
use crate::common::TopicPartition;
use crate::common::node_report::TroubleKind;
use crate::protocol::internal_topics::{REMOTE_LOG_METADATA_TOPIC, is_internal};
use crate::tools::health::overview::{Broker, stored_bytes};
use crate::tools::shell::units::bytes;

/// The balancer keeps disks below the same share.
pub(crate) const DISK_SHARE_MAX: f64 = 0.85;
const DEFAULT_SEGMENT_BYTES: i64 = 1 << 30;
/// A disk with this much room is full only because of a setting.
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
        TroubleKind::DiskFailed { path, cause } => failed(case, id, path, &format!(": {cause}")),
        TroubleKind::DamagedRange {
            partition,
            first_offset,
            end_offset,
        } => damaged(case, id, &partition.into(), *first_offset, *end_offset),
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
        Some(_) => Some(failed(case, id, &directory.path, "")),
        None => nearly_full(case, id, directory),
    });
    findings.collect()
}

fn failed(case: &Case<'_>, id: i32, path: &str, cause: &str) -> Finding {
    let title = format!("The disk {} of broker {id} has failed{cause}.", name(path));
    let drain = format!("--broker {id} {} --execute", flag("log-dir", path));
    Finding::new(Kind::DiskFailed, Level::Trouble, title, "Its replicas are offline until the broker starts again.")
        .step("Mend the disk, and restart the broker. The broker's log has the error. A new disk must be formatted first, as docs/cluster.md says.")
        .step("Or copy its replicas from their leaders to other brokers, and then restart the broker without it in log.dirs:")
        .run(case.command("drain", &drain))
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
    let directories = case
        .overview
        .brokers
        .get(&id)
        .and_then(|broker| broker.log_dirs.as_ref());
    match directories
        .into_iter()
        .flatten()
        .find(|directory| directory.path == path)
    {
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
        "Enlarge its file system, or delete other files on it. Replicas take {} of the {} that are used. Never \
         delete files of a replica by hand.",
        bytes(stored),
        bytes(used)
    ));
    // Moving or deleting so few records would not help.
    if stored < used / 20 {
        return finding;
    }
    let mut directories = case
        .overview
        .brokers
        .values()
        .flat_map(|broker| broker.log_dirs.iter().flatten());
    if directories.any(|other| !other.is_cordoned && other.used_share().is_some_and(|share| share < 0.7)) {
        finding = finding
            .step("Or move replicas to the disks that have room:")
            .run(case.command("balance", "--execute"));
    }
    match largest_topic(case, directory) {
        Some((topic, size)) => with_ways_to_give_up(case, finding, directory, topic, size),
        None => finding,
    }
}

fn with_ways_to_give_up(
    case: &Case<'_>,
    finding: Finding,
    directory: &LogDir,
    topic: &str,
    size: u64,
) -> Finding {
    let replicas = directory
        .replicas
        .iter()
        .filter(|replica| &*replica.partition.topic == topic);
    let limit = replicas.map(|replica| replica.size_bytes).max().unwrap_or(0) / 2;
    let step = format!(
        "Or give up the oldest records of the largest topic, {topic} with {}. By default that frees space \
         within six minutes. It deletes only whole segments, and spares a topic that is only compacted. For a \
         tiered topic set local.retention.bytes instead, because this would delete from the store too:",
        bytes(size)
    );
    let topic = flag("topic", topic);
    let change = format!("--alter {topic} --add-config retention.bytes={limit}");
    let finding = finding.step(step).run(case.command("configs", &change));
    if limit >= DEFAULT_SEGMENT_BYTES {
        return finding;
    }
    let step = "That frees nothing unless the topic's segment.bytes is far below the default of 1 GiB. If it \
                is not, and you can give up all of its records, delete the topic. That frees space within a minute:";
    finding
        .step(step)
        .run(case.command("topics", &format!("--delete {topic}")))
}

/// The cluster's own topics are left out, because their records must not be given up. So are those that wait
/// for the store, which will take their records off the disk.
fn largest_topic<'a>(case: &Case<'_>, directory: &'a LogDir) -> Option<(&'a str, u64)> {
    let mut sizes = HashMap::<&str, u64>::new();
    for replica in &directory.replicas {
        let size = sizes.entry(&replica.partition.topic).or_default();
        *size = size.saturating_add(replica.size_bytes.max(0).cast_unsigned());
    }
    sizes.retain(|topic, _| !is_internal(topic) && *topic != REMOTE_LOG_METADATA_TOPIC);
    for reported in case.reported() {
        if let TroubleKind::StoreLags { partition, .. } = reported.kind {
            sizes.remove(partition.0.as_str());
        }
    }
    sizes.into_iter().max_by_key(|(topic, size)| (*size, *topic))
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
    let state = case.overview.metadata.partition(partition).ok();
    let others = Vec::from_iter(
        state
            .iter()
            .flat_map(|state| &state.replicas)
            .filter(|other| **other != id),
    );
    let (level, effect) = match state.is_some_and(|state| state.leader.is_some_and(|leader| leader != id)) {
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
    let cut = json!({ "topic": &*partition.topic, "partition": partition.partition, "offset": end_offset });
    finding
        .step(format!(
            "No other copy exists. To keep the earlier records, let consumers seek to offset {end_offset}."
        ))
        .step("Or give up all records of the partition up to the end of the damage:")
        .run(case.command_with_partitions("delete-records", "--offset-json-file", vec![cut]))
}
