//! Findings about the mirrors that copy into this cluster, and about the marks of topics. Pure.

use std::collections::BTreeSet;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name};
use crate::mirrors::{Activity, MirrorSummary, Mirrors};
use kavka_cluster_client::mirror_state::{
    KEEPING_THE_COPY_COMPLETE, LOSS_SHOWN_MS, Phase, REACHING_THE_SOURCE, Report, STATE_TOPIC,
};
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_shell::units::{counted, duration};

const PROMOTION_MS_MAX: i64 = 60_000;
const IF_SOURCE_IS_GONE: &str = "If the source is gone for good, make the topics writable with `kavka mirror promote \
    --force`. That gives up the records that are not copied yet.";

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let all = &case.overview.mirrors;
    if all.error.is_some() {
        return Vec::from_iter(all.is_denied().then(unseen));
    }
    let mut findings = Vec::new();
    for mirror in &all.summaries() {
        findings.extend((mirror.state == Activity::Silent).then(|| silent(all, mirror)));
        findings.extend(unfinished_promotion(all, mirror));
        findings.extend(unplaced_groups(all, mirror));
        findings.extend(incomplete(all, mirror));
        findings.extend(missing_copies(all, mirror));
        findings.extend(uncovered_copies(all, mirror));
        if let Some(report) = all.fresh_report(mirror.name) {
            findings.extend(reported(all, mirror, report));
            if !report.notes.is_empty() {
                let title = format!("The mirror {} may not have everything.", name(mirror.name));
                findings.push(Finding::new(
                    Kind::MirrorNote,
                    Level::Note,
                    title,
                    report.notes.join(" "),
                ));
            }
        }
        for (topic, entry) in all.state.topics_of(mirror.name) {
            match &entry.phase {
                Phase::Stopped {
                    reason,
                    is_source_gone,
                } => findings.push(stopped(mirror, topic, reason, *is_source_gone)),
                Phase::Copying if entry.id.is_some() && all.marks.get(topic) == Some(&false) => {
                    findings.push(mark_missing(case, mirror, topic));
                }
                _ => {}
            }
            if let Some(loss) = entry.recent_loss(all.now_ms) {
                findings.push(lost(mirror, topic, &loss.text).since(Some(all.age_ms(loss.at_ms))));
            }
        }
    }
    for (topic, is_marked) in &all.marks {
        let entry = all.state.topics.get(topic);
        if *is_marked
            && !all.is_being_restored(topic)
            && entry.is_none_or(|it| matches!(it.phase, Phase::Promoted { .. }))
        {
            findings.push(mark_without_owner(case, topic));
        }
    }
    findings
}

/// The cluster does not know where the mirror's file is, so the user must put that in.
fn command(mirror: &MirrorSummary<'_>, verb: &str, topics: &[&str]) -> String {
    // Of the letters in a topic's name, only the dot means something else in a pattern.
    let topics = flag("topics", &topics.join(",").replace('.', r"\."));
    let direction = if mirror.is_reversed { " --reverse" } else { "" };
    format!("kavka mirror {verb} FILE {topics}{direction}")
}

fn unseen() -> Finding {
    let title = "Mirrors, backups and restores cannot be seen.";
    let effect = "One may have stopped without a finding.";
    Finding::new(Kind::Unseen, Level::Unseen, title, effect).step(format!(
        "Check again as a user who has Read on the topic {STATE_TOPIC}."
    ))
}

fn silent(all: &Mirrors, mirror: &MirrorSummary<'_>) -> Finding {
    let (what, step) = match all.state.reports.get(mirror.name).is_some_and(|it| it.has_ended) {
        true => ("was told to stop, and does not run", "Start it with its file:"),
        false => (
            "is silent",
            "If it runs, look at its output and at its machine's clock. Otherwise start it with its file:",
        ),
    };
    let title = format!("The mirror {} {what}.", name(mirror.name));
    let effect = "Its topics fall behind, and the source may delete records before they are copied.";
    let verb = if mirror.is_reversed { "reverse" } else { "run" };
    Finding::new(Kind::MirrorSilent, Level::Trouble, title, effect)
        .since(mirror.report_ms_ago)
        .step(step)
        .command(format!("kavka mirror {verb} FILE"))
        .losing_step(IF_SOURCE_IS_GONE)
}

