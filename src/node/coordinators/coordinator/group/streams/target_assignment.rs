//! Decides when a group gets its next target assignment, builds the assignor's input and writes its result.
//! Pure.

use std::sync::Arc;

use super::group::ReportedOffsets;
use super::heartbeat::StreamsOperation;
use super::member::StreamsMember;
use super::partition_counts::ConfiguredTopology;
use super::records;
use super::sticky::{AssignedSubtopology, AssigneeSpec, TaskSpec};
use super::tasks::Tasks;
use super::topology::StreamsTopology;
use kavka_protocol::ApiError;

/// A new target assignment is held back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AssignmentDelay {
    /// The setting that causes it, as Kafka's status names it.
    pub cause: &'static str,
    pub left_ms: i64,
}

/// What the sender of a heartbeat moves towards.
pub(crate) struct MemberTarget {
    pub epoch: i32,
    pub tasks: Arc<Tasks>,
    pub delay: Option<AssignmentDelay>,
}

impl StreamsOperation<'_> {
    /// Returns the sender's target. If the group's epoch is ahead and no delay holds, it first computes and
    /// writes a new target for all members. `sender` is the member as it will be written, with the offsets
    /// that it has reported.
    pub fn target_for(
        &mut self,
        group_epoch: i32,
        sender: (&StreamsMember, &ReportedOffsets),
        topology: &StreamsTopology,
        configured: &ConfiguredTopology,
    ) -> Result<MemberTarget, ApiError> {
        let (group, group_id) = (self.group, self.group.group_id());
        let (updated, _) = sender;
        self.start_initial_delay_if_empty();
        let delay = self.delay(group_epoch);
        if delay.is_some() || group.assignment_epoch() >= group_epoch {
            let (epoch, tasks) = (group.assignment_epoch(), group.target_of(updated));
            return Ok(MemberTarget { epoch, tasks, delay });
        }
        let spec = self.task_spec(sender, topology, configured);
        // For a large group this can fail, to have the assignor run on another thread. The heartbeat is then
        // repeated with the result.
        let new_targets = self.assignor_slot.assign(spec)?;
        let mut sender_tasks = Arc::default();
        // The assignor returns the tasks in the order of the members. `previous` is a member's old target.
        for ((member, previous), tasks) in group.members_with(updated).zip(new_targets) {
            if previous.is_none_or(|previous| **previous != tasks) {
                self.records
                    .push(records::target(group_id, &member.member_id, &tasks));
            }
            if member.member_id == updated.member_id {
                sender_tasks = Arc::new(tasks);
            }
        }
        self.records
            .push(records::target_metadata(group_id, group_epoch, self.now_ms));
        Ok(MemberTarget {
            epoch: group_epoch,
            tasks: sender_tasks,
            delay: None,
        })
    }

    /// The first member of an empty group starts the initial delay. No timer ends it, because the members are
    /// told to send their next heartbeat then.
    fn start_initial_delay_if_empty(&self) {
        let now_ms = self.monotonic_ms;
        let mut memory = self.group.memory.borrow_mut();
        if self.group.is_empty() && !memory.initial_delay_ms.contains(&now_ms) {
            memory.initial_delay_ms = now_ms..now_ms.saturating_add(self.settings.initial_rebalance_delay_ms);
        }
    }

    fn delay(&self, group_epoch: i32) -> Option<AssignmentDelay> {
        let (group, now_ms) = (self.group, self.now_ms);
        let initial_ms = group.memory.borrow().initial_delay_ms.clone();
        if initial_ms.contains(&self.monotonic_ms) {
            let (cause, left_ms) = ("initial rebalance delay", initial_ms.end - self.monotonic_ms);
            return Some(AssignmentDelay { cause, left_ms });
        }
        let interval_ms = self.settings.common.assignment_interval_ms;
        let waits = group.assignment_epoch() < group_epoch
            && !group.is_assignment_due(group_epoch, interval_ms, now_ms);
        waits.then(|| AssignmentDelay {
            cause: "assignment interval",
            left_ms: interval_ms - (now_ms - group.assignment_timestamp_ms()),
        })
    }

    fn task_spec(
        &self,
        (updated, reported): (&StreamsMember, &ReportedOffsets),
        topology: &StreamsTopology,
        configured: &ConfiguredTopology,
    ) -> TaskSpec {
        let memory = self.group.memory.borrow();
        let members = self.group.members_with(updated).map(|(member, _)| {
            let reported = match member.member_id == updated.member_id {
                true => Some(reported),
                false => memory.reported.get(&member.member_id),
            };
            AssigneeSpec {
                process_id: member.process_id.clone(),
                assigned: member.assigned.clone(),
                offsets: reported
                    .map(|reported| reported.offsets.clone())
                    .unwrap_or_default(),
            }
        });
        // While the topics do not fit the topology there are no tasks, so the members revoke all of theirs.
        let mut subtopologies = Vec::new();
        if configured.is_ready() {
            for (id, subtopology) in &topology.subtopologies {
                subtopologies.push(AssignedSubtopology {
                    id: id.clone(),
                    task_count: configured.task_counts.get(id).copied().unwrap_or(0),
                    is_stateful: !subtopology.changelogs.is_empty(),
                });
            }
        }
        TaskSpec {
            members: members.collect(),
            subtopologies,
            standby_replicas: usize::try_from(self.settings.standby_replicas).unwrap_or(0),
        }
    }
}
