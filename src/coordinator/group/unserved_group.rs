//! A share group (KIP-932) or a streams group (KIP-1071), whose protocols kavka does not serve. Pure.
//!
//! Such groups are found in logs that Apache Kafka wrote. Their records stay in the log. Just enough of them
//! is kept in memory to list the group, time out its members, expire its offsets and delete it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::records::GroupRecord;
use super::shard::GroupEffect;
use super::shard::timers::MemberDeadline;
use crate::coordinator::runtime::TimerEvent;
use crate::protocol::records::group::{
    GroupRecordKey, GroupRecordValue, ShareGroupTargetAssignmentMetadataValue,
    StreamsGroupTargetAssignmentMetadataValue,
};
use crate::protocol::{ErrorCode, StrBytes};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnservedKind {
    Share,
    Streams,
}

impl UnservedKind {
    /// Both the group type and the protocol type in ListGroups.
    pub fn name(self) -> &'static str {
        match self {
            UnservedKind::Share => "share",
            UnservedKind::Streams => "streams",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct UnservedMember {
    epoch: i32,
    state: i8,
}

#[derive(Debug, Clone, PartialEq)]
pub struct UnservedGroup {
    kind: UnservedKind,
    group_epoch: i32,
    assignment_epoch: i32,
    members: BTreeMap<StrBytes, UnservedMember>,
    /// The keys of the group's records, by deletion rank and encoded key.
    live: BTreeMap<(u8, Bytes), GroupRecordKey>,
    /// The record that has the group's epoch.
    metadata: Option<GroupRecord>,
}

/// Returns the kind and the id of the share or streams group that a record belongs to.
pub fn unserved_group_of(key: &GroupRecordKey) -> Option<(UnservedKind, &StrBytes)> {
    use UnservedKind::{Share, Streams};
    Some(match key {
        GroupRecordKey::ShareGroupMetadata(key) => (Share, &key.group_id),
        GroupRecordKey::ShareGroupMemberMetadata(key) => (Share, &key.group_id),
        GroupRecordKey::ShareGroupTargetAssignmentMetadata(key) => (Share, &key.group_id),
        GroupRecordKey::ShareGroupTargetAssignmentMember(key) => (Share, &key.group_id),
        GroupRecordKey::ShareGroupCurrentMemberAssignment(key) => (Share, &key.group_id),
        GroupRecordKey::ShareGroupStatePartitionMetadata(key) => (Share, &key.group_id),
        GroupRecordKey::StreamsGroupMetadata(key) => (Streams, &key.group_id),
        GroupRecordKey::StreamsGroupMemberMetadata(key) => (Streams, &key.group_id),
        GroupRecordKey::StreamsGroupTargetAssignmentMetadata(key) => (Streams, &key.group_id),
        GroupRecordKey::StreamsGroupTargetAssignmentMember(key) => (Streams, &key.group_id),
        GroupRecordKey::StreamsGroupCurrentMemberAssignment(key) => (Streams, &key.group_id),
        GroupRecordKey::StreamsGroupTopology(key) => (Streams, &key.group_id),
        _ => return None,
    })
}

const ASSIGNMENT_RANK: u8 = 1;
const GROUP_RANK: u8 = 2;

/// The records of one member, in the order in which they are deleted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MemberRecord {
    Current,
    Target,
    Metadata,
}

fn member_of(key: &GroupRecordKey) -> Option<(MemberRecord, &StrBytes)> {
    Some(match key {
        GroupRecordKey::ShareGroupCurrentMemberAssignment(key) => (MemberRecord::Current, &key.member_id),
        GroupRecordKey::StreamsGroupCurrentMemberAssignment(key) => (MemberRecord::Current, &key.member_id),
        GroupRecordKey::ShareGroupTargetAssignmentMember(key) => (MemberRecord::Target, &key.member_id),
        GroupRecordKey::StreamsGroupTargetAssignmentMember(key) => (MemberRecord::Target, &key.member_id),
        GroupRecordKey::ShareGroupMemberMetadata(key) => (MemberRecord::Metadata, &key.member_id),
        GroupRecordKey::StreamsGroupMemberMetadata(key) => (MemberRecord::Metadata, &key.member_id),
        _ => return None,
    })
}

/// A group's records are deleted in ascending rank: first those of members, last that of the group.
fn deletion_rank(key: &GroupRecordKey) -> u8 {
    match key {
        GroupRecordKey::ShareGroupMetadata(_) | GroupRecordKey::StreamsGroupMetadata(_) => GROUP_RANK,
        GroupRecordKey::ShareGroupTargetAssignmentMetadata(_)
        | GroupRecordKey::StreamsGroupTargetAssignmentMetadata(_) => ASSIGNMENT_RANK,
        _ => 0,
    }
}

impl UnservedGroup {
    pub fn new(kind: UnservedKind) -> Self {
        Self {
            kind,
            group_epoch: 0,
            assignment_epoch: 0,
            members: BTreeMap::new(),
            live: BTreeMap::new(),
            metadata: None,
        }
    }

    pub fn kind(&self) -> UnservedKind {
        self.kind
    }

