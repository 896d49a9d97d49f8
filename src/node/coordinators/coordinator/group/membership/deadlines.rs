//! The deadlines of members, and the removal of a member that misses one. Pure.

use super::{GroupMember, Membership};
use crate::group::config::GroupSettings;
use crate::group::kind::ReplayedKind;
use crate::group::shard::groups::GroupVariant;
use crate::group::shard::timers::MemberDeadline;
use crate::group::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::runtime::{OperationContext, TimerEvent};
use kavka_protocol::StrBytes;
use kavka_telemetry::{info, warn};

/// If a member cannot be removed, its deadline fires again after this long.
const DEADLINE_RETRY_MS: i32 = 500;

impl<M: GroupMember> Membership<M> {
    pub(crate) fn session_deadline(&self, member_id: &StrBytes, settings: GroupSettings) -> GroupEffect {
        let session = MemberDeadline::Session.of(&self.group_id, member_id);
        session.after(settings.session_timeout_ms)
    }

    /// Gives a member its time to revoke, or cancels that deadline if it has nothing to revoke.
    pub(crate) fn revocation_deadline(&self, member: &M) -> GroupEffect {
        let timer = MemberDeadline::Revocation(member.member_epoch()).of(&self.group_id, member.member_id());
        match member.revocation_timeout_ms() {
            Some(timeout_ms) => timer.after(timeout_ms),
            None => timer.cancel(),
        }
    }

    pub(crate) fn deadlines_after_load(&self, settings: GroupSettings) -> Vec<GroupEffect> {
        let mut effects = Vec::new();
        for (member_id, member) in &self.members {
            effects.push(self.session_deadline(member_id, settings));
            effects.push(self.revocation_deadline(member));
        }
        effects
    }
}

/// Cancels all deadlines but the session, which must still expire if the member's removal is undone.
pub(crate) fn cancel_deadlines(group_id: &StrBytes, member_id: &StrBytes) -> [GroupEffect; 3] {
    [
        // The epoch is no part of a timer's key, so 0 stands for any.
        MemberDeadline::Revocation(0),
        MemberDeadline::Join,
        MemberDeadline::Sync,
    ]
    .map(|deadline| deadline.of(group_id, member_id).cancel())
}

impl GroupShard {
    /// Removes the member that has missed `deadline` from its group of kind `K`. Returns `None` if there is
    /// no such member, or if the deadline no longer applies to it.
    pub(crate) fn on_deadline_in<K: ReplayedKind + GroupVariant>(
        &mut self,
        context: &OperationContext,
        group_id: &StrBytes,
        member_id: &StrBytes,
        deadline: MemberDeadline,
    ) -> Option<GroupOutcome<()>> {
        let member_epoch = self.group::<K>(group_id)?.member_epoch(member_id)?;
        // A member that has reached another epoch has revoked in time.
        if matches!(deadline, MemberDeadline::Revocation(epoch) if epoch != member_epoch) {
            return None;
        }
        info!(group = %group_id, member = %member_id, ?deadline, "removing a member that timed out");
        let retry = deadline
            .of(group_id, member_id)
            .after_if_absent(DEADLINE_RETRY_MS);
        Some(match K::expel(self, context, group_id, member_id) {
            Ok(mut outcome) => {
                // This runs when the removal is committed or has failed. If it has failed, the deadline fires
                // again.
                outcome.pending = Some(Box::new(|_, _, result| match result {
                    Ok(()) => GroupOutcome::of(()),
                    Err(_) => GroupOutcome::of(()).with_effects([retry]),
                }));
                outcome
            }
            Err(error) => {
                warn!(group = %group_id, member = %member_id, %error, "cannot remove the member");
                GroupOutcome::of(()).with_effects([retry])
            }
        })
    }
}
