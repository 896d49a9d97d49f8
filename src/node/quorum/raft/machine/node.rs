//! The raft state machine of one replica: `step(now, input) -> outputs`. Pure.
//!
//! It reads the log through [`LogView`] and changes nothing but itself. The driver executes the outputs in
//! order, each only after the previous one has succeeded. This file holds the state and dispatches the
//! inputs; the rules are in the files beside it.

use std::sync::Arc;

use bytes::Bytes;
use kavka_io::clock::MonotonicMs;

use super::comparison::BatchMark;
use super::leader::ParkedFetch;
use super::outbox::{Lane, Outbox, RequestPurpose};
use super::probation::Probation;
use super::roles::{ElectionState, QuorumRole};
use super::rpc::{
    CurrentLeader, OutgoingRequest, RaftRequest, RaftResponse, RequestId, SendFailure, SendResult,
    SnapshotSlice,
};
use super::voter_changes::VoterChange;
use super::voters::{QuorumHistory, ReplicaKey, VoterNode};
use crate::files::control::ControlRecord;
use crate::{LeaderAndEpoch, MAX_KRAFT_VERSION, MIN_KRAFT_VERSION, OffsetAndEpoch, RaftConfig, RaftEndpoint};
use kavka_protocol::ErrorCode;

/// Both clocks at the moment of a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Now {
    pub monotonic_ms: MonotonicMs,
    pub wall_ms: i64,
}

/// Identifies a received request until it is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ResponseToken(pub u64);

