//! Writes and reads the records of consumer groups, in the versions that Kafka 4.4 writes. Pure.

use std::sync::Arc;

use super::group::{ConsumerGroup, GroupChange, ResolvedRegex};
use super::member::{ConsumerMember, to_record};
use crate::group::assignor::TopicPartitions;
use crate::group::membership::MembershipChange;
use crate::group::owned;
use crate::group::records::GroupRecord;
use kavka_protocol::StrBytes;
use kavka_protocol::records::group::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use kavka_protocol::records::group::consumer_group_target_assignment_member_value::TopicPartition;
use kavka_protocol::records::group::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupMemberMetadataKey, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey,
    ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey, ConsumerGroupRegularExpressionKey,
    ConsumerGroupRegularExpressionValue, ConsumerGroupTargetAssignmentMemberKey,
    ConsumerGroupTargetAssignmentMemberValue, ConsumerGroupTargetAssignmentMetadataKey,
    ConsumerGroupTargetAssignmentMetadataValue, GroupRecordKey, GroupRecordValue,
};

pub(crate) fn member_metadata(group_id: &StrBytes, member: &ConsumerMember) -> GroupRecord {
    let classic = member.classic.as_ref().map(|classic| ClassicMemberMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        supported_protocols: classic
            .protocols
            .iter()
            .map(|protocol| ClassicProtocol {
                name: protocol.name.clone(),
                metadata: protocol.metadata.clone(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    });
    let value = ConsumerGroupMemberMetadataValue {
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.subscribed_topic_names.iter().cloned().collect(),
        subscribed_topic_regex: member.subscribed_topic_regex.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: member.server_assignor.clone(),
        classic_member_metadata: classic,
        ..Default::default()
    };
    GroupRecord::new(member_metadata_key(group_id, &member.member_id), value)
}

fn member_metadata_key(group_id: &StrBytes, member_id: &StrBytes) -> ConsumerGroupMemberMetadataKey {
    ConsumerGroupMemberMetadataKey {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
    }
}

pub(crate) fn group_epoch(group_id: &StrBytes, epoch: i32, metadata_hash: i64) -> GroupRecord {
    let key = ConsumerGroupMetadataKey {
        group_id: group_id.clone(),
    };
    let value = ConsumerGroupMetadataValue {
        epoch,
        metadata_hash,
        ..Default::default()
    };
    GroupRecord::new(key, value)
}

pub(crate) fn group_epoch_tombstone(group_id: &StrBytes) -> GroupRecord {
    GroupRecord::tombstone(ConsumerGroupMetadataKey {
        group_id: group_id.clone(),
    })
}

/// Deletes a record that only Kafka before 4.1 writes. Its key calls it partition metadata. A group notes
/// only whether it has one, through `GroupChange::SubscriptionMetadata`.
pub(crate) fn subscription_metadata_tombstone(group_id: &StrBytes) -> GroupRecord {
    GroupRecord::tombstone(ConsumerGroupPartitionMetadataKey {
        group_id: group_id.clone(),
    })
}

pub(crate) fn target_metadata(group_id: &StrBytes, assignment_epoch: i32, timestamp_ms: i64) -> GroupRecord {
    let key = ConsumerGroupTargetAssignmentMetadataKey {
        group_id: group_id.clone(),
    };
    let value = ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp: timestamp_ms,
        ..Default::default()
    };
    GroupRecord::new(key, value)
}

pub(crate) fn target_metadata_tombstone(group_id: &StrBytes) -> GroupRecord {
    GroupRecord::tombstone(ConsumerGroupTargetAssignmentMetadataKey {
        group_id: group_id.clone(),
    })
}

fn target_key(group_id: &StrBytes, member_id: &StrBytes) -> ConsumerGroupTargetAssignmentMemberKey {
    ConsumerGroupTargetAssignmentMemberKey {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
    }
}

pub fn target(group_id: &StrBytes, member_id: &StrBytes, partitions: &TopicPartitions) -> GroupRecord {
    let topics = partitions.iter().map(|(topic_id, partitions)| TopicPartition {
        topic_id: *topic_id,
        partitions: partitions.iter().copied().collect(),
        ..Default::default()
    });
    let value = ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: topics.collect(),
        ..Default::default()
    };
    GroupRecord::new(target_key(group_id, member_id), value)
}