/// The last report knows nothing of a `recopy` or of the end of a drill since then. Once all topics are
/// promoted and the copier or its source is gone, they are the user's to delete.
fn missing_copies(all: &Mirrors, mirror: &MirrorSummary<'_>) -> Option<Finding> {
    let report = all.state.reports.get(mirror.name)?;
    let is_at_work = mirror.state == Activity::Running && !report.failures.contains_key(REACHING_THE_SOURCE);
    let deleted = all
        .deleted_copies
        .iter()
        .filter(|(_, it)| it.mirror == mirror.name);
    // A report counts a new copy only after some seconds. The entry of a promoted topic may stay for ever.
    let unpromoted = deleted
        .clone()
        .filter(|(_, it)| !matches!(it.phase, Phase::Promoted { .. }));
    let expected = report.expected_copies.max(mirror.topics + unpromoted.count());
    if mirror.topics >= expected || (!is_at_work && mirror.promoted_topics == mirror.topics) {
        return None;
    }
    let title = format!(
        "The mirror {} has only {} of its {}.",
        name(mirror.name),
        mirror.topics,
        counted(expected, "topic")
    );
    // These are the topics that the copier has forgotten, and has yet to begin again.
    let forgotten = all
        .state
        .outputs
        .get(mirror.name)
        .into_iter()
        .flat_map(|it| &it.expected);
    let forgotten = forgotten.filter(|topic| !all.state.topics.contains_key(*topic));
    let topics = BTreeSet::from_iter(deleted.map(|(topic, _)| topic).chain(forgotten));
    let cause = match topics.is_empty() {
        true => "A copy was deleted.".to_owned(),
        false => format!(
            "The copy of {} is gone.",
            listed(topics.iter().map(|it| name(it)))
        ),
    };
    let effect = format!(
        "{cause} Unless topics.exclude names such a topic, a failover now could put all groups at the log's start."
    );
    let step = "A mirror that reaches its source copies such a topic again within 20 seconds, or stops \
                expecting it. Without the source, this finding ends when the other topics are promoted.";
    Some(Finding::new(Kind::MirrorTopicWaits, Level::Advice, title, effect).step(step))
}

/// The state shows these copies from the moment at which they begin, while the last report still has no lag.
fn uncovered_copies(all: &Mirrors, mirror: &MirrorSummary<'_>) -> Option<Finding> {
    let outputs = all.state.outputs.get(mirror.name)?;
    let uncovered = all
        .state
        .topics_of(mirror.name)
        .filter(|(topic, entry)| entry.phase == Phase::Copying && outputs.is_uncovered(topic, &entry.id));
    let topics = listed(uncovered.map(|(topic, _)| name(topic)));
    if topics.is_empty() {
        return None;
    }
    let title = format!(
        "The mirror {} has not caught up with the old records of {topics}.",
        name(mirror.name)
    );
    let effect = "Unless topics.exclude names such a topic, a failover now would put all groups at the log's \
                  start.";
    let step = "If the mirror is copying, wait until it has caught up. If you can do without such a topic, add \
                it to topics.exclude, and restart the mirror.";
    Some(Finding::new(Kind::MirrorTopicWaits, Level::Advice, title, effect).step(step))
}

fn stopped(mirror: &MirrorSummary<'_>, topic: &str, reason: &str, is_source_gone: bool) -> Finding {
    let title = format!(
        "The mirror {} has stopped the topic {}.",
        name(mirror.name),
        name(topic)
    );
    let effect = format!("{reason} The topic keeps its records here, but no more are copied.");
    let mut finding = Finding::new(Kind::MirrorTopicStopped, Level::Trouble, title, effect);
    if is_source_gone {
        finding = finding.step(
            "If the mirror has only lost its permissions on the source's topic, grant them again. If the \
             source has topic ids, the copy then continues. If you can do without the topic, add it to \
             topics.exclude, restart the mirror, and delete the copy.",
        );
    }
    finding
        .step(
            "To copy it again from the start, first list the records that only this side has. This changes \
             nothing:",
        )
        .command(command(mirror, "recopy", &[topic]))
        .losing_step(
            "Or keep it as it is, as an ordinary topic. That gives up the records that only the source has:",
        )
        .command(command(mirror, "promote", &[topic]) + " --force")
}

