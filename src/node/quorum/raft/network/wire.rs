//! Builds the Kafka requests that raft sends, and reads their responses. Pure.
//!
//! The encoder leaves out the ignorable fields that a version lacks, such as directory ids and endpoints. A
//! function that reads a response returns `None` if the metadata partition is missing. A response has only
//! the host and the port of the leader's endpoint, so the parameter `listener` supplies the endpoint's name.

use uuid::Uuid;

use crate::machine::rpc::{
    AddVoter, BeginEpoch, Candidacy, CurrentLeader, EndEpoch, FetchAnswer, FetchContent, MetadataFetch,
    RaftResponse, RemoveVoter, SnapshotFetch, SnapshotSlice, UpdateVoter, VoterKey,
};
use crate::{CLUSTER_METADATA_TOPIC_ID, CLUSTER_METADATA_TOPIC_NAME, OffsetAndEpoch, RaftEndpoint};
use kavka_protocol::messages::{self, BrokerId, TopicName};
use kavka_protocol::private_tags::LAST_COPY_TAG;
use kavka_protocol::{ErrorCode, StrBytes};

const FIRST_FETCH_VERSION_WITH_REPLICA_STATE: i16 = 15;

// Each message has its own generated types for the same fields, so the shared code has to be macros.

/// Converts raft's endpoints into a list of the message's type `$listener`.
macro_rules! listeners {
    ($listener:ty, $endpoints:expr) => {{
        let convert = |endpoint: &RaftEndpoint| {
            let mut listener = <$listener>::default();
            listener.name = text(&endpoint.name);
            listener.host = text(&endpoint.host);
            listener.port = endpoint.port;
            listener
        };
        $endpoints.iter().map(convert).collect()
    }};
}

/// Evaluates to the response's partition, or returns the top-level error from the calling function.
macro_rules! partition_or_return {
    ($response:ident . $topics:ident) => {
        match ErrorCode::from_code($response.error_code) {
            ErrorCode::None => $response.$topics.first()?.partitions.first()?,
            error => return Some(RaftResponse::Failed(error)),
        }
    };
}

