//! Which topics the backup has, how far each partition is, and the records that wait for their upload. Pure.
//!
//! A chosen topic moves through these fields. It can be in several at once, as when it is expected while
//! the generation of an earlier topic with its name has yet to end.
//!
//! ```text
//! field            it enters when                       it leaves when
//! expected_topics  the source lists it                  its backup begins, or it is known to be deleted
//! left_out         its configs cannot be read           they can, or it is deleted
//! being_restored   a restore is still filling it        the restore ends, or it is deleted
//! young_topics     it is found to be young              it is found old or deleted, or its first copy ends
//! topics           its configs are read, or at a start  a checkpoint has taken its generation as `Gone`
//! ```
//!
//! Each topic has one draft that grows. It becomes ready when it is as large as an object may be, when memory
//! runs short, or for a checkpoint. Fetching waits while the ready drafts fill their share of the memory.

use std::collections::{BTreeMap, BTreeSet};

use super::generation::{Cause, Topic};
use crate::format::{Ending, Manifest, Partition, SourceIds};
use crate::runs::{Draft, Run};
use kavka_concepts::TopicPartition;
use kavka_copying::following::Route;
use kavka_copying::reading::{id_of, may_be};
use kavka_copying::{CopyError, CopyResult, refuse};

/// The shares of the drafts' memory for those that still grow, and for those that wait for their upload. The
/// rest is for the fetches that are under way when the ledger becomes full.
const GROWING_PERCENT: usize = 72;
const READY_PERCENT: usize = 20;

#[derive(Default)]
pub(super) struct Ledger {
    pub topics: BTreeMap<String, Topic>,
    /// The chosen topics whose configs cannot be read, and why.
    pub left_out: BTreeMap<String, String>,
    /// The groups that the published reading could not read.
    pub unread_groups: BTreeSet<String>,
    /// True if the last reading had all groups.
    pub knows_groups: bool,
    pub young_topics: BTreeSet<String>,
    pub expected_topics: SourceIds,
    pub being_restored: BTreeSet<String>,
    /// It rises when a partition gets another leader or generation.
    pub version: u64,
    /// How often a generation has followed another of the same topic.
    pub renewals: u64,
    pub complete_ms: Option<i64>,
    /// When the published positions were read, or those that wait to be the first.
    pub positions_ms: Option<i64>,
    /// What keeps the complete time from rising.
    pub holdup: Option<String>,
    /// When records were last found to be deleted before they were fetched, and which.
    pub loss: Option<(i64, String)>,
    /// Something waits for the next checkpoint, so that should come before the interval is over.
    pub wants_checkpoint: bool,
    /// The drafts that are ready, each with its generation's folder.
    pub ready: Vec<(String, Draft)>,
    /// The memory of the drafts that are ready or being uploaded, and of those that still grow.
    pub ready_bytes: usize,
    growing_bytes: usize,
    object_bytes: usize,
    draft_bytes: usize,
}

impl Ledger {
    pub fn new(object_bytes: usize, draft_bytes: usize) -> Self {
        Self {
            object_bytes,
            draft_bytes,
            ..Self::default()
        }
    }

    /// Notes a topic that the source has listed. Returns false if its backup has begun already.
    pub fn expect_topic(&mut self, name: &str, listed: &kavka_cluster_client::Topic) -> bool {
        let has_begun = self
            .topics
            .get(name)
            .is_some_and(|it| may_be(listed, &it.manifest.id));
        if !has_begun {
            self.expected_topics.insert(name.to_owned(), id_of(listed));
        }
        !has_begun
    }

    /// True if the topic has not begun, and may hold output from before the positions.
    pub fn may_lack_old_records(&self, name: &str) -> bool {
        let is_excused = self.young_topics.contains(name) || self.being_restored.contains(name);
        !is_excused && !self.topics.contains_key(name)
    }

    pub fn leave_out_old_topics(&mut self, names: &[&str], reason: &str) {
        for &name in names {
            if self.may_lack_old_records(name) {
                self.left_out.insert(name.to_owned(), reason.to_owned());
            }
        }
    }

    /// The generation of an earlier topic with that name must end first.
    pub fn skips_until_restored(&self, name: &str) -> bool {
        self.being_restored.contains(name) && !self.topics.contains_key(name)
    }

