//! The response to the heartbeat of a member that joins or stays: its tasks, the group's statuses and the
//! endpoints for interactive queries. Pure.

use std::collections::BTreeSet;

use super::heartbeat::StreamsOperation;
use super::member::{StreamsMember, StreamsMemberState};
use super::partition_counts::ConfiguredTopology;
use super::target_assignment::AssignmentDelay;
use super::tasks::{TaskRole, Tasks, by_subtopology};
use super::topology::{InternalTopic, StreamsTopology};
use crate::coordinator::group::membership::JOIN_GROUP_MEMBER_EPOCH;
use crate::protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition,
};
use crate::protocol::messages::{StreamsGroupHeartbeatResponse, TopicName};

/// A member that waits for topics or for tasks is told to ask again after this long. Kafka lets it wait a
/// whole heartbeat interval for each step.
const PENDING_INTERVAL_MS: i64 = 250;

/// Trouble that is no error: the member stays in the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamsStatus {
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
    pub is_new_epoch: bool,
}

impl HeartbeatResult {
    pub fn of(response: StreamsGroupHeartbeatResponse) -> Self {
        Self {
            response,
            ..Self::default()
        }
    }

    /// Tells the member why the missing topics are not coming. It then has no reason to hurry.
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
pub struct MemberStep<'a> {
    pub before: &'a StreamsMember,
    pub after: &'a StreamsMember,
    /// The tasks that the sender says it runs. A client reports them again after each failure.
    pub owned: Option<&'a Tasks>,
    pub delay: Option<AssignmentDelay>,
}