/// Evaluates to the leader that `$leader` names, with its endpoint if the response lists one.
macro_rules! named_leader {
    ($response:ident, $leader:expr, $listener:ident) => {{
        let mut nodes = $response.node_endpoints.iter();
        let node = nodes.find(|node| node.node_id == $leader.leader_id);
        let endpoint = node.and_then(|node| endpoint($listener, &node.host, node.port));
        current_leader($leader.leader_id, $leader.leader_epoch, endpoint)
    }};
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn metadata_topic_name() -> TopicName {
    TopicName(StrBytes::from_static_str(CLUSTER_METADATA_TOPIC_NAME))
}

fn endpoint(listener: &str, host: &str, port: impl TryInto<u16>) -> Option<RaftEndpoint> {
    let port = port.try_into().ok()?;
    (!host.is_empty()).then(|| RaftEndpoint::new(listener, host, port))
}

fn current_leader(id: BrokerId, epoch: i32, endpoint: Option<RaftEndpoint>) -> CurrentLeader {
    CurrentLeader {
        leader_id: (id.0 >= 0).then_some(id.0),
        epoch,
        endpoints: Vec::from_iter(endpoint),
    }
}

/// The id and the directory id of the voter that a request is meant for, if that is known.
fn receiver(voter: VoterKey) -> (BrokerId, Uuid) {
    voter.map_or((BrokerId(-1), Uuid::nil()), |key| {
        (key.id.into(), key.directory_id_or_nil())
    })
}

pub fn fetch(fetch: &MetadataFetch, version: i16) -> messages::FetchRequest {
    use messages::fetch_request::{FetchPartition, FetchTopic};
    let partition = FetchPartition::default()
        .with_current_leader_epoch(fetch.current_leader_epoch)
        .with_fetch_offset(fetch.fetch_offset)
        .with_last_fetched_epoch(fetch.last_fetched_epoch)
        .with_replica_directory_id(fetch.replica.directory_id_or_nil())
        .with_high_watermark(fetch.high_watermark);
    let topic = FetchTopic::default()
        .with_topic(metadata_topic_name())
        .with_topic_id(CLUSTER_METADATA_TOPIC_ID)
        .with_partitions(vec![partition]);
    let mut request = messages::FetchRequest::default()
        .with_cluster_id(fetch.cluster_id.as_deref().map(text))
        .with_max_wait_ms(fetch.max_wait_ms)
        .with_max_bytes(fetch.max_bytes)
        .with_topics(vec![topic]);
    if version >= FIRST_FETCH_VERSION_WITH_REPLICA_STATE {
        request.replica_state.replica_id = fetch.replica.id.into();
    } else {
        request.replica_id = fetch.replica.id.into();
    }
    request
}

pub(crate) fn fetch_answer(response: &messages::FetchResponse, listener: &str) -> Option<RaftResponse> {
    let partition = partition_or_return!(response.responses);
    let content = fetch_content(partition);
    Some(RaftResponse::Fetch(FetchAnswer {
        error: ErrorCode::from_code(partition.error_code),
        leader: named_leader!(response, partition.current_leader, listener),
        high_watermark: partition.high_watermark,
        log_start_offset: partition.log_start_offset,
        content,
    }))
}

/// An absent divergence or snapshot has -1 as its offset and its epoch. A response that fits none of the
/// three cases gives `Nothing`, which a follower treats as an invalid answer.
fn fetch_content(partition: &messages::fetch_response::PartitionData) -> FetchContent {
    let (diverging, snapshot) = (&partition.diverging_epoch, &partition.snapshot_id);
    let is_snapshot_absent = snapshot.end_offset < 0 && snapshot.epoch < 0;
    if diverging.end_offset >= 0 && diverging.epoch >= 0 {
        FetchContent::Diverging(OffsetAndEpoch::new(diverging.end_offset, diverging.epoch))
    } else if snapshot.end_offset >= 0 && snapshot.epoch >= 0 {
        FetchContent::Snapshot(OffsetAndEpoch::new(snapshot.end_offset, snapshot.epoch))
    } else if diverging.epoch < 0 && is_snapshot_absent {
        FetchContent::Records(partition.records.clone().unwrap_or_default())
    } else {
        FetchContent::Nothing
    }
}

pub fn fetch_snapshot(fetch: &SnapshotFetch) -> messages::FetchSnapshotRequest {
    use messages::fetch_snapshot_request::{PartitionSnapshot, TopicSnapshot};
    let mut partition = PartitionSnapshot::default()
        .with_current_leader_epoch(fetch.current_leader_epoch)
        .with_position(fetch.position)
        .with_replica_directory_id(fetch.replica.directory_id_or_nil());
    partition.snapshot_id.end_offset = fetch.snapshot_id.offset;
    partition.snapshot_id.epoch = fetch.snapshot_id.epoch;
    let topic = TopicSnapshot::default().with_name(metadata_topic_name());
    messages::FetchSnapshotRequest::default()
        .with_cluster_id(fetch.cluster_id.as_deref().map(text))
        .with_replica_id(fetch.replica.id.into())
        .with_max_bytes(fetch.max_bytes)
        .with_topics(vec![topic.with_partitions(vec![partition])])
}

pub(crate) fn fetch_snapshot_answer(
    response: &messages::FetchSnapshotResponse,
    listener: &str,
) -> Option<RaftResponse> {
    let partition = partition_or_return!(response.topics);
    Some(RaftResponse::FetchSnapshot {
        error: ErrorCode::from_code(partition.error_code),
        leader: named_leader!(response, partition.current_leader, listener),
        slice: (partition.error_code == 0).then(|| SnapshotSlice {
            id: OffsetAndEpoch::new(partition.snapshot_id.end_offset, partition.snapshot_id.epoch),
            size: partition.size,
            position: partition.position,
            bytes: partition.unaligned_records.clone(),
        }),
    })
}

pub fn vote(vote: &Candidacy) -> messages::VoteRequest {
    use messages::vote_request::{PartitionData, TopicData};
    let (voter_id, voter_directory_id) = receiver(vote.voter);
    let partition = PartitionData::default()
        .with_replica_epoch(vote.candidate_epoch)
        .with_replica_id(vote.candidate.id.into())
        .with_replica_directory_id(vote.candidate.directory_id_or_nil())
        .with_voter_directory_id(voter_directory_id)
        .with_last_offset_epoch(vote.last_epoch)
        .with_last_offset(vote.last_epoch_end_offset)
        .with_pre_vote(vote.pre_vote);
    let topic = TopicData::default().with_topic_name(metadata_topic_name());
    let tags = vote.is_last_copy.then(|| (LAST_COPY_TAG, bytes::Bytes::new()));
    messages::VoteRequest::default()
        .with_unknown_tagged_fields(tags.into_iter().collect())
        .with_cluster_id(vote.cluster_id.as_deref().map(text))
        .with_voter_id(voter_id)
        .with_topics(vec![topic.with_partitions(vec![partition])])
}

pub(crate) fn vote_answer(response: &messages::VoteResponse, listener: &str) -> Option<RaftResponse> {
    let partition = partition_or_return!(response.topics);
    Some(RaftResponse::Vote {
        error: ErrorCode::from_code(partition.error_code),
        leader: named_leader!(response, partition, listener),
        vote_granted: partition.vote_granted,
    })
}

pub(crate) fn begin_epoch(begin: &BeginEpoch) -> messages::BeginQuorumEpochRequest {
    use messages::begin_quorum_epoch_request::{LeaderEndpoint, PartitionData, TopicData};
    let (voter_id, voter_directory_id) = receiver(begin.voter);
    let partition = PartitionData::default()
        .with_voter_directory_id(voter_directory_id)
        .with_leader_id(begin.leader_id.into())
        .with_leader_epoch(begin.leader_epoch);
    let topic = TopicData::default().with_topic_name(metadata_topic_name());
    messages::BeginQuorumEpochRequest::default()
        .with_cluster_id(begin.cluster_id.as_deref().map(text))
        .with_voter_id(voter_id)
        .with_topics(vec![topic.with_partitions(vec![partition])])
        .with_leader_endpoints(listeners!(LeaderEndpoint, begin.leader_endpoints))
}

pub(crate) fn begin_epoch_answer(
    response: &messages::BeginQuorumEpochResponse,
    listener: &str,
) -> Option<RaftResponse> {
    let partition = partition_or_return!(response.topics);
    Some(RaftResponse::Leader {
        error: ErrorCode::from_code(partition.error_code),
        leader: named_leader!(response, partition, listener),
    })
}

pub(crate) fn end_epoch(end: &EndEpoch) -> messages::EndQuorumEpochRequest {
    use messages::end_quorum_epoch_request::{LeaderEndpoint, PartitionData, ReplicaInfo, TopicData};
    let candidates = end.preferred_candidates.iter().map(|key| {
        ReplicaInfo::default()
            .with_candidate_id(key.id.into())
            .with_candidate_directory_id(key.directory_id_or_nil())
    });
    let partition = PartitionData::default()
        .with_leader_id(end.leader_id.into())
        .with_leader_epoch(end.leader_epoch)
        .with_preferred_successors(end.preferred_candidates.iter().map(|key| key.id).collect())
        .with_preferred_candidates(candidates.collect());
    let topic = TopicData::default().with_topic_name(metadata_topic_name());
    messages::EndQuorumEpochRequest::default()
        .with_cluster_id(end.cluster_id.as_deref().map(text))
        .with_topics(vec![topic.with_partitions(vec![partition])])
        .with_leader_endpoints(listeners!(LeaderEndpoint, end.leader_endpoints))
}

pub(crate) fn end_epoch_answer(
    response: &messages::EndQuorumEpochResponse,
    listener: &str,
) -> Option<RaftResponse> {
    let partition = partition_or_return!(response.topics);
    Some(RaftResponse::Leader {
        error: ErrorCode::from_code(partition.error_code),
        leader: named_leader!(response, partition, listener),
    })
}

pub(crate) fn add_voter(add: &AddVoter, version: i16) -> messages::AddRaftVoterRequest {
    let mut request = messages::AddRaftVoterRequest::default();
    request.cluster_id = add.cluster_id.as_deref().map(text);
    request.timeout_ms = add.timeout_ms;
    request.voter_id = add.voter.id;
    request.voter_directory_id = add.voter.directory_id_or_nil();
    request.listeners = listeners!(messages::add_raft_voter_request::Listener, add.endpoints);
    // Version 0 always waits for the commit. That does no harm, since fetches use another connection.
    request.ack_when_committed = add.ack_when_committed || version == 0;
    request
}

pub(crate) fn remove_voter(remove: &RemoveVoter) -> messages::RemoveRaftVoterRequest {
    messages::RemoveRaftVoterRequest::default()
        .with_cluster_id(remove.cluster_id.as_deref().map(text))
        .with_voter_id(remove.voter.id)
        .with_voter_directory_id(remove.voter.directory_id_or_nil())
}

pub(crate) fn voter_change_answer(error_code: i16) -> RaftResponse {
    RaftResponse::VoterChange(match ErrorCode::from_code(error_code) {
        ErrorCode::None => Ok(()),
        error => Err(error.into()),
    })
}

pub(crate) fn update_voter(update: &UpdateVoter) -> messages::UpdateRaftVoterRequest {
    use messages::update_raft_voter_request::{KRaftVersionFeature, Listener};
    let voter = &update.voter;
    let versions = KRaftVersionFeature::default()
        .with_min_supported_version(voter.min_kraft_version)
        .with_max_supported_version(voter.max_kraft_version);
    messages::UpdateRaftVoterRequest::default()
        .with_cluster_id(update.cluster_id.as_deref().map(text))
        .with_current_leader_epoch(update.current_leader_epoch)
        .with_voter_id(voter.key.id)
        .with_voter_directory_id(voter.key.directory_id_or_nil())
        .with_listeners(listeners!(Listener, voter.endpoints))
        .with_k_raft_version_feature(versions)
}

pub(crate) fn update_voter_answer(
    response: &messages::UpdateRaftVoterResponse,
    listener: &str,
) -> RaftResponse {
    let leader = &response.current_leader;
    let endpoint = endpoint(listener, &leader.host, leader.port);
    RaftResponse::Leader {
        error: ErrorCode::from_code(response.error_code),
        leader: current_leader(leader.leader_id, leader.leader_epoch, endpoint),
    }
}

pub(crate) fn kraft_versions_answer(response: &messages::ApiVersionsResponse) -> RaftResponse {
    if response.error_code != 0 {
        return RaftResponse::Failed(ErrorCode::from_code(response.error_code));
    }
    let mut features = response.supported_features.iter();
    let kraft = features.find(|feature| feature.name.as_str() == "kraft.version");
    // A node that does not list the feature supports only version 0.
    RaftResponse::KraftVersions(kraft.map_or(0..=0, |range| range.min_version..=range.max_version))
}
