//! What the leader does: it opens its epoch, commits, and answers Fetch, FetchSnapshot and DescribeQuorum.
//! Pure.
//!
//! A fetch for which there is nothing new is parked until the next append or commit, or until its wait ends.

use std::sync::Arc;

use super::node::{LogView, Output, RaftNode, ResponseToken};
use super::replica_progress::LeaderState;
use super::roles::QuorumRole;
use super::rpc::{
    CurrentLeader, FetchAnswer, FetchContent, MetadataFetch, QuorumDescription, RaftResponse, SnapshotFetch,
};
use super::voters::VoterSet;
use crate::BOOTSTRAP_SNAPSHOT_ID;
use crate::files::control::ControlRecord;
use kavka_io::clock::MonotonicMs;
use kavka_protocol::ErrorCode;

/// When so many fetches wait, further ones are answered at once.
const PARKED_FETCHES_MAX: usize = 10_000;
const UNKNOWN_HIGH_WATERMARK: i64 = -1;

#[derive(Debug)]
pub(super) struct ParkedFetch {
    token: ResponseToken,
    request: MetadataFetch,
    pub(crate) deadline_ms: MonotonicMs,
}

/// Decides what a replica needs whose log ends at `offset` with a record of `epoch`.
fn content_for(log: &dyn LogView, offset: i64, epoch: i32) -> FetchContent {
    if let (Some(earliest), Some(latest)) = (log.earliest_snapshot_id(), log.latest_snapshot_id())
        && latest != BOOTSTRAP_SNAPSHOT_ID
    {
        let start = log.log_start_offset();
        // An empty replica loads the snapshot faster than the log, even if the log is still whole.
        let is_empty = offset == 0;
        let ends_before_start = offset < start || epoch < earliest.epoch;
        let differs_at_start = offset == start && epoch != earliest.epoch;
        if is_empty || ends_before_start || differs_at_start {
            return FetchContent::Snapshot(latest);
        }
    }
    let end = log.end_offset_for_epoch(epoch);
    if offset > 0 && (end.epoch != epoch || end.offset < offset) {
        FetchContent::Diverging(end)
    } else {
        FetchContent::RecordsFrom(offset)
    }
}

impl RaftNode {
    pub(super) fn become_leader(&mut self, granting_voters: Vec<i32>, log: &dyn LogView) {
        let base_offset = log.end_offset().offset;
        let mut records = vec![ControlRecord::LeaderChange {
            leader_id: self.local.id,
            voters: self.quorum.last_voters().ids().collect(),
            granting_voters,
        }];
        if let Some(voters) = self.voters_to_write() {
            let version = self.quorum.last_kraft_version();
            let quorum = Arc::make_mut(&mut self.quorum);
            // These two records follow LeaderChange, which is at `base_offset`.
            quorum.add_kraft_version(base_offset + 1, version);
            quorum.add_voters(base_offset + 2, voters.clone());
            records.extend([
                ControlRecord::KRaftVersion(version),
                ControlRecord::KRaftVoters(voters),
            ]);
        }
        let voters = self.quorum.last_voters();
        let mut state = LeaderState::new(self.local, base_offset, voters, self.now.monotonic_ms);
        // Voters report their directory ids and endpoints to the leader, for a later upgrade of
        // kraft.version. At the start of the epoch, only this node's own are known.
        state.reported_voters = Arc::new(voters.with_updated(self.local_voter()));
        // A test can plant a bug here, to show that the simulation finds it.
        #[cfg(any(test, feature = "testing"))]
        if self.config.planted_bug == Some(crate::PlantedBug::OldEpochIsCommittedByCounting) {
            state.epoch_start_offset = 0;
        }
        let leader = CurrentLeader {
            leader_id: Some(self.local.id),
            epoch: self.epoch,
            endpoints: self.config.listeners.clone(),
        };
        // A node that knows the leader of an epoch grants no vote in it, so its own vote need not be kept.
        self.voted = None;
        self.lost_rounds = 0;
        self.transition(leader, QuorumRole::Leader(Box::new(state)), log);
        self.output(Output::OpenEpoch {
            epoch: self.epoch,
            base_offset,
            records,
        });
    }

