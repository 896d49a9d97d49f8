//! Findings about groups that read too slowly, and about hot partitions. Pure.

use std::collections::{BTreeMap, HashMap};

use super::{client, has_lasted, partitions};
use crate::diagnosis::Case;
use crate::diagnosis::finding::{Finding, Kind, Level};
use crate::diagnosis::wording::{listed, name, named};
use crate::groups::pace::Pace;
use crate::groups::{BEHIND_MS, Backlog};
use kavka_cluster_client::admin::group_members::GroupMember;
use kavka_cluster_client::admin::lag::{GroupLag, Position};
use kavka_shell::units::{counted, duration};

/// A partition is hot if it gets this many times the average of its topic's others, and this share of all.
const HOT_FACTOR: f64 = 4.0;
const HOT_SHARE_MIN: f64 = 0.2;
/// Fewer records say nothing about how they are spread.
const SPREAD_RECORDS_MIN: f64 = 100.0;

/// A member that reads on, but more slowly than its partitions are written.
struct SlowMember<'a> {
    member: &'a GroupMember,
    held: Vec<&'a Position>,
    pace: Pace,
}

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let (mut findings, mut hot) = (Vec::new(), BTreeMap::new());
    let groups = case.overview.groups.iter().flatten();
    for group in groups.filter(|it| it.lag > 0 && !it.members().is_empty()) {
        let slow = slow_members(case, group);
        findings.extend(too_slow(case, group, &slow));
        // Records that are spread unevenly do no harm until a group falls behind them.
        let behind = case
            .overview
            .backlogs
            .of(group)
            .iter()
            .filter(|it| is_read_but_behind(case, it));
        let of_slow = slow.iter().flat_map(|it| it.held.iter().copied());
        let mut largest = HashMap::<_, &Position>::new();
        for position in behind.map(|it| &it.position).chain(of_slow) {
            let known = largest.entry(&position.partition.topic).or_insert(position);
            if position.lag() > known.lag() {
                *known = position;
            }
        }
        for position in largest.into_values() {
            if let Some(share) = share_if_hot(case, group, position) {
                let (_, groups) = hot.entry(&position.partition).or_insert((share, Vec::new()));
                groups.push(name(&group.group_id));
            }
        }
    }
    findings.extend(hot.into_iter().map(|(partition, (share, groups))| {
        let title = format!("The partition {partition} gets {:.0} % of its topic's records.", share * 100.0);
        let effect = format!(
            "The {} cannot keep up with it. A consumer group gives a partition to one member, so more members do \
             not help.",
            named("group", groups)
        );
        Finding::new(Kind::HotPartition, Level::Advice, title, effect).step(
            "Look at the keys of its newest records. If most have one key, let the producers use a finer one, or \
             none where the order does not matter. More partitions do not split a key.",
        )
    }));
    findings
}

fn slow_members<'a>(case: &Case<'_>, group: &'a GroupLag) -> Vec<SlowMember<'a>> {
    let positions = HashMap::<_, _>::from_iter(group.positions.iter().map(|it| (&it.partition, it)));
    let slow = group.members().iter().filter_map(|member| {
        let held = Vec::from_iter(
            member
                .assignment
                .iter()
                .filter_map(|it| positions.get(it).copied()),
        );
        let pace = case.overview.backlogs.pace_if_too_slow(&held)?;
        // By default, the commits that were compared must be 20 seconds apart.
        has_lasted(case, pace.span_ms.saturating_mul(3)).then_some(SlowMember { member, held, pace })
    });
    slow.collect()
}

fn too_slow(case: &Case<'_>, group: &GroupLag, slow: &[SlowMember<'_>]) -> Option<Finding> {
    let lag_of = |it: &SlowMember<'_>| it.held.iter().map(|it| it.lag()).fold(0, i64::saturating_add);
    let worst = slow.iter().max_by_key(|it| lag_of(it))?;
    let held = Vec::from_iter(slow.iter().flat_map(|it| it.held.iter().copied()));
    let mut topics = Vec::from_iter(held.iter().map(|it| &*it.partition.topic));
    topics.sort_unstable();
    topics.dedup();
    let title = format!(
        "The group {} is too slow for {}, and falls further behind.",
        name(&group.group_id),
        listed(topics)
    );
    let rate = |of: fn(&Pace) -> f64| slow.iter().map(|it| of(&it.pace)).sum::<f64>();
    let oldest = case.overview.backlogs.of(group).iter();
    let oldest = oldest.filter(|it| worst.member.assignment.contains(&it.position.partition));
    let effect = format!(
        "In {} it reads {:.1} records a second, while {:.1} are written. Its lag there is {}.{}",
        partitions(&held),
        rate(|it| it.read),
        rate(|it| it.written),
        slow.iter().map(lag_of).fold(0, i64::saturating_add),
        (oldest.filter_map(|it| it.age_ms).max()).map_or(String::new(), |ms| format!(
            " Its next records are up to {} old.",
            duration(ms)
        ))
    );
    let finding = Finding::new(Kind::GroupTooSlow, Level::Advice, title, effect).step(format!(
        "Find out what {} spends its time on, such as a database or a service that has become slow.",
        client(worst.member)
    ));
    Some(match worst.member.assignment.len() {
        ..=1 => finding.step("More members do not help it, because it holds only one partition."),
        count => finding.step(format!(
            "Or start more members. It holds {}.",
            counted(count, "partition")
        )),
    })
}

/// An offset that has not moved lately is stuck, whatever its partition gets.
fn is_read_but_behind(case: &Case<'_>, backlog: &Backlog) -> bool {
    case.overview.backlogs.is_behind(backlog) == Some(true)
        && backlog.has_much_younger_end() != Some(false)
        && backlog.standing_ms < Some(BEHIND_MS)
}

/// True if the group is known to read on in a hot partition, but is behind there.
pub(super) fn is_overloaded(case: &Case<'_>, group: &GroupLag, backlog: &Backlog) -> bool {
    backlog.standing_ms.is_some()
        && is_read_but_behind(case, backlog)
        && share_if_hot(case, group, &backlog.position).is_some()
}

/// The partition's share of the records of the last minute, or of the whole logs if those are too few.
fn share_if_hot(case: &Case<'_>, group: &GroupLag, position: &Position) -> Option<f64> {
    let topic = &position.partition.topic;
    group
        .members()
        .iter()
        .find(|it| it.assignment.contains(&position.partition))?;
    let others = case
        .overview
        .metadata
        .topic(topic)
        .ok()?
        .partitions
        .len()
        .checked_sub(1)?;
    // Partitions that are empty and have no commit are missing here, and add nothing.
    let all = group.positions.iter().chain(&group.uncommitted);
    let all = Vec::from_iter(all.filter(|it| it.partition.topic == *topic));
    let share_by = |count: &dyn Fn(&Position) -> Option<i64>| {
        let total = all
            .iter()
            .map(|it| Some(count(it)? as f64))
            .sum::<Option<f64>>()?;
        (total >= SPREAD_RECORDS_MIN).then_some(count(position)? as f64 / total)
    };
    let share = share_by(&|it| case.overview.backlogs.minute_ago.written_since(it))
        .or_else(|| share_by(&|it| Some(it.log().end.saturating_sub(it.log().start))))?;
    let is_hot = others > 0 && share >= HOT_SHARE_MIN.max(HOT_FACTOR * (1.0 - share) / others as f64);
    (is_hot && group.partitions_without_end == 0).then_some(share)
}
