//! One member of a streams group: its process, its epoch and its tasks. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::tasks::{Task, TaskEpochs, TaskId, TaskRole, Tasks};
use crate::group::membership::GroupMember;
use kavka_protocol::StrBytes;

/// The numbers are those in the log. They differ from the numbers of consumer groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StreamsMemberState {
    /// It has all the tasks that the target assignment of its epoch gives it.
    #[default]
    Stable = 1,
    /// It must revoke tasks before it can enter the target's epoch.
    UnrevokedTasks = 2,
    /// It is in the target's epoch, but others still hold some of its tasks.
    UnreleasedTasks = 3,
    /// A later version of Kafka wrote its state, so it must rejoin.
    Unknown = 127,
}

impl StreamsMemberState {
    pub(crate) fn from_value(value: i8) -> Self {
        match value {
            1 => Self::Stable,
            2 => Self::UnrevokedTasks,
            3 => Self::UnreleasedTasks,
            _ => Self::Unknown,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct StreamsMember {
    pub member_id: StrBytes,
    pub member_epoch: i32,
    pub(crate) previous_member_epoch: i32,
    pub state: StreamsMemberState,
    pub instance_id: Option<StrBytes>,
    pub rack_id: Option<StrBytes>,
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub rebalance_timeout_ms: i32,
    pub(crate) topology_epoch: i32,
    pub process_id: StrBytes,
    /// The host and the port at which the process answers interactive queries.
    pub(crate) user_endpoint: Option<(StrBytes, u16)>,
    pub(crate) client_tags: Arc<BTreeMap<StrBytes, StrBytes>>,
    pub assigned: Arc<TaskEpochs>,
    pub(crate) pending_revocation: Arc<TaskEpochs>,
}

impl GroupMember for StreamsMember {
    type Target = Tasks;

    fn new(member_id: StrBytes) -> Self {
        Self {
            member_id,
            rebalance_timeout_ms: -1,
            topology_epoch: -1,
            ..Self::default()
        }
    }

    fn member_id(&self) -> &StrBytes {
        &self.member_id
    }

    fn member_epoch(&self) -> i32 {
        self.member_epoch
    }

    fn instance_id(&self) -> Option<&StrBytes> {
        self.instance_id.as_ref()
    }

    fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == StreamsMemberState::Stable && self.member_epoch == target_epoch
    }

    fn revocation_timeout_ms(&self) -> Option<i32> {
        (self.state == StreamsMemberState::UnrevokedTasks).then_some(self.rebalance_timeout_ms)
    }
}

impl StreamsMember {
    /// The assigned tasks, and those that the member has not revoked yet.
    pub(crate) fn held_tasks(&self) -> impl Iterator<Item = &Task> {
        self.assigned.keys().chain(self.pending_revocation.keys())
    }

    /// The epoch since which the member holds the task as an active one.
    pub(crate) fn active_since(&self, task: TaskId) -> Option<i32> {
        let task = (TaskRole::Active, task);
        let epoch = self
            .assigned
            .get(&task)
            .or_else(|| self.pending_revocation.get(&task));
        epoch.copied()
    }

    /// The fields that decide where tasks are placed. Any change of a dynamic member gives the group a new
    /// epoch, but a change of a static member does so only if it is in one of these.
    pub(crate) fn placement(&self) -> impl PartialEq + use<'_> {
        (
            self.topology_epoch,
            &self.rack_id,
            &self.client_tags,
            &self.process_id,
        )
    }
}
