//! Writes and reads the records of streams groups, as Kafka 4.4 does. Pure.
//!
//! A member holds the tasks that it is assigned now or has yet to revoke. Records have a list of tasks for
//! each role, in the order of `TaskRole::ALL`: active, standby and warm-up. `by_subtopology` makes such a
//! list, with one entry for each subtopology.

use std::sync::Arc;

use super::group::{EpochDetails, StreamsChange, StreamsGroup};
use super::member::{StreamsMember, StreamsMemberState};
use super::tasks::{TaskEpochs, TaskRole, Tasks, by_subtopology, tasks_of};
use super::topology::StreamsTopology;
use crate::group::membership::{LEAVE_GROUP_MEMBER_EPOCH, MembershipChange};
use crate::group::owned;
use crate::group::records::GroupRecord;
use kavka_protocol::StrBytes;
use kavka_protocol::records::group::streams_group_current_member_assignment_value::TaskIds as HeldTaskIds;
use kavka_protocol::records::group::streams_group_member_metadata_value::{Endpoint, KeyValue};
use kavka_protocol::records::group::streams_group_metadata_value::LastAssignmentConfig;
use kavka_protocol::records::group::streams_group_target_assignment_member_value::TaskIds as TargetTaskIds;
use kavka_protocol::records::group::{
    GroupRecordKey, GroupRecordValue, StreamsGroupCurrentMemberAssignmentKey,
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue,
    StreamsGroupMetadataKey, StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey, StreamsGroupTopologyValue,
};

pub(crate) fn member_metadata(group_id: &StrBytes, member: &StreamsMember) -> GroupRecord {
    let tags = member.client_tags.iter().map(|(key, value)| KeyValue {
        key: key.clone(),
        value: value.clone(),
        ..Default::default()
    });
    let endpoint = member.user_endpoint.clone().map(|(host, port)| Endpoint {
        host,
        port,
        ..Default::default()
    });
    let value = StreamsGroupMemberMetadataValue {
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        topology_epoch: member.topology_epoch,
        process_id: member.process_id.clone(),
        user_endpoint: endpoint,
        client_tags: tags.collect(),
        ..Default::default()
    };
    let (group_id, member_id) = (group_id.clone(), member.member_id.clone());
    GroupRecord::new(StreamsGroupMemberMetadataKey { group_id, member_id }, value)
}

pub(crate) fn group_epoch(
    group_id: &StrBytes,
    epoch: i32,
    metadata_hash: i64,
    details: &EpochDetails,
) -> GroupRecord {
    let configs = details
        .assignment_configs
        .iter()
        .map(|(key, value)| LastAssignmentConfig {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        });
    let value = StreamsGroupMetadataValue {
        epoch,
        metadata_hash,
        validated_topology_epoch: details.validated_topology_epoch,
        last_assignment_configs: Some(configs.collect()),
        stored_description_topology_epoch: details.stored_description_epoch,
        failed_description_topology_epoch: details.failed_description_epoch,
        ..Default::default()
    };
    let group_id = group_id.clone();
    GroupRecord::new(StreamsGroupMetadataKey { group_id }, value)
}

pub fn topology(group_id: &StrBytes, value: StreamsGroupTopologyValue) -> GroupRecord {
    let group_id = group_id.clone();
    GroupRecord::new(StreamsGroupTopologyKey { group_id }, value)
}

pub(crate) fn target_metadata(group_id: &StrBytes, assignment_epoch: i32, timestamp_ms: i64) -> GroupRecord {
    let value = StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp: timestamp_ms,
        ..Default::default()
    };
    let group_id = group_id.clone();
    GroupRecord::new(StreamsGroupTargetAssignmentMetadataKey { group_id }, value)
}

pub fn target(group_id: &StrBytes, member_id: &StrBytes, tasks: &Tasks) -> GroupRecord {
    let [active_tasks, standby_tasks, warmup_tasks] = TaskRole::ALL.map(|role| {
        by_subtopology(tasks, role, |subtopology_id, partitions| TargetTaskIds {
            subtopology_id,
            partitions,
            ..Default::default()
        })
    });
    let value = StreamsGroupTargetAssignmentMemberValue {
        active_tasks,
        standby_tasks,
        warmup_tasks,
        ..Default::default()
    };
    let (group_id, member_id) = (group_id.clone(), member_id.clone());
    GroupRecord::new(
        StreamsGroupTargetAssignmentMemberKey { group_id, member_id },
        value,
    )
}

