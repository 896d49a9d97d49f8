//! Promotes topics. Each step can be repeated, so a promotion that has died is simply run again.
//!
//! ```text
//! Copying  → Sealing    the copier lets go; the tickets are taken, and the last positions committed
//! Sealing  → Copying    only in a planned promotion, if the source has moved or a step has failed
//! Sealing  → Opening    the ends are recorded; the mark is removed, and open transactions are aborted
//! Opening  → Promoted   each leader takes producers
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::sleep;

use super::reversal::{Relation, relation};
use crate::check::some_of;
use crate::clusters::read_upstream;
use crate::error::{At, refuse};
use crate::matching::end_of;
use crate::positions::{COMMIT_SECONDS, TopicIds};
use crate::reading::{answer_for, id_of, offsets, partitions_of};
use crate::{Mirror, MirrorResult, OnLoss, Patterns};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::CopyAnswer;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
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
) -> MirrorResult<Vec<Change>> {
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
                "{name} is stopped. {reason} Copy it anew with recopy, or promote it as it is with --force."
            )
        }
        _ => refuse!("Another process is changing {name}. Try again."),
    });
    changes.collect()
}

impl Mirror {
    /// Succeeds only when producers can write.
    pub fn promote<'a>(&'a self, promotion: &'a Promotion) -> LocalBoxFuture<'a, MirrorResult> {
        Box::pin(async move {
            let chosen = self.chosen_topics(&promotion.topics).await?;
            let with = |wanted: fn(&Phase) -> bool| {
                TopicIds::from_iter(
                    chosen
                        .iter()
                        .filter(|(_, it)| wanted(&it.phase))
                        .filter_map(|(name, it)| Some((name.clone(), it.id.clone()?))),
                )
            };
            let copied = with(|phase| !matches!(phase, Phase::Opening { .. } | Phase::Promoted { .. }));
            let unfinished = with(|phase| !matches!(phase, Phase::Promoted { .. }));
            match (copied.is_empty(), promotion.is_forced) {
                (true, _) => {}
                (false, true) => Box::pin(self.seal_by_force(&copied)).await?,
                (false, false) => Box::pin(self.seal_as_planned(&copied, promotion)).await?,
            }
            let opened = self
                .destination
                .persist(async || Box::pin(self.open(&unfinished)).await)
                .await;
            opened.or_else(|error| {
                refuse!("{error}\nThe promotion is not finished. Run this command again.")
            })?;
            if !promotion.is_forced {
                Box::pin(self.check_nothing_left(&with(|_| true))).await?;
            }
            chosen
                .keys()
                .for_each(|name| self.say(format!("{name} is promoted.")));
            self.say(format!(
                "{} can be written to. Start the applications anew, with the destination's address.",
                counted(chosen.len(), "topic")
            ));
            let others = self.copied_topics(&self.state());
            if !others.is_empty() {
                self.say(format!(
                    "These topics are still read-only: {}.",
                    some_of(others.into_keys())
                ));
            }
            Ok(())
        })
    }

    async fn seal_as_planned(&self, topics: &TopicIds, promotion: &Promotion) -> MirrorResult {
        let is_copying = |phase: &Phase| *phase == Phase::Copying;
        let give_back =
            |state: &State| advance(state, topics, &Phase::Copying, |phase| *phase == Phase::Sealing);
        // The source may have moved since a promotion that has died.
        self.store.update(&give_back).await?;
        let standstill = self.await_rest(topics, promotion.patience).await?;
        self.check_is_own_source().await?;
        self.judge_uncopied_groups(topics)
            .await?
            .conclude(OnLoss::Fail, &self.print_remark)?;
        self.check_none_forgotten(&promotion.topics).await?;
        let seal = async {
            self.store
                .update(&|state| advance(state, topics, &Phase::Sealing, is_copying))
                .await?;
            let logs = self.seal(topics).await?;
            self.destination
                .persist(async || Box::pin(self.copy_the_rest(topics, &standstill, &logs)).await)
                .await?;
            self.record_ends(topics, &logs).await
        };
        let Err(error) = seal.await else { return Ok(()) };
        match self.store.update(&give_back).await {
            Ok(()) => refuse!("{error}\nNothing was promoted, and the copy goes on."),
            Err(_) => refuse!("{error}\nThe promotion is not finished. Run this command again."),
        }
    }

    /// A pattern may match a topic of the source that the mirror should have, but has not begun.
    async fn check_none_forgotten(&self, patterns: &Patterns) -> MirrorResult {
        let ((source, copy), mut upstream) = (self.both_sides().await?, State::default());
        read_upstream(&self.source, &source, &mut upstream).await?;
        for (name, original) in source
            .known_topics()
            .filter(|(name, it)| patterns.matches(name) && self.settings.has_topic(name) && !it.is_internal)
        {
            match relation(&self.settings, (name, original), &copy, &self.state(), &upstream) {
                Relation::New | Relation::Returning => refuse!(
                    "{name} is not copied yet. {} must be running.\nNothing was promoted.",
                    self.settings.command("run")
                ),
                Relation::Taken(reason) => self.say(format!("Warning: {name} was not copied. {reason}")),
                Relation::Known | Relation::CopiedFromHere => {}
            }
        }
        Ok(())
    }

