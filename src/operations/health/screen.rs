//! Shows the findings and the overview of a cluster as text. Pure.

use std::collections::BTreeMap;

use super::ROWS_MAX;
use super::diagnosis::{self, Finding};
use super::groups::Progress;
use super::mirrors::Activity;
use super::overview::{Broker, BrokerState, Overview, Part, Trouble};
use kavka_cluster_client::admin::log_dirs::LogDir;
use kavka_shell::java_style::joined;
use kavka_shell::table::aligned;
use kavka_shell::units::{bytes, counted, duration};

const UNKNOWN: &str = "-";

/// A heading, and a table whose first row names its columns.
type Section = (String, Vec<Vec<String>>);

pub(super) fn text(overview: &Overview, findings: &[Finding], shows_all: bool) -> String {
    let (rows_max, findings_max) = match shows_all {
        true => (usize::MAX, usize::MAX),
        false => (ROWS_MAX, diagnosis::FINDINGS_OF_A_KIND_SHOWN_MAX),
    };
    let verdict = diagnosis::headline(findings);
    let mut text = format!(
        "Cluster {}: {verdict}.\n",
        overview.cluster_id.as_deref().unwrap_or(UNKNOWN)
    );
    for (shown, left_out) in diagnosis::by_kind(findings, findings_max) {
        text.extend(shown.iter().map(finding));
        if left_out > 0 {
            text.push_str(&format!("\n{}\n", more(left_out)));
        }
    }
    let sections = [
        (Part::Brokers, Some(brokers(overview))),
        (Part::Quorum, quorum(overview)),
        (Part::Partitions, partitions(overview)),
        (Part::Groups, groups(overview)),
    ];
    let mut sections = Vec::from(sections.map(|(part, section)| (format!("{part:?}"), part, section)));
    let all = &overview.mirrors;
    for (title, is_shown, section) in [
        ("Mirrors and backups", all.error.is_some(), None),
        ("Mirrors", !all.state.mirrors.is_empty(), Some(mirrors(overview))),
        ("Backups", !all.state.backups.is_empty(), Some(backups(overview))),
    ] {
        sections.extend(is_shown.then(|| (title.to_owned(), Part::Mirrors, section)));
    }
    for (title, part, section) in sections {
        let (heading, rows) = section.unwrap_or(("unknown".to_owned(), Vec::new()));
        text.push_str(&format!("\n{title}: {heading}\n"));
        let mut lines = table_lines(&rows, rows_max);
        lines.extend(unread_lines(overview, part, rows_max));
        text.extend(lines.iter().map(|line| format!("  {line}\n")));
    }
    text.extend(overview.healing().map(|it| format!("\nSelf-healing: {it}\n")));
    text + &versions(overview)
}

/// It is empty if no node tells its version.
fn versions(overview: &Overview) -> String {
    let mut nodes = BTreeMap::<Option<&str>, Vec<i32>>::new();
    for id in overview.answering_nodes().into_keys() {
        nodes.entry(overview.version_of(id)).or_default().push(id);
    }
    if nodes.keys().all(Option::is_none) {
        return String::new();
    }
    let parts = nodes.iter().rev().map(|(version, ids)| {
        let program = version.map_or("Apache Kafka".to_owned(), |it| {
            format!("kavka {}", it.escape_debug())
        });
        let noun = if ids.len() == 1 { "node" } else { "nodes" };
        format!("{program} on {noun} {}", joined(ids, ", "))
    });
    format!("\nVersions: {}\n", joined(parts, "; "))
}

/// The names of the columns and at most `rows_max` rows. A table that has only the names is left out.
fn table_lines(table: &[Vec<String>], rows_max: usize) -> Vec<String> {
    let rows = table.len().saturating_sub(1);
    if rows == 0 {
        return Vec::new();
    }
    let mut lines = aligned(&table[..=rows.min(rows_max)]);
    if rows > rows_max {
        lines.push(more(rows - rows_max));
    }
    lines
}

/// The reasons for whatever could not be read of this part.
fn unread_lines(overview: &Overview, part: Part, rows_max: usize) -> Vec<String> {
    let unread = overview.unread.iter().filter(|(each, _)| *each == part);
    let reasons: Vec<&String> = unread.map(|(_, reason)| reason).collect();
    let mut lines: Vec<String> = reasons.iter().take(rows_max).map(ToString::to_string).collect();
    if reasons.len() > rows_max {
        lines.push(more(reasons.len() - rows_max));
    }
    lines
}