pub(crate) fn current_assignment(group_id: &StrBytes, member: &StreamsMember) -> GroupRecord {
    let [active_tasks, standby_tasks, warmup_tasks] = held_task_ids(&member.assigned);
    let [active, standby, warmup] = held_task_ids(&member.pending_revocation);
    let value = StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: member.member_epoch,
        previous_member_epoch: member.previous_member_epoch,
        state: member.state as i8,
        active_tasks,
        standby_tasks,
        warmup_tasks,
        active_tasks_pending_revocation: active,
        standby_tasks_pending_revocation: standby,
        warmup_tasks_pending_revocation: warmup,
        ..Default::default()
    };
    let (group_id, member_id) = (group_id.clone(), member.member_id.clone());
    GroupRecord::new(
        StreamsGroupCurrentMemberAssignmentKey { group_id, member_id },
        value,
    )
}

/// The active, the standby and the warm-up tasks. Only the active ones are written with their epochs.
fn held_task_ids(tasks: &TaskEpochs) -> [Vec<HeldTaskIds>; 3] {
    let mut lists = TaskRole::ALL.map(|role| {
        by_subtopology(tasks.keys(), role, |subtopology_id, partitions| HeldTaskIds {
            subtopology_id,
            partitions,
            ..Default::default()
        })
    });
    // The map is sorted by role first, so its values begin with the epochs of the active tasks, in the order
    // of their list. Each entry of that list takes as many epochs as it has tasks.
    let [active_list, _, _] = &mut lists;
    let mut epochs = tasks.values().copied();
    for active in active_list {
        active.assignment_epochs = Some(epochs.by_ref().take(active.partitions.len()).collect());
    }
    lists
}

/// Kafka requires this order when it replays the tombstones.
pub(crate) fn member_tombstones(group_id: &StrBytes, member_id: &StrBytes) -> [GroupRecord; 3] {
    let assignment_key = StreamsGroupCurrentMemberAssignmentKey {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
    };
    let target_key = StreamsGroupTargetAssignmentMemberKey {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
    };
    let metadata_key = StreamsGroupMemberMetadataKey {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
    };
    [
        GroupRecord::tombstone(assignment_key),
        GroupRecord::tombstone(target_key),
        GroupRecord::tombstone(metadata_key),
    ]
}

/// Deletes a group without members.
pub(crate) fn group_tombstones(group_id: &StrBytes) -> Vec<GroupRecord> {
    let id = || group_id.clone();
    vec![
        GroupRecord::tombstone(StreamsGroupTargetAssignmentMetadataKey { group_id: id() }),
        GroupRecord::tombstone(StreamsGroupMetadataKey { group_id: id() }),
        GroupRecord::tombstone(StreamsGroupTopologyKey { group_id: id() }),
    ]
}

/// Translates a record into the change that it makes to `group`, if it makes one. A tombstone has no `value`.
pub(crate) fn change_of(
    group: &StreamsGroup,
    key: &GroupRecordKey,
    value: Option<&GroupRecordValue>,
) -> Option<StreamsChange> {
    use {GroupRecordKey as Key, GroupRecordValue as Value};
    match (key, value) {
        (_, Some(Value::StreamsGroupMetadata(value))) => Some(epoch_change(value)),
        (_, Some(Value::StreamsGroupTopology(value))) => {
            let topology = Arc::new(StreamsTopology::from_record(value));
            Some(StreamsChange::Topology(Some(topology)))
        }
        (Key::StreamsGroupTopology(_), None) => Some(StreamsChange::Topology(None)),
        _ => membership_change(group, key, value).map(StreamsChange::Membership),
    }
}

/// The change that a record of a member or of a target makes.
fn membership_change(
    group: &StreamsGroup,
    key: &GroupRecordKey,
    value: Option<&GroupRecordValue>,
) -> Option<MembershipChange<StreamsMember>> {
    use {GroupRecordKey as Key, GroupRecordValue as Value};
    let change = match (key, value) {
        (_, Some(Value::StreamsGroupTargetAssignmentMetadata(value))) => {
            MembershipChange::TargetMetadata(value.assignment_epoch, value.assignment_timestamp)
        }
        // A group without a target has the assignment epoch -1 and no timestamp.
        (Key::StreamsGroupTargetAssignmentMetadata(_), None) => MembershipChange::TargetMetadata(-1, 0),
        (Key::StreamsGroupMemberMetadata(key), Some(Value::StreamsGroupMemberMetadata(value))) => {
            edited_member(group, &key.member_id, |member| read_metadata(member, value))
        }
        (Key::StreamsGroupMemberMetadata(key), None) => MembershipChange::Member(owned(&key.member_id), None),
        (
            Key::StreamsGroupCurrentMemberAssignment(key),
            Some(Value::StreamsGroupCurrentMemberAssignment(value)),
        ) => edited_member(group, &key.member_id, |member| read_assignment(member, value)),
        (Key::StreamsGroupCurrentMemberAssignment(key), None) if group.member(&key.member_id).is_some() => {
            edited_member(group, &key.member_id, forget_assignment)
        }
        (
            Key::StreamsGroupTargetAssignmentMember(key),
            Some(Value::StreamsGroupTargetAssignmentMember(value)),
        ) => MembershipChange::Target(owned(&key.member_id), Some(Arc::new(read_target(value)))),
        (Key::StreamsGroupTargetAssignmentMember(key), None) => {
            MembershipChange::Target(owned(&key.member_id), None)
        }
        _ => return None,
    };
    Some(change)
}

