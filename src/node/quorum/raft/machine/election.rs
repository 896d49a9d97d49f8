//! Elections: role changes, Vote, BeginQuorumEpoch and EndQuorumEpoch (KIP-595, KIP-996). Pure.
//!
//! Kafka starts an election only after a timeout. This node also starts one early, when it knows no leader at
//! its start or sees the leader's connection refused. That cannot unseat a working leader: an election begins
//! with pre-votes, and a voter whose fetches succeed refuses them.
//!
//! A node stands for election when `role_deadline_ms` passes, and `stand_early` moves that time earlier.
//! `regular_election_ms` is when Kafka's timeouts would have let it stand. A `Ballot` counts the answers of
//! one round of voting.

use super::node::{LogView, Output, RaftNode};
use super::outbox::RequestPurpose;
use super::roles::{Ballot, ElectionState, FollowerState, LeaderContact, QuorumRole};
use super::rpc::{
    BeginEpoch, Candidacy, CurrentLeader, EndEpoch, RaftRequest, RaftResponse, SendFailure, SendResult,
};
use super::voters::ReplicaKey;
use crate::RaftEndpoint;
use kavka_io::backoff::Backoff;
use kavka_io::clock::MonotonicMs;
use kavka_protocol::ErrorCode;

/// Higher epochs from other nodes are refused. No cluster has had so many elections, and a stored epoch near
/// `i32::MAX` would leave no room for the next one.
const REMOTE_EPOCH_MAX: i32 = i32::MAX / 2;
/// The first voter waits this long before an early election, so that the others notice the loss too.
const EARLY_ELECTION_DELAY_MS: i64 = 15;
/// Each further voter, in the order of the ids, waits this much longer. That avoids split votes.
const EARLY_ELECTION_STAGGER_MS: i64 = 50;
/// A voter that grants a pre-vote leaves the candidate this much time before it stands itself.
const CANDIDATE_HEAD_START_MS: i64 = 150;

impl RaftNode {
    /// Resumes the role that `quorum-state` implies. A former leader begins as resigned, and a sole voter
    /// stands at once.
    pub(crate) fn start(&mut self, stored: ElectionState, log: &dyn LogView) {
        self.epoch = stored.epoch.max(log.end_offset().epoch);
        // If the log has a higher epoch, the stored leader and vote are those of a past one.
        if stored.epoch == self.epoch {
            self.leader_id = stored.leader_id;
            self.voted = stored.voted;
        }
        self.regular_election_ms = self.fetch_deadline_ms();
        self.role_deadline_ms = self.draw_early_election_ms();
        self.resume_role();
        self.persist();
        if matches!(self.role, QuorumRole::Candidate(_)) {
            self.count_votes(log);
        } else if self.is_only_voter() && self.probation.is_none() {
            self.become_candidate(log);
        }
    }

    /// The node stays unattached unless it has led, can reach the stored leader, or has voted for itself.
    fn resume_role(&mut self) {
        match self.leader_id {
            Some(id) if id == self.local.id => {
                self.leader_endpoints = self.config.listeners.clone();
                self.role = self.resigned_role(Vec::new());
            }
            Some(id) if !self.quorum.last_voters().endpoints(id).is_empty() => {
                self.leader_endpoints = self.quorum.last_voters().endpoints(id).to_vec();
                self.role = QuorumRole::Follower(FollowerState::default());
                self.role_deadline_ms = self.fetch_deadline_ms();
            }
            // Its vote for itself was for a log that it may no longer have.
            None if self.probation.is_some() => {}
            None if self.is_voter() && self.voted.is_some_and(|voted| voted.matches(&self.local)) => {
                self.role = QuorumRole::Candidate(self.new_ballot());
            }
            _ => {}
        }
    }

