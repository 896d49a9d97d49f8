//! Findings about offsets that stand still or are missing, and unread records that will soon expire. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::slowness::is_overloaded;
use super::{has_lasted, holder, is_own_position};
use crate::diagnosis::Case;
use crate::diagnosis::finding::{Finding, Kind, Level};
use crate::diagnosis::wording::{flag, listed, name, named};
use crate::groups::{BEHIND_MS, Backlog};
use crate::overview::TransactionOwner;
use kavka_cluster_client::admin::lag::GroupLag;
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_shell::units::{bytes, duration};

/// A group is warned when its unread records have used up this share of a retention.
const RETENTION_SHARE_MAX: f64 = 0.8;

type Sizes<'a> = BTreeMap<&'a TopicPartition, i64>;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let (mut findings, mut hidden, sizes) = (Vec::new(), BTreeMap::<_, Vec<_>>::new(), sizes(case));
    for group in case.overview.groups.iter().flatten() {
        let backlogs = case.overview.backlogs.of(group);
        findings.extend(standing(case, group, backlogs));
        findings.extend(stuck(case, group, backlogs));
        findings.extend(without_commits(case, group));
        findings.extend(near_retention(case, group, backlogs, &sizes));
        if !backlogs.iter().any(|it| stands_still(case, it))
            && let Some(step) = backlogs.iter().find_map(|it| step_if_hidden(case, it))
        {
            hidden.entry(step).or_default().push(name(&group.group_id));
        }
    }
    for (step, groups) in hidden {
        let title = format!(
            "It cannot be seen for how long records have waited for the {}.",
            named("group", groups)
        );
        let effect = "Some offsets have not moved for a while, so a consumer may be stuck.";
        let finding = Finding::new(Kind::Unseen, Level::Unseen, title, effect);
        findings.push(finding.step(step));
    }
    findings
}

/// What to do about an overdue offset whose record has no known age.
fn step_if_hidden(case: &Case<'_>, backlog: &Backlog) -> Option<String> {
    if backlog.age_ms.is_some() || !case.is_overdue(backlog.standing_ms) {
        return None;
    }
    let look = "Check whether their committed offsets move, with `kavka consumer-groups --describe`.";
    match &backlog.error {
        Some(error) if error.code() == ErrorCode::TopicAuthorizationFailed => {
            Some("Check again as a user who has Read on their topics.".to_owned())
        }
        Some(error) => Some(format!("{look} {error}")),
        // In a large healthy cluster, more idle groups stand at a transaction's marker than can be asked.
        None if backlog.position.lag() == 1 => None,
        None => Some(format!(
            "{look} There was no time to read all of their next records."
        )),
    }
}

/// Neither time is enough alone. The offset of an idle partition is old when a record comes, and a group that
/// catches up reads old records. A periodic job is to blame only for a record that its last runs have left.
fn stands_still(case: &Case<'_>, backlog: &Backlog) -> bool {
    let waited_ms = backlog.standing_ms.min(backlog.age_ms);
    backlog.age_ms > Some(0) && case.is_overdue(waited_ms) && waited_ms >= backlog.retried_ms
}

