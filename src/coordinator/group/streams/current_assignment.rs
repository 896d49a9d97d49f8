//! Moves a member one step from its current tasks towards its target. Pure.
//!
//! The member first revokes the tasks that it loses. It then enters the target's epoch and gets the tasks
//! that nobody blocks, and the others once their holders have revoked them.
//!
//! A task that only changes its role stays with the member, so that its state stores stay open. An active
//! task becomes a standby at once, and a standby goes on until it can become active.

use std::sync::Arc;

use super::member::{StreamsMember, StreamsMemberState};
use super::tasks::TaskRole::{self, Active};
use super::tasks::{Task, TaskEpochs, TaskId, Tasks};
use crate::protocol::{ApiError, ErrorCode};

/// The inputs of one step.
pub struct TaskReconciliation<'a> {
    pub target_epoch: i32,
    pub target: &'a Tasks,
    /// The tasks that the member reports. `None` means that they are unchanged.
    pub owned: Option<&'a Tasks>,
    /// Tells whether another member must revoke a task first.
    pub is_blocked: &'a dyn Fn(&Task) -> bool,
}

impl TaskReconciliation<'_> {
    /// Returns the member after the step, which may be unchanged.
    pub fn next(&self, member: &StreamsMember) -> Result<StreamsMember, ApiError> {
        let epoch = member.member_epoch;
        Ok(match member.state {
            StreamsMemberState::Stable if epoch == self.target_epoch => member.clone(),
            StreamsMemberState::Stable | StreamsMemberState::UnreleasedTasks => self.step(member, epoch),
            StreamsMemberState::UnrevokedTasks if self.owns_any_of(&member.pending_revocation) => {
                member.clone()
            }
            // If there is more to revoke, the next epoch gives the member a new deadline.
            StreamsMemberState::UnrevokedTasks => self.step(member, epoch + 1),
            StreamsMemberState::Unknown if self.owned.is_some_and(Tasks::is_empty) => {
                self.step(member, self.target_epoch)
            }
            StreamsMemberState::Unknown => {
                return Err(ApiError::new(
                    ErrorCode::FencedMemberEpoch,
                    "The streams group member is in a unknown state. The member must abandon all its tasks and rejoin.",
                ));
            }
        })
    }

    /// A member that reports nothing is assumed to own the tasks still.
    fn owns_any_of(&self, revoked: &TaskEpochs) -> bool {
        self.owned
            .is_none_or(|owned| revoked.keys().any(|task| owned.contains(task)))
    }

    /// `revoking_epoch` is the member's next epoch if it has to revoke something.
    fn step(&self, member: &StreamsMember, revoking_epoch: i32) -> StreamsMember {
        let (mut kept, mut revoked) = (TaskEpochs::new(), TaskEpochs::new());
        let (mut added, mut has_blocked) = (Vec::new(), false);
        let with_role = |role: TaskRole, id: &TaskId| (role, id.clone());
        // First come the target's tasks that the member lacks in their role. One that is here in another role
        // becomes a standby at once. Only active tasks have an epoch; the others have 0.
        for task @ (role, id) in self
            .target
            .iter()
            .filter(|task| !member.assigned.contains_key(*task))
        {
            let is_here = TaskRole::ALL
                .iter()
                .any(|role| member.assigned.contains_key(&with_role(*role, id)));
            if (self.is_blocked)(task) {
                has_blocked = true;
            } else if is_here && *role != Active {
                kept.insert(task.clone(), 0);
            } else {
                added.push(task);
            }
        }
        // Then come the tasks that it has. A copy, which is a standby or a warm-up task, stays if it is to
        // become active, and is not revoked if it was just kept as the other kind of copy.
        for (task @ (role, id), epoch) in &*member.assigned {
            let is_copy = *role != Active;
            if self.target.contains(task) || is_copy && self.target.contains(&with_role(Active, id)) {
                kept.insert(task.clone(), *epoch);
            } else if !is_copy
                || !TaskRole::ALL
                    .iter()
                    .any(|role| kept.contains_key(&with_role(*role, id)))
            {
                revoked.insert(task.clone(), *epoch);
            }
        }
        let mut next = member.clone();
        next.previous_member_epoch = member.member_epoch;
        // The member gets nothing from `added` while it still runs a task that it loses.
        if !revoked.is_empty() && self.owns_any_of(&revoked) {
            next.member_epoch = revoking_epoch;
            next.state = StreamsMemberState::UnrevokedTasks;
            (next.assigned, next.pending_revocation) = (Arc::new(kept), Arc::new(revoked));
            return next;
        }
        for task @ (role, id) in added {
            for other in TaskRole::ALL {
                kept.remove(&with_role(other, id));
            }
            kept.insert(task.clone(), if *role == Active { self.target_epoch } else { 0 });
        }
        next.member_epoch = self.target_epoch;
        next.state = match has_blocked {
            true => StreamsMemberState::UnreleasedTasks,
            false => StreamsMemberState::Stable,
        };
        (next.assigned, next.pending_revocation) = (Arc::new(kept), Arc::default());
        next
    }
}