/// The change that replaces a member, which may be new, by an edited copy.
fn edited_member(
    group: &StreamsGroup,
    member_id: &StrBytes,
    edit: impl FnOnce(&mut StreamsMember),
) -> MembershipChange<StreamsMember> {
    let mut member = group.member_or_new(member_id);
    edit(&mut member);
    MembershipChange::Member(member.member_id.clone(), Some(Arc::new(member)))
}

fn epoch_change(value: &StreamsGroupMetadataValue) -> StreamsChange {
    let configs = value.last_assignment_configs.iter().flatten();
    let details = EpochDetails {
        validated_topology_epoch: value.validated_topology_epoch,
        assignment_configs: configs
            .map(|config| (owned(&config.key), owned(&config.value)))
            .collect(),
        stored_description_epoch: value.stored_description_topology_epoch,
        failed_description_epoch: value.failed_description_topology_epoch,
    };
    StreamsChange::Epoch(MembershipChange::Epoch(value.epoch, value.metadata_hash), details)
}

fn read_target(value: &StreamsGroupTargetAssignmentMemberValue) -> Tasks {
    let mut tasks = Tasks::new();
    let lists = [&value.active_tasks, &value.standby_tasks, &value.warmup_tasks];
    for (role, list) in TaskRole::ALL.into_iter().zip(lists) {
        tasks.extend(
            list.iter()
                .flat_map(|ids| tasks_of(role, &ids.subtopology_id, &ids.partitions)),
        );
    }
    tasks
}

fn read_metadata(member: &mut StreamsMember, value: &StreamsGroupMemberMetadataValue) {
    member.instance_id = value.instance_id.as_ref().map(owned);
    member.rack_id = value.rack_id.as_ref().map(owned);
    member.client_id = owned(&value.client_id);
    member.client_host = owned(&value.client_host);
    member.rebalance_timeout_ms = value.rebalance_timeout_ms;
    member.topology_epoch = value.topology_epoch;
    member.process_id = owned(&value.process_id);
    member.user_endpoint = value
        .user_endpoint
        .as_ref()
        .map(|endpoint| (owned(&endpoint.host), endpoint.port));
    let tags = value.client_tags.iter();
    member.client_tags = Arc::new(tags.map(|tag| (owned(&tag.key), owned(&tag.value))).collect());
}

fn read_assignment(member: &mut StreamsMember, value: &StreamsGroupCurrentMemberAssignmentValue) {
    member.member_epoch = value.member_epoch;
    member.previous_member_epoch = value.previous_member_epoch;
    member.state = StreamsMemberState::from_value(value.state);
    let assigned = [&value.active_tasks, &value.standby_tasks, &value.warmup_tasks];
    let pending = [
        &value.active_tasks_pending_revocation,
        &value.standby_tasks_pending_revocation,
        &value.warmup_tasks_pending_revocation,
    ];
    member.assigned = Arc::new(read_held_tasks(assigned, value.member_epoch));
    member.pending_revocation = Arc::new(read_held_tasks(pending, value.member_epoch));
}

/// An active task has the epoch in which its member got it, and any other task has 0. Records of early
/// releases have no epoch for each task, so the member epoch stands in.
fn read_held_tasks(lists: [&Vec<HeldTaskIds>; 3], member_epoch: i32) -> TaskEpochs {
    let mut held = TaskEpochs::new();
    for (role, list) in TaskRole::ALL.into_iter().zip(lists) {
        for ids in list {
            let epochs = ids.assignment_epochs.as_ref();
            let epochs = epochs.filter(|epochs| epochs.len() == ids.partitions.len());
            let epoch_at = |index: usize| match role {
                TaskRole::Active => epochs.map_or(member_epoch, |epochs| epochs[index]),
                TaskRole::Standby | TaskRole::Warmup => 0,
            };
            let tasks = tasks_of(role, &ids.subtopology_id, &ids.partitions).enumerate();
            held.extend(tasks.map(|(index, task)| (task, epoch_at(index))));
        }
    }
    held
}

/// Applies the tombstone of the member's assignment, which precedes that of the member.
fn forget_assignment(member: &mut StreamsMember) {
    member.member_epoch = LEAVE_GROUP_MEMBER_EPOCH;
    member.previous_member_epoch = LEAVE_GROUP_MEMBER_EPOCH;
    member.assigned = Arc::default();
    member.pending_revocation = Arc::default();
}

#[cfg(test)]
#[path = "records_test.rs"]
mod records_test;