    /// After the start, role and epoch change only here.
    pub(super) fn transition(&mut self, to: CurrentLeader, role: QuorumRole, log: &dyn LogView) {
        assert!(
            to.epoch > self.epoch || (to.epoch == self.epoch && self.role.may_become_in_same_epoch(&role)),
            "a {} of epoch {} may not become {} of epoch {}",
            self.role.name(),
            self.epoch,
            role.name(),
            to.epoch
        );
        let was_leader = self.role.is_leader();
        let must_persist = (to.epoch, to.leader_id) != (self.epoch, self.leader_id);
        if to.epoch > self.epoch {
            // A new epoch has no vote yet, except that a candidate votes for itself.
            self.voted = matches!(role, QuorumRole::Candidate(_)).then_some(self.local);
            self.regular_election_ms = self.now.monotonic_ms + self.config.election_timeout_ms;
        }
        self.role_deadline_ms = match role {
            QuorumRole::Follower(_) => self.fetch_deadline_ms(),
            _ => self.draw_election_deadline_ms(),
        };
        self.epoch = to.epoch;
        self.leader_id = to.leader_id;
        self.leader_endpoints = to.endpoints;
        self.role = role;
        self.outbox.clear();
        if was_leader {
            self.output(Output::CloseEpoch);
        }
        if must_persist {
            self.persist();
        }
        // Answers to fetches name the epoch and its leader, so they come after the output that stores those.
        if was_leader {
            self.refuse_parked_fetches(log);
            self.finish_voter_change(Err(ErrorCode::NotLeaderOrFollower.into()));
        }
    }

    pub(super) fn fetch_deadline_ms(&self) -> MonotonicMs {
        self.now.monotonic_ms + self.config.fetch_timeout_ms.max(1)
    }

    fn draw_election_deadline_ms(&mut self) -> MonotonicMs {
        let timeout_ms = self.config.election_timeout_ms.max(1);
        self.now.monotonic_ms + timeout_ms + self.random_below(timeout_ms)
    }

    /// When this node stands early: after the voters with lower ids, plus a random time whose range doubles
    /// with each lost round.
    fn draw_early_election_ms(&mut self) -> MonotonicMs {
        let ids = self.quorum.last_voters().ids();
        let voters_ahead = ids
            .filter(|id| *id < self.local.id && Some(*id) != self.leader_id)
            .count() as i64;
        // The random part of the wait doubles with each lost round.
        let backoff = Backoff::new(EARLY_ELECTION_DELAY_MS, self.config.election_backoff_max_ms);
        self.now.monotonic_ms
            + EARLY_ELECTION_DELAY_MS
            + voters_ahead * EARLY_ELECTION_STAGGER_MS
            + self.random_below(backoff.delay_ms(self.lost_rounds))
    }

    pub(super) fn stand_early(&mut self) {
        self.stand_early_after(0);
    }

    pub(super) fn stand_early_after(&mut self, delay_ms: i64) {
        self.role_deadline_ms = (self.draw_early_election_ms() + delay_ms).min(self.role_deadline_ms);
    }

    fn may_stand(&self) -> bool {
        self.is_voter() || self.may_stand_while_leaving()
    }

    /// A node still stands while its removal may be uncommitted, because it may have the longest log. Voters
    /// that lack that record may need its vote, which they cannot get with their shorter logs. And a voter on
    /// probation votes only for the longest of all logs.
    fn may_stand_while_leaving(&self) -> bool {
        if !self.config.is_controller || self.are_voters_committed() {
            return false;
        }
        let previous = self.quorum.previous_voters();
        previous.is_some_and(|voters| voters.is_voter(&self.local))
    }

    /// When `on_role_timer` is due. `i64::MAX` means never.
    pub(super) fn role_timer_ms(&self) -> MonotonicMs {
        if self.shutting_down {
            return MonotonicMs::MAX;
        }
        match &self.role {
            // Check-quorum: a leader resigns if no majority has fetched for 1.5 fetch timeouts.
            QuorumRole::Leader(state) => state
                .majority_contact_ms()
                .saturating_add(self.config.fetch_timeout_ms * 3 / 2),
            QuorumRole::Unattached | QuorumRole::Follower(_) if !self.may_stand() => MonotonicMs::MAX,
            _ => self.role_deadline_ms,
        }
    }

    pub(super) fn on_role_timer(&mut self, log: &dyn LogView) {
        match self.role {
            QuorumRole::Unattached | QuorumRole::Follower(_) | QuorumRole::Candidate(_) => {
                self.transition(
                    self.current_leader(),
                    QuorumRole::Prospective(self.new_ballot()),
                    log,
                );
                self.count_votes(log);
            }
            QuorumRole::Prospective(_) => self.give_up_pre_vote(log),
            QuorumRole::Leader(_) => self.resign(log),
            QuorumRole::Resigned { .. } => {
                self.transition(
                    CurrentLeader::unknown(self.epoch + 1),
                    QuorumRole::Unattached,
                    log,
                );
                self.stand_early();
            }
        }
    }

