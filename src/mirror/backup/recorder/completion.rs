//! Raises the time as of which the backup is complete, and with it the positions and the log starts.
//!
//! The order is that of `copier/checkpoints.rs`, for the same reasons: it reads the positions and then the
//! ends of all logs. When no transaction below those is open, it reads the ends again, which now lie beyond
//! the markers, and waits until the ledger has reached them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{Instant, sleep};

use super::Recorder;
use super::ledger::{Ledger, Topic};
use crate::MirrorResult;
use crate::clusters::confirm_leaders;
use crate::configs;
use crate::error::{At, refuse};
use crate::positions::{Group, Positions, TopicIds};
use crate::reading::{Offsets, answer_for, may_be, offsets, partitions_of};
use kavka_cluster_client::Metadata;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::MARK_KEY;
use kavka_io::switches::{Rule, is_off};
use kavka_protocol::special_timestamps::LATEST;

/// By default, brokers allow no longer transaction.
const TRANSACTION_SECONDS_MAX: u32 = 900;

/// The positions at one time.
#[derive(Default)]
pub(super) struct Reading {
    /// The generation of each topic, and the source's log starts before the positions were read.
    topics: BTreeMap<String, (u64, Vec<i64>)>,
    positions: Positions,
}

/// A log's end, and a leader epoch that the source had afterwards.
type Ends = BTreeMap<TopicPartition, (i64, i32)>;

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

    /// Adds the positions that the ledger lacks. Unless they `are_published`, they lie at the log's start.
    /// Without any, a restored group would begin wherever its settings say.
    fn add_to(&self, ledger: &mut Ledger, are_published: bool) {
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
                    entry.positions.entry(name.partition).or_insert_with(|| {
                        if are_published {
                            position.clone()
                        } else {
                            Default::default()
                        }
                    });
                }
            }
        }
    }
}

