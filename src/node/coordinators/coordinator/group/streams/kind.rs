//! A streams group as the shard sees it. Pure.

use std::collections::HashSet;

use super::group::{StreamsChange, StreamsGroup};
use super::tasks::TaskId;
use super::{leave, records};
use crate::group::config::GroupConfig;
use crate::group::kind::{Committer, GroupKind, PartitionCheck, ReplayedKind};
use crate::group::membership::Membership;
use crate::group::records::GroupRecord;
use crate::group::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

impl GroupKind for StreamsGroup {
    fn type_name(&self) -> &'static str {
        "streams"
    }

    fn state_name(&self) -> &'static str {
        self.state()
    }

    fn member_count(&self) -> usize {
        self.len()
    }

    fn is_unused(&self) -> bool {
        self.is_empty()
    }

    fn is_subscribed_to(&self, topic: &StrBytes) -> bool {
        !self.is_empty()
            && self
                .topology()
                .is_some_and(|topology| topology.reader_of(topic).is_some())
    }

    fn topics(&self) -> Vec<StrBytes> {
        let all = self.topology().into_iter().flat_map(|it| it.topics.keys());
        all.filter(|topic| self.is_subscribed_to(topic))
            .cloned()
            .collect()
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        records::group_tombstones(self.group_id())
    }

    /// A member may commit with an older epoch, but only for the tasks that it has held since that epoch. A
    /// stricter rule would abort transactions at each rebalance, and a laxer one would let a former owner
    /// commit. `Ok(None)` means that the sender may commit every partition.
    fn validate_commit(&self, committer: Committer) -> Result<Option<PartitionCheck>, ErrorCode> {
        let Some(member) = self.committing_member(committer)? else {
            return Ok(None);
        };
        if !committer.is_transactional && !committer.knows_member_epochs {
            // A member must send its epoch, and OffsetCommit knows member epochs only from version 9.
            return Err(ErrorCode::UnsupportedVersion);
        }
        let epoch = committer.sender.epoch;
        if epoch == member.member_epoch {
            return Ok(None);
        }
        if epoch > member.member_epoch {
            return Err(ErrorCode::StaleMemberEpoch);
        }
        // The epoch is an older one, so each partition is checked.
        let topology = self.topology().ok_or(ErrorCode::StaleMemberEpoch)?.clone();
        let member = member.clone();
        Ok(Some(Box::new(move |topic, _, partition| {
            // The partition belongs to the task of the same number in the subtopology that reads the topic.
            let Some(subtopology) = topology.reader_of(topic).cloned() else {
                return Err(ErrorCode::StaleMemberEpoch);
            };
            match member.active_since(TaskId {
                subtopology,
                partition,
            }) {
                Some(held_since) if held_since <= epoch => Ok(()),
                _ => Err(ErrorCode::StaleMemberEpoch),
            }
        })))
    }

    fn validate_fetch(&self, member_id: Option<&StrBytes>, epoch: i32) -> Result<(), ApiError> {
        match self.fetching_member(member_id, epoch)? {
            Some(member) if member.member_epoch != epoch => Err(ErrorCode::StaleMemberEpoch.into()),
            _ => Ok(()),
        }
    }

    fn retention_start_ms(&self, commit_timestamp_ms: i64) -> Option<i64> {
        Some(self.idle_since_ms(commit_timestamp_ms))
    }

    fn on_loaded(
        &mut self,
        _: &OperationContext,
        config: &GroupConfig,
        image: &MetadataImage,
    ) -> Vec<GroupEffect> {
        self.deadlines_after_load(config.streams.of_group(self.group_id(), image).common)
    }

    fn on_topics_changed(&mut self, names: &HashSet<&str>) {
        if let Some(topology) = self.topology() {
            self.refresh_if_subscribed(&topology.topics, names);
        }
    }
}

impl ReplayedKind for StreamsGroup {
    type Change = StreamsChange;

    fn group_id_of(key: &GroupRecordKey) -> Option<&StrBytes> {
        match key {
            GroupRecordKey::StreamsGroupMetadata(key) => Some(&key.group_id),
            GroupRecordKey::StreamsGroupMemberMetadata(key) => Some(&key.group_id),
            GroupRecordKey::StreamsGroupTargetAssignmentMetadata(key) => Some(&key.group_id),
            GroupRecordKey::StreamsGroupTargetAssignmentMember(key) => Some(&key.group_id),
            GroupRecordKey::StreamsGroupCurrentMemberAssignment(key) => Some(&key.group_id),
            GroupRecordKey::StreamsGroupTopology(key) => Some(&key.group_id),
            _ => None,
        }
    }

    fn is_group_key(key: &GroupRecordKey) -> bool {
        matches!(key, GroupRecordKey::StreamsGroupMetadata(_))
    }

    fn new(group_id: StrBytes) -> Self {
        Self::of(Membership::new(group_id))
    }

    fn change_of(&self, key: &GroupRecordKey, value: Option<&GroupRecordValue>) -> Option<StreamsChange> {
        records::change_of(self, key, value)
    }

    /// Returns the change that undoes this one.
    fn apply(&mut self, change: StreamsChange) -> StreamsChange {
        self.swap(change)
    }

    fn on_epoch_written(&self, time_ms: i64) {
        self.set_epoch_time(time_ms);
    }

    fn member_epoch(&self, member_id: &StrBytes) -> Option<i32> {
        Some(self.member(member_id)?.member_epoch)
    }

    fn expel(
        shard: &mut GroupShard,
        _: &OperationContext,
        group_id: &StrBytes,
        member_id: &StrBytes,
    ) -> Result<GroupOutcome<()>, ApiError> {
        Ok(leave::remove_member(shard.known_group(group_id)?, member_id))
    }
}
