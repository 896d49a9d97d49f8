//! The records of share groups (types 10 to 15): how they are built, and what they change. Pure.
//!
//! A member's current assignment is what it has now. The state partitions are those that have state.

use std::sync::Arc;

use uuid::Uuid;

use super::group::{ShareGroup, ShareGroupChange, ShareMember};
use super::state_partitions::{StatePartitions, StateTopic, StateTopics};
use crate::group::assignor::TopicPartitions;
use crate::group::membership::{LEAVE_GROUP_MEMBER_EPOCH, MembershipChange};
use crate::group::owned;
use crate::group::records::GroupRecord;
use kavka_protocol::StrBytes;
use kavka_protocol::records::group::share_group_current_member_assignment_value::TopicPartitions as AssignedTopic;
use kavka_protocol::records::group::share_group_state_partition_metadata_value::{
    TopicInfo, TopicPartitionsInfo,
};
use kavka_protocol::records::group::share_group_target_assignment_member_value::TopicPartition as TargetTopic;
use kavka_protocol::records::group::{
    GroupRecordKey, GroupRecordValue, ShareGroupCurrentMemberAssignmentKey,
    ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue,
    ShareGroupMetadataKey, ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue,
};

/// Builds a key from clones of the variables that are named like its fields.
macro_rules! key {
    ($key:ident, $($field:ident),*) => {
        $key { $($field: $field.clone()),* }
    };
}

pub(crate) fn group_epoch(group_id: &StrBytes, epoch: i32, metadata_hash: i64) -> GroupRecord {
    let value = ShareGroupMetadataValue {
        epoch,
        metadata_hash,
        ..Default::default()
    };
    GroupRecord::new(key!(ShareGroupMetadataKey, group_id), value)
}

pub(crate) fn member_metadata(group_id: &StrBytes, member: &ShareMember) -> GroupRecord {
    let member_id = &member.member_id;
    let value = ShareGroupMemberMetadataValue {
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.subscribed_topic_names.iter().cloned().collect(),
        ..Default::default()
    };
    GroupRecord::new(key!(ShareGroupMemberMetadataKey, group_id, member_id), value)
}

pub(crate) fn current_assignment(group_id: &StrBytes, member: &ShareMember) -> GroupRecord {
    let member_id = &member.member_id;
    let topics = member
        .assigned
        .iter()
        .map(|(topic_id, partitions)| AssignedTopic {
            topic_id: *topic_id,
            partitions: partitions.iter().copied().collect(),
            ..Default::default()
        });
    let value = ShareGroupCurrentMemberAssignmentValue {
        member_epoch: member.member_epoch,
        previous_member_epoch: member.previous_member_epoch,
        assigned_partitions: topics.collect(),
        ..Default::default()
    };
    GroupRecord::new(
        key!(ShareGroupCurrentMemberAssignmentKey, group_id, member_id),
        value,
    )
}

pub fn target(group_id: &StrBytes, member_id: &StrBytes, target: &TopicPartitions) -> GroupRecord {
    let topics = target.iter().map(|(topic_id, partitions)| TargetTopic {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    let value = ShareGroupTargetAssignmentMemberValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    };
    GroupRecord::new(
        key!(ShareGroupTargetAssignmentMemberKey, group_id, member_id),
        value,
    )
}

pub(crate) fn target_metadata(
    group_id: &StrBytes,
    assignment_epoch: i32,
    assignment_timestamp: i64,
) -> GroupRecord {
    let value = ShareGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp,
        ..Default::default()
    };
    GroupRecord::new(key!(ShareGroupTargetAssignmentMetadataKey, group_id), value)
}

pub(crate) fn state_partitions(group_id: &StrBytes, state: &StatePartitions) -> GroupRecord {
    let deleting = state.deleting.iter().map(|(topic_id, name)| TopicInfo {
        topic_id: *topic_id,
        topic_name: name.clone(),
        ..Default::default()
    });
    let value = ShareGroupStatePartitionMetadataValue {
        initializing_topics: infos_of(&state.initializing),
        initialized_topics: infos_of(&state.initialized),
        deleting_topics: deleting.collect(),
        ..Default::default()
    };
    GroupRecord::new(key!(ShareGroupStatePartitionMetadataKey, group_id), value)
}

fn infos_of(topics: &StateTopics) -> Vec<TopicPartitionsInfo> {
    let infos = topics.iter().map(|(topic_id, topic)| TopicPartitionsInfo {
        topic_id: *topic_id,
        topic_name: topic.name.clone(),
        partitions: topic.partitions.iter().copied().collect(),
        ..Default::default()
    });
    infos.collect()
}

/// Apache Kafka loads these only in this order.
pub(crate) fn member_tombstones(group_id: &StrBytes, member_id: &StrBytes) -> [GroupRecord; 3] {
    [
        GroupRecord::tombstone(key!(ShareGroupCurrentMemberAssignmentKey, group_id, member_id)),
        GroupRecord::tombstone(key!(ShareGroupTargetAssignmentMemberKey, group_id, member_id)),
        GroupRecord::tombstone(key!(ShareGroupMemberMetadataKey, group_id, member_id)),
    ]
}

