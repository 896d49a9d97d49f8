//! StreamsGroupDescribe: a streams group as administrators see it. Pure.

use super::group::{ReportedOffsets, StreamsGroup};
use super::member::StreamsMember;
use super::partition_counts::ConfiguredTopology;
use super::sticky::ASSIGNOR_NAME;
use super::tasks::{Task, TaskOffsets, TaskRole, by_subtopology};
use super::topology::{InternalTopic, StreamsTopology};
use crate::group::shard::GroupShard;
use kavka_config::java::java_order::sort_as_java_hash_map;
use kavka_protocol::StrBytes;
use kavka_protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TaskOffset, TopicInfo,
    Topology,
};
use kavka_protocol::messages::{GroupId, TopicName};

/// The values of `topology_description_status`. A topology's description lists its processors and stores,
/// and a member pushes it to the coordinator (KIP-1331).
const DESCRIPTION_NOT_STORED: i8 = 1;
const DESCRIPTION_AVAILABLE: i8 = 3;

impl GroupShard {
    pub(crate) fn describe_streams_group(
        &self,
        group_id: &StrBytes,
        wants_description: bool,
    ) -> DescribedGroup {
        let mut described = DescribedGroup::default().with_group_id(GroupId(group_id.clone()));
        let group: &StreamsGroup = match self.known_group(group_id) {
            Ok(group) => group,
            Err(error) => {
                return described
                    .with_error_code(error.code.code())
                    .with_error_message(error.message.map(StrBytes::from_string));
            }
        };
        // The group's `memory` is what it knows from its members but does not store in the log.
        let memory = group.memory.borrow();
        if wants_description {
            described.topology_description = memory.description.stored.clone();
            described.topology_description_status = match described.topology_description {
                Some(_) => DESCRIPTION_AVAILABLE,
                None => DESCRIPTION_NOT_STORED,
            };
        }
        let configured = memory
            .configured
            .as_deref()
            .filter(|configured| configured.is_ready());
        let members = group.members().values().map(|member| {
            let reported = memory.reported.get(&member.member_id).cloned();
            describe_member(group, member, reported.unwrap_or_default())
        });
        described
            .with_group_state(StrBytes::from_static_str(group.state()))
            .with_group_epoch(group.group_epoch())
            .with_assignment_epoch(group.assignment_epoch())
            .with_assignor_name(Some(StrBytes::from_static_str(ASSIGNOR_NAME)))
            .with_topology(
                group
                    .topology()
                    .map(|topology| describe_topology(topology, configured)),
            )
            .with_members(members.collect())
    }
}

/// `configured` is given once the cluster's topics fit the topology. The internal topics then show the
/// partition counts that the coordinator has decided, instead of those that the members sent.
fn describe_topology(topology: &StreamsTopology, configured: Option<&ConfiguredTopology>) -> Topology {
    let sorted_names = |names: &[StrBytes]| {
        let mut names: Vec<TopicName> = names.iter().cloned().map(TopicName).collect();
        names.sort();
        names
    };
    let sorted_topics = |topics: &[InternalTopic]| {
        let mut topics = Vec::from_iter(
            topics
                .iter()
                .map(|topic| describe_internal_topic(topic, configured)),
        );
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        topics
    };
    let subtopologies = topology.subtopologies.iter().map(|(id, subtopology)| {
        Subtopology::default()
            .with_subtopology_id(id.clone())
            .with_source_topics(sorted_names(&subtopology.source_topics))
            .with_repartition_sink_topics(sorted_names(&subtopology.repartition_sinks))
            .with_repartition_source_topics(sorted_topics(&subtopology.repartition_sources))
            .with_state_changelog_topics(sorted_topics(&subtopology.changelogs))
    });
    Topology::default()
        .with_epoch(topology.epoch)
        .with_subtopologies(Some(subtopologies.collect()))
}

fn describe_internal_topic(topic: &InternalTopic, configured: Option<&ConfiguredTopology>) -> TopicInfo {
    let decided_count = configured.and_then(|configured| configured.partition_counts.get(&topic.name));
    let mut configs: Vec<KeyValue> = topic
        .configs
        .iter()
        .map(|(key, value)| key_value(key, value))
        .collect();
    // Kafka keeps the configs of a topic with a decided count in a hash map, and shows them in its order.
    if decided_count.is_some() {
        sort_as_java_hash_map(&mut configs, |config| config.key.as_str());
    }
    TopicInfo::default()
        .with_name(TopicName(topic.name.clone()))
        .with_partitions(decided_count.copied().unwrap_or(topic.partitions))
        .with_replication_factor(topic.replication_factor)
        .with_topic_configs(configs)
}

fn describe_member(group: &StreamsGroup, member: &StreamsMember, reported: ReportedOffsets) -> Member {
    let endpoint = member.user_endpoint.clone();
    let mut tags: Vec<KeyValue> = member
        .client_tags
        .iter()
        .map(|(key, value)| key_value(key, value))
        .collect();
    sort_as_java_hash_map(&mut tags, |tag| tag.key.as_str());
    Member::default()
        .with_member_id(member.member_id.clone())
        .with_member_epoch(member.member_epoch)
        .with_instance_id(member.instance_id.clone())
        .with_rack_id(member.rack_id.clone())
        .with_client_id(member.client_id.clone())
        .with_client_host(member.client_host.clone())
        .with_topology_epoch(member.topology_epoch)
        .with_process_id(member.process_id.clone())
        .with_user_endpoint(endpoint.map(|(host, port)| Endpoint::default().with_host(host).with_port(port)))
        .with_client_tags(tags)
        .with_task_offsets(task_offsets(&reported.offsets))
        .with_task_end_offsets(task_offsets(&reported.end_offsets))
        .with_assignment(assignment(member.assigned.keys()))
        .with_target_assignment(assignment(group.target(&member.member_id).iter()))
}

fn key_value(key: &StrBytes, value: &StrBytes) -> KeyValue {
    KeyValue::default()
        .with_key(key.clone())
        .with_value(value.clone())
}

fn task_offsets(offsets: &TaskOffsets) -> Vec<TaskOffset> {
    let offsets = offsets.iter().map(|(task, offset)| {
        TaskOffset::default()
            .with_subtopology_id(task.subtopology.clone())
            .with_partition(task.partition)
            .with_offset(*offset)
    });
    offsets.collect()
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a Task> + Clone) -> Assignment {
    let entry = |id, partitions| {
        TaskIds::default()
            .with_subtopology_id(id)
            .with_partitions(partitions)
    };
    let [active, standby, warmup] = TaskRole::ALL.map(|role| by_subtopology(tasks.clone(), role, entry));
    Assignment::default()
        .with_active_tasks(active)
        .with_standby_tasks(standby)
        .with_warmup_tasks(warmup)
}
