//! What the shard needs from each kind of group. Pure.
//!
//! Committing, fetching, listing, deleting, expiry, replay and timers know a group only through these traits.
//! `shard/groups.rs` lists the kinds. A kind's own requests are methods of the shard in the kind's folder.

use std::collections::HashSet;

use uuid::Uuid;

use super::config::GroupConfig;
use super::records::GroupRecord;
use super::shard::groups::MemberClaim;
use super::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::records::group::{GroupRecordKey, GroupRecordValue};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The sender of an OffsetCommit or a TxnOffsetCommit.
#[derive(Clone, Copy)]
pub struct Committer<'a> {
    pub sender: MemberClaim<'a>,
    pub is_transactional: bool,
    /// True if the version of the request can carry a member epoch.
    pub knows_member_epochs: bool,
}

/// Decides whether a sender with an outdated epoch may commit a partition (KIP-1251). It is given the name
/// and the id of the topic, and the partition. An `Err` fails the whole request.
pub type PartitionCheck = Box<dyn Fn(&StrBytes, Uuid, i32) -> Result<(), ErrorCode>>;

pub trait GroupKind {
    /// The group type in ListGroups.
    fn type_name(&self) -> &'static str;

    fn protocol_type(&self) -> StrBytes {
        StrBytes::from_static_str(self.type_name())
    }

    fn state_name(&self) -> &'static str;

    fn member_count(&self) -> usize;

    /// True if the group may expire or give its name to a new group.
    fn is_unused(&self) -> bool;

    /// While this is true, the offsets of the topic neither expire nor can be deleted.
    fn is_subscribed_to(&self, topic: &StrBytes) -> bool;

    /// The topics that its members are known to subscribe to, if it has offsets.
    fn topics(&self) -> Vec<StrBytes> {
        Vec::new()
    }

    /// The patterns of its members that the coordinator resolves.
    fn patterns(&self) -> Vec<StrBytes> {
        Vec::new()
    }

    /// The records that delete the group, but not its offsets.
    fn tombstones(&self) -> Vec<GroupRecord>;

    fn validate_deletion(&self) -> Result<(), ErrorCode> {
        match self.is_unused() {
            true => Ok(()),
            false => Err(ErrorCode::NonEmptyGroup),
        }
    }

    /// Returns a check if the sender may commit only some partitions.
    fn validate_commit(&self, committer: Committer) -> Result<Option<PartitionCheck>, ErrorCode>;

    /// An admin client sends no member id and a negative epoch.
    fn validate_fetch(&self, _member_id: Option<&StrBytes>, _epoch: i32) -> Result<(), ApiError> {
        Ok(())
    }

    /// False for a kind that keeps its progress elsewhere. Offset requests then find nothing.
    fn has_offsets(&self) -> bool {
        true
    }

    fn validate_offset_deletion(&self) -> Result<(), ErrorCode> {
        match self.has_offsets() {
            true => Ok(()),
            false => Err(ErrorCode::GroupIdNotFound),
        }
    }

    /// The time from which an offset's retention is measured (KIP-211), or `None` if it cannot expire now.
    fn retention_start_ms(&self, commit_timestamp_ms: i64) -> Option<i64> {
        Some(commit_timestamp_ms)
    }

    /// Gives every member one session timeout to find this coordinator.
    fn on_loaded(
        &mut self,
        context: &OperationContext,
        config: &GroupConfig,
        image: &MetadataImage,
    ) -> Vec<GroupEffect>;

    /// The topics with these names were created, changed or deleted.
    fn on_topics_changed(&mut self, _names: &HashSet<&str>) {}

    fn on_unloaded(&mut self) -> Vec<GroupEffect> {
        Vec::new()
    }

    /// The group is dropped, because the records that created it could not be written.
    fn on_creation_undone(&mut self) -> Vec<GroupEffect> {
        Vec::new()
    }

    /// The group is back, because the records that removed or replaced it could not be written.
    fn on_removal_undone(&self) -> Vec<GroupEffect> {
        Vec::new()
    }
}

/// A kind whose groups change only when a record is replayed, which is every kind but the classic one. Its
/// members have epochs and deadlines.
pub(crate) trait ReplayedKind: GroupKind + Sized {
    /// What one record sets. An uncommitted record is undone by the opposite change, because keeping a copy
    /// of the whole group for each record would make joins quadratic.
    type Change: Send + 'static;

    /// Returns the id of the group that a record belongs to, if the record is of this kind.
    fn group_id_of(key: &GroupRecordKey) -> Option<&StrBytes>;

    /// True for the key whose tombstone removes the group.
    fn is_group_key(key: &GroupRecordKey) -> bool;

    /// The group before its first record.
    fn new(group_id: StrBytes) -> Self;

    /// Translates a record into the change that it makes, if it makes one.
    fn change_of(&self, key: &GroupRecordKey, value: Option<&GroupRecordValue>) -> Option<Self::Change>;

    /// Applies a change and returns the change that undoes it.
    fn apply(&mut self, change: Self::Change) -> Self::Change;

    /// The record of the group epoch has been replayed. It was written at this time.
    fn on_epoch_written(&self, _time_ms: i64) {}

    /// Returns `None` if there is no such member.
    fn member_epoch(&self, member_id: &StrBytes) -> Option<i32>;

    /// Removes a member that has missed a deadline. After a failure the shard tries again.
    fn expel(
        shard: &mut GroupShard,
        context: &OperationContext,
        group_id: &StrBytes,
        member_id: &StrBytes,
    ) -> Result<GroupOutcome<()>, ApiError>;
}
