//! The store of a shard's committed offsets, and of those that wait in open transactions. Pure.
//!
//! A `record_offset` is not a consumer's offset, but the place of a record in `__consumer_offsets`. A
//! `TimelineMap` notes it with each change, so that it can undo the change until that record is replicated.

mod commit;
mod delete;
mod earlier;
mod expiry;
mod fetch;
mod replay;
pub(super) mod starts;

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};

use uuid::Uuid;

use self::earlier::EarlierOffsets;
pub(crate) use self::expiry::ExpiryRound;
use super::records::GroupRecord;
use kavka_collections::timeline::TimelineMap;
use kavka_metadata::MetadataImage;
use kavka_protocol::StrBytes;
use kavka_record::NO_PRODUCER_ID;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct OffsetKey {
    pub group: StrBytes,
    pub topic: StrBytes,
    pub partition: i32,
}

/// Orders by group, topic and partition. Most keys share their strings, so addresses are compared first.
impl Ord for OffsetKey {
    fn cmp(&self, other: &Self) -> Ordering {
        fn names(one: &StrBytes, other: &StrBytes) -> Ordering {
            match one.as_ptr() == other.as_ptr() && one.len() == other.len() {
                true => Ordering::Equal,
                false => one.as_bytes().cmp(other.as_bytes()),
            }
        }
        names(&self.group, &other.group)
            .then_with(|| names(&self.topic, &other.topic))
            .then_with(|| self.partition.cmp(&other.partition))
    }
}

impl PartialOrd for OffsetKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl OffsetKey {
    pub fn new(group: &StrBytes, topic: &StrBytes, partition: i32) -> Self {
        Self {
            group: group.clone(),
            topic: topic.clone(),
            partition,
        }
    }

    /// The smallest key of a group.
    fn first_of(group: &StrBytes) -> Self {
        Self::new(group, &StrBytes::new(), i32::MIN)
    }

