//! Fetch (key 1) on the controller listener, by which followers and observers replicate the metadata log.
//!
//! - 13: topic ids. Older versions cannot name the metadata topic.
//! - 15: the replica id moves into ReplicaState (KIP-903).
//! - 17: the replica's directory id and the leader's endpoint (KIP-853).
//! - 18: the replica's high watermark (KIP-1166).

use bytes::Bytes;

use super::quorum_messages::node_endpoints;
use crate::{Reply, RequestContext};
use kavka_protocol::messages::fetch_request::FetchPartition;
use kavka_protocol::messages::fetch_response::{
    self, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, PartitionData, SnapshotId,
};
use kavka_protocol::messages::{FetchRequest, FetchResponse};
use kavka_protocol::{ApiError, ErrorCode};
use kavka_raft::machine::rpc::{FetchAnswer, FetchContent, MetadataFetch, RaftRequest, RaftResponse};
use kavka_raft::{CLUSTER_METADATA_TOPIC_ID, ReplicaKey, metadata_topic_name};
use kavka_security::acl::AclOperation;

const FIRST_VERSION_WITH_ENDPOINTS: i16 = 17;

pub async fn handle(
    context: &RequestContext,
    request: FetchRequest,
) -> Result<Reply<FetchResponse>, ApiError> {
    context.authorize_cluster(AclOperation::ClusterAction)?;
    let Some(fetch) = metadata_fetch(&request) else {
        return Ok(Reply::Value(top_level_error(ErrorCode::InvalidRequest)));
    };
    if let Some(controller) = &context.broker.controller {
        // The fetch shows the controller that its sender lives.
        controller.note_metadata_fetch(fetch.replica.id);
    }
    let clock = &context.broker.node_clock;
    let is_of_cluster = fetch.cluster_id.as_ref() == Some(&context.broker.cluster_id);
    let has_told_time = is_of_cluster && clock.hear_fetch(fetch.replica.id, &request.unknown_tagged_fields);
    let mut response = match context.broker.raft.handle(RaftRequest::Fetch(fetch)).await {
        RaftResponse::Fetch(answer) => response(context, answer),
        other => top_level_error(other.error()),
    };
    if has_told_time {
        clock.tell(&mut response.unknown_tagged_fields);
    }
    Ok(Reply::Value(response))
}

/// Returns `None` unless the request is for exactly the metadata partition.
fn metadata_fetch(request: &FetchRequest) -> Option<MetadataFetch> {
    let [topic] = request.topics.as_slice() else {
        return None;
    };
    let [partition] = topic.partitions.as_slice() else {
        return None;
    };
    if topic.topic_id != CLUSTER_METADATA_TOPIC_ID || partition.partition != 0 {
        return None;
    }
    Some(MetadataFetch {
        cluster_id: request.cluster_id.as_ref().map(|id| id.to_string()),
        replica: replica_key(request, partition),
        max_wait_ms: request.max_wait_ms,
        max_bytes: request.max_bytes,
        current_leader_epoch: partition.current_leader_epoch,
        fetch_offset: partition.fetch_offset,
        last_fetched_epoch: partition.last_fetched_epoch,
        high_watermark: partition.high_watermark,
    })
}

fn replica_key(request: &FetchRequest, partition: &FetchPartition) -> ReplicaKey {
    let id = match request.replica_id.0 {
        // From version 15 on the old field is not sent, and so has its default.
        -1 => request.replica_state.replica_id.0,
        id => id,
    };
    ReplicaKey::new(id, partition.replica_directory_id)
}

fn top_level_error(error: ErrorCode) -> FetchResponse {
    FetchResponse::default().with_error_code(error.code())
}

fn response(context: &RequestContext, answer: FetchAnswer) -> FetchResponse {
    let mut partition = PartitionData::default()
        .with_error_code(answer.error.code())
        .with_high_watermark(answer.high_watermark)
        .with_log_start_offset(answer.log_start_offset)
        .with_current_leader(
            LeaderIdAndEpoch::default()
                .with_leader_id(answer.leader.leader_id_or_sentinel().into())
                .with_leader_epoch(answer.leader.epoch),
        )
        .with_records(Some(Bytes::new()));
    match answer.content {
        // `RecordsFrom` does not occur here: the Raft driver has turned it into `Records`.
        FetchContent::Nothing | FetchContent::RecordsFrom(_) => {}
        FetchContent::Records(batches) => partition.records = Some(batches),
        FetchContent::Diverging(end) => {
            partition.diverging_epoch = EpochEndOffset::default()
                .with_epoch(end.epoch)
                .with_end_offset(end.offset);
        }
        FetchContent::Snapshot(id) => {
            partition.snapshot_id = SnapshotId::default()
                .with_epoch(id.epoch)
                .with_end_offset(id.offset);
        }
    }
    let topic = FetchableTopicResponse::default()
        .with_topic(metadata_topic_name())
        .with_topic_id(CLUSTER_METADATA_TOPIC_ID)
        .with_partitions(vec![partition]);
    let nodes = node_endpoints!(
        fetch_response,
        context,
        &answer.leader,
        FIRST_VERSION_WITH_ENDPOINTS
    );
    FetchResponse::default()
        .with_responses(vec![topic])
        .with_node_endpoints(nodes)
}

#[cfg(test)]
#[path = "metadata_fetch_test.rs"]
mod metadata_fetch_test;
