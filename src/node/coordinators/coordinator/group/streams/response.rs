//! The response to the heartbeat of a member that joins or stays: its tasks, the group's statuses and the
//! endpoints for interactive queries. Pure.
//!
//! The group's `memory` is the part of it that is not in the log, and is changed here at once. `configured`
//! is the topology fitted to the cluster's topics. Its `obstacle` is a problem with those topics that keeps
//! all tasks unassigned.

use std::collections::BTreeSet;

use super::heartbeat::StreamsOperation;
use super::member::{StreamsMember, StreamsMemberState};
use super::partition_counts::ConfiguredTopology;
use super::target_assignment::AssignmentDelay;
use super::tasks::{TaskRole, Tasks, by_subtopology};
use super::topology::{InternalTopic, StreamsTopology};
use crate::group::membership::JOIN_GROUP_MEMBER_EPOCH;
use kavka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kavka_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition,
};
use kavka_protocol::messages::{StreamsGroupHeartbeatResponse, TopicName};

/// A member that waits for topics or for tasks is told to ask again after this long. Kafka lets it wait a
/// whole heartbeat interval for each step.
const PENDING_INTERVAL_MS: i64 = 250;

/// Trouble that is no error: the member stays in the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamsStatus {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

#[derive(Debug, Default)]
pub struct HeartbeatResult {
    pub response: StreamsGroupHeartbeatResponse,
    /// The handler creates these with the permissions of the client.
    pub missing_topics: Vec<CreatableTopic>,
    /// The heartbeat interval of the group. That of the response is shorter while the member waits.
    pub usual_interval_ms: i32,
    /// True if the heartbeat has raised the group epoch. The caller of `respond` sets it, for the metrics.
    pub(crate) is_new_epoch: bool,
}

impl HeartbeatResult {
    pub fn of(response: StreamsGroupHeartbeatResponse) -> Self {
        Self {
            response,
            ..Self::default()
        }
    }

    /// Tells the member why the missing topics are not coming. It then has no reason to hurry, and gets the
    /// usual heartbeat interval.
    pub fn explain_missing_topics(&mut self, reason: &str) {
        let mut statuses = self.response.status.iter_mut().flatten();
        if let Some(status) =
            statuses.find(|status| status.status_code == StreamsStatus::MissingInternalTopics as i8)
        {
            status.status_detail = format!("{}; {reason}.", status.status_detail).into();
        }
        self.response.heartbeat_interval_ms = self.usual_interval_ms;
    }
}

/// What a heartbeat has done to its sender.
#[derive(Clone, Copy)]
pub(crate) struct MemberStep<'a> {
    pub before: &'a StreamsMember,
    pub after: &'a StreamsMember,
    /// The tasks that the sender says it runs. A client reports them again after each failure.
    pub owned: Option<&'a Tasks>,
    /// Set while the group's next target assignment is held back.
    pub delay: Option<AssignmentDelay>,
}

impl MemberStep<'_> {
    fn changes_tasks(self) -> bool {
        self.after.assigned != self.before.assigned
    }
}