    async fn seal_by_force(&self, topics: &TopicIds) -> MirrorResult {
        let is_unfinished =
            |phase: &Phase| matches!(phase, Phase::Copying | Phase::Returning | Phase::Stopped { .. });
        self.copies_of(topics).await?;
        self.tell_of_lag(topics);
        self.store
            .update(&|state| advance(state, topics, &Phase::Sealing, is_unfinished))
            .await?;
        let seal = async {
            let logs = self.seal(topics).await?;
            self.force_positions(topics, &logs)
                .await?
                .conclude(OnLoss::Accept, &self.print_remark)?;
            self.record_ends(topics, &logs).await
        };
        seal.await
            .or_else(|error| refuse!("{error}\nThe promotion is not finished. Run this command again."))
    }

    fn tell_of_lag(&self, topics: &TopicIds) {
        let state = self.state();
        let Some(report) = state.reports.get(&self.settings.name) else {
            return;
        };
        let ago = |at_ms: i64| {
            duration(Duration::from_millis(
                self.clock.now_ms().saturating_sub(at_ms).max(0) as u64,
            ))
        };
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
        if let Some(at_ms) = report.checkpoint_ms {
            self.say(format!(
                "The positions of the groups are at least {} old, so records may be processed twice.",
                ago(at_ms)
            ));
        }
    }

    /// The destination's metadata, and the partitions of these topics in it.
    pub(super) async fn copies_of(&self, topics: &TopicIds) -> MirrorResult<(Metadata, Vec<TopicPartition>)> {
        let (copy, mut names) = (
            self.destination.metadata(None).await.at_destination()?,
            Vec::new(),
        );
        for (name, id) in topics {
            match copy.topic(name) {
                Ok(here) if id_of(here).as_ref() == Some(id) => names.extend(partitions_of(name, here)),
                _ => refuse!("The copy of {name} was deleted at the destination. Leave it out of --topics."),
            }
        }
        Ok((copy, names))
    }

    /// Returns once the copier can neither append nor commit any more.
    async fn seal(&self, topics: &TopicIds) -> MirrorResult<Logs> {
        sleep(self.seconds(COMMIT_SECONDS + 1)).await;
        let take = async || {
            let (copy, names) = self.copies_of(topics).await?;
            let (answers, mut logs, mut unmarked) = (
                self.destination.take_tickets(&copy, &names).await?,
                Logs::new(),
                Vec::new(),
            );
            for name in names {
                match answer_for(&answers, &name) {
                    // Somebody has removed the mark, or Apache Kafka leads. No copier appends there either.
                    Err(error) if takes_no_copies(error.code()) => unmarked.push(name),
                    log => drop(logs.insert(name, log.at_destination()?)),
                }
            }
            let starts = offsets(&self.destination, &unmarked, EARLIEST)
                .await
                .at_destination()?;
            for (name, log_end) in offsets(&self.destination, &unmarked, LATEST)
                .await
                .at_destination()?
            {
                let log = CopyAnswer {
                    leader_epoch: -1,
                    last_epoch: -1,
                    log_start: starts[&name],
                    log_end,
                    decided_end: log_end,
                    ..CopyAnswer::default()
                };
                logs.insert(name, log);
            }
            Ok(logs)
        };
        self.destination.persist(take).await
    }

    async fn record_ends(&self, topics: &TopicIds, logs: &Logs) -> MirrorResult {
        let opening = Phase::Opening {
            at_ms: self.clock.now_ms(),
        };
        let record = |state: &State| {
            let mut changes = advance(state, topics, &opening, |phase| *phase == Phase::Sealing)?;
            for (name, log) in logs {
                let mut entry = state.partition(name).cloned().unwrap_or_default();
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

    async fn check_nothing_left(&self, topics: &TopicIds) -> MirrorResult {
        let read = async || {
            let (source, mut upstream) = (self.source.metadata(None).await.at_source()?, State::default());
            read_upstream(&self.source, &source, &mut upstream).await?;
            let reversals = |state: &State, name: &str| state.topics.get(name).map(|it| it.reversals);
            let left = source.known_topics().filter(|(name, _)| {
                topics.contains_key(*name) && reversals(&upstream, name) <= reversals(&self.state(), name)
            });
            offsets(
                &self.source,
                &Vec::from_iter(left.flat_map(|(name, it)| partitions_of(name, it))),
                LATEST,
            )
            .await
            .at_source()
        };
        let ends = self.destination.persist(read).await.or_else(|error| {
            refuse!("The topics are promoted, but the source could not be checked for late records. {error}")
        })?;
        for (name, end) in ends {
            let copy_end = self.state().copy_end(&name);
            if end > copy_end {
                refuse!(
                    "The topics are promoted, but the source has the offsets {copy_end} to {} of {name}, which were NOT copied. Find their producer.",
                    end - 1
                );
            }
        }
        Ok(())
    }
}

pub(super) fn takes_no_copies(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidTopicException | ErrorCode::UnsupportedVersion
    )
}
