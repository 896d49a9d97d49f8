//! Moves a member one step from its current tasks towards its target. Pure.
//!
//! The member first revokes the tasks that it loses. It then enters the target's epoch and gets the tasks
//! that nobody blocks, and the others once their holders have revoked them.
//!
//! A task that only changes its role stays with the member, so that its state stores stay open. An active
//! task becomes a standby at once, and a standby goes on until it can become active.
//!
//! A `Task` is a role with a task id. Standby and warm-up tasks keep copies of an active task's state.

use std::sync::Arc;

use super::member::{StreamsMember, StreamsMemberState};
use super::tasks::TaskRole::{self, Active};
use super::tasks::{Task, TaskEpochs, TaskId, Tasks};
use kavka_protocol::{ApiError, ErrorCode};

/// The epoch that is stored with every copy. An active task has the epoch in which its member got it.
const COPY_EPOCH: i32 = 0;

/// How a member's tasks differ from its target.
#[derive(Default)]
struct TaskMoves<'a> {
    /// What the member runs even while it revokes other tasks.
    kept: TaskEpochs,
    revoked: TaskEpochs,
    /// What the member gets once it has nothing to revoke.
    added: Vec<&'a Task>,
    /// True if a task of the target must wait for another member.
    has_blocked: bool,
}

/// The inputs of one step.
pub(crate) struct TaskReconciliation<'a> {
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
            // A later version of Kafka wrote this state. The member may go on only if it owns no task.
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
        let mut moves = TaskMoves::default();
        self.classify_lacking_tasks(member, &mut moves);
        self.classify_assigned_tasks(member, &mut moves);
        let TaskMoves {
            mut kept,
            revoked,
            added,
            has_blocked,
        } = moves;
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
            // An added task replaces the same task in any other role.
            for other in TaskRole::ALL {
                kept.remove(&(other, id.clone()));
            }
            kept.insert(
                task.clone(),
                if *role == Active {
                    self.target_epoch
                } else {
                    COPY_EPOCH
                },
            );
        }
        next.member_epoch = self.target_epoch;
        next.state = match has_blocked {
            true => StreamsMemberState::UnreleasedTasks,
            false => StreamsMemberState::Stable,
        };
        (next.assigned, next.pending_revocation) = (Arc::new(kept), Arc::default());
        next
    }

    /// Decides on the target's tasks that the member does not have in their role.
    fn classify_lacking_tasks<'a>(&'a self, member: &StreamsMember, moves: &mut TaskMoves<'a>) {
        for task @ (role, id) in self.target {
            if member.assigned.contains_key(task) {
                continue;
            }
            if (self.is_blocked)(task) {
                moves.has_blocked = true;
            } else if *role != Active && has_in_any_role(&member.assigned, id) {
                // A task that the member has in another role becomes a copy at once.
                moves.kept.insert(task.clone(), COPY_EPOCH);
            } else {
                moves.added.push(task);
            }
        }
    }

    /// Decides on the tasks that the member has. This must follow `classify_lacking_tasks`, because it looks
    /// in `moves.kept` for the copies that have changed their kind there.
    fn classify_assigned_tasks(&self, member: &StreamsMember, moves: &mut TaskMoves) {
        for (task @ (role, id), epoch) in &*member.assigned {
            let is_copy = *role != Active;
            let becomes_active = || is_copy && self.target.contains(&(Active, id.clone()));
            if self.target.contains(task) || becomes_active() {
                moves.kept.insert(task.clone(), *epoch);
                continue;
            }
            // A copy that goes on as the other kind of copy needs no revocation.
            let changes_kind = is_copy && has_in_any_role(&moves.kept, id);
            if !changes_kind {
                moves.revoked.insert(task.clone(), *epoch);
            }
        }
    }
}

fn has_in_any_role(tasks: &TaskEpochs, id: &TaskId) -> bool {
    TaskRole::ALL
        .iter()
        .any(|role| tasks.contains_key(&(*role, id.clone())))
}
