//! The requests and responses between replicas, as values without versions. Pure.
//!
//! `api/` translates the requests that this node receives, and `wire.rs` those that it sends.

use std::ops::RangeInclusive;

use bytes::Bytes;
use uuid::Uuid;

use super::voters::{ReplicaKey, VoterNode};
use crate::{OffsetAndEpoch, RaftEndpoint};
use kavka_protocol::{ApiError, ErrorCode};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftRequest {
    Fetch(MetadataFetch),
    FetchSnapshot(SnapshotFetch),
    DescribeQuorum,
    Vote(Candidacy),
    BeginQuorumEpoch(BeginEpoch),
    EndQuorumEpoch(EndEpoch),
    AddVoter(AddVoter),
    RemoveVoter(RemoveVoter),
    UpdateVoter(UpdateVoter),
    /// Asks for the supported range of kraft.version. On the wire this is ApiVersions.
    KraftVersions,
}

impl RaftRequest {
    pub fn cluster_id(&self) -> Option<&str> {
        match self {
            Self::Fetch(request) => request.cluster_id.as_deref(),
            Self::FetchSnapshot(request) => request.cluster_id.as_deref(),
            Self::Vote(request) => request.cluster_id.as_deref(),
            Self::BeginQuorumEpoch(request) => request.cluster_id.as_deref(),
            Self::EndQuorumEpoch(request) => request.cluster_id.as_deref(),
            Self::AddVoter(request) => request.cluster_id.as_deref(),
            Self::RemoveVoter(request) => request.cluster_id.as_deref(),
            Self::UpdateVoter(request) => request.cluster_id.as_deref(),

            Self::DescribeQuorum | Self::KraftVersions => None,
        }
    }
}

/// Matches an answer to the request that this node sent. It is unique until the node restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutgoingRequest {
    pub id: RequestId,
    pub to: RaftEndpoint,
    pub request: RaftRequest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendFailure {
    /// The connection was refused or reset, which usually means that the process has ended.
    PeerGone,
    /// The request timed out, or its answer could not be read.
    NoAnswer,
    UnsupportedVersion,
}

pub type SendResult = Result<RaftResponse, SendFailure>;

/// The replica that a request is meant for. Old versions do not name it.
pub type VoterKey = Option<ReplicaKey>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataFetch {
    pub cluster_id: Option<String>,
    pub replica: ReplicaKey,
    pub max_wait_ms: i32,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub fetch_offset: i64,
    pub last_fetched_epoch: i32,
    /// The high watermark that the replica knows, or -1 (KIP-1166). It is `i64::MAX` below version 18,
    /// so such a replica never seems to lack the high watermark.
    pub high_watermark: i64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFetch {
    pub cluster_id: Option<String>,
    pub replica: ReplicaKey,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub snapshot_id: OffsetAndEpoch,
    pub position: i64,
}

/// A Vote request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidacy {
    pub cluster_id: Option<String>,
    pub voter: VoterKey,
    pub candidate: ReplicaKey,
    pub candidate_epoch: i32,
    pub last_epoch: i32,
    pub last_epoch_end_offset: i64,
    pub pre_vote: bool,
    /// The candidate has met a leader that lacked its committed records. Only kavka sends this.
    pub is_last_copy: bool,
}

