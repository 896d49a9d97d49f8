//! What precedes the first append of an attempt: the copier proves that the mirror is still this process's,
//! and passes over what the source has deleted.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::Copier;
use super::appends::{Load, Log};
use super::routes::topic_in;
use crate::history;
use kavka_cluster_client::mirror_state::{Change, Loss, State, TopicEntry};
use kavka_config::topic_guards::is_purged_by_streams;
use kavka_copying::batches::Copies;
use kavka_copying::following::{Attempt, Member, Route};
use kavka_copying::matching::{LastCopied, Tail, end_of};
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::Place;
use kavka_copying::{CopyResult, refuse, stop};
use kavka_io::switches::{Rule, is_off};

/// A member, and the offset at which it goes on.
type Candidate<'a> = (Rc<Member<Copier<'a>>>, i64);

impl<'a> Copier<'a> {
    pub(super) fn tail_of(&self, route: &Route<Place>, Log { answer, key }: &Log) -> Tail<'_> {
        let (state, topic) = (self.mirror.state(), &route.name().topic);
        let entry = state.partitions.get(key);
        Tail {
            source: route.source.clone(),
            copy: LastCopied::At(&self.mirror.destination, route.copy.clone()),
            end: answer.log_end,
            skipped_to: entry.map_or(0, |it| it.skipped_to),
            source_epoch: entry.and_then(|it| history::source_epoch(it, end_of(answer))),
            is_compacted: self.tombstones_ms(topic).is_some(),
            accepts_gap: self.mirror.settings.accepted_gaps.matches(topic),
        }
    }

    pub(super) async fn store_admissions(
        &self,
        candidates: &[Candidate<'a>],
    ) -> CopyResult<Vec<CopyResult<Option<Load<'a>>>>> {
        let now_ms = self.mirror.clock.now_ms();
        // What counts is the state on which the write has succeeded.
        let last_verdicts = Cell::new(Vec::new());
        let prove = |state: &State| {
            let verdicts = Vec::from_iter(candidates.iter().map(|(member, offset)| {
                self.may_append(member, state)?;
                pass_over_deleted(member, *offset, now_ms)
            }));
            let allowed = candidates.iter().zip(&verdicts).filter(|(_, it)| it.is_ok());
            let changes = self.admission_changes(allowed.map(|(it, _)| it), state, now_ms);
            last_verdicts.set(verdicts);
            Ok(changes)
        };
        self.mirror.store.update(&prove).await?;
        for (member, _) in candidates {
            if let Some(entry) = self.mirror.state().partitions.get(&member.log.key) {
                self.following
                    .during(&member.attempt, |it| it.allow_start(entry.skipped_to));
            }
        }
        Ok(last_verdicts.take())
    }

    /// What the state must have before these candidates append.
    fn admission_changes<'c>(
        &'c self,
        candidates: impl Iterator<Item = &'c Candidate<'a>>,
        state: &State,
        now_ms: i64,
    ) -> Vec<Change> {
        let (mut changes, mut topics) = (Vec::from_iter(self.proof_of_ownership(state)), BTreeMap::new());
        for (member, offset) in candidates {
            let (route, Log { answer, key }) = (&member.attempt, &member.log);
            let (name, old) = (route.name(), state.partitions.get(key));
            let mut entry = old
                .cloned()
                .unwrap_or_else(|| history::first_entry(&route.source));
            if *offset > answer.log_end.max(entry.skipped_to) {
                entry.skipped_to = *offset;
                // What was deleted before the mirror began is no loss, nor is what Streams has processed.
                let is_loss = old.is_some() && !is_purged_by_streams(&name.topic);
                if let Some(topic) = topic_in(state, route).filter(|_| is_loss) {
                    let text = format!(
                        "The source deleted the offsets {} to {} of {name} before they were copied.",
                        answer.log_end,
                        offset - 1
                    );
                    let loss = Some(Loss { at_ms: now_ms, text });
                    topics.insert(
                        &name.topic,
                        TopicEntry {
                            loss,
                            ..topic.clone()
                        },
                    );
                }
            }
            if self.tombstones_ms(&name.topic).is_some() {
                let is_empty = answer.log_start.max(entry.skipped_to) >= answer.log_end;
                history::note_leader(&mut entry, &route.source, is_empty.then_some(*offset), now_ms);
            }
            changes.extend((old != Some(&entry)).then(|| Change::put(key, &entry)));
        }
        changes.extend(topics.iter().map(|(name, topic)| Change::put(name, topic)));
        changes
    }

    pub(super) fn copied_topic<'s>(
        &self,
        state: &'s State,
        attempt: &Attempt<Place>,
    ) -> CopyResult<&'s TopicEntry> {
        match topic_in(state, attempt) {
            Some(topic) if self.following.is_current(attempt) => Ok(topic),
            _ => refuse!("{} is no longer copied.", attempt.name()),
        }
    }

    fn may_append(&self, member: &Member<Self>, state: &State) -> CopyResult {
        let (name, Log { answer, key }) = (member.attempt.name(), &member.log);
        let (topic, entry) = (
            self.copied_topic(state, &member.attempt)?,
            state.partitions.get(key),
        );
        let last = entry.and_then(|entry| entry.epochs.last());
        if last.is_some_and(|last| last.leader_epoch > answer.leader_epoch) {
            refuse!("{name} has a new leader at the destination.");
        }
        // The marker would come back with a shifted producer id, and so never end the transaction.
        let ends_before_reversal = topic.reversals > 0
            && entry.is_some_and(|it| it.epochs.iter().all(|start| start.offset >= answer.log_end));
        if ends_before_reversal && !answer.open_transactions.is_empty() {
            stop!(Outcome::MarkerLostSinceReversal { name: name.clone() });
        }
        // If the source has lost such a transaction, no marker comes, and all positions would wait for ever.
        if member.is_unproven && !answer.open_transactions.is_empty() {
            stop!(Outcome::AllCopiedIsDeleted { name: name.clone() });
        }
        Ok(())
    }
}

/// The batches that bring the copy's end up to `offset`, if it is below that.
fn pass_over_deleted<'a>(
    member: &Rc<Member<Copier<'a>>>,
    offset: i64,
    now_ms: i64,
) -> CopyResult<Option<Load<'a>>> {
    let (route, answer) = (&member.attempt, &member.log.answer);
    if offset <= answer.log_end {
        return Ok(None);
    }
    // Their markers may be among the deleted offsets. The producer's next commit would then show them.
    let open = if is_off(Rule::AbortSkippedTransactions) {
        &[][..]
    } else {
        &answer.open_transactions
    };
    if open.len() as i64 > offset - answer.log_end {
        stop!(Outcome::MarkersMayBeDeleted {
            name: route.name().clone()
        });
    }
    match Copies::of_gap(answer.log_end..offset, route.source.epoch, open, now_ms) {
        Ok(copies) => Ok(Some(Load {
            member: member.clone(),
            copies,
        })),
        Err(error) => stop!("{error}"),
    }
}
