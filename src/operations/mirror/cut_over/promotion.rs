//! Promotes topics. Each step can be repeated, so a promotion that has died is simply run again.
//!
//! ```text
//! Copying  → Sealing    the copier lets go; the tickets are taken, and the last positions committed
//! Sealing  → Copying    only in a planned promotion, if the source has moved or a step has failed
//! Sealing  → Opening    the ends are recorded; the mark is removed, and open transactions are aborted
//! Opening  → Promoted   each leader takes producers
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::sleep;

use super::positions::{Basis, check_no_group_skips};
use crate::Mirror;
use crate::positions::Outputs;
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::CopyAnswer;
use kavka_copying::completeness::{Judgement, Kind, OnLoss, Part, Stage, TopicFate};
use kavka_copying::destination::{Failures, first_of};
use kavka_copying::matching::end_of;
use kavka_copying::opening::{or_note, takes_no_copies};
use kavka_copying::outcomes::{Level, Message, Outcome};
use kavka_copying::positions::{COMMIT_SECONDS, TopicIds};
use kavka_copying::reading::{answer_for, id_of, partitions_of, spans};
use kavka_copying::retention::remembered;
use kavka_copying::selection::Patterns;
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult, refuse};
use kavka_shell::units::{counted, duration};

pub struct Promotion {
    pub topics: Patterns,
    /// A forced promotion never asks the source.
    pub is_forced: bool,
    /// How long a planned one waits for the source to come to rest.
    pub patience: Duration,
}

/// The sealed logs. That of a topic which has lost its mark has the epoch -1, since local records may be in
/// it.
pub(super) type Logs = BTreeMap<TopicPartition, CopyAnswer>;

/// Gives `topics` the phase `new`. It fails if one has a phase that `may_precede` does not accept.
pub(super) fn advance(
    state: &State,
    topics: &TopicIds,
    new: &Phase,
    may_precede: impl Fn(&Phase) -> bool,
) -> CopyResult<Vec<Change>> {
    let changes = topics.iter().map(|(name, id)| match state.topics.get(name) {
        Some(entry)
            if entry.id.as_ref() == Some(id) && (entry.phase == *new || may_precede(&entry.phase)) =>
        {
            Ok(Change::put(
                name,
                &TopicEntry {
                    phase: new.clone(),
                    ..entry.clone()
                },
            ))
        }
        Some(TopicEntry {
            phase: Phase::Stopped { reason, .. },
            ..
        }) => {
            refuse!(
                "{name} is stopped. {reason} Copy it again with recopy, or promote it as it is with --force. \
                 If you can do without it, name it in topics.exclude and delete its copy."
            )
        }
        _ => refuse!("Another process is changing {name}. Try again."),
    });
    changes.collect()
}

impl Mirror {
    /// Succeeds only when producers can write.
    pub fn promote<'a>(&'a self, promotion: &'a Promotion) -> LocalBoxFuture<'a, CopyResult> {
        Box::pin(async move {
            let (mut chosen, mut failures) = self.matching_topics(&promotion.topics).await?;
            if !promotion.is_forced {
                first_of(failures.clone())?;
            }
            if !promotion.is_forced && self.settings.is_reversed {
                let survey = Box::pin(self.survey()).await?;
                self.refuse_unconfirmed(&survey, &|name| chosen.contains_key(name))?;
            }
            self.remark(format!(
                "The chosen topics are {}.",
                some_of(chosen.keys().cloned())
            ));
            failures.extend(self.leave_out_absent(&mut chosen, promotion).await?);
            let with = |wanted: fn(&Phase) -> bool| {
                TopicIds::from_iter(
                    chosen
                        .iter()
                        .filter(|(_, it)| wanted(&it.phase))
                        .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
                )
            };
            let copied = with(|phase| !matches!(phase, Phase::Opening { .. } | Phase::Promoted { .. }));
            let mut unfinished = with(|phase| !matches!(phase, Phase::Promoted { .. }));
            let opened = with(|phase| matches!(phase, Phase::Opening { .. } | Phase::Promoted { .. }));
            let mut judgement = Judgement::default();
            match (copied.is_empty(), promotion.is_forced) {
                (true, _) => {}
                (false, true) => judgement = Box::pin(self.seal_by_force(&copied, &mut failures)).await?,
                (false, false) => judgement = Box::pin(self.seal_as_planned(&copied, promotion)).await?,
            }
            unfinished.retain(|name, _| !failures.contains_key(name));
            unfinished
                .keys()
                .for_each(|name| self.warn_of_withheld_retention(name));
            failures.extend(self.open(unfinished).await.or_else(
                |error| refuse!(error => "{error}\nThe promotion is not finished. Run this command again."),
            )?);
            let promoted = with(|phase| matches!(phase, Phase::Promoted { .. }));
            failures.extend(Box::pin(self.keep_open(&promoted)).await?);
            let later = Box::pin(self.revisit_groups(&opened, promotion, &mut judgement)).await;
            if !promotion.is_forced && failures.is_empty() {
                Box::pin(self.check_nothing_left(&promotion.topics, &opened, &judgement)).await?;
            }
            chosen.retain(|name, _| !failures.contains_key(name));
            let outcome = self.tell_of_outcome(&chosen, &failures).await;
            // No error may hide another, or a group that skips records would be started.
            let groups = check_no_group_skips(&judgement, promotion.is_forced);
            both(both(outcome, later), groups)
        })
    }

