//! Tells the state and the user how far the copy is, and what holds it up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tokio::time::Instant;

use super::Copier;
use crate::acls::COPYING_ACLS;
use crate::schemas::COPYING_SCHEMAS;
use crate::survey::Survey;
use kavka_cluster_client::mirror_state::{
    Change, KEEPING_THE_COPY_COMPLETE, Phase, REACHING_THE_SOURCE, Report, State, TopicReport,
};
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part, Stage, TopicFate};
use kavka_copying::following::Goal;
use kavka_copying::reading::id_of;
use kavka_copying::upstream::read_upstream;
use kavka_copying::{CopyError, CopyResult};
use kavka_shell::units::{bytes, counted, duration};

/// This keeps a report below a hundred kilobytes.
const TOPICS_MAX: usize = 200;
pub(super) const LOOKING_FOR_TOPICS: &str = "looking for topics";
pub(super) const COMPARING: &str = "comparing both sides";
pub(super) const COMPARISON_SECONDS: u32 = 30;

#[derive(Default)]
pub(super) struct ReportMemory {
    /// The time of the last line of progress, and the bytes, the lag and the number of topics at that time.
    last_line: Option<(Instant, u64, i64, usize)>,
    /// What the user was last told of each topic.
    told: BTreeMap<String, String>,
}

