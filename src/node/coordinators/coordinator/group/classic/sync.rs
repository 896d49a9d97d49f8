//! SyncGroup: the leader hands in the assignment, and each member gets its share once it is committed. Pure.

use std::collections::HashMap;

use bytes::Bytes;

use super::group::ClassicGroupState::{CompletingRebalance, PreparingRebalance, Stable};
use super::{ClassicOperation, sync_error};
use crate::group::records::GroupRecord;
use crate::group::shard::groups::MemberClaim;
use crate::group::shard::timers::ClassicTimer;
use crate::group::shard::{GroupOutcome, GroupReply, GroupShard};
use crate::group::{owned, owned_bytes};
use crate::runtime::{Effect, OperationContext, Token};
use kavka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

impl GroupShard {
    /// The reply is not returned. It is sent under `token`, at once or when the leader's assignment is
    /// committed. Until then the request is parked.
    pub fn sync_group(
        &mut self,
        context: &OperationContext,
        request: &SyncGroupRequest,
        token: Token,
    ) -> Result<GroupOutcome<()>, ApiError> {
        let instance_id = request.group_instance_id.as_ref();
        let sender = MemberClaim::new(&request.member_id, instance_id, request.generation_id);
        // A consumer group (KIP-848) also admits members of the classic protocol. If it is empty, the sender
        // is no member, and gets `UnknownMemberId` below.
        if self
            .known_consumer_group(&request.group_id)
            .is_ok_and(|group| !group.is_empty())
        {
            return self.sync_consumer_group(request, sender, token);
        }
        let outcome = self.with_classic(context, &request.group_id, |classic| {
            classic.sync(request, sender, token)
        });
        let mut outcome = outcome.unwrap_or_else(|| GroupOutcome::of(Err(ErrorCode::UnknownMemberId)));
        if let Err(error) = outcome.response {
            outcome.effects.push(Effect::Reply(token, sync_error(error)));
        }
        Ok(outcome.map(|_| ()))
    }
}

impl ClassicOperation<'_> {
    fn sync(
        &mut self,
        request: &SyncGroupRequest,
        sender: MemberClaim,
        token: Token,
    ) -> Result<(), ErrorCode> {
        self.group.validate_generation(sender)?;
        // Only values that both the request and the group have are compared.
        let differs = |asked: Option<&StrBytes>, actual: Option<&StrBytes>| {
            asked.is_some() && actual.is_some() && asked != actual
        };
        if differs(request.protocol_type.as_ref(), self.group.protocol_type())
            || differs(request.protocol_name.as_ref(), self.group.protocol_name())
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if self.group.is_in(PreparingRebalance) {
            return Err(ErrorCode::RebalanceInProgress);
        }
        self.group.pending_sync_members.remove(sender.member_id);
        if self.group.pending_sync_members.is_empty() {
            self.cancel(ClassicTimer::PendingSync(sender.epoch));
        }
        if self.group.is_in(Stable) {
            self.reply(token, self.sync_response(sender.member_id));
            return Ok(());
        }
        // The request is parked in place of an older one of this member, if there is one.
        let older = match self.group.member_mut(sender.member_id) {
            Some(member) => member.awaiting_sync.replace(token),
            None => None,
        };
        if let Some(older) = older {
            self.reply(older, sync_error(ErrorCode::RebalanceInProgress));
        }
        if self.group.is_leader(sender.member_id) {
            self.store_assignments(request);
        }
        Ok(())
    }

    fn store_assignments(&mut self, request: &SyncGroupRequest) {
        let shares = request.assignments.iter();
        let shares = shares.map(|share| (owned(&share.member_id), owned_bytes(&share.assignment)));
        let (assignments, generation_id) = (shares.collect(), request.generation_id);
        let record = GroupRecord::group_metadata(self.group, &assignments);
        self.write_then(record, move |classic, result| {
            // Another rebalance may have begun meanwhile, which makes the assignment useless.
            if !classic.group.is_in(CompletingRebalance) || generation_id != classic.group.generation_id() {
                return;
            }
            classic.complete_sync(result.map(|()| &assignments));
            match result {
                Ok(()) => classic.group.transition_to(Stable, classic.now_ms),
                Err(_) => {
                    classic.group.owes_pause = true;
                    classic.prepare_rebalance("the assignment could not be stored");
                }
            }
        });
    }

    /// Sets each member's assignment, or clears it after an error, and answers every parked SyncGroup.
    pub(super) fn complete_sync(&mut self, assignments: Result<&HashMap<StrBytes, Bytes>, ErrorCode>) {
        for member_id in self.group.member_ids() {
            if let Some(member) = self.group.member_mut(&member_id) {
                let share = assignments.ok().and_then(|all| all.get(&member_id));
                member.assignment = share.cloned().unwrap_or_default();
            }
            if let Some(token) = self.group.take_awaiting_sync(&member_id) {
                let reply = match assignments {
                    Ok(_) => self.sync_response(&member_id),
                    Err(error) => sync_error(error),
                };
                self.reply(token, reply);
                // The session timer may have fired without effect while the request was parked.
                self.renew_session(&member_id);
            }
        }
    }

    fn sync_response(&self, member_id: &StrBytes) -> GroupReply {
        let member = self.group.member(member_id);
        let response = SyncGroupResponse::default()
            .with_protocol_type(self.group.protocol_type().cloned())
            .with_protocol_name(self.group.protocol_name().cloned())
            .with_assignment(member.map(|member| member.assignment.clone()).unwrap_or_default());
        GroupReply::Sync(response)
    }

    pub(super) fn on_sync_timeout(&mut self, generation_id: i32) {
        if generation_id == self.group.generation_id() && !self.group.pending_sync_members.is_empty() {
            for member_id in self.group.pending_sync_members.clone() {
                self.remove_member(&member_id, "it did not send SyncGroup in time");
            }
            self.prepare_rebalance("members did not send SyncGroup in time");
        }
    }
}
