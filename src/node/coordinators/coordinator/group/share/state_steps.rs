//! The steps on a shard before and after the share coordinators initialize or delete a group's state. Pure.
//!
//! One record of the group has three lists of topics: `initializing`, `initialized` and `deleting`.
//!
//! A `begin` step writes the intent and returns the work. An `end` step writes what has succeeded. What has
//! failed stays listed, so that it is repeated or deleted later.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::group::ShareGroup;
use super::records;
use super::state_partitions::StatePartitions;
use crate::group::assignor::TopicPartitions;
use crate::group::offsets::DeletedTopic;
use crate::group::records::GroupRecord;
use crate::group::shard::groups::GroupVariant;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::share::NO_OFFSET;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The epoch of a group without a record of its epoch.
const FIRST_GROUP_EPOCH: i32 = 1;

/// A topic id and a partition.
pub(crate) type PartitionId = (Uuid, i32);

/// The partitions to initialize, each with its start offset.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Initialization {
    pub state_epoch: i32,
    pub start_offsets: BTreeMap<PartitionId, i64>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Deletion {
    /// The name and the number of partitions of each topic that loses its state.
    pub topics: BTreeMap<Uuid, (StrBytes, i32)>,
    /// The requested topics that do not exist or have no state.
    pub refused: Vec<(StrBytes, ApiError)>,
}

impl ShareGroup {
    /// The record that sets the group's lists to `lists`, or no record if they are the same.
    fn records_for_lists(&self, lists: &StatePartitions) -> Vec<GroupRecord> {
        if lists == self.state_partitions() {
            return Vec::new();
        }
        vec![records::state_partitions(self.group_id(), lists)]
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
        let mut lists = before.clone();
        // An initialization is repeated if the record still lists an earlier one of the same topic.
        let (mut start_offsets, mut is_repeated) = (BTreeMap::new(), false);
        for name in group.subscribed_topics().keys() {
            let Some(topic) = self.image.topics.by_name(name) else {
                continue;
            };
            let initialized = before.initialized.get(&topic.id);
            // A partition that is added to a topic in use starts at 0, or its first records would be skipped.
            // `NO_OFFSET` leaves the start to `share.auto.offset.reset`.
            let start_offset = if initialized.is_some() { 0 } else { NO_OFFSET };
            for partition in topic.partitions.keys() {
                let has_state = initialized.is_some_and(|topic| topic.partitions.contains(partition));
                if !has_state {
                    is_repeated |= before.initializing.contains_key(&topic.id);
                    lists.begin_initializing(topic.id, name, *partition);
                    start_offsets.insert((topic.id, *partition), start_offset);
                }
            }
        }
        let mut records = group.records_for_lists(&lists);
        let mut state_epoch = group.group_epoch();
        // A repetition raises the epoch, because the earlier request may still be on its way. Arriving late
        // in the same epoch, it would undo the group's progress.
        if is_repeated {
            state_epoch = state_epoch.saturating_add(1);
            records.push(records::group_epoch(group_id, state_epoch, group.metadata_hash()));
        }
        let initialization = Initialization {
            state_epoch,
            start_offsets,
        };
        Ok(GroupOutcome::with_records(records, initialization))
    }

    /// Begins an initialization with the start offsets in `topics`, which are by topic name and partition.
    /// Partitions that do not exist are left out. A missing group is created if one of the topics exists.
    pub(super) fn begin_altering(
        &self,
        group_id: &StrBytes,
        topics: &[(StrBytes, Vec<(i32, i64)>)],
    ) -> Result<GroupOutcome<Initialization>, ApiError> {
        // These values are those of a new group. An existing group replaces them by its own.
        let (mut lists, mut state_epoch) = (StatePartitions::default(), FIRST_GROUP_EPOCH);
        let mut records = Vec::new();
        if self.groups.contains_key(group_id) {
            let group = self.known_group::<ShareGroup>(group_id)?;
            group.check_is_empty()?;
            (lists, state_epoch) = (group.state_partitions().clone(), group.group_epoch());
            // As in `begin_initialization`, a repetition raises the epoch.
            let mut named = topics
                .iter()
                .filter_map(|(name, _)| self.image.topics.id_of(name));
            if named.any(|topic_id| lists.initializing.contains_key(&topic_id)) {
                state_epoch = state_epoch.saturating_add(1);
                records.push(records::group_epoch(group_id, state_epoch, group.metadata_hash()));
            }
        }
        let (mut start_offsets, mut any_topic_exists) = (BTreeMap::new(), false);
        for (name, partitions) in topics {
            let Some(topic) = self.image.topics.by_name(name) else {
                continue;
            };
            any_topic_exists = true;
            for (partition, start_offset) in partitions {
                if topic.partitions.contains_key(partition) {
                    lists.begin_initializing(topic.id, name, *partition);
                    start_offsets.insert((topic.id, *partition), *start_offset);
                }
            }
        }
        // If the group does not exist, the replay of this record creates it.
        if any_topic_exists {
            records.push(records::state_partitions(group_id, &lists));
        }
        let initialization = Initialization {
            state_epoch,
            start_offsets,
        };
        Ok(GroupOutcome::with_records(records, initialization))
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
        let mut lists = group.state_partitions().clone();
        for (topic_id, partition) in initialized {
            lists.end_initializing(*topic_id, *partition);
        }
        let mut records = group.records_for_lists(&lists);
        if let Some(epoch) = fencing_epoch
            && epoch > group.group_epoch()
        {
            records.push(records::group_epoch(group_id, epoch, group.metadata_hash()));
        }
        Ok(GroupOutcome::with_records(records, ()))
    }

