//! Lets routes into their track: takes their tickets, matches their ends with the source, proves that the
//! mirror is still this process's, and passes over what the source has deleted.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use super::Copier;
use super::routes::Route;
use super::track::{Cursor, Load, Track};
use crate::batches::Copies;
use crate::error::{At, refuse, stop};
use crate::matching::{LastCopied, Tail, end_of, match_tails};
use crate::reading::session::fetch_alone;
use crate::reading::{answer_for, some_offsets};
use crate::{MirrorError, MirrorResult, history};
use kavka_cluster_client::mirror_state::{Change, Loss, Phase, State, TopicEntry};
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::special_timestamps::EARLIEST;

/// This bounds the size of the requests, and of one change of the state.
const ROUTES_AT_ONCE: usize = 2000;

struct Candidate {
    route: Rc<Route>,
    log: CopyAnswer,
    /// The source's log start. It never goes back below an offset that was passed over.
    start: i64,
}

impl Copier<'_> {
    pub(super) async fn keep_admitting(&self, track: &Track) -> Infallible {
        let shortest_pause = self.mirror.seconds(1) / 20;
        let (mut pause, mut last_round) = (shortest_pause, tokio::time::Instant::now());
        loop {
            track.has_waiting.notified().await;
            if last_round.elapsed() > self.mirror.seconds(5) {
                pause = shortest_pause;
            }
            let mut routes = track.waiting.take();
            routes.retain(|route| route.is_current.get());
            for routes in routes.chunks(ROUTES_AT_ONCE) {
                let mut failures = Vec::new();
                if let Err(error) = self.admit(track, routes, &mut failures).await {
                    failures = routes
                        .iter()
                        .map(|route| (route.clone(), error.clone()))
                        .collect();
                }
                for (route, error) in failures {
                    self.set_aside(track, route, error).await;
                }
            }
            sleep(pause).await;
            (pause, last_round) = (
                (pause * 2).min(self.mirror.seconds(2)),
                tokio::time::Instant::now(),
            );
        }
    }

    /// Makes a route wait for its next admission. With the error `Stop`, it also stops its topic.
    pub(super) async fn set_aside(&self, track: &Track, route: Rc<Route>, error: MirrorError) {
        if !route.is_current.get() {
            return;
        }
        route.progress.matched_epoch.set(None);
        route.progress.obstacle.replace(Some(error.clone()));
        self.needs_routes.set(true);
        let entry = route.topic_in(&self.mirror.state()).cloned();
        if let (MirrorError::Stop(reason), Some(entry)) = (error, entry) {
            let stopped = TopicEntry {
                phase: Phase::Stopped {
                    reason,
                    is_source_gone: false,
                },
                ..entry.clone()
            };
            // If this fails, the route meets the same reason again.
            let _ = self
                .mirror
                .replace_topics(&[(route.name().topic.to_string(), Some(entry), stopped)])
                .await;
        }
        track.enqueue(route);
    }

    async fn admit(
        &self,
        track: &Track,
        routes: &[Rc<Route>],
        failures: &mut Vec<(Rc<Route>, MirrorError)>,
    ) -> MirrorResult {
        let mirror = self.mirror;
        let candidates = self.take_tickets(routes, failures).await?;
        let tails = Vec::from_iter(candidates.iter().map(|it| self.tail_of(it)));
        let mut verdicts = match_tails(&mirror.source, &tails).await;
        let mut matched = Vec::new();
        for candidate in candidates {
            let passed_over = match verdicts.remove(candidate.route.name()).transpose() {
                Ok(_) => self.pass_over_deleted(&candidate).await,
                Err(error) => Err(error),
            };
            match passed_over {
                Ok(copies) => matched.push((candidate, copies)),
                Err(error) => failures.push((candidate.route, error)),
            }
        }
        if matched.is_empty() {
            return Ok(());
        }
        let now_ms = mirror.clock.now_ms();
        // What counts is the state on which the write has succeeded.
        let verdicts = Cell::new(Vec::new());
        let prove = |state: &State| {
            verdicts.set(matched.iter().map(|(it, _)| may_append(it, state)).collect());
            let allowed = matched
                .iter()
                .map(|(it, _)| it)
                .filter(|it| may_append(it, state).is_ok());
            Ok(self.notes(allowed, state, now_ms))
        };
        mirror.store.update(&prove).await?;
        let (mut cursors, mut loads) = (Vec::new(), Vec::new());
        for ((candidate, copies), verdict) in matched.into_iter().zip(verdicts.take()) {
            if let Err(error) = verdict {
                failures.push((candidate.route, error));
                continue;
            }
            let skipped_to = mirror
                .state()
                .partitions
                .get(&candidate.route.progress.key)
                .map_or(0, |it| it.skipped_to);
            let cursor = Rc::new(Cursor::new(candidate.route, &candidate.log, skipped_to));
            loads.extend(copies.map(|copies| Load {
                cursor: cursor.clone(),
                copies,
            }));
            cursors.push(cursor);
        }
        self.append(track, loads).await;
        track.add(cursors);
        Ok(())
    }

    async fn take_tickets(
        &self,
        routes: &[Rc<Route>],
        failures: &mut Vec<(Rc<Route>, MirrorError)>,
    ) -> MirrorResult<Vec<Candidate>> {
        let mirror = self.mirror;
        let names = Vec::from_iter(routes.iter().map(|route| route.name().clone()));
        let starts = some_offsets(&mirror.brief(&mirror.source), &names, EARLIEST)
            .await
            .at_source()?;
        let appends = Vec::from_iter(
            routes
                .iter()
                .map(|route| (route.name().clone(), CopyAppend::for_ticket(route.copy.topic_id))),
        );
        let logs = mirror
            .destination
            .copy_append(routes[0].copy.leader, &appends)
            .await?;
        let (state, mut candidates) = (mirror.state(), Vec::new());
        for route in routes.iter().cloned() {
            let skipped_to = state
                .partitions
                .get(&route.progress.key)
                .map_or(0, |entry| entry.skipped_to);
            match (
                answer_for(&logs, route.name()).at_destination(),
                answer_for(&starts, route.name()).at_source(),
            ) {
                (Ok(log), Ok(start)) => candidates.push(Candidate {
                    route,
                    log,
                    start: start.max(skipped_to),
                }),
                (Err(error), _) | (_, Err(error)) => failures.push((route, error)),
            }
        }
        Ok(candidates)
    }

    fn tail_of(&self, Candidate { route, log, .. }: &Candidate) -> Tail<'_> {
        let state = self.mirror.state();
        Tail {
            source: route.source.clone(),
            copy: LastCopied::At(&self.mirror.destination, route.copy.clone()),
            end: log.log_end,
            skipped_to: state.partition(route.name()).map_or(0, |it| it.skipped_to),
            is_own: route.progress.copied_to.get() == log.log_end,
            source_epoch: state
                .partitions
                .get(&route.progress.key)
                .and_then(|entry| history::source_epoch(entry, end_of(log))),
            is_compacted: self.tombstones_ms(&route.name().topic).is_some(),
        }
    }

    /// The batches that bring the copy's end up to the source's log start, if it is below that.
    async fn pass_over_deleted(
        &self,
        Candidate { route, log, start }: &Candidate,
    ) -> MirrorResult<Option<Copies>> {
        if *start <= log.log_end {
            return Ok(None);
        }
        if log.log_start < log.log_end {
            // The copy's records will be deleted, so the start must be of this very topic. Only a fetch names
            // it by its id.
            fetch_alone(&self.mirror.source, &route.source, *start, 1, Duration::ZERO)
                .await
                .at_source()?;
        }
        // Their markers may be among the deleted offsets. The producer's next commit would then show them.
        let open = if is_off(Rule::AbortSkippedTransactions) {
            &[][..]
        } else {
            &log.open_transactions
        };
        if open.len() as i64 > start - log.log_end {
            stop!(
                "The source has deleted offsets of {} before they were copied, and transactions may have ended there.",
                route.name()
            );
        }
        let copies = Copies::of_gap(
            log.log_end..*start,
            route.source.epoch,
            open,
            self.mirror.clock.now_ms(),
        );
        copies
            .map(Some)
            .map_err(|error| MirrorError::Stop(error.to_string()))
    }

    /// What the state must have before these candidates append.
    fn notes<'a>(
        &self,
        candidates: impl Iterator<Item = &'a Candidate>,
        state: &State,
        now_ms: i64,
    ) -> Vec<Change> {
        let (mut changes, mut topics) = (Vec::from_iter(self.proof_of_ownership(state)), BTreeMap::new());
        for Candidate { route, log, start } in candidates {
            let (name, old) = (route.name(), state.partitions.get(&route.progress.key));
            let mut entry = old.cloned().unwrap_or_default();
            if *start > log.log_end.max(entry.skipped_to) {
                entry.skipped_to = *start;
                // What was deleted before the mirror began is no loss.
                if let Some(topic) = route.topic_in(state).filter(|_| old.is_some()) {
                    let text = format!(
                        "The source deleted the offsets {} to {} of {name} before they were copied.",
                        log.log_end,
                        start - 1
                    );
                    topics.insert(
                        &name.topic,
                        TopicEntry {
                            loss: Some(Loss { at_ms: now_ms, text }),
                            ..topic.clone()
                        },
                    );
                }
            }
            if self.tombstones_ms(&name.topic).is_some() {
                let is_empty = log.log_start.max(entry.skipped_to) >= log.log_end;
                history::note_leader(
                    &mut entry,
                    &route.source,
                    is_empty.then_some(log.log_end.max(*start)),
                    now_ms,
                );
            }
            changes.extend((old != Some(&entry)).then(|| Change::put(&route.progress.key, &entry)));
        }
        changes.extend(topics.iter().map(|(name, topic)| Change::put(name, topic)));
        changes
    }
}

fn may_append(Candidate { route, log, .. }: &Candidate, state: &State) -> MirrorResult {
    let Some(topic) = route.topic_in(state) else {
        refuse!("{} is no longer copied.", route.name());
    };
    let entry = state.partitions.get(&route.progress.key);
    let last = entry.and_then(|entry| entry.epochs.last());
    if last.is_some_and(|last| last.leader_epoch > log.leader_epoch) {
        refuse!("{} has a new leader at the destination.", route.name());
    }
    // The marker would come back with a shifted producer id, and so never end the transaction.
    let ends_before_reversal = topic.reversals > 0
        && entry.is_some_and(|it| it.epochs.iter().all(|start| start.offset >= log.log_end));
    if ends_before_reversal && !log.open_transactions.is_empty() {
        stop!(
            "{} lacks the end of a transaction that it had here before the reversal.",
            route.name()
        );
    }
    Ok(())
}
