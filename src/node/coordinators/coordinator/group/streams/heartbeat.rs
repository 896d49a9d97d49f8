//! The StreamsGroupHeartbeat of a member that joins or stays. Pure.
//!
//! 1. `find_member` identifies the sender and checks its epoch.
//! 2. `find_topology` stores the first topology, and `configure` fits it to the topics.
//! 3. `next_group_epoch` raises the epoch if the member, the topics or the assignment's settings changed.
//! 4. `target_for` computes a new target assignment if the group epoch is ahead of it.
//! 5. `reconcile` moves the member one step towards its target.
//!
//! The steps only read the group and collect records. The group changes when the runtime replays those.
//! The exception is its `memory`, which has what is not stored in the log and is changed at once.
//!
//! A member's owned tasks are those that its request lists. The function `owned` is unrelated: it copies a
//! string, so that storing it does not keep the request alive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::config::{StreamsConfig, StreamsSettings};
use super::current_assignment::TaskReconciliation;
use super::group::{EpochDetails, ReportedOffsets, StreamsGroup};
use super::leave::leave;
use super::member::StreamsMember;
use super::partition_counts::{ConfiguredTopology, TASKS_MAX};
use super::records;
use super::response::{HeartbeatResult, MemberStep};
use super::tasks::{TaskId, TaskOffsets, TaskRole, Tasks, tasks_of};
use super::topology::{StreamsTopology, record_value_of};
use crate::group::kind::ReplayedKind;
use crate::group::membership::assignor_slot::AssignorSlot;
use crate::group::membership::metadata_hash::TopicHashes;
use crate::group::membership::{GroupMember, JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH};
use crate::group::owned;
use crate::group::records::GroupRecord;
use crate::group::shard::groups::{Group, wrong_kind};
use crate::group::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::runtime::OperationContext;
use kavka_io::clock::MonotonicMs;
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::StreamsGroupHeartbeatRequest;
use kavka_protocol::messages::streams_group_heartbeat_request::{TaskIds, TaskOffset};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_telemetry::info;

/// The rebalance timeout of a request that leaves the field out.
const TIMEOUT_LEFT_OUT: i32 = -1;
/// Stands for the validated topology epoch while the topics do not fit the topology.
const NOT_VALIDATED: i32 = -1;

/// The sender of a heartbeat.
#[derive(Debug, Clone)]
pub struct StreamsClient {
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub api_version: i16,
}

/// One heartbeat at work on a streams group.
pub(crate) struct StreamsOperation<'a> {
    pub group: &'a StreamsGroup,
    pub client: &'a StreamsClient,
    pub request: &'a StreamsGroupHeartbeatRequest,
    pub config: &'a StreamsConfig,
    pub settings: StreamsSettings,
    pub image: &'a MetadataImage,
    hashes: &'a mut TopicHashes,
    pub assignor_slot: &'a mut AssignorSlot,
    pub now_ms: i64,
    pub monotonic_ms: MonotonicMs,
    pub records: Vec<GroupRecord>,
    effects: Vec<GroupEffect>,
}

