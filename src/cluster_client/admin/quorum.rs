//! Describes the quorum of controllers.

use crate::cluster_client::{Cluster, ClusterError, ClusterResult, Route, check, topic_name};
use crate::protocol::ErrorCode;
use crate::protocol::internal_topics::CLUSTER_METADATA_TOPIC;
use crate::protocol::messages::describe_quorum_request::TopicData;
use crate::protocol::messages::describe_quorum_response::{Node, PartitionData};
use crate::protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

#[derive(Debug)]
pub(crate) struct Quorum {
    pub(crate) partition: PartitionData,
    /// The listeners of the voters.
    pub(crate) nodes: Vec<Node>,
}

impl Cluster {
    pub(crate) async fn describe_quorum(&self) -> ClusterResult<Quorum> {
        let topic = TopicData::default()
            .with_topic_name(topic_name(CLUSTER_METADATA_TOPIC))
            .with_partitions(vec![Default::default()]);
        let request = |_| DescribeQuorumRequest::default().with_topics(vec![topic.clone()]);
        let read = |response: DescribeQuorumResponse| {
            check(response.error_code, response.error_message.as_ref())?;
            let mut partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
            let missing = || ClusterError::Invalid("The response lacks the metadata log.".to_owned());
            let partition = partitions.next().ok_or_else(missing)?;
            if partition.error_code == ErrorCode::NotLeaderOrFollower.code() {
                return Err(ErrorCode::NotController.into());
            }
            check(partition.error_code, partition.error_message.as_ref())?;
            let nodes = response.nodes;
            Ok(Quorum { partition, nodes })
        };
        self.call(Route::Any, request, read).await
    }
}