    /// Sees to the groups of the topics that an earlier promotion has `opened`, and adds its findings to
    /// those that were `named` before.
    async fn revisit_groups(
        &self,
        opened: &TopicIds,
        promotion: &Promotion,
        named: &mut Judgement,
    ) -> CopyResult {
        if opened.is_empty() {
            return Ok(());
        }
        let is_forced = promotion.is_forced;
        let hand_over = async || Box::pin(self.hand_over(opened, Basis::Stored { is_forced })).await;
        let judgement = self.destination.persist(hand_over).await.or_else(|error| {
            refuse!(error => "{error}\nThe groups are not checked. Run this command again before they start.")
        })?;
        named.merge(judgement.clone());
        let on_loss = if is_forced {
            OnLoss::Accept
        } else {
            self.settings.on_loss
        };
        judgement.conclude(on_loss, &self.print_remark)
    }

    /// Takes the topics whose copy was deleted out of `chosen`. A topic without a copy is a loss, which the
    /// user can accept. It is a failure too if the user has named it, or if nothing else can be promoted.
    async fn leave_out_absent(
        &self,
        chosen: &mut BTreeMap<String, TopicEntry>,
        promotion: &Promotion,
    ) -> CopyResult<Failures> {
        let ids = TopicIds::from_iter(
            chosen
                .iter()
                .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
        );
        let (.., mut absent) = self.copies_of(&ids).await?;
        chosen.retain(|name, _| !absent.contains_key(name));
        let mut judgement = Judgement::default();
        absent
            .keys()
            .for_each(|name| judgement.topic(name, &TopicFate::CopyDeleted, Stage::Final));
        for (name, reason) in self.reported_left_out() {
            if promotion.topics.matches(&name) && !chosen.contains_key(&name) {
                judgement.topic(&name, &TopicFate::LeftOut(reason.clone()), Stage::Final);
                absent.insert(name, CopyError::Refused(reason.into()));
            }
        }
        // Until the copy of a topic has begun, or begun again, the state has at most a claim on it.
        let mut names =
            BTreeSet::from_iter(Outputs::of(&self.state(), &self.settings.name).uncovered(|_| None));
        for (name, entry) in self.state().topics_of(&self.settings.name) {
            names.extend(entry.id.is_none().then(|| name.clone()));
        }
        for name in names {
            let is_wanted = promotion.topics.matches(&name) && self.settings.has_topic(&name);
            if is_wanted && !chosen.contains_key(&name) && !absent.contains_key(&name) {
                judgement.topic(&name, &TopicFate::NotBegun, Stage::Final);
            }
        }
        absent.retain(|name, _| promotion.topics.names(name) || chosen.is_empty());
        if promotion.is_forced {
            for name in chosen
                .keys()
                .filter(|it| remembered(&self.state(), it).had_stale_policy)
            {
                let text = format!(
                    "{name} was compacted here for longer than at the source, so it may lack records."
                );
                judgement.add(Kind::Unseen, Part::Records, text);
            }
            for loss in chosen.values().filter_map(|it| it.loss.as_ref()) {
                judgement.add(Kind::Missing, Part::Records, loss.text.as_str());
            }
            self.add_purged_records(&ids, &mut judgement);
            // Without the source, the copier's last report is all that is known.
            if let Some(report) = self.state().reports.get(&self.settings.name) {
                report
                    .notes
                    .iter()
                    .for_each(|note| self.remark(format!("Note: {note}")));
                for (job, cause) in &report.failures {
                    judgement.add(
                        Kind::Unseen,
                        Part::Records,
                        format!("The mirror last failed in {job}. {cause}"),
                    );
                }
            }
            judgement.conclude(OnLoss::Accept, &self.print_remark)?;
        } else if let Some((name, error)) = absent.first_key_value() {
            refuse!(error => "{name} has no copy. {error}\nNothing was promoted.");
        }
        Ok(absent)
    }