    /// Forgets the topics that were deleted before their backup began.
    pub fn forget_unlisted(&mut self, is_listed: impl Fn(&str) -> bool) {
        let may_exist = |name: &str| is_listed(name) || self.expected_topics.contains_key(name);
        self.left_out.retain(|name, _| may_exist(name));
        self.being_restored.retain(|name| may_exist(name));
        self.young_topics
            .retain(|name| may_exist(name) || self.topics.contains_key(name));
    }

    pub fn is_full(&self) -> bool {
        self.ready_bytes > self.draft_bytes / 100 * READY_PERCENT
    }

    /// Each has the folder of its generation.
    pub fn routes(&self) -> impl Iterator<Item = (TopicPartition, &str, CopyResult<Route<u64>>)> {
        let topics = self.topics.iter().filter(|(_, topic)| !topic.course.has_ended());
        topics.flat_map(|(name, topic)| {
            (0..).zip(topic.places.clone()).map(|(index, place)| {
                let route = place.map(|source| Route {
                    track: (source.leader, None),
                    source,
                    copy: topic.generation,
                });
                let folder = topic.manifest.folder.as_str();
                (
                    TopicPartition::new(name.as_str(), index),
                    folder,
                    route.map_err(|reason| CopyError::Refused(reason.into())),
                )
            })
        })
    }

    pub fn topic_of(&mut self, route: &Route<u64>) -> CopyResult<&mut Topic> {
        match self.topics.get_mut(&*route.name().topic) {
            Some(topic) if !topic.course.has_ended() && topic.generation == route.copy => Ok(topic),
            _ => refuse!("This copy of {} has ended.", route.name().topic),
        }
    }

    /// Lets a partition go on at `offset`. Returns the loss if that lies beyond its end.
    pub fn admit(&mut self, route: &Route<u64>, offset: i64, now_ms: i64) -> CopyResult<Option<&str>> {
        let (topic, name) = (self.topic_of(route)?, route.name());
        let index = name.partition as usize;
        let (cursor, partition) = (&mut topic.cursors[index], &mut topic.manifest.partitions[index]);
        let end = partition.end;
        // The start is about to pass the records that it has, so a checkpoint must have them first.
        if offset > end && end > cursor.stored_end.max(partition.start) {
            self.wants_checkpoint = true;
            refuse!("The source has deleted offset {end}. The backup continues after the next checkpoint.");
        }
        // What was deleted before the generation began is no loss.
        let is_loss = offset > end && (partition.has_caught_up || end > 0);
        if offset > end {
            *partition = Partition {
                start: offset,
                end: offset,
                ..Partition::default()
            };
        }
        cursor.on_admitted(partition, route.source.leader, now_ms);
        if !is_loss {
            return Ok(None);
        }
        let last = offset - 1;
        let text = format!("The offsets {end} to {last} of {name} were deleted before the backup had them.");
        Ok(Some(&self.loss.insert((now_ms, text)).1))
    }

    /// The run must have been fetched at the partition's end.
    pub fn append(&mut self, route: &Route<u64>, run: &Run, now_ms: i64) -> CopyResult {
        let (index, object_bytes) = (route.name().partition as usize, self.object_bytes);
        let topic = self.topic_of(route)?;
        let offset = topic.manifest.partitions[index].end;
        if run.end <= offset {
            return Ok(());
        }
        if run.has_gap && topic.tombstones_ms().is_some() {
            if let Some((cause, reason)) = topic.judge_gap(index, now_ms) {
                self.end(&route.name().topic, cause, reason.clone());
                refuse!("{reason}");
            }
            // `note_source_end` lowers this as soon as the source names its end.
            topic.manifest.partitions[index].needed_end = i64::MAX;
        }
        let is_too_large = topic.draft.bytes.len() + run.size() > object_bytes;
        let full = is_too_large.then(|| (topic.manifest.folder.clone(), std::mem::take(&mut topic.draft)));
        let growth = topic.draft.make_room(run, object_bytes);
        topic.draft.push(index, offset, run);
        topic.manifest.bytes = topic.manifest.bytes.saturating_add(run.batches.len() as u64);
        let partition = &mut topic.manifest.partitions[index];
        (partition.end, partition.last_batch) = (run.end, run.last_batch);
        self.growing_bytes += growth;
        self.make_ready(full);
        if self.growing_bytes > self.draft_bytes / 100 * GROWING_PERCENT {
            let largest = self.topics.values().map(|it| it.draft.bytes.capacity()).max();
            self.close_drafts(largest.unwrap_or(0) / 2);
        }
        Ok(())
    }