impl StreamsOperation<'_> {
    pub fn respond(
        &self,
        step: MemberStep,
        topology: &StreamsTopology,
        configured: &ConfiguredTopology,
    ) -> HeartbeatResult {
        let (member, settings) = (step.after, &self.settings);
        let mut response = StreamsGroupHeartbeatResponse::default()
            .with_member_id(member.member_id.clone())
            .with_member_epoch(member.member_epoch)
            .with_heartbeat_interval_ms(self.next_interval_ms(step, configured) as i32)
            .with_task_offset_interval_ms(settings.task_offset_interval_ms as i32)
            .with_acceptable_recovery_lag(settings.acceptable_recovery_lag)
            .with_status(Some(self.statuses(step, topology, configured)));
        let has_other_tasks = member.assigned != step.before.assigned;
        // A member that has missed a response gets its tasks again. Kafka sends none, so nobody runs them.
        let lacks_a_task = |owned: &Tasks| member.assigned.keys().any(|task| !owned.contains(task));
        let has_missed_a_response = step.owned.is_some_and(lacks_a_task);
        if has_other_tasks || has_missed_a_response || self.request.member_epoch == JOIN_GROUP_MEMBER_EPOCH {
            let entry = |id, partitions| {
                TaskIds::default()
                    .with_subtopology_id(id)
                    .with_partitions(partitions)
            };
            [
                response.active_tasks,
                response.standby_tasks,
                response.warmup_tasks,
            ] = TaskRole::ALL.map(|role| Some(by_subtopology(member.assigned.keys(), role, entry)));
        }
        // `memory` is the part of the group that is not in the log.
        let mut memory = self.group.memory.borrow_mut();
        // The endpoint epoch rises when queries must go elsewhere. A member with another epoch gets all
        // endpoints.
        let has_moved = member.user_endpoint != step.before.user_endpoint
            || has_other_tasks && member.user_endpoint.is_some();
        let endpoint_epoch = memory.endpoint_epoch.wrapping_add(i32::from(has_moved));
        if endpoint_epoch != self.request.endpoint_information_epoch {
            let members = self.group.members_with(member);
            let endpoints = members.filter_map(|(member, _)| self.endpoint_of(member, topology));
            response.partitions_by_user_endpoint = Some(endpoints.collect());
        }
        // As in Kafka, the heartbeat that creates a group leaves it in endpoint epoch 0.
        if self.group.topology().is_some() {
            memory.endpoint_epoch = endpoint_epoch;
        }
        response.endpoint_information_epoch = memory.endpoint_epoch;
        // Only a member that runs the group's topology is asked, and not for a description that was refused
        // for good. `should_ask` comes last, because it starts a backoff.
        response.topology_description_required = self.config.stores_descriptions
            && self.client.api_version >= 1
            && member.topology_epoch == topology.epoch
            && topology.epoch > self.group.details().failed_description_epoch
            && memory.description.should_ask(self.now_ms);
        HeartbeatResult {
            response,
            missing_topics: configured.missing_topics.iter().map(creatable).collect(),
            usual_interval_ms: settings.common.heartbeat_interval_ms as i32,
            is_new_epoch: false,
        }
    }

    /// The result is kept between `PENDING_INTERVAL_MS` and the group's interval, so a `wait_ms` of 0 means
    /// the first and `i64::MAX` the second. An `obstacle` is a problem with the topics that keeps tasks
    /// unassigned.
    fn next_interval_ms(&self, step: MemberStep, configured: &ConfiguredTopology) -> i64 {
        let wait_ms = match (&configured.obstacle, step.delay) {
            // Only an operator can help. Kafka Streams gives up on a source topic after two intervals.
            (Some((status, _)), _) if *status != StreamsStatus::MissingInternalTopics => i64::MAX,
            _ if step.after.state == StreamsMemberState::UnreleasedTasks => 0,
            (_, Some(delay)) => delay.until_ms.saturating_sub(self.now_ms),
            // Internal topics are being created.
            (Some(_), None) => 0,
            (None, None) => i64::MAX,
        };
        wait_ms
            .max(PENDING_INTERVAL_MS)
            .min(self.settings.common.heartbeat_interval_ms)
    }

    /// This also notes the sender's request to shut the application down.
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
        let requester = &mut self.group.memory.borrow_mut().shutdown_requester;
        if self.request.shutdown_application {
            requester.get_or_insert(member.member_id.clone());
        }
        if let Some(requester) = requester {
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

    /// The partitions that a member's tasks read. Its warm-up tasks count as standbys.
    fn endpoint_of(
        &self,
        member: &StreamsMember,
        topology: &StreamsTopology,
    ) -> Option<EndpointToPartitions> {
        let (host, port) = member.user_endpoint.clone()?;
        let partitions_of = |role| {
            let mut found = Vec::new();
            for (id, tasks) in by_subtopology(member.assigned.keys(), role, |id, tasks| (id, tasks)) {
                let inputs = topology
                    .subtopologies
                    .get(&id)
                    .into_iter()
                    .flat_map(|found| found.inputs());
                for name in BTreeSet::from_iter(inputs) {
                    let count = self
                        .image
                        .topics
                        .by_name(name)
                        .map_or(0, |topic| topic.partitions.len() as i32);
                    let partitions: Vec<i32> = tasks.iter().copied().filter(|task| *task < count).collect();
                    if !partitions.is_empty() {
                        found.push(
                            TopicPartition::default()
                                .with_topic(TopicName(name.clone()))
                                .with_partitions(partitions),
                        );
                    }
                }
            }
            found
        };
        let [active, standby, warmup] = TaskRole::ALL.map(partitions_of);
        let endpoint = EndpointToPartitions::default()
            .with_user_endpoint(Endpoint::default().with_host(host).with_port(port))
            .with_active_partitions(active)
            .with_standby_partitions([standby, warmup].concat());
        Some(endpoint)
    }
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let configs = topic.configs.iter().cloned();
    let configs = configs.map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(key)
            .with_value(Some(value))
    });
    CreatableTopic::default()
        .with_name(TopicName(topic.name.clone()))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(
            // The cluster's default is 0 in a topology, and -1 in CreateTopics.
            Some(topic.replication_factor)
                .filter(|factor| *factor != 0)
                .unwrap_or(-1),
        )
        .with_configs(configs.collect())
}
