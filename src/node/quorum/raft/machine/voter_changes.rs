//! Changes of the voter set (KIP-853): AddRaftVoter, RemoveRaftVoter, UpdateRaftVoter and auto join. Pure.
//!
//! The newest voter set in the log counts at once, committed or not. That is safe only while the majorities
//! of any two sets in use overlap. So the leader changes one voter at a time, and only after it has committed
//! both the previous change and a record of its own epoch. The error messages are Kafka's.

use std::sync::Arc;

use super::node::{LogView, Output, RaftNode, ResponseToken};
use super::outbox::{Lane, RequestPurpose};
use super::roles::{LeaderContact, QuorumRole};
use super::rpc::{AddVoter, RaftRequest, RaftResponse, RemoveVoter, SendFailure, SendResult, UpdateVoter};
use super::voters::{ReplicaKey, VoterNode, VoterSet};
use crate::RaftEndpoint;
use crate::files::control::ControlRecord;
use kavka_io::clock::MonotonicMs;
use kavka_protocol::{ApiError, ErrorCode};

const NO_DEADLINE: MonotonicMs = MonotonicMs::MAX;

/// The one change that the leader is working on.
#[derive(Debug)]
pub(crate) struct VoterChange {
    /// The request, until it is answered.
    token: Option<ResponseToken>,
    /// When the request times out. It is `NO_DEADLINE` if no request waits.
    pub(crate) deadline_ms: MonotonicMs,
    stage: VoterChangeStage,
}

#[derive(Debug, PartialEq, Eq)]
enum VoterChangeStage {
    /// The new voter is asked which levels of kraft.version it supports. Only an addition has this stage.
    CheckingVersions(AddVoter),
    /// The new voter set waits to be appended.
    Writing,
    /// The new voter set is in the log, but not yet below the high watermark.
    Committing,
}

fn timed_out(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::RequestTimedOut, message)
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn has_id_and_directory(key: ReplicaKey) -> bool {
    key.id >= 0 && key.directory_id.is_some()
}

impl RaftNode {
    pub(super) fn on_control_records_written(&mut self, records: Vec<(i64, ControlRecord)>) {
        for (offset, record) in records {
            Arc::make_mut(&mut self.quorum).apply(offset, record);
        }
        if let QuorumRole::Leader(state) = &mut self.role {
            state.update_voters(self.quorum.last_voters(), self.now.monotonic_ms);
        }
        if let Some(change) = &mut self.voter_change
            && change.stage == VoterChangeStage::Writing
        {
            change.stage = VoterChangeStage::Committing;
        }
    }

    /// Static voters have no offset in the log, and count as committed.
    pub(crate) fn are_voters_committed(&self) -> bool {
        self.quorum
            .last_voters_offset()
            .is_none_or(|offset| Some(offset) < self.high_watermark)
    }

    // ---- The leader's side

    fn check_no_change_is_pending(&self) -> Result<(), ApiError> {
        if self.voter_change.is_some() {
            return Err(timed_out(
                "Request timed out waiting for leader to handle previous voter change request",
            ));
        }
        match (self.leader_high_watermark(), self.quorum.last_voters_offset()) {
            (None, _) => Err(timed_out(
                "Request timed out waiting for leader to establish HWM and fence previous voter changes",
            )),
            (Some(high_watermark), Some(offset)) if offset >= high_watermark => Err(timed_out(format!(
                "Request timed out waiting for voters to commit the latest voter change at \
                 Optional[{offset}] with HWM {high_watermark}"
            ))),
            _ => Ok(()),
        }
    }

    fn check_voters_can_change(&self, action: &str) -> Result<(), ApiError> {
        self.check_no_change_is_pending()?;
        if self.quorum.last_kraft_version() < 1 {
            let message =
                format!("Cluster doesn't support {action} voter because the kraft.version feature is 0");
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
        }
        Ok(())
    }