/// What the state machine reads of the log and its snapshots.
pub(crate) trait LogView {
    fn log_start_offset(&self) -> i64;
    /// The log end offset and the epoch of the last record, which may be in a snapshot.
    fn end_offset(&self) -> OffsetAndEpoch;
    /// Where the largest epoch at or below `epoch` ends.
    fn end_offset_for_epoch(&self, epoch: i32) -> OffsetAndEpoch;
    fn latest_snapshot_id(&self) -> Option<OffsetAndEpoch>;
    fn earliest_snapshot_id(&self) -> Option<OffsetAndEpoch>;
    /// The batch that holds the record before `offset`, if the log has it.
    fn batch_before(&self, offset: i64) -> Option<BatchMark>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Input {
    /// The first input, with the content of `quorum-state`.
    Start(ElectionState),
    /// A deadline may have passed.
    Tick,
    /// The only input that yields `Output::Send`. The driver gives it after it has executed every `Flush`,
    /// because a fetch from offset n tells the leader that everything below n is on disk.
    SendRequests,
    Request(ResponseToken, RaftRequest),
    Answered(RequestId, SendResult),
    /// These records were written at these offsets. `Appended` or `Replicated` follows.
    ControlRecordsWritten(Vec<(i64, ControlRecord)>),
    /// Batches of this leader are in the log, but not yet on disk.
    Appended {
        end_offset: i64,
    },
    /// Everything below this offset is on disk.
    Flushed {
        end_offset: i64,
    },
    /// `Output::AppendFetched` has succeeded.
    Replicated {
        leader_high_watermark: i64,
    },
    /// A download is complete, verified and on disk.
    SnapshotDownloaded {
        id: OffsetAndEpoch,
        header: Vec<ControlRecord>,
    },
    /// Fetched data was invalid, or the disk was full.
    ReplicationFailed,
    Resign {
        epoch: i32,
    },
    Shutdown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Write and sync `quorum-state`.
    Persist(ElectionState),
    /// Write the first batch of this node's epoch, then accept appends.
    OpenEpoch {
        epoch: i32,
        base_offset: i64,
        records: Vec<ControlRecord>,
    },
    /// Queue a control batch behind the appends that are already accepted.
    AppendControl(ControlRecord),
    /// Refuse appends, and drop those that are not written yet.
    CloseEpoch,
    AppendFetched {
        batches: Bytes,
        leader_high_watermark: i64,
    },
    Truncate {
        end_offset: i64,
    },
    /// Like `Truncate`, but the leader is known to have the same records below this offset.
    Rewind {
        end_offset: i64,
    },
    /// Add a slice to the download. `Input::SnapshotDownloaded` follows the last one.
    WriteSnapshotSlice(SnapshotSlice),
    /// Empty the log, so that it starts where this snapshot ends.
    RestartAtSnapshot(OffsetAndEpoch),
    /// Sync the log before the next `Input::SendRequests`.
    Flush,
    HighWatermark(i64),
    /// Tell the listeners. If this node leads, they must first have read up to `epoch_start_offset`.
    LeaderChanged {
        leader: LeaderAndEpoch,
        epoch_start_offset: Option<i64>,
    },
    /// Remove the mark of the probation.
    EndProbation,
    /// Tell the operator that this node's vote waits for these voters.
    VoteWithheld(Vec<i32>),
    Answer(ResponseToken, RaftResponse),
    Send(OutgoingRequest),
}

#[derive(Debug)]
pub(crate) struct RaftNode {
    pub(crate) config: RaftConfig,
    pub(crate) local: ReplicaKey,
    pub(crate) quorum: Arc<QuorumHistory>,
    /// The time of the current step.
    pub(crate) now: Now,
    pub(crate) epoch: i32,
    pub(crate) voted: Option<ReplicaKey>,
    /// The leader of `epoch`, even if it has resigned or cannot be reached.
    pub(crate) leader_id: Option<i32>,
    pub(crate) leader_endpoints: Vec<RaftEndpoint>,
    pub(crate) role: QuorumRole,
    /// When the fetch timer or the election timer of the role expires.
    pub(super) role_deadline_ms: MonotonicMs,
    /// When Kafka's timeouts would start an election. kavka may start one earlier (`election.rs`).
    pub(super) regular_election_ms: MonotonicMs,
    /// The rounds of votes that this node has lost since it last had a working leader.
    pub(super) lost_rounds: u32,
    /// The highest high watermark that this node has known since its start, in any epoch.
    pub(crate) high_watermark: Option<i64>,
    /// The fetches that wait at the leader for news.
    pub(super) parked: Vec<ParkedFetch>,
    pub(crate) voter_change: Option<VoterChange>,
    /// The requests that are in flight, and the pauses before the next ones.
    pub(crate) outbox: Outbox,
    pub(super) shutting_down: bool,
    pub(crate) probation: Option<Probation>,
    /// True if, before this start, a leader has lacked what this node had last seen committed.
    pub(crate) has_last_copy: bool,
    /// The node that the next round of requests tells of this node's epoch.
    pub(super) peer_in_earlier_epoch: Option<RaftEndpoint>,
    outputs: Vec<Output>,
    /// What the last `Output::LeaderChanged` has said.
    announced: LeaderAndEpoch,
    random: u64,
}

impl RaftNode {
    pub fn new(config: RaftConfig, quorum: QuorumHistory) -> Self {
        Self {
            local: ReplicaKey::new(config.node_id, config.directory_id),
            // From a seed of 0, the generator would stay at 0 for ever.
            random: config.seed | 1,
            config,
            quorum: Arc::new(quorum),
            now: Now::default(),
            epoch: 0,
            voted: None,
            leader_id: None,
            leader_endpoints: Vec::new(),
            role: QuorumRole::Unattached,
            role_deadline_ms: MonotonicMs::MAX,
            regular_election_ms: MonotonicMs::START,
            lost_rounds: 0,
            high_watermark: None,
            parked: Vec::new(),
            voter_change: None,
            outbox: Outbox::default(),
            shutting_down: false,
            probation: None,
            has_last_copy: false,
            peer_in_earlier_epoch: None,
            outputs: Vec::new(),
            announced: LeaderAndEpoch::UNKNOWN,
        }
    }

