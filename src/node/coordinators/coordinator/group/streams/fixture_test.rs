//! Streams groups on the fixture: a word count's topology, heartbeats, and what members have.

use super::group::StreamsGroup;
use super::heartbeat::StreamsClient;
use super::response::HeartbeatResult;
use super::service::validate_heartbeat;
use super::tasks::{TaskId, TaskRole, Tasks, by_subtopology, tasks_of};
pub use crate::group::fixture_test::{Fixture, commit, text};
use kavka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use kavka_protocol::messages::{
    GroupId, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicName,
};
use kavka_protocol::{ApiError, ErrorCode};

pub fn internal(name: &str, partitions: i32) -> TopicInfo {
    TopicInfo::default()
        .with_name(TopicName(text(name)))
        .with_partitions(partitions)
}

/// `reads` are repartition topics whose partition counts are left to the coordinator.
pub fn subtopology(id: &str, sources: &[&str], reads: &[&str], writes: &[&str]) -> Subtopology {
    let names = |names: &[&str]| names.iter().map(|name| TopicName(text(name))).collect();
    Subtopology::default()
        .with_subtopology_id(text(id))
        .with_source_topics(names(sources))
        .with_repartition_source_topics(reads.iter().map(|name| internal(name, 0)).collect())
        .with_repartition_sink_topics(names(writes))
}

pub(crate) fn word_count() -> Topology {
    let counting =
        subtopology("1", &[], &["words"], &[]).with_state_changelog_topics(vec![internal("counts", 0)]);
    Topology::default().with_subtopologies(vec![subtopology("0", &["lines"], &[], &["words"]), counting])
}

/// `1_0` is an active task, `s1_0` a standby and `w1_0` a warm-up task.
pub fn tasks(names: &str) -> Tasks {
    let tasks = names.split_whitespace().map(|name| {
        let role = match &name[..1] {
            "s" => TaskRole::Standby,
            "w" => TaskRole::Warmup,
            _ => TaskRole::Active,
        };
        let (subtopology, partition) = name.trim_start_matches(['s', 'w']).split_once('_').unwrap();
        let (subtopology, partition) = (text(subtopology), partition.parse().unwrap());
        (
            role,
            TaskId {
                subtopology,
                partition,
            },
        )
    });
    tasks.collect()
}

pub fn request(member_id: &str, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("group")))
        .with_member_id(text(member_id))
        .with_member_epoch(member_epoch)
}

pub(crate) fn owning(member_id: &str, member_epoch: i32, owned: &Tasks) -> StreamsGroupHeartbeatRequest {
    let mut request = request(member_id, member_epoch);
    let entry = |id, partitions| {
        TaskIds::default()
            .with_subtopology_id(id)
            .with_partitions(partitions)
    };
    [request.active_tasks, request.standby_tasks, request.warmup_tasks] =
        TaskRole::ALL.map(|role| Some(by_subtopology(owned, role, entry)));
    request
}

/// The first letter of a member's id names its process.
pub fn joining(member_id: &str) -> StreamsGroupHeartbeatRequest {
    owning(member_id, 0, &Tasks::new())
        .with_rebalance_timeout_ms(30_000)
        .with_process_id(Some(text(&member_id[..1])))
        .with_topology(Some(word_count()))
}

pub fn assigned(response: &StreamsGroupHeartbeatResponse) -> Option<Tasks> {
    let lists = [
        &response.active_tasks,
        &response.standby_tasks,
        &response.warmup_tasks,
    ];
    let mut tasks = Tasks::new();
    for (role, list) in TaskRole::ALL.into_iter().zip(lists) {
        tasks.extend(
            list.as_ref()?
                .iter()
                .flat_map(|ids| tasks_of(role, &ids.subtopology_id, &ids.partitions)),
        );
    }
    Some(tasks)
}

pub fn statuses(response: &StreamsGroupHeartbeatResponse) -> Vec<(i8, &str)> {
    let statuses = response.status.iter().flatten();
    statuses
        .map(|status| (status.status_code, &*status.status_detail))
        .collect()
}

impl Fixture {
    /// The word count's topics exist, and the group assigns without delay.
    pub(crate) fn for_streams(partitions: i32, standbys: &str) -> Self {
        let mut fixture = Fixture::new();
        fixture.word_count_topics(partitions);
        fixture.group_config("group", "streams.initial.rebalance.delay.ms", "0");
        fixture.group_config("group", "streams.assignment.interval.ms", "0");
        fixture.group_config("group", "streams.num.standby.replicas", standbys);
        fixture
    }

    pub(crate) fn word_count_topics(&mut self, partitions: i32) {
        for (number, name) in (1..).zip(["lines", "words", "counts"]) {
            self.topic(name, number, partitions);
        }
    }

    pub(crate) fn try_streams_beat(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<HeartbeatResult, ApiError> {
        validate_heartbeat(request)?;
        let client = StreamsClient {
            client_id: text("client"),
            client_host: text("/127.0.0.1"),
            api_version: 1,
        };
        let context = self.context();
        let outcome = self.shard.streams_group_heartbeat(&context, &client, request)?;
        Ok(self.apply(outcome))
    }

    pub(crate) fn streams_beat(
        &mut self,
        request: &StreamsGroupHeartbeatRequest,
    ) -> StreamsGroupHeartbeatResponse {
        self.try_streams_beat(request).unwrap().response
    }

    /// The member's epoch, and its tasks if they are sent.
    pub fn step(&mut self, request: &StreamsGroupHeartbeatRequest) -> (i32, Option<Tasks>) {
        let response = self.streams_beat(request);
        (response.member_epoch, assigned(&response))
    }

    pub(crate) fn streams_group(&self) -> &StreamsGroup {
        self.shard.known_group(&text("group")).unwrap()
    }

    pub(crate) fn commit_task(
        &mut self,
        member_id: &str,
        epoch: i32,
        topic: &str,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let request = commit("group", topic, partition, 1)
            .with_member_id(text(member_id))
            .with_generation_id_or_member_epoch(epoch);
        self.commit_offsets(&request, true).map(drop)
    }

    /// The group without what is not in the log.
    pub(crate) fn logged_streams_group(&self) -> Option<StreamsGroup> {
        let group = self.shard.group::<StreamsGroup>(&text("group"))?.clone();
        group.memory.take();
        group.request_metadata_refresh();
        Some(group)
    }
}
