//! Decides which partitions a group begins at their first remaining record. Pure.
//!
//! A consumer without a committed offset begins at the end, and skips what was written before it came. That
//! is meant for records from before the subscription. So a partition is *new* to a group if it was empty or
//! absent when the group subscribed, and OffsetFetch answers with its log start offset, the group's *start*.
//! Starts are worked out for each answer and never stored, so a topic grows at no cost. A commit always wins.
//!
//! A *subscription note*, here just called a note, says which partitions of a topic are new to a group. It is
//! a record of its own, because the group may have no offset on the topic. When a group's members or
//! subscriptions change, a *review* of the group writes its notes. Without a note, as for consumers that
//! assign partitions themselves, the partition count in the commits decides.
//!
//! A group that has committed nothing may mean to begin at the end each time. So its notes *lapse* when its
//! last member leaves.

mod review;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use uuid::Uuid;

pub(crate) use self::review::Reviews;
use super::{DeletedTopic, OffsetAndMetadata, OffsetKey};
use crate::group::owned;
use crate::group::records::GroupRecord;
use crate::group::shard::GroupShard;
use crate::group::shard::groups::Group;
use kavka_collections::timeline::TimelineMap;
use kavka_concepts::TopicPartition;
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_metadata::{MetadataImage, TopicImage};
use kavka_protocol::StrBytes;
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::offset_fetch_response::{OffsetFetchResponseGroup, OffsetFetchResponseTopics};
use kavka_protocol::private_tags::PARTITION_COUNT_TAG;
use kavka_protocol::records::group::{OffsetCommitValue, SubscriptionNoteKey, SubscriptionNoteValue};

/// The note on a topic calls `empty_partitions` new, and all from `new_from` on. If the name has another id
/// than `topic_id` by now, the whole topic is new. `lost_offsets` says that the group's offsets were deleted
/// with the topic. The note on a pattern has only the `matched_topics`, which existed at the subscription.
type Note = SubscriptionNoteValue;

/// The group, whether the name is a pattern, and the name.
type NoteKey = (StrBytes, bool, StrBytes);
pub(crate) type Notes = TimelineMap<NoteKey, Note>;

/// As `new_from`, this says that all offsets on the topic were deleted. Nothing of it is new then.
const NOTHING_NEW: i32 = i32::MAX;

/// The log start offsets that the leaders have told.
pub(crate) type LogStarts = BTreeMap<TopicPartition, i64>;

/// What the answer to an OffsetFetch still lacks.
#[derive(Debug, Default)]
pub(crate) struct MissingStarts {
    /// The note on one of its topics is about to be written.
    pub awaits_review: bool,
    /// These have the start 0, because their log start offsets are not known.
    pub partitions: BTreeSet<TopicPartition>,
}

fn count_of(topic: &TopicImage) -> i32 {
    topic.partitions.len() as i32
}

fn is_new(note: &Note, partition: i32) -> bool {
    partition >= note.new_from || note.empty_partitions.binary_search(&partition).is_ok()
}

/// A note that calls these of the first `count` partitions new, and all later ones.
fn note_of(topic_id: Uuid, count: i32, is_new: impl Fn(i32) -> bool, timestamp: i64) -> Note {
    let new_from = (0..count).rfind(|it| !is_new(*it)).map_or(0, |last| last + 1);
    Note {
        timestamp,
        topic_id,
        new_from,
        empty_partitions: (0..new_from).filter(|it| is_new(*it)).collect(),
        ..Note::default()
    }
}

fn note_record((group_id, is_pattern, name): &NoteKey, note: Option<Note>) -> GroupRecord {
    let key = SubscriptionNoteKey {
        group_id: group_id.clone(),
        is_pattern: *is_pattern,
        name: name.clone(),
    };
    match note {
        Some(note) => GroupRecord::new(key, note),
        None => GroupRecord::tombstone(key),
    }
}

fn topic_key(group_id: &StrBytes, name: &StrBytes) -> NoteKey {
    (group_id.clone(), false, name.clone())
}

pub(super) fn note_partition_count(value: &mut OffsetCommitValue, count: i32) {
    let field = Bytes::copy_from_slice(&count.to_be_bytes());
    value.unknown_tagged_fields.insert(PARTITION_COUNT_TAG, field);
}