fn current_assignment_key(
    group_id: &StrBytes,
    member_id: &StrBytes,
) -> ConsumerGroupCurrentMemberAssignmentKey {
    ConsumerGroupCurrentMemberAssignmentKey {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
    }
}

pub(crate) fn current_assignment(group_id: &StrBytes, member: &ConsumerMember) -> GroupRecord {
    let value = ConsumerGroupCurrentMemberAssignmentValue {
        member_epoch: member.member_epoch,
        previous_member_epoch: member.previous_member_epoch,
        state: member.state as i8,
        assigned_partitions: to_record(&member.assigned),
        partitions_pending_revocation: to_record(&member.pending_revocation),
        ..Default::default()
    };
    GroupRecord::new(current_assignment_key(group_id, &member.member_id), value)
}

fn regex_key(group_id: &StrBytes, regex: &StrBytes) -> ConsumerGroupRegularExpressionKey {
    ConsumerGroupRegularExpressionKey {
        group_id: group_id.clone(),
        regular_expression: regex.clone(),
    }
}

pub(crate) fn regular_expression(
    group_id: &StrBytes,
    regex: &StrBytes,
    resolved: &ResolvedRegex,
) -> GroupRecord {
    let value = ConsumerGroupRegularExpressionValue {
        topics: resolved.topics.iter().cloned().collect(),
        version: resolved.version,
        timestamp: resolved.timestamp_ms,
        ..Default::default()
    };
    GroupRecord::new(regex_key(group_id, regex), value)
}

pub(crate) fn regular_expression_tombstone(group_id: &StrBytes, regex: &StrBytes) -> GroupRecord {
    GroupRecord::tombstone(regex_key(group_id, regex))
}

/// Kafka requires this order when it replays the tombstones.
pub(crate) fn member_tombstones(group_id: &StrBytes, member_id: &StrBytes) -> [GroupRecord; 3] {
    [
        GroupRecord::tombstone(current_assignment_key(group_id, member_id)),
        GroupRecord::tombstone(target_key(group_id, member_id)),
        GroupRecord::tombstone(member_metadata_key(group_id, member_id)),
    ]
}

/// The records that delete the group. `renamed` has the old and the new id of a static member that the same
/// operation has just replaced. `group` still shows the old id, but the tombstones must name the new one.
pub(crate) fn group_tombstones(
    group: &ConsumerGroup,
    renamed: Option<(&StrBytes, &StrBytes)>,
) -> Vec<GroupRecord> {
    let group_id = group.group_id();
    let member_ids = || {
        group.members().keys().map(|member_id| match renamed {
            Some((old, new)) if old == member_id => new,
            _ => member_id,
        })
    };
    // Each member has three records, and so has the group itself, apart from its regular expressions.
    let mut records = Vec::with_capacity(3 * group.len() + 3);
    records.extend(member_ids().map(|id| GroupRecord::tombstone(current_assignment_key(group_id, id))));
    records.extend(member_ids().map(|id| GroupRecord::tombstone(target_key(group_id, id))));
    records.push(target_metadata_tombstone(group_id));
    records.extend(member_ids().map(|id| GroupRecord::tombstone(member_metadata_key(group_id, id))));
    let regexes = group.regexes().keys();
    records.extend(regexes.map(|regex| regular_expression_tombstone(group_id, regex)));
    records.push(subscription_metadata_tombstone(group_id));
    records.push(group_epoch_tombstone(group_id));
    records
}

/// All records of a group that was just upgraded from the classic protocol.
pub(crate) fn whole_group(group: &ConsumerGroup) -> Vec<GroupRecord> {
    let group_id = group.group_id();
    let members = || group.members().values();
    // Each member has three records, and the group itself has two.
    let mut records = Vec::with_capacity(3 * group.len() + 2);
    records.extend(members().map(|member| member_metadata(group_id, member)));
    records.push(group_epoch(group_id, group.group_epoch(), group.metadata_hash()));
    let targets = group.targets().iter();
    records.extend(targets.map(|(member_id, partitions)| target(group_id, member_id, partitions)));
    records.push(target_metadata(
        group_id,
        group.assignment_epoch(),
        group.assignment_timestamp_ms(),
    ));
    records.extend(members().map(|member| current_assignment(group_id, member)));
    records
}