fn standing(case: &Case<'_>, group: &GroupLag, backlogs: &[Backlog]) -> Option<Finding> {
    let standing = Vec::from_iter(backlogs.iter().filter(|it| stands_still(case, it)));
    let worst = standing.iter().max_by_key(|it| it.standing_ms.min(it.age_ms))?;
    let title = format!(
        "The group {} {} stands still in {}.",
        name(&group.group_id),
        worst
            .retried_ms
            .map_or("has members, but", |_| "keeps restarting, and"),
        listed(standing.iter().map(|it| &it.position.partition))
    );
    let effect = format!(
        "Its next record in {}, at offset {}, is {} old, and its lag there is {}.",
        worst.position.partition,
        worst.position.unread().start,
        duration(worst.age_ms?),
        worst.position.lag()
    );
    let (partition, next) = (&worst.position.partition, worst.position.unread().start);
    let mut finding = Finding::new(Kind::GroupStandsStill, Level::Advice, title, effect)
        .since(worst.standing_ms.min(worst.age_ms));
    // A marker may lie between the offset and the transaction.
    let mut open = case.overview.transactions.iter();
    let open = open
        .find(|it| it.partition == *partition && (next..=next.saturating_add(1)).contains(&it.first_offset));
    if let Some(TransactionOwner::Coordinator { transactional_id, .. }) = open.map(|it| &it.owner) {
        let describe = format!("describe {}", flag("transactional-id", transactional_id));
        finding = finding
            .step(format!(
                "If it reads only committed records, it waits for the open transaction {}. Look at that:",
                name(transactional_id)
            ))
            .command(case.command("transactions", &describe));
    }
    Some(finding.step(format!(
        "Look at the log of {}. It may fail at that record again and again, hang, have paused the partition, \
         wait for an open transaction, or read without committing.",
        holder(group, partition)
    )))
}

/// The partitions in which a group is far behind, while it keeps up in most others that its members hold.
/// This also works with Apache Kafka, which does not tell since when an offset stands. The lag must stand out
/// in its group, and the next record must be older than the patience and twice as old as the newest one.
fn stuck(case: &Case<'_>, group: &GroupLag, backlogs: &[Backlog]) -> Vec<Finding> {
    let suspects = backlogs.iter().filter(|it| {
        case.is_overdue(it.age_ms) && it.has_much_younger_end() == Some(true) && !stands_still(case, it)
    });
    let suspects = Vec::from_iter(suspects);
    if suspects.is_empty() {
        return Vec::new();
    }
    // A group keeps its offsets in topics that it no longer reads.
    let held: BTreeSet<_> = group.members().iter().flat_map(|it| &it.assignment).collect();
    let is_held = |it: &&Backlog| held.contains(&it.position.partition);
    let doubtful = backlogs
        .iter()
        .filter(|it| case.overview.backlogs.is_behind(it) != Some(false));
    if doubtful.filter(is_held).count() * 2 > held.len() {
        return Vec::new();
    }
    let finding = |backlog: &Backlog| {
        let position = &backlog.position;
        let title = format!(
            "The group {} is stuck in {}, although it keeps up elsewhere.",
            name(&group.group_id),
            position.partition
        );
        let effect = format!(
            "Its next record there, at offset {}, is {} old, and its lag is {}.",
            position.committed,
            duration(backlog.age_ms?),
            position.lag()
        );
        Some(Finding::new(Kind::StuckPartition, Level::Advice, title, effect).step(format!(
            "Look at the log of {}. It may fail at that record, have paused the partition, or be too slow for it.",
            holder(group, &position.partition)
        )))
    };
    // A hot partition has a finding of its own.
    let unmoved = suspects.into_iter().filter(|it| !is_overloaded(case, group, it));
    unmoved.filter(is_held).filter_map(finding).collect()
}

fn without_commits(case: &Case<'_>, group: &GroupLag) -> Option<Finding> {
    // The console consumer makes up such an id if it is given none, and then commits nothing on purpose.
    if group.group_id.starts_with("console-consumer-") {
        return None;
    }
    // A consumer with read_committed has nothing to commit behind an open transaction.
    let is_blocked = |partition: &TopicPartition| {
        case.overview
            .transactions
            .iter()
            .any(|it| it.partition == *partition)
    };
    let arrivals = case
        .overview
        .backlogs
        .arrivals_by_group
        .get(&group.group_id)?
        .iter();
    let waiting =
        Vec::from_iter(arrivals.filter(|(it, age_ms)| has_lasted(case, *age_ms) && !is_blocked(it)));
    let (partition, age_ms) = waiting.iter().max_by_key(|(_, age_ms)| age_ms)?;
    let title = format!(
        "The group {} holds {}, but has committed nothing there.",
        name(&group.group_id),
        listed(waiting.iter().map(|(partition, _)| partition))
    );
    let effect = "Records have arrived meanwhile, and its lag is not known. After a restart it begins where \
         auto.offset.reset says, which by default skips all that it has not read.";
    let finding = Finding::new(Kind::GroupWithoutCommits, Level::Advice, title, effect).since(Some(*age_ms));
    Some(finding.step(format!(
        "Look at the log of {}. It may hang or fail at its first records. If it has enable.auto.commit=false, \
         it must commit by itself, unless it keeps its offsets elsewhere.",
        holder(group, partition)
    )))
}

