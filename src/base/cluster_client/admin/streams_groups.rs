//! Describes streams groups.

use futures_util::future::BoxFuture;

use super::group_members::{GroupDescription, GroupMember};
use crate::{ByGroup, Cluster, Node, check};
use kavka_concepts::TopicPartition;
use kavka_protocol::messages::streams_group_describe_response::{DescribedGroup, Subtopology, TaskIds};
use kavka_protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

const ANY_VERSION: i16 = i16::MAX;
const FIRST_VERSION_WITH_TOPOLOGY_DESCRIPTION: i16 = 1;

#[derive(Debug, Clone)]
pub struct StreamsGroup {
    pub coordinator: Node,
    pub described: DescribedGroup,
}

impl StreamsGroup {
    pub fn subtopologies(&self) -> impl Iterator<Item = &Subtopology> {
        let topology = self.described.topology.iter();
        topology.flat_map(|topology| topology.subtopologies.iter().flatten())
    }

    /// The topics that the application reads and that others write.
    pub fn input_topics(&self) -> impl Iterator<Item = &str> {
        let topics = self
            .subtopologies()
            .flat_map(|subtopology| &subtopology.source_topics);
        topics.map(|name| name.as_str())
    }

    pub fn repartition_topics(&self) -> impl Iterator<Item = &str> {
        let topics = self
            .subtopologies()
            .flat_map(|subtopology| &subtopology.repartition_source_topics);
        topics.map(|topic| topic.name.as_str())
    }

    /// Describes the group like a consumer group. A member's assignment is what its active tasks read.
    pub fn description(&self) -> GroupDescription {
        let members = self.described.members.iter().map(|member| GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            assignment: member
                .assignment
                .active_tasks
                .iter()
                .flat_map(|tasks| self.read_by(tasks))
                .collect(),
            ..GroupMember::default()
        });
        GroupDescription {
            state: self.described.group_state.to_string(),
            coordinator: self.coordinator.clone(),
            protocol_type: "streams".to_owned(),
            assignor: String::new(),
            group_epoch: Some(self.described.group_epoch),
            assignment_epoch: Some(self.described.assignment_epoch),
            members: members.collect(),
        }
    }

    /// A task reads the partition with its own index in each source topic of its subtopology.
    fn read_by(&self, tasks: &TaskIds) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        for subtopology in self.subtopologies() {
            if subtopology.subtopology_id != tasks.subtopology_id {
                continue;
            }
            let inputs = subtopology.source_topics.iter().map(|name| name.as_str());
            let repartitioned = subtopology.repartition_source_topics.iter();
            for topic in inputs.chain(repartitioned.map(|topic| topic.name.as_str())) {
                for index in &tasks.partitions {
                    partitions.push(TopicPartition::new(topic, *index));
                }
            }
        }
        partitions
    }
}

impl Cluster {
    pub async fn describe_streams_groups(&self, groups: &[String]) -> ByGroup<StreamsGroup> {
        self.describe_streams_groups_with(groups, false).await
    }

    /// Brokers before Kafka 4.4 have no descriptions of topologies, and answer as if none was asked for.
    pub fn describe_streams_groups_with<'a>(
        &'a self,
        groups: &'a [String],
        with_topology_description: bool,
    ) -> BoxFuture<'a, ByGroup<StreamsGroup>> {
        Box::pin(async move {
            let request = |version, groups| {
                let can_describe_topology = version >= FIRST_VERSION_WITH_TOPOLOGY_DESCRIPTION;
                StreamsGroupDescribeRequest::default()
                    .with_group_ids(groups)
                    .with_include_topology_description(with_topology_description && can_describe_topology)
            };
            let read = |response: StreamsGroupDescribeResponse, node: &Node| {
                let groups = response.groups.into_iter().map(|described| {
                    let name = described.group_id.to_string();
                    let checked = check(described.error_code, described.error_message.as_ref());
                    let group = StreamsGroup {
                        coordinator: node.clone(),
                        described,
                    };
                    (name, checked.map(|()| group))
                });
                groups.collect()
            };
            self.call_coordinators(ANY_VERSION, groups, request, read).await
        })
    }
}
