//! Raises the time as of which the backup is complete, and with it the positions and the log starts.
//!
//! `positions/barrier.rs` has the rule. A backup does not follow transactions itself. So it waits until the
//! source has none open below the barrier, and then reads the ends again, which now lie beyond the markers.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Instant, sleep};

use super::ledger::{Ledger, Topic};
use super::{READING_GROUPS, Recorder};
use crate::check::some_of;
use crate::clusters::confirm_leaders;
use crate::configs;
use crate::error::{At, refuse};
use crate::positions::{
    Barrier, Group, HIDDEN_GROUPS_SECONDS, Holdup, LogEnd, Positions, Reached, TopicIds, Wait, hidden_groups,
    topics_with_records_by,
};
use crate::reading::{Offsets, answer_for, hidden_topics, may_be, offsets, partitions_of};
use crate::{MirrorError, MirrorResult};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::MARK_KEY;
use kavka_protocol::ErrorCode;
use kavka_protocol::special_timestamps::LATEST;

/// By default, brokers allow no longer transaction.
const TRANSACTION_SECONDS_MAX: u32 = 900;
/// A reading waits so long for partitions that are just being admitted.
const START_SECONDS: u32 = 5;
/// During a long wait, the groups and the log ends are read again so often.
const LOOK_AGAIN_SECONDS: u32 = 10;

/// The positions at one time.
#[derive(Default)]
struct Reading {
    /// The generation of each topic, and the source's log starts before the positions were read.
    topics: BTreeMap<String, (u64, Vec<i64>)>,
    positions: Positions,
    /// The groups that could not be read. They keep their older positions.
    unread: BTreeSet<String>,
    /// All groups that it has asked for. It says nothing about those that a later look finds.
    asked: BTreeSet<String>,
    /// A failure that may pass. The other groups get their positions, but the backup is not complete.
    outage: Option<MirrorError>,
}

#[derive(Default)]
pub(super) struct CompletionMemory {
    /// The reading that was published last.
    published: Reading,
    next_rights_check: Option<Instant>,
}

/// Without any position, a restored group would begin wherever its settings say.
#[derive(Clone, Copy)]
enum Placement {
    AtLogStart,
    AsRead,
}

impl Reading {
    fn topic_in<'a>(&self, ledger: &'a mut Ledger, name: &str) -> Option<&'a mut Topic> {
        let (generation, _) = self.topics.get(name)?;
        ledger
            .topics
            .get_mut(name)
            .filter(|it| it.generation == *generation)
    }

    /// A generation that ends keeps the positions that it has.
    fn lasting_topic_in<'a>(&self, ledger: &'a mut Ledger, name: &str) -> Option<&'a mut Topic> {
        self.topic_in(ledger, name).filter(|it| it.end.is_none())
    }

    fn raise_starts(&self, ledger: &mut Ledger) {
        for (name, (_, starts)) in &self.topics {
            let Some(topic) = self.lasting_topic_in(ledger, name) else {
                continue;
            };
            for ((partition, cursor), start) in topic
                .manifest
                .partitions
                .iter_mut()
                .zip(&topic.cursors)
                .zip(starts)
            {
                partition.start = cursor.stored_end.min(*start).max(partition.start);
            }
            topic.manifest.first_bytes.get_or_insert(topic.manifest.bytes);
            topic.may_be_slow = false;
        }
    }

    /// Adds the positions that the ledger lacks.
    fn add_to(&self, ledger: &mut Ledger, placement: Placement) {
        for (group, positions) in &self.positions {
            for (name, position) in positions {
                if let Some(topic) = self
                    .lasting_topic_in(ledger, &name.topic)
                    .filter(|it| (name.partition as usize) < it.cursors.len())
                {
                    let entry = topic.manifest.groups.entry(group.id.clone()).or_default();
                    if entry.positions.is_empty() {
                        entry.is_share_group = group.is_share_group;
                    }
                    entry
                        .positions
                        .entry(name.partition)
                        .or_insert_with(|| match placement {
                            Placement::AsRead => position.clone(),
                            Placement::AtLogStart => Default::default(),
                        });
                }
            }
        }
    }
}

