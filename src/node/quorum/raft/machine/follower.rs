//! The fetch loop of followers and observers: finding the leader, appending, truncating, and downloading a
//! snapshot. Pure.
//!
//! One fetch is in flight at a time, and only its answer changes the log. So an answer always continues the
//! log as it was when the fetch was sent.
//!
//! A follower's `contact` is the outcome of its last fetch: `Alive`, `Lost`, or `Untried` before the first on
//! a connection. `stand_early` makes a voter begin an election before its fetch timeout has passed.

use std::sync::Arc;

use super::comparison::Comparison;
use super::node::{LogView, Output, RaftNode};
use super::outbox::RequestPurpose;
use super::probation::NO_REPLICA_ID;
use super::roles::{LeaderContact, QuorumRole};
use super::rpc::{
    FetchContent, MetadataFetch, RaftRequest, RaftResponse, SendFailure, SendResult, SnapshotFetch,
};
use crate::OffsetAndEpoch;
use crate::files::control::ControlRecord;
use kavka_protocol::ErrorCode;

/// How long the leader may hold a fetch for which it has nothing new. Kafka uses the same constant.
const FETCH_MAX_WAIT_MS: i64 = 500;
/// After a reset, a voter waits this long for its new connection. The address of a container that has ended
/// may be silent instead of refusing.
const RECONNECT_PATIENCE_MS: i64 = 250;
/// The leader answers a fetch with this wait at once.
const NO_WAIT_MS: i64 = 0;

/// `leader_end` is where the last epoch that may be common ends at the leader. If this log lacks that epoch,
/// the result is the end of the epoch before, and the next fetch checks again.
pub(super) fn common_end(leader_end: OffsetAndEpoch, log: &dyn LogView) -> i64 {
    let local_end = log.end_offset_for_epoch(leader_end.epoch);
    // Epoch 0 never has a leader, so there is no end of it in this log to compare with.
    if leader_end.epoch == 0 {
        leader_end.offset.min(log.end_offset().offset)
    } else if local_end.epoch == leader_end.epoch {
        leader_end.offset.min(local_end.offset)
    } else {
        local_end.offset
    }
}

impl RaftNode {
    /// Asks all bootstrap servers and voters at once, so that a silent one delays nothing.
    pub(super) fn look_for_leader(&mut self, log: &dyn LogView) {
        let mut endpoints = self.config.bootstrap_servers.clone();
        endpoints.extend(self.other_voters().into_iter().map(|(_, endpoint)| endpoint));
        endpoints.retain(|endpoint| {
            !self.config.listeners.contains(endpoint) && !self.leader_endpoints.contains(endpoint)
        });
        for endpoint in endpoints {
            self.send(RequestPurpose::FindLeader, endpoint, |node| {
                let mut fetch = node.fetch(NO_WAIT_MS, log);
                // The records of this answer are not used. So a leader that is reached only in this way
                // must not count this node as a follower, or it would never resign. An unattached node may
                // give its id, because the answer makes it a follower.
                if !matches!(node.role, QuorumRole::Unattached) {
                    fetch.replica.id = NO_REPLICA_ID;
                }
                RaftRequest::Fetch(fetch)
            });
        }
    }

    pub(super) fn fetch_from_leader(&mut self, log: &dyn LogView) {
        let (QuorumRole::Follower(state), Some(endpoint)) = (&self.role, self.leader_endpoint()) else {
            return;
        };
        let (contact, download) = (state.contact, state.download);
        let is_named_now = self.ask_for_epochs(log);
        let compared = self.batch_to_compare(log);
        self.send(RequestPurpose::Replicate, endpoint, |node| match download {
            _ if let Some(batch) = compared => RaftRequest::Fetch(batch.ask(node.fetch(NO_WAIT_MS, log))),
            Some((snapshot_id, position)) => RaftRequest::FetchSnapshot(SnapshotFetch {
                cluster_id: node.cluster_id(),
                replica: node.fetching_replica(),
                max_bytes: node.config.fetch_snapshot_max_bytes,
                current_leader_epoch: node.epoch,
                snapshot_id,
                position,
            }),
            None if contact == LeaderContact::Alive && !is_named_now => {
                RaftRequest::Fetch(node.fetch(node.fetch_max_wait_ms(), log))
            }
            // Until a fetch has succeeded, this node may grant pre-votes against its own leader. To keep that
            // time short, it asks for an answer at once.
            None => RaftRequest::Fetch(node.fetch(NO_WAIT_MS, log)),
        });
        if contact == LeaderContact::Lost {
            self.look_for_leader(log);
        }
    }

    /// A quarter of the shorter timeout at most, so that an idle leader answers well before either expires.
    fn fetch_max_wait_ms(&self) -> i64 {
        FETCH_MAX_WAIT_MS
            .min(self.config.fetch_timeout_ms.min(self.config.request_timeout_ms) / 4)
            .max(1)
    }

    fn fetch(&self, max_wait_ms: i64, log: &dyn LogView) -> MetadataFetch {
        let end = log.end_offset();
        MetadataFetch {
            cluster_id: self.cluster_id(),
            replica: self.fetching_replica(),
            max_wait_ms: max_wait_ms as i32,
            max_bytes: self.config.fetch_max_bytes,
            current_leader_epoch: self.epoch,
            fetch_offset: end.offset,
            last_fetched_epoch: end.epoch,
            high_watermark: self.high_watermark.unwrap_or(-1),
        }
    }

