//! The data of one streams group: its membership, its topology, and who holds which task. Pure.
//!
//! Apart from its [`GroupMemory`], the group changes only through [`StreamsGroup::swap`].

use std::cell::RefCell;
use std::collections::HashMap;
use std::mem::swap;
use std::ops::{Deref, Range};
use std::sync::Arc;

use super::config::AssignmentConfigs;
use super::description::DescriptionMemory;
use super::member::StreamsMember;
use super::partition_counts::ConfiguredTopology;
use super::tasks::{Task, TaskId, TaskOffsets, TaskRole};
use super::topology::StreamsTopology;
use crate::group::membership::{LEAVE_GROUP_STATIC_MEMBER_EPOCH, Membership, MembershipChange};
use kavka_io::clock::MonotonicMs;
use kavka_protocol::StrBytes;

/// What the record of the group epoch has beside that epoch and the metadata hash.
#[derive(Debug, Clone, PartialEq)]
pub struct EpochDetails {
    /// The topology's epoch if the topics fit it, and otherwise -1.
    pub(crate) validated_topology_epoch: i32,
    pub(crate) assignment_configs: AssignmentConfigs,
    /// The topology epoch whose description is stored, or a negative number. A member pushes such a
    /// description of its processors and stores, and Kafka keeps it in a plug-in (KIP-1331).
    pub(crate) stored_description_epoch: i32,
    /// The topology epoch whose description the plug-in has refused for good, or -1.
    pub(crate) failed_description_epoch: i32,
}

/// What one record sets in a streams group.
#[derive(Debug, Clone, PartialEq)]
pub enum StreamsChange {
    Membership(MembershipChange<StreamsMember>),
    /// The record of the group epoch: a `MembershipChange::Epoch`, and the record's further fields.
    Epoch(MembershipChange<StreamsMember>, EpochDetails),
    Topology(Option<Arc<StreamsTopology>>),
}

/// How far a member has restored the state on its disk, and where the changelogs end.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct ReportedOffsets {
    pub offsets: Arc<TaskOffsets>,
    pub end_offsets: Arc<TaskOffsets>,
}

/// What is not in the log. Heartbeats restore it after a load.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct GroupMemory {
    /// The topology fitted to the topics that exist: its numbers of tasks and of partitions.
    pub configured: Option<Arc<ConfiguredTopology>>,
    /// Since when `configured` has had an obstacle.
    pub unready_since_ms: Option<i64>,
    /// The time in which a group that was empty waits for more members.
    pub initial_delay_ms: Range<MonotonicMs>,
    /// By member id.
    pub reported: HashMap<StrBytes, ReportedOffsets>,
    /// The first member that asked all to shut down. The request lasts until no member is present.
    pub shutdown_requester: Option<StrBytes>,
    /// Rises when the endpoint or the tasks of a member with an endpoint change.
    pub endpoint_epoch: i32,
    pub description: DescriptionMemory,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TaskHolder {
    role: TaskRole,
    member_id: StrBytes,
    process_id: StrBytes,
}

#[derive(Debug, Clone, PartialEq)]
pub struct StreamsGroup {
    /// The members, their targets and the group's epochs. `Deref` makes its methods those of the group.
    membership: Membership<StreamsMember>,
    details: EpochDetails,
    topology: Option<Arc<StreamsTopology>>,
    /// The members that hold each task. This follows from the members alone, whatever the order of their
    /// records. While a compacted log is replayed, a task can have two active holders for a while.
    holders: HashMap<TaskId, Vec<TaskHolder>>,
    /// This is a `RefCell` so that operations, which only read the group, can change it.
    pub(super) memory: RefCell<GroupMemory>,
}

fn is_present(member: &StreamsMember) -> bool {
    member.member_epoch != LEAVE_GROUP_STATIC_MEMBER_EPOCH
}

impl Deref for StreamsGroup {
    type Target = Membership<StreamsMember>;

    fn deref(&self) -> &Self::Target {
        &self.membership
    }
}

impl StreamsGroup {
    /// `membership` has no members yet.
    pub(super) fn of(membership: Membership<StreamsMember>) -> Self {
        Self {
            membership,
            details: EpochDetails {
                validated_topology_epoch: -1,
                assignment_configs: AssignmentConfigs::new(),
                stored_description_epoch: -1,
                failed_description_epoch: -1,
            },
            topology: None,
            holders: HashMap::new(),
            memory: RefCell::default(),
        }
    }