impl StreamsOperation<'_> {
    /// Builds the response, and notes three things in the group's `memory`: a request for a shutdown, a new
    /// endpoint epoch, and that the member was asked for the description of its topology.
    pub fn respond(
        &self,
        step: MemberStep,
        topology: &StreamsTopology,
        configured: &ConfiguredTopology,
    ) -> HeartbeatResult {
        let (member, settings) = (step.after, &self.settings);
        if self.request.shutdown_application {
            let mut memory = self.group.memory.borrow_mut();
            memory.shutdown_requester.get_or_insert(member.member_id.clone());
        }
        let mut response = StreamsGroupHeartbeatResponse::default()
            .with_member_id(member.member_id.clone())
            .with_member_epoch(member.member_epoch)
            .with_heartbeat_interval_ms(self.next_interval_ms(step, configured) as i32)
            .with_task_offset_interval_ms(settings.task_offset_interval_ms as i32)
            .with_acceptable_recovery_lag(settings.acceptable_recovery_lag)
            .with_status(Some(self.statuses(step, topology, configured)));
        if self.must_send_tasks(step) {
            let entry = |id, partitions| {
                TaskIds::default()
                    .with_subtopology_id(id)
                    .with_partitions(partitions)
            };
            let tasks_in = |role| Some(by_subtopology(member.assigned.keys(), role, entry));
            response.active_tasks = tasks_in(TaskRole::Active);
            response.standby_tasks = tasks_in(TaskRole::Standby);
            response.warmup_tasks = tasks_in(TaskRole::Warmup);
        }
        self.update_endpoints(&mut response, step, topology);
        if self.may_push_description(member, topology) {
            // If this asks the member, it also starts a backoff in which no other is asked.
            let mut memory = self.group.memory.borrow_mut();
            response.topology_description_required = memory.description.should_ask(self.monotonic_ms);
        }
        HeartbeatResult {
            response,
            missing_topics: configured.missing_topics.iter().map(creatable).collect(),
            usual_interval_ms: settings.common.heartbeat_interval_ms as i32,
            is_new_epoch: false,
        }
    }

    fn must_send_tasks(&self, step: MemberStep) -> bool {
        let assigned = &step.after.assigned;
        let is_joining = self.request.member_epoch == JOIN_GROUP_MEMBER_EPOCH;
        // A member that has missed a response gets its tasks again. Kafka sends none, so nobody runs them.
        let lacks_a_task = |owned: &Tasks| assigned.keys().any(|task| !owned.contains(task));
        let has_missed_a_response = step.owned.is_some_and(lacks_a_task);
        is_joining || step.changes_tasks() || has_missed_a_response
    }

    /// Raises the group's endpoint epoch if queries must now go elsewhere. A member that has sent another
    /// endpoint epoch gets all endpoints in its response.
    fn update_endpoints(
        &self,
        response: &mut StreamsGroupHeartbeatResponse,
        step: MemberStep,
        topology: &StreamsTopology,
    ) {
        let mut memory = self.group.memory.borrow_mut();
        let has_other_endpoint = step.after.user_endpoint != step.before.user_endpoint;
        let serves_other_tasks = step.after.user_endpoint.is_some() && step.changes_tasks();
        let mut endpoint_epoch = memory.endpoint_epoch;
        if has_other_endpoint || serves_other_tasks {
            endpoint_epoch = endpoint_epoch.wrapping_add(1);
        }
        if endpoint_epoch != self.request.endpoint_information_epoch {
            let members = self.group.members_with(step.after);
            let endpoints = members.filter_map(|(member, _)| self.endpoint_of(member, topology));
            response.partitions_by_user_endpoint = Some(endpoints.collect());
        }
        // As in Kafka, the heartbeat that creates a group leaves it in endpoint epoch 0. Such a group has no
        // topology yet.
        if self.group.topology().is_some() {
            memory.endpoint_epoch = endpoint_epoch;
        }
        response.endpoint_information_epoch = memory.endpoint_epoch;
    }

    /// True if the member could be asked for the description of its topology (KIP-1331).
    fn may_push_description(&self, member: &StreamsMember, topology: &StreamsTopology) -> bool {
        // Version 0 of the response has no field with which to ask.
        let is_supported = self.config.stores_descriptions && self.client.api_version >= 1;
        let runs_group_topology = member.topology_epoch == topology.epoch;
        let was_refused = topology.epoch <= self.group.details().failed_description_epoch;
        is_supported && runs_group_topology && !was_refused
    }

    /// The group's heartbeat interval, or less if the member can expect tasks sooner.
    fn next_interval_ms(&self, step: MemberStep, configured: &ConfiguredTopology) -> i64 {
        let usual_ms = self.settings.common.heartbeat_interval_ms;
        let obstacle = configured.obstacle.as_ref().map(|(status, _)| *status);
        let are_topics_being_created = obstacle == Some(StreamsStatus::MissingInternalTopics);
        if obstacle.is_some() && !are_topics_being_created {
            // Only an operator can help. A shorter interval would do harm, because Kafka Streams gives up on
            // a missing source topic after two intervals.
            return usual_ms;
        }
        let wanted_ms = if step.after.state == StreamsMemberState::UnreleasedTasks {
            PENDING_INTERVAL_MS
        } else if let Some(delay) = step.delay {
            delay.left_ms.max(PENDING_INTERVAL_MS)
        } else if are_topics_being_created {
            PENDING_INTERVAL_MS
        } else {
            usual_ms
        };
        wanted_ms.min(usual_ms)
    }

    fn statuses(
        &self,
        step: MemberStep,
        topology: &StreamsTopology,
        configured: &ConfiguredTopology,
    ) -> Vec<Status> {
        let (member, mut statuses) = (step.after, Vec::new());
        if member.topology_epoch < topology.epoch {
            let detail = format!(
                "The member's topology epoch {} is behind the group's topology epoch {}.",
                member.topology_epoch, topology.epoch
            );
            statuses.push((StreamsStatus::StaleTopology, detail));
        }
        if let Some(delay) = step.delay {
            let detail = format!("Assignment delayed due to the configured {}.", delay.cause);
            statuses.push((StreamsStatus::AssignmentDelayed, detail));
        }
        statuses.extend(configured.obstacle.clone());
        if let Some(requester) = &self.group.memory.borrow().shutdown_requester {
            let detail = format!(
                "Streams group member {requester} encountered a fatal error and requested a shutdown for the \
                 entire application."
            );
            statuses.push((StreamsStatus::ShutdownApplication, detail));
        }
        let tags = self.settings.rack_aware_tags.iter().map(String::as_str);
        let missing: Vec<&str> = tags
            .filter(|tag| !member.client_tags.contains_key(tag.as_bytes()))
            .collect();
        // As in Kafka, only a heartbeat of version 1 or later is told this status.
        if self.client.api_version >= 1 && !missing.is_empty() {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
                 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            statuses.push((StreamsStatus::MissingClientTags, detail));
        }
        let status = |(code, detail): (StreamsStatus, String)| {
            Status::default()
                .with_status_code(code as i8)
                .with_status_detail(detail.into())
        };
        statuses.into_iter().map(status).collect()
    }

    /// A member's endpoint, if it has one, with the partitions that its tasks read. Its warm-up tasks count
    /// as standbys.
    fn endpoint_of(
        &self,
        member: &StreamsMember,
        topology: &StreamsTopology,
    ) -> Option<EndpointToPartitions> {
        let (host, port) = member.user_endpoint.clone()?;
        let [active, standby, warmup] =
            TaskRole::ALL.map(|role| self.partitions_read(member, role, topology));
        let endpoint = EndpointToPartitions::default()
            .with_user_endpoint(Endpoint::default().with_host(host).with_port(port))
            .with_active_partitions(active)
            .with_standby_partitions([standby, warmup].concat());
        Some(endpoint)
    }

    /// The partitions that the member's tasks in this role read. Task n reads partition n of each input of
    /// its subtopology that has so many partitions.
    fn partitions_read(
        &self,
        member: &StreamsMember,
        role: TaskRole,
        topology: &StreamsTopology,
    ) -> Vec<TopicPartition> {
        let mut read = Vec::new();
        let tasks_by_subtopology = by_subtopology(member.assigned.keys(), role, |id, tasks| (id, tasks));
        for (id, tasks) in tasks_by_subtopology {
            let Some(subtopology) = topology.subtopologies.get(&id) else {
                continue;
            };
            for name in BTreeSet::from_iter(subtopology.inputs()) {
                let topic = self.image.topics.by_name(name);
                let count = topic.map_or(0, |topic| topic.partitions.len() as i32);
                let partitions: Vec<i32> = tasks.iter().copied().filter(|task| *task < count).collect();
                if !partitions.is_empty() {
                    let entry = TopicPartition::default().with_topic(TopicName(name.clone()));
                    read.push(entry.with_partitions(partitions));
                }
            }
        }
        read
    }
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let configs = topic.configs.iter().cloned();
    let configs = configs.map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(key)
            .with_value(Some(value))
    });
    // The cluster's default is 0 in a topology, and -1 in CreateTopics.
    let replication_factor = match topic.replication_factor {
        0 => -1,
        factor => factor,
    };
    CreatableTopic::default()
        .with_name(TopicName(topic.name.clone()))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(replication_factor)
        .with_configs(configs.collect())
}
