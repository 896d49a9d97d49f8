//! Describes streams groups.

use super::group_members::{GroupDescription, GroupMember};
use crate::cluster_client::{ByGroup, Cluster, Node, check};
use crate::common::TopicPartition;
use crate::protocol::messages::streams_group_describe_response::{DescribedGroup, Subtopology, TaskIds};
use crate::protocol::messages::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};

#[derive(Debug, Clone)]
pub(crate) struct StreamsGroup {
    pub(crate) coordinator: Node,
    pub(crate) described: DescribedGroup,
}

impl StreamsGroup {
    pub(crate) fn subtopologies(&self) -> impl Iterator<Item = &Subtopology> {
        let topology = self.described.topology.iter();
        topology.flat_map(|topology| topology.subtopologies.iter().flatten())
    }

    /// The topics that the application reads and that others write.
    pub(crate) fn input_topics(&self) -> impl Iterator<Item = &str> {
        let topics = self.subtopologies().flat_map(|it| &it.source_topics);
        topics.map(|name| name.as_str())
    }

    pub(crate) fn repartition_topics(&self) -> impl Iterator<Item = &str> {
        let topics = self.subtopologies().flat_map(|it| &it.repartition_source_topics);
        topics.map(|topic| topic.name.as_str())
    }

    /// In the form of the other types of groups. A member is assigned what its active tasks read.
    pub(crate) fn description(&self) -> GroupDescription {
        let members = self.described.members.iter().map(|it| GroupMember {
            member_id: it.member_id.to_string(),
            instance_id: it.instance_id.as_ref().map(ToString::to_string),
            client_id: it.client_id.to_string(),
            host: it.client_host.to_string(),
            epoch: Some(it.member_epoch),
            assignment: it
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

    fn read_by(&self, tasks: &TaskIds) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        for it in self
            .subtopologies()
            .filter(|it| it.subtopology_id == tasks.subtopology_id)
        {
            let repartitioned = it
                .repartition_source_topics
                .iter()
                .map(|topic| topic.name.as_str());
            for topic in it
                .source_topics
                .iter()
                .map(|name| name.as_str())
                .chain(repartitioned)
            {
                partitions.extend(
                    tasks
                        .partitions
                        .iter()
                        .map(|index| TopicPartition::new(topic, *index)),
                );
            }
        }
        partitions
    }
}

impl Cluster {
    /// Brokers before Kafka 4.4 have no descriptions of topologies, and answer as if none was asked for.
    pub(crate) async fn describe_streams_groups(
        &self,
        groups: &[String],
        with_topology_description: bool,
    ) -> ByGroup<StreamsGroup> {
        let request = |version, groups| {
            StreamsGroupDescribeRequest::default()
                .with_group_ids(groups)
                .with_include_topology_description(with_topology_description && version >= 1)
        };
        let read = |response: StreamsGroupDescribeResponse, node: &Node| {
            let groups = response.groups.into_iter().map(|described| {
                let name = described.group_id.to_string();
                let found = check(described.error_code, described.error_message.as_ref());
                let coordinator = node.clone();
                (
                    name,
                    found.map(|()| StreamsGroup {
                        coordinator,
                        described,
                    }),
                )
            });
            groups.collect()
        };
        self.call_coordinators(i16::MAX, groups, request, read).await
    }
}
