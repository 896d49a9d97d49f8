//! How a member leaves a consumer group: by its own request, or by missing a deadline. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::member::{ConsumerMember, with_epoch, without_epochs};
use super::{ConsumerOperation, records};
use crate::group::count_names;
use crate::group::membership::LEAVE_GROUP_STATIC_MEMBER_EPOCH;
use crate::group::membership::deadlines::cancel_deadlines;
use crate::group::migration::downgrade::may_downgrade_without;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kavka_protocol::{ApiError, StrBytes};
use kavka_telemetry::info;

/// Makes `count_names` count one member less.
const COUNT_OUT: bool = false;

impl GroupShard {
    pub(super) fn consumer_group_leave(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<GroupOutcome<ConsumerGroupHeartbeatResponse>, ApiError> {
        let group = self.known_consumer_group(group_id)?;
        let instance_id = request.instance_id.as_ref();
        let member = group.sender(&request.member_id, instance_id)?.clone();
        let response = ConsumerGroupHeartbeatResponse::default()
            .with_error_message(None)
            .with_member_id(Some(member.member_id.clone()))
            .with_member_epoch(request.member_epoch);
        if instance_id.is_some() && request.member_epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH {
            // The member intends to return, so it keeps its partitions until its session expires.
            let mut absent = (*member).clone();
            absent.member_epoch = LEAVE_GROUP_STATIC_MEMBER_EPOCH;
            absent.pending_revocation = Arc::default();
            // Each partition has the epoch in which the member got it. The member will return in epoch 0, so
            // its partitions count as held since that epoch.
            let partitions = without_epochs(&member.assigned);
            absent.assigned = Arc::new(with_epoch(&partitions, 0));
            let record = records::current_assignment(group_id, &absent);
            return Ok(GroupOutcome::with_records(vec![record], response));
        }
        info!(group = %group_id, member = %member.member_id, "a member has left");
        let outcome = self.fence_consumer_members(context, group_id, &[member])?;
        Ok(outcome.map(|()| response))
    }

    /// Removes members. If only members of the classic protocol remain, the group is downgraded to a classic
    /// group, which can fail.
    pub(crate) fn fence_consumer_members(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        members: &[Arc<ConsumerMember>],
    ) -> Result<GroupOutcome<()>, ApiError> {
        if members.is_empty() {
            return Ok(GroupOutcome::of(()));
        }
        let mut consumer = self.consumer_operation(group_id, context.now_ms)?;
        if may_downgrade_without(consumer.group, members, consumer.config) {
            let joining_member = None;
            let rebalance_reason = Some("the last member of the consumer protocol has left");
            return self.downgrade(context, group_id, members, joining_member, rebalance_reason);
        }
        consumer.fence_members(members);
        Ok(consumer.finish(()))
    }
}

impl ConsumerOperation<'_> {
    /// Removes the members and the patterns that only they used, and raises the group epoch.
    fn fence_members(&mut self, members: &[Arc<ConsumerMember>]) {
        let (group, group_id) = (self.group, self.group.group_id());
        let mut remaining = group.subscribed_regexes().clone();
        for member in members {
            self.remove_member(&member.member_id);
            count_names(&mut remaining, member.regex(), COUNT_OUT);
        }
        let mut unused: BTreeSet<StrBytes> = group.subscribed_regexes().keys().cloned().collect();
        unused.retain(|regex| !remaining.contains_key(regex));
        let tombstone = |regex| records::regular_expression_tombstone(group_id, regex);
        self.records.extend(unused.iter().map(tombstone));
        let topics = group.topics_without(members, &unused);
        let hash = self.hashes.group_hash(&topics, self.image);
        let epoch = group.group_epoch() + 1;
        self.records.push(records::group_epoch(group_id, epoch, hash));
        // If the group becomes empty, its target is up to date without running the assignor. The timestamp 0
        // lets the next assignment follow at once, without waiting for the assignment interval.
        if group.len() == members.len() {
            self.records.push(records::target_metadata(group_id, epoch, 0));
        }
    }

    pub(super) fn remove_member(&mut self, member_id: &StrBytes) {
        let group_id = self.group.group_id();
        self.records
            .extend(records::member_tombstones(group_id, member_id));
        self.effects.extend(cancel_deadlines(group_id, member_id));
    }
}