fn finding(finding: &Finding) -> String {
    let label = finding.level.label().to_uppercase();
    let mut text = format!("\n{label}: {}\n  {}\n", finding.title, finding.explanation());
    for step in &finding.advice {
        text.push_str(&format!("  - {}\n", step.text));
        text.extend(step.commands.iter().map(|command| format!("      {command}\n")));
    }
    text
}

fn more(left_out: usize) -> String {
    format!("and {left_out} more; --all lists them")
}

fn table<const COLUMNS: usize>(
    names: [&str; COLUMNS],
    rows: impl Iterator<Item = [String; COLUMNS]>,
) -> Vec<Vec<String>> {
    [names.map(str::to_owned)]
        .into_iter()
        .chain(rows)
        .map(Vec::from)
        .collect()
}

fn or_unknown(value: Option<impl ToString>) -> String {
    value.map_or(UNKNOWN.to_owned(), |value| value.to_string())
}

fn brokers(overview: &Overview) -> Section {
    let mut brokers: Vec<(&i32, &Broker)> = overview.brokers.iter().collect();
    // The end of a long list is cut, so the brokers in trouble come first.
    let has_offline_disk = |it: &Broker| it.log_dirs.iter().flatten().any(|it| it.error.is_some());
    brokers.sort_by_key(|(id, it)| {
        it.state == BrokerState::Running && !has_offline_disk(it) && !overview.in_maintenance.contains(id)
    });
    let running = brokers
        .iter()
        .filter(|(_, it)| it.state == BrokerState::Running)
        .count();
    // Replicas and leaders were counted only if the partitions could be read.
    let has_counts = overview.partitions.is_some();
    let count = |count: usize| or_unknown(has_counts.then_some(count));
    let rows = brokers.iter().map(|(id, it)| {
        [
            id.to_string(),
            or_unknown(it.node.as_ref().map(|node| &node.address)),
            or_unknown(it.node.as_ref().and_then(|node| node.rack.as_ref())),
            match overview.in_maintenance.contains(id) {
                true => it.state_name() + ", in maintenance",
                false => it.state_name(),
            },
            count(it.replicas),
            count(it.leaders),
            or_unknown(it.bytes().map(bytes)),
            or_unknown(
                it.log_dirs
                    .as_ref()
                    .map(|log_dirs| joined(log_dirs.iter().map(disk), ", ")),
            ),
        ]
    });
    let names = [
        "ID",
        "ADDRESS",
        "RACK",
        "STATE",
        "REPLICAS",
        "LEADERS",
        "DATA",
        "DISKS USED",
    ];
    (
        format!("{running} of {} running", brokers.len()),
        table(names, rows),
    )
}

fn disk(directory: &LogDir) -> String {
    let used = match (directory.total_bytes, directory.usable_bytes) {
        (Some(total), Some(usable)) if total > 0 => {
            let percent = u128::from(total.saturating_sub(usable)) * 100 / u128::from(total);
            format!("{percent}%")
        }
        _ => UNKNOWN.to_owned(),
    };
    match directory.error {
        Some(_) => format!("{} offline", directory.path),
        None if directory.is_cordoned => format!("{used} cordoned"),
        None => used,
    }
}

/// A voter is "silent" if it has not fetched lately.
fn quorum(overview: &Overview) -> Option<Section> {
    let voters = overview.voters.as_ref()?;
    let leader = or_unknown(voters.iter().find(|voter| voter.is_leader).map(|voter| voter.id));
    let rows = voters.iter().map(|it| {
        let state = match it.is_leader {
            true => "leader",
            false if it.is_silent() => "silent",
            false => "follower",
        };
        let last_fetch = match it.last_fetch_ms_ago {
            Some(ms) if !it.is_leader => duration(ms) + " ago",
            _ => UNKNOWN.to_owned(),
        };
        [
            it.id.to_string(),
            state.to_owned(),
            or_unknown(it.lag),
            last_fetch,
        ]
    });
    let heading = format!("{}, led by {leader}", counted(voters.len(), "voter"));
    Some((heading, table(["ID", "STATE", "LAG", "LAST FETCH"], rows)))
}

