//! The async entry of the requests of streams groups, with the checks that need no group.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

pub use super::heartbeat::StreamsClient;
use super::partition_counts::TASKS_MAX;
pub use super::response::HeartbeatResult;
use crate::group::membership::{JOIN_GROUP_MEMBER_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH};
use crate::group::service::GroupCoordinatorService;
use crate::group::shard::GroupShard;
use crate::runtime::coordinator_error;
use kavka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kavka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, Topology};
use kavka_protocol::messages::{
    GroupId, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

/// The bound on a topology's subtopologies, topics, topic configs and copartitioned topics together. It keeps
/// a heartbeat's work short, during which the other groups of its shard wait.
const TOPOLOGY_ENTRIES_MAX: usize = 20_000;
/// Sorting tasks compares these ids, so long ones would make it slow. Those of Kafka Streams are numbers.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 255;
/// The rebalance timeout of a request that leaves the field out.
const TIMEOUT_LEFT_OUT: i32 = -1;

/// What has happened since this node started, for its metrics.
#[derive(Debug, Default)]
pub(crate) struct StreamsCounters {
    pub rebalances: AtomicU64,
    pub descriptions_stored: AtomicU64,
    pub descriptions_refused: AtomicU64,
    pub descriptions_read: AtomicU64,
}

fn invalid<T>(message: &str) -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}

fn check_not_blank(field: &str, text: Option<&StrBytes>) -> Result<(), ApiError> {
    match text.is_some_and(|text| text.trim().is_empty()) {
        true => invalid(&format!("{field} can't be empty.")),
        false => Ok(()),
    }
}

/// The checks are in Kafka's order, so that a request with several faults gets the same message.
pub(crate) fn validate_heartbeat(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let mut subtopologies = request
        .topology
        .iter()
        .flat_map(|topology| &topology.subtopologies);
    if subtopologies.any(|subtopology| !subtopology.source_topic_regex.is_empty()) {
        return invalid("Regular expressions for source topics are not supported yet.");
    }
    check_not_blank("MemberId", Some(&request.member_id))?;
    check_not_blank("GroupId", Some(&request.group_id.0))?;
    check_not_blank("InstanceId", request.instance_id.as_ref())?;
    check_not_blank("RackId", request.rack_id.as_ref())?;
    check_subtopology_ids(owned_task_ids(request).map(|ids| &ids.subtopology_id))?;
    match request.member_epoch {
        JOIN_GROUP_MEMBER_EPOCH => validate_join(request),
        _ => validate_later_heartbeat(request),
    }
}

/// The entries of all three lists of tasks that the sender owns.
fn owned_task_ids(request: &StreamsGroupHeartbeatRequest) -> impl Iterator<Item = &TaskIds> {
    let lists = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    lists.into_iter().filter_map(Option::as_ref).flatten()
}

fn validate_join(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    if request.rebalance_timeout_ms == TIMEOUT_LEFT_OUT {
        return invalid("RebalanceTimeoutMs must be provided in first request.");
    }
    for (name, list) in [
        ("ActiveTasks", &request.active_tasks),
        ("StandbyTasks", &request.standby_tasks),
        ("WarmupTasks", &request.warmup_tasks),
    ] {
        let is_empty_list = list.as_ref().is_some_and(Vec::is_empty);
        if !is_empty_list {
            return invalid(&format!("{name} must be empty when (re-)joining."));
        }
    }
    match &request.topology {
        Some(topology) => validate_topology(topology),
        None => invalid("Topology must be non-null when (re-)joining."),
    }
}

/// The checks for a member that stays or leaves.
fn validate_later_heartbeat(request: &StreamsGroupHeartbeatRequest) -> Result<(), ApiError> {
    let epoch = request.member_epoch;
    let has_active = request.active_tasks.is_some();
    let has_all_lists_or_none =
        request.standby_tasks.is_some() == has_active && request.warmup_tasks.is_some() == has_active;
    let task_count: usize = owned_task_ids(request).map(|ids| ids.partitions.len()).sum();
    if epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH && request.instance_id.is_none() {
        invalid("InstanceId can't be null.")
    } else if epoch < LEAVE_GROUP_STATIC_MEMBER_EPOCH {
        invalid(&format!(
            "MemberEpoch is {epoch}, but must be greater than or equal to -2."
        ))
    } else if !has_all_lists_or_none {
        invalid("If one task-type is non-null, all must be non-null.")
    } else if request.topology.is_some() {
        invalid("Topology can only be provided when (re-)joining.")
    } else if task_count > TASKS_MAX {
        invalid(&format!("A member cannot own more than {TASKS_MAX} tasks."))
    } else {
        Ok(())
    }
}

fn check_subtopology_ids<'a>(mut ids: impl Iterator<Item = &'a StrBytes>) -> Result<(), ApiError> {
    match ids.any(|id| id.len() > SUBTOPOLOGY_ID_BYTES_MAX) {
        true => invalid(&format!(
            "A subtopology id cannot have more than {SUBTOPOLOGY_ID_BYTES_MAX} bytes."
        )),
        false => Ok(()),
    }
}