    pub fn step(&mut self, now: Now, input: Input, log: &dyn LogView) -> Vec<Output> {
        self.now = now;
        match input {
            Input::Start(stored) => self.start(stored, log),
            Input::Tick => self.tick(log),
            Input::SendRequests => self.send_requests(log),
            Input::Request(token, request) => self.on_request(token, request, log),
            Input::Answered(id, result) => self.on_answer(id, result, log),
            Input::ControlRecordsWritten(records) => self.on_control_records_written(records),
            Input::Appended { end_offset } => self.on_appended(end_offset, log),
            Input::Flushed { end_offset } => {
                self.on_flushed(end_offset, log);
                self.review_probation();
            }
            Input::Replicated {
                leader_high_watermark,
            } => self.on_replicated(leader_high_watermark, log),
            Input::SnapshotDownloaded { id, header } => self.on_snapshot_downloaded(id, header),
            Input::ReplicationFailed => self.on_replication_failed(),
            Input::Resign { epoch } if epoch == self.epoch => self.resign(log),
            Input::Resign { .. } => {}
            Input::Shutdown => {
                self.shutting_down = true;
                // A sole voter has no successor. It leads on, to commit the batches that it has accepted.
                if !self.is_only_voter() {
                    self.resign(log);
                }
            }
        }
        self.announce_leader();
        std::mem::take(&mut self.outputs)
    }

    /// When the next `Tick` and `SendRequests` are due.
    pub fn next_deadline_ms(&self) -> MonotonicMs {
        let mut earliest_ms = self.role_timer_ms().min(self.outbox.next_deadline_ms());
        for fetch in &self.parked {
            earliest_ms = earliest_ms.min(fetch.deadline_ms);
        }
        if let Some(change) = &self.voter_change {
            earliest_ms = earliest_ms.min(change.deadline_ms);
        }
        earliest_ms
    }

    fn tick(&mut self, log: &dyn LogView) {
        let now_ms = self.now.monotonic_ms;
        self.answer_parked_fetches(|fetch| fetch.deadline_ms <= now_ms, log);
        for id in self.outbox.timed_out(now_ms) {
            self.on_answer(id, Err(SendFailure::NoAnswer), log);
        }
        self.expire_voter_change();
        if now_ms >= self.role_timer_ms() {
            self.on_role_timer(log);
        }
    }

    fn send_requests(&mut self, log: &dyn LogView) {
        self.outbox.begin_round();
        // Only a resigned leader sends this, and it does so during a shutdown too.
        self.send_end_quorum_epoch();
        if self.shutting_down {
            return;
        }
        self.announce_epoch();
        match self.role {
            QuorumRole::Unattached | QuorumRole::Resigned { .. } => self.look_for_leader(log),
            QuorumRole::Follower(_) => {
                self.fetch_from_leader(log);
                self.send_own_voter_change();
            }
            QuorumRole::Prospective(_) => {
                self.request_votes(log);
                // The voters that this node knows may all have been replaced since its last fetch.
                self.look_for_leader(log);
            }
            QuorumRole::Candidate(_) => self.request_votes(log),
            QuorumRole::Leader(_) => {
                self.send_begin_quorum_epoch();
                self.ask_new_voter_for_versions();
            }
        }
    }

    fn on_request(&mut self, token: ResponseToken, request: RaftRequest, log: &dyn LogView) {
        if request
            .cluster_id()
            .is_some_and(|id| id != self.config.cluster_id)
        {
            return self.answer(token, RaftResponse::Failed(ErrorCode::InconsistentClusterId));
        }
        // The first three may have to wait, so they take the token and answer by themselves.
        let response = match request {
            RaftRequest::Fetch(request) => return self.on_fetch(token, request, log),
            RaftRequest::AddVoter(request) => return self.on_add_voter(token, request),
            RaftRequest::RemoveVoter(request) => return self.on_remove_voter(token, &request),
            RaftRequest::UpdateVoter(request) => self.on_update_voter(request),
            RaftRequest::FetchSnapshot(request) => self.on_fetch_snapshot(&request),
            RaftRequest::DescribeQuorum => self.on_describe_quorum(),
            RaftRequest::Vote(request) => self.on_vote(&request, log),
            RaftRequest::BeginQuorumEpoch(request) => self.on_begin_quorum_epoch(request, log),
            RaftRequest::EndQuorumEpoch(request) => self.on_end_quorum_epoch(request, log),
            RaftRequest::KraftVersions => RaftResponse::KraftVersions(MIN_KRAFT_VERSION..=MAX_KRAFT_VERSION),
        };
        self.answer(token, response);
    }

