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
use tokio::time::{Instant, sleep};

use super::rest::Standstill;
use crate::configs::{TOPICS_AT_ONCE, set_limit};
use crate::copier::places;
use crate::error::{At, refuse};
use crate::matching::{Tail, end_of, match_tails};
use crate::positions::{self, COMMIT_SECONDS, Positions, TopicIds, is_own, offset_in};
use crate::reading::{about, answer_for, id_of, offsets, partitions_of};
use crate::{Mirror, MirrorError, MirrorResult, Patterns, history};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::transactions::AbortMarker;
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, PRODUCER_ID_SHIFT};
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::{EARLIEST, LATEST};
use kavka_tools::mirror_state::{Change, Phase, State, TopicEntry};
use kavka_tools::shell::units::{counted, duration};

pub struct Promotion {
    pub topics: Patterns,
    /// A forced promotion never asks the source.
    pub is_forced: bool,
    /// How long a planned one waits for the source to come to rest.
    pub patience: Duration,
}

/// The sealed logs. That of a topic which has lost its mark has the epoch -1, since local records may be in it.
type Logs = BTreeMap<TopicPartition, CopyAnswer>;

/// Gives `topics` the phase `new`. It fails if one has a phase that `may_precede` does not accept.
fn advance(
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
            Ok(())
        })
    }

    /// Repeats a step for as long as a fail-over may take.
    async fn persist<T>(&self, step: impl AsyncFn() -> MirrorResult<T>) -> MirrorResult<T> {
        let began = Instant::now();
        loop {
            match step().await {
                Err(MirrorError::Source(error) | MirrorError::Destination(error))
                    if error.code().is_retriable() && began.elapsed() < self.seconds(30) =>
                {
                    sleep(self.seconds(1) / 5).await;
                }
                result => return result,
            }
        }
    }

    async fn seal_as_planned(&self, topics: &TopicIds, promotion: &Promotion) -> MirrorResult {
        let is_copying = |phase: &Phase| *phase == Phase::Copying;
        let give_back =
            |state: &State| advance(state, topics, &Phase::Copying, |phase| *phase == Phase::Sealing);
        // The source may have moved since a promotion that has died.
        self.store.update(&give_back).await?;
        let standstill = self.await_rest(topics, promotion.patience).await?;
        self.check_none_forgotten(&promotion.topics).await?;
        let seal = async {
            self.store
                .update(&|state| advance(state, topics, &Phase::Sealing, is_copying))
                .await?;
            let logs = self.seal(topics).await?;
            self.persist(async || Box::pin(self.copy_the_rest(topics, &standstill, &logs)).await)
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
        use super::reversal::{Relation, relation};
        let ((source, copy), mut upstream) = (self.both_sides().await?, State::default());
        self.read_upstream(&source, &mut upstream).await?;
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

    /// Checks that the sealed logs are the source's, and copies all that goes with them.
    async fn copy_the_rest(&self, topics: &TopicIds, standstill: &Standstill, logs: &Logs) -> MirrorResult {
        let ((source, copy), mut upstream) = (self.both_sides().await?, State::default());
        self.read_upstream(&source, &mut upstream).await?;
        for names in Vec::from_iter(topics.keys().map(String::as_str)).chunks(TOPICS_AT_ONCE) {
            let described = self.source_configs(names, &upstream).await?.into_iter();
            let configs = described
                .map(|(name, it)| Ok((name, it?)))
                .collect::<MirrorResult<BTreeMap<_, _>>>()?;
            let mut tails = Vec::new();
            for (name, log) in logs {
                let state = self.state();
                let (Some(configs), Some(entry)) =
                    (configs.get(&*name.topic), state.topics.get(&*name.topic))
                else {
                    continue;
                };
                if log.log_end != standstill.ends.get(name).copied().unwrap_or(0)
                    || log.decided_end < log.log_end
                {
                    refuse!("The copy of {name} does not end where the source does.");
                }
                if log.log_end > 0 {
                    let (source, copy) = places(entry, name, &source, &copy)?;
                    let source_epoch = state
                        .partition(name)
                        .and_then(|it| history::source_epoch(it, end_of(log)));
                    tails.push(Tail {
                        source,
                        copy,
                        end: log.log_end,
                        source_epoch,
                        is_compacted: configs.retention.tombstones_ms.is_some(),
                    });
                }
            }
            match_tails(&self.source, &self.destination, &tails)
                .await
                .into_values()
                .collect::<MirrorResult>()?;
            self.apply_configs(&configs).await?;
        }
        self.set_positions(topics, standstill.positions.clone(), logs)
            .await?;
        Box::pin(self.copy_last_acls(topics)).await?;
        Box::pin(self.copy_last_schemas(topics)).await?;
        standstill.check_unchanged(&self.standstill(topics).await?)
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
            let mut wanted = Positions::new();
            for (group, stored) in positions::stored(&self.state(), topics)
                .into_iter()
                .filter(|(it, _)| self.settings.has_group(&it.id))
            {
                // A group whose position was never published begins at the log's start.
                wanted.insert(
                    group,
                    stored
                        .into_iter()
                        .map(|(name, it)| (name, it.safe.unwrap_or_default()))
                        .collect(),
                );
            }
            self.persist(async || self.set_positions(topics, wanted.clone(), &logs).await)
                .await?;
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
                (_, Some(topic)) if topic.lag > 0 => {
                    self.say(format!("{name} lacked {} records.", topic.lag))
                }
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
    async fn copies_of(&self, topics: &TopicIds) -> MirrorResult<(Metadata, Vec<TopicPartition>)> {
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
            let (answers, mut logs, mut unmarked) =
                (self.take_tickets(&copy, &names).await?, Logs::new(), Vec::new());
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
        self.persist(take).await
    }

    /// A group that has itself read further at the destination keeps its position.
    async fn set_positions(&self, topics: &TopicIds, mut wanted: Positions, logs: &Logs) -> MirrorResult {
        for positions in wanted.values_mut() {
            positions.retain(|name, (offset, _)| {
                logs.get(name)
                    .inspect(|log| *offset = (*offset).max(log.log_start).min(log.log_end))
                    .is_some()
            });
        }
        let groups = Vec::from_iter(wanted.keys().cloned());
        let here = positions::read(&self.destination, &groups, topics, false)
            .await
            .whole()
            .at_destination()?;
        let (stored, mut commits) = (positions::stored(&self.state(), topics), Positions::new());
        for (group, positions) in &wanted {
            for (name, position) in positions {
                let found = offset_in(&here, group, name);
                let is_foreign = !stored
                    .get(group)
                    .and_then(|it| it.get(name))
                    .is_some_and(|it| is_own(it, found));
                match found {
                    Some(found) if is_foreign && found > position.0 && found <= logs[name].log_end => {
                        self.say(format!(
                            "The group {} keeps its own offset {found} of {name}. The source had {}.",
                            group.id, position.0
                        ));
                    }
                    _ if here.get(group).and_then(|it| it.get(name)) == Some(position) => {}
                    _ => drop(
                        commits
                            .entry(group.clone())
                            .or_default()
                            .insert(name.clone(), position.clone()),
                    ),
                }
            }
        }
        let note = |state: &State| {
            // This fails if another promotion has opened the topics meanwhile.
            let mut changes = advance(state, topics, &Phase::Sealing, |_| false)?;
            changes.extend(positions::changes(
                state,
                topics,
                &commits,
                |group, name, new, stored| {
                    (stored.previous, stored.offset) = (offset_in(&here, group, name), Some(new.0));
                },
            ));
            Ok(changes)
        };
        self.store.update(&note).await?;
        self.commit(&commits, None).await.into_values().collect()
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
                changes.push(Change::put(
                    &format!("{}/{}", topics[&*name.topic], name.partition),
                    &entry,
                ));
            }
            Ok(changes)
        };
        self.store.update(&record).await
    }

    async fn open(&self, topics: &TopicIds) -> MirrorResult {
        let (copy, names) = self.copies_of(topics).await?;
        let limits = topics
            .keys()
            .filter_map(|name| Some(set_limit(name, &self.state().topics.get(name)?.max_message_bytes)));
        self.alter_topics(limits.collect()).await?;
        self.destination.settle().await;
        for (name, answer) in self.take_tickets(&copy, &names).await? {
            match answer {
                Err(error) if takes_no_copies(error.code()) => {}
                Err(error) => return Err(about(name, &error)).at_destination(),
                Ok(_) => {
                    return Err(about(
                        format_args!("The leader of {name} still has the mark"),
                        &ErrorCode::RequestTimedOut.into(),
                    ))
                    .at_destination();
                }
            }
        }
        self.abort_copied_transactions(&names).await?;
        Box::pin(self.release_schemas(topics)).await?;
        let finish = |state: &State| {
            let changes = topics.keys().filter_map(|name| match state.topics.get(name)? {
                entry @ TopicEntry {
                    phase: Phase::Opening { at_ms },
                    ..
                } => Some(Change::put(
                    name,
                    &TopicEntry {
                        phase: Phase::Promoted { at_ms: *at_ms },
                        ..entry.clone()
                    },
                )),
                _ => None,
            });
            Ok(changes.collect())
        };
        self.store.update(&finish).await
    }

    /// No coordinator here knows of them, so they would hold up `read_committed` for ever.
    async fn abort_copied_transactions(&self, names: &[TopicPartition]) -> MirrorResult {
        let producers = self
            .destination
            .describe_producers(names, None)
            .await
            .at_destination()?;
        for name in names {
            for producer in answer_for(&producers, name).at_destination()? {
                if producer.producer_id.0 >= PRODUCER_ID_SHIFT && producer.current_txn_start_offset >= 0 {
                    let marker = AbortMarker {
                        producer_id: producer.producer_id.0,
                        producer_epoch: producer.producer_epoch as i16,
                        coordinator_epoch: producer.coordinator_epoch.max(0),
                    };
                    self.destination
                        .write_abort_marker(name, marker)
                        .await
                        .at_destination()?;
                    self.say(format!(
                        "Aborted the transaction that was open in {name} since offset {}.",
                        producer.current_txn_start_offset
                    ));
                }
            }
        }
        // The marker of an earlier attempt may be in the leader's log alone, and go with it.
        let level = kavka_cluster_client::admin::offsets::IsolationLevel::ReadCommitted;
        let stable = self
            .destination
            .list_offsets(names.to_vec(), LATEST, level)
            .await
            .at_destination()?;
        let ends = offsets(&self.destination, names, LATEST).await.at_destination()?;
        for name in names {
            let copy_end = self
                .state()
                .partition(name)
                .and_then(|it| it.copy_end)
                .map_or(0, |it| it.offset);
            if answer_for(&stable, name).at_destination()? < copy_end.min(ends[name]) {
                return Err(about(
                    format_args!("A transaction is still open in {name}"),
                    &ErrorCode::RequestTimedOut.into(),
                ))
                .at_destination();
            }
        }
        Ok(())
    }

    async fn check_nothing_left(&self, topics: &TopicIds) -> MirrorResult {
        let read = async || {
            let (source, mut upstream) = (self.source.metadata(None).await.at_source()?, State::default());
            self.read_upstream(&source, &mut upstream).await?;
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
        let ends = self.persist(read).await.or_else(|error| {
            refuse!("The topics are promoted, but the source could not be checked for late records. {error}")
        })?;
        for (name, end) in ends {
            let copy_end = self
                .state()
                .partition(&name)
                .and_then(|it| it.copy_end)
                .map_or(0, |it| it.offset);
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

fn takes_no_copies(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::InvalidTopicException | ErrorCode::UnsupportedVersion
    )
}