/// A mirror or a restore brings the offsets of such a topic, and would take a start for a group's own.
fn is_being_filled(name: &str, image: &MetadataImage) -> bool {
    let overrides = image.configs.topic_overrides(name);
    overrides
        .get(MARK_KEY)
        .is_some_and(|it| it.trim().parse() == Ok(MARK))
}

impl GroupShard {
    pub(crate) fn replay_note(&mut self, offset: i64, key: &SubscriptionNoteKey, note: Option<&Note>) {
        let known = self.groups.get_key_value(&key.group_id).map(|(id, _)| id.clone());
        let group_id = known.unwrap_or_else(|| owned(&key.group_id));
        let key = (group_id, key.is_pattern, self.intern(&key.name));
        match note {
            Some(note) => self.notes.insert(offset, key, note.clone()),
            None => self.notes.remove(offset, &key),
        }
    }

    fn notes_of<'a>(&'a self, group_id: &'a StrBytes) -> impl Iterator<Item = (&'a NoteKey, &'a Note)> {
        let from_group_on = self.notes.range(topic_key(group_id, &StrBytes::new())..);
        from_group_on.take_while(move |((found, ..), _)| found == group_id)
    }

    fn valid_note(&self, key: &NoteKey) -> Option<&Note> {
        self.notes.get(key).filter(|_| !self.reviews.has_lapsed(&key.0))
    }

    fn has_committed(&self, group_id: &StrBytes) -> bool {
        self.offsets.has_committed(group_id)
            || self.offsets.has_open_transaction(group_id)
            || self.notes_of(group_id).any(|(_, note)| note.lost_offsets)
    }

    /// Leaves out the offsets of a former topic of that name.
    fn offsets_on(
        &self,
        group_id: &StrBytes,
        name: &StrBytes,
        topic_id: Uuid,
    ) -> impl Iterator<Item = (&OffsetKey, &OffsetAndMetadata)> + use<'_> {
        let all = self.offsets.of_group_and_topic(group_id, name);
        all.filter(move |(_, offset)| offset.is_of(topic_id))
    }

    /// What holds for the topic with this name and id, by the group's note or else by its commits.
    fn note_on(&self, group_id: &StrBytes, name: &StrBytes, topic_id: Uuid) -> Option<Cow<'_, Note>> {
        let new_from = match self.valid_note(&topic_key(group_id, name)) {
            Some(note) if note.new_from == NOTHING_NEW => self.count_in_commits(group_id, name, topic_id)?,
            Some(note) if note.topic_id == topic_id => return Some(Cow::Borrowed(note)),
            Some(_) => 0,
            None => self.count_in_commits(group_id, name, topic_id)?,
        };
        Some(Cow::Owned(note_of(topic_id, new_from, |_| false, 0)))
    }

    /// Returns `None` unless the group reads the whole topic.
    fn count_in_commits(&self, group_id: &StrBytes, name: &StrBytes, topic_id: Uuid) -> Option<i32> {
        let offsets = || self.offsets_on(group_id, name, topic_id);
        let count = offsets().map(|(_, it)| it.partition_count).max()?;
        // Members that subscribe may commit only where they have read records. Those that assign partitions
        // themselves show only by their offsets that they read all.
        let reads_all = matches!(
            &*self.groups.get(group_id)?.protocol_type(),
            "consumer" | "streams"
        ) || offsets().filter(|(key, _)| key.partition < count).count() == count as usize;
        (count > 0 && reads_all).then_some(count)
    }

    /// The partition count for a commit, which hands on that of the group's first commit on the topic.
    pub(super) fn count_to_note(&self, group_id: &StrBytes, name: &StrBytes, id: Uuid) -> Option<i32> {
        let topic = self.image.topics.by_name(name);
        let topic = topic.filter(|it| id.is_nil() || it.id == id)?;
        let mut counts = self
            .offsets_on(group_id, name, topic.id)
            .map(|(_, it)| it.partition_count);
        match counts.find(|count| *count > 0) {
            Some(count) if count < count_of(topic) && !is_being_filled(name, &self.image) => Some(count),
            _ => Some(count_of(topic)),
        }
    }

    /// The group's starts for a list of all its offsets. A group that has not committed has none there, or
    /// a mirror or a backup would make them permanent. `image` is the broker's newest.
    pub(crate) fn listed_starts(&self, group_id: &StrBytes, image: &MetadataImage) -> Vec<OffsetKey> {
        let Some(group) = self.groups.get(group_id).filter(|_| self.has_committed(group_id)) else {
            return Vec::new();
        };
        let is_paused = group.member_count() == 0;
        let noted = self
            .notes_of(group_id)
            .filter(|((_, is_pattern, name), _)| !is_pattern && (is_paused || group.is_subscribed_to(name)));
        let mut names = BTreeSet::from_iter(noted.map(|((.., name), _)| name));
        names.extend(self.offsets.of_group(group_id).map(|(key, _)| &key.topic));
        let mut starts = Vec::new();
        for name in names {
            if let Some(topic) = image.topics.by_name(name)
                && let Some(note) = self.note_for_fetch(group_id, name, topic.id, image)
            {
                let new = note.empty_partitions.iter().copied();
                let keys = new.chain(note.new_from..count_of(topic));
                let keys = keys.map(|partition| OffsetKey::new(group_id, name, partition));
                starts.extend(keys.filter(|key| !self.offsets.get(key).is_some_and(|it| it.is_of(topic.id))));
            }
        }
        starts
    }

    fn note_for_fetch(
        &self,
        group_id: &StrBytes,
        name: &StrBytes,
        topic_id: Uuid,
        image: &MetadataImage,
    ) -> Option<Cow<'_, Note>> {
        let group = self.groups.get(group_id).filter(|it| it.has_offsets())?;
        let note = self.note_on(group_id, name, topic_id)?;
        let applies =
            group.member_count() > 0 || self.has_committed(group_id) && !is_being_filled(name, image);
        applies.then_some(note)
    }

    /// Puts the starts into a response. `is_list` is true if the request has asked for all offsets.
    pub(crate) fn show_starts(
        &self,
        response: &mut OffsetFetchResponseGroup,
        is_list: bool,
        log_starts: &LogStarts,
        image: &MetadataImage,
    ) -> MissingStarts {
        let (group_id, mut missing) = (&response.group_id.0, MissingStarts::default());
        if is_list {
            add_without_offsets(&mut response.topics, self.listed_starts(group_id, image));
        }
        // Its leader may have assigned partitions that this broker does not know yet.
        let may_know_more = matches!(self.groups.get(group_id), Some(Group::Classic(it)) if !it.is_empty());
        for asked in &mut response.topics {
            let (name, answers) = (&asked.name.0, asked.partitions.iter_mut());
            let mut open = answers
                .filter(|it| it.committed_offset == -1 && it.error_code == 0 && it.partition_index >= 0)
                .peekable();
            if open.peek().is_none() {
                continue;
            }
            missing.awaits_review |= !is_list && self.awaits_review(group_id, name);
            let known = image.topics.by_name(name);
            let (topic_id, count) = known.map_or((Uuid::nil(), 0), |it| (it.id, count_of(it)));
            let Some(note) = self.note_for_fetch(group_id, name, topic_id, image) else {
                continue;
            };
            for answer in open.filter(|it| is_new(&note, it.partition_index)) {
                let index = answer.partition_index;
                let stored = self.offsets.get(&OffsetKey::new(group_id, name, index));
                let is_unset = stored.is_some_and(|it| it.is_of(topic_id) && it.committed_offset == -1);
                if is_unset || index >= count && !may_know_more {
                    continue;
                }
                let partition = TopicPartition::new(name.as_str(), index);
                answer.committed_offset = log_starts.get(&partition).copied().unwrap_or(0);
                if index < count && !log_starts.contains_key(&partition) {
                    missing.partitions.insert(partition);
                }
            }
        }
        missing
    }

    /// The record by which these partitions are no longer new, since their offsets are deleted.
    pub(super) fn note_deleted_offsets(
        &self,
        group_id: &StrBytes,
        name: &StrBytes,
        deleted: &BTreeSet<i32>,
    ) -> Option<GroupRecord> {
        let topic = self.image.topics.by_name(name)?;
        let (key, count) = (topic_key(group_id, name), count_of(topic));
        let before = self.note_on(group_id, name, topic.id)?;
        let stays_new = |partition| is_new(&before, partition) && !deleted.contains(&partition);
        let mut note = note_of(topic.id, count, stays_new, self.record_time_ms);
        let mut offsets = self.offsets_on(group_id, name, topic.id);
        let is_needed =
            match (0..count).any(stays_new) || offsets.any(|(it, _)| !deleted.contains(&it.partition)) {
                true => deleted.iter().any(|partition| is_new(&before, *partition)),
                false => {
                    // After a tombstone, the note on a pattern could call the topic new again.
                    note.new_from = NOTHING_NEW;
                    self.notes.get(&key).is_some()
                }
            };
        is_needed.then(|| note_record(&key, Some(note)))
    }

    /// The records by which the subscribers of deleted topics still count as groups that have committed.
    pub(super) fn note_lost_offsets(&self, topics: &[DeletedTopic]) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        for topic in topics {
            for group_id in self.offsets.groups_of(&topic.name) {
                let key = topic_key(group_id, &topic.name);
                if self.valid_note(&key).is_some_and(|it| it.topic_id == topic.id) {
                    let mut note = note_of(topic.id, 0, |_| true, self.record_time_ms);
                    note.lost_offsets = true;
                    records.push(note_record(&key, Some(note)));
                }
            }
        }
        records
    }

    pub(crate) fn note_tombstones(&self, group_id: &StrBytes) -> Vec<GroupRecord> {
        Vec::from_iter(self.notes_of(group_id).map(|(key, _)| note_record(key, None)))
    }

    /// True while a group that has lost its offsets with their topic waits for the next topic of that name.
    pub(super) fn awaits_topic(&self, group_id: &StrBytes, now_ms: i64) -> bool {
        let since_ms = now_ms.saturating_sub(self.config.offsets_retention_ms);
        self.notes_of(group_id)
            .any(|(_, note)| note.lost_offsets && note.timestamp > since_ms)
    }

    /// A note expires as an offset does that its partition has not passed, and never before its offsets.
    pub(super) fn expired_notes(&self, group_id: &StrBytes, group: &Group, now_ms: i64) -> Vec<GroupRecord> {
        let is_expired = |((_, is_pattern, name), note): &(&NoteKey, &Note)| {
            // A group that follows short-lived topics must not gather a year of their notes.
            let is_gone = !is_pattern && group.member_count() > 0 && self.image.topics.id_of(name).is_none();
            let retention_ms = match is_gone {
                true => self.config.offsets_retention_ms,
                false => self.config.offsets_retention_max_ms,
            };
            let is_past = |time_ms| {
                let start_ms = group.retention_start_ms(time_ms);
                start_ms.is_some_and(|start_ms| now_ms >= start_ms.saturating_add(retention_ms))
            };
            let mut offsets = self.offsets.of_group_and_topic(group_id, name);
            is_past(note.timestamp)
                && match is_pattern {
                    true => !group.patterns().contains(name),
                    false => {
                        !group.is_subscribed_to(name)
                            && offsets.all(|(_, it)| is_past(it.commit_timestamp_ms))
                    }
                }
        };
        let expired = self.notes_of(group_id).filter(is_expired);
        Vec::from_iter(expired.map(|(key, _)| note_record(key, None)))
    }
}

/// Adds these partitions to a list of offsets, and keeps it sorted.
fn add_without_offsets(topics: &mut Vec<OffsetFetchResponseTopics>, keys: Vec<OffsetKey>) {
    for keys in keys.chunk_by(|one, other| one.topic == other.topic) {
        let name = &keys[0].topic;
        let place = topics.binary_search_by(|it| it.name.0.cmp(name));
        let place = place.unwrap_or_else(|place| {
            let topic = OffsetFetchResponseTopics::default().with_name(TopicName(name.clone()));
            topics.insert(place, topic);
            place
        });
        let partitions = &mut topics[place].partitions;
        partitions.extend(keys.iter().map(|key| super::fetch::no_offset(key.partition)));
        // An offset whose tombstone is not replicated yet is listed already, and stays.
        partitions.sort_by_key(|it| it.partition_index);
        partitions.dedup_by_key(|it| it.partition_index);
    }
}

#[cfg(test)]
mod starts_test;