/// The group must be empty.
pub(crate) fn group_tombstones(group: &ShareGroup) -> Vec<GroupRecord> {
    let group_id = group.group_id();
    vec![
        GroupRecord::tombstone(key!(ShareGroupTargetAssignmentMetadataKey, group_id)),
        GroupRecord::tombstone(key!(ShareGroupStatePartitionMetadataKey, group_id)),
        GroupRecord::tombstone(key!(ShareGroupMetadataKey, group_id)),
    ]
}

/// Translates a record into the change that it makes to `group`, if it makes one. A tombstone has no `value`.
pub(crate) fn change_of(
    group: &ShareGroup,
    key: &GroupRecordKey,
    value: Option<&GroupRecordValue>,
) -> Option<ShareGroupChange> {
    use {GroupRecordKey as Key, GroupRecordValue as Value};
    let change = match (key, value) {
        (_, Some(Value::ShareGroupStatePartitionMetadata(value))) => {
            let state = Arc::new(state_partitions_of(value));
            return Some(ShareGroupChange::StatePartitions(state));
        }
        (Key::ShareGroupStatePartitionMetadata(_), None) => {
            return Some(ShareGroupChange::StatePartitions(Arc::default()));
        }
        (_, Some(Value::ShareGroupMetadata(value))) => {
            MembershipChange::Epoch(value.epoch, value.metadata_hash)
        }
        (_, Some(Value::ShareGroupTargetAssignmentMetadata(value))) => {
            MembershipChange::TargetMetadata(value.assignment_epoch, value.assignment_timestamp)
        }
        // A group without a target has the assignment epoch -1 and no timestamp.
        (Key::ShareGroupTargetAssignmentMetadata(_), None) => MembershipChange::TargetMetadata(-1, 0),
        (
            Key::ShareGroupTargetAssignmentMember(key),
            Some(Value::ShareGroupTargetAssignmentMember(value)),
        ) => {
            let topics = value.topic_partitions.iter();
            let target = partitions_of(topics.map(|topic| (topic.topic_id, &topic.partitions)));
            MembershipChange::Target(owned(&key.member_id), Some(target))
        }
        (Key::ShareGroupTargetAssignmentMember(key), None) => {
            MembershipChange::Target(owned(&key.member_id), None)
        }
        (Key::ShareGroupMemberMetadata(key), None) => MembershipChange::Member(owned(&key.member_id), None),
        _ => {
            let member = member_after(group, key, value)?;
            MembershipChange::Member(member.member_id.clone(), Some(Arc::new(member)))
        }
    };
    Some(ShareGroupChange::Membership(change))
}

/// A member has two records, its metadata and its current assignment. Returns the member as it is after one
/// of them, or `None` for any other record.
fn member_after(
    group: &ShareGroup,
    key: &GroupRecordKey,
    value: Option<&GroupRecordValue>,
) -> Option<ShareMember> {
    use {GroupRecordKey as Key, GroupRecordValue as Value};
    Some(match (key, value) {
        (Key::ShareGroupMemberMetadata(key), Some(Value::ShareGroupMemberMetadata(value))) => ShareMember {
            rack_id: value.rack_id.as_ref().map(owned),
            client_id: owned(&value.client_id),
            client_host: owned(&value.client_host),
            subscribed_topic_names: Arc::new(value.subscribed_topic_names.iter().map(owned).collect()),
            ..group.member_or_new(&key.member_id)
        },
        (
            Key::ShareGroupCurrentMemberAssignment(key),
            Some(Value::ShareGroupCurrentMemberAssignment(value)),
        ) => {
            let topics = value.assigned_partitions.iter();
            ShareMember {
                member_epoch: value.member_epoch,
                previous_member_epoch: value.previous_member_epoch,
                assigned: partitions_of(topics.map(|topic| (topic.topic_id, &topic.partitions))),
                ..group.member_or_new(&key.member_id)
            }
        }
        // This tombstone precedes that of the member. It changes nothing if the member is unknown.
        (Key::ShareGroupCurrentMemberAssignment(key), None) => ShareMember {
            member_epoch: LEAVE_GROUP_MEMBER_EPOCH,
            previous_member_epoch: LEAVE_GROUP_MEMBER_EPOCH,
            assigned: Arc::default(),
            ..(**group.member(&key.member_id)?).clone()
        },
        _ => return None,
    })
}

fn partitions_of<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> Arc<TopicPartitions> {
    let topics = topics.filter(|(_, partitions)| !partitions.is_empty());
    Arc::new(
        topics
            .map(|(topic_id, partitions)| (topic_id, partitions.iter().copied().collect()))
            .collect(),
    )
}

fn state_partitions_of(value: &ShareGroupStatePartitionMetadataValue) -> StatePartitions {
    let deleting = value.deleting_topics.iter();
    StatePartitions {
        initializing: state_topics_of(&value.initializing_topics),
        initialized: state_topics_of(&value.initialized_topics),
        deleting: deleting
            .map(|info| (info.topic_id, owned(&info.topic_name)))
            .collect(),
    }
}

fn state_topics_of(infos: &[TopicPartitionsInfo]) -> StateTopics {
    let topic_of = |info: &TopicPartitionsInfo| StateTopic {
        name: owned(&info.topic_name),
        partitions: info.partitions.iter().copied().collect(),
    };
    infos.iter().map(|info| (info.topic_id, topic_of(info))).collect()
}

#[cfg(test)]
#[path = "records_test.rs"]
mod records_test;