fn partitions(overview: &Overview) -> Option<Section> {
    let partitions = overview.partitions.as_ref()?;
    let mut heading = format!("{} in {}", partitions.total, counted(partitions.topics, "topic"));
    for trouble in [
        Trouble::Offline,
        Trouble::UnderMinIsr,
        Trouble::UnderReplicated,
        Trouble::Reassigning,
    ] {
        let all = partitions.in_trouble.iter();
        // A partition counts under its worst trouble, but as reassigning even if it has a worse one.
        let count = all.filter(|(worst, set)| {
            *worst == trouble || (trouble == Trouble::Reassigning && set.is_reassigning)
        });
        heading.push_str(&format!(", {} {}", count.count(), trouble.name()));
    }
    if overview
        .brokers
        .values()
        .any(|it| it.state == BrokerState::Silent)
    {
        heading.push_str("; ISRs may be stale");
    }
    let rows = partitions.in_trouble.iter().map(|(trouble, set)| {
        [
            set.name(),
            trouble.name().to_owned(),
            or_unknown(set.leader),
            joined(&set.members, ","),
            joined(&set.in_sync, ","),
            // 0 means that `min.insync.replicas` could not be read.
            or_unknown((set.required > 0).then_some(set.required)),
        ]
    });
    Some((
        heading,
        table(
            ["PARTITION", "TROUBLE", "LEADER", "REPLICAS", "ISR", "MIN ISR"],
            rows,
        ),
    ))
}

fn groups(overview: &Overview) -> Option<Section> {
    let is_whole = overview.unread.iter().all(|(part, _)| *part != Part::Groups);
    let groups = overview.groups.as_ref().filter(|it| is_whole || !it.is_empty())?;
    let lagging = groups.iter().filter(|group| group.lag > 0);
    // A healthy group has unread records between two commits.
    let keeping_up = lagging
        .clone()
        .filter(|it| {
            matches!(
                overview.backlogs.progress(it),
                Progress::KeepsUp | Progress::CaughtUp
            )
        })
        .count();
    let mut heading = format!("{} of {} lagging", lagging.clone().count(), groups.len());
    if keeping_up > 0 {
        heading.push_str(&format!(", {keeping_up} of them by less than a minute"));
    }
    let doubtful = groups.iter().filter(|it| it.lag == 0 && it.is_lower_bound());
    if let count @ 1.. = doubtful.clone().count() {
        heading.push_str(&format!(", and {count} whose lag is not known"));
    }
    let rows = lagging.chain(doubtful).map(|it| {
        // A plus says that the lag may be higher, because some partition has no commit or no known end.
        let lag = format!("{}{}", it.lag, if it.is_lower_bound() { "+" } else { "" });
        [
            it.group_id.replace(['\n', '\t'], " "),
            it.state.clone(),
            it.partitions.to_string(),
            lag,
        ]
    });
    Some((heading, table(["GROUP", "STATE", "PARTITIONS", "LAG"], rows)))
}

fn backups(overview: &Overview) -> Section {
    let all = overview.mirrors.backups();
    let fresh = all.iter().filter(|it| it.state == "fresh").count();
    let rows = all.iter().map(|it| {
        [
            it.url.to_string(),
            it.state.to_owned(),
            it.topics.to_string(),
            or_unknown(it.complete_ms_ago.map(duration)),
            duration(it.max_age_ms),
            duration(it.report_ms_ago) + " ago",
        ]
    });
    let names = ["BACKUP", "STATE", "TOPICS", "AGE", "MAX-AGE", "REPORTED"];
    (format!("{fresh} of {} fresh", all.len()), table(names, rows))
}

fn mirrors(overview: &Overview) -> Section {
    let all = overview.mirrors.summaries();
    let running = all.iter().filter(|it| it.state == Activity::Running).count();
    let rows = all.iter().map(|it| {
        [
            it.name.to_string(),
            it.state.name().to_owned(),
            it.topics.to_string(),
            it.stopped_topics.to_string(),
            it.promoted_topics.to_string(),
            or_unknown(it.lag),
            or_unknown(it.behind_ms.map(duration)),
            or_unknown(it.checkpoint_ms_ago.map(|ms| duration(ms) + " ago")),
        ]
    });
    let names = [
        "MIRROR",
        "STATE",
        "TOPICS",
        "STOPPED",
        "PROMOTED",
        "LAG",
        "BEHIND",
        "POSITIONS",
    ];
    (format!("{running} of {} running", all.len()), table(names, rows))
}