fn validate_topology(topology: &Topology) -> Result<(), ApiError> {
    // For a negative epoch Kafka throws an exception. It must be refused: a member whose topology is older
    // than the group's may join, and ACLs are checked on the topics of the topology that it sends. So with a
    // negative epoch and an empty topology, it could bypass the ACLs of the group's topics.
    if topology.epoch < 0 {
        return Err(ErrorCode::UnknownServerError.into());
    }
    check_subtopology_ids(
        topology
            .subtopologies
            .iter()
            .map(|subtopology| &subtopology.subtopology_id),
    )?;
    for subtopology in &topology.subtopologies {
        let changelogs = &subtopology.state_changelog_topics;
        if let Some(topic) = changelogs.iter().find(|topic| topic.partitions != 0) {
            let message = format!(
                "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                topic.name.0, topic.partitions
            );
            return Err(ApiError::new(ErrorCode::StreamsInvalidTopology, message));
        }
    }
    let entries: usize = topology.subtopologies.iter().map(entry_count).sum();
    if entries > TOPOLOGY_ENTRIES_MAX {
        let message = format!(
            "The topology names {entries} subtopologies, topics and configs, but at most {TOPOLOGY_ENTRIES_MAX} are allowed."
        );
        return Err(ApiError::new(ErrorCode::StreamsInvalidTopology, message));
    }
    Ok(())
}

/// What a subtopology counts towards `TOPOLOGY_ENTRIES_MAX`. It counts as one itself, and so does each
/// internal topic and each copartition group, beside what they contain.
fn entry_count(subtopology: &Subtopology) -> usize {
    let mut entries = 1 + subtopology.source_topics.len() + subtopology.repartition_sink_topics.len();
    let changelogs = subtopology.state_changelog_topics.iter();
    for topic in changelogs.chain(&subtopology.repartition_source_topics) {
        entries += 1 + topic.topic_configs.len();
    }
    for group in &subtopology.copartition_groups {
        entries += 1 + group.source_topics.len() + group.repartition_source_topics.len();
    }
    entries
}

/// The error of a failed append is translated into one of a coordinator. As in Kafka, the client then gets no
/// message. `telling_message` also drops a code's default text, and the details of an internal error.
fn code_and_message(error: &ApiError) -> (i16, Option<StrBytes>) {
    let code = coordinator_error(error.code);
    let message = if code == error.code {
        error.telling_message()
    } else {
        None
    };
    (code.code(), message.map(|text| text.to_owned().into()))
}

impl GroupCoordinatorService {
    pub fn serves_streams_protocol(&self) -> bool {
        self.metadata.image().features.level("streams.version") >= 1 && self.config.streams.is_served
    }

    /// `group.streams.assignment.interval.ms`, for groups that have none of their own.
    pub fn set_streams_assignment_interval_ms(&self, interval_ms: i32) {
        self.config.streams.assignment_interval.set(interval_ms);
    }

    pub async fn streams_group_heartbeat(
        &self,
        client: StreamsClient,
        request: StreamsGroupHeartbeatRequest,
    ) -> HeartbeatResult {
        let written = async {
            validate_heartbeat(&request)?;
            let group_id = request.group_id.0.clone();
            // A large assignment is computed on another thread, and the closure then runs again.
            let written = self.write_assigning(&group_id, move |shard, context| {
                shard.streams_group_heartbeat(context, &client, &request)
            });
            written.await
        };
        let result = written.await.unwrap_or_else(|error| {
            let mut response = StreamsGroupHeartbeatResponse::default();
            (response.error_code, response.error_message) = code_and_message(&error);
            HeartbeatResult::of(response)
        });
        if result.is_new_epoch {
            self.streams_counters.rebalances.fetch_add(1, Relaxed);
        }
        result
    }

    pub async fn describe_streams_groups(
        &self,
        group_ids: Vec<GroupId>,
        wants_description: bool,
    ) -> Vec<DescribedGroup> {
        let failed = |id, code| DescribedGroup::default().with_group_id(id).with_error_code(code);
        let (named, nameless): (Vec<GroupId>, Vec<GroupId>) =
            group_ids.into_iter().partition(|id| !id.is_empty());
        let nameless = nameless.into_iter();
        let mut described: Vec<_> = nameless
            .map(|id| failed(id, ErrorCode::InvalidGroupId.code()))
            .collect();
        let describe =
            move |shard: &GroupShard, id: &StrBytes| shard.describe_streams_group(id, wants_description);
        described.extend(self.describe_each(named, describe, failed).await);
        let read = described
            .iter()
            .filter(|group| group.topology_description.is_some());
        self.streams_counters
            .descriptions_read
            .fetch_add(read.count() as u64, Relaxed);
        described
    }

    pub async fn update_topology_description(
        &self,
        request: StreamsGroupTopologyDescriptionUpdateRequest,
    ) -> StreamsGroupTopologyDescriptionUpdateResponse {
        let updated = async {
            if !self.config.streams.stores_descriptions {
                let message = "The broker has no streams group topology description plugin configured.";
                return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
            }
            check_not_blank("MemberId", Some(&request.member_id))?;
            check_not_blank("GroupId", Some(&request.group_id.0))?;
            let partition = self.partition_for(&request.group_id);
            let written = self.runtime.write(partition, move |shard, _| {
                shard.update_topology_description(&request)
            });
            // The inner result tells whether the description was stored or refused.
            let result = written.await?;
            let counter = match result {
                Ok(()) => &self.streams_counters.descriptions_stored,
                Err(_) => &self.streams_counters.descriptions_refused,
            };
            counter.fetch_add(1, Relaxed);
            result
        };
        let mut response = StreamsGroupTopologyDescriptionUpdateResponse::default();
        if let Err(error) = updated.await {
            (response.error_code, response.error_message) = code_and_message(&error);
        }
        response
    }
}