    fn on_answer(&mut self, id: RequestId, result: SendResult, log: &dyn LogView) {
        // A lane is the pair of a request's purpose and its receiver. Each has one request at a time.
        let Some(lane) = self.outbox.complete(id) else {
            return;
        };
        let (purpose, _) = lane;
        // A request has succeeded if its answer has no error and names this node's epoch.
        let mut succeeded = false;
        if let Ok(response) = &result
            && let Some((error, leader)) = response.error_and_leader()
        {
            self.note_epoch_of(&lane.1, leader.epoch);
            let has_new_role = self.adopt_leader(leader.clone(), log)
                || self.outbid_forgotten_election(&lane.1, leader, log);
            if has_new_role {
                // The answer named a new leader or epoch. The rest of it belongs to the old role.
                return;
            }
            succeeded = error == ErrorCode::None && leader.epoch == self.epoch;
        }
        // A search for the leader that gets here has found no new one, so it pauses like a failure.
        if !succeeded || purpose == RequestPurpose::FindLeader {
            self.outbox
                .back_off(&lane, self.now.monotonic_ms, self.config.retry_backoff_ms);
        }
        self.dispatch_answer(&lane, result, succeeded, log);
    }

    fn dispatch_answer(&mut self, lane: &Lane, result: SendResult, succeeded: bool, log: &dyn LogView) {
        let (purpose, _) = lane;
        let now_ms = self.now.monotonic_ms;
        match (*purpose, result) {
            (RequestPurpose::Replicate, Ok(response)) if succeeded => self.on_fetched(response, log),
            (RequestPurpose::Replicate, result) => self.on_fetch_failed(&result, log),
            (RequestPurpose::FindLeader, Ok(RaftResponse::Fetch(answer))) => {
                self.correct_leader_endpoints(&answer.leader)
            }
            (RequestPurpose::FindLeader | RequestPurpose::AnnounceEpoch, _) => {}
            (RequestPurpose::Vote { voter_id }, result) => self.on_vote_answer(voter_id, &result, log),
            // A voter that answers but does not fetch is told again only after a whole period.
            (RequestPurpose::BeginEpoch, Ok(_)) => self
                .outbox
                .pause_until(lane, now_ms + self.begin_quorum_epoch_period_ms()),
            (RequestPurpose::BeginEpoch, Err(_)) => {}
            (RequestPurpose::EndEpoch { voter_id }, _) => {
                if let QuorumRole::Resigned { uninformed, .. } = &mut self.role {
                    uninformed.retain(|id| *id != voter_id);
                }
            }
            (RequestPurpose::ChangeOwnVoter, result) => self.on_own_voter_change_answer(lane, &result),
            (RequestPurpose::CheckNewVoter, result) => self.on_new_voter_versions(&result),
        }
    }

    /// The leader as listeners see it. A resigned leader counts as none, although answers still name it.
    pub fn leader_and_epoch(&self) -> LeaderAndEpoch {
        let leader_id = match self.role {
            QuorumRole::Resigned { .. } => None,
            _ => self.leader_id,
        };
        LeaderAndEpoch {
            leader_id,
            epoch: self.epoch,
        }
    }

    pub(crate) fn current_leader(&self) -> CurrentLeader {
        CurrentLeader {
            leader_id: self.leader_id,
            epoch: self.epoch,
            endpoints: self.leader_endpoints.clone(),
        }
    }