    fn has_quorum_listener(&self, endpoints: &[RaftEndpoint]) -> bool {
        endpoints
            .iter()
            .any(|endpoint| endpoint.name == self.config.listener_name)
    }

    pub(super) fn on_add_voter(&mut self, token: ResponseToken, request: AddVoter) {
        if let Err(error) = self.validate_add_voter(&request) {
            return self.answer(token, RaftResponse::VoterChange(Err(error)));
        }
        // An earlier addition may have left a question in flight, whose answer must not count for this one.
        self.outbox.forget(RequestPurpose::CheckNewVoter);
        self.voter_change = Some(VoterChange {
            token: Some(token),
            deadline_ms: self.now.monotonic_ms + i64::from(request.timeout_ms),
            stage: VoterChangeStage::CheckingVersions(request),
        });
    }

    fn validate_add_voter(&self, request: &AddVoter) -> Result<(), ApiError> {
        self.validate_leader_only(self.epoch)?;
        if !has_id_and_directory(request.voter) {
            return Err(invalid("Add voter request didn't include a valid voter"));
        }
        if !self.has_quorum_listener(&request.endpoints) {
            let text = |endpoint: &RaftEndpoint| {
                format!(
                    "ListenerName({})={}/<unresolved>:{}",
                    endpoint.name, endpoint.host, endpoint.port
                )
            };
            return Err(invalid(format!(
                "Add voter request didn't include the endpoint (Endpoints(endpoints={{{}}})) for the \
                 default listener ListenerName({})",
                request.endpoints.iter().map(text).collect::<Vec<_>>().join(", "),
                self.config.listener_name
            )));
        }
        self.check_voters_can_change("adding")?;
        let (key, voters) = (request.voter, self.quorum.last_voters());
        if voters.get(key.id).is_some() {
            let message = format!("The voter id for {key} is already part of the set of voters {voters}.");
            return Err(ApiError::new(ErrorCode::DuplicateVoter, message));
        }
        Ok(())
    }

    fn voter_being_checked(&self) -> Option<&AddVoter> {
        match &self.voter_change.as_ref()?.stage {
            VoterChangeStage::CheckingVersions(request) => Some(request),
            _ => None,
        }
    }

    pub(super) fn ask_new_voter_for_versions(&mut self) {
        if let Some(endpoint) = self
            .voter_being_checked()
            .and_then(|voter| self.quorum_endpoint(&voter.endpoints))
        {
            self.send(RequestPurpose::CheckNewVoter, endpoint, |_| {
                RaftRequest::KraftVersions
            });
        }
    }

    pub(super) fn on_new_voter_versions(&mut self, result: &SendResult) {
        let Some(request) = self.voter_being_checked() else {
            return;
        };
        let ack_when_committed = request.ack_when_committed;
        let voters = match self.check_new_voter(request, result) {
            Ok(voter) => self.quorum.last_voters().with_updated(voter),
            Err(error) => return self.finish_voter_change(Err(error)),
        };
        if let Some(change) = self.voter_change.take() {
            self.write_voters(voters, change.token, change.deadline_ms);
        }
        if !ack_when_committed {
            self.answer_voter_change(Ok(()));
        }
    }

    fn check_new_voter(&self, request: &AddVoter, result: &SendResult) -> Result<VoterNode, ApiError> {
        let Ok(RaftResponse::KraftVersions(range)) = result else {
            let error = result
                .as_ref()
                .map_or(ErrorCode::BrokerNotAvailable, RaftResponse::error);
            return Err(timed_out(format!(
                // "for since" is Kafka's wording.
                "Aborted add voter operation for since API_VERSIONS returned an error {error}"
            )));
        };
        let (key, min, max) = (request.voter, *range.start(), *range.end());
        let version = self.quorum.last_kraft_version();
        if !range.contains(&version) {
            return Err(invalid(format!(
                "Aborted add voter operation for {key} since the kraft.version range (min: {min}, max: \
                 {max}) doesn't support the finalized version {version}"
            )));
        }
        let has_caught_up = match &self.role {
            QuorumRole::Leader(state) => state.has_observer_caught_up(key, self.now.monotonic_ms),
            _ => false,
        };
        if !has_caught_up {
            return Err(timed_out(format!(
                "Aborted add voter operation for {key} since it is lagging behind"
            )));
        }
        Ok(VoterNode {
            key,
            endpoints: request.endpoints.clone(),
            min_kraft_version: min,
            max_kraft_version: max,
        })
    }

