//! A share group and its members, and the group as the shard sees it. Pure.
//!
//! The group is Empty or Stable. It never expires, and its name is free only once it has been deleted.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Deref;
use std::sync::Arc;

use uuid::Uuid;

use super::records;
use super::state_partitions::StatePartitions;
use crate::group::assignor::TopicPartitions;
use crate::group::config::GroupConfig;
use crate::group::kind::{Committer, GroupKind, PartitionCheck, ReplayedKind};
use crate::group::membership::{GroupMember, Membership, MembershipChange};
use crate::group::records::GroupRecord;
use crate::group::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::group::{NameCounts, count_names};
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The values of `add` in `ShareGroup::count`: one more, or one less.
const COUNT_IN: bool = true;
const COUNT_OUT: bool = false;

#[derive(Debug, Clone, PartialEq, Default)]
pub struct ShareMember {
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub(crate) previous_member_epoch: i32,
    pub rack_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub subscribed_topic_names: Arc<BTreeSet<StrBytes>>,
    pub assigned: Arc<TopicPartitions>,
}

impl GroupMember for ShareMember {
    type Target = TopicPartitions;

    fn new(member_id: StrBytes) -> Self {
        Self {
            member_id,
            previous_member_epoch: -1,
            ..Self::default()
        }
    }

    fn member_id(&self) -> &StrBytes {
        &self.member_id
    }

    fn member_epoch(&self) -> i32 {
        self.member_epoch
    }

    fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.member_epoch == target_epoch
    }
}

/// What one record sets in a share group.
pub enum ShareGroupChange {
    Membership(MembershipChange<ShareMember>),
    StatePartitions(Arc<StatePartitions>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct ShareGroup {
    /// The members, their targets and the group's epochs. `Deref` makes its methods those of the group.
    membership: Membership<ShareMember>,
    /// The partitions that have state, or are about to get or lose it.
    state_partitions: Arc<StatePartitions>,
    /// For each topic, the number of its subscribers.
    subscribed_topics: NameCounts,
    /// For each topic and partition, the number of targets that have it.
    target_counts: BTreeMap<Uuid, BTreeMap<i32, usize>>,
}

impl Deref for ShareGroup {
    type Target = Membership<ShareMember>;

    fn deref(&self) -> &Self::Target {
        &self.membership
    }
}

impl ShareGroup {
    pub(crate) fn state_partitions(&self) -> &StatePartitions {
        &self.state_partitions
    }

    pub(crate) fn subscribed_topics(&self) -> &NameCounts {
        &self.subscribed_topics
    }

    /// True if a partition of these topics has no state yet.
    pub(crate) fn lacks_state(&self, topics: &NameCounts, image: &MetadataImage) -> bool {
        let mut topics = topics.keys().filter_map(|name| image.topics.by_name(name));
        topics.any(|topic| self.state_partitions.initialized_count(topic.id) < topic.partitions.len())
    }

    /// True if a partition of these topics has state but is in nobody's target.
    pub(crate) fn has_unassigned_partitions(&self, topics: &NameCounts, image: &MetadataImage) -> bool {
        let assigned = |topic_id| self.target_counts.get(&topic_id).map_or(0, BTreeMap::len);
        let mut topic_ids = topics.keys().filter_map(|name| image.topics.id_of(name));
        topic_ids.any(|topic_id| assigned(topic_id) < self.state_partitions.initialized_count(topic_id))
    }

    /// Adds the subscription or the target in `change` to the counts, or without `add` takes it out of them.
    fn count(&mut self, change: &MembershipChange<ShareMember>, add: bool) {
        match change {
            MembershipChange::Member(_, Some(member)) => {
                count_names(
                    &mut self.subscribed_topics,
                    member.subscribed_topic_names.iter(),
                    add,
                );
            }
            MembershipChange::Target(_, Some(target)) => self.count_target(target, add),
            _ => {}
        }
    }

    /// Entries whose count falls to 0 are removed, so a topic has as many as it has partitions in targets.
    fn count_target(&mut self, target: &TopicPartitions, add: bool) {
        for (topic_id, partitions) in target {
            let counts = self.target_counts.entry(*topic_id).or_default();
            for partition in partitions {
                let count = counts.entry(*partition).or_default();
                *count = if add { *count + 1 } else { count.saturating_sub(1) };
                if *count == 0 {
                    counts.remove(partition);
                }
            }
            if counts.is_empty() {
                self.target_counts.remove(topic_id);
            }
        }
    }
}

impl GroupKind for ShareGroup {
    fn type_name(&self) -> &'static str {
        "share"
    }

    fn state_name(&self) -> &'static str {
        if self.is_empty() { "Empty" } else { "Stable" }
    }

