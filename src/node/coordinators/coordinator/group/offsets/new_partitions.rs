//! Lets a group that reads a whole topic start each new partition of it at the first record. Pure.
//!
//! A consumer notices a new partition minutes late, and without a committed offset it begins at the end. So
//! the shard commits a start for each partition that is new to the group. OffsetFetch shows it while it is
//! owed. It never replaces a commit.
//!
//! No metadata says when a topic has grown, so a shard that has just loaded needs other evidence of the
//! partitions that a group knew. Each commit notes their number, and for a group without such a note the
//! stored assignment shows it.
//!
//! A group that has committed nothing may mean to begin at the end each time. Its starts are provisional:
//! they expire once its members have had the time to use them, unless it has begun to commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use uuid::Uuid;

use super::{OffsetAndMetadata, OffsetKey};
use crate::group::records::GroupRecord;
use crate::group::shard::groups::Group;
use crate::group::shard::timers::GroupTimer;
use crate::group::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::runtime::{TimerEvent, TopicChanges};
use kavka_concepts::copy_append::{MARK, MARK_KEY};
use kavka_metadata::{MetadataImage, TopicImage};
use kavka_protocol::StrBytes;
use kavka_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use kavka_protocol::private_tags::{PARTITION_COUNT_TAG, PROVISIONAL_TAG};
use kavka_protocol::records::group::OffsetCommitValue;

/// One operation takes no further group once it has this many starts, so that requests are served in between.
const STARTS_AT_ONCE: usize = 1000;
const RETRY_MS: i64 = 1000;

/// The partitions whose starts are owed, by group and topic id.
pub type OwedStarts = BTreeMap<(StrBytes, Uuid), Range<i32>>;

fn count_of(topic: &TopicImage) -> i32 {
    topic.partitions.len() as i32
}

fn name_of(topic: &TopicImage) -> StrBytes {
    StrBytes::from_string(topic.name.to_string())
}

pub(super) fn note_partition_count(value: &mut OffsetCommitValue, count: i32) {
    let field = Bytes::copy_from_slice(&count.to_be_bytes());
    value.unknown_tagged_fields.insert(PARTITION_COUNT_TAG, field);
}

fn surely_subscribes(group: &Group, topic: &StrBytes) -> bool {
    match group {
        Group::Classic(classic) if !classic.knows_subscribed_topics() => false,
        _ => group.is_subscribed_to(topic),
    }
}

impl GroupShard {
    /// Owes the starts of the partitions that the shard's image has, and `before` lacks.
    pub(crate) fn note_grown_topics(
        &mut self,
        before: &MetadataImage,
        changes: &TopicChanges,
    ) -> Vec<GroupEffect> {
        let image = self.image.clone();
        for topic in changes.topics.keys().filter_map(|id| image.topics.by_id(*id)) {
            let count_before = before.topics.by_id(topic.id).map(|it| count_of(it));
            let Some(count_before) = count_before.filter(|count| *count < count_of(topic)) else {
                continue;
            };
            let name = name_of(topic);
            let subscribers = self.groups.iter().filter(|(_, it)| surely_subscribes(it, &name));
            let mut readers = BTreeSet::new();
            readers.extend(subscribers.map(|(group_id, _)| group_id.clone()));
            let committers = self.offsets.groups_of(&name);
            readers.extend(
                committers
                    .filter(|it| self.offsets_on(it, topic).next().is_some())
                    .cloned(),
            );
            for group_id in readers {
                let noted = self
                    .offsets_on(&group_id, topic)
                    .map(|(_, it)| it.partition_count);
                let known = noted.max().filter(|count| *count > 0);
                self.owe_starts(group_id, topic, known.unwrap_or(count_before));
            }
        }
        self.starts_timer()
    }

    /// Owes the starts that the previous coordinator has not written.
    pub(crate) fn find_owed_starts(&mut self) -> Vec<GroupEffect> {
        let (image, mut behind) = (self.image.clone(), Vec::new());
        for (group_id, group) in &self.groups {
            let mut counts = BTreeMap::new();
            for (key, offset) in self.offsets.of_group(group_id) {
                if offset.partition_count > 0 && !offset.is_of_former_topic(&key.topic, &image) {
                    let count = counts.entry(key.topic.clone()).or_insert(0);
                    *count = offset.partition_count.max(*count);
                }
            }
            for (name, count) in group.assigned_partition_counts(&image) {
                counts.entry(name).or_insert(count);
            }
            for (name, known) in counts {
                let grown = image.topics.by_name(&name).filter(|it| known < count_of(it));
                behind.extend(grown.map(|topic| (group_id.clone(), topic, known)));
            }
        }
        for (group_id, topic, known) in behind {
            self.owe_starts(group_id, topic, known);
        }
        self.starts_timer()
    }

    fn starts_timer(&self) -> Vec<GroupEffect> {
        Vec::from_iter((!self.owed_starts.is_empty()).then(|| GroupTimer::OwedStarts.after(0)))
    }

    /// `known` is the number of partitions that are not new to the group.
    fn owe_starts(&mut self, group_id: StrBytes, topic: &TopicImage, known: i32) {
        let Some(group) = self.groups.get(&group_id) else {
            return;
        };
        // Members that subscribe may commit only where they have read records. Those that assign partitions
        // themselves show only by their offsets that they read all.
        let earlier = self
            .offsets_on(&group_id, topic)
            .filter(|(key, _)| key.partition < known)
            .count();
        let reads_all =
            matches!(&*group.protocol_type(), "consumer" | "streams") || earlier == known as usize;
        if reads_all && group.has_offsets() && !self.is_being_filled(topic) {
            let owed = self
                .owed_starts
                .entry((group_id, topic.id))
                .or_insert(known..known);
            owed.end = count_of(topic);
        }
    }

