//! How a member stays in a classic group and leaves it: Heartbeat, LeaveGroup and the session timeout. Pure.
//!
//! A consumer group can have members that use the classic protocol. Their requests arrive here too, and are
//! passed on to the code for consumer groups.

use super::group::ClassicGroupState::{CompletingRebalance, Empty, PreparingRebalance, Stable};
use super::{ClassicOperation, join_error};
use crate::group::migration::classic_members::classic_heartbeat;
use crate::group::owned;
use crate::group::shard::groups::{Group, MemberClaim};
use crate::group::shard::timers::ClassicTimer;
use crate::group::shard::{GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_protocol::messages::LeaveGroupResponse;
use kavka_protocol::messages::leave_group_request::MemberIdentity;
use kavka_protocol::messages::leave_group_response::MemberResponse;
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_telemetry::info;

impl GroupShard {
    pub fn heartbeat(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        sender: MemberClaim,
    ) -> GroupOutcome<ErrorCode> {
        if let Some(Group::Consumer(_)) = self.groups.get(group_id) {
            let consumer = self.consumer_operation(group_id, context.now_ms);
            let outcome = consumer.and_then(|consumer| classic_heartbeat(consumer, sender));
            return outcome.unwrap_or_else(|error| GroupOutcome::of(error.code));
        }
        let outcome = self.with_classic(context, group_id, |classic| classic.heartbeat(sender));
        outcome.unwrap_or_else(|| GroupOutcome::of(ErrorCode::UnknownMemberId))
    }

    pub fn leave_group(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        members: &[MemberIdentity],
    ) -> Result<GroupOutcome<LeaveGroupResponse>, ApiError> {
        if let Some(Group::Consumer(_)) = self.groups.get(group_id) {
            return self.leave_consumer_group(context, &owned(group_id), members);
        }
        let outcome = self.with_classic(context, group_id, |classic| {
            let response = leave_each(members, |member| classic.leave(member));
            let has_any_left = response.members.iter().any(|member| member.error_code == 0);
            if has_any_left && !classic.group.is_in(Empty) {
                classic.on_members_changed("members sent LeaveGroup");
            }
            response
        });
        Ok(outcome.ok_or(ErrorCode::UnknownMemberId)?)
    }
}

/// Calls `leave` for each member of a LeaveGroup and collects the results into the response.
pub(crate) fn leave_each(
    members: &[MemberIdentity],
    mut leave: impl FnMut(&MemberIdentity) -> Result<(), ErrorCode>,
) -> LeaveGroupResponse {
    let mut results = Vec::with_capacity(members.len());
    for member in members {
        let error = leave(member).err().unwrap_or(ErrorCode::None);
        let result = MemberResponse::default()
            .with_member_id(member.member_id.clone())
            .with_group_instance_id(member.group_instance_id.clone())
            .with_error_code(error.code());
        results.push(result);
    }
    LeaveGroupResponse::default().with_members(results)
}

impl ClassicOperation<'_> {
    fn heartbeat(&mut self, sender: MemberClaim) -> ErrorCode {
        if let Err(error) = self.group.validate_generation(sender) {
            return error;
        }
        self.renew_session(sender.member_id);
        match self.group.is_in(PreparingRebalance) {
            true => ErrorCode::RebalanceInProgress,
            false => ErrorCode::None,
        }
    }

    pub fn renew_session(&mut self, member_id: &StrBytes) {
        if let Some(member) = self.group.member(member_id) {
            let timer = ClassicTimer::Session(member.member_id.clone());
            self.schedule(timer, member.session_timeout_ms);
        }
    }

    fn leave(&mut self, identity: &MemberIdentity) -> Result<(), ErrorCode> {
        let (mut member_id, instance_id) = (identity.member_id.clone(), identity.group_instance_id.as_ref());
        if member_id.is_empty() {
            // An administrator removes a static member by its instance id alone.
            let found = instance_id.and_then(|id| self.group.static_member_id(id));
            member_id = found.ok_or(ErrorCode::UnknownMemberId)?.clone();
        } else if !self.group.is_pending_member(&member_id) {
            // A pending member is not checked.
            self.group.validate_member(&member_id, instance_id)?;
        }
        self.remove_member(&member_id, "it has left");
        Ok(())
    }

    /// Removes the member, unless it waits for a JoinGroup or SyncGroup response and so need not send
    /// heartbeats. The removal of a pending member starts no rebalance.
    pub(super) fn on_session_expired(&mut self, member_id: &StrBytes) {
        let member = self.group.member(member_id);
        let has_failed = member.is_some_and(|member| !member.has_satisfied_heartbeat());
        if !has_failed && !self.group.is_pending_member(member_id) {
            return;
        }
        self.remove_member(member_id, "its session expired");
        match self.group.state() {
            Stable | CompletingRebalance if has_failed => self.prepare_rebalance("a session expired"),
            PreparingRebalance if self.group.has_all_members_joined() => self.complete_join(),
            _ => {}
        }
    }

    pub(super) fn remove_member(&mut self, member_id: &StrBytes, reason: &str) {
        self.cancel(ClassicTimer::Session(member_id.clone()));
        if let Some(member) = self.group.remove(member_id) {
            info!(group = %self.group.group_id(), member = %member_id, reason, "removed a member");
            if let Some(token) = member.awaiting_join {
                self.reply(token, join_error(&StrBytes::new(), ErrorCode::UnknownMemberId));
            }
        }
    }
}