    async fn tell_of_outcome(
        &self,
        promoted: &BTreeMap<String, TopicEntry>,
        failures: &Failures,
    ) -> CopyResult {
        promoted
            .keys()
            .for_each(|name| self.say(Outcome::Promoted { topic: name.clone() }));
        if !promoted.is_empty() {
            self.say(format!(
                "{} can be written to. Restart the applications with the destination's address.",
                counted(promoted.len(), "topic")
            ));
        }
        let mut others = self.copied_topics(&self.state());
        if !others.is_empty()
            && let Ok((.., deleted)) = Box::pin(self.copies_of(&others)).await
        {
            others.retain(|name, _| !deleted.contains_key(name));
        }
        if !others.is_empty() {
            self.say(format!(
                "These topics are still read-only: {}.",
                some_of(others.into_keys())
            ));
        }
        for (name, error) in failures {
            self.remark(
                Level::Problem
                    .of(format!("{name} could not be promoted."))
                    .and(" ", error.clone()),
            );
        }
        if !failures.is_empty() {
            refuse!(
                "The promotion is not finished for {}. Remove the cause, and run this command again.",
                some_of(failures.keys().cloned())
            );
        }
        Ok(())
    }

    /// Returns the findings that it has named.
    async fn seal_as_planned(&self, topics: &TopicIds, promotion: &Promotion) -> CopyResult<Judgement> {
        let is_copying = |phase: &Phase| *phase == Phase::Copying;
        let give_back =
            |state: &State| advance(state, topics, &Phase::Copying, |phase| *phase == Phase::Sealing);
        // The source may have moved since a promotion that has died.
        self.store.update(&give_back).await?;
        let standstill = self.await_rest(topics, promotion.patience).await?;
        self.check_is_own_source().await?;
        let survey = self.survey().await?;
        let is_taken =
            |name: &str, phase: &Phase| topics.contains_key(name) || matches!(phase, Phase::Opening { .. });
        self.check_no_latecomer(is_taken, &promotion.topics, &survey.copy)
            .or_else(|error| refuse!(error => "{error}\nNothing was promoted."))?;
        let mut judgement = Box::pin(self.judge(&survey, &promotion.topics)).await?;
        judgement.merge(self.judge_uncopied_groups(topics).await?);
        self.fail_at_loss(&judgement)
            .or_else(|error| refuse!(error => "{error}\nNothing was promoted."))?;
        let seal = async {
            self.store
                .update(&|state| advance(state, topics, &Phase::Sealing, is_copying))
                .await?;
            let (logs, failures) = self.seal(topics).await?;
            first_of(failures)?;
            let last_findings = self
                .destination
                .persist(async || Box::pin(self.copy_the_rest(topics, &standstill, &logs)).await)
                .await?;
            judgement.merge(last_findings);
            self.conclude(&judgement)?;
            self.record_ends(topics, &logs).await
        };
        let Err(error) = seal.await else {
            return Ok(judgement);
        };
        match self.store.update(&give_back).await {
            Ok(()) => refuse!(error => "{error}\nNothing was promoted, and copying continues."),
            Err(_) => refuse!(error => "{error}\nThe promotion is not finished. Run this command again."),
        }
    }

    /// A copy may have been begun, or have become visible, since the topics were chosen. It is no loss, but
    /// it would stay read-only. That includes one that an earlier promotion has left unfinished.
    fn check_no_latecomer(
        &self,
        is_taken: impl Fn(&str, &Phase) -> bool,
        patterns: &Patterns,
        copy: &Metadata,
    ) -> CopyResult {
        let mut late = BTreeMap::from_iter(
            self.state()
                .topics_of(&self.settings.name)
                .map(|(name, it)| (name.clone(), it.clone())),
        );
        late.retain(|name, entry| {
            patterns.matches(name)
                && !matches!(entry.phase, Phase::Promoted { .. } | Phase::Stopped { .. })
                && !is_taken(name, &entry.phase)
                && copy
                    .topic(name)
                    .is_ok_and(|it| entry.id.is_some() && id_of(it) == entry.id)
        });
        if !late.is_empty() {
            refuse!(
                "These copies have appeared meanwhile: {}. Run this command again to promote them too.",
                some_of(late.into_keys())
            );
        }
        Ok(())
    }