    pub(super) fn on_fetch_failed(&mut self, result: &SendResult, log: &dyn LogView) {
        let QuorumRole::Follower(state) = &mut self.role else {
            return;
        };
        let error = result.as_ref().ok().map(RaftResponse::error);
        if matches!(
            error,
            Some(ErrorCode::SnapshotNotFound | ErrorCode::PositionOutOfRange)
        ) {
            state.download = None;
            return;
        }
        // A sole voter leads on with a damaged batch, which this node does not need.
        if let (Some(ErrorCode::UnknownServerError), Comparison::Of(own)) = (error, state.comparison) {
            return self.give_up_comparison(own.end.offset, log);
        }
        let is_peer_gone = matches!(result, Err(SendFailure::PeerGone));
        if state.contact == LeaderContact::Alive && is_peer_gone {
            // The connection was reset, but a proxy or a firewall does that too. Only a dead leader also
            // refuses the next one. So the fetch is repeated at once, and the election waits a little.
            state.contact = LeaderContact::Untried;
            self.outbox.forget(RequestPurpose::Replicate);
            return self.stand_early_after(RECONNECT_PATIENCE_MS);
        }
        let was_lost = state.contact == LeaderContact::Lost;
        state.contact = LeaderContact::Lost;
        let is_leader_gone = is_peer_gone
            || matches!(
                error,
                Some(ErrorCode::NotLeaderOrFollower | ErrorCode::BrokerNotAvailable)
            );
        if is_leader_gone && !was_lost {
            self.stand_early();
        }
    }

    /// Handles an answer of the leader that has no error. Such an answer shows that the leader is alive, so
    /// the timers restart, and the outbox forgets its pauses between retries.
    pub(super) fn on_fetched(&mut self, response: RaftResponse, log: &dyn LogView) {
        self.role_deadline_ms = self.fetch_deadline_ms();
        self.regular_election_ms = self.role_deadline_ms;
        self.lost_rounds = 0;
        self.outbox.forget(RequestPurpose::Replicate);
        // On probation, the answers of the other voters are still needed.
        if self.probation.is_none() {
            self.outbox.forget(RequestPurpose::FindLeader);
        }
        let QuorumRole::Follower(state) = &mut self.role else {
            return;
        };
        state.contact = LeaderContact::Alive;
        // `on_replicated` decides this anew once the fetched records are appended.
        state.is_caught_up = false;
        match response {
            RaftResponse::Fetch(answer) if let Comparison::Of(own) = state.comparison => {
                self.on_compared(own, &answer, log)
            }
            RaftResponse::Fetch(answer) => match answer.content {
                FetchContent::Records(batches) => self.output(Output::AppendFetched {
                    batches,
                    leader_high_watermark: answer.high_watermark,
                }),
                FetchContent::Diverging(leader_end) => self.truncate(leader_end, log),
                // The next request asks for this snapshot, from its first byte on.
                FetchContent::Snapshot(id) if id.epoch <= self.epoch => state.download = Some((id, 0)),
                _ => self.on_replication_failed(),
            },
            RaftResponse::FetchSnapshot {
                slice: Some(slice), ..
            } => {
                let is_requested = state.download == Some((slice.id, slice.position));
                if !is_requested || slice.bytes.is_empty() || slice.end() > slice.size {
                    return self.on_replication_failed();
                }
                let has_more = slice.end() < slice.size;
                state.download = has_more.then_some((slice.id, slice.end()));
                self.output(Output::WriteSnapshotSlice(slice));
            }
            _ => self.on_replication_failed(),
        }
    }

    fn truncate(&mut self, leader_end: OffsetAndEpoch, log: &dyn LogView) {
        let end_offset = common_end(leader_end, log);
        Arc::make_mut(&mut self.quorum).truncate_to(end_offset);
        self.output(Output::Truncate { end_offset });
    }

    pub(super) fn on_replicated(&mut self, leader_high_watermark: i64, log: &dyn LogView) {
        // Only what is synced may count for a commit. Every controller syncs, because it may become a voter
        // at any moment. A node that is only a broker never counts, so it need not sync.
        if self.config.is_controller {
            self.output(Output::Flush);
        }
        // A leader that knows no high watermark yet sends -1.
        if leader_high_watermark >= 0
            && let QuorumRole::Follower(state) = &mut self.role
        {
            let end_offset = log.end_offset().offset;
            state.is_caught_up = end_offset >= leader_high_watermark;
            self.advance_high_watermark(leader_high_watermark.min(end_offset));
        }
    }

    pub(super) fn on_snapshot_downloaded(&mut self, id: OffsetAndEpoch, header: Vec<ControlRecord>) {
        Arc::make_mut(&mut self.quorum).restart_from_snapshot(id, header);
        self.output(Output::RestartAtSnapshot(id));
        self.advance_high_watermark(id.offset);
    }

    /// The leader's answer was invalid or could not be stored. Ends any download, and pauses the fetches.
    pub(super) fn on_replication_failed(&mut self) {
        if let (Some(endpoint), QuorumRole::Follower(state)) = (self.leader_endpoint(), &mut self.role) {
            state.download = None;
            let retry_ms = self.now.monotonic_ms + self.fetch_max_wait_ms();
            self.outbox
                .pause_until(&(RequestPurpose::Replicate, endpoint), retry_ms);
        }
    }
}