impl Copier<'_> {
    /// Replaces the findings about `part`, and prints those that are new.
    pub(super) fn note_findings(&self, part: Part, judgement: Judgement) {
        let mut findings = self.findings.borrow_mut();
        let told = findings.remove(&part).unwrap_or_default().summary(|_| true);
        for line in judgement.summary(|_| true).iter().filter(|it| !told.contains(it)) {
            self.mirror.remark(format!("Note: {line}"));
        }
        findings.insert(part, judgement);
    }

    /// Finds what no append would notice: a copy that has lost its beginning, and the records and groups that
    /// the source has beyond a promoted topic.
    pub(super) async fn compare_logs(&self) -> CopyResult {
        // While no group commits, nothing else notices that the copier follows a broker which is cut off.
        let confirmed = match self.trust.confirm().await {
            Ok(_) => Ok(()),
            Err(_) => self.mirror.confirm_leaders().await,
        };
        let (mirror, copied) = (self.mirror, self.mirror.copied_topics(&self.mirror.state()));
        let mut topics = copied.clone();
        for (name, entry) in mirror.state().topics_of(&mirror.settings.name) {
            if matches!(entry.phase, Phase::Promoted { .. }) && mirror.settings.has_topic(name) {
                topics.extend(entry.id.clone().map(|id| (name.clone(), id)));
            }
        }
        let ((source, copy), mut upstream) = (self.both_sides().await?, State::default());
        // The source's own state matters only for promoted topics.
        if topics.len() > copied.len() {
            read_upstream(&mirror.source, &source, &mut upstream).await?;
        }
        topics.retain(|name, id| copy.topic(name).is_ok_and(|it| id_of(it).as_ref() == Some(id)));
        let survey = Survey {
            source,
            copy,
            upstream,
        };
        let is_wanted = |name: &str| topics.contains_key(name);
        let mut judgement = mirror.judge_logs(&survey, &is_wanted).await?;
        let has_seen_all = judgement.clone().only(|kind| kind == Kind::Unseen).is_complete();
        for (name, fate) in mirror.fates(&survey, mirror.settings.selection.topic_patterns()) {
            // The copier stops any other topic that was made anew at the source.
            if is_wanted(&name) && !copied.contains_key(&name) {
                judgement.topic(&name, &fate, stage_of_promoted(&self.jobs.failures.borrow()));
            }
        }
        judgement.merge(Box::pin(mirror.judge_promoted_groups(&survey.upstream, &is_wanted)).await?);
        // A log that cannot be read during a fail-over is no loss, but neither does it end one.
        let judgement = judgement.only(|kind| matches!(kind, Kind::Missing | Kind::Excluded));
        if has_seen_all || !judgement.is_complete() {
            self.note_findings(Part::Records, judgement);
        }
        confirmed
    }

    /// All that the jobs have found, and what they cannot copy or compare.
    fn judgement(&self) -> Judgement {
        let (mut all, failures) = (Judgement::default(), self.jobs.failures.borrow());
        self.findings
            .borrow()
            .values()
            .for_each(|it| all.merge(it.clone()));
        for (name, reason) in &*self.left_out.borrow() {
            all.topic(name, &TopicFate::LeftOut(reason.clone()), Stage::Growing);
        }
        for (name, follower) in &*self.following.followers() {
            if let Some(error @ CopyError::Source(_)) = follower.obstacle()
                && error.is_denial()
            {
                let text = format!("The mirror's user may not read {} at the source.", name.topic);
                all.add(Kind::Unseen, Part::Records, text);
            }
        }
        // A source that is down fails all jobs. That has its own finding, and is normal after the promotion.
        if !failures.contains_key(REACHING_THE_SOURCE)
            && !self.mirror.copied_topics(&self.mirror.state()).is_empty()
        {
            for (job, part) in [
                (COPYING_ACLS, Part::Acls),
                (COPYING_SCHEMAS, Part::Schemas),
                (COMPARING, Part::Records),
            ] {
                if let Some(cause) = failures.get(job) {
                    all.add(Kind::Unseen, part, format!("The mirror fails in {job}. {cause}"));
                }
            }
        }
        all
    }

    /// A loss counts as a failure, so that alerts see it too. If the user accepts it, it is only a note.
    fn failures_and_notes(&self, judgement: &Judgement) -> (BTreeMap<String, String>, Vec<String>) {
        let (mirror, mut failures) = (self.mirror, self.jobs.failures.borrow().clone());
        if mirror.settings.on_loss == OnLoss::Accept {
            return (failures, judgement.summary(|_| true));
        }
        let mut losses = (!judgement.is_complete()).then(|| judgement.summary(Kind::is_loss).join(" "));
        // What the process before has found holds until this one has looked.
        if losses.is_none() && !self.findings.borrow().contains_key(&Part::Records) {
            let state = mirror.state();
            let last = state.reports.get(&mirror.settings.name);
            losses = last.and_then(|it| it.failures.get(KEEPING_THE_COPY_COMPLETE).cloned());
        }
        failures.extend(losses.map(|it| (KEEPING_THE_COPY_COMPLETE.to_owned(), it)));
        (failures, judgement.notes())
    }

    pub(super) async fn report(&self, memory: &mut ReportMemory) -> CopyResult {
        let mirror = self.mirror;
        let mut topics = Vec::from_iter(self.topic_reports());
        let (count, lag) = (
            topics.len(),
            topics
                .iter()
                .fold(0, |sum: i64, (_, it)| sum.saturating_add(it.lag)),
        );
        topics.retain(|(_, it)| *it != TopicReport::default());
        topics.sort_by_key(|(_, it)| Reverse((it.is_near_retention, it.obstacle.is_some(), it.lag)));
        let judgement = self.judgement();
        let (failures, notes) = self.failures_and_notes(&judgement);
        let report = Report {
            at_ms: mirror.clock.now_ms(),
            lag,
            checkpoint_ms: self.positions_ms.get(),
            topics: topics.into_iter().take(TOPICS_MAX).collect(),
            notes,
            expected_copies: self.expected_copies.get().max(count),
            has_ended: false,
            cures: mirror.cures(&judgement),
            failures,
            left_out: self
                .left_out
                .borrow()
                .clone()
                .into_iter()
                .take(TOPICS_MAX)
                .collect(),
        };
        self.tell_of_topics(&report, &mut memory.told);
        self.tell_of_progress(&report, count, memory);
        mirror
            .store
            .update(&|_| Ok(vec![Change::put(&mirror.settings.name, &report)]))
            .await
    }

    fn topic_reports(&self) -> BTreeMap<String, TopicReport> {
        let (state, now_ms) = (
            self.mirror.state(),
            self.mirror.clock.monotonic_ms().since_start(),
        );
        let last = state.reports.get(&self.mirror.settings.name);
        let reports = self.mirror.copied_topics(&state).into_keys().map(|name| {
            let (mut report, mut is_known) = (TopicReport::default(), None);
            self.following.update_topic(&name, |follower| {
                *is_known.get_or_insert(true) &= follower.lag().is_some();
                report.lag = report.lag.saturating_add(follower.lag().unwrap_or(0));
                if let Goal::Pending { since_ms } = follower.advance_goal(now_ms)
                    && since_ms < now_ms
                {
                    report.behind_ms = report.behind_ms.max(now_ms - since_ms);
                    report.obstacle = report
                        .obstacle
                        .take()
                        .or_else(|| follower.obstacle().map(ToString::to_string));
                }
            });
            if is_known != Some(true) {
                report.lag = report
                    .lag
                    .max(last.and_then(|it| it.topics.get(&name)).map_or(0, |it| it.lag));
                report.behind_ms = report.behind_ms.max(1);
            }
            if let Some(retention) = self.retentions.borrow().get(&name) {
                let mut limits = retention
                    .records_ms
                    .into_iter()
                    .chain(retention.tombstones_ms.map(|ms| ms / 2));
                report.is_near_retention = limits.any(|ms| report.behind_ms > ms / 2 + 1);
            }
            (name, report)
        });
        reports.collect()
    }

    fn tell_of_topics(&self, report: &Report, told: &mut BTreeMap<String, String>) {
        let (mirror, before) = (self.mirror, std::mem::take(told));
        for (name, entry) in mirror.state().topics_of(&mirror.settings.name) {
            let obstacle = report.topics.get(name).and_then(|it| it.obstacle.as_ref());
            let line = match (&entry.phase, obstacle, &entry.loss) {
                (Phase::Stopped { reason, .. }, ..) => {
                    format!(
                        "{name} is stopped, and keeps its records. {reason} {} copies it again.",
                        mirror.settings.command("recopy")
                    )
                }
                (_, Some(obstacle), _) => format!("{name} waits. {obstacle}"),
                (.., Some(loss)) => loss.text.clone(),
                (Phase::Promoted { .. }, ..) => format!("{name} is promoted, and no longer copied."),
                _ => continue,
            };
            if before.get(name) != Some(&line) {
                mirror.say(&line);
            }
            told.insert(name.clone(), line);
        }
    }

    /// It prints a line each time while the copy is behind, and each minute while it keeps up with new
    /// records.
    fn tell_of_progress(&self, report: &Report, count: usize, memory: &mut ReportMemory) {
        let (mirror, copied) = (self.mirror, self.mirror.copied_bytes.get());
        let is_behind = report.topics.values().any(|it| it.behind_ms > 0);
        let now = (
            Instant::now(),
            copied,
            if is_behind { report.lag.max(1) } else { 0 },
            count,
        );
        let Some((since, copied_before, lag_before, count_before)) = memory.last_line else {
            memory.last_line = Some((now.0, copied, 0, usize::MAX));
            return;
        };
        let has_news = (now.2, count) != (lag_before, count_before);
        if !has_news && (copied == copied_before || since.elapsed() < mirror.seconds(60)) {
            return;
        }
        memory.last_line = Some(now);
        let seconds = since.elapsed().as_secs_f64().max(0.001);
        let state = match (report.lag, lag_before - report.lag) {
            (0, _) if is_behind => "some of which wait".to_owned(),
            (0, _) => "with no lag".to_owned(),
            (lag, gain @ 1..) if is_behind => {
                let left_ms = (lag as f64 / gain as f64 * seconds * 1000.0) as i64;
                format!("{lag} records behind, about {} to go", duration(left_ms))
            }
            (lag, _) => counted(lag as usize, "record") + " behind",
        };
        let rate = bytes(((copied - copied_before) as f64 / seconds) as u64);
        mirror.say(format!(
            "Copying {}, {state}. {} so far, now {rate}/s.",
            counted(count, "topic"),
            bytes(copied)
        ));
    }
}

/// After a failback, a promoted topic counts as not begun until the copier has taken it back. That is only
/// lag, unless the job that does it keeps failing.
fn stage_of_promoted(failures: &BTreeMap<String, String>) -> Stage {
    match failures.contains_key(LOOKING_FOR_TOPICS) {
        true => Stage::Final,
        false => Stage::Growing,
    }
}

#[cfg(test)]
mod report_test {
    use super::*;

    #[test]
    fn topic_that_is_about_to_be_taken_back_is_no_loss() {
        let is_complete = |fate: TopicFate, failures: &BTreeMap<String, String>| {
            let mut judgement = Judgement::default();
            judgement.topic("orders", &fate, stage_of_promoted(failures));
            judgement.is_complete()
        };
        let failing = BTreeMap::from([(LOOKING_FOR_TOPICS.to_owned(), String::new())]);
        assert!(is_complete(TopicFate::NotBegun, &BTreeMap::new()));
        assert!(!is_complete(TopicFate::NotBegun, &failing));
        assert!(!is_complete(TopicFate::Stopped(String::new()), &BTreeMap::new()));
    }
}