    /// Returns the findings that it has named. A topic that cannot be sealed is added to `failures`, and
    /// holds up no other.
    async fn seal_by_force(&self, topics: &TopicIds, failures: &mut Failures) -> CopyResult<Judgement> {
        let is_unfinished =
            |phase: &Phase| matches!(phase, Phase::Copying | Phase::Returning | Phase::Stopped { .. });
        self.tell_of_lag(topics);
        self.store
            .update(&|state| advance(state, topics, &Phase::Sealing, is_unfinished))
            .await?;
        let seal = async {
            let (logs, unsealed) = self.seal(topics).await?;
            failures.extend(unsealed);
            let topics = &TopicIds::from_iter(
                topics
                    .clone()
                    .into_iter()
                    .filter(|(it, _)| !failures.contains_key(it)),
            );
            self.destination
                .persist(async || Box::pin(self.withhold_stale_retention(topics)).await)
                .await?;
            let hand_over = async || Box::pin(self.hand_over(topics, Basis::Safe(&logs))).await;
            let judgement = self.destination.persist(hand_over).await?;
            judgement.conclude(OnLoss::Accept, &self.print_remark)?;
            self.record_ends(topics, &logs).await.map(|()| judgement)
        };
        seal.await.or_else(
            |error| refuse!(error => "{error}\nThe promotion is not finished. Run this command again."),
        )
    }

    fn tell_of_lag(&self, topics: &TopicIds) {
        let state = self.state();
        let Some(report) = state.reports.get(&self.settings.name) else {
            self.say(warning_of_duplicates(None));
            return;
        };
        let ago = |at_ms: i64| duration(self.clock.now_ms().saturating_sub(at_ms));
        self.say(format!("The last known lag of the mirror is {} records, as reported {} ago. The source may have taken more.", report.lag, ago(report.at_ms)));
        for name in topics.keys() {
            match (
                state.topics.get(name).map(|it| &it.phase),
                report.topics.get(name),
            ) {
                (Some(Phase::Stopped { reason, .. }), _) => self.say(format!("{name} was stopped. {reason}")),
                (_, Some(topic)) if topic.lag == 0 => {
                    self.say(format!("{name} was waiting, so its lag is not known."))
                }
                (_, Some(topic)) => self.say(format!("{name} lacked {} records.", topic.lag)),
                _ => {}
            }
        }
        self.say(warning_of_duplicates(report.checkpoint_ms.map(ago)));
    }

    /// The destination's metadata, the partitions of these topics in it, and the topics that it lacks.
    pub(super) async fn copies_of(
        &self,
        topics: &TopicIds,
    ) -> CopyResult<(Metadata, Vec<TopicPartition>, Failures)> {
        let copy = self.destination.metadata(None).await.at_destination()?;
        let (mut names, mut absent) = (Vec::new(), Failures::new());
        for (name, id) in topics {
            match copy.topic(name) {
                Ok(here) if id_of(here).as_ref() == Some(id) => names.extend(partitions_of(name, here)),
                _ => {
                    let text = format!(
                        "The copy of {name} was deleted at the destination. Leave it out of --topics."
                    );
                    absent.insert(name.clone(), CopyError::Refused(text.into()));
                }
            }
        }
        Ok((copy, names, absent))
    }

