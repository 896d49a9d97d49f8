//! Findings about the backups of this cluster, and about the restores into it. Pure.

use std::collections::BTreeMap;

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name, span};
use kavka_cluster_client::mirror_state::{
    BackupReport, KEEPING_THE_COPY_COMPLETE, LOSS_SHOWN_MS, RestoreEntry, RestorePhase,
};
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_shell::time::iso;

pub(super) fn findings(case: &Case<'_>) -> Vec<Finding> {
    let (all, mut findings) = (&case.overview.mirrors, Vec::new());
    for (url, report) in &all.state.backups {
        findings.extend(old_or_failing(case, url, report));
        if !report.notes.is_empty() {
            let title = format!("The backup to {} has left a note.", name(url));
            findings.push(Finding::new(
                Kind::BackupNote,
                Level::Note,
                title,
                report.notes.join(" "),
            ));
        }
        if let Some(loss) = &report.loss
            && all.age_ms(loss.at_ms) < LOSS_SHOWN_MS
        {
            let title = format!("The backup to {} has missed records.", name(url));
            let finding = Finding::new(Kind::BackupLoss, Level::Note, title, &loss.text).step(
                "That is normal where an application deletes what it has read, as Kafka Streams does. \
                 Otherwise raise the topic's retention, or let the backup run more often. This finding \
                 disappears after a day.",
            );
            findings.push(finding.since(Some(all.age_ms(loss.at_ms))));
        }
    }
    let mut restores = BTreeMap::<_, Vec<_>>::new();
    for (topic, entry) in &all.state.restores {
        let topics = restores.entry((&entry.backup, entry.at_ms)).or_default();
        topics.push((topic, entry));
    }
    for ((url, at_ms), topics) in restores {
        findings.push(unfinished(case, url, at_ms, &topics));
    }
    findings
}

fn old_or_failing(case: &Case<'_>, url: &str, report: &BackupReport) -> Option<Finding> {
    let (all, backup) = (&case.overview.mirrors, format!("The backup to {}", name(url)));
    let (age, limit) = (span(report.age_ms(all.now_ms)), span(report.max_age_ms));
    let mut effect = vec![match report.complete_ms {
        Some(_) => format!("A restore may lack the last {age}, and --max-age is {limit}."),
        None => format!("It has not become complete in {age}, and --max-age is {limit}."),
    }];
    effect.push(format!(
        "It last reported {} ago.",
        span(all.age_ms(report.at_ms))
    ));
    effect.extend(report.holdup.clone());
    for (job, cause) in &report.failures {
        effect.push(format!("It failed in {job}. {}.", cause.trim_end_matches('.')));
    }
    let (kind, level, what) = match report.is_too_old(all.now_ms) {
        true => (Kind::BackupTooOld, Level::Trouble, "is too old"),
        false if report.failures.is_empty() => return None,
        false if report.failures.contains_key(KEEPING_THE_COPY_COMPLETE) => {
            (Kind::BackupFails, Level::Trouble, "is not complete")
        }
        false => (Kind::BackupFails, Level::Advice, "fails"),
    };
    let mut finding = Finding::new(kind, level, format!("{backup} {what}."), effect.join(" "));
    if !report.failures.is_empty() {
        finding = finding.step("Remove that cause. A backup that runs keeps trying.");
    } else if report.holdup.is_some() {
        finding = finding.step(
            "If it is still copying, give it time. If it runs with --bytes-per-second, raise that \
                 limit.",
        );
    }
    let finding = finding
        .step(
            "If it runs, look at its output and at its machine's clock. Otherwise start `kavka backup run` \
             with the flags that it had, and it continues where it left off.",
        )
        .step("If it has ended for good, stop watching it. That deletes no object:")
        .command(case.command("backup forget", &flag("to", url)));
    Some(finding)
}

/// This is no trouble, because the cluster cannot tell a restore that runs from one that has died.
fn unfinished(case: &Case<'_>, url: &str, at_ms: i64, topics: &[(&String, &RestoreEntry)]) -> Finding {
    let names = listed(topics.iter().map(|(topic, _)| name(topic)));
    let title = format!("The restore of {names} is not finished.");
    let effect = "Records and committed offsets may still be missing there, and producers may be refused.";
    let mut finding = Finding::new(Kind::RestoreUnfinished, Level::Advice, title, effect);
    let patterns = Vec::from_iter(topics.iter().map(|(_, it)| it.original.replace('.', r"\.")));
    let mut flags = vec![flag("from", url), flag("at", &iso(at_ms))];
    flags.push(flag("topics", &patterns.join(",")));
    for (topic, entry) in topics {
        if **topic != entry.original {
            flags.push(flag("rename", &format!("{}={topic}", entry.original)));
        }
        if entry.phase == RestorePhase::Copying && case.overview.mirrors.marks.get(*topic) == Some(&false) {
            let change = format!("--alter {} --add-config {MARK_KEY}={MARK}", flag("topic", topic));
            finding = finding
                .step(
                    "This topic has lost its read-only mark. If no producer has written to it, first mark \
                     it again:",
                )
                .command(case.command("configs", &change));
        }
    }
    finding
        .step(
            "Unless it still runs, run its command again. The command below continues with the topics that \
             the restore has begun, if you add the other flags that it had, such as --store-config, \
             --no-groups or --config:",
        )
        .command(case.command("restore", &flags.join(" ")))
        .losing_step(
            "Or delete these topics. That gives up their records, which the backup may no longer have.",
        )
}

#[cfg(test)]
#[path = "backups_test.rs"]
mod backups_test;