    pub fn is_gone(&self) -> bool {
        self.live.is_empty()
    }

    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub fn state(&self) -> &'static str {
        if self.members.is_empty() {
            return "Empty";
        }
        if self.kind == UnservedKind::Share {
            return "Stable";
        }
        const STABLE: i8 = 1;
        let reconciled =
            |member: &UnservedMember| member.state == STABLE && member.epoch == self.assignment_epoch;
        if self.group_epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub fn replay(&mut self, record: GroupRecord) {
        let Ok(bytes) = record.key.encode() else { return };
        let (rank, member) = (deletion_rank(&record.key), member_of(&record.key));
        if rank == GROUP_RANK {
            self.metadata = Some(record.clone());
        }
        let Some((value, _)) = record.value else {
            self.live.remove(&(rank, bytes));
            if let Some((MemberRecord::Metadata, member_id)) = member {
                self.members.remove(member_id);
            }
            return;
        };
        let member = member.filter(|(kind, _)| *kind != MemberRecord::Target);
        let member = member.map(|(_, member_id)| self.members.entry(member_id.clone()).or_default());
        // A share group with members is always stable, so only a streams group needs its epochs.
        match (value, member) {
            (GroupRecordValue::StreamsGroupMetadata(value), _) => self.group_epoch = value.epoch,
            (GroupRecordValue::StreamsGroupTargetAssignmentMetadata(value), _) => {
                self.assignment_epoch = value.assignment_epoch
            }
            (GroupRecordValue::StreamsGroupCurrentMemberAssignment(value), Some(member)) => {
                (member.epoch, member.state) = (value.member_epoch, value.state);
            }
            _ => {}
        }
        self.live.insert((rank, bytes), record.key);
    }

    /// Returns a session timer for each member. All will expire, because their heartbeats are not served.
    pub fn session_timers(&self, group_id: &StrBytes) -> Vec<GroupEffect> {
        const KAFKA_DEFAULT_MS: i32 = 45_000;
        let timer = |id| MemberDeadline::Session.of(group_id, id).after(KAFKA_DEFAULT_MS);
        self.members.keys().map(timer).collect()
    }

    /// Returns the records that remove a member and raise the group epoch.
    pub fn fence(&self, member_id: &StrBytes) -> Vec<GroupRecord> {
        if !self.members.contains_key(member_id) {
            return Vec::new();
        }
        let mut keys: Vec<(MemberRecord, &GroupRecordKey)> = self
            .live
            .values()
            .filter_map(|key| Some((member_of(key)?, key)))
            .filter(|((_, owner), _)| *owner == member_id)
            .map(|((order, _), key)| (order, key))
            .collect();
        keys.sort_by_key(|(order, _)| *order);
        let keys = keys.into_iter().map(|(_, key)| key.clone());
        let mut records: Vec<_> = keys.map(GroupRecord::tombstone).collect();
        records.extend(self.next_epoch(self.members.len() == 1));
        records
    }

    /// Returns the record of the next group epoch. An empty group also gets a target assignment for that
    /// epoch.
    fn next_epoch(&self, is_empty: bool) -> Vec<GroupRecord> {
        let Some(mut record) = self.metadata.clone() else {
            return Vec::new();
        };
        let assignment = match &mut record.value {
            Some((GroupRecordValue::ShareGroupMetadata(value), _)) => {
                value.epoch += 1;
                value.metadata_hash = if is_empty { 0 } else { value.metadata_hash };
                let assignment = ShareGroupTargetAssignmentMetadataValue {
                    assignment_epoch: value.epoch,
                    ..Default::default()
                };
                self.assignment_record(assignment.into())
            }
            Some((GroupRecordValue::StreamsGroupMetadata(value), _)) => {
                value.epoch += 1;
                let assignment = StreamsGroupTargetAssignmentMetadataValue {
                    assignment_epoch: value.epoch,
                    ..Default::default()
                };
                self.assignment_record(assignment.into())
            }
            _ => return Vec::new(),
        };
        let assignment = assignment.filter(|_| is_empty);
        std::iter::once(record).chain(assignment).collect()
    }

    fn assignment_record(&self, value: GroupRecordValue) -> Option<GroupRecord> {
        let key = self
            .live
            .values()
            .find(|key| deletion_rank(key) == ASSIGNMENT_RANK)?;
        Some(GroupRecord {
            key: key.clone(),
            value: Some((value, 0)),
        })
    }

    pub fn tombstones(&self) -> Vec<GroupRecord> {
        let keys = self.live.values().cloned();
        keys.map(|key| GroupRecord { key, value: None }).collect()
    }

    pub fn has_share_state(&self) -> bool {
        let mut keys = self.live.values();
        keys.any(|key| matches!(key, GroupRecordKey::ShareGroupStatePartitionMetadata(_)))
    }

    /// Checks the sender of an offset request. A share group has no offsets of this kind.
    pub fn validate_member(&self, member_id: &StrBytes, member_epoch: i32) -> Result<(), ErrorCode> {
        match self.members.get(member_id) {
            _ if self.kind == UnservedKind::Share => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::UnknownMemberId),
            Some(member) if member.epoch != member_epoch => Err(ErrorCode::StaleMemberEpoch),
            Some(_) => Ok(()),
        }
    }
}
