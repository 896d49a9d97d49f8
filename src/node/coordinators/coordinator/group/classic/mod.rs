//! The classic group protocol, in which one member, the leader, computes the assignment. Pure.
//!
//! 1. `join`: every member sends JoinGroup, which is parked.
//! 2. `rebalance`: when all have joined or the time is up, all are answered. The leader gets the
//!    subscriptions.
//! 3. `sync`: every member sends SyncGroup, which is parked until the leader's assignment is committed.
//! 4. `session`: members send Heartbeat, which tells them when to join again, and finally LeaveGroup.
//!
//! `group` holds the data of one group, and `kind` shows it to the shard. This file has what the steps share.
//!
//! A *pending* member has got its id (KIP-394), and has yet to join with it.

pub mod group;
pub mod join;
mod kind;
pub mod rebalance;
pub mod session;
mod sync;

use self::group::ClassicGroup;
use self::group::ClassicGroupState::PreparingRebalance;
use super::config::GroupConfig;
use super::records::GroupRecord;
use super::shard::groups::Group;
use super::shard::timers::ClassicTimer;
use super::shard::{GroupEffect, GroupOutcome, GroupReply, GroupShard};
use crate::runtime::{Effect, OperationContext, TimerEvent, Token, coordinator_error};
use kavka_protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use kavka_protocol::{ErrorCode, StrBytes};

/// One request or timer at work on a classic group. It changes the group directly, and collects the records,
/// timers and replies that follow from the change.
pub(crate) struct ClassicOperation<'a> {
    group: &'a mut ClassicGroup,
    config: &'a GroupConfig,
    now_ms: i64,
    outcome: GroupOutcome<()>,
}

impl GroupShard {
    /// Runs `operation` on a group. Returns `None` if there is no classic group with this id.
    pub(crate) fn with_classic<T>(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        operation: impl FnOnce(&mut ClassicOperation) -> T,
    ) -> Option<GroupOutcome<T>> {
        let Group::Classic(group) = self.groups.get_mut(group_id)? else {
            return None;
        };
        let (generation_id, was_empty) = (group.generation_id(), group.is_empty());
        let mut classic = ClassicOperation::new(group, &self.config, context);
        let response = operation(&mut classic);
        // A new generation means that a rebalance has taken place.
        let has_rebalanced = classic.group.generation_id() != generation_id;
        if has_rebalanced {
            self.rebalances
                .note(classic.group.group_id(), classic.group.len());
            self.rebalances
                .note_topics(group_id, &self.offsets, |it| classic.group.is_subscribed_to(it));
        }
        // The operation has changed the group itself, so its records are written but not replayed.
        classic.outcome.replay = false;
        let (outcome, is_empty) = (classic.outcome.map(|()| response), classic.group.is_empty());
        if has_rebalanced || is_empty != was_empty {
            self.on_membership_changed(group_id);
        }
        Some(outcome)
    }
}

impl<'a> ClassicOperation<'a> {
    pub fn new(group: &'a mut ClassicGroup, config: &'a GroupConfig, context: &OperationContext) -> Self {
        Self {
            group,
            config,
            now_ms: context.now_ms,
            outcome: GroupOutcome::of(()),
        }
    }

    /// Starts the sessions of a group that was just loaded or downgraded, and a rebalance if there is a
    /// reason.
    pub fn activate(mut self, rebalance_reason: Option<&str>) -> Vec<GroupEffect> {
        for member_id in self.group.member_ids() {
            self.renew_session(&member_id);
        }
        if let Some(reason) = rebalance_reason {
            // No member has rejoined yet, so this writes no record.
            self.prepare_rebalance(reason);
        }
        self.outcome.effects
    }

    pub fn on_timer(&mut self, timer: ClassicTimer) {
        let is_in_join_phase = self.group.is_in(PreparingRebalance);
        match timer {
            ClassicTimer::Session(member_id) => self.on_session_expired(&member_id),
            ClassicTimer::PendingSync(generation_id) => self.on_sync_timeout(generation_id),
            ClassicTimer::CompleteJoin if is_in_join_phase => self.complete_join(),
            ClassicTimer::InitialRebalance {
                delay_ms,
                remaining_ms,
            } if is_in_join_phase => self.on_initial_delay_elapsed(delay_ms, remaining_ms),
            // A timer of the join phase may be left over from an earlier group of this name.
            ClassicTimer::CompleteJoin | ClassicTimer::InitialRebalance { .. } => {}
        }
    }

    fn reply(&mut self, token: Token, reply: GroupReply) {
        self.outcome.effects.push(Effect::Reply(token, reply));
    }

    fn schedule(&mut self, timer: ClassicTimer, after_ms: i32) {
        self.outcome.effects.push(timer.of(self.group).after(after_ms));
    }

    fn cancel(&mut self, timer: ClassicTimer) {
        self.outcome.effects.push(timer.of(self.group).cancel());
    }

    /// Writes `record`, and runs `then` on the group when the record is committed or has failed.
    fn write_then(
        &mut self,
        record: GroupRecord,
        then: impl FnOnce(&mut ClassicOperation, Result<(), ErrorCode>) + Send + 'static,
    ) {
        let group_id = self.group.group_id().clone();
        self.outcome.records.push(record);
        self.outcome.pending = Some(Box::new(move |shard, context, result| {
            let result = result.map_err(coordinator_error);
            // The members are not to blame for the rebalances of a coordinator that cannot write.
            if let Err(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable) = result {
                shard.rebalances.forget(&group_id);
            }
            let outcome = shard.with_classic(context, &group_id, |classic| then(classic, result));
            outcome.unwrap_or_default()
        }));
    }
}

pub(crate) fn join_error(member_id: &StrBytes, error: ErrorCode) -> GroupReply {
    let response = JoinGroupResponse::default().with_member_id(member_id.clone());
    GroupReply::Join(response.with_error_code(error.code()))
}

pub(crate) fn sync_error(error: ErrorCode) -> GroupReply {
    GroupReply::Sync(SyncGroupResponse::default().with_error_code(error.code()))
}

/// Answers every parked JoinGroup and SyncGroup of the group with `error`.
pub(crate) fn fail_parked_requests(group: &mut ClassicGroup, error: ErrorCode) -> Vec<GroupEffect> {
    let mut effects = Vec::new();
    for member_id in group.member_ids() {
        if let Some(token) = group.take_awaiting_join(&member_id) {
            effects.push(Effect::Reply(token, join_error(&member_id, error)));
        }
        if let Some(token) = group.take_awaiting_sync(&member_id) {
            effects.push(Effect::Reply(token, sync_error(error)));
        }
    }
    effects
}

#[cfg(test)]
mod protocol_test;