impl Candidacy {
    pub(crate) fn log_end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch::new(self.last_epoch_end_offset, self.last_epoch)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeginEpoch {
    pub cluster_id: Option<String>,
    pub voter: VoterKey,
    pub leader_id: i32,
    pub leader_epoch: i32,
    /// Version 0 has none, and the receiver looks in its voter set.
    pub leader_endpoints: Vec<RaftEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndEpoch {
    pub cluster_id: Option<String>,
    pub leader_id: i32,
    pub leader_epoch: i32,
    pub preferred_candidates: Vec<ReplicaKey>,
    pub leader_endpoints: Vec<RaftEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddVoter {
    pub cluster_id: Option<String>,
    pub timeout_ms: i32,
    pub voter: ReplicaKey,
    pub endpoints: Vec<RaftEndpoint>,
    pub ack_when_committed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveVoter {
    pub cluster_id: Option<String>,
    pub voter: ReplicaKey,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateVoter {
    pub cluster_id: Option<String>,
    pub current_leader_epoch: i32,
    pub voter: VoterNode,
}

/// The leader and the epoch, as a response names them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CurrentLeader {
    pub leader_id: Option<i32>,
    pub epoch: i32,
    /// A response carries only the endpoint of the listener on which the request arrived.
    pub endpoints: Vec<RaftEndpoint>,
}

impl CurrentLeader {
    pub fn unknown(epoch: i32) -> Self {
        Self {
            leader_id: None,
            epoch,
            endpoints: Vec::new(),
        }
    }

    pub fn leader_id_or_sentinel(&self) -> i32 {
        self.leader_id.unwrap_or(-1)
    }

    pub fn endpoint(&self, listener_name: &str) -> Option<&RaftEndpoint> {
        self.endpoints
            .iter()
            .find(|endpoint| &*endpoint.name == listener_name)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RaftResponse {
    /// The top-level error of any request.
    Failed(ErrorCode),
    Fetch(FetchAnswer),
    FetchSnapshot {
        error: ErrorCode,
        leader: CurrentLeader,
        slice: Option<SnapshotSlice>,
    },
    Vote {
        error: ErrorCode,
        leader: CurrentLeader,
        vote_granted: bool,
    },
    /// Answers BeginQuorumEpoch, EndQuorumEpoch and UpdateRaftVoter.
    Leader {
        error: ErrorCode,
        leader: CurrentLeader,
    },
    /// `None` if this node is not the leader.
    DescribeQuorum(Option<QuorumDescription>),
    /// Answers AddRaftVoter and RemoveRaftVoter.
    VoterChange(Result<(), ApiError>),
    KraftVersions(RangeInclusive<i16>),
}

impl RaftResponse {
    /// `None` for the responses that do not name the leader.
    pub fn error_and_leader(&self) -> Option<(ErrorCode, &CurrentLeader)> {
        match self {
            Self::Fetch(FetchAnswer { error, leader, .. })
            | Self::FetchSnapshot { error, leader, .. }
            | Self::Vote { error, leader, .. }
            | Self::Leader { error, leader } => Some((*error, leader)),
            Self::Failed(_) | Self::DescribeQuorum(_) | Self::VoterChange(_) | Self::KraftVersions(_) => None,
        }
    }

    pub fn error(&self) -> ErrorCode {
        match self {
            Self::Failed(code) | Self::VoterChange(Err(ApiError { code, .. })) => *code,
            Self::DescribeQuorum(None) => ErrorCode::NotLeaderOrFollower,
            _ => self
                .error_and_leader()
                .map_or(ErrorCode::None, |(error, _)| error),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchAnswer {
    pub error: ErrorCode,
    pub leader: CurrentLeader,
    /// It is -1 if it is unknown or the fetch has failed.
    pub high_watermark: i64,
    pub log_start_offset: i64,
    pub content: FetchContent,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchContent {
    Nothing,
    /// The state machine reads no files, so it only names the offset. The driver turns this into `Records`
    /// before it takes another input.
    RecordsFrom(i64),
    /// The batches may be uncommitted, and the last one may be cut off.
    Records(Bytes),
    /// The replica has records that the leader lacks. This is where the epoch ends on the leader.
    Diverging(OffsetAndEpoch),
    /// Fetch this snapshot instead.
    Snapshot(OffsetAndEpoch),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSlice {
    pub id: OffsetAndEpoch,
    /// The size of the whole file.
    pub size: i64,
    pub position: i64,
    pub bytes: Bytes,
}

impl SnapshotSlice {
    pub fn end(&self) -> i64 {
        self.position + self.bytes.len() as i64
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumDescription {
    pub leader_id: i32,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    pub voters: Vec<ReplicaStatus>,
    pub observers: Vec<ReplicaStatus>,
    /// The voters' listeners.
    pub nodes: Vec<(i32, Vec<RaftEndpoint>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaStatus {
    pub replica_id: i32,
    pub replica_directory_id: Uuid,
    /// It is -1 until the replica has fetched in this epoch.
    pub log_end_offset: i64,
    pub last_fetch_timestamp: i64,
    pub last_caught_up_timestamp: i64,
}