    /// Lists the topics with these names as deleting, or with `None` all topics that may have state.
    pub(super) fn begin_deletion(
        &self,
        group_id: &StrBytes,
        names: Option<&[StrBytes]>,
    ) -> Result<GroupOutcome<Deletion>, ApiError> {
        let group = self.known_group::<ShareGroup>(group_id)?;
        group.check_is_empty()?;
        let listed = group.state_partitions().topics();
        let (chosen, refused) = match names {
            Some(names) => self.choose_or_refuse(names, &listed),
            None => (listed, Vec::new()),
        };
        let mut topics = BTreeMap::new();
        let mut lists = group.state_partitions().clone();
        for (topic_id, name) in chosen {
            // A deleted topic gets 0 partitions here, because the share coordinators delete its state by
            // themselves.
            let topic = self.image.topics.by_id(topic_id);
            let partition_count = topic.map_or(0, |topic| topic.partitions.len() as i32);
            topics.insert(topic_id, (name.clone(), partition_count));
            lists.begin_deleting(topic_id, name);
        }
        Ok(GroupOutcome::with_records(
            group.records_for_lists(&lists),
            Deletion { topics, refused },
        ))
    }

    /// Returns those of the named topics that are `listed`, and then the others, each with its error.
    fn choose_or_refuse(
        &self,
        names: &[StrBytes],
        listed: &BTreeMap<Uuid, StrBytes>,
    ) -> (BTreeMap<Uuid, StrBytes>, Vec<(StrBytes, ApiError)>) {
        let (mut chosen, mut refused) = (BTreeMap::new(), Vec::new());
        for name in names {
            match self.image.topics.id_of(name) {
                Some(topic_id) if listed.contains_key(&topic_id) => {
                    chosen.insert(topic_id, name.clone());
                }
                Some(_) => {
                    let message = "There is no offset information to delete.";
                    refused.push((
                        name.clone(),
                        ApiError::new(ErrorCode::UnknownTopicOrPartition, message),
                    ));
                }
                None => refused.push((name.clone(), ErrorCode::UnknownTopicOrPartition.into())),
            }
        }
        (chosen, refused)
    }

    pub(super) fn end_deletion(
        &self,
        group_id: &StrBytes,
        deleted: &[Uuid],
    ) -> Result<GroupOutcome<()>, ApiError> {
        let group = self.known_group::<ShareGroup>(group_id)?;
        let mut lists = group.state_partitions().clone();
        for topic_id in deleted {
            lists.deleting.remove(topic_id);
        }
        Ok(GroupOutcome::with_records(group.records_for_lists(&lists), ()))
    }

    /// The records that take deleted topics out of the lists of all share groups.
    pub(in crate::group) fn share_groups_without(&self, topics: &[DeletedTopic]) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        for group in self.groups.values().filter_map(ShareGroup::of) {
            let mut lists = group.state_partitions().clone();
            for topic in topics {
                lists.forget(topic.id);
            }
            records.extend(group.records_for_lists(&lists));
        }
        records
    }

    /// A group that does not exist, or is of another kind, has none.
    pub(super) fn initialized_partitions(&self, group_id: &StrBytes) -> TopicPartitions {
        let Some(group) = self.group::<ShareGroup>(group_id) else {
            return TopicPartitions::new();
        };
        let topics = group.state_partitions().initialized.iter();
        topics
            .map(|(topic_id, topic)| (*topic_id, topic.partitions.clone()))
            .collect()
    }
}

#[cfg(test)]
#[path = "state_steps_test.rs"]
mod state_steps_test;
