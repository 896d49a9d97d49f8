//! The steps on a shard before and after the share coordinators initialize or delete a group's state. Pure.
//!
//! One record of the group has three *lists* of topics: `initializing`, `initialized` and `deleting`.
//!
//! A `begin` step writes the intent and returns the work. An `end` step writes what has succeeded. What has
//! failed stays listed, so that it is repeated or deleted later.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::group::ShareGroup;
use super::records;
use super::state_partitions::StatePartitions;
use crate::coordinator::group::assignor::TopicPartitions;
use crate::coordinator::group::offsets::DeletedTopic;
use crate::coordinator::group::records::GroupRecord;
use crate::coordinator::group::shard::groups::GroupVariant;
use crate::coordinator::group::shard::{GroupOutcome, GroupShard};
use crate::coordinator::share::NO_OFFSET;
use crate::protocol::{ApiError, ErrorCode, StrBytes};

/// The epoch of a group without a record of its epoch.
const FIRST_GROUP_EPOCH: i32 = 1;

/// A topic id and a partition.
pub type PartitionId = (Uuid, i32);

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Initialization {
    pub state_epoch: i32,
    pub start_offsets: BTreeMap<PartitionId, i64>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Deletion {
    /// The name and the number of partitions of each topic that loses its state.
    pub topics: BTreeMap<Uuid, (StrBytes, i32)>,
    pub refused: Vec<(StrBytes, ApiError)>,
}

impl ShareGroup {
    /// Returns the record of the changed lists, unless they stay as they are.
    fn change_state_partitions(&self, change: impl FnOnce(&mut StatePartitions)) -> Vec<GroupRecord> {
        let mut state = self.state_partitions().clone();
        change(&mut state);
        let is_changed = state != *self.state_partitions();
        Vec::from_iter(is_changed.then(|| records::state_partitions(self.group_id(), &state)))
    }

    fn check_is_empty(&self) -> Result<(), ApiError> {
        match self.is_empty() {
            true => Ok(()),
            false => Err(ErrorCode::NonEmptyGroup.into()),
        }
    }
}

impl GroupShard {
    /// Finds the subscribed partitions that have no state.
    pub(super) fn begin_initialization(
        &self,
        group_id: &StrBytes,
    ) -> Result<GroupOutcome<Initialization>, ApiError> {
        let group = self.known_group::<ShareGroup>(group_id)?;
        let before = group.state_partitions();
        // An initialization is repeated if the record still lists an earlier one of the same topic.
        let (mut start_offsets, mut is_repeated) = (BTreeMap::new(), false);
        let mut records = group.change_state_partitions(|state| {
            for name in group.subscribed_topics().keys() {
                let Some(topic) = self.image.topics.by_name(name) else {
                    continue;
                };
                let known = before.initialized.get(&topic.id);
                // A partition that is added to a topic in use is read whole, whatever
                // `share.auto.offset.reset` says. Otherwise its first records would be skipped.
                let start_offset = if known.is_some() { 0 } else { NO_OFFSET };
                for partition in topic.partitions.keys() {
                    if !known.is_some_and(|known| known.partitions.contains(partition)) {
                        is_repeated |= before.initializing.contains_key(&topic.id);
                        state.begin_initializing(topic.id, name, *partition);
                        start_offsets.insert((topic.id, *partition), start_offset);
                    }
                }
            }
        });
        // A repetition raises the epoch, because the earlier request may still be on its way. Arriving late
        // in the same epoch, it would undo the group's progress.
        let state_epoch = group.group_epoch().saturating_add(is_repeated.into());
        if is_repeated {
            records.push(records::group_epoch(group_id, state_epoch, group.metadata_hash()));
        }
        Ok(GroupOutcome::with_records(
            records,
            Initialization {
                state_epoch,
                start_offsets,
            },
        ))
    }

    /// Creates the group if there is none. `topics` has the start offsets by topic name and partition; those
    /// of partitions that do not exist are left out of the result.
    pub(super) fn begin_altering(
        &self,
        group_id: &StrBytes,
        topics: &[(StrBytes, Vec<(i32, i64)>)],
    ) -> Result<GroupOutcome<Initialization>, ApiError> {
        let (mut state, mut state_epoch) = (StatePartitions::default(), FIRST_GROUP_EPOCH);
        let mut records = Vec::new();
        if self.groups.contains_key(group_id) {
            let group = self.known_group::<ShareGroup>(group_id)?;
            group.check_is_empty()?;
            (state, state_epoch) = (group.state_partitions().clone(), group.group_epoch());
            // An earlier request may still be on its way, and must not arrive in the same epoch.
            let mut named = topics
                .iter()
                .filter_map(|(name, _)| self.image.topics.id_of(name));
            if named.any(|topic_id| state.initializing.contains_key(&topic_id)) {
                state_epoch = state_epoch.saturating_add(1);
                records.push(records::group_epoch(group_id, state_epoch, group.metadata_hash()));
            }
        }
        let (mut start_offsets, mut names_a_topic) = (BTreeMap::new(), false);
        for (name, partitions) in topics {
            let Some(topic) = self.image.topics.by_name(name) else {
                continue;
            };
            names_a_topic = true;
            for (partition, start_offset) in partitions {
                if topic.partitions.contains_key(partition) {
                    state.begin_initializing(topic.id, name, *partition);
                    start_offsets.insert((topic.id, *partition), *start_offset);
                }
            }
        }
        records.extend(names_a_topic.then(|| records::state_partitions(group_id, &state)));
        Ok(GroupOutcome::with_records(
            records,
            Initialization {
                state_epoch,
                start_offsets,
            },
        ))
    }

    /// `fencing_epoch` is the highest state epoch that has refused an initialization. State that an earlier
    /// group of this name left behind can have any epoch, so this group's epoch is raised to it.
    pub(super) fn end_initialization(
        &self,
        group_id: &StrBytes,
        initialized: &[PartitionId],
        fencing_epoch: Option<i32>,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let group = self.known_group::<ShareGroup>(group_id)?;
        let mut records = group.change_state_partitions(|state| {
            for (topic_id, partition) in initialized {
                state.end_initializing(*topic_id, *partition);
            }
        });
        if let Some(epoch) = fencing_epoch.filter(|epoch| *epoch > group.group_epoch()) {
            records.push(records::group_epoch(group_id, epoch, group.metadata_hash()));
        }
        Ok(GroupOutcome::with_records(records, ()))
    }

    /// Deletes the state of the topics with these names, or with `None` that of all.
    pub(super) fn begin_deletion(
        &self,
        group_id: &StrBytes,
        names: Option<&[StrBytes]>,
    ) -> Result<GroupOutcome<Deletion>, ApiError> {
        let group = self.known_group::<ShareGroup>(group_id)?;
        group.check_is_empty()?;
        let mut listed = group.state_partitions().topics();
        let mut deletion = Deletion::default();
        if let Some(names) = names {
            let mut wanted = BTreeMap::new();
            for name in names {
                let error = match self.image.topics.id_of(name) {
                    Some(topic_id) if listed.contains_key(&topic_id) => {
                        wanted.insert(topic_id, name.clone());
                        continue;
                    }
                    Some(_) => ApiError::new(
                        ErrorCode::UnknownTopicOrPartition,
                        "There is no offset information to delete.",
                    ),
                    None => ErrorCode::UnknownTopicOrPartition.into(),
                };
                deletion.refused.push((name.clone(), error));
            }
            listed = wanted;
        }
        let records = group.change_state_partitions(|state| {
            for (topic_id, name) in listed {
                // A deleted topic gets 0 partitions here, because the share coordinators delete its state by
                // themselves.
                let partitions = self
                    .image
                    .topics
                    .by_id(topic_id)
                    .map_or(0, |topic| topic.partitions.len());
                deletion
                    .topics
                    .insert(topic_id, (name.clone(), partitions as i32));
                state.begin_deleting(topic_id, name);
            }
        });
        Ok(GroupOutcome::with_records(records, deletion))
    }

    pub(super) fn end_deletion(
        &self,
        group_id: &StrBytes,
        deleted: &[Uuid],
    ) -> Result<GroupOutcome<()>, ApiError> {
        let records = self
            .known_group::<ShareGroup>(group_id)?
            .change_state_partitions(|state| {
                for topic_id in deleted {
                    state.deleting.remove(topic_id);
                }
            });
        Ok(GroupOutcome::with_records(records, ()))
    }

    /// The records that take deleted topics out of the lists of all share groups.
    pub(in crate::coordinator::group) fn share_groups_without(
        &self,
        topics: &[DeletedTopic],
    ) -> Vec<GroupRecord> {
        let forget = |state: &mut StatePartitions| topics.iter().for_each(|topic| state.forget(topic.id));
        let groups = self.groups.values().filter_map(ShareGroup::of);
        groups
            .flat_map(|group| group.change_state_partitions(forget))
            .collect()
    }

    /// A group that does not exist, or is of another kind, has none.
    pub(super) fn initialized_partitions(&self, group_id: &StrBytes) -> TopicPartitions {
        let group = self.group::<ShareGroup>(group_id);
        let topics = group
            .into_iter()
            .flat_map(|group| &group.state_partitions().initialized);
        topics
            .map(|(topic_id, topic)| (*topic_id, topic.partitions.clone()))
            .collect()
    }
}

#[cfg(test)]
#[path = "state_steps_test.rs"]
mod state_steps_test;
