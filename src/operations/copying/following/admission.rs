//! Lets the waiting partitions of a track be fetched, once their copies are found to be prefixes.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};

use super::{Attempt, Copied, Failures, Member, Opened, Sink, Track};
use crate::matching::{Tail, Verdicts, match_tails_within};
use crate::reading::session::fetch_alone;
use crate::reading::{Place, answer_for, some_offsets};
use crate::{At, CopyError, CopyResult, SIDE_BY_SIDE, refuse};
use kavka_protocol::special_timestamps::EARLIEST;

/// This bounds the size of the requests, and of one change of a mirror's state.
const PARTITIONS_AT_ONCE: usize = 2000;
/// After this time, partitions that are slow to match wait for the next round, so that the others go on.
const MATCHING_SECONDS: u32 = 5;
/// The pause between two rounds doubles up to the longest, and is short again after a calm time.
const ROUNDS_IN_A_SECOND_MAX: u32 = 20;
const LONGEST_PAUSE_SECONDS: u32 = 2;
const CALM_SECONDS: u32 = 5;

/// A member with the offset at which it goes on, and what its copy has.
type Matched<S> = ((Rc<Member<S>>, i64), Copied);

impl<S: Sink> Track<'_, S> {
    pub(super) async fn keep_admitting(&self) -> ! {
        let second = self.following.second;
        let shortest_pause = second / ROUNDS_IN_A_SECOND_MAX;
        let (mut pause, mut last_round) = (shortest_pause, Instant::now());
        loop {
            let Some(attempts) = self.begin_attempts() else {
                self.following.has_changed.notified().await;
                continue;
            };
            if last_round.elapsed() > second * CALM_SECONDS {
                pause = shortest_pause;
            }
            for attempts in attempts.chunks(PARTITIONS_AT_ONCE) {
                let mut failures = Failures::new();
                if let Err(error) = self.admit(attempts, &mut failures).await {
                    failures.extend(attempts.iter().map(|it| (it.clone(), error.clone())));
                }
                self.fail(failures).await;
            }
            sleep(pause).await;
            (pause, last_round) = ((pause * 2).min(second * LONGEST_PAUSE_SECONDS), Instant::now());
        }
    }

    /// Returns `None` if no partition waits. One that backs off stays for a later round.
    fn begin_attempts(&self) -> Option<Vec<Attempt<S::Target>>> {
        let table = &mut *self.following.table.borrow_mut();
        let (names, mut attempts) = (table.waiting.get_mut(&self.id)?, Vec::new());
        names.retain(|name| {
            table.followers.get_mut(name).is_some_and(|follower| {
                attempts.extend(follower.begin_attempt());
                follower.is_waiting()
            })
        });
        (!attempts.is_empty() || !names.is_empty()).then_some(attempts)
    }

    async fn admit(&self, attempts: &[Attempt<S::Target>], failures: &mut Failures<S::Target>) -> CopyResult {
        let (members, copies): (Vec<_>, Vec<_>) =
            self.match_ends(attempts, failures).await?.into_iter().unzip();
        if members.is_empty() {
            return Ok(());
        }
        let verdicts = self.sink.admit(&members).await?;
        let (mut admitted, mut loads) = (Vec::new(), Vec::new());
        for (((member, offset), copied), verdict) in members.into_iter().zip(copies).zip(verdicts) {
            match verdict {
                Ok(load) => {
                    self.following
                        .during(&member.attempt, |it| it.on_matched(copied, offset));
                    loads.extend(load);
                    admitted.push(member);
                }
                Err(error) => failures.push((member.attempt.clone(), error)),
            }
        }
        if !loads.is_empty() {
            self.write(loads).await;
        }
        let mut queue = self.admitted.borrow_mut();
        queue.extend(admitted);
        queue.retain(|it| self.following.is_current(&it.attempt));
        self.has_admitted.notify_one();
        Ok(())
    }

    async fn match_ends(
        &self,
        attempts: &[Attempt<S::Target>],
        failures: &mut Failures<S::Target>,
    ) -> CopyResult<Vec<Matched<S>>> {
        let (source, matching_began) = (&self.following.source, Instant::now());
        let names = Vec::from_iter(attempts.iter().map(|it| it.name().clone()));
        let starts = some_offsets(source, &names, EARLIEST).await.at_source()?;
        let (mut tails, mut candidates) = (Vec::new(), Vec::new());
        for (attempt, opened) in attempts.iter().cloned().zip(self.sink.open(attempts).await?) {
            match (opened, answer_for(&starts, attempt.name()).at_source()) {
                (Ok(Opened { log, copied, tail }), Ok(start)) => {
                    let member = Member::<S> {
                        attempt,
                        log,
                        starts_earlier: start < copied.start,
                        is_unproven: start == copied.end
                            && tail.source_epoch.is_some_and(|it| it < tail.source.epoch),
                        is_compacted: tail.is_compacted,
                        accepts_gap: tail.accepts_gap,
                        matching_began,
                    };
                    // A new leader's log start can lie below an offset that was passed over.
                    let offset = copied.end.max(start).max(tail.skipped_to);
                    candidates.push(((Rc::new(member), offset), copied));
                    tails.push(tail);
                }
                (Err(error), _) | (_, Err(error)) => failures.push((attempt, error)),
            }
        }
        // All tracks match at the same time after a start, so they share the memory for it.
        let fetches_at_once = SIDE_BY_SIDE.div_ceil(self.following.pace.session_count.get());
        let patience = self.following.second * MATCHING_SECONDS;
        let mut verdicts = match_tails_within(source, &tails, patience, fetches_at_once).await;
        Box::pin(self.confirm_losses(&tails, &mut verdicts)).await;
        let confirm = async |((member, offset), copied): &Matched<S>| {
            // This fails if the topic was recreated, because a fetch names it by its id.
            let fetch = async || {
                fetch_alone(source, &member.attempt.source, *offset, 1, Duration::ZERO)
                    .await
                    .at_source()
            };
            match verdicts[member.attempt.name()].clone() {
                // A recreated topic seems to have lost records, but the user must hear of its deletion.
                Err(stop @ CopyError::Stop(_)) => Err(fetch()
                    .await
                    .err()
                    .filter(CopyError::is_unknown_topic)
                    .unwrap_or(stop)),
                // The copy's records will be deleted, so the start must be of this very topic.
                Ok(()) if *offset > copied.end && copied.start < copied.end => fetch().await.map(drop),
                verdict => verdict,
            }
        };
        let confirmed = stream::iter(candidates).map(async |it| (confirm(&it).await, it));
        let mut matched = Vec::new();
        for outcome in confirmed.buffered(SIDE_BY_SIDE).collect::<Vec<_>>().await {
            match outcome {
                (Ok(()), candidate) => matched.push(candidate),
                (Err(error), ((member, _), _)) => failures.push((member.attempt.clone(), error)),
            }
        }
        matched.retain(|((member, _), _)| self.following.is_current(&member.attempt));
        Ok(matched)
    }

    /// A deposed leader lacks what was copied from its successor, and that is no loss. So unless a leader's
    /// epoch is at least that of the copy's last batch, it stops the copy only if a trusted broker names it.
    async fn confirm_losses(&self, tails: &[Tail<'_>], verdicts: &mut Verdicts) {
        let doubtful = Vec::from_iter(tails.iter().filter(|it| {
            matches!(verdicts[&it.source.name], Err(CopyError::Stop(_)))
                && it.source_epoch.is_none_or(|epoch| epoch > it.source.epoch)
        }));
        if doubtful.is_empty() {
            return;
        }
        let trust = self.sink.trust();
        let agreement = trust.agreement();
        let metadata = self.following.source.metadata(None).await.at_source();
        let check = |place: &Place| {
            trust.check(agreement)?;
            if Place::of(metadata.as_ref().map_err(Clone::clone)?, &place.name).at_source()? != *place {
                refuse!("{} has another leader at the source.", place.name);
            }
            Ok(())
        };
        for Tail { source, .. } in doubtful {
            if let Err(error) = check(source) {
                verdicts.insert(source.name.clone(), Err(error));
            }
        }
    }
}