    pub(super) fn details(&self) -> &EpochDetails {
        &self.details
    }

    pub(super) fn topology(&self) -> Option<&Arc<StreamsTopology>> {
        self.topology.as_ref()
    }

    /// A group with members is not ready until the topics fit its topology.
    pub fn state(&self) -> &'static str {
        let epoch = self.topology.as_ref().map(|topology| topology.epoch);
        let do_topics_fit = epoch == Some(self.details.validated_topology_epoch);
        match self.is_empty() || do_topics_fit {
            true => self.membership.state(),
            false => "NotReady",
        }
    }

    /// Why its members get no tasks, with the time since when.
    pub(in crate::group) fn obstacle(&self) -> Option<(i64, String)> {
        let memory = self.memory.borrow();
        let (_, cause) = memory.configured.as_ref()?.obstacle.as_ref()?;
        self.present_members().next()?;
        Some((memory.unready_since_ms?, cause.clone()))
    }

    /// The ids of the members, without the static ones that have left and may return.
    pub(super) fn present_members(&self) -> impl Iterator<Item = &StrBytes> {
        let members = self.members().values();
        members
            .filter(|member| is_present(member))
            .map(|member| &member.member_id)
    }

    /// True if this member cannot have the task yet, because another member holds it. A task may be active at
    /// only one member of the group, and in any role at only one member of a process.
    pub(super) fn is_blocked(
        &self,
        (role, task): &Task,
        member_id: &StrBytes,
        process_id: &StrBytes,
    ) -> bool {
        let mut holders = self.holders.get(task).into_iter().flatten();
        holders.any(|holder| {
            let are_both_active = *role == TaskRole::Active && holder.role == TaskRole::Active;
            holder.member_id != *member_id && (are_both_active || holder.process_id == *process_id)
        })
    }

    /// Applies a change and returns the change that undoes it.
    pub(super) fn swap(&mut self, mut change: StreamsChange) -> StreamsChange {
        match &mut change {
            StreamsChange::Membership(change) => {
                if let MembershipChange::Member(member_id, member) = change {
                    self.on_member_change(member_id, member.as_deref());
                }
                self.membership.swap(change);
            }
            StreamsChange::Epoch(change, details) => {
                self.membership.swap(change);
                swap(&mut self.details, details);
            }
            StreamsChange::Topology(topology) => {
                swap(&mut self.topology, topology);
                self.memory.get_mut().configured = None;
            }
        }
        change
    }

    /// Keeps `holders` and the memory in step with a member that is about to be replaced, or with `None`
    /// removed.
    fn on_member_change(&mut self, member_id: &StrBytes, member: Option<&StreamsMember>) {
        if !member.is_some_and(is_present) && self.present_members().all(|id| id == member_id) {
            self.memory.get_mut().shutdown_requester = None;
        }
        self.remove_holder(member_id);
        match member {
            Some(member) => self.add_holder(member_id, member),
            None => self.forget_member(member_id),
        }
    }

    fn remove_holder(&mut self, member_id: &StrBytes) {
        let Some(member) = self.membership.member(member_id) else {
            return;
        };
        for (_, task) in member.held_tasks() {
            if let Some(holders) = self.holders.get_mut(task) {
                holders.retain(|holder| holder.member_id != *member_id);
                if holders.is_empty() {
                    self.holders.remove(task);
                }
            }
        }
    }

    fn add_holder(&mut self, member_id: &StrBytes, member: &StreamsMember) {
        for (role, task) in member.held_tasks() {
            let holders = self.holders.entry(task.clone()).or_default();
            holders.push(TaskHolder {
                role: *role,
                member_id: member_id.clone(),
                process_id: member.process_id.clone(),
            });
            // The list must not depend on the order of the records.
            holders.sort();
        }
    }

    /// Clears the memory of a member that is about to be removed from `membership`.
    fn forget_member(&mut self, member_id: &StrBytes) {
        let memory = self.memory.get_mut();
        memory.reported.remove(member_id);
        let becomes_empty = self.membership.members().keys().all(|id| id == member_id);
        if becomes_empty {
            memory.reported.shrink_to_fit();
            self.holders.shrink_to_fit();
        }
    }
}
