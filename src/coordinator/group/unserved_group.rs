//! A streams group (KIP-1071), whose protocol kavka does not serve. Pure.
//!
//! Such groups are found in logs that Apache Kafka wrote. Their records stay in the log. Just enough of them
//! is kept in memory to list the group, time out its members, expire its offsets and delete it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::config::GroupConfig;
use super::kind::{Committer, GroupKind, PartitionCheck, ReplayedKind};
use super::records::GroupRecord;
use super::shard::timers::MemberDeadline;
use super::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::coordinator::runtime::{OperationContext, TimerEvent};
use crate::metadata::MetadataImage;
use crate::protocol::records::group::{
    GroupRecordKey, GroupRecordValue, StreamsGroupTargetAssignmentMetadataValue,
};
use crate::protocol::{ApiError, ErrorCode, StrBytes};

#[derive(Debug, Clone, PartialEq)]
pub struct StreamsGroup {
    group_id: StrBytes,
    /// The group's records, by deletion rank and encoded key.
    live: BTreeMap<(u8, Bytes), GroupRecord>,
    /// The epoch and the state of each member.
    members: BTreeMap<StrBytes, (i32, i8)>,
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
        GroupRecordKey::StreamsGroupCurrentMemberAssignment(key) => (MemberRecord::Current, &key.member_id),
        GroupRecordKey::StreamsGroupTargetAssignmentMember(key) => (MemberRecord::Target, &key.member_id),
        GroupRecordKey::StreamsGroupMemberMetadata(key) => (MemberRecord::Metadata, &key.member_id),
        _ => return None,
    })
}

/// A group's records are deleted in ascending rank: first those of members, last that of the group.
fn deletion_rank(key: &GroupRecordKey) -> u8 {
    match key {
        GroupRecordKey::StreamsGroupMetadata(_) => GROUP_RANK,
        GroupRecordKey::StreamsGroupTargetAssignmentMetadata(_) => ASSIGNMENT_RANK,
        _ => 0,
    }
}

impl StreamsGroup {
    fn record_of_rank(&self, rank: u8) -> Option<&GroupRecord> {
        let mut found = self.live.range((rank, Bytes::new())..(rank + 1, Bytes::new()));
        found.next().map(|(_, record)| record)
    }

    fn epoch_of_rank(&self, rank: u8) -> i32 {
        match self.record_of_rank(rank).and_then(|record| record.value.as_ref()) {
            Some((GroupRecordValue::StreamsGroupMetadata(value), _)) => value.epoch,
            Some((GroupRecordValue::StreamsGroupTargetAssignmentMetadata(value), _)) => {
                value.assignment_epoch
            }
            _ => 0,
        }
    }

    fn keys(&self) -> impl Iterator<Item = &GroupRecordKey> {
        self.live.values().map(|record| &record.key)
    }

    /// Returns the records that remove a member and raise the group epoch.
    fn fence(&self, member_id: &StrBytes) -> Vec<GroupRecord> {
        let mut keys: Vec<(MemberRecord, &GroupRecordKey)> = self
            .keys()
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
        let Some(mut record) = self.record_of_rank(GROUP_RANK).cloned() else {
            return Vec::new();
        };
        let assignment = match &mut record.value {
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
        let key = self.record_of_rank(ASSIGNMENT_RANK)?.key.clone();
        Some(GroupRecord::new(key, value))
    }

    fn validate_member(&self, member_id: &StrBytes, member_epoch: i32) -> Result<(), ErrorCode> {
        match self.members.get(member_id) {
            None => Err(ErrorCode::UnknownMemberId),
            Some((epoch, _)) if *epoch != member_epoch => Err(ErrorCode::StaleMemberEpoch),
            Some(_) => Ok(()),
        }
    }
}

impl GroupKind for StreamsGroup {
    fn type_name(&self) -> &'static str {
        "streams"
    }

