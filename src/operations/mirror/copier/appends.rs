//! Makes the destination the sink of the source's batches: turns them into copies, and appends those.

use std::cell::Cell;
use std::rc::Rc;

use super::Copier;
use super::routes::{state_key, topic_in};
use crate::history;
use kavka_cluster_client::mirror_state::{Change, EpochStart, Phase, State, TopicEntry};
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{CopyAnswer, CopyAppend};
use kavka_copying::batches::Copies;
use kavka_copying::following::{Attempt, Copied, Failures, Member, News, Opened, Route, Sink};
use kavka_copying::outcomes::Outcome;
use kavka_copying::reading::trust::Trust;
use kavka_copying::reading::{Place, accepted_gap, answer_for};
use kavka_copying::{At, CopyError, CopyResult, stop};
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::ErrorCode;
use kavka_record::RecordError;

/// A partition at the destination, as it was when its ticket was taken.
pub(super) struct Log {
    pub answer: CopyAnswer,
    /// Its name in the state.
    pub key: String,
}

/// What one append brings to one partition.
pub(super) struct Load<'a> {
    pub member: Rc<Member<Copier<'a>>>,
    pub copies: Copies,
}

pub(super) fn copied(answer: &CopyAnswer) -> Copied {
    Copied {
        start: answer.log_start,
        end: answer.log_end,
        decided_end: answer.decided_end,
    }
}

impl Load<'_> {
    fn epoch_starts(&self) -> impl Iterator<Item = EpochStart> {
        let leader_epoch = self.member.log.answer.leader_epoch;
        self.copies
            .epochs
            .iter()
            .map(move |&(source_epoch, offset)| EpochStart {
                source_epoch,
                offset,
                leader_epoch,
            })
    }

    fn has_new_epoch(&self, state: &State) -> bool {
        let entry = state.partitions.get(&self.member.log.key);
        self.epoch_starts()
            .any(|start| !entry.is_some_and(|entry| history::has_epoch(entry, start)))
    }
}

impl<'a> Sink for Copier<'a> {
    type Target = Place;
    type Log = Log;
    type Load = Load<'a>;

    fn trust(&self) -> &Trust<'_> {
        &self.trust
    }

    async fn open(&self, attempts: &[Attempt<Place>]) -> CopyResult<Vec<CopyResult<Opened<'_, Self>>>> {
        let tickets = attempts
            .iter()
            .map(|it| (it.name().clone(), CopyAppend::for_ticket(it.copy.topic_id)));
        let answers = self
            .mirror
            .destination
            .copy_append(attempts[0].copy.leader, &Vec::from_iter(tickets))
            .await?;
        let opened = attempts.iter().map(|attempt| {
            let log = Log {
                answer: answer_for(&answers, attempt.name()).at_destination()?,
                key: state_key(attempt),
            };
            Ok(Opened {
                copied: copied(&log.answer),
                tail: self.tail_of(attempt, &log),
                log,
            })
        });
        Ok(opened.collect())
    }

    async fn admit(
        &self,
        members: &[(Rc<Member<Self>>, i64)],
    ) -> CopyResult<Vec<CopyResult<Option<Load<'a>>>>> {
        self.store_admissions(members).await
    }

    fn take(
        &self,
        member: &Rc<Member<Self>>,
        offset: i64,
        news: News,
        _: i64,
    ) -> CopyResult<(i64, Option<Load<'a>>)> {
        let name = member.attempt.name();
        let copies = match &news {
            News::Batches(batches) => Copies::of(batches, offset),
            News::GapTo(end) => Copies::of_gap(offset..*end, -1, &[], 0),
        };
        let copies = copies.map_err(|error| about_batch(name, offset, &error))?;
        self.check_gap(member, &copies)?;
        if let News::GapTo(end) = news {
            self.mirror.remark(accepted_gap(name, offset..end));
        }
        let has_start_to_raise = || {
            self.following.during(&member.attempt, |it| {
                it.allowed_start().min(offset) > it.copied().start
            })
        };
        let is_needed = !copies.offsets.is_empty() || has_start_to_raise() == Some(true);
        Ok((
            copies.offsets.end,
            is_needed.then(|| Load {
                member: member.clone(),
                copies,
            }),
        ))
    }

    async fn write(&self, loads: Vec<Load<'a>>) -> Failures<Place> {
        let (mirror, mut failures) = (self.mirror, Failures::new());
        let (mut attempts, mut appends) = (Vec::new(), Vec::new());
        for Load { member, copies } in self.store_epochs(loads, &mut failures).await {
            let Some(log_start) = self.following.during(&member.attempt, |it| it.allowed_start()) else {
                continue;
            };
            let append = CopyAppend {
                topic_id: member.attempt.copy.topic_id,
                ticket: member.log.answer.ticket,
                expected_end: copies.offsets.start,
                log_start,
                batches: copies.bytes.freeze(),
            };
            appends.push((member.attempt.name().clone(), append));
            attempts.push(member.attempt.clone());
        }
        let Some(first) = attempts.first() else {
            return failures;
        };
        let answers = mirror.destination.copy_append(first.copy.leader, &appends).await;
        for (attempt, (name, append)) in attempts.into_iter().zip(&appends) {
            let answers = answers.as_ref().map_err(Clone::clone);
            match answers.and_then(|answers| answer_for(answers, name).at_destination()) {
                Ok(answer) => {
                    mirror
                        .copied_bytes
                        .update(|sum| sum + append.batches.len() as u64);
                    self.following
                        .during(&attempt, |it| it.on_copied(copied(&answer)));
                }
                Err(CopyError::Destination(error)) if error.code() == ErrorCode::InvalidRecord => {
                    let offset = append.expected_end;
                    let reason =
                        format!("The destination refuses the batches from offset {offset} of {error}");
                    failures.push((attempt, CopyError::Stop(reason.into())));
                }
                Err(error) => failures.push((attempt, error)),
            }
        }
        failures
    }

    async fn on_failure(&self, route: &Route<Place>, error: CopyError) {
        self.needs_routes.set(true);
        let entry = topic_in(&self.mirror.state(), route).cloned();
        if let (CopyError::Stop(reason), Some(entry)) = (error, entry) {
            let phase = Phase::Stopped {
                reason: reason.to_string(),
                is_source_gone: false,
            };
            let stopped = TopicEntry {
                phase,
                ..entry.clone()
            };
            // If this fails, the next attempt meets the same reason again.
            let _ = self
                .mirror
                .replace_topics(&[(route.name().topic.to_string(), Some(entry), stopped)])
                .await;
        }
    }
}

