//! FetchSnapshot (key 59), versions 0-1: reads any slice of a snapshot file of the metadata log (KIP-630).
//!
//! - 1: the replica's directory id and the leader's endpoint (KIP-853).

use super::quorum_messages::node_endpoints;
use crate::{ErrorResponse, Reply, RequestContext};
use kavka_protocol::messages::fetch_snapshot_response::{self, PartitionSnapshot, TopicSnapshot};
use kavka_protocol::messages::{FetchSnapshotRequest, FetchSnapshotResponse, TopicName};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::machine::rpc::{CurrentLeader, RaftRequest, RaftResponse, SnapshotFetch};
use kavka_raft::{CLUSTER_METADATA_TOPIC_NAME, OffsetAndEpoch, ReplicaKey, metadata_topic_name};
use kavka_security::acl::AclOperation;

const FIRST_VERSION_WITH_ENDPOINTS: i16 = 1;

pub async fn handle(
    context: &RequestContext,
    request: FetchSnapshotRequest,
) -> Result<Reply<FetchSnapshotResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let raft = &context.broker.raft;
    let first_topic = request.topics.first().ok_or(ErrorCode::InvalidRequest)?;
    let first_partition = first_topic.partitions.first().ok_or(ErrorCode::InvalidRequest)?;
    let Some(fetch) = snapshot_fetch(&request) else {
        // The error is reported for the first partition of the request.
        let partition = PartitionSnapshot::default()
            .with_index(first_partition.partition)
            .with_error_code(ErrorCode::UnknownTopicOrPartition.code());
        let leader = raft.current_leader();
        return Ok(Reply::Value(response(
            context,
            &first_topic.name,
            &leader,
            partition,
        )));
    };
    let answer = raft.handle(RaftRequest::FetchSnapshot(fetch)).await;
    let RaftResponse::FetchSnapshot { error, leader, slice } = answer else {
        return Err(answer.error().into());
    };
    let mut partition = PartitionSnapshot::default().with_error_code(error.code());
    partition.current_leader.leader_id = leader.leader_id_or_sentinel().into();
    partition.current_leader.leader_epoch = leader.epoch;
    if let Some(slice) = slice {
        partition.snapshot_id.end_offset = slice.id.offset;
        partition.snapshot_id.epoch = slice.id.epoch;
        partition.size = slice.size;
        partition.position = slice.position;
        partition.unaligned_records = slice.bytes;
    }
    let name = metadata_topic_name();
    Ok(Reply::Value(response(context, &name, &leader, partition)))
}

/// Returns `None` if the request does not name the metadata partition.
fn snapshot_fetch(request: &FetchSnapshotRequest) -> Option<SnapshotFetch> {
    let topic = request
        .topics
        .iter()
        .find(|topic| topic.name.as_str() == CLUSTER_METADATA_TOPIC_NAME)?;
    let partition = topic
        .partitions
        .iter()
        .find(|partition| partition.partition == 0)?;
    Some(SnapshotFetch {
        cluster_id: request.cluster_id.as_ref().map(|id| id.to_string()),
        replica: ReplicaKey::new(request.replica_id.0, partition.replica_directory_id),
        max_bytes: request.max_bytes,
        current_leader_epoch: partition.current_leader_epoch,
        snapshot_id: OffsetAndEpoch::new(partition.snapshot_id.end_offset, partition.snapshot_id.epoch),
        position: partition.position,
    })
}

fn response(
    context: &RequestContext,
    name: &TopicName,
    leader: &CurrentLeader,
    partition: PartitionSnapshot,
) -> FetchSnapshotResponse {
    let topic = TopicSnapshot::default()
        .with_name(name.clone())
        .with_partitions(vec![partition]);
    FetchSnapshotResponse::default()
        .with_topics(vec![topic])
        .with_node_endpoints(node_endpoints!(
            fetch_snapshot_response,
            context,
            leader,
            FIRST_VERSION_WITH_ENDPOINTS
        ))
}

impl ErrorResponse<FetchSnapshotRequest> for FetchSnapshotResponse {
    fn error_response(_: &RequestContext, _: &FetchSnapshotRequest, error: &ApiError) -> Self {
        Self::default().with_error_code(error.code.code())
    }
}