fn unfinished_promotion(all: &Mirrors, mirror: &MirrorSummary<'_>) -> Option<Finding> {
    let overdue = all.state.topics_of(mirror.name).filter_map(|(topic, entry)| {
        let age_ms = all.age_ms(match entry.phase {
            Phase::Sealing => all.sealed_ms?,
            Phase::Opening { at_ms } => at_ms,
            _ => return None,
        });
        (age_ms >= PROMOTION_MS_MAX).then_some((topic.as_str(), age_ms))
    });
    let (topics, ages): (Vec<_>, Vec<_>) = overdue.unzip();
    let age_ms = ages.into_iter().max()?;
    let title = format!(
        "The promotion of {} is not finished.",
        listed(topics.iter().map(|it| name(it)))
    );
    let effect = format!(
        "The mirror {} copies nothing there, and producers may still be refused.",
        name(mirror.name)
    );
    let finding = Finding::new(Kind::PromotionUnfinished, Level::Trouble, title, effect)
        .since(Some(age_ms))
        .step("Unless it still runs, run it again, with --force if you used that before:")
        .command(command(mirror, "promote", &topics));
    Some(finding)
}

fn unplaced_groups(all: &Mirrors, mirror: &MirrorSummary<'_>) -> Option<Finding> {
    let lacking = all
        .state
        .topics_of(mirror.name)
        .filter_map(|(topic, _)| Some((topic.as_str(), all.unplaced_groups.get(topic)?)));
    let (topics, groups): (Vec<_>, Vec<_>) = lacking.unzip();
    let groups = BTreeSet::from_iter(groups.into_iter().flatten());
    if groups.is_empty() {
        return None;
    }
    let title = format!(
        "The promotion of {} has left groups without committed offsets.",
        listed(topics.iter().map(|it| name(it)))
    );
    let mut effect = format!(
        "These could skip records: {}.",
        listed(groups.iter().map(|it| name(it)))
    );
    let unread = groups.iter().filter(|it| all.unread_groups.contains(**it));
    let unread = listed(unread.map(|it| name(it)));
    if !unread.is_empty() {
        effect += &format!(" The offsets of {unread} could not be read, so they may have been set since.");
    }
    let finding = Finding::new(Kind::PromotionUnfinished, Level::Trouble, title, effect)
        .step("Remove the cause, and run it again before they start, with --force if you used that before:")
        .command(command(mirror, "promote", &topics));
    Some(finding)
}

/// A loss outlasts the copier and the source, so an old report counts too. Once all topics are promoted, only
/// one from after that counts, and only for a day.
fn incomplete(all: &Mirrors, mirror: &MirrorSummary<'_>) -> Option<Finding> {
    let report = all.state.reports.get(mirror.name)?;
    let losses = report.failures.get(KEEPING_THE_COPY_COMPLETE)?;
    let is_later = |phase: &Phase| matches!(phase, Phase::Promoted { at_ms } if *at_ms >= report.at_ms);
    let mut topics = all.state.topics_of(mirror.name);
    if mirror.promoted_topics == mirror.topics
        && (all.age_ms(report.at_ms) >= LOSS_SHOWN_MS || topics.any(|(_, it)| is_later(&it.phase)))
    {
        return None;
    }
    let title = format!("The copy of the mirror {} is not complete.", name(mirror.name));
    let mut finding = Finding::new(Kind::MirrorIncomplete, Level::Trouble, title, losses.as_str());
    for cure in &report.cures {
        finding = finding.step(cure);
    }
    let direction = if mirror.is_reversed { " --reverse" } else { "" };
    let finding = finding
        .step("Keep the source until this passes. It lists all that is missing, and changes nothing:")
        .command(format!("kavka mirror verify FILE{direction}"))
        .losing_step("If you can do without what is missing, start the mirror with --accept-loss.");
    Some(finding)
}

