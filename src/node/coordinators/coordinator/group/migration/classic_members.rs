//! Serves JoinGroup, SyncGroup, Heartbeat and LeaveGroup for classic members of a consumer group. Pure.
//!
//! Such a member sees its member epoch as the generation, never becomes the leader and waits for no other
//! member. JoinGroup does the work of a ConsumerGroupHeartbeat, SyncGroup returns the resulting assignment,
//! and Heartbeat tells the member to join again whenever its assignment can move on.

use indexmap::IndexMap;

use super::downgrade::may_downgrade_with_replaced;
use super::embedded_protocol as embedded;
use crate::group::classic::group::{CONSUMER_PROTOCOL_TYPE, ClassicGroupMember, MemberProtocol};
use crate::group::classic::join::ParkedJoin;
use crate::group::classic::session::leave_each;
use crate::group::classic::sync_error;
use crate::group::consumer::ConsumerOperation;
use crate::group::consumer::group::ConsumerGroup;
use crate::group::consumer::member::{ClassicMemberMetadata, ConsumerMember, MemberState, without_epochs};
use crate::group::owned;
use crate::group::shard::groups::MemberClaim;
use crate::group::shard::timers::MemberDeadline;
use crate::group::shard::{GroupEffect, GroupOutcome, GroupReply, GroupShard};
use crate::runtime::{Effect, OperationContext, TimerEvent, Token};
use kavka_concepts::ids::uuid_text;
use kavka_protocol::messages::leave_group_request::MemberIdentity;
use kavka_protocol::messages::{JoinGroupResponse, LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_telemetry::info;

impl GroupShard {
    /// The response is an effect for `join.token`, and a successful one waits for the commit. A new member's
    /// id is a random uuid in Kafka's base64.
    pub(crate) fn join_consumer_group(
        &mut self,
        context: &OperationContext,
        join: ParkedJoin,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let (group_id, mut joining) = (owned(&join.request.group_id), join.member());
        let is_new = joining.member_id.is_empty();
        if is_new {
            joining.member_id = StrBytes::from_string(uuid_text(join.client.random));
        }
        let (member_id, instance_id) = (&joining.member_id, joining.group_instance_id.as_ref());
        let mut consumer = self.consumer_operation(&group_id, context.now_ms)?;
        let group = consumer.group;
        let protocol = consumer.admit_classic_member(&joining, &join.request.protocol_type)?;
        // A new dynamic member is only told its id, and must join again with it (KIP-394).
        if join.client.requires_known_member_id && is_new && instance_id.is_none() {
            return Ok(join.refused(member_id, ErrorCode::MemberIdRequired));
        }
        let member = consumer.find_or_replace_member(&joining, is_new)?;
        let subscription = kavka_concepts::embedded_protocol::subscription(&protocol.metadata)
            .map_err(|_| ErrorCode::InconsistentGroupProtocol)?;
        // As for a ConsumerGroupHeartbeat, the new subscription is written, and may raise the group epoch.
        let mut updated = member.clone();
        updated.update_from_classic(&joining, &subscription);
        let change = consumer.change_member(&member, &updated, join.client.requester.as_ref())?;
        let owned_partitions = embedded::owned_partitions(&subscription, consumer.image);

        let mut effects = vec![MemberDeadline::Join.of(&group_id, member_id).cancel()];
        // If the last member of the consumer protocol comes back as a classic one, the group is downgraded.
        let outcome = if let Some(replaced) = instance_id.and_then(|id| group.static_member(id))
            && may_downgrade_with_replaced(group, replaced, consumer.config)
        {
            // No new target is computed here. A stale one is left to the rebalance of the classic group.
            let is_target_stale = group.assignment_epoch() < change.group_epoch;
            if !is_target_stale {
                let target = (group.assignment_epoch(), group.target_of(&updated));
                updated = consumer.reconcile(updated, target, &change, Some(&owned_partitions))?;
            }
            // A stable classic group would hand out the target at once, even if another member still consumes
            // some of it. Kafka lets that happen. Here the group rebalances first.
            let must_rebalance = is_target_stale || !group.is_reconciled_except(replaced);
            let reason = must_rebalance.then_some("the group was downgraded during a reassignment");
            let joined = consumer.finish(());
            let mut downgraded = self.downgrade(context, &group_id, &[], Some(&updated), reason)?;
            // The records of the join go first, because the downgrade has the tombstones for them.
            downgraded.records.splice(0..0, joined.records);
            downgraded.with_effects(joined.effects)
        } else {
            // The usual case: the group stays a consumer group, and the member moves towards its target.
            let target = consumer.target_for(&change, &member, &updated)?;
            updated = consumer.reconcile(updated, target, &change, Some(&owned_partitions))?;
            let timer = |deadline: MemberDeadline| deadline.of(&group_id, member_id);
            effects.push(timer(MemberDeadline::Session).after(joining.session_timeout_ms));
            effects.push(timer(MemberDeadline::Sync).after(joining.rebalance_timeout_ms));
            consumer.finish(())
        };
        let response = JoinGroupResponse::default()
            .with_member_id(updated.member_id)
            .with_generation_id(updated.member_epoch)
            .with_protocol_type(Some(StrBytes::from_static_str(CONSUMER_PROTOCOL_TYPE)))
            .with_protocol_name(Some(protocol.name));
        effects.push(Effect::Reply(join.token, GroupReply::Join(response)));
        Ok(once_committed(outcome, effects))
    }

    pub(crate) fn sync_consumer_group(
        &self,
        request: &SyncGroupRequest,
        sender: MemberClaim,
        token: Token,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let group = self.known_consumer_group(&request.group_id)?;
        let (member, classic) = classic_sender(group, sender)?;
        let protocol = classic.protocols.first().ok_or(ErrorCode::UnknownServerError)?;
        let differs = |asked: Option<&StrBytes>, own: &str| asked.is_some_and(|asked| **asked != *own);
        if differs(request.protocol_type.as_ref(), CONSUMER_PROTOCOL_TYPE)
            || differs(request.protocol_name.as_ref(), &protocol.name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol.into());
        }
        let timer = |deadline: MemberDeadline| deadline.of(group.group_id(), &member.member_id);
        // A member with a newer target must join again. But one that has to revoke partitions is answered
        // all the same, because it learns from its reduced assignment what to revoke.
        let has_newer_target = group.assignment_epoch() > member.member_epoch;
        if has_newer_target && member.state != MemberState::UnrevokedPartitions {
            return Ok(GroupOutcome::of(()).with_effects([
                timer(MemberDeadline::Join).after_if_absent(member.rebalance_timeout_ms),
                Effect::Reply(token, sync_error(ErrorCode::RebalanceInProgress)),
            ]));
        }
        let assigned = without_epochs(&member.assigned);
        let assignment = kavka_concepts::embedded_protocol::version(&protocol.metadata)
            .and_then(|version| embedded::serialize_assignment(&assigned, version, &self.image))
            .map_err(|_| ErrorCode::UnknownServerError)?;
        let response = SyncGroupResponse::default()
            .with_protocol_type(request.protocol_type.clone())
            .with_protocol_name(request.protocol_name.clone())
            .with_assignment(assignment);
        let effects = vec![
            timer(MemberDeadline::Sync).cancel(),
            timer(MemberDeadline::Session).after(classic.session_timeout_ms),
            Effect::Reply(token, GroupReply::Sync(response)),
        ];
        Ok(once_committed(GroupOutcome::of(()), effects))
    }

    /// Removes members of either protocol, because an administrator sends LeaveGroup for both.
    pub(crate) fn leave_consumer_group(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        identities: &[MemberIdentity],
    ) -> Result<GroupOutcome<LeaveGroupResponse>, ApiError> {
        let group = self.known_consumer_group(group_id)?;
        // This is a map because the request may name a member twice.
        let mut leaving = IndexMap::new();
        let response = leave_each(identities, |identity| {
            let (member_id, instance_id) = (&identity.member_id, identity.group_instance_id.as_ref());
            let member = match instance_id.and_then(|id| group.static_member(id)) {
                // An administrator may name a static member by its instance id alone.
                Some(member) if member_id.is_empty() => member,
                _ => group.sender(member_id, instance_id).map_err(|error| error.code)?,
            };
            leaving.insert(member.member_id.clone(), member.clone());
            Ok(())
        });
        let leaving = Vec::from_iter(leaving.into_values());
        let outcome = self.fence_consumer_members(context, group_id, &leaving)?;
        Ok(outcome.map(|()| response))
    }
}