    /// Returns once the copier can neither append nor commit any more, except to the topics that have failed.
    async fn seal(&self, topics: &TopicIds) -> CopyResult<(Logs, Failures)> {
        sleep(self.seconds(COMMIT_SECONDS + 1)).await;
        let take = async || {
            let (copy, names, mut failures) = self.copies_of(topics).await?;
            let answers = self.destination.take_tickets(&copy, &names).await?;
            let (mut logs, mut unmarked) = (Logs::new(), Vec::new());
            for name in names {
                match answer_for(&answers, &name) {
                    // Somebody has removed the mark, or Apache Kafka leads. No copier appends there either.
                    Err(error) if takes_no_copies(error.code()) => unmarked.push(name),
                    log => logs.extend(or_note(log, &name, &mut failures).map(|log| (name, log))),
                }
            }
            for (name, span) in spans(&self.destination, &unmarked).await.at_destination()? {
                let log = or_note(span, &name, &mut failures).map(|span| CopyAnswer {
                    leader_epoch: -1,
                    last_epoch: -1,
                    log_start: span.start,
                    log_end: span.end,
                    decided_end: span.end,
                    ..CopyAnswer::default()
                });
                logs.extend(log.map(|log| (name, log)));
            }
            logs.retain(|name, _| !failures.contains_key(&*name.topic));
            Ok((logs, failures))
        };
        self.destination.persist_by_topic(take).await
    }

    async fn record_ends(&self, topics: &TopicIds, logs: &Logs) -> CopyResult {
        let opening = Phase::Opening {
            at_ms: self.clock.now_ms(),
        };
        let record = |state: &State| {
            let mut changes = advance(state, topics, &opening, |phase| *phase == Phase::Sealing)?;
            for (name, log) in logs {
                let mut entry = state.partition(name).cloned().unwrap_or_default();
                entry.copy_start = Some(log.log_start);
                entry.copy_end = Some(end_of(log));
                entry.aborted_from = (log.decided_end < log.log_end).then_some(log.decided_end);
                changes.push(Change::put(
                    &format!("{}/{}", topics[&*name.topic], name.partition),
                    &entry,
                ));
            }
            Ok(changes)
        };
        self.store.update(&record).await
    }

    /// The source may have taken records at the last moment. It may also have got records or groups since an
    /// earlier run of this command has `opened` some topics.
    async fn check_nothing_left(
        &self,
        patterns: &Patterns,
        opened: &TopicIds,
        named: &Judgement,
    ) -> CopyResult {
        let judge = async || {
            self.check_is_own_source().await?;
            let confirmed = self.confirm_leaders().await;
            let survey = self.survey().await?;
            let groups = self
                .judge_promoted_groups(&survey.upstream, &|name| opened.contains_key(name))
                .await?;
            let mut judgement = self.judge(&survey, patterns).await?;
            judgement.seen(Part::Records, "The newest topics and records", confirmed);
            Ok((judgement, groups, survey.copy))
        };
        let (judgement, groups, copy) = self.destination.persist(judge).await.or_else(|error| {
            refuse!(error => "The topics are promoted, but the source could not be checked for late records. {error}")
        })?;
        let what = match judgement.clone().only(|kind| kind != Kind::Unseen).is_complete() {
            true => Message::from(
                "The topics are promoted, but the source could not be checked for late records.",
            ),
            false => Outcome::LateRecords.into(),
        };
        let verdict = judgement
            .without(named)
            .conclude(self.settings.on_loss, &self.print_remark);
        verdict.or_else(|error| refuse!(what.and(" ", error)))?;
        groups
            .conclude(self.settings.on_loss, &self.print_remark)
            .or_else(|error| {
                refuse!(error => "The topics are promoted, but groups may lack their committed offsets. {error}")
            })?;
        self.check_no_latecomer(|_, _| false, patterns, &copy)
            .or_else(|error| refuse!(error => "{error}\nThe other topics are promoted."))
    }
}

fn both(first: CopyResult, second: CopyResult) -> CopyResult {
    match (first, second) {
        (Err(first), Err(second)) => refuse!(Message::from(first).and("\n", second)),
        (first, second) => first.and(second),
    }
}

/// The `age` of the copied offsets is unknown until the copier has reported one.
fn warning_of_duplicates(age: Option<String>) -> String {
    let age = age.map_or("of unknown age".to_owned(), |age| format!("at least {age} old"));
    format!("The committed offsets of the groups are {age}, so records may be processed twice.")
}

#[cfg(test)]
mod promotion_test {
    use super::warning_of_duplicates;

    #[test]
    fn duplicates_are_announced_whether_or_not_the_age_is_known() {
        for (age, phrase) in [(None, "of unknown age"), (Some("5 s"), "at least 5 s old")] {
            let text = warning_of_duplicates(age.map(str::to_owned));
            assert!(
                text.contains(phrase) && text.contains("processed twice"),
                "{text}"
            );
        }
    }
}