    fn new_ballot(&self) -> Ballot {
        Ballot::new(self.quorum.last_voters(), &self.local)
    }

    fn become_candidate(&mut self, log: &dyn LogView) {
        self.transition(
            CurrentLeader::unknown(self.epoch + 1),
            QuorumRole::Candidate(self.new_ballot()),
            log,
        );
        self.end_probation();
        self.count_votes(log);
    }

    fn give_up_pre_vote(&mut self, log: &dyn LogView) {
        self.lost_rounds = self.lost_rounds.saturating_add(1);
        if self.leader_endpoints.is_empty() {
            self.transition(self.current_leader(), QuorumRole::Unattached, log);
            self.stand_early();
        } else {
            self.transition(
                self.current_leader(),
                QuorumRole::Follower(FollowerState::default()),
                log,
            );
        }
    }

    fn count_votes(&mut self, log: &dyn LogView) {
        match &self.role {
            QuorumRole::Prospective(ballot) if ballot.is_won() => {
                let (end, next_epoch, is_last_copy) = (log.end_offset(), self.epoch + 1, false);
                if self.may_support(end, Some(next_epoch), is_last_copy) {
                    self.become_candidate(log)
                } else if self.may_support(end, None, is_last_copy) {
                    // On probation, it may have voted in the next epoch already.
                    self.enter_epoch_without_leader(next_epoch, log)
                }
            }
            QuorumRole::Prospective(ballot) if ballot.is_lost() => self.give_up_pre_vote(log),
            QuorumRole::Candidate(ballot) if ballot.is_won() => {
                self.become_leader(ballot.granting_voters(), log)
            }
            QuorumRole::Candidate(ballot) if ballot.is_lost() => {
                self.lost_rounds = self.lost_rounds.saturating_add(1);
                self.stand_early();
            }
            _ => {}
        }
    }

    pub(crate) fn resign(&mut self, log: &dyn LogView) {
        if let QuorumRole::Leader(state) = &self.role {
            self.transition(self.current_leader(), self.resigned_role(state.successors()), log);
        }
    }

    fn resigned_role(&self, successors: Vec<ReplicaKey>) -> QuorumRole {
        let uninformed = self.other_voters().iter().map(|(voter, _)| voter.id).collect();
        QuorumRole::Resigned {
            successors,
            uninformed,
        }
    }

    /// Takes over what another node says about epoch and leader, if that is news. Returns true if the role or
    /// the epoch changed.
    pub(super) fn adopt_leader(&mut self, mut heard: CurrentLeader, log: &dyn LogView) -> bool {
        let is_newer = heard.epoch > self.epoch;
        if heard.epoch < self.epoch || (is_newer && heard.epoch > REMOTE_EPOCH_MAX) {
            return false;
        }
        // A claim that this node itself leads is ignored. Others make it if this node has lost its disk.
        if let Some(id) = heard.leader_id
            && id != self.local.id
        {
            if heard.endpoints.is_empty() {
                heard.endpoints = self.quorum.last_voters().endpoints(id).to_vec();
            }
            // In the same epoch, it is news only if this node cannot reach a leader yet and knows no other.
            let fits_known_leader = self.leader_id.is_none_or(|known| known == id);
            let is_news = is_newer || (self.leader_endpoints.is_empty() && fits_known_leader);
            if is_news && !heard.endpoints.is_empty() {
                self.transition(heard, QuorumRole::Follower(FollowerState::default()), log);
                return true;
            }
        }
        if is_newer {
            self.enter_epoch_without_leader(heard.epoch, log);
        }
        is_newer
    }

    /// A running election timer is kept. Otherwise a candidate that cannot win would restart the timers of
    /// all other voters with each new epoch, and none of them would ever stand.
    fn enter_epoch_without_leader(&mut self, epoch: i32, log: &dyn LogView) {
        let has_election_timer = !matches!(self.role, QuorumRole::Follower(_) | QuorumRole::Leader(_));
        let deadline_ms = self.role_deadline_ms;
        self.transition(CurrentLeader::unknown(epoch), QuorumRole::Unattached, log);
        if has_election_timer {
            self.role_deadline_ms = deadline_ms;
        }
    }