    fn member_count(&self) -> usize {
        self.len()
    }

    /// Even an empty share group neither expires nor gives its name to a new group.
    fn is_unused(&self) -> bool {
        false
    }

    fn is_subscribed_to(&self, topic: &StrBytes) -> bool {
        self.subscribed_topics.contains_key(topic)
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        records::group_tombstones(self)
    }

    /// A group that still has state cannot be deleted. When the service gets GROUP_DELETION_FAILED from here,
    /// it deletes that state and tries again.
    fn validate_deletion(&self) -> Result<(), ErrorCode> {
        if !self.is_empty() {
            Err(ErrorCode::NonEmptyGroup)
        } else if !self.state_partitions.is_empty() {
            Err(ErrorCode::GroupDeletionFailed)
        } else {
            Ok(())
        }
    }

    /// A share group has no committed offsets, because the share coordinators keep its progress.
    fn validate_commit(&self, _: Committer) -> Result<Option<PartitionCheck>, ErrorCode> {
        Err(ErrorCode::GroupIdNotFound)
    }

    fn has_offsets(&self) -> bool {
        false
    }

    fn on_loaded(
        &mut self,
        _: &OperationContext,
        config: &GroupConfig,
        image: &MetadataImage,
    ) -> Vec<GroupEffect> {
        self.deadlines_after_load(config.share.of_group(self.group_id(), image))
    }

    fn on_topics_changed(&mut self, names: &HashSet<&str>) {
        self.refresh_if_subscribed(&self.subscribed_topics, names);
    }
}

impl ReplayedKind for ShareGroup {
    type Change = ShareGroupChange;

    fn group_id_of(key: &GroupRecordKey) -> Option<&StrBytes> {
        match key {
            GroupRecordKey::ShareGroupMetadata(key) => Some(&key.group_id),
            GroupRecordKey::ShareGroupMemberMetadata(key) => Some(&key.group_id),
            GroupRecordKey::ShareGroupTargetAssignmentMetadata(key) => Some(&key.group_id),
            GroupRecordKey::ShareGroupTargetAssignmentMember(key) => Some(&key.group_id),
            GroupRecordKey::ShareGroupCurrentMemberAssignment(key) => Some(&key.group_id),
            GroupRecordKey::ShareGroupStatePartitionMetadata(key) => Some(&key.group_id),
            _ => None,
        }
    }

    fn is_group_key(key: &GroupRecordKey) -> bool {
        matches!(key, GroupRecordKey::ShareGroupMetadata(_))
    }

    fn new(group_id: StrBytes) -> Self {
        Self {
            membership: Membership::new(group_id),
            state_partitions: Arc::default(),
            subscribed_topics: NameCounts::new(),
            target_counts: BTreeMap::new(),
        }
    }

    fn change_of(&self, key: &GroupRecordKey, value: Option<&GroupRecordValue>) -> Option<ShareGroupChange> {
        records::change_of(self, key, value)
    }

    /// Returns the change that undoes this one.
    fn apply(&mut self, mut change: ShareGroupChange) -> ShareGroupChange {
        match &mut change {
            ShareGroupChange::StatePartitions(partitions) => {
                std::mem::swap(&mut self.state_partitions, partitions)
            }
            ShareGroupChange::Membership(change) => {
                // The swap turns `change` into what it has replaced, so the second count takes that out.
                self.count(change, COUNT_IN);
                self.membership.swap(change);
                self.count(change, COUNT_OUT);
            }
        }
        change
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
        shard.remove_share_member(group_id, member_id)
    }
}