    /// A mirror or a restore brings the offsets of such a topic, and would take a start for a group's own.
    fn is_being_filled(&self, topic: &TopicImage) -> bool {
        let overrides = self.image.configs.topic_overrides(&topic.name);
        overrides
            .get(MARK_KEY)
            .is_some_and(|it| it.trim().parse() == Ok(MARK))
    }

    /// Leaves out the offsets of a former topic of that name.
    fn offsets_on(
        &self,
        group_id: &StrBytes,
        topic: &TopicImage,
    ) -> impl Iterator<Item = (&OffsetKey, &OffsetAndMetadata)> + use<'_> {
        let (all, topic_id) = (
            self.offsets.of_group_and_topic(group_id, &name_of(topic)),
            topic.id,
        );
        all.filter(move |(_, offset)| offset.is_of(topic_id))
    }

    /// What a commit notes. It leaves out the partitions whose starts are owed, so that the next coordinator
    /// would owe them too.
    pub(super) fn known_partition_count(&self, group_id: &StrBytes, name: &str, id: Uuid) -> Option<i32> {
        let topic = self
            .image
            .topics
            .by_name(name)
            .filter(|it| id.is_nil() || it.id == id)?;
        let owed = self.owed_starts.get(&(group_id.clone(), topic.id));
        Some(owed.map_or(count_of(topic), |owed| owed.start))
    }

    pub(crate) fn write_owed_starts(&self, now_ms: i64) -> GroupOutcome<()> {
        if self.owed_starts.is_empty() {
            return GroupOutcome::of(());
        }
        let (mut records, mut settled) = (Vec::new(), Vec::new());
        for (key, partitions) in &self.owed_starts {
            if records.len() >= STARTS_AT_ONCE {
                break;
            }
            if self.add_starts(key, partitions.clone(), now_ms, &mut records) {
                settled.push((key.clone(), partitions.clone()));
            }
        }
        let retry = GroupTimer::OwedStarts.after(RETRY_MS);
        let mut outcome = GroupOutcome::splittable(records).with_effects([retry]);
        outcome.pending = Some(Box::new(move |shard, _, result| {
            if result.is_err() || settled.is_empty() {
                return GroupOutcome::of(());
            }
            for (key, partitions) in settled {
                // The topic may have grown again meanwhile.
                if shard.owed_starts.get(&key) == Some(&partitions) {
                    shard.owed_starts.remove(&key);
                }
            }
            GroupOutcome::of(()).with_effects(shard.starts_timer())
        }));
        outcome
    }

    /// Returns false if some of these partitions have to wait.
    fn add_starts(
        &self,
        (group_id, topic_id): &(StrBytes, Uuid),
        partitions: Range<i32>,
        now_ms: i64,
        records: &mut Vec<GroupRecord>,
    ) -> bool {
        let topic = self.image.topics.by_id(*topic_id);
        let Some(topic) = topic.filter(|it| self.groups.contains_key(group_id) && !self.is_being_filled(it))
        else {
            return true;
        };
        let (name, is_provisional) = (name_of(topic), !self.offsets.has_committed(group_id));
        for partition in partitions {
            let key = OffsetKey::new(group_id, &name, partition);
            if self
                .offsets
                .get(&key)
                .is_some_and(|offset| offset.is_of(topic.id))
            {
                continue;
            }
            // The later record would win over that transaction's commit, and the transaction may still abort.
            if self.offsets.is_in_open_transaction(&key) {
                return false;
            }
            let mut value = OffsetCommitValue {
                offset: 0,
                commit_timestamp: now_ms,
                topic_id: topic.id,
                ..Default::default()
            };
            // The starts of the later partitions may get into another batch, which may be lost.
            note_partition_count(&mut value, partition + 1);
            if is_provisional {
                value.unknown_tagged_fields.insert(PROVISIONAL_TAG, Bytes::new());
            }
            records.push(GroupRecord::offset_commit(&key, value));
        }
        true
    }

    /// Puts the owed starts into a response, and those of the partitions that the leader of a classic group
    /// has assigned before this broker knows them. `newest` is the broker's newest image.
    pub(super) fn show_owed_starts(&self, response: &mut OffsetFetchResponseGroup, newest: &MetadataImage) {
        let group_id = &response.group_id.0;
        let Some(group) = self.groups.get(group_id) else {
            return;
        };
        let assigned = std::cell::LazyCell::new(|| group.assigned_partition_counts(&self.image));
        for asked in &mut response.topics {
            let is_asked = |id| {
                newest.topics.id_of(&asked.name) == Some(id)
                    && (asked.topic_id.is_nil() || asked.topic_id == id)
            };
            let Some(topic) = self
                .image
                .topics
                .by_name(&asked.name)
                .filter(|it| is_asked(it.id))
            else {
                continue;
            };
            let owed = self.owed_starts.get(&(group_id.clone(), topic.id));
            let is_assigned = |index| assigned.get(&asked.name.0).is_some_and(|count| index < *count);
            let is_new = |index: i32| match index < count_of(topic) {
                true => owed.is_some_and(|owed| owed.contains(&index)),
                false => is_assigned(index) && !self.is_being_filled(topic),
            };
            for answer in &mut asked.partitions {
                if answer.committed_offset == -1 && answer.error_code == 0 && is_new(answer.partition_index) {
                    answer.committed_offset = 0;
                }
            }
        }
    }
}

#[cfg(test)]
#[path = "new_partitions_test.rs"]
mod new_partitions_test;
