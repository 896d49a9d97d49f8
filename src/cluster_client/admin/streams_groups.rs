//! Describes streams groups.

use crate::cluster_client::{ByGroup, Cluster, Node, check};
use crate::protocol::messages::streams_group_describe_response::{DescribedGroup, Subtopology};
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
