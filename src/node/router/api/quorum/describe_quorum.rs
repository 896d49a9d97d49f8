//! DescribeQuorum (key 55), versions 0-2: the leader lists the voters and observers with their progress.
//!
//! - 1: when each replica last fetched and was last caught up (KIP-836).
//! - 2: directory ids, error messages and the voters' listeners (KIP-853).

use super::quorum_messages::metadata_partition;
use crate::cluster::troubles;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_concepts::node_report::NodeReport;
use kavka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kavka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};
use kavka_raft::machine::rpc::{QuorumDescription, RaftRequest, RaftResponse, ReplicaStatus};
use kavka_raft::{CLUSTER_METADATA_TOPIC_NAME, RaftEndpoint};
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ResourceType};

pub async fn handle(
    context: &RequestContext,
    request: DescribeQuorumRequest,
) -> Result<Reply<DescribeQuorumResponse>, ApiError> {
    context.authorize(AclOperation::Describe, ResourceType::Cluster, CLUSTER_NAME)?;
    let version = context.api_version;
    if !is_metadata_partition(&request) {
        return Ok(Reply::Value(unknown_partitions(version, &request)));
    }
    let description = match context.broker.raft.handle(RaftRequest::DescribeQuorum).await {
        RaftResponse::DescribeQuorum(description) => description,
        other => return Err(other.error().into()),
    };
    let is_leader = description.is_some();
    let mut response = response(version, description);
    // kavka's own tools ask in a tagged field for a report on the controller's troubles.
    if is_leader && NodeReport::is_asked_in(&request.unknown_tagged_fields) {
        let report = troubles::controller_report(context).await;
        report.add_to(&mut response.unknown_tagged_fields);
    }
    Ok(Reply::Value(response))
}

fn is_metadata_partition(request: &DescribeQuorumRequest) -> bool {
    metadata_partition!(request).is_some()
}

fn unknown_partitions(version: i16, request: &DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|partition| {
                partition_error(
                    version,
                    partition.partition_index,
                    ErrorCode::UnknownTopicOrPartition,
                )
            })
            .collect();
        TopicData::default()
            .with_topic_name(topic.topic_name.clone())
            .with_partitions(partitions)
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}

fn partition_error(version: i16, index: i32, error: ErrorCode) -> PartitionData {
    let mut partition = PartitionData::default()
        .with_partition_index(index)
        .with_error_code(error.code());
    if version >= 2 {
        partition.error_message = Some(StrBytes::from_static_str(error.message()));
    }
    partition
}

/// `description` is `None` if this node does not lead the quorum.
fn response(version: i16, description: Option<QuorumDescription>) -> DescribeQuorumResponse {
    let mut response = DescribeQuorumResponse::default();
    let partition = if let Some(description) = description {
        if version >= 2 {
            response.nodes = description.nodes.iter().map(node).collect();
        }
        let replicas = |statuses: &[ReplicaStatus]| {
            statuses
                .iter()
                .map(|status| replica_state(version, status))
                .collect()
        };
        PartitionData::default()
            .with_leader_id(description.leader_id.into())
            .with_leader_epoch(description.leader_epoch)
            .with_high_watermark(description.high_watermark)
            .with_current_voters(replicas(&description.voters))
            .with_observers(replicas(&description.observers))
    } else {
        partition_error(version, 0, ErrorCode::NotLeaderOrFollower)
    };
    let topic = TopicData::default()
        .with_topic_name(TopicName(StrBytes::from_static_str(CLUSTER_METADATA_TOPIC_NAME)))
        .with_partitions(vec![partition]);
    response.with_topics(vec![topic])
}

fn replica_state(version: i16, status: &ReplicaStatus) -> ReplicaState {
    let mut state = ReplicaState::default()
        .with_replica_id(status.replica_id.into())
        .with_log_end_offset(status.log_end_offset);
    if version >= 1 {
        state.last_fetch_timestamp = status.last_fetch_timestamp;
        state.last_caught_up_timestamp = status.last_caught_up_timestamp;
    }
    if version >= 2 {
        state.replica_directory_id = status.replica_directory_id;
    }
    state
}

fn node((id, endpoints): &(i32, Vec<RaftEndpoint>)) -> Node {
    let listener = |endpoint: &RaftEndpoint| {
        Listener::default()
            .with_name(StrBytes::from_string(endpoint.name.to_string()))
            .with_host(StrBytes::from_string(endpoint.host.to_string()))
            .with_port(endpoint.port)
    };
    Node::default()
        .with_node_id((*id).into())
        .with_listeners(endpoints.iter().map(listener).collect())
}

impl ErrorResponse<DescribeQuorumRequest> for DescribeQuorumResponse {
    fn error_response(context: &RequestContext, _: &DescribeQuorumRequest, error: &ApiError) -> Self {
        let mut response = Self::default().with_error_code(error.code.code());
        if context.api_version >= 2 {
            response.error_message = Some(StrBytes::from_string(error.message_or_default().to_owned()));
        }
        response
    }
}

#[cfg(test)]
#[path = "describe_quorum_test.rs"]
mod describe_quorum_test;
