//! A consumer group as the shard sees it. The shard holds the groups of one partition of
//! `__consumer_offsets`. Pure.

use std::collections::HashSet;

use super::group::{ConsumerGroup, GroupChange};
use super::records;
use crate::group::classic::group::CONSUMER_PROTOCOL_TYPE;
use crate::group::config::GroupConfig;
use crate::group::kind::{Committer, GroupKind, PartitionCheck, ReplayedKind};
use crate::group::membership::Membership;
use crate::group::records::GroupRecord;
use crate::group::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

impl GroupKind for ConsumerGroup {
    fn type_name(&self) -> &'static str {
        CONSUMER_PROTOCOL_TYPE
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
        self.subscribed_topics().contains_key(topic)
    }

    fn topics(&self) -> Vec<StrBytes> {
        self.subscribed_topics().keys().cloned().collect()
    }

    fn patterns(&self) -> Vec<StrBytes> {
        self.subscribed_regexes().keys().cloned().collect()
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        let renamed_member = None;
        records::group_tombstones(self, renamed_member)
    }

    /// `Ok(None)` allows the whole commit. `Ok(Some(check))` allows only the partitions that pass `check`.
    fn validate_commit(&self, committer: Committer) -> Result<Option<PartitionCheck>, ErrorCode> {
        // An admin client, or a producer that names no member, may commit without being one.
        let Some(member) = self.committing_member(committer)? else {
            return Ok(None);
        };
        // OffsetCommit knows member epochs only from version 9, which a member of the consumer protocol must
        // therefore use. An older TxnOffsetCommit is accepted, and its generation is checked as the epoch.
        let needs_member_epoch = !committer.is_transactional && !member.uses_classic_protocol();
        if needs_member_epoch && !committer.knows_member_epochs {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let epoch = committer.sender.epoch;
        if epoch > member.member_epoch {
            return Err(member.stale_epoch_error());
        }
        if epoch == member.member_epoch {
            return Ok(None);
        }
        // An older epoch is good for the partitions that the member has held since then (KIP-1251).
        let member = member.clone();
        Ok(Some(Box::new(
            move |_topic_name, topic_id, partition| match member.epoch_of(topic_id, partition) {
                Some(held_since) if held_since <= epoch => Ok(()),
                _ => Err(member.stale_epoch_error()),
            },
        )))
    }

    fn validate_fetch(&self, member_id: Option<&StrBytes>, epoch: i32) -> Result<(), ApiError> {
        match self.fetching_member(member_id, epoch)? {
            Some(member) if member.member_epoch != epoch => Err(member.stale_epoch_error().into()),
            _ => Ok(()),
        }
    }

    fn retention_start_ms(&self, commit_timestamp_ms: i64) -> Option<i64> {
        // Until a pattern is resolved, any topic may be subscribed to.
        let mut patterns = self.subscribed_regexes().keys();
        let knows_topics = patterns.all(|pattern| self.regexes().contains_key(pattern));
        knows_topics.then(|| self.idle_since_ms(commit_timestamp_ms))
    }

    fn on_loaded(
        &mut self,
        _: &OperationContext,
        config: &GroupConfig,
        image: &MetadataImage,
    ) -> Vec<GroupEffect> {
        // These effects start the members' timers for their sessions and their revocations.
        self.deadlines_after_load(config.of_group(self.group_id(), image))
    }

    fn on_topics_changed(&mut self, names: &HashSet<&str>) {
        self.refresh_if_subscribed(self.subscribed_topics(), names);
    }
}

impl ReplayedKind for ConsumerGroup {
    type Change = GroupChange;

    fn group_id_of(key: &GroupRecordKey) -> Option<&StrBytes> {
        match key {
            GroupRecordKey::ConsumerGroupMetadata(key) => Some(&key.group_id),
            GroupRecordKey::ConsumerGroupPartitionMetadata(key) => Some(&key.group_id),
            GroupRecordKey::ConsumerGroupMemberMetadata(key) => Some(&key.group_id),
            GroupRecordKey::ConsumerGroupTargetAssignmentMetadata(key) => Some(&key.group_id),
            GroupRecordKey::ConsumerGroupTargetAssignmentMember(key) => Some(&key.group_id),
            GroupRecordKey::ConsumerGroupCurrentMemberAssignment(key) => Some(&key.group_id),
            GroupRecordKey::ConsumerGroupRegularExpression(key) => Some(&key.group_id),
            _ => None,
        }
    }

    /// True for the key whose tombstone removes the group.
    fn is_group_key(key: &GroupRecordKey) -> bool {
        matches!(key, GroupRecordKey::ConsumerGroupMetadata(_))
    }

    fn new(group_id: StrBytes) -> Self {
        Self::of(Membership::new(group_id))
    }

    fn change_of(&self, key: &GroupRecordKey, value: Option<&GroupRecordValue>) -> Option<GroupChange> {
        records::change_of(self, key, value)
    }

    /// Returns the change that undoes this one.
    fn apply(&mut self, change: GroupChange) -> GroupChange {
        self.swap(change)
    }

    fn on_epoch_written(&self, time_ms: i64) {
        self.set_epoch_time(time_ms);
    }

    fn member_epoch(&self, member_id: &StrBytes) -> Option<i32> {
        Some(self.member(member_id)?.member_epoch)
    }

    /// Removes a member that has missed a deadline.
    fn expel(
        shard: &mut GroupShard,
        context: &OperationContext,
        group_id: &StrBytes,
        member_id: &StrBytes,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let member = shard
            .known_consumer_group(group_id)?
            .known_member(member_id)?
            .clone();
        shard.fence_consumer_members(context, group_id, &[member])
    }
}