impl Recorder<'_> {
    async fn await_survey(&self) {
        let began = Instant::now();
        let is_starting = |ledger: &Ledger| {
            ledger.version == 0
                || ledger.routes().any(|(name, folder, _)| {
                    self.following
                        .follower(&name, folder)
                        .is_none_or(|it| it.current_source_end().is_none())
                })
        };
        let mut is_waiting = true;
        while is_waiting && began.elapsed() < self.backup.seconds(START_SECONDS) {
            // A survey that was asked for gets one more pause to end.
            let needed_survey = self.needs_survey.get();
            self.pause().await;
            is_waiting = needed_survey || is_starting(&self.ledger.borrow());
        }
    }

    /// Any other topic in its first copy may hold output from before the stored positions.
    pub(super) async fn note_young_topics(&self, names: &[&str], metadata: &Metadata) {
        let is_new = |name: &&str| {
            self.ledger
                .borrow()
                .topics
                .get(*name)
                .is_none_or(|it| it.manifest.first_bytes.is_none())
        };
        let new = Vec::from_iter(names.iter().copied().filter(is_new));
        let Some(complete_ms) = self.ledger.borrow().complete_ms.filter(|_| !new.is_empty()) else {
            return;
        };
        let old = topics_with_records_by(&self.brief, metadata, &new, complete_ms).await;
        let young = &mut self.ledger.borrow_mut().young_topics;
        young.extend(new.into_iter().map(str::to_owned));
        for name in old {
            young.remove(name);
        }
    }

    async fn look_for_hidden_parts(&self) -> MirrorResult {
        let selection = &self.settings.selection;
        let mut names = Vec::from_iter(selection.topic_patterns().exact_names());
        names.retain(|name| selection.has_topic(name) && !self.ledger.borrow().topics.contains_key(*name));
        self.hidden_topics
            .replace(hidden_topics(&self.brief, names).await.at_source()?);
        let notes = hidden_groups(&self.brief).await.at_source()?.notes();
        if self.hidden_groups.replace(notes.clone()) != notes {
            notes
                .iter()
                .for_each(|note| self.backup.remark(format!("Note: {note}")));
        }
        Ok(())
    }

    pub(super) async fn complete(&self, memory: &mut CompletionMemory) -> MirrorResult {
        self.await_survey().await;
        if memory.next_rights_check <= Some(Instant::now()) {
            self.look_for_hidden_parts().await?;
            memory.next_rights_check = Some(Instant::now() + self.backup.seconds(HIDDEN_GROUPS_SECONDS));
        }
        self.ledger.borrow_mut().holdup = None;
        let (at_ms, renewals) = (self.now_ms(), self.ledger.borrow().renewals);
        let mut reading = Box::pin(self.read_positions()).await?;
        let mut barrier = Box::pin(self.decided_ends(&reading)).await?;
        let latest = Box::pin(self.await_barrier(&reading, &mut barrier)).await;
        let (ledger, published) = (&mut *self.ledger.borrow_mut(), &mut memory.published);
        if ledger.renewals != renewals {
            return Ok(());
        }
        barrier.limit(&mut reading.positions);
        for name in reading.topics.keys() {
            if let Some(topic) = reading.lasting_topic_in(ledger, name) {
                topic
                    .manifest
                    .groups
                    .retain(|id, _| reading.unread.contains(id) || !reading.asked.contains(id));
            }
        }
        reading.add_to(ledger, Placement::AsRead);
        // A position goes only when it is missing twice. Its topic may just be being deleted.
        std::mem::replace(published, reading).add_to(ledger, Placement::AsRead);
        latest.add_to(ledger, Placement::AtLogStart);
        if let Some(error) = published.outage.take() {
            return Err(error);
        }
        published.raise_starts(ledger);
        let denied = match published.unread.is_empty() {
            true => Ok(()),
            false => Err(MirrorError::Refused(format!(
                "These groups may not be read, so their positions are older or missing: {}. Allow Describe on them, or \
                 leave them out with --exclude-groups.",
                some_of(published.unread.iter().cloned())
            ))),
        };
        self.jobs.note(READING_GROUPS, denied);
        ledger.young_topics.retain(|name| {
            !published.topics.contains_key(name)
                && (ledger.topics.contains_key(name) || ledger.left_out.contains_key(name))
        });
        ledger.unread_groups.clone_from(&published.unread);
        (ledger.complete_ms, ledger.holdup) = (Some(at_ms), None);
        ledger.wants_checkpoint |= !self.has_completed.replace(true);
        Ok(())
    }

    /// Returns the last reading that it has made meanwhile.
    async fn await_barrier(&self, reading: &Reading, barrier: &mut Barrier) -> Reading {
        let (mut last_look, mut least_left, mut latest) = (Instant::now(), i64::MAX, Reading::default());
        while let Some(Holdup {
            name,
            wait,
            offsets_left,
        }) = barrier.holdup(|name| self.reached(reading, name))
        {
            if offsets_left < least_left {
                least_left = offsets_left;
                self.last_progress.set(Instant::now());
            }
            if last_look.elapsed() > self.backup.seconds(LOOK_AGAIN_SECONDS) {
                self.ledger.borrow_mut().holdup = Some(match wait {
                    Wait::Obstacle(obstacle) => format!("{name} waits. {obstacle}"),
                    _ => format!("{name} is still being copied."),
                });
                latest = Box::pin(self.look_again(barrier)).await.unwrap_or(latest);
                last_look = Instant::now();
            }
            self.pause().await;
        }
        latest
    }

    /// Finds new groups during a long wait, and logs that have lost records.
    async fn look_again(&self, barrier: &mut Barrier) -> Option<Reading> {
        let latest = self.read_positions().await.ok()?;
        barrier.lower_to(&self.source_ends(&latest).await.unwrap_or_default());
        Some(latest)
    }

    async fn read_positions(&self) -> MirrorResult<Reading> {
        let (mut reading, mut known, mut names) = (Reading::default(), BTreeSet::new(), TopicIds::new());
        for (name, topic) in &self.ledger.borrow().topics {
            reading.topics.insert(
                name.clone(),
                (
                    topic.generation,
                    (0..topic.cursors.len() as i32)
                        .map(|index| {
                            self.following
                                .follower(&TopicPartition::new(name.as_str(), index), &topic.manifest.folder)
                                .map_or(0, |it| it.source_start())
                        })
                        .collect(),
                ),
            );
            known.extend(topic.manifest.groups.iter().map(|(id, it)| Group {
                id: id.clone(),
                is_share_group: it.is_share_group,
            }));
            reading.asked.extend(topic.manifest.groups.keys().cloned());
            names.insert(name.clone(), String::new());
        }
        let read = self
            .settings
            .selection
            .read_positions(&self.brief, known, &names)
            .await
            .at_source()?;
        self.ledger.borrow_mut().knows_groups = read.check().is_ok() && !names.is_empty();
        let outage = read
            .errors()
            .find(|it| it.code() != ErrorCode::GroupAuthorizationFailed);
        reading.outage = outage.map(MirrorError::Source);
        reading.unread = read.failed.into_keys().map(|it| it.id).collect();
        reading
            .asked
            .extend(read.positions.keys().map(|it| it.id.clone()));
        reading.positions = read.positions;
        reading.add_to(&mut self.ledger.borrow_mut(), Placement::AtLogStart);
        // A single backup is of no use unless it becomes complete, so it does not wait with this reading.
        match reading.outage.take_if(|_| self.settings.is_single) {
            Some(error) => Err(error),
            None => Ok(reading),
        }
    }

    /// Fails unless the reading is of the very topics that the cluster has. Returns their partitions.
    fn partitions_in(&self, metadata: &Metadata, reading: &Reading) -> MirrorResult<Vec<TopicPartition>> {
        let (mut ledger, mut names) = (self.ledger.borrow_mut(), Vec::new());
        let needed_survey = self.needs_survey.replace(true);
        for (name, found) in self.chosen(metadata) {
            if let Some(reason) = ledger.left_out.get(name) {
                refuse!("The configs of {name} cannot be read. {reason}");
            } else if reading
                .topic_in(&mut ledger, name)
                .is_some_and(|it| may_be(found, &it.manifest.id))
            {
                names.extend(partitions_of(name, found));
            } else if !ledger.being_restored.contains(name) || ledger.topics.contains_key(name) {
                refuse!("{name} is new, and its backup has not begun yet.");
            }
        }
        if let Some(name) = reading
            .topics
            .keys()
            .find(|name| metadata.topic(name).is_err() && ledger.topics.contains_key(*name))
        {
            refuse!("The cluster no longer shows {name}.");
        }
        self.needs_survey.set(needed_survey);
        Ok(names)
    }

    /// Producers can write to a restored topic before the survey sees that its mark is gone.
    async fn check_still_restored(&self) -> MirrorResult {
        let names = self.ledger.borrow().being_restored.clone();
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let described = configs::describe(&self.brief, &names, &[MARK_KEY]).await;
        for (name, values) in described.at_source()? {
            if !values.as_ref().is_ok_and(configs::is_marked) {
                self.needs_survey.set(true);
                refuse!("{name} was restored, and its backup has not begun yet.");
            }
        }
        Ok(())
    }

    async fn source_ends(&self, reading: &Reading) -> MirrorResult<Barrier> {
        let before = self.brief.metadata(None).await.at_source()?;
        let names = self.partitions_in(&before, reading)?;
        self.check_still_restored().await?;
        confirm_leaders(&self.brief, &self.settings.selection, &before).await?;
        self.ends_of(&names, reading).await
    }

    async fn ends_of(&self, names: &[TopicPartition], reading: &Reading) -> MirrorResult<Barrier> {
        let ends: Offsets = offsets(&self.brief, names, LATEST).await.at_source()?;
        let after = self.brief.metadata(None).await.at_source()?;
        for TopicPartition { topic, .. } in names {
            let found = after.topic(topic).at_source()?;
            if reading
                .topic_in(&mut self.ledger.borrow_mut(), topic)
                .is_some_and(|it| !may_be(found, &it.manifest.id))
            {
                refuse!("{topic} was made anew.");
            }
        }
        let with_epoch = |(name, offset)| {
            after
                .partition(&name)
                .map(|it| {
                    (
                        name,
                        LogEnd {
                            offset,
                            epoch: it.leader_epoch,
                        },
                    )
                })
                .at_source()
        };
        let ends = ends.into_iter().map(with_epoch).collect::<MirrorResult<_>>()?;
        Ok(Barrier { ends })
    }

    async fn decided_ends(&self, reading: &Reading) -> MirrorResult<Barrier> {
        let (began, mut barrier) = (Instant::now(), self.source_ends(reading).await?);
        let (mut open, mut last_look) = (Vec::from_iter(barrier.ends.keys().cloned()), began);
        loop {
            let stable = self
                .brief
                .list_offsets(open.clone(), LATEST, IsolationLevel::ReadCommitted)
                .await
                .at_source()?;
            for name in std::mem::take(&mut open) {
                open.extend(
                    (answer_for(&stable, &name).at_source()? < barrier.ends[&name].offset).then_some(name),
                );
            }
            let Some(name) = open.first() else {
                let is_needed = |name: &TopicPartition| {
                    reading
                        .topic_in(&mut self.ledger.borrow_mut(), &name.topic)
                        .is_some()
                };
                let names = Vec::from_iter(
                    barrier
                        .ends
                        .keys()
                        .filter(|name| barrier.ends[name].offset > 0 && is_needed(name))
                        .cloned(),
                );
                barrier.ends.extend(self.ends_of(&names, reading).await?.ends);
                return Ok(barrier);
            };
            if last_look.elapsed() > self.backup.seconds(LOOK_AGAIN_SECONDS) {
                self.ledger.borrow_mut().holdup = Some(format!("A transaction is still open in {name}."));
                Box::pin(self.look_again(&mut barrier)).await;
                last_look = Instant::now();
            }
            if began.elapsed() < self.backup.seconds(TRANSACTION_SECONDS_MAX) {
                self.last_progress.set(Instant::now());
            }
            sleep(self.backup.second / 2).await;
        }
    }

    fn reached(&self, reading: &Reading, name: &TopicPartition) -> Option<Reached> {
        let (mut ledger, index) = (self.ledger.borrow_mut(), name.partition as usize);
        let topic = reading.topic_in(&mut ledger, &name.topic)?;
        let (Some(follower), Some(partition)) = (
            self.following.follower(name, &topic.manifest.folder),
            topic.manifest.partitions.get(index),
        ) else {
            return Some(Reached::default());
        };
        let is_usable = topic.end.is_none()
            && !topic.lacks_beginning
            && partition.has_caught_up
            && partition.end >= partition.needed_end;
        Some(Reached {
            copied_end: partition.end,
            decided_end: partition.end,
            matched_epoch: follower
                .current_source_end()
                .and(follower.matched_epoch())
                .filter(|_| is_usable),
            obstacle: follower.obstacle().map(ToString::to_string),
        })
    }
}