impl ConsumerOperation<'_> {
    /// Checks that the member may join. Returns its preferred protocol, which carries its subscription.
    fn admit_classic_member(
        &self,
        member: &ClassicGroupMember,
        protocol_type: &StrBytes,
    ) -> Result<MemberProtocol, ApiError> {
        if self.config.consumer_group_migration_policy.is_disabled() {
            let group_id = self.group.group_id();
            info!(group = %group_id, "a classic member cannot join, because the migration is disabled");
            let message = format!(
                "Cannot join the consumer group {group_id} with the classic protocol because the group \
                 migration is disabled."
            );
            return Err(ApiError::new(ErrorCode::InconsistentGroupProtocol, message));
        }
        self.check_capacity(&member.member_id, member.group_instance_id.as_ref())?;
        let protocols = &member.protocols;
        match protocols.first() {
            Some(first) if self.group.supports_classic_protocols(protocol_type, protocols) => {
                Ok(first.clone())
            }
            _ => Err(ErrorCode::InconsistentGroupProtocol.into()),
        }
    }

    /// Returns the member as it was before this JoinGroup. `is_new` says that the request had no member id.
    /// A known static member without a member id has restarted. This function then writes the records that
    /// give the member its old place.
    fn find_or_replace_member(
        &mut self,
        joining: &ClassicGroupMember,
        is_new: bool,
    ) -> Result<ConsumerMember, ApiError> {
        let (group, member_id) = (self.group, &joining.member_id);
        let Some(instance_id) = &joining.group_instance_id else {
            return Ok(group.member_or_new(member_id));
        };
        if !is_new {
            let known = group.sender(member_id, Some(instance_id))?;
            return Ok((**known).clone());
        }
        match group.static_member(instance_id) {
            Some(replaced) => Ok(self.replace_member(replaced, member_id)),
            None => Ok(group.member_or_new(member_id)),
        }
    }
}

