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
//! A member's *owned* tasks are those that its request lists. The function `owned` is unrelated: it copies a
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
use crate::coordinator::group::kind::ReplayedKind;
use crate::coordinator::group::membership::assignor_slot::AssignorSlot;
use crate::coordinator::group::membership::metadata_hash::TopicHashes;
use crate::coordinator::group::membership::{
    GroupMember, JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH,
};
use crate::coordinator::group::owned;
use crate::coordinator::group::records::GroupRecord;
use crate::coordinator::group::shard::groups::{Group, wrong_kind};
use crate::coordinator::group::shard::{GroupEffect, GroupOutcome, GroupShard};
use crate::coordinator::runtime::OperationContext;
use crate::metadata::MetadataImage;
use crate::protocol::messages::StreamsGroupHeartbeatRequest;
use crate::protocol::messages::streams_group_heartbeat_request::{TaskIds, TaskOffset};
use crate::protocol::{ApiError, ErrorCode, StrBytes};

/// The sender of a heartbeat.
#[derive(Debug, Clone)]
pub struct StreamsClient {
    pub client_id: StrBytes,
    pub client_host: StrBytes,
    pub api_version: i16,
}

/// One heartbeat at work on a streams group.
pub struct StreamsOperation<'a> {
    pub group: &'a StreamsGroup,
    pub client: &'a StreamsClient,
    pub request: &'a StreamsGroupHeartbeatRequest,
    pub config: &'a StreamsConfig,
    pub settings: StreamsSettings,
    pub image: &'a MetadataImage,
    hashes: &'a mut TopicHashes,
    pub assignor_slot: &'a mut AssignorSlot,
    pub now_ms: i64,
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
            return Ok(leave(self.known_group(group_id)?, request)?.map(HeartbeatResult::of));
        }
        let is_joining = request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
        let (mut created, mut tombstones_of_classic) = (None, Vec::new());
        let group: &StreamsGroup = match self.groups.get(group_id) {
            Some(Group::Streams(group)) => group,
            None if is_joining => created.insert(StreamsGroup::new(owned(group_id))),
            // The new group keeps the offsets of an empty classic group.
            Some(classic @ Group::Classic(_)) if is_joining && classic.is_unused() => {
                tombstones_of_classic = classic.tombstones();
                created.insert(StreamsGroup::new(owned(group_id)))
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
        // The service has checked that a request has all three lists of tasks or none.
        let owned_tasks = request.active_tasks.as_ref().map(|_| {
            let tasks = self.owned_task_ids();
            Tasks::from_iter(
                tasks.flat_map(|(role, ids)| tasks_of(role, &ids.subtopology_id, &ids.partitions)),
            )
        });
        let member = self.find_member(owned_tasks.as_ref())?;
        let updated = self.updated_member(&member)?;
        let mut is_member_changed = updated != member;
        if is_member_changed {
            self.records
                .push(records::member_metadata(group.group_id(), &updated));
            // A static member that only restarts causes no new group epoch. That takes a change of its
            // `placement`: its topology epoch, rack, tags or process.
            is_member_changed = request.instance_id.is_none() || updated.placement() != member.placement();
        }
        let topology = self.find_topology()?;
        let configured = self.configure(&topology)?;
        self.check_owned_tasks(&configured)?;
        let reported = self.reported_offsets(&topology)?;
        let group_epoch = self.next_group_epoch(is_member_changed, &topology, &configured);
        let target = self.target_for(group_epoch, (&updated, &reported), &topology, &configured)?;
        let updated = self.reconcile(updated, target.epoch, &target.tasks, owned_tasks.as_ref())?;
        self.effects
            .push(group.session_deadline(&updated.member_id, self.settings.common));
        if request.task_offsets.is_some() || request.task_end_offsets.is_some() {
            let all_reported = &mut group.memory.borrow_mut().reported;
            if group.member(&updated.member_id).is_none() {
                // An earlier join whose records were refused may have left its entry behind. Each new member
                // clears such entries away.
                all_reported.retain(|member_id, _| group.member(member_id).is_some());
            }
            all_reported.insert(updated.member_id.clone(), reported);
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
        let Some((existing, instance_id)) = instance_id
            .and_then(|id| group.static_member(id))
            .zip(instance_id)
        else {
            return Ok(group.member_or_new(member_id));
        };
        if existing.member_epoch != LEAVE_GROUP_STATIC_MEMBER_EPOCH {
            let message = format!(
                "Static member {member_id} with instance id {instance_id} cannot join the group because the \
                 instance id is owned by {} member.",
                existing.member_id
            );
            return Err(ApiError::new(ErrorCode::UnreleasedInstanceId, message));
        }
        // The static member had left for a restart. Its place and its target move to the new member id.
        let mut member = (**existing).clone();
        (
            member.member_id,
            member.member_epoch,
            member.previous_member_epoch,
        ) = (owned(member_id), 0, 0);
        let group_id = group.group_id();
        self.records
            .extend(records::member_tombstones(group_id, &existing.member_id));
        self.records.extend([
            records::member_metadata(group_id, &member),
            records::target(group_id, member_id, &group.target(&existing.member_id)),
            records::current_assignment(group_id, &member),
        ]);
        Ok(member)
    }

    /// Fields that the request leaves out keep their values, except the endpoint of a joining member.
    fn updated_member(&self, member: &StreamsMember) -> Result<StreamsMember, ApiError> {
        let (mut updated, request) = (member.clone(), self.request);
        updated.instance_id = request.instance_id.as_ref().map(owned).or(updated.instance_id);
        updated.rack_id = request.rack_id.as_ref().map(owned).or(updated.rack_id);
        updated.process_id = request.process_id.as_ref().map_or(updated.process_id, owned);
        if request.rebalance_timeout_ms != -1 {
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
                // Kafka throws an exception here.
                return Err(ErrorCode::UnknownServerError.into());
            }
            updated.client_tags = Arc::new(by_key);
        }
        updated.client_id = self.client.client_id.clone();
        updated.client_host = self.client.client_host.clone();
        Ok(updated)
    }

    fn find_topology(&mut self) -> Result<Arc<StreamsTopology>, ApiError> {
        let stored = self.group.topology().cloned();
        let Some(value) = self.request.topology.as_ref().map(record_value_of) else {
            return Ok(stored.ok_or(ErrorCode::UnknownServerError)?);
        };
        let sent = StreamsTopology::from_record(&value);
        match stored {
            // Kafka throws an exception at an id that is given twice.
            _ if sent.subtopologies.len() < value.subtopologies.len() => {
                Err(ErrorCode::UnknownServerError.into())
            }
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
        if let Some(known) = known.clone().filter(|_| !group.has_metadata_expired(self.now_ms)) {
            return Ok(known);
        }
        let hash = self.hashes.group_hash(&topology.topics, self.image);
        let configured = match known.filter(|known| known.metadata_hash == hash) {
            Some(known) => known,
            None => Arc::new(ConfiguredTopology::new(topology, self.image, hash)?),
        };
        group.memory.borrow_mut().configured = Some(configured.clone());
        group.set_refreshed(self.now_ms, group.group_epoch());
        Ok(configured)
    }

    /// Checks nothing while the topics do not fit the topology, because no task can be assigned then.
    fn check_owned_tasks(&self, configured: &ConfiguredTopology) -> Result<(), ApiError> {
        for (_, ids) in self.owned_task_ids().filter(|_| configured.is_ready()) {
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

    /// A list that the request leaves out stays as the member last sent it.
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

    fn next_group_epoch(
        &mut self,
        is_member_changed: bool,
        topology: &StreamsTopology,
        configured: &ConfiguredTopology,
    ) -> i32 {
        let (group, hash) = (self.group, configured.metadata_hash);
        let details = EpochDetails {
            validated_topology_epoch: if configured.is_ready() { topology.epoch } else { -1 },
            assignment_configs: self.settings.assignment_configs(),
            ..*group.details()
        };
        if !is_member_changed && hash == group.metadata_hash() && details == *group.details() {
            return group.group_epoch();
        }
        let epoch = group.group_epoch() + 1;
        self.records
            .push(records::group_epoch(group.group_id(), epoch, hash, &details));
        tracing::info!(group = %group.group_id(), epoch, hash, "the group is in a new epoch");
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
    let owns_no_more =
        || owned_tasks.is_some_and(|tasks| tasks.iter().all(|task| member.assigned.contains_key(task)));
    if epoch == current || epoch < current && epoch == member.previous_member_epoch && owns_no_more() {
        return Ok(());
    }
    let comparison = if epoch > current { "greater" } else { "smaller" };
    let message = format!(
        "The streams group member has a {comparison} member epoch ({epoch}) than the one known by the group \
         coordinator ({current}). The member must abandon all its partitions and rejoin."
    );
    Err(ApiError::new(ErrorCode::FencedMemberEpoch, message))
}

/// These stay in memory, so only those of the topology's subtopologies are kept, up to a bound.
fn task_offsets(reported: &[TaskOffset], topology: &StreamsTopology) -> Result<TaskOffsets, ApiError> {
    let (mut seen, mut offsets) = (BTreeSet::new(), TaskOffsets::new());
    for entry in reported.iter().take(TASKS_MAX) {
        let (id, partition) = (&entry.subtopology_id, entry.partition);
        if !seen.insert((id, partition)) {
            return Err(invalid_request(format!(
                "Task offsets contain a duplicate entry for subtopology {id} and partition {partition}."
            )));
        }
        if let Some((id, _)) = topology.subtopologies.get_key_value(id) {
            let subtopology = id.clone();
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