    /// Makes the drafts ready that take more than so many bytes of memory.
    fn close_drafts(&mut self, bytes: usize) {
        let topics = self
            .topics
            .values_mut()
            .filter(|it| it.draft.bytes.capacity() > bytes);
        let drafts =
            Vec::from_iter(topics.map(|it| (it.manifest.folder.clone(), std::mem::take(&mut it.draft))));
        self.make_ready(drafts);
    }

    fn make_ready(&mut self, drafts: impl IntoIterator<Item = (String, Draft)>) {
        for (folder, draft) in drafts.into_iter().filter(|(_, it)| !it.bytes.is_empty()) {
            self.growing_bytes -= draft.bytes.capacity();
            self.ready_bytes += draft.bytes.capacity();
            self.ready.push((folder, draft));
        }
    }

    pub fn end(&mut self, name: &str, cause: Cause, reason: String) {
        if let Some(topic) = self.topics.get_mut(name)
            && topic.course.on_end(cause, reason)
        {
            (self.version, self.wants_checkpoint) = (self.version + 1, true);
        }
    }

    /// Ends the generations that the last process found to have diverged just before it died. The source may
    /// since have deleted all that showed it.
    pub fn end_again(&mut self, endings: &[Ending]) {
        for ending in endings {
            if let (Some(topic), Some(reason)) = (self.topics.get_mut(&ending.topic), &ending.divergence)
                && topic.manifest.folder == ending.folder
            {
                topic.course.on_end(Cause::Diverged, reason.clone());
                self.wants_checkpoint = true;
            }
        }
    }

    /// Returns the manifests for a checkpoint, and makes all drafts ready. The generations that have ended
    /// are then dropped or renewed.
    pub fn take_manifests(&mut self, now_ms: i64, mut random: impl FnMut() -> u64) -> Vec<Manifest> {
        let manifests = Vec::from_iter(self.topics.values().map(|it| it.manifest.clone()));
        self.wants_checkpoint = false;
        self.close_drafts(0);
        self.topics
            .retain(|_, topic| !matches!(topic.course.end(), Some((Cause::Gone, _))));
        for topic in self.topics.values_mut() {
            for (cursor, partition) in topic.cursors.iter_mut().zip(&topic.manifest.partitions) {
                cursor.stored_end = partition.end;
            }
            if let Some((cause, _)) = topic.course.end() {
                *topic = topic.renewed(cause, random(), now_ms);
                (self.version, self.renewals) = (self.version + 1, self.renewals + 1);
            }
        }
        manifests
    }
}

#[cfg(test)]
mod ledger_test {
    use super::*;
    use kavka_copying::reading::Place;

    /// This is a tenth of 1,000 topics that take 5 MB a second, with a tenth of the memory.
    #[test]
    fn minute_of_many_topics_makes_two_objects_each_within_the_memory() {
        let (mut ledger, mut objects) = (Ledger::new(8 << 20, (256 << 20) / 10), 0);
        let routes = Vec::from_iter((0..100).map(|index| {
            let name = index.to_string();
            let source = Place {
                name: TopicPartition::new(name.as_str(), 0),
                topic_id: uuid::Uuid::nil(),
                leader: 1,
                epoch: 0,
            };
            ledger
                .topics
                .entry(name)
                .or_default()
                .set_places(vec![Ok(source.clone())]);
            Route {
                source,
                copy: 0,
                track: (1, None),
            }
        }));
        for second in 1..=60 {
            let run = Run {
                batches: vec![0; 5100].into(),
                ..Run::of_gap(second)
            };
            for route in &routes {
                ledger.append(route, &run, 0).unwrap();
                let drafts = ledger
                    .topics
                    .values()
                    .map(|it| &it.draft)
                    .chain(ledger.ready.iter().map(|it| &it.1));
                assert!(drafts.map(|it| it.bytes.capacity()).sum::<usize>() <= ledger.draft_bytes);
                if ledger.is_full() {
                    (objects, ledger.ready_bytes) = (objects + ledger.ready.drain(..).count(), 0);
                }
            }
        }
        ledger.close_drafts(0);
        assert_eq!((objects + ledger.ready.len(), ledger.growing_bytes), (200, 0));
    }
}