impl Recorder<'_> {
    /// `published` is the reading before this one.
    pub(super) async fn complete(&self, published: &mut Reading) -> MirrorResult {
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
        while is_waiting && began.elapsed() < self.backup.seconds(5) {
            // A survey that was asked for gets one more pause to end.
            let needed_survey = self.needs_survey.get();
            self.pause().await;
            is_waiting = needed_survey || is_starting(&self.ledger.borrow());
        }
        self.ledger.borrow_mut().holdup = None;
        let (at_ms, renewals) = (self.now_ms(), self.ledger.borrow().renewals);
        let mut reading = Box::pin(self.read_positions()).await?;
        let mut ends = Box::pin(self.decided_ends(&reading)).await?;
        let (mut last_look, mut least_left, mut latest) = (Instant::now(), i64::MAX, Reading::default());
        while let Some((holdup, left)) = self
            .holdup(&reading, &ends)
            .filter(|_| !is_off(Rule::AwaitCheckpoint))
        {
            if left < least_left {
                least_left = left;
                self.last_progress.set(Instant::now());
            }
            if last_look.elapsed() > self.backup.seconds(10) {
                self.ledger.borrow_mut().holdup = Some(holdup);
                latest = Box::pin(self.look_again(&mut ends)).await.unwrap_or(latest);
                last_look = Instant::now();
            }
            self.pause().await;
        }
        let ledger = &mut *self.ledger.borrow_mut();
        if ledger.renewals != renewals {
            return Ok(());
        }
        for (name, (offset, _)) in reading.positions.values_mut().flatten() {
            *offset = ends.get(name).map_or(0, |(end, _)| *end).min(*offset);
        }
        for (name, (_, starts)) in &reading.topics {
            let Some(topic) = reading.lasting_topic_in(ledger, name) else {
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
            topic.manifest.groups.clear();
            topic.manifest.first_bytes.get_or_insert(topic.manifest.bytes);
            topic.may_be_slow = false;
        }
        reading.add_to(ledger, true);
        // A position goes only when it is missing twice. Its topic may just be being deleted.
        std::mem::replace(published, reading).add_to(ledger, true);
        latest.add_to(ledger, false);
        (ledger.complete_ms, ledger.holdup) = (Some(at_ms), None);
        ledger.wants_checkpoint |= !self.has_completed.replace(true);
        Ok(())
    }

    /// Finds new groups during a long wait. And a log that has lost records may never reach its old end
    /// again.
    async fn look_again(&self, ends: &mut Ends) -> Option<Reading> {
        let latest = self.read_positions().await.ok()?;
        for (name, new) in self.source_ends(&latest).await.unwrap_or_default() {
            ends.entry(name)
                .and_modify(|old| *old = (old.0.min(new.0), new.1));
        }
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
            names.insert(name.clone(), String::new());
        }
        let read = self
            .settings
            .selection
            .read_positions(&self.brief, known, &names)
            .await
            .at_source()?;
        let checked = read.check().at_source();
        reading.positions = read.positions;
        reading.add_to(&mut self.ledger.borrow_mut(), false);
        checked.map(|()| reading)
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

    async fn source_ends(&self, reading: &Reading) -> MirrorResult<Ends> {
        let before = self.brief.metadata(None).await.at_source()?;
        let names = self.partitions_in(&before, reading)?;
        self.check_still_restored().await?;
        confirm_leaders(&self.brief, &self.settings.selection, &before).await?;
        self.ends_of(&names, reading).await
    }

    async fn ends_of(&self, names: &[TopicPartition], reading: &Reading) -> MirrorResult<Ends> {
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
        let with_epoch = |(name, end)| {
            after
                .partition(&name)
                .map(|it| (name, (end, it.leader_epoch)))
                .at_source()
        };
        ends.into_iter().map(with_epoch).collect()
    }

    async fn decided_ends(&self, reading: &Reading) -> MirrorResult<Ends> {
        let (began, mut ends) = (Instant::now(), self.source_ends(reading).await?);
        let (mut open, mut last_look) = (Vec::from_iter(ends.keys().cloned()), began);
        loop {
            let stable = self
                .brief
                .list_offsets(open.clone(), LATEST, IsolationLevel::ReadCommitted)
                .await
                .at_source()?;
            for name in std::mem::take(&mut open) {
                open.extend((answer_for(&stable, &name).at_source()? < ends[&name].0).then_some(name));
            }
            let Some(name) = open.first() else {
                let is_needed = |name: &TopicPartition| {
                    reading
                        .topic_in(&mut self.ledger.borrow_mut(), &name.topic)
                        .is_some()
                };
                let names = Vec::from_iter(
                    ends.keys()
                        .filter(|name| ends[name].0 > 0 && is_needed(name))
                        .cloned(),
                );
                ends.extend(self.ends_of(&names, reading).await?);
                return Ok(ends);
            };
            if last_look.elapsed() > self.backup.seconds(10) {
                self.ledger.borrow_mut().holdup = Some(format!("A transaction is still open in {name}."));
                Box::pin(self.look_again(&mut ends)).await;
                last_look = Instant::now();
            }
            if began.elapsed() < self.backup.seconds(TRANSACTION_SECONDS_MAX) {
                self.last_progress.set(Instant::now());
            }
            sleep(self.backup.second / 2).await;
        }
    }

    /// Names what the ledger lacks, and counts the offsets.
    fn holdup(&self, reading: &Reading, ends: &Ends) -> Option<(String, i64)> {
        let (mut ledger, mut first, mut obstacle, mut left) = (self.ledger.borrow_mut(), None, None, 0i64);
        for (name, (end, epoch)) in ends {
            let Some(topic) = reading.topic_in(&mut ledger, &name.topic) else {
                continue;
            };
            let index = name.partition as usize;
            let (cursor, partition) = (
                self.following.follower(name, &topic.manifest.folder),
                topic.manifest.partitions.get(index).copied().unwrap_or_default(),
            );
            let matched_epoch = cursor
                .as_ref()
                .and_then(|it| it.current_source_end().and(it.matched_epoch()));
            if topic.end.is_some()
                || partition.end < partition.needed_end.max(*end)
                || !partition.has_caught_up
                || matched_epoch < Some(*epoch)
            {
                left = left.saturating_add(end.saturating_sub(partition.end).max(0));
                first = first.or(Some(name));
                obstacle = obstacle.or_else(|| Some(format!("{name} waits. {}", cursor?.obstacle()?)));
            }
        }
        Some((
            obstacle.or(first.map(|name| format!("{name} is still being copied.")))?,
            left,
        ))
    }
}