pub(crate) fn classic_heartbeat(
    mut consumer: ConsumerOperation,
    sender: MemberClaim,
) -> Result<GroupOutcome<ErrorCode>, ApiError> {
    let group = consumer.group;
    let (member, classic) = classic_sender(group, sender)?;
    let timer = |deadline: MemberDeadline| deadline.of(group.group_id(), &member.member_id);
    let session = timer(MemberDeadline::Session).after(classic.session_timeout_ms);
    let has_newer_target = member.member_epoch < group.assignment_epoch();
    let must_revoke = member.state == MemberState::UnrevokedPartitions;
    // Without members of the consumer protocol, only a JoinGroup can bring a new target.
    let must_assign = group.all_use_classic_protocol_except(&[]) && consumer.needs_new_target();
    let must_rejoin =
        has_newer_target || must_assign || must_revoke || are_awaited_partitions_free(group, member);
    if !must_rejoin {
        return Ok(GroupOutcome::of(ErrorCode::None).with_effects([session]));
    }
    // The time to rejoin runs from the first response that asks for it.
    let rejoin = timer(MemberDeadline::Join).after_if_absent(member.rebalance_timeout_ms);
    Ok(GroupOutcome::of(ErrorCode::RebalanceInProgress).with_effects([session, rejoin]))
}

/// True if the member has waited for others to release partitions, and they have all done so.
fn are_awaited_partitions_free(group: &ConsumerGroup, member: &ConsumerMember) -> bool {
    member.state == MemberState::UnreleasedPartitions && !group.waits_for_unreleased_partition(member)
}

fn classic_sender<'a>(
    group: &'a ConsumerGroup,
    sender: MemberClaim,
) -> Result<(&'a ConsumerMember, &'a ClassicMemberMetadata), ApiError> {
    let member = &**group.sender(sender.member_id, sender.instance_id)?;
    let classic = member.classic.as_deref().ok_or(ErrorCode::UnknownMemberId)?;
    match member.member_epoch == sender.epoch {
        true => Ok((member, classic)),
        false => Err(ErrorCode::IllegalGeneration.into()),
    }
}

/// Holds `effects` back until the outcome is committed. If it fails, the runtime answers with the error.
fn once_committed(mut outcome: GroupOutcome<()>, effects: Vec<GroupEffect>) -> GroupOutcome<()> {
    outcome.pending = Some(Box::new(|_, _, result| match result {
        Ok(()) => GroupOutcome::of(()).with_effects(effects),
        Err(_) => GroupOutcome::of(()),
    }));
    outcome
}