    pub(super) fn on_remove_voter(&mut self, token: ResponseToken, request: &RemoveVoter) {
        let deadline_ms = self.now.monotonic_ms + self.config.request_timeout_ms;
        match self.voters_without(request.voter) {
            Ok(voters) => self.write_voters(voters, Some(token), deadline_ms),
            Err(error) => self.answer(token, RaftResponse::VoterChange(Err(error))),
        }
    }

    fn voters_without(&self, key: ReplicaKey) -> Result<VoterSet, ApiError> {
        self.validate_leader_only(self.epoch)?;
        if !has_id_and_directory(key) {
            return Err(invalid("Remove voter request didn't include a valid voter"));
        }
        self.check_voters_can_change("removing")?;
        let voters = self.quorum.last_voters();
        if !voters.is_voter(&key) || voters.len() == 1 {
            let message = format!("Cannot remove voter {key} from the set of voters {voters}");
            return Err(ApiError::new(ErrorCode::VoterNotFound, message));
        }
        Ok(VoterSet::new(
            voters.nodes().filter(|voter| voter.key.id != key.id).cloned(),
        ))
    }

    pub(super) fn on_update_voter(&mut self, request: UpdateVoter) -> RaftResponse {
        let result = self
            .validate_leader_only(request.current_leader_epoch)
            .and_then(|()| self.update_voter(request.voter));
        self.leader_response(result)
    }

    fn update_voter(&mut self, voter: VoterNode) -> Result<(), ErrorCode> {
        let version = self.quorum.last_kraft_version();
        let has_valid_versions = voter.min_kraft_version >= 0 && voter.supports(version);
        if !has_id_and_directory(voter.key)
            || !has_valid_versions
            || !self.has_quorum_listener(&voter.endpoints)
        {
            return Err(ErrorCode::InvalidRequest);
        }
        self.check_no_change_is_pending().map_err(|error| error.code)?;
        let voters = self.quorum.last_voters();
        if !voters.is_voter(&voter.key) {
            return Err(ErrorCode::VoterNotFound);
        }
        // A static quorum has no voters in its log, so the leader only remembers the entry for an upgrade.
        let is_static = version == 0;
        if is_static && let QuorumRole::Leader(state) = &mut self.role {
            state.reported_voters = Arc::new(state.reported_voters.with_updated(voter));
        } else if !voters.has_entry(&voter) {
            // The voter is answered at once, so this change has no waiting request and no deadline.
            self.write_voters(voters.with_updated(voter), None, NO_DEADLINE);
        }
        Ok(())
    }

    fn write_voters(&mut self, voters: VoterSet, token: Option<ResponseToken>, deadline_ms: MonotonicMs) {
        self.voter_change = Some(VoterChange {
            token,
            deadline_ms,
            stage: VoterChangeStage::Writing,
        });
        self.output(Output::AppendControl(ControlRecord::KRaftVoters(voters)));
    }

    /// Once the newest voter set is committed, this answers the request for it, and resigns if the set lacks
    /// this leader. Until then, a leader that removes itself leads on without counting itself.
    pub(super) fn complete_committed_voter_change(&mut self, log: &dyn LogView) {
        if !self.are_voters_committed() {
            return;
        }
        if self
            .voter_change
            .as_ref()
            .is_some_and(|change| change.stage == VoterChangeStage::Committing)
        {
            self.finish_voter_change(Ok(()));
        }
        if !self.is_voter() {
            self.resign(log);
        }
    }