    /// With kraft.version 1, a new leader writes the voters if its own entry is out of date, or if they are
    /// only in the bootstrap checkpoint, which is never replicated.
    fn voters_to_write(&self) -> Option<VoterSet> {
        if self.quorum.last_kraft_version() < 1 || !self.is_voter() {
            return None;
        }
        // The records of the bootstrap checkpoint count as offset -1.
        let is_unwritten = self.quorum.last_voters_offset() == Some(-1);
        let must_write = is_unwritten || self.is_own_voter_outdated();
        must_write.then(|| self.quorum.last_voters().with_updated(self.local_voter()))
    }

    pub(super) fn on_appended(&mut self, end_offset: i64, log: &dyn LogView) {
        if let QuorumRole::Leader(state) = &mut self.role {
            state.appended(end_offset);
            self.output(Output::Flush);
            // The followers write and sync while the leader syncs.
            self.answer_parked_fetches(|_| true, log);
        }
    }

    pub(super) fn on_flushed(&mut self, end_offset: i64, log: &dyn LogView) {
        let QuorumRole::Leader(state) = &mut self.role else {
            return;
        };
        let has_raised_high_watermark = state.flushed(end_offset);
        if has_raised_high_watermark {
            self.on_commit(log);
        }
    }

    /// The high watermark, if this node leads and has committed a record of its own epoch.
    pub(crate) fn leader_high_watermark(&self) -> Option<i64> {
        match &self.role {
            QuorumRole::Leader(state) => state.high_watermark,
            _ => None,
        }
    }

    fn on_commit(&mut self, log: &dyn LogView) {
        if let Some(high_watermark) = self.leader_high_watermark() {
            self.advance_high_watermark(high_watermark);
            self.answer_parked_fetches(|_| true, log);
            self.complete_committed_voter_change(log);
        }
    }