    /// All keys of a group. Its name with a zero byte added is the next possible name.
    fn range_of(group: &StrBytes) -> std::ops::Range<OffsetKey> {
        Self::first_of(group)..Self::first_of(&StrBytes::from_string(format!("{group}\0")))
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OffsetAndMetadata {
    /// The offset of the commit's own record. The later record wins, whichever transaction ends first.
    pub record_offset: i64,
    pub committed_offset: i64,
    /// -1 if the consumer did not send one.
    pub leader_epoch: i32,
    pub metadata: StrBytes,
    pub commit_timestamp_ms: i64,
    /// The time of the first commit of this offset. A consumer that is stuck may commit it again and again.
    pub unchanged_since_ms: i64,
    pub earlier: EarlierOffsets,
    /// Set if the request had a retention time of its own.
    pub expire_timestamp_ms: Option<i64>,
    /// Nil in records from before topic ids.
    pub topic_id: Uuid,
    /// How many partitions the topic had at the group's first commit, or 0. A commit notes it once for each
    /// topic.
    pub partition_count: i32,
    /// True for an offset 0 that an earlier release has stored for a group that had committed nothing.
    pub is_provisional: bool,
}

impl OffsetAndMetadata {
    fn is_of(&self, topic_id: Uuid) -> bool {
        self.topic_id.is_nil() || self.topic_id == topic_id
    }

    /// True if the name of the topic now belongs to another one. Such an offset has missed its tombstone,
    /// because no coordinator could write when the topic was deleted. It is hidden until a commit replaces
    /// it or it expires, so that metadata which lags can destroy nothing.
    ///
    /// `image` must be the broker's newest. A commit may have taken its id from a newer one than the shard's.
    fn is_of_former_topic(&self, topic: &str, image: &MetadataImage) -> bool {
        !self.topic_id.is_nil() && image.topics.id_of(topic).is_some_and(|id| id != self.topic_id)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeletedTopic {
    pub id: Uuid,
    pub name: StrBytes,
}

#[derive(Debug, Default)]
pub(crate) struct OffsetStore {
    committed: TimelineMap<OffsetKey, OffsetAndMetadata>,
    /// Each topic and group that `committed` has an offset for.
    groups_by_topic: TimelineMap<(StrBytes, StrBytes), ()>,
    /// The offsets of open transactions, by producer id.
    pending: TimelineMap<(i64, OffsetKey), OffsetAndMetadata>,
    /// The keys of `pending` with their two parts the other way round, to find the producers of an offset.
    pending_by_key: TimelineMap<(OffsetKey, i64), ()>,
}

impl OffsetStore {
    pub fn get(&self, key: &OffsetKey) -> Option<&OffsetAndMetadata> {
        self.committed.get(key)
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.committed.is_empty()
    }

    pub(super) fn count(&self) -> usize {
        self.committed.len()
    }

    /// The group's committed offsets, without those of former topics.
    pub(super) fn positions_of(
        &self,
        group: &StrBytes,
        image: &MetadataImage,
    ) -> impl Iterator<Item = (OffsetKey, i64)> {
        self.of_group(group)
            .filter(|(key, offset)| !offset.is_of_former_topic(&key.topic, image))
            .map(|(key, offset)| (key.clone(), offset.committed_offset))
    }

    pub fn of_group(&self, group: &StrBytes) -> impl Iterator<Item = (&OffsetKey, &OffsetAndMetadata)> {
        self.committed.range(OffsetKey::range_of(group))
    }

    fn of_group_and_topic(
        &self,
        group: &StrBytes,
        topic: &StrBytes,
    ) -> impl Iterator<Item = (&OffsetKey, &OffsetAndMetadata)> + use<'_> {
        let key = |partition| OffsetKey::new(group, topic, partition);
        self.committed.range(key(i32::MIN)..=key(i32::MAX))
    }

    pub(super) fn groups_of<'a>(&'a self, topic: &'a StrBytes) -> impl Iterator<Item = &'a StrBytes> {
        let from_topic_on = self.groups_by_topic.range((topic.clone(), StrBytes::new())..);
        let of_topic = from_topic_on.take_while(move |((found, _), ())| found == topic);
        of_topic.map(|((_, group), ())| group)
    }

    /// True if the group has an offset that is not provisional.
    fn has_committed(&self, group: &StrBytes) -> bool {
        self.of_group(group).any(|(_, offset)| !offset.is_provisional)
    }

    pub fn has_topic(&self, topic: &StrBytes) -> bool {
        self.groups_of(topic).next().is_some()
    }

    fn insert_committed(&mut self, record_offset: i64, key: OffsetKey, mut value: OffsetAndMetadata) {
        let topic_and_group = (key.topic.clone(), key.group.clone());
        let previous = self.committed.get(&key);
        let is_new_key = previous.is_none();
        value.earlier = previous.and_then(|it| it.handed_on(value.commit_timestamp_ms));
        if let Some(same) = previous.filter(|it| it.committed_offset == value.committed_offset) {
            value.unchanged_since_ms = same.unchanged_since_ms;
        }
        self.committed.insert(record_offset, key, value);
        // Only a new key can be the group's first for its topic, so other commits are spared the lookup.
        if is_new_key && self.groups_by_topic.get(&topic_and_group).is_none() {
            self.groups_by_topic.insert(record_offset, topic_and_group, ());
        }
    }

    fn remove_committed(&mut self, record_offset: i64, key: &OffsetKey) {
        self.committed.remove(record_offset, key);
        if self.of_group_and_topic(&key.group, &key.topic).next().is_none() {
            self.groups_by_topic
                .remove(record_offset, &(key.topic.clone(), key.group.clone()));
        }
    }

    /// The ids of the producers whose open transaction has an offset for this key.
    fn pending_producers_of(&self, key: &OffsetKey) -> impl Iterator<Item = i64> {
        let range = (key.clone(), i64::MIN)..=(key.clone(), i64::MAX);
        self.pending_by_key
            .range(range)
            .map(|((_, producer_id), ())| *producer_id)
    }

    pub fn is_in_open_transaction(&self, key: &OffsetKey) -> bool {
        self.pending_producers_of(key).next().is_some()
    }

    fn pending_keys_of(&self, group: &StrBytes) -> impl Iterator<Item = &OffsetKey> {
        let range = OffsetKey::range_of(group);
        let range = (range.start, i64::MIN)..(range.end, i64::MIN);
        self.pending_by_key.range(range).map(|((key, _), ())| key)
    }

    pub fn has_open_transaction(&self, group: &StrBytes) -> bool {
        self.pending_keys_of(group).next().is_some()
    }

    /// Applies an offset commit, or a tombstone if there is no `value`.
    pub fn replay(
        &mut self,
        record_offset: i64,
        producer_id: i64,
        key: OffsetKey,
        value: Option<OffsetAndMetadata>,
    ) {
        match value {
            Some(value) if producer_id == NO_PRODUCER_ID => self.insert_committed(record_offset, key, value),
            Some(value) => {
                self.pending_by_key
                    .insert(record_offset, (key.clone(), producer_id), ());
                self.pending.insert(record_offset, (producer_id, key), value);
            }
            None => {
                // A tombstone also removes the key from all open transactions.
                self.remove_committed(record_offset, &key);
                let producer_ids: Vec<i64> = self.pending_producers_of(&key).collect();
                for producer_id in producer_ids {
                    self.remove_pending(record_offset, producer_id, &key);
                }
            }
        }
    }

    fn remove_pending(&mut self, record_offset: i64, producer_id: i64, key: &OffsetKey) {
        self.pending.remove(record_offset, &(producer_id, key.clone()));
        self.pending_by_key
            .remove(record_offset, &(key.clone(), producer_id));
    }

    /// Applies a transaction marker: the producer's pending offsets become committed ones, or are dropped.
    pub fn end_transaction(&mut self, record_offset: i64, producer_id: i64, committed: bool) {
        // The producer's entries end where those of the next producer id would begin.
        let smallest_key = OffsetKey::first_of(&StrBytes::new());
        let range = (producer_id, smallest_key.clone())..(producer_id.saturating_add(1), smallest_key);
        let ended: Vec<(OffsetKey, OffsetAndMetadata)> = self
            .pending
            .range(range)
            .map(|((_, key), value)| (key.clone(), value.clone()))
            .collect();
        for (key, value) in ended {
            self.remove_pending(record_offset, producer_id, &key);
            let is_older = |existing: &OffsetAndMetadata| existing.record_offset < value.record_offset;
            if committed && self.committed.get(&key).is_none_or(is_older) {
                self.insert_committed(record_offset, key, value);
            }
        }
    }

    /// The records below this offset of the log are replicated, so they will not be undone.
    pub fn commit(&mut self, record_offset: i64) {
        self.committed.commit(record_offset);
        self.groups_by_topic.commit(record_offset);
        self.pending.commit(record_offset);
        self.pending_by_key.commit(record_offset);
    }

    /// Undoes the changes of the records at and above this offset of the log.
    pub fn revert(&mut self, record_offset: i64) {
        self.committed.revert(record_offset);
        self.groups_by_topic.revert(record_offset);
        self.pending.revert(record_offset);
        self.pending_by_key.revert(record_offset);
    }

    pub fn tombstones_of_group(&self, group: &StrBytes) -> Vec<GroupRecord> {
        let committed = self.of_group(group).map(|(key, _)| key);
        tombstones(committed.chain(self.pending_keys_of(group)))
    }

    /// Spares offsets that were committed for a newer topic of the same name.
    pub fn tombstones_of_topics(&self, topics: &[DeletedTopic]) -> Vec<GroupRecord> {
        let by_name: HashMap<&StrBytes, Uuid> = topics.iter().map(|topic| (&topic.name, topic.id)).collect();
        let is_deleted = |key: &OffsetKey, value: &OffsetAndMetadata| {
            let id = by_name.get(&key.topic);
            id.is_some_and(|id| value.is_of(*id))
        };
        let committed = topics.iter().flat_map(|topic| {
            let groups = self.groups_of(&topic.name);
            groups.flat_map(|group| self.of_group_and_topic(group, &topic.name))
        });
        let pending = self.pending.iter().map(|((_, key), value)| (key, value));
        let deleted = committed
            .chain(pending)
            .filter(|(key, value)| is_deleted(key, value));
        tombstones(deleted.map(|(key, _)| key))
    }
}

/// One tombstone for each distinct key, in the order of the keys.
fn tombstones<'a>(keys: impl Iterator<Item = &'a OffsetKey>) -> Vec<GroupRecord> {
    let keys: BTreeSet<_> = keys.collect();
    keys.into_iter().map(GroupRecord::offset_tombstone).collect()
}

#[cfg(test)]
mod offsets_test;