    /// A change that is on its way to the log stays pending after its request has timed out.
    pub(super) fn expire_voter_change(&mut self) {
        if self
            .voter_change
            .as_ref()
            .is_some_and(|change| change.deadline_ms <= self.now.monotonic_ms)
        {
            self.answer_voter_change(Err(ErrorCode::RequestTimedOut.into()));
            if self.voter_being_checked().is_some() {
                self.voter_change = None;
            }
        }
    }

    /// Answers the request if it still waits. Unlike `finish_voter_change`, this leaves the change pending.
    fn answer_voter_change(&mut self, result: Result<(), ApiError>) {
        if let Some(change) = &mut self.voter_change {
            change.deadline_ms = NO_DEADLINE;
            if let Some(token) = change.token.take() {
                self.answer(token, RaftResponse::VoterChange(result));
            }
        }
    }

    pub(super) fn finish_voter_change(&mut self, result: Result<(), ApiError>) {
        self.answer_voter_change(result);
        self.voter_change = None;
    }

    // ---- The follower's side

    pub(super) fn is_own_voter_outdated(&self) -> bool {
        !self.quorum.last_voters().has_entry(&self.local_voter())
    }

    pub(super) fn send_own_voter_change(&mut self) {
        if let Some(request) = self.own_voter_change()
            && let Some(endpoint) = self.leader_endpoint()
        {
            self.send(RequestPurpose::ChangeOwnVoter, endpoint, |_| request);
        }
    }

    /// What this follower has to ask of the leader: to update its entry, or with auto join to add it.
    fn own_voter_change(&self) -> Option<RaftRequest> {
        let QuorumRole::Follower(state) = &self.role else {
            return None;
        };
        if !self.config.is_controller || !state.is_caught_up || state.contact != LeaderContact::Alive {
            return None;
        }
        let is_dynamic = self.quorum.last_kraft_version() >= 1;
        if self.is_voter() {
            // Every leader of a static quorum needs the directory ids, in case kraft.version is upgraded.
            let is_due = if is_dynamic {
                self.is_own_voter_outdated()
            } else {
                !state.has_updated_leader
            };
            is_due.then(|| {
                RaftRequest::UpdateVoter(UpdateVoter {
                    cluster_id: self.cluster_id(),
                    current_leader_epoch: self.epoch,
                    voter: self.local_voter(),
                })
            })
        } else if is_dynamic && self.config.auto_join {
            Some(self.auto_join_request())
        } else {
            None
        }
    }

    /// If the voters have an entry with this node's id, it belongs to a disk that this node no longer has.
    /// That entry is removed first, and a later request adds the new one.
    fn auto_join_request(&self) -> RaftRequest {
        match self.quorum.last_voters().get(self.local.id) {
            Some(old) => RaftRequest::RemoveVoter(RemoveVoter {
                cluster_id: self.cluster_id(),
                voter: old.key,
            }),
            None => RaftRequest::AddVoter(AddVoter {
                cluster_id: self.cluster_id(),
                timeout_ms: self.config.request_timeout_ms as i32,
                voter: self.local,
                endpoints: self.config.listeners.clone(),
                ack_when_committed: false,
            }),
        }
    }

    pub(super) fn on_own_voter_change_answer(&mut self, lane: &Lane, result: &SendResult) {
        // The request is due again until this node has fetched the new voter set. So even after a success,
        // the next request on this lane (the same purpose and receiver) has to wait.
        let pause_ms = (self.config.fetch_timeout_ms / 4).max(1);
        self.outbox.pause_until(lane, self.now.monotonic_ms + pause_ms);
        if let QuorumRole::Follower(state) = &mut self.role {
            // A leader that does not support the request need not be told again either.
            state.has_updated_leader |= matches!(
                result.as_ref().map(RaftResponse::error),
                Ok(ErrorCode::None | ErrorCode::UnsupportedVersion) | Err(SendFailure::UnsupportedVersion)
            );
        }
    }
}