    pub(crate) fn leader_endpoint(&self) -> Option<RaftEndpoint> {
        self.quorum_endpoint(&self.leader_endpoints)
    }

    /// Chooses the listener by which this node reaches another one.
    pub(super) fn quorum_endpoint(&self, endpoints: &[RaftEndpoint]) -> Option<RaftEndpoint> {
        let named = endpoints
            .iter()
            .find(|endpoint| endpoint.name == self.config.listener_name);
        named.or(endpoints.first()).cloned()
    }

    pub(super) fn other_voters(&self) -> Vec<(ReplicaKey, RaftEndpoint)> {
        let others = self
            .quorum
            .last_voters()
            .nodes()
            .filter(|voter| voter.key.id != self.local.id);
        others
            .filter_map(|voter| Some((voter.key, self.quorum_endpoint(&voter.endpoints)?)))
            .collect()
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.config.is_controller && self.quorum.last_voters().is_voter(&self.local)
    }

    pub(crate) fn is_only_voter(&self) -> bool {
        self.is_voter() && self.quorum.last_voters().len() == 1
    }

    /// The entry that this node should have in the voter set.
    pub(super) fn local_voter(&self) -> VoterNode {
        VoterNode {
            key: self.local,
            endpoints: self.config.listeners.clone(),
            min_kraft_version: MIN_KRAFT_VERSION,
            max_kraft_version: MAX_KRAFT_VERSION,
        }
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        Some(self.config.cluster_id.clone())
    }

    pub(crate) fn output(&mut self, output: Output) {
        self.outputs.push(output);
    }

    pub(crate) fn answer(&mut self, token: ResponseToken, response: RaftResponse) {
        self.output(Output::Answer(token, response));
    }

    /// Sends a request, unless one for the same purpose is in flight to that endpoint or has just failed.
    pub(crate) fn send(
        &mut self,
        purpose: RequestPurpose,
        to: RaftEndpoint,
        build: impl FnOnce(&Self) -> RaftRequest,
    ) {
        let lane = (purpose, to);
        let (now_ms, timeout_ms) = (self.now.monotonic_ms, self.config.request_timeout_ms);
        let Some(id) = self.outbox.try_send(&lane, now_ms, timeout_ms) else {
            return;
        };
        let (_, to) = lane;
        let request = build(self);
        self.output(Output::Send(OutgoingRequest { id, to, request }));
    }

    /// Two persists in a row become one, since no other node can have heard of the state between them.
    pub(super) fn persist(&mut self) {
        if let Some(Output::Persist(_)) = self.outputs.last() {
            self.outputs.pop();
        }
        let voted = self.voted;
        #[cfg(any(test, feature = "testing"))]
        let voted = match self.config.planted_bug {
            Some(crate::PlantedBug::VoteIsNotPersisted) => None,
            _ => voted,
        };
        self.output(Output::Persist(ElectionState {
            epoch: self.epoch,
            leader_id: self.leader_id,
            voted,
        }));
    }

    pub(super) fn advance_high_watermark(&mut self, high_watermark: i64) {
        if Some(high_watermark) > self.high_watermark {
            self.high_watermark = Some(high_watermark);
            self.output(Output::HighWatermark(high_watermark));
        }
    }

    fn announce_leader(&mut self) {
        let leader = self.leader_and_epoch();
        if leader == self.announced {
            return;
        }
        self.announced = leader;
        let epoch_start_offset = match &self.role {
            QuorumRole::Leader(state) => Some(state.epoch_start_offset),
            _ => None,
        };
        self.output(Output::LeaderChanged {
            leader,
            epoch_start_offset,
        });
    }

    /// The generator is xorshift64*, which is enough to keep two voters apart.
    pub(super) fn random_below(&mut self, limit: i64) -> i64 {
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        (self.random.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) as i64 % limit.max(1)
    }
}

#[cfg(test)]
#[path = "node_test.rs"]
mod node_test;