    /// Checks a request that only the leader of exactly this epoch may answer.
    pub(super) fn validate_leader_only(&self, request_epoch: i32) -> Result<(), ErrorCode> {
        if request_epoch < self.epoch {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if request_epoch > self.epoch {
            Err(ErrorCode::UnknownLeaderEpoch)
        } else if !self.role.is_leader() {
            Err(ErrorCode::NotLeaderOrFollower)
        } else if self.shutting_down {
            Err(ErrorCode::BrokerNotAvailable)
        } else {
            Ok(())
        }
    }

    pub(super) fn on_fetch(&mut self, token: ResponseToken, request: MetadataFetch, log: &dyn LogView) {
        let content = self.fetch_content(&request, log);
        let has_raised_high_watermark = match &content {
            Ok(content) => self.record_progress(&request, content),
            Err(_) => false,
        };
        // A fetch waits only if its replica has all records and knows the high watermark.
        let has_all_records = || content == Ok(FetchContent::RecordsFrom(log.end_offset().offset));
        let lacks_high_watermark = Some(request.high_watermark) < self.leader_high_watermark();
        let has_news = has_raised_high_watermark || !has_all_records() || lacks_high_watermark;
        if has_news || request.max_wait_ms == 0 || self.parked.len() >= PARKED_FETCHES_MAX {
            self.answer_fetch(token, content, log);
        } else {
            let deadline_ms = self.now.monotonic_ms + i64::from(request.max_wait_ms);
            self.parked.push(ParkedFetch {
                token,
                request,
                deadline_ms,
            });
        }
        if has_raised_high_watermark {
            self.on_commit(log);
        }
    }

    /// Notes that the replica is alive, and how far its log reaches. Returns whether that has raised the
    /// high watermark.
    fn record_progress(&mut self, request: &MetadataFetch, content: &FetchContent) -> bool {
        let QuorumRole::Leader(state) = &mut self.role else {
            return false;
        };
        // A negative id belongs to a tool that only reads.
        if request.replica.id < 0 {
            return false;
        }
        state.note_contact(request.replica, self.now.monotonic_ms);
        let FetchContent::RecordsFrom(offset) = content else {
            return false;
        };
        state.replica_fetched(request.replica, self.now, *offset)
    }

    fn fetch_content(&self, request: &MetadataFetch, log: &dyn LogView) -> Result<FetchContent, ErrorCode> {
        let is_epoch_valid = (0..=request.current_leader_epoch).contains(&request.last_fetched_epoch);
        if request.max_wait_ms < 0 || request.fetch_offset < 0 || !is_epoch_valid {
            return Err(ErrorCode::InvalidRequest);
        }
        self.validate_leader_only(request.current_leader_epoch)?;
        match content_for(log, request.fetch_offset, request.last_fetched_epoch) {
            // Another node that has the leader's id must not count as a replica.
            FetchContent::RecordsFrom(_) if request.replica.id == self.local.id => {
                Err(ErrorCode::UnknownServerError)
            }
            content => Ok(content),
        }
    }

    fn answer_fetch(
        &mut self,
        token: ResponseToken,
        content: Result<FetchContent, ErrorCode>,
        log: &dyn LogView,
    ) {
        let (error, high_watermark, content) = match content {
            Ok(content) => (
                ErrorCode::None,
                self.leader_high_watermark().unwrap_or(UNKNOWN_HIGH_WATERMARK),
                content,
            ),
            Err(error) => (error, UNKNOWN_HIGH_WATERMARK, FetchContent::Nothing),
        };
        let answer = FetchAnswer {
            error,
            leader: self.current_leader(),
            high_watermark,
            log_start_offset: log.log_start_offset(),
            content,
        };
        self.answer(token, RaftResponse::Fetch(answer));
    }

    pub(super) fn answer_parked_fetches(&mut self, is_due: impl Fn(&ParkedFetch) -> bool, log: &dyn LogView) {
        let due: Vec<_> = self.parked.extract_if(.., |fetch| is_due(fetch)).collect();
        for fetch in due {
            self.answer_fetch(fetch.token, self.fetch_content(&fetch.request, log), log);
        }
    }

    pub(super) fn refuse_parked_fetches(&mut self, log: &dyn LogView) {
        for fetch in std::mem::take(&mut self.parked) {
            self.answer_fetch(fetch.token, Err(ErrorCode::NotLeaderOrFollower), log);
        }
    }

    /// Checks only the leadership. The driver looks for the snapshot and adds the slice.
    pub(super) fn on_fetch_snapshot(&mut self, request: &SnapshotFetch) -> RaftResponse {
        let error = self.validate_leader_only(request.current_leader_epoch).err();
        if error.is_none()
            && let QuorumRole::Leader(state) = &mut self.role
        {
            state.note_contact(request.replica, self.now.monotonic_ms);
        }
        RaftResponse::FetchSnapshot {
            error: error.unwrap_or(ErrorCode::None),
            leader: self.current_leader(),
            slice: None,
        }
    }

    pub(super) fn on_describe_quorum(&mut self) -> RaftResponse {
        let QuorumRole::Leader(state) = &mut self.role else {
            return RaftResponse::DescribeQuorum(None);
        };
        let voters = self.quorum.last_voters().nodes();
        RaftResponse::DescribeQuorum(Some(QuorumDescription {
            leader_id: self.local.id,
            leader_epoch: self.epoch,
            high_watermark: state.high_watermark.unwrap_or(UNKNOWN_HIGH_WATERMARK),
            voters: state.voter_statuses(self.now.wall_ms),
            observers: state.observer_statuses(self.now),
            nodes: voters
                .map(|voter| (voter.key.id, voter.endpoints.clone()))
                .collect(),
        }))
    }
}
