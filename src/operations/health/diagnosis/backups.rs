//! Findings about the backups of this cluster, and about the restores into it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Case;
use super::finding::{Finding, Kind, Level};
use super::wording::{flag, listed, name};
use kavka_cluster_client::mirror_state::{
    BackupReport, KEEPING_THE_COPY_COMPLETE, LOSS_SHOWN_MS, RestoreEntry, RestorePhase,
};
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_shell::time::iso;
use kavka_shell::units::duration;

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
    let entries = all.state.restores.values().chain(all.restored.values());
    for (url, at_ms) in BTreeSet::from_iter(entries.map(|it| (&it.backup, it.at_ms))) {
        let restore = Restore { case, url, at_ms };
        findings.extend(restore.unfinished().or_else(|| restore.set_back()));
    }
    findings
}

fn old_or_failing(case: &Case<'_>, url: &str, report: &BackupReport) -> Option<Finding> {
    let (all, backup) = (&case.overview.mirrors, format!("The backup to {}", name(url)));
    let (age, limit) = (duration(report.age_ms(all.now_ms)), duration(report.max_age_ms));
    let mut effect = vec![match report.complete_ms {
        Some(_) => format!("A restore may lack the last {age}, and --max-age is {limit}."),
        None => format!("It has not become complete in {age}, and --max-age is {limit}."),
    }];
    effect.push(format!(
        "It last reported {} ago.",
        duration(all.age_ms(report.at_ms))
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

/// All runs that have restored from one checkpoint.
struct Restore<'a> {
    case: &'a Case<'a>,
    url: &'a str,
    at_ms: i64,
}

/// Topics by their names here.
type Entries<'a> = BTreeMap<&'a String, &'a RestoreEntry>;

impl<'a> Restore<'a> {
    fn among(&self, all: &'a BTreeMap<String, RestoreEntry>) -> Entries<'a> {
        let is_own = |it: &RestoreEntry| it.backup == self.url && it.at_ms == self.at_ms;
        all.iter().filter(|(_, it)| is_own(it)).collect()
    }

    /// The topics of the backup whose records a run with one of `topics` has lacked.
    fn lacked(&self, topics: &Entries<'a>) -> BTreeSet<&'a String> {
        let (keys, lacks) = (
            topics.values().flat_map(|it| &it.lacks),
            &self.case.overview.mirrors.state.lacks,
        );
        keys.filter_map(|key| lacks.get(key))
            .flat_map(|it| &it.topics)
            .collect()
    }

    /// A run gives the groups their last offsets only if it also finds the `lacked` topics whole.
    fn command(&self, mut topics: Entries<'a>, mut lacked: BTreeSet<&'a String>) -> String {
        let restored = self.among(&self.case.overview.mirrors.restored);
        topics.values().for_each(|it| _ = lacked.remove(&it.original));
        topics.extend(restored.into_iter().filter(|(_, it)| lacked.remove(&it.original)));
        let mut patterns = Vec::from_iter(topics.values().map(|it| it.original.as_str())).join(",");
        // A restore refuses a pattern that matches nothing, and the checkpoint may not have the other topics.
        patterns.extend(lacked.iter().map(|topic| format!("|{topic}")));
        let mut flags = vec![flag("from", self.url), flag("at", &iso(self.at_ms))];
        flags.push(flag("topics", &patterns.replace('.', r"\.")));
        for (topic, entry) in topics.iter().filter(|(topic, it)| ***topic != it.original) {
            flags.push(flag("rename", &format!("{}={topic}", entry.original)));
        }
        self.case.command("restore", &flags.join(" "))
    }

    /// This is no trouble, because the cluster cannot tell a restore that runs from one that has died.
    fn unfinished(&self) -> Option<Finding> {
        let (case, all) = (self.case, &self.case.overview.mirrors);
        let mut topics = Some(self.among(&all.state.restores)).filter(|it| !it.is_empty())?;
        let title = format!(
            "The restore of {} is not finished.",
            listed(topics.keys().map(|it| name(it)))
        );
        let effect =
            "Records and committed offsets may still be missing there, and producers may be refused.";
        let mut finding = Finding::new(Kind::RestoreUnfinished, Level::Advice, title, effect);
        for (topic, entry) in &topics {
            if entry.phase == RestorePhase::Copying && all.marks.get(*topic) == Some(&false) {
                let change = format!("--alter {} --add-config {MARK_KEY}={MARK}", flag("topic", topic));
                finding = finding
                    .step(
                        "This topic has lost its read-only mark. If no producer has written to it, first mark \
                         it again:",
                    )
                    .command(case.command("configs", &change));
            }
        }
        topics.extend(
            self.among(&all.restored)
                .into_iter()
                .filter(|(_, it)| !it.lacks.is_empty()),
        );
        let lacked = self.lacked(&topics);
        let finding = finding
            .step(
                "Unless it still runs, remove the cause that it has named, and run its command again. The \
                 command below continues with the topics that the restore has begun, and with those whose \
                 groups it has set back, if you add the other flags that it had, such as --store-config, \
                 --no-groups or --config:",
            )
            .command(self.command(topics, lacked))
            .losing_step(
                "Or delete the unfinished topics. That gives up their records, which the backup may no longer \
                 have.",
            );
        Some(finding)
    }

    /// The topics are open, but a run has given groups earlier offsets, and no later run has mended that.
    fn set_back(&self) -> Option<Finding> {
        let all = &self.case.overview.mirrors;
        let mut topics = self.among(&all.restored);
        topics.retain(|topic, _| all.set_back_groups.contains_key(*topic));
        if topics.is_empty() {
            return None;
        }
        let groups = topics.keys().filter_map(|topic| all.set_back_groups.get(*topic));
        let (groups, lacked) = (BTreeSet::from_iter(groups.flatten()), self.lacked(&topics));
        let title = format!(
            "The restore of {} has left groups at earlier offsets.",
            listed(topics.keys().map(|it| name(it)))
        );
        let effect = format!(
            "A run has lacked records of {}, which may be their output. So these would process records again: {}.",
            listed(lacked.iter().map(|it| name(it))),
            listed(groups.iter().map(|it| name(it)))
        );
        let finding = Finding::new(Kind::RestoreUnfinished, Level::Advice, title, effect)
            .step("If they are meant to, start them, and this finding ends.")
            .step(
                "If the backup has the lacking records now, give the groups their last offsets. First delete a \
                 topic in which --skip-damaged has left gaps, and add the other flags that the restore had:",
            )
            .command(self.command(topics.clone(), lacked))
            .losing_step("Or give them their last offsets although their output may be missing:")
            .command(self.command(topics, BTreeSet::new()) + " --accept-loss");
        Some(finding)
    }
}

#[cfg(test)]
#[path = "backups_test.rs"]
mod backups_test;
