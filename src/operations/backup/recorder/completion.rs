//! Raises the complete time, and with it the positions and the log starts.
//!
//! Each round of `complete` takes these steps. One that fails leaves the complete time as it was.
//!
//! 1. It reads the positions. A group that is new gets the log start for now, which is ahead of no output.
//! 2. It reads the barrier. If a topic has begun only meanwhile, it takes both steps once more.
//! 3. It waits until all partitions have passed the barrier.
//! 4. It publishes the positions by putting them into the manifests, unless a generation was renewed since.
//! 5. It raises the log starts, ends the first copies, and makes the reading's time the complete time.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::generation::Topic;
use super::ledger::Ledger;
use super::{READING_GROUPS, Recorder, SURVEYING};
use kavka_cluster_client::Metadata;
use kavka_concepts::TopicPartition;
use kavka_copying::positions::{
    Age, Barrier, Group, Holdup, Positions, Reached, TopicIds, Wait, ages_at, hidden_groups,
};
use kavka_copying::sentences::some_of;
use kavka_copying::{At, CopyError, CopyResult, refuse};
use kavka_protocol::ErrorCode;

/// A reading waits so long for partitions that are just being admitted.
const START_SECONDS: u32 = 5;
/// The backup asks so often whether a topic that it knows by name is hidden.
const HIDDEN_TOPICS_SECONDS: u32 = 30;
/// During a long wait, the groups and the log ends are read again so often.
pub(super) const LOOK_AGAIN_SECONDS: u32 = 10;

/// The positions at one time.
#[derive(Default)]
pub(super) struct Reading {
    at_ms: i64,
    /// `Ledger::renewals` at that time. If it has risen since, a position may refer to an ended generation.
    renewals: u64,
    /// The generation of each topic, and the source's log starts before the positions were read.
    topics: BTreeMap<String, (u64, Vec<i64>)>,
    /// True if some of those topics were begun or became visible only after the positions were read.
    has_late_topics: bool,
    positions: Positions,
    /// The groups that could not be read. They keep their older positions.
    unread: BTreeSet<String>,
    /// True if the list of groups may have lacked some that the user may not see.
    may_lack_groups: bool,
    /// All groups that it has asked for. It says nothing about those that a later look finds.
    asked: BTreeSet<String>,
    /// A failure that may pass. The other groups get their positions, but the backup is not complete.
    outage: Option<CopyError>,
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
    pub(super) fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// Any positions under that name belong to an earlier topic.
    pub(super) fn add_late_topic(&mut self, name: &str, generation: u64) {
        self.has_late_topics = true;
        if self
            .topics
            .insert(name.to_owned(), (generation, Vec::new()))
            .is_some()
        {
            for positions in self.positions.values_mut() {
                positions.retain(|partition, _| *partition.topic != *name);
            }
        }
    }