/// Translates a record into the change that it makes to `group`, if it makes one.
pub(crate) fn change_of(
    group: &ConsumerGroup,
    key: &GroupRecordKey,
    value: Option<&GroupRecordValue>,
) -> Option<GroupChange> {
    match value {
        Some(value) => change_of_value(group, key, value),
        None => change_of_tombstone(group, key),
    }
}

/// A tombstone removes what its key names.
fn change_of_tombstone(group: &ConsumerGroup, key: &GroupRecordKey) -> Option<GroupChange> {
    use GroupRecordKey as Key;
    Some(match key {
        Key::ConsumerGroupPartitionMetadata(_) => GroupChange::SubscriptionMetadata(false),
        Key::ConsumerGroupMemberMetadata(key) => MembershipChange::Member(owned(&key.member_id), None).into(),
        Key::ConsumerGroupTargetAssignmentMetadata(_) => {
            let (no_assignment_epoch, no_timestamp_ms) = (-1, 0);
            MembershipChange::TargetMetadata(no_assignment_epoch, no_timestamp_ms).into()
        }
        Key::ConsumerGroupTargetAssignmentMember(key) => {
            MembershipChange::Target(owned(&key.member_id), None).into()
        }
        // An unknown member has no assignment to forget, and `edit_member` would create that member.
        Key::ConsumerGroupCurrentMemberAssignment(key) if group.member(&key.member_id).is_some() => {
            edit_member(group, &key.member_id, ConsumerMember::forget_assignment)
        }
        Key::ConsumerGroupRegularExpression(key) => GroupChange::Regex(owned(&key.regular_expression), None),
        _ => return None,
    })
}

/// The change that replaces a member by an edited copy. An unknown member starts as a new one.
fn edit_member(
    group: &ConsumerGroup,
    member_id: &StrBytes,
    edit: impl FnOnce(&mut ConsumerMember),
) -> GroupChange {
    let mut member = group.member_or_new(member_id);
    edit(&mut member);
    MembershipChange::Member(member.member_id.clone(), Some(Arc::new(member))).into()
}

fn change_of_value(
    group: &ConsumerGroup,
    key: &GroupRecordKey,
    value: &GroupRecordValue,
) -> Option<GroupChange> {
    use {GroupRecordKey as Key, GroupRecordValue as Value};
    Some(match (key, value) {
        (_, Value::ConsumerGroupMetadata(value)) => {
            MembershipChange::Epoch(value.epoch, value.metadata_hash).into()
        }
        (Key::ConsumerGroupPartitionMetadata(_), _) => GroupChange::SubscriptionMetadata(true),
        (_, Value::ConsumerGroupTargetAssignmentMetadata(value)) => {
            MembershipChange::TargetMetadata(value.assignment_epoch, value.assignment_timestamp).into()
        }
        (Key::ConsumerGroupMemberMetadata(key), Value::ConsumerGroupMemberMetadata(value)) => {
            edit_member(group, &key.member_id, |member| member.update_metadata(value))
        }
        (
            Key::ConsumerGroupCurrentMemberAssignment(key),
            Value::ConsumerGroupCurrentMemberAssignment(value),
        ) => edit_member(group, &key.member_id, |member| member.update_assignment(value)),
        (
            Key::ConsumerGroupTargetAssignmentMember(key),
            Value::ConsumerGroupTargetAssignmentMember(value),
        ) => {
            let topics = value.topic_partitions.iter();
            let topics = topics.map(|topic| (topic.topic_id, topic.partitions.iter().copied().collect()));
            MembershipChange::Target(owned(&key.member_id), Some(Arc::new(topics.collect()))).into()
        }
        (Key::ConsumerGroupRegularExpression(key), Value::ConsumerGroupRegularExpression(value)) => {
            let resolved = ResolvedRegex {
                topics: value.topics.iter().map(owned).collect(),
                version: value.version,
                timestamp_ms: value.timestamp,
            };
            GroupChange::Regex(owned(&key.regular_expression), Some(Arc::new(resolved)))
        }
        _ => return None,
    })
}