/// What a running mirror says of itself.
fn reported(all: &Mirrors, mirror: &MirrorSummary<'_>, report: &Report) -> Vec<Finding> {
    if let Some(cause) = report.failures.get(REACHING_THE_SOURCE)
        && mirror.promoted_topics < mirror.topics
    {
        // All its other failures follow from this one.
        let title = format!("The mirror {} cannot reach its source.", name(mirror.name));
        let finding = Finding::new(Kind::MirrorFails, Level::Trouble, title, cause.as_str()).step(
            "Nothing is copied, and the lag is not known. Bring the source back, and the copy continues.",
        );
        return vec![finding.losing_step(IF_SOURCE_IS_GONE)];
    }

    let mut findings = Vec::new();
    let mut add = |kind, what: String, effect: &str, step: &str| {
        let title = format!("The mirror {} {what}.", name(mirror.name));
        findings.push(Finding::new(kind, Level::Advice, title, effect).step(step));
    };
    let failures = report.failures.iter();
    for (job, cause) in failures.filter(|(job, _)| job.as_str() != KEEPING_THE_COPY_COMPLETE) {
        let step = match mirror.topics > 0 && mirror.promoted_topics == mirror.topics {
            true => "All its topics are promoted, so end its process if the source is no longer used.",
            false => {
                "Remove that cause; the mirror keeps trying. `kavka mirror check` tests its logins and \
                 permissions."
            }
        };
        add(Kind::MirrorFails, format!("fails in {job}"), cause, step);
    }
    for (topic, reason) in &report.left_out {
        let step = "Remove that cause, and the copy begins. Or add the topic to topics.exclude, and restart the mirror.";
        add(
            Kind::MirrorTopicLeftOut,
            format!("leaves out the topic {}", name(topic)),
            reason,
            step,
        );
    }
    for (topic, copy) in &report.topics {
        // The report may be older than the topic's entry, and a missing mark has its own finding.
        let is_copied = all
            .state
            .topics
            .get(topic)
            .is_some_and(|it| it.phase == Phase::Copying);
        if !is_copied || all.marks.get(topic) == Some(&false) {
            continue;
        }
        let (topic, behind) = (name(topic), duration(copy.behind_ms));
        if let Some(obstacle) = &copy.obstacle {
            let step = "Remove that cause, and the copy continues. Each partition needs a leader on both \
                 sides, and here that must be a kavka broker that takes copies.";
            add(
                Kind::MirrorTopicWaits,
                format!("is waiting to copy the topic {topic}, which is {behind} behind"),
                obstacle,
                step,
            );
        }
        if copy.is_near_retention {
            let effect = "The source may soon delete records or tombstones that are not copied yet.";
            let step = "Raise the topic's retention.ms at the source, or its delete.retention.ms if it is compacted. \
                        If the copy is too slow, raise bytes.per.second, or split the topics among several mirrors.";
            add(
                Kind::MirrorNearRetention,
                format!("is {behind} behind in the topic {topic}"),
                effect,
                step,
            );
        }
    }
    findings
}

fn lost(mirror: &MirrorSummary<'_>, topic: &str, text: &str) -> Finding {
    let title = format!(
        "The mirror {} has missed records of the topic {}.",
        name(mirror.name),
        name(topic)
    );
    Finding::new(Kind::MirrorLoss, Level::Advice, title, text).step(
        "If the source has deleted them, raise its retention. If producers still write there after a \
         promotion, move them here, and send those records again. This finding disappears after a day.",
    )
}

fn mark_missing(case: &Case<'_>, mirror: &MirrorSummary<'_>, topic: &str) -> Finding {
    let title = format!(
        "The topic {} has lost the mark of the mirror {}.",
        name(topic),
        name(mirror.name)
    );
    let effect = format!("Its {MARK_KEY} was changed, so nothing is copied, and producers can write.");
    let change = format!("--alter {} --add-config {MARK_KEY}={MARK}", flag("topic", topic));
    Finding::new(Kind::MarkMissing, Level::Trouble, title, effect)
        .step(
            "If no producer has written here, mark it again, and keep tools such as Terraform from changing \
             that config:",
        )
        .command(case.command("configs", &change))
        .losing_step(
            "If it is in use here, end its copy. That gives up the records that only the source has:",
        )
        .command(command(mirror, "promote", &[topic]) + " --force")
}

fn mark_without_owner(case: &Case<'_>, topic: &str) -> Finding {
    let title = format!(
        "The topic {} is marked as read-only, but no mirror or restore owns it.",
        name(topic)
    );
    let effect = format!("It refuses all producers, because its {MARK_KEY} is {MARK}.");
    let change = format!("--alter {} --delete-config {MARK_KEY}", flag("topic", topic));
    Finding::new(Kind::MarkWithoutOwner, Level::Advice, title, effect)
        .step("Remove the mark, and the brokers' limit applies:")
        .command(case.command("configs", &change))
}

#[cfg(test)]
#[path = "mirrors_test.rs"]
mod mirrors_test;