impl<'a> Copier<'a> {
    fn check_gap(&self, member: &Member<Self>, copies: &Copies) -> CopyResult {
        let name = member.attempt.name();
        let Some(offset) = copies.first_gap.filter(|_| !is_off(Rule::StopAtLateGap)) else {
            return Ok(());
        };
        let Some(retention_ms) = self.tombstones_ms(&name.topic) else {
            return Ok(());
        };
        let (state, now_ms) = (self.mirror.state(), self.mirror.clock.now_ms());
        let entry = state.partitions.get(&member.log.key);
        if !entry.is_some_and(|entry| history::is_gap_harmless(entry, offset, now_ms, retention_ms)) {
            stop!(Outcome::CompactedBeforeCopy {
                name: name.clone(),
                offset,
                retention_ms
            });
        }
        Ok(())
    }

    /// An epoch is stored before its first batch is appended, or nobody could match that batch afterwards.
    /// Returns the loads that may be appended.
    async fn store_epochs(&self, loads: Vec<Load<'a>>, failures: &mut Failures<Place>) -> Vec<Load<'a>> {
        let (new, mut ready): (Vec<_>, Vec<_>) = loads
            .into_iter()
            .partition(|load| load.has_new_epoch(&self.mirror.state()));
        if new.is_empty() {
            return ready;
        }
        // What counts is the state on which the write has succeeded.
        let verdicts = Cell::new(vec![Ok(()); new.len()]);
        let add = |state: &State| {
            let mut changes = Vec::new();
            let added = new.iter().map(|load| {
                self.copied_topic(state, &load.member.attempt)?;
                let key = &load.member.log.key;
                let mut entry = state.partitions.get(key).cloned().unwrap_or_default();
                load.epoch_starts()
                    .for_each(|start| history::add_epoch(&mut entry, start));
                changes.push(Change::put(key, &entry));
                CopyResult::Ok(())
            });
            verdicts.set(added.collect());
            Ok(changes)
        };
        let stored = self.mirror.store.update(&add).await;
        for (load, verdict) in new.into_iter().zip(verdicts.take()) {
            match stored.clone().and(verdict) {
                Ok(()) => ready.push(load),
                Err(error) => failures.push((load.member.attempt.clone(), error)),
            }
        }
        ready
    }
}

fn about_batch(name: &TopicPartition, offset: i64, error: &RecordError) -> CopyError {
    let text = format!("The source's batch at offset {offset} of {name} cannot be copied: {error}");
    match error {
        // Another replica may have it whole, or the network may be at fault.
        RecordError::InvalidCrc { .. }
        | RecordError::InvalidMagic { .. }
        | RecordError::SizeTooSmall { .. } => CopyError::Refused(text.into()),
        _ => CopyError::Stop(text.into()),
    }
}