/// The size of the largest replica of each partition whose size is limited.
fn sizes<'a>(case: &Case<'a>) -> Sizes<'a> {
    let (mut sizes, limits) = (Sizes::new(), &case.overview.backlogs.limits_by_topic);
    let disks = case
        .overview
        .brokers
        .values()
        .flat_map(|it| it.log_dirs.iter().flatten());
    for replica in disks.flat_map(|disk| &disk.replicas) {
        if limits
            .get(&*replica.partition.topic)
            .is_some_and(|it| it.bytes.is_some())
        {
            let size = sizes.entry(&replica.partition).or_default();
            *size = replica.size_bytes.max(*size);
        }
    }
    sizes
}

/// A retention that is about to reach unread records.
struct Threat<'a> {
    partition: &'a TopicPartition,
    description: String,
    /// A config that would leave as much room again.
    remedy: String,
}

fn threat<'a>(case: &Case<'_>, backlog: &'a Backlog, sizes: &Sizes<'_>) -> Option<Threat<'a>> {
    let (position, partition) = (&backlog.position, &backlog.position.partition);
    let limits = case.overview.backlogs.limits_by_topic.get(&*partition.topic)?;
    // With a tiny retention, even the records between two commits would count.
    let age_ms = backlog
        .age_ms
        .filter(|ms| *ms > BEHIND_MS.min(case.circumstances.patience_ms))?;
    let reached =
        |limit: Option<i64>, used: i64| limit.filter(|it| used as f64 >= *it as f64 * RETENTION_SHARE_MAX);
    let (description, key, needed) = if let Some(limit) = reached(limits.ms, age_ms) {
        let (age, kept) = (duration(age_ms), duration(limit));
        let text =
            format!("Its next record in {partition} is {age} old, and the topic keeps records for {kept}.");
        (text, "retention.ms", limit.max(age_ms))
    } else {
        let unread = (*sizes.get(partition)? as f64 * position.unread_share()) as i64;
        let limit = reached(limits.bytes, unread)?;
        let [left, kept] = [unread, limit].map(|it| bytes(it.unsigned_abs()));
        let text = format!("It has about {left} left to read in {partition}, which keeps {kept}.");
        (text, "retention.bytes", limit.max(unread))
    };
    let remedy = format!("{key}={}", needed.saturating_mul(2));
    Some(Threat {
        partition,
        description,
        remedy,
    })
}

fn near_retention(
    case: &Case<'_>,
    group: &GroupLag,
    backlogs: &[Backlog],
    sizes: &Sizes<'_>,
) -> Option<Finding> {
    // A group that has lost records already has a finding of its own.
    let own = backlogs
        .iter()
        .filter(|it| is_own_position(case, group, &it.position) && !it.position.is_before_start());
    let threats = Vec::from_iter(own.filter_map(|it| threat(case, it, sizes)));
    let first = threats.first()?;
    let title = format!(
        "The group {} is about to lose unread records of {} to retention.",
        name(&group.group_id),
        listed(threats.iter().map(|it| it.partition))
    );
    let change = format!(
        "--alter {} --add-config {}",
        flag("topic", &first.partition.topic),
        first.remedy
    );
    let finding = Finding::new(Kind::GroupNearRetention, Level::Advice, title, &first.description)
        .step("If the disks have room, keep the records until the group has caught up:")
        .command(case.command("configs", &change))
        .step("Start its consumers, or add some. If it no longer needs the topic, delete its offsets there.");
    Some(finding)
}
