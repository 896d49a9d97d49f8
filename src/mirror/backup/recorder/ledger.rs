//! How far each partition is, and the records that wait for their upload. Pure.
//!
//! A gap in a compacted log is judged as `mirror/history.rs` explains.

use std::collections::{BTreeMap, BTreeSet};

use crate::backup::format::{Manifest, Partition, generation_folder};
use crate::backup::runs::{Draft, Run};
use crate::configs::Retention;
use crate::reading::Place;
use kavka_concepts::TopicPartition;
use kavka_io::switches::{Rule, is_off};

/// The records of so many objects may be in memory. Half of them may be in drafts that still grow.
const OBJECTS_IN_MEMORY: usize = 8;

#[derive(Default)]
pub(super) struct Ledger {
    pub topics: BTreeMap<String, Topic>,
    /// The chosen topics whose configs cannot be read, and why.
    pub left_out: BTreeMap<String, String>,
    pub being_restored: BTreeSet<String>,
    /// It rises when a partition gets another leader or stage, except `Fetched`.
    pub version: u64,
    /// How often a generation has followed another of the same topic.
    pub renewals: u64,
    pub complete_ms: Option<i64>,
    pub holdup: Option<String>,
    /// When records were last found to be deleted before they were fetched, and which.
    pub loss: Option<(i64, String)>,
    pub wants_checkpoint: bool,
    /// The drafts that are ready, each with its generation's folder.
    pub ready: Vec<(String, Draft)>,
    /// The bytes of all drafts until they are uploaded, and of those that still grow.
    pub held_bytes: usize,
    growing_bytes: usize,
    object_bytes: usize,
}

#[derive(Default)]
pub(super) struct Topic {
    pub generation: u64,
    /// The writer has its pieces.
    pub manifest: Manifest,
    pub cursors: Vec<Cursor>,
    /// A topic is fetched only once this process has read its configs.
    pub retention: Option<Retention>,
    /// The generation gets one more checkpoint.
    pub end: Option<(Cause, String)>,
    /// True until it is complete, if the copy before it was too slow. A third would do no better.
    pub may_be_slow: bool,
    draft: Draft,
}

/// Why a generation ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Gone,
    Diverged,
    Compacted,
    TooSlow,
}

#[derive(Clone, Default)]
pub(super) struct Cursor {
    pub place: Option<Place>,
    pub stage: Stage,
    pub obstacle: Option<String>,
    pub source_start: i64,
    pub source_end: i64,
    /// The source's end when this process first fetched it.
    pub first_source_end: Option<i64>,
    /// Its end in the last checkpoint. The log start must not pass records that no checkpoint has had.
    pub stored_end: i64,
    /// No tombstone or marker that it still needs began to expire before this.
    current_ms: Option<i64>,
    /// An end of the source that it has not reached, and when that was seen.
    awaited: Option<(i64, i64)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Waiting,
    /// Its leader has the last batch that was taken.
    Admitted,
    Fetched,
}

/// What a request was made for. Its answer counts only while the ledger still agrees.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Claim {
    generation: u64,
    pub place: Place,
    pub offset: i64,
}

