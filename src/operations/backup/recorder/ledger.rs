//! How far each partition is, and the records that wait for their upload. Pure.
//!
//! A gap in a compacted log is judged as `mirror/history.rs` explains.

use std::collections::{BTreeMap, BTreeSet};

use crate::backup::format::{Ending, Manifest, Partition, SourceIds, generation_folder};
use crate::backup::runs::{Draft, Run};
use crate::configs::Retention;
use crate::error::refuse;
use crate::following::Route;
use crate::reading::{Place, id_of, may_be};
use crate::{MirrorError, MirrorResult};
use kavka_concepts::TopicPartition;
use kavka_io::switches::{Rule, is_off};

/// The shares of the drafts' memory for those that still grow, and for those that wait for their upload. The
/// rest is for the fetches that are under way when the ledger becomes full.
const GROWING_PERCENT: usize = 72;
const READY_PERCENT: usize = 20;

#[derive(Default)]
pub(super) struct Ledger {
    pub topics: BTreeMap<String, Topic>,
    /// The chosen topics whose configs cannot be read, and why.
    pub left_out: BTreeMap<String, String>,
    pub unread_groups: BTreeSet<String>,
    /// True if the last reading had all groups.
    pub knows_groups: bool,
    /// See `Lacks::young_topics`.
    pub young_topics: BTreeSet<String>,
    /// See `Lacks::expected_topics`. Each stays until its backup begins or it is known to be deleted.
    pub expected_topics: SourceIds,
    pub being_restored: BTreeSet<String>,
    /// It rises when a partition gets another leader or generation.
    pub version: u64,
    /// How often a generation has followed another of the same topic.
    pub renewals: u64,
    pub complete_ms: Option<i64>,
    /// When the published positions were read, or those that wait to be the first.
    pub positions_ms: Option<i64>,
    pub holdup: Option<String>,
    /// When records were last found to be deleted before they were fetched, and which.
    pub loss: Option<(i64, String)>,
    pub wants_checkpoint: bool,
    /// The drafts that are ready, each with its generation's folder.
    pub ready: Vec<(String, Draft)>,
    /// The memory of the drafts that are ready or being uploaded, and of those that still grow.
    pub ready_bytes: usize,
    growing_bytes: usize,
    object_bytes: usize,
    draft_bytes: usize,
}

#[derive(Default)]
pub(super) struct Topic {
    pub generation: u64,
    /// The writer has its pieces.
    pub manifest: Manifest,
    pub cursors: Vec<Cursor>,
    /// Where the source has each partition, or why that is not known.
    pub places: Vec<Result<Place, String>>,
    /// A topic is fetched only once this process has read its configs.
    pub retention: Option<Retention>,
    /// True while the source does not let the user describe it.
    pub is_hidden: bool,
    /// The generation gets one more checkpoint.
    pub end: Option<(Cause, String)>,
    /// True until it is complete, if the copy before it was too slow. A third would do no better.
    pub may_be_slow: bool,
    /// True if the source has records before the start of one of its partitions.
    pub lacks_beginning: bool,
    draft: Draft,
}

/// Why a generation ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Gone,
    Diverged,
    Compacted,
    TooSlow,
    /// The source has records again that it had deleted, as after its disk was put back.
    Undeleted,
}

/// What this process knows of a partition beyond its manifest.
#[derive(Clone, Default)]
pub(super) struct Cursor {
    /// Its end in the last checkpoint. The log start must not pass records that no checkpoint has had.
    pub stored_end: i64,
    /// The source's end when this process first fetched it.
    first_source_end: Option<i64>,
    last_leader: Option<i32>,
    /// No tombstone or marker that it still needs began to expire before this.
    current_ms: Option<i64>,
    /// True once it has caught up with a confirmed leader. Until then `current_ms` holds only for
    /// `last_leader`, because each replica cleans by itself.
    was_current: bool,
}

impl Topic {
    /// `generation` is a random number.
    pub fn new(name: &str, id: Option<String>, generation: u64, begun_ms: i64) -> Self {
        let manifest = Manifest {
            topic: name.to_owned(),
            id,
            folder: generation_folder(generation),
            begun_ms,
            ..Manifest::default()
        };
        Self {
            generation,
            manifest,
            ..Self::default()
        }
    }

    pub fn resumed(manifest: Manifest, complete_ms: Option<i64>) -> Self {
        let current_ms = complete_ms.max(Some(manifest.begun_ms));
        let cursor = |it: &Partition| {
            let was_current = it.has_caught_up && manifest.first_bytes.is_some();
            Cursor {
                current_ms: current_ms.filter(|_| was_current),
                was_current,
                stored_end: it.end,
                ..Cursor::default()
            }
        };
        Self {
            cursors: manifest.partitions.iter().map(cursor).collect(),
            manifest,
            ..Self::default()
        }
    }

    /// Returns true if any partition has moved.
    pub fn set_places(&mut self, places: Vec<Result<Place, String>>) -> bool {
        let count = places.len().max(self.cursors.len());
        self.manifest.partitions.resize(count, Partition::default());
        self.cursors.resize(count, Cursor::default());
        std::mem::replace(&mut self.places, places) != self.places
    }

    pub fn tombstones_ms(&self) -> Option<i64> {
        self.retention?.tombstones_ms
    }

    /// Returns the first end that this process has seen.
    pub fn note_source_end(&mut self, index: usize, end: i64) -> i64 {
        let partition = &mut self.manifest.partitions[index];
        partition.needed_end = partition.needed_end.min(end);
        *self.cursors[index].first_source_end.get_or_insert(end)
    }