    /// The sender need not be a voter that this node knows: its voter set may be newer.
    fn validate_sender(&self, sender_id: i32, epoch: i32) -> Result<(), ErrorCode> {
        if epoch < self.epoch {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if sender_id < 0 || (epoch > self.epoch && epoch > REMOTE_EPOCH_MAX) {
            Err(ErrorCode::InvalidRequest)
        } else {
            Ok(())
        }
    }

    fn validate_receiver(&self, voter: Option<ReplicaKey>) -> Result<(), ErrorCode> {
        match voter {
            Some(voter) if !voter.matches(&self.local) => Err(ErrorCode::InvalidVoterKey),
            _ => Ok(()),
        }
    }

    // ---- Vote

    pub(super) fn request_votes(&mut self, log: &dyn LogView) {
        let (QuorumRole::Prospective(ballot) | QuorumRole::Candidate(ballot)) = &self.role else {
            return;
        };
        let mut awaited = self.other_voters();
        awaited.retain(|(voter, _)| ballot.awaits(voter.id));
        // A candidate is never on probation, so it names its own log.
        let end = self.end_in_pre_vote(log);
        for (voter, endpoint) in awaited {
            self.send(RequestPurpose::Vote { voter_id: voter.id }, endpoint, |node| {
                RaftRequest::Vote(Candidacy {
                    cluster_id: node.cluster_id(),
                    voter: Some(voter),
                    candidate: node.local,
                    candidate_epoch: node.epoch,
                    last_epoch: end.epoch,
                    last_epoch_end_offset: end.offset,
                    pre_vote: matches!(node.role, QuorumRole::Prospective(_)),
                    is_last_copy: node.has_last_copy && node.high_watermark.is_none(),
                })
            });
        }
    }

    pub(super) fn on_vote_answer(&mut self, voter_id: i32, result: &SendResult, log: &dyn LogView) {
        let granted = match result {
            Ok(RaftResponse::Vote {
                error,
                leader,
                vote_granted,
            }) => *vote_granted && *error == ErrorCode::None && leader.epoch == self.epoch,
            // A voter with Kafka 3.9 has no pre-votes, so it cannot protect a working leader from an early
            // election. That voter counts as granting the pre-vote only when a regular election is due.
            Err(SendFailure::UnsupportedVersion) => {
                matches!(self.role, QuorumRole::Prospective(_))
                    && self.now.monotonic_ms >= self.regular_election_ms
            }
            Err(SendFailure::PeerGone) => false,
            Ok(_) | Err(SendFailure::NoAnswer) => return,
        };
        if granted && result.is_ok() {
            self.note_log_of(voter_id, self.end_in_pre_vote(log));
        }
        if let QuorumRole::Prospective(ballot) | QuorumRole::Candidate(ballot) = &mut self.role
            && !self.shutting_down
        {
            ballot.record(voter_id, granted);
            self.count_votes(log);
        }
    }

    pub(super) fn on_vote(&mut self, request: &Candidacy, log: &dyn LogView) -> RaftResponse {
        let decision = self.decide_vote(request, log);
        RaftResponse::Vote {
            error: decision.err().unwrap_or(ErrorCode::None),
            leader: self.current_leader(),
            vote_granted: decision == Ok(true),
        }
    }

    fn decide_vote(&mut self, request: &Candidacy, log: &dyn LogView) -> Result<bool, ErrorCode> {
        // A candidate has raised its epoch above that of its last record. A pre-vote raises none.
        let is_epoch_valid = request.last_epoch < request.candidate_epoch
            || (request.pre_vote && request.last_epoch == request.candidate_epoch);
        if request.last_epoch_end_offset < 0 || request.last_epoch < 0 || !is_epoch_valid {
            return Err(ErrorCode::InvalidRequest);
        }
        self.validate_sender(request.candidate.id, request.candidate_epoch)?;
        // A higher epoch is adopted even if the request then turns out to be meant for another voter.
        self.adopt_leader(CurrentLeader::unknown(request.candidate_epoch), log);
        self.validate_receiver(request.voter)?;
        // The epochs are compared first, and then the offsets.
        let is_up_to_date = request.log_end() >= log.end_offset();
        if self.withholds_vote(request) {
            return Ok(false);
        }
        if request.pre_vote {
            return Ok(self.decide_pre_vote(is_up_to_date));
        }
        let is_granted = self.cast_vote(request.candidate, is_up_to_date, log);
        if is_granted {
            self.on_vote_granted(request);
        }
        Ok(is_granted)
    }

    /// Returns whether the candidate has this node's one vote of the epoch. A new vote is stored.
    fn cast_vote(&mut self, candidate: ReplicaKey, is_up_to_date: bool, log: &dyn LogView) -> bool {
        if !matches!(self.role, QuorumRole::Unattached | QuorumRole::Prospective(_)) {
            return false;
        }
        if let Some(voted) = self.voted {
            return voted.matches(&candidate);
        }
        if self.leader_id.is_some() || !is_up_to_date {
            return false;
        }
        if self.role != QuorumRole::Unattached {
            self.transition(self.current_leader(), QuorumRole::Unattached, log);
        }
        self.role_deadline_ms = self.draw_election_deadline_ms();
        self.voted = Some(candidate);
        self.persist();
        true
    }

    /// A node that leads, or whose fetches succeed, refuses. Any other node grants if the candidate's log is
    /// up to date. A node that has lost its leader, or is unattached and has not voted, is about to stand
    /// itself. It moves its own election: later if it grants, and earlier if not.
    fn decide_pre_vote(&mut self, is_up_to_date: bool) -> bool {
        let is_about_to_stand = match &self.role {
            QuorumRole::Leader(_) => return false,
            QuorumRole::Follower(state) if state.contact == LeaderContact::Alive => return false,
            QuorumRole::Follower(state) => state.contact == LeaderContact::Lost,
            QuorumRole::Unattached => self.voted.is_none(),
            _ => false,
        };
        if is_about_to_stand && is_up_to_date {
            self.role_deadline_ms = self
                .role_deadline_ms
                .max(self.now.monotonic_ms + CANDIDATE_HEAD_START_MS);
        } else if is_about_to_stand {
            // The sender has no leader either, and it would vote for this node's longer log.
            self.lost_rounds = 0;
            self.stand_early();
        }
        is_up_to_date
    }

    // ---- BeginQuorumEpoch and EndQuorumEpoch

    pub(super) fn begin_quorum_epoch_period_ms(&self) -> i64 {
        (self.config.fetch_timeout_ms / 2).max(1)
    }

    /// The leader announces itself to every voter that has not fetched lately.
    pub(super) fn send_begin_quorum_epoch(&mut self) {
        for (voter, endpoint) in self.other_voters() {
            let QuorumRole::Leader(state) = &self.role else {
                return;
            };
            let last_fetch_ms = state.contact_ms(voter.id);
            match last_fetch_ms.map(|ms| ms + self.begin_quorum_epoch_period_ms()) {
                Some(due_ms) if due_ms > self.now.monotonic_ms => self.outbox.wake_at(due_ms),
                _ => self.send(RequestPurpose::BeginEpoch, endpoint, |node| {
                    RaftRequest::BeginQuorumEpoch(BeginEpoch {
                        cluster_id: node.cluster_id(),
                        voter: Some(voter),
                        leader_id: node.local.id,
                        leader_epoch: node.epoch,
                        leader_endpoints: node.config.listeners.clone(),
                    })
                }),
            }
        }
    }

    pub(super) fn send_end_quorum_epoch(&mut self) {
        let QuorumRole::Resigned {
            successors,
            uninformed,
        } = &self.role
        else {
            return;
        };
        let request = RaftRequest::EndQuorumEpoch(EndEpoch {
            cluster_id: self.cluster_id(),
            leader_id: self.local.id,
            leader_epoch: self.epoch,
            preferred_candidates: successors.clone(),
            leader_endpoints: self.config.listeners.clone(),
        });
        let mut receivers = self.other_voters();
        receivers.retain(|(voter, _)| uninformed.contains(&voter.id));
        for (voter, endpoint) in receivers {
            self.send(RequestPurpose::EndEpoch { voter_id: voter.id }, endpoint, |_| {
                request.clone()
            });
        }
    }

    /// True while a resigned leader still has voters to inform.
    pub(crate) fn is_handing_over(&self) -> bool {
        matches!(&self.role, QuorumRole::Resigned { uninformed, .. } if !uninformed.is_empty())
    }

    pub(super) fn on_begin_quorum_epoch(&mut self, request: BeginEpoch, log: &dyn LogView) -> RaftResponse {
        let result = self.accept_leader(
            request.leader_id,
            request.leader_epoch,
            request.leader_endpoints,
            log,
        );
        self.leader_response(result.and_then(|()| self.validate_receiver(request.voter)))
    }

    pub(super) fn on_end_quorum_epoch(&mut self, request: EndEpoch, log: &dyn LogView) -> RaftResponse {
        let result = self.accept_leader(
            request.leader_id,
            request.leader_epoch,
            request.leader_endpoints,
            log,
        );
        // The leader has resigned, so this node stands as soon as its place among the successors allows.
        if result.is_ok()
            && let QuorumRole::Follower(state) = &mut self.role
        {
            state.contact = LeaderContact::Lost;
            self.regular_election_ms =
                self.now.monotonic_ms + self.successor_backoff_ms(&request.preferred_candidates);
            self.role_deadline_ms = self.role_deadline_ms.min(self.regular_election_ms);
        }
        self.leader_response(result)
    }

    pub(super) fn leader_response(&self, result: Result<(), ErrorCode>) -> RaftResponse {
        match result.err().unwrap_or(ErrorCode::None) {
            // Kafka reports an internal failure in the top-level code.
            ErrorCode::UnknownServerError => RaftResponse::Failed(ErrorCode::UnknownServerError),
            error => RaftResponse::Leader {
                error,
                leader: self.current_leader(),
            },
        }
    }

    /// Handles the claim of a request's sender that it is the leader of `epoch`.
    fn accept_leader(
        &mut self,
        id: i32,
        epoch: i32,
        endpoints: Vec<RaftEndpoint>,
        log: &dyn LogView,
    ) -> Result<(), ErrorCode> {
        self.validate_sender(id, epoch)?;
        let is_reachable = !endpoints.is_empty() || !self.quorum.last_voters().endpoints(id).is_empty();
        // An epoch has one leader. If none is known yet, it must be another node that has an address.
        let is_credible = match self.leader_id {
            Some(known) if epoch == self.epoch => known == id,
            _ => id != self.local.id && is_reachable,
        };
        if !is_credible {
            // Kafka ends the process here. A stray request must not be able to do that.
            return Err(ErrorCode::UnknownServerError);
        }
        let heard = CurrentLeader {
            leader_id: Some(id),
            epoch,
            endpoints,
        };
        self.correct_leader_endpoints(&heard);
        self.adopt_leader(heard, log);
        Ok(())
    }

    /// After a restart the leader's endpoints come from the voter set, which may be older than the leader's
    /// move to another address.
    pub(super) fn correct_leader_endpoints(&mut self, heard: &CurrentLeader) {
        let is_out_of_contact =
            matches!(&self.role, QuorumRole::Follower(state) if state.contact != LeaderContact::Alive);
        let is_same_leader = (heard.leader_id, heard.epoch) == (self.leader_id, self.epoch);
        if !is_out_of_contact || !is_same_leader || heard.endpoints.is_empty() {
            return;
        }
        if self.quorum_endpoint(&heard.endpoints) != self.leader_endpoint() {
            self.leader_endpoints = heard.endpoints.clone();
            self.outbox.forget(RequestPurpose::Replicate);
        }
    }

    /// The first successor of a resigning leader stands at once, and each later one waits twice as long.
    fn successor_backoff_ms(&self, successors: &[ReplicaKey]) -> i64 {
        let max = self.config.election_backoff_max_ms;
        match successors
            .iter()
            .position(|successor| successor.matches(&self.local))
        {
            Some(0) => 0,
            Some(position) => {
                // With three successors and a maximum of 1000 ms, they wait 0, 250 and 500 ms. The 62 keeps
                // the shifts within an `i64`.
                let second_waits_ms = max >> (successors.len() - 1).min(62);
                let doublings = (position - 1).min(62);
                max.min(second_waits_ms.saturating_mul(1 << doublings))
            }
            None => max,
        }
    }
}