impl Claim {
    pub fn index(&self) -> usize {
        self.place.name.partition as usize
    }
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
        let cursor = |it: &Partition| Cursor {
            current_ms: current_ms.filter(|_| it.has_caught_up),
            stored_end: it.end,
            ..Cursor::default()
        };
        Self {
            cursors: manifest.partitions.iter().map(cursor).collect(),
            manifest,
            ..Self::default()
        }
    }

    /// Returns true if any partition has moved.
    pub fn set_places(&mut self, places: Vec<Result<Place, String>>) -> bool {
        let (count, mut has_moved) = (places.len().max(self.cursors.len()), false);
        self.manifest.partitions.resize(count, Partition::default());
        self.cursors.resize(count, Cursor::default());
        for ((cursor, partition), place) in self.cursors.iter_mut().zip(&self.manifest.partitions).zip(places)
        {
            if cursor.place.as_ref() != place.as_ref().ok() {
                (cursor.place, cursor.stage, has_moved) = (place.clone().ok(), Stage::Waiting, true);
                cursor.current_ms.take_if(|_| !partition.has_caught_up);
            }
            cursor.obstacle = place.err().or(cursor.obstacle.take());
        }
        has_moved
    }

    pub fn tombstones_ms(&self) -> Option<i64> {
        self.retention?.tombstones_ms
    }

    /// Notes that the source's log did not go beyond `source_end` at that time.
    pub fn note_time(&mut self, index: usize, at_ms: i64) {
        let (cursor, partition) = (&mut self.cursors[index], &mut self.manifest.partitions[index]);
        if cursor.stage != Stage::Fetched {
            return;
        }
        let (end, seen_ms) = *cursor.awaited.get_or_insert((cursor.source_end, at_ms));
        if partition.end >= end.min(cursor.source_end) {
            (cursor.current_ms, cursor.awaited) = (Some(seen_ms), None);
            partition.has_caught_up |= partition.end >= partition.needed_end;
        }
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
        new.set_places(
            self.cursors
                .iter()
                .map(|it| it.place.clone().ok_or_else(String::new))
                .collect(),
        );
        if cause == Cause::Diverged {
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
    pub fn new(object_bytes: usize) -> Self {
        Self {
            object_bytes,
            ..Self::default()
        }
    }

    pub fn is_full(&self) -> bool {
        self.held_bytes >= OBJECTS_IN_MEMORY * self.object_bytes
    }

    pub fn cursors(&self) -> impl Iterator<Item = (&Topic, &Cursor, &Partition)> {
        let topics = self.topics.values().filter(|topic| topic.end.is_none());
        topics.flat_map(|topic| {
            topic
                .cursors
                .iter()
                .zip(&topic.manifest.partitions)
                .map(move |(cursor, it)| (topic, cursor, it))
        })
    }

    pub fn claims(&self, leader: i32, stages: &[Stage]) -> BTreeMap<TopicPartition, Claim> {
        let claims = self.cursors().filter_map(|(topic, cursor, partition)| {
            let place = cursor
                .place
                .as_ref()
                .filter(|it| it.leader == leader && stages.contains(&cursor.stage))?;
            Some((
                place.name.clone(),
                Claim {
                    generation: topic.generation,
                    place: place.clone(),
                    offset: partition.end,
                },
            ))
        });
        claims.collect()
    }

    /// The offsets that are still to be fetched, as far as that is known.
    pub fn lag(&self) -> i64 {
        self.cursors()
            .map(|(_, cursor, it)| cursor.source_end.saturating_sub(it.end).max(0))
            .fold(0, i64::saturating_add)
    }

    pub fn topic_of(&mut self, claim: &Claim) -> Option<&mut Topic> {
        self.topics.get_mut(&*claim.place.name.topic).filter(|it| {
            it.end.is_none()
                && it.generation == claim.generation
                && it.cursors[claim.index()].place.as_ref() == Some(&claim.place)
                && it.manifest.partitions[claim.index()].end == claim.offset
        })
    }

    /// Lets a partition be fetched, at the source's log `start` if that is beyond its end. Returns the loss.
    pub fn admit(&mut self, claim: &Claim, start: i64, now_ms: i64) -> Option<&str> {
        self.version += 1;
        let topic = self.topic_of(claim)?;
        let (cursor, partition) = (
            &mut topic.cursors[claim.index()],
            &mut topic.manifest.partitions[claim.index()],
        );
        if start > partition.end && partition.end > cursor.stored_end.max(partition.start) {
            self.wants_checkpoint = true;
            return None;
        }
        // What was deleted before the generation began is no loss.
        let is_loss = start > partition.end && (partition.has_caught_up || partition.end > 0);
        if start > partition.end {
            (*partition, cursor.awaited) = (
                Partition {
                    start,
                    end: start,
                    ..Partition::default()
                },
                None,
            );
        }
        if partition.start == partition.end && !partition.has_caught_up {
            cursor.current_ms = Some(now_ms);
        }
        cursor.stage = Stage::Admitted;
        let text = is_loss.then(|| {
            format!(
                "The offsets {} to {} of {} were deleted before the backup had them.",
                claim.offset,
                start - 1,
                claim.place.name
            )
        })?;
        Some(&self.loss.insert((now_ms, text)).1)
    }

    pub fn set_aside(&mut self, claim: &Claim, obstacle: String) {
        self.version += 1;
        if let Some(topic) = self.topic_of(claim) {
            let cursor = &mut topic.cursors[claim.index()];
            (cursor.stage, cursor.obstacle) = (Stage::Waiting, Some(obstacle));
        }
    }

    /// Moves the claim on if it takes the run.
    pub fn append(&mut self, claim: &mut Claim, run: &Run, now_ms: i64) {
        let (name, index, object_bytes) = (claim.place.name.topic.clone(), claim.index(), self.object_bytes);
        let Some(topic) = self.topic_of(claim).filter(|_| run.end > claim.offset) else {
            return;
        };
        if run.has_gap
            && let Some((cause, reason)) = topic.judge_gap(index, now_ms)
        {
            return self.end(&name, cause, reason);
        }
        let is_too_large = topic.draft.bytes.len() + run.size() > object_bytes;
        let full = is_too_large.then(|| (topic.manifest.folder.clone(), std::mem::take(&mut topic.draft)));
        if topic.draft.bytes.len() + run.size() > object_bytes / 4 {
            // Growing by steps would copy it again, and could double its memory.
            topic
                .draft
                .bytes
                .reserve_exact(object_bytes.max(run.size()) - topic.draft.bytes.len());
        }
        topic.draft.push(index, claim.offset, run);
        topic.manifest.bytes = topic.manifest.bytes.saturating_add(run.batches.len() as u64);
        let partition = &mut topic.manifest.partitions[index];
        (partition.end, partition.last_batch, claim.offset) = (run.end, run.last_batch, run.end);
        self.held_bytes += run.size();
        self.growing_bytes += run.size();
        self.make_ready(full);
        if self.growing_bytes > OBJECTS_IN_MEMORY / 2 * object_bytes {
            let largest = self.topics.values().map(|it| it.draft.bytes.len()).max();
            self.close_drafts(largest.unwrap_or(0) / 2);
        }
    }

    /// Makes the drafts ready that have more than so many bytes.
    pub fn close_drafts(&mut self, bytes: usize) {
        let topics = self.topics.values_mut().filter(|it| it.draft.bytes.len() > bytes);
        let drafts =
            Vec::from_iter(topics.map(|it| (it.manifest.folder.clone(), std::mem::take(&mut it.draft))));
        self.make_ready(drafts);
    }

    fn make_ready(&mut self, drafts: impl IntoIterator<Item = (String, Draft)>) {
        for (folder, draft) in drafts.into_iter().filter(|(_, it)| !it.bytes.is_empty()) {
            self.growing_bytes -= draft.bytes.len();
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