    /// Notes that the partition has all that its source had at some time, which may be unknown.
    pub fn note_current(&mut self, index: usize, at_ms: Option<i64>) {
        let partition = &mut self.manifest.partitions[index];
        partition.has_caught_up |= partition.end >= partition.needed_end;
        let cursor = &mut self.cursors[index];
        cursor.current_ms = at_ms.or(cursor.current_ms);
        cursor.was_current |= at_ms.is_some() && partition.has_caught_up;
    }

    /// Says why the generation cannot pass a gap.
    fn judge_gap(&mut self, index: usize, now_ms: i64) -> Option<(Cause, String)> {
        let retention_ms = self.tombstones_ms().filter(|_| !is_off(Rule::StopAtLateGap))?;
        let name = &self.manifest.topic;
        let cause = match self.cursors[index].current_ms {
            Some(ms) if now_ms.saturating_sub(ms) < retention_ms / 2 => return None,
            Some(_) if self.may_be_slow => {
                self.manifest.warning = Some(format!(
                    "The copy of {name} took more than half of its delete.retention.ms={retention_ms}, so deleted keys or aborted records may come back."
                ));
                return None;
            }
            Some(_) if self.manifest.first_bytes.is_none() => Cause::TooSlow,
            _ => Cause::Compacted,
        };
        Some((
            cause,
            format!("Compaction may have dropped a tombstone or a marker of {name} that the backup needs."),
        ))
    }

    /// The next generation of the same topic.
    fn renewed(&self, cause: Cause, generation: u64, now_ms: i64) -> Self {
        let old = &self.manifest;
        let mut new = Self::new(&old.topic, old.id.clone(), generation, now_ms);
        (new.manifest.replicas, new.manifest.configs, new.manifest.groups) =
            (old.replicas, old.configs.clone(), old.groups.clone());
        (new.retention, new.may_be_slow) = (self.retention, cause == Cause::TooSlow);
        new.manifest.min_isr = old.min_isr;
        new.cursors.resize(self.cursors.len(), Cursor::default());
        new.set_places(self.places.clone());
        if matches!(cause, Cause::Diverged | Cause::Undeleted) {
            // Other records may now have the offsets that the groups had passed.
            let positions = new
                .manifest
                .groups
                .values_mut()
                .flat_map(|it| it.positions.values_mut());
            positions.for_each(|position| *position = Default::default());
        }
        new
    }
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
    pub fn routes(&self) -> impl Iterator<Item = (TopicPartition, &str, MirrorResult<Route<u64>>)> {
        let topics = self.topics.iter().filter(|(_, topic)| topic.end.is_none());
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
                    route.map_err(MirrorError::Refused),
                )
            })
        })
    }

    pub fn topic_of(&mut self, route: &Route<u64>) -> MirrorResult<&mut Topic> {
        match self.topics.get_mut(&*route.name().topic) {
            Some(topic) if topic.end.is_none() && topic.generation == route.copy => Ok(topic),
            _ => refuse!("This copy of {} has ended.", route.name().topic),
        }
    }

    /// Lets a partition go on at `offset`. Returns the loss if that lies beyond its end.
    pub fn admit(&mut self, route: &Route<u64>, offset: i64, now_ms: i64) -> MirrorResult<Option<&str>> {
        let (topic, name) = (self.topic_of(route)?, route.name());
        let index = name.partition as usize;
        let (cursor, partition) = (&mut topic.cursors[index], &mut topic.manifest.partitions[index]);
        let end = partition.end;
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
        let has_other_leader = cursor.last_leader.replace(route.source.leader) != Some(route.source.leader);
        if !partition.has_caught_up && partition.start == partition.end {
            cursor.current_ms = Some(now_ms);
        } else if !(partition.has_caught_up && cursor.was_current) && has_other_leader {
            cursor.current_ms = None;
        }
        if !is_loss {
            return Ok(None);
        }
        let last = offset - 1;
        let text = format!("The offsets {end} to {last} of {name} were deleted before the backup had them.");
        Ok(Some(&self.loss.insert((now_ms, text)).1))
    }

    /// The run must have been fetched at the partition's end.
    pub fn append(&mut self, route: &Route<u64>, run: &Run, now_ms: i64) -> MirrorResult {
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
    pub fn close_drafts(&mut self, bytes: usize) {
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
        if let Some(topic) = self
            .topics
            .get_mut(name)
            .filter(|it| it.end.is_none() || cause == Cause::Gone)
        {
            topic.end = Some((cause, reason));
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
                topic.end = Some((Cause::Diverged, reason.clone()));
                self.wants_checkpoint = true;
            }
        }
    }

    /// Is called when the manifests were taken for a checkpoint.
    pub fn note_checkpoint(&mut self, now_ms: i64, mut random: impl FnMut() -> u64) {
        self.topics
            .retain(|_, topic| !matches!(topic.end, Some((Cause::Gone, _))));
        for topic in self.topics.values_mut() {
            for (cursor, partition) in topic.cursors.iter_mut().zip(&topic.manifest.partitions) {
                cursor.stored_end = partition.end;
            }
            if let Some((cause, _)) = topic.end {
                *topic = topic.renewed(cause, random(), now_ms);
                (self.version, self.renewals) = (self.version + 1, self.renewals + 1);
            }
        }
    }
}

#[cfg(test)]
mod ledger_test {
    use super::*;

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