    fn state_name(&self) -> &'static str {
        const STABLE: i8 = 1;
        let assignment_epoch = self.epoch_of_rank(ASSIGNMENT_RANK);
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch_of_rank(GROUP_RANK) > assignment_epoch {
            "Assigning"
        } else if self
            .members
            .values()
            .all(|member| *member == (assignment_epoch, STABLE))
        {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    fn is_unused(&self) -> bool {
        self.members.is_empty()
    }

    /// The subscriptions are unknown, so any topic may be in use.
    fn is_subscribed_to(&self, _: &StrBytes) -> bool {
        !self.members.is_empty()
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        self.keys().cloned().map(GroupRecord::tombstone).collect()
    }

    fn validate_commit(
        &self,
        Committer { sender, .. }: Committer,
    ) -> Result<Option<PartitionCheck>, ErrorCode> {
        if sender.epoch >= 0 || !self.members.is_empty() {
            self.validate_member(sender.member_id, sender.epoch)?;
        }
        Ok(None)
    }

    fn validate_fetch(&self, member_id: Option<&StrBytes>, epoch: i32) -> Result<(), ApiError> {
        match member_id {
            None if epoch < 0 => Ok(()),
            None => Err(ErrorCode::UnknownMemberId.into()),
            Some(member_id) => Ok(self.validate_member(member_id, epoch)?),
        }
    }

    /// All sessions will expire, because the heartbeats are not served.
    fn on_loaded(&mut self, _: &OperationContext, _: &GroupConfig, _: &MetadataImage) -> Vec<GroupEffect> {
        const KAFKA_DEFAULT_MS: i32 = 45_000;
        let timer = |id| {
            MemberDeadline::Session
                .of(&self.group_id, id)
                .after(KAFKA_DEFAULT_MS)
        };
        self.members.keys().map(timer).collect()
    }
}

impl ReplayedKind for StreamsGroup {
    type Change = GroupRecord;

    fn group_id_of(key: &GroupRecordKey) -> Option<&StrBytes> {
        Some(match key {
            GroupRecordKey::StreamsGroupMetadata(key) => &key.group_id,
            GroupRecordKey::StreamsGroupMemberMetadata(key) => &key.group_id,
            GroupRecordKey::StreamsGroupTargetAssignmentMetadata(key) => &key.group_id,
            GroupRecordKey::StreamsGroupTargetAssignmentMember(key) => &key.group_id,
            GroupRecordKey::StreamsGroupCurrentMemberAssignment(key) => &key.group_id,
            GroupRecordKey::StreamsGroupTopology(key) => &key.group_id,
            _ => return None,
        })
    }

    fn is_group_key(key: &GroupRecordKey) -> bool {
        deletion_rank(key) == GROUP_RANK
    }

    fn new(group_id: StrBytes) -> Self {
        Self {
            group_id,
            live: BTreeMap::new(),
            members: BTreeMap::new(),
        }
    }

    fn change_of(&self, key: &GroupRecordKey, value: Option<&GroupRecordValue>) -> Option<GroupRecord> {
        let (key, value) = (key.clone(), value.map(|value| (value.clone(), 0)));
        Some(GroupRecord { key, value })
    }

    fn apply(&mut self, record: GroupRecord) -> GroupRecord {
        let Ok(bytes) = record.key.encode() else {
            return record;
        };
        match (member_of(&record.key), &record.value) {
            (Some((MemberRecord::Metadata, id)), None) => {
                self.members.remove(id);
            }
            (Some((_, id)), Some((GroupRecordValue::StreamsGroupCurrentMemberAssignment(value), _))) => {
                self.members.insert(id.clone(), (value.member_epoch, value.state));
            }
            (Some((MemberRecord::Metadata | MemberRecord::Current, id)), Some(_)) => {
                self.members.entry(id.clone()).or_default();
            }
            _ => {}
        }
        let (place, key) = ((deletion_rank(&record.key), bytes), record.key.clone());
        let previous = match record.value {
            Some(_) => self.live.insert(place, record),
            None => self.live.remove(&place),
        };
        previous.unwrap_or(GroupRecord::tombstone(key))
    }

    fn member_epoch(&self, member_id: &StrBytes) -> Option<i32> {
        self.members.get(member_id).map(|(epoch, _)| *epoch)
    }

    fn expel(
        shard: &mut GroupShard,
        _: &OperationContext,
        group_id: &StrBytes,
        member_id: &StrBytes,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let records = shard.known_group::<Self>(group_id)?.fence(member_id);
        Ok(GroupOutcome::with_records(records, ()))
    }
}
