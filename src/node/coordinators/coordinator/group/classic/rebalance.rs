//! The join phase of a classic rebalance: when it starts, how long it waits, and how it ends. Pure.

use std::collections::HashMap;

use super::ClassicOperation;
use super::group::ClassicGroup;
use super::group::ClassicGroupState::{CompletingRebalance, Empty, PreparingRebalance};
use crate::group::records::GroupRecord;
use crate::group::shard::timers::ClassicTimer;
use crate::group::shard::{GroupEffect, GroupReply};
use crate::runtime::TimerEvent;
use kavka_protocol::ErrorCode;
use kavka_telemetry::info;

/// Members rejoin at once if their assignment could not be stored. Without a pause, a group would rebalance
/// hundreds of times a second while its coordinator's disk is full.
const PAUSE_MS: i32 = 1000;

impl ClassicOperation<'_> {
    /// Starts a rebalance, or completes the running one if no member is missing any more.
    pub(super) fn on_members_changed(&mut self, reason: &str) {
        if !self.group.is_in(PreparingRebalance) {
            self.prepare_rebalance(reason);
        } else if !self.is_initial_rebalance() && self.group.has_all_members_joined() {
            self.complete_join();
        }
    }

    /// The members of a new group start one after another. Its first rebalance therefore waits until no
    /// member has joined for `group.initial.rebalance.delay.ms`, or until the rebalance timeout.
    pub(super) fn is_initial_rebalance(&self) -> bool {
        self.group.is_in(PreparingRebalance) && self.group.previous_state() == Empty
    }

    pub(super) fn prepare_rebalance(&mut self, reason: &str) {
        if self.group.is_in(CompletingRebalance) {
            self.complete_sync(Err(ErrorCode::RebalanceInProgress));
        }
        let (generation, timeout_ms) = (self.group.generation_id(), self.group.rebalance_timeout_ms());
        self.group.pending_sync_members.clear();
        self.cancel(ClassicTimer::PendingSync(generation));
        self.group.transition_to(PreparingRebalance, self.now_ms);
        info!(group = %self.group.group_id(), generation, reason, "preparing to rebalance");
        if self.is_initial_rebalance() {
            let delay_ms = self.config.group_initial_rebalance_delay_ms;
            self.wait_for_more_members(delay_ms, timeout_ms - delay_ms);
        } else if self.group.has_all_members_joined() {
            self.complete_join();
        } else {
            self.schedule(ClassicTimer::CompleteJoin, timeout_ms);
        }
    }

    /// `remaining_ms` is how much of the rebalance timeout is left for further delays.
    fn wait_for_more_members(&mut self, delay_ms: i32, remaining_ms: i32) {
        let timer = ClassicTimer::InitialRebalance {
            delay_ms,
            remaining_ms,
        };
        self.schedule(timer, delay_ms);
    }

    pub(super) fn on_initial_delay_elapsed(&mut self, delay_ms: i32, remaining_ms: i32) {
        if !self.group.new_member_added || remaining_ms <= 0 {
            return self.complete_join();
        }
        self.group.new_member_added = false;
        let next_delay_ms = self.config.group_initial_rebalance_delay_ms.min(remaining_ms);
        // With a delay of 3 s and a timeout of 7 s, the group waits 3 s with 4 remaining, then 3 s with 1
        // remaining, and then 1 s with -2 remaining, which makes that wait the last.
        self.wait_for_more_members(next_delay_ms, remaining_ms - delay_ms);
    }

    /// Removes the dynamic members that did not rejoin, starts the next generation and answers every
    /// JoinGroup.
    pub(super) fn complete_join(&mut self) {
        let owes_pause = std::mem::take(&mut self.group.owes_pause);
        if owes_pause && self.group.has_all_members_joined() && !self.group.is_empty() {
            return self.schedule(ClassicTimer::CompleteJoin, PAUSE_MS);
        }
        self.cancel(ClassicTimer::CompleteJoin);
        for member_id in self.group.not_yet_rejoined_dynamic_members() {
            self.remove_member(&member_id, "it did not rejoin in time");
        }
        let timeout_ms = self.group.rebalance_timeout_ms();
        let has_joined_leader = self.group.maybe_elect_new_joined_leader();
        if !has_joined_leader && !self.group.is_empty() {
            // Only static members are left and none has joined. The group waits until their sessions expire.
            return self.schedule(ClassicTimer::CompleteJoin, timeout_ms);
        }
        self.group.init_next_generation(self.now_ms);
        let (generation, members) = (self.group.generation_id(), self.group.len());
        info!(group = %self.group.group_id(), generation, members, "the group has a new generation");
        // A group without members has nobody to answer and no SyncGroup to wait for, so it is stored now.
        if self.group.is_in(Empty) {
            let no_assignments = HashMap::new();
            let record = GroupRecord::group_metadata(self.group, &no_assignments);
            self.outcome.records.push(record);
            return;
        }
        for member_id in self.group.member_ids() {
            if let Some(token) = self.group.take_awaiting_join(&member_id) {
                self.reply(token, GroupReply::Join(self.join_response(&member_id)));
            }
            self.renew_session(&member_id);
        }
        self.schedule(ClassicTimer::PendingSync(generation), timeout_ms);
    }
}

/// Cancels the timers of a group that is removed, or upgraded to a consumer group. The session timers stay,
/// because the change is undone if its records cannot be committed.
pub(crate) fn cancel_rebalance_timers(group: &ClassicGroup) -> [GroupEffect; 2] {
    // The generation is no part of a timer's key, so 0 stands for any.
    [ClassicTimer::CompleteJoin, ClassicTimer::PendingSync(0)].map(|timer| timer.of(group).cancel())
}

/// For a group whose removal or upgrade is undone. Its timers were cancelled, or may have fired meanwhile.
pub(crate) fn restart_timers(group: &ClassicGroup) -> impl Iterator<Item = GroupEffect> {
    let sessions = group.members().map(move |member| {
        let timer = ClassicTimer::Session(member.member_id.clone());
        timer.of(group).after_if_absent(member.session_timeout_ms)
    });
    let phase = if group.is_in(PreparingRebalance) {
        Some(ClassicTimer::CompleteJoin)
    } else if !group.pending_sync_members.is_empty() {
        Some(ClassicTimer::PendingSync(group.generation_id()))
    } else {
        None
    };
    sessions.chain(phase.map(|timer| timer.of(group).after(group.rebalance_timeout_ms())))
}