    pub(super) fn topic_in<'a>(&self, ledger: &'a mut Ledger, name: &str) -> Option<&'a mut Topic> {
        let (generation, _) = self.topics.get(name)?;
        ledger
            .topics
            .get_mut(name)
            .filter(|it| it.generation == *generation)
    }

    /// A generation that ends keeps the positions that it has.
    fn lasting_topic_in<'a>(&self, ledger: &'a mut Ledger, name: &str) -> Option<&'a mut Topic> {
        self.topic_in(ledger, name).filter(|it| !it.course.has_ended())
    }

    /// Follows the source's log starts as far as a checkpoint has had the records, and ends the first copies.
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
            topic.note_complete();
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
    /// Gives the survey a few seconds to begin the topics, and their partitions to be matched.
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

    /// Notes which topics in their first copy cannot hold output from before the stored positions. An error
    /// changes no earlier verdict. Returns `names` without those that are left to the next survey, and the
    /// ones that are known to be old.
    pub(super) async fn note_young_topics<'n>(
        &self,
        names: &[&'n str],
        metadata: &Metadata,
    ) -> (Vec<&'n str>, Vec<&'n str>) {
        let is_new = |name: &&str| {
            self.ledger
                .borrow()
                .topics
                .get(*name)
                .is_none_or(|it| it.manifest.first_bytes.is_none())
        };
        let new = Vec::from_iter(names.iter().copied().filter(is_new));
        let Some(positions_ms) = self.ledger.borrow().positions_ms.filter(|_| !new.is_empty()) else {
            return (names.to_vec(), Vec::new());
        };
        let ages = ages_at(&self.brief, metadata, &new, positions_ms).await;
        let (ledger, mut judged, mut old) = (&mut *self.ledger.borrow_mut(), Vec::new(), Vec::new());
        for &name in names {
            match ages.get(name) {
                Some(Age::Young) => _ = ledger.young_topics.insert(name.to_owned()),
                Some(Age::Old) => {
                    ledger.young_topics.remove(name);
                    old.push(name);
                }
                // Once this process has been complete, such a topic cannot be an old, newly chosen one.
                Some(Age::Absent) if self.has_completed.get() => {
                    self.needs_survey.set(true);
                    continue;
                }
                _ => {}
            }
            judged.push(name);
        }
        (judged, old)
    }

    async fn look_for_hidden_topics(&self) -> CopyResult {
        let selection = &self.settings.selection;
        let expected = self.ledger.borrow().expected_topics.clone();
        let mut names = BTreeSet::from_iter(selection.topic_patterns().exact_names());
        names.extend(expected.keys().map(String::as_str));
        names.retain(|name| selection.has_topic(name) && !self.ledger.borrow().topics.contains_key(*name));
        let hidden = self
            .brief
            .hidden_among(&Vec::from_iter(names))
            .await
            .at_source()?;
        self.hidden_topics.replace(BTreeSet::from_iter(hidden));
        Ok(())
    }

    /// Returns true if groups may be hidden now. That finding stays until a reading has seen all groups.
    async fn look_for_hidden_groups(&self) -> CopyResult<bool> {
        let notes = hidden_groups(&self.brief, &self.settings.selection)
            .await
            .at_source()?
            .losses();
        if !notes.is_empty() && self.hidden_groups.replace(notes.clone()) != notes {
            notes
                .iter()
                .for_each(|note| self.backup.remark(format!("Note: {note}")));
        }
        Ok(!notes.is_empty())
    }

    pub(super) async fn complete(&self, memory: &mut CompletionMemory) -> CopyResult {
        self.await_survey().await;
        if memory.next_rights_check <= Some(Instant::now()) {
            self.look_for_hidden_topics().await?;
            memory.next_rights_check = Some(Instant::now() + self.backup.seconds(HIDDEN_TOPICS_SECONDS));
        }
        self.ledger.borrow_mut().holdup = None;
        let (mut reading, mut barrier) = Box::pin(self.read_with_barrier()).await?;
        let (mut at_ms, mut renewals) = (reading.at_ms, reading.renewals);
        // A late topic may have had positions at `at_ms`. One that is late for the second reading too did
        // not exist then, so no third is needed.
        if reading.has_late_topics {
            (reading, barrier) = Box::pin(self.read_with_barrier()).await?;
            // If no topic is late for the second reading, it stands on its own. The backup is then complete
            // up to its time, and a renewal before that time does not matter.
            if !reading.has_late_topics {
                (at_ms, renewals) = (reading.at_ms, reading.renewals);
            }
        }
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
            false => Err(CopyError::Refused(format!(
                "These groups may not be read, so their committed offsets are older or missing: {}. Allow \
                 Describe on them, or leave them out with --exclude-groups.",
                some_of(published.unread.iter().cloned())
            ).into())),
        };
        self.jobs.note(READING_GROUPS, denied);
        for name in published.topic_names() {
            if published.topic_in(ledger, name).is_some() {
                ledger.young_topics.remove(name);
            }
        }
        if !published.may_lack_groups {
            self.hidden_groups.take();
        }
        ledger.unread_groups.clone_from(&published.unread);
        ledger.positions_ms = Some(published.at_ms);
        (ledger.complete_ms, ledger.holdup) = (Some(at_ms), None);
        ledger.wants_checkpoint |= !self.has_completed.replace(true);
        Ok(())
    }

    async fn read_with_barrier(&self) -> CopyResult<(Reading, Barrier)> {
        let agreement = self.trust.agreement();
        // The user may lose a permission during the reading, or get it back.
        let were_hidden = self.look_for_hidden_groups().await?;
        let mut reading = self.read_positions().await?;
        reading.may_lack_groups = were_hidden || self.look_for_hidden_groups().await?;
        // The topics that begin during the first wait must be judged before the backup is complete.
        if self.ledger.borrow().complete_ms.is_none() {
            self.ledger.borrow_mut().positions_ms = Some(reading.at_ms);
        }
        let barrier = Box::pin(self.read_barrier(&mut reading, agreement)).await?;
        self.await_configs().await?;
        Ok((reading, barrier))
    }

    /// Waits until the survey has read all configs in the present agreement.
    async fn await_configs(&self) -> CopyResult {
        loop {
            let agreement = self.trust.await_agreement().await;
            self.trust.check(agreement)?;
            if self.configs_agreement.get() == agreement {
                return Ok(());
            }
            if let Some(cause) = self.jobs.failures.borrow().get(SURVEYING) {
                refuse!("The configs may be out of date. {cause}");
            }
            self.pause().await;
        }
    }

    /// Returns the last reading that it has made meanwhile.
    async fn await_barrier(&self, reading: &Reading, barrier: &mut Barrier) -> Reading {
        let (mut last_look, mut least_left, mut latest) = (Instant::now(), i64::MAX, Reading::default());
        let mut passed = BTreeSet::new();
        while let Some(Holdup {
            name,
            wait,
            offsets_left,
        }) = self.holdup(reading, barrier, &mut passed)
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

    /// A partition that has once `passed` the barrier holds nothing up if its fetches then fail, unless
    /// its generation is just ending. Otherwise a series of deletions would hold up the barrier to its end.
    fn holdup(
        &self,
        reading: &Reading,
        barrier: &Barrier,
        passed: &mut BTreeSet<TopicPartition>,
    ) -> Option<Holdup> {
        let is_lasting = |topic: &str| {
            reading
                .lasting_topic_in(&mut self.ledger.borrow_mut(), topic)
                .is_some()
        };
        barrier.holdup(|name| {
            let reached = self.reached(reading, name)?;
            if passed.contains(name) {
                if reached.obstacle.is_some() && is_lasting(&name.topic) {
                    return None;
                }
            } else if reached.has_passed(barrier.ends[name]) {
                passed.insert(name.clone());
            }
            Some(reached)
        })
    }

    /// Finds new groups during a long wait, and logs that have lost records.
    pub(super) async fn look_again(&self, barrier: &mut Barrier) -> Option<Reading> {
        let latest = self.read_positions().await.ok()?;
        barrier.lower_to(&self.source_ends().await.unwrap_or_default());
        Some(latest)
    }

    async fn read_positions(&self) -> CopyResult<Reading> {
        let (mut reading, mut known, mut names) = (Reading::default(), BTreeSet::new(), TopicIds::new());
        (reading.at_ms, reading.renewals) = (self.now_ms(), self.ledger.borrow().renewals);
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
            // A coordinator silently leaves out the positions on a hidden topic.
            reading.has_late_topics |= topic.is_hidden;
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
        reading.outage = outage.map(CopyError::Source);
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

    fn reached(&self, reading: &Reading, name: &TopicPartition) -> Option<Reached> {
        let (mut ledger, index) = (self.ledger.borrow_mut(), name.partition as usize);
        let topic = reading.topic_in(&mut ledger, &name.topic)?;
        let (Some(follower), Some(partition)) = (
            self.following.follower(name, &topic.manifest.folder),
            topic.manifest.partitions.get(index),
        ) else {
            return Some(Reached::default());
        };
        let is_usable = !topic.course.has_ended()
            && !topic.course.lacks_beginning()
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
