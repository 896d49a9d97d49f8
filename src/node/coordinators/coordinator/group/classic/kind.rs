//! A classic group as the shard sees it. Pure.
//!
//! The shard undoes the creation or removal of a group if the records for that cannot be committed.

use super::group::ClassicGroup;
use super::group::ClassicGroupState::{Empty, Stable};
use super::rebalance::{cancel_rebalance_timers, restart_timers};
use super::{ClassicOperation, fail_parked_requests};
use crate::group::config::GroupConfig;
use crate::group::kind::{Committer, GroupKind, PartitionCheck};
use crate::group::records::GroupRecord;
use crate::group::shard::GroupEffect;
use crate::runtime::OperationContext;
use kavka_metadata::MetadataImage;
use kavka_protocol::{ErrorCode, StrBytes};

impl GroupKind for ClassicGroup {
    fn type_name(&self) -> &'static str {
        "classic"
    }

    fn protocol_type(&self) -> StrBytes {
        ClassicGroup::protocol_type(self).cloned().unwrap_or_default()
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn member_count(&self) -> usize {
        self.len()
    }

    fn is_unused(&self) -> bool {
        self.is_in(Empty)
    }

    fn is_subscribed_to(&self, topic: &StrBytes) -> bool {
        ClassicGroup::is_subscribed_to(self, topic)
    }

    fn topics(&self) -> Vec<StrBytes> {
        self.subscribed_topics.iter().flatten().cloned().collect()
    }

    fn tombstones(&self) -> Vec<GroupRecord> {
        vec![GroupRecord::group_tombstone(self.group_id())]
    }

    fn validate_commit(&self, committer: Committer) -> Result<Option<PartitionCheck>, ErrorCode> {
        self.validate_offset_commit(committer.sender, committer.is_transactional)?;
        // A classic member may commit any partition, so there is no further check for each.
        Ok(None)
    }

    fn validate_offset_deletion(&self) -> Result<(), ErrorCode> {
        // The subscriptions of other protocols are unknown, so any topic may be in use.
        match self.is_in(Empty) || self.uses_consumer_group_protocol() {
            true => Ok(()),
            false => Err(ErrorCode::NonEmptyGroup),
        }
    }

    /// The time from which the retention of an offset counts. With `None`, the offset does not expire now.
    fn retention_start_ms(&self, commit_timestamp_ms: i64) -> Option<i64> {
        let committed_ms = Some(commit_timestamp_ms);
        if ClassicGroup::protocol_type(self).is_none() {
            // The group has never had a member. Its offsets are older than itself only if it has replaced an
            // empty group of another kind, whose retention may have begun just before.
            return committed_ms.max(self.current_state_timestamp_ms());
        }
        match self.state() {
            Empty => self.current_state_timestamp_ms().or(committed_ms),
            // The caller never expires the offsets of subscribed topics. While those are unknown or may
            // change, nothing expires.
            Stable if self.knows_subscribed_topics() => committed_ms,
            _ => None,
        }
    }

    fn on_loaded(
        &mut self,
        context: &OperationContext,
        config: &GroupConfig,
        _: &MetadataImage,
    ) -> Vec<GroupEffect> {
        let reason = "the loaded group has more members than group.max.size";
        let reason = (self.len() > config.group_max_size).then_some(reason);
        // This starts the members' sessions, and a rebalance if there is a reason.
        ClassicOperation::new(self, config, context).activate(reason)
    }

    fn on_unloaded(&mut self) -> Vec<GroupEffect> {
        fail_parked_requests(self, ErrorCode::NotCoordinator)
    }

    fn on_creation_undone(&mut self) -> Vec<GroupEffect> {
        let mut effects = Vec::from(cancel_rebalance_timers(self));
        effects.extend(fail_parked_requests(self, ErrorCode::CoordinatorNotAvailable));
        effects
    }

    fn on_removal_undone(&self) -> Vec<GroupEffect> {
        restart_timers(self).collect()
    }
}