impl GroupShard {
    pub fn streams_group_heartbeat(
        &mut self,
        context: &OperationContext,
        client: &StreamsClient,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<GroupOutcome<HeartbeatResult>, ApiError> {
        let group_id = &request.group_id.0;
        // A negative epoch means that the member leaves.
        if request.member_epoch < JOIN_GROUP_MEMBER_EPOCH {
            let outcome = leave(self.known_group(group_id)?, request)?;
            return Ok(outcome.map(HeartbeatResult::of));
        }
        let is_joining = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
        // A group that this heartbeat creates is kept in `created` until the heartbeat has succeeded.
        let (mut created, mut tombstones_of_classic) = (None, Vec::new());
        let group: &StreamsGroup = match self.groups.get(group_id) {
            Some(Group::Streams(group)) => group,
            None if is_joining => created.insert(StreamsGroup::new(owned(group_id))),
            // The new group replaces an empty classic group. These tombstones leave its offsets in place.
            Some(classic @ Group::Classic(_)) if is_joining && classic.is_unused() => {
                tombstones_of_classic = classic.tombstones();
                created.insert(StreamsGroup::new(owned(group_id)))
            }
            Some(Group::Classic(_)) if is_joining => {
                info!(group = %group_id, "a classic group with members cannot become a streams group");
                return Err(wrong_kind::<StreamsGroup>(group_id));
            }
            Some(_) => return Err(wrong_kind::<StreamsGroup>(group_id)),
            None => {
                let message = format!("Streams group {group_id} not found.");
                return Err(ApiError::new(ErrorCode::GroupIdNotFound, message));
            }
        };
        let mut operation = StreamsOperation {
            group,
            client,
            request,
            config: &self.config.streams,
            settings: self.config.streams.of_group(group_id, &self.image),
            image: &self.image,
            hashes: &mut self.topic_hashes,
            assignor_slot: &mut self.assignor_slot,
            now_ms: context.now_ms,
            monotonic_ms: context.monotonic_ms,
            records: tombstones_of_classic,
            effects: Vec::new(),
        };
        let result = operation.heartbeat()?;
        let outcome = GroupOutcome::with_records(operation.records, result).with_effects(operation.effects);
        if let Some(group) = created {
            // The replay would create the group too, but without its memory.
            self.set_group(context.next_offset, &group.group_id().clone(), Some(group.into()));
        }
        Ok(outcome)
    }
}

fn invalid_request(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

impl StreamsOperation<'_> {
    fn heartbeat(&mut self) -> Result<HeartbeatResult, ApiError> {
        let (group, request) = (self.group, self.request);
        let owned_tasks = self.owned_tasks();
        let member = self.find_member(owned_tasks.as_ref())?;
        let updated = self.updated_member(&member)?;
        let is_member_changed = updated != member;
        if is_member_changed {
            self.records
                .push(records::member_metadata(group.group_id(), &updated));
        }
        // A static member that only restarts causes no new group epoch. That takes a change of its
        // `placement`: its topology epoch, rack, tags or process.
        let is_dynamic = request.instance_id.is_none();
        let must_raise_epoch = is_member_changed && (is_dynamic || updated.placement() != member.placement());
        let topology = self.find_topology()?;
        let configured = self.configure(&topology)?;
        self.check_owned_tasks(&configured)?;
        let reported = self.reported_offsets(&topology)?;
        let group_epoch = self.next_group_epoch(must_raise_epoch, &topology, &configured);
        let target = self.target_for(group_epoch, (&updated, &reported), &topology, &configured)?;
        let updated = self.reconcile(updated, target.epoch, &target.tasks, owned_tasks.as_ref())?;
        self.effects
            .push(group.session_deadline(&updated.member_id, self.settings.common));
        if request.task_offsets.is_some() || request.task_end_offsets.is_some() {
            self.remember_offsets(&updated.member_id, reported);
        }
        let step = MemberStep {
            before: &member,
            after: &updated,
            owned: owned_tasks.as_ref(),
            delay: target.delay,
        };
        let mut result = self.respond(step, &topology, &configured);
        result.is_new_epoch = group_epoch != group.group_epoch();
        Ok(result)
    }

    /// Returns `None` if the request lists no tasks, which means that they are unchanged.
    fn owned_tasks(&self) -> Option<Tasks> {
        // The service has checked that a request has all three lists of tasks or none.
        self.request.active_tasks.as_ref()?;
        let entries = self.owned_task_ids();
        let tasks = entries.flat_map(|(role, ids)| tasks_of(role, &ids.subtopology_id, &ids.partitions));
        Some(Tasks::from_iter(tasks))
    }

    /// The entries of the request's three lists of tasks, each with the role that its list stands for.
    fn owned_task_ids(&self) -> impl Iterator<Item = (TaskRole, &TaskIds)> {
        let lists = [
            &self.request.active_tasks,
            &self.request.standby_tasks,
            &self.request.warmup_tasks,
        ];
        let lists = TaskRole::ALL.into_iter().zip(lists);
        lists.flat_map(|(role, list)| list.iter().flatten().map(move |ids| (role, ids)))
    }

    /// A joining member is new, or takes over a static member's place.
    fn find_member(&mut self, owned_tasks: Option<&Tasks>) -> Result<StreamsMember, ApiError> {
        let (group, request) = (self.group, self.request);
        let (member_id, instance_id) = (&request.member_id, request.instance_id.as_ref());
        if request.member_epoch != JOIN_GROUP_MEMBER_EPOCH {
            let member = group.sender(member_id, instance_id)?;
            check_member_epoch(member, request.member_epoch, owned_tasks)?;
            return Ok((**member).clone());
        }
        let max = self.config.max_size;
        if !group.has_room_for(member_id, instance_id, max) {
            let message = format!("The streams group has reached its maximum capacity of {max} members.");
            return Err(ApiError::new(ErrorCode::GroupMaxSizeReached, message));
        }
        let Some(instance_id) = instance_id else {
            return Ok(group.member_or_new(member_id));
        };
        let Some(existing) = group.static_member(instance_id) else {
            return Ok(group.member_or_new(member_id));
        };
        if existing.member_epoch != LEAVE_GROUP_STATIC_MEMBER_EPOCH {
            // The member itself joins again, because its last join has timed out or it was fenced.
            if existing.member_id == *member_id {
                return Ok((**existing).clone());
            }
            let message = format!(
                "Static member {member_id} with instance id {instance_id} cannot join the group because the \
                 instance id is owned by {} member.",
                existing.member_id
            );
            return Err(ApiError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        Ok(self.replace_static_member(existing, member_id))
    }

    /// Moves the place and the target of a static member that has restarted to its new id, in epoch 0.
    fn replace_static_member(&mut self, existing: &StreamsMember, member_id: &StrBytes) -> StreamsMember {
        let mut member = existing.clone();
        member.member_id = owned(member_id);
        member.member_epoch = JOIN_GROUP_MEMBER_EPOCH;
        member.previous_member_epoch = JOIN_GROUP_MEMBER_EPOCH;
        let group = self.group;
        let group_id = group.group_id();
        self.records
            .extend(records::member_tombstones(group_id, &existing.member_id));
        self.records.extend([
            records::member_metadata(group_id, &member),
            records::target(group_id, member_id, &group.target(&existing.member_id)),
            records::current_assignment(group_id, &member),
        ]);
        member
    }

    /// Fields that the request leaves out keep their values, except the endpoint of a joining member.
    fn updated_member(&self, member: &StreamsMember) -> Result<StreamsMember, ApiError> {
        let (mut updated, request) = (member.clone(), self.request);
        if let Some(instance_id) = &request.instance_id {
            updated.instance_id = Some(owned(instance_id));
        }
        if let Some(rack_id) = &request.rack_id {
            updated.rack_id = Some(owned(rack_id));
        }
        if let Some(process_id) = &request.process_id {
            updated.process_id = owned(process_id);
        }
        if request.rebalance_timeout_ms != TIMEOUT_LEFT_OUT {
            updated.rebalance_timeout_ms = request.rebalance_timeout_ms;
        }
        if let Some(topology) = &request.topology {
            updated.topology_epoch = topology.epoch;
        }
        if request.user_endpoint.is_some() || request.member_epoch == JOIN_GROUP_MEMBER_EPOCH {
            let endpoint = request.user_endpoint.as_ref();
            updated.user_endpoint = endpoint.map(|endpoint| (owned(&endpoint.host), endpoint.port));
        }
        if let Some(tags) = &request.client_tags {
            let by_key = BTreeMap::from_iter(tags.iter().map(|tag| (owned(&tag.key), owned(&tag.value))));
            if by_key.len() < tags.len() {
                // A key is given twice, at which Kafka throws an exception.
                return Err(ErrorCode::UnknownServerError.into());
            }
            updated.client_tags = Arc::new(by_key);
        }
        updated.client_id = self.client.client_id.clone();
        updated.client_host = self.client.client_host.clone();
        Ok(updated)
    }

    /// Returns the group's topology. If it has none yet, the one in the request is written.
    fn find_topology(&mut self) -> Result<Arc<StreamsTopology>, ApiError> {
        let stored = self.group.topology().cloned();
        let Some(value) = self.request.topology.as_ref().map(record_value_of) else {
            // The service has checked that every join has a topology, so a group with members has one stored.
            return Ok(stored.ok_or(ErrorCode::UnknownServerError)?);
        };
        let sent = StreamsTopology::from_record(&value);
        if sent.subtopologies.len() < value.subtopologies.len() {
            // The id of a subtopology is given twice, at which Kafka throws an exception.
            return Err(ErrorCode::UnknownServerError.into());
        }
        match stored {
            // A member with an older topology may join. Its response has the status STALE_TOPOLOGY.
            Some(stored) if stored.epoch > sent.epoch || *stored == sent => Ok(stored),
            Some(_) => Err(invalid_request("Topology updates are not supported yet.")),
            None => {
                self.records.push(records::topology(self.group.group_id(), value));
                self.group.memory.borrow_mut().configured = None;
                Ok(Arc::new(sent))
            }
        }
    }

    /// Works out the numbers of tasks and of internal partitions from the cluster's topics. The result is
    /// kept in memory until the hash of those topics changes. A loaded group works it out again at its first
    /// heartbeat, and keeps its epoch if the hash is equal.
    fn configure(&mut self, topology: &StreamsTopology) -> Result<Arc<ConfiguredTopology>, ApiError> {
        let group = self.group;
        let known = group.memory.borrow().configured.clone();
        if let Some(known) = &known
            && !group.has_metadata_expired(self.now_ms)
        {
            return Ok(known.clone());
        }
        let hash = self.hashes.group_hash(&topology.topics, self.image);
        let configured = match known {
            Some(known) if known.metadata_hash == hash => known,
            _ => Arc::new(ConfiguredTopology::new(topology, self.image, hash)?),
        };
        let mut memory = group.memory.borrow_mut();
        let since_ms = memory.unready_since_ms.unwrap_or(self.now_ms);
        memory.unready_since_ms = (!configured.is_ready()).then_some(since_ms);
        memory.configured = Some(configured.clone());
        drop(memory);
        group.set_refreshed(self.now_ms, group.group_epoch());
        Ok(configured)
    }

    /// Checks nothing while the topics do not fit the topology, because no task can be assigned then.
    fn check_owned_tasks(&self, configured: &ConfiguredTopology) -> Result<(), ApiError> {
        if !configured.is_ready() {
            return Ok(());
        }
        for (_, ids) in self.owned_task_ids() {
            let id = &ids.subtopology_id;
            let Some(&count) = configured.task_counts.get(id) else {
                return Err(invalid_request(format!(
                    "Subtopology {id} does not exist in the topology."
                )));
            };
            if let Some(task) = ids.partitions.iter().find(|task| !(0..count).contains(*task)) {
                return Err(invalid_request(format!(
                    "Task {task} for subtopology {id} is invalid. Number of tasks for this subtopology: {count}"
                )));
            }
        }
        Ok(())
    }

    /// How far the sender has restored each task's state, and where the changelogs end. A list that the
    /// request leaves out stays as the member last sent it.
    fn reported_offsets(&self, topology: &StreamsTopology) -> Result<ReportedOffsets, ApiError> {
        let memory = self.group.memory.borrow();
        let mut reported = memory
            .reported
            .get(&self.request.member_id)
            .cloned()
            .unwrap_or_default();
        if let Some(offsets) = &self.request.task_offsets {
            reported.offsets = Arc::new(task_offsets(offsets, topology)?);
        }
        if let Some(offsets) = &self.request.task_end_offsets {
            reported.end_offsets = Arc::new(task_offsets(offsets, topology)?);
        }
        Ok(reported)
    }

    fn remember_offsets(&self, member_id: &StrBytes, reported: ReportedOffsets) {
        let group = self.group;
        let mut memory = group.memory.borrow_mut();
        if group.member(member_id).is_none() {
            // An earlier join whose records were refused may have left its entry behind. Each new member
            // clears such entries away.
            memory.reported.retain(|id, _| group.member(id).is_some());
        }
        memory.reported.insert(member_id.clone(), reported);
    }

    /// Returns the group epoch after this heartbeat, and writes it if it is a new one.
    fn next_group_epoch(
        &mut self,
        must_raise_epoch: bool,
        topology: &StreamsTopology,
        configured: &ConfiguredTopology,
    ) -> i32 {
        let (group, hash) = (self.group, configured.metadata_hash);
        let details = EpochDetails {
            validated_topology_epoch: if configured.is_ready() {
                topology.epoch
            } else {
                NOT_VALIDATED
            },
            assignment_configs: self.settings.assignment_configs(),
            ..*group.details()
        };
        let is_unchanged = hash == group.metadata_hash() && details == *group.details();
        if is_unchanged && !must_raise_epoch {
            return group.group_epoch();
        }
        let epoch = group.group_epoch() + 1;
        self.records
            .push(records::group_epoch(group.group_id(), epoch, hash, &details));
        info!(group = %group.group_id(), epoch, hash, "the group is in a new epoch");
        epoch
    }

    /// Returns the member after its next step towards the target.
    fn reconcile(
        &mut self,
        member: StreamsMember,
        target_epoch: i32,
        target: &Tasks,
        owned_tasks: Option<&Tasks>,
    ) -> Result<StreamsMember, ApiError> {
        if member.is_reconciled_to(target_epoch) {
            return Ok(member);
        }
        let group = self.group;
        // The group still has a returning static member under its previous id.
        let previous = member.instance_id.as_ref().and_then(|id| group.static_member(id));
        let holder_id = previous.map_or(&member.member_id, |previous| &previous.member_id);
        let reconciliation = TaskReconciliation {
            target_epoch,
            target,
            owned: owned_tasks,
            is_blocked: &|task| group.is_blocked(task, holder_id, &member.process_id),
        };
        let next = reconciliation.next(&member)?;
        if next != member {
            self.records
                .push(records::current_assignment(group.group_id(), &next));
            self.effects.push(group.revocation_deadline(&next));
        }
        Ok(next)
    }
}

/// Also accepts the previous epoch, because the response that raised it may have been lost, but only if the
/// member owns no task outside its assignment.
fn check_member_epoch(
    member: &StreamsMember,
    epoch: i32,
    owned_tasks: Option<&Tasks>,
) -> Result<(), ApiError> {
    let current = member.member_epoch;
    if epoch == current {
        return Ok(());
    }
    let is_previous_epoch = epoch < current && epoch == member.previous_member_epoch;
    let are_all_assigned = |tasks: &Tasks| tasks.iter().all(|task| member.assigned.contains_key(task));
    if is_previous_epoch && owned_tasks.is_some_and(are_all_assigned) {
        return Ok(());
    }
    let comparison = if epoch > current { "greater" } else { "smaller" };
    let message = format!(
        "The streams group member has a {comparison} member epoch ({epoch}) than the one known by the group \
         coordinator ({current}). The member must abandon all its partitions and rejoin."
    );
    Err(ApiError::new(ErrorCode::FencedMemberEpoch, message))
}

/// Reported offsets stay in memory. So only the first `TASKS_MAX` are read, and only those of the topology's
/// subtopologies are kept.
fn task_offsets(reported: &[TaskOffset], topology: &StreamsTopology) -> Result<TaskOffsets, ApiError> {
    let (mut seen, mut offsets) = (BTreeSet::new(), TaskOffsets::new());
    for entry in reported.iter().take(TASKS_MAX) {
        let (id, partition) = (&entry.subtopology_id, entry.partition);
        let is_new = seen.insert((id, partition));
        if !is_new {
            return Err(invalid_request(format!(
                "Task offsets contain a duplicate entry for subtopology {id} and partition {partition}."
            )));
        }
        // The topology's copy of the id is stored, because the request's would keep the request alive.
        if let Some((stored_id, _)) = topology.subtopologies.get_key_value(id) {
            let subtopology = stored_id.clone();
            offsets.insert(
                TaskId {
                    subtopology,
                    partition,
                },
                entry.offset,
            );
        }
    }
    Ok(offsets)
}

#[cfg(test)]
#[path = "heartbeat_test.rs"]
mod heartbeat_test;
