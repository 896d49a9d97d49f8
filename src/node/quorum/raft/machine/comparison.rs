//! The rules for a node that may remember more than its quorum does. Pure.
//!
//! Raft compares logs by epoch and offset. That fails if the voters were restored from copies of their disks,
//! or got new ones, because they then use epochs and offsets a second time. So before a follower takes
//! records from a leader, it fetches its own last batch again. If the leader has another one, it goes back
//! until both have the same. Batches have timestamps, so the logs are the same up to there.
//!
//! The driver then decides whether the rest may go: it must be uncommitted, or change no metadata.

use std::sync::Arc;

use super::follower::common_end;
use super::node::{LogView, Output, RaftNode};
use super::outbox::RequestPurpose;
use super::probation::NO_REPLICA_ID;
use super::roles::QuorumRole;
use super::rpc::{Candidacy, CurrentLeader, FetchAnswer, FetchContent, MetadataFetch, RaftRequest};
use crate::{OffsetAndEpoch, RaftEndpoint};
use kavka_record::{BatchHeader, Batches, crc_is_valid};

/// What tells a batch of this node's log from any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchMark {
    /// Where the log ends without the batch.
    pub before: OffsetAndEpoch,
    pub end: OffsetAndEpoch,
    pub crc: u32,
    pub size: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Comparison {
    #[default]
    Due,
    /// The leader is asked for this batch. It is known to lack all later ones.
    Of(BatchMark),
    Done,
}

impl BatchMark {
    /// Changes a fetch so that it gets the leader's batch at this place. It must not count for a commit.
    pub(super) fn ask(&self, mut fetch: MetadataFetch) -> MetadataFetch {
        fetch.replica.id = NO_REPLICA_ID;
        (fetch.fetch_offset, fetch.last_fetched_epoch) = (self.before.offset, self.before.epoch);
        fetch.max_bytes = i32::try_from(self.size).unwrap_or(i32::MAX);
        fetch
    }

    fn is_of(&self, header: &BatchHeader) -> bool {
        (header.base_offset, header.partition_leader_epoch, header.crc)
            == (self.before.offset, self.end.epoch, self.crc)
    }
}

impl RaftNode {
    /// The batch that this follower has to compare before it fetches as usual.
    pub(super) fn batch_to_compare(&mut self, log: &dyn LogView) -> Option<BatchMark> {
        let QuorumRole::Follower(state) = &mut self.role else {
            return None;
        };
        if state.comparison == Comparison::Due {
            let last = log.batch_before(log.end_offset().offset);
            state.comparison = last.map_or(Comparison::Done, Comparison::Of);
        }
        match state.comparison {
            Comparison::Of(batch) => Some(batch),
            Comparison::Due | Comparison::Done => None,
        }
    }

    pub(super) fn on_compared(&mut self, own: BatchMark, answer: &FetchAnswer, log: &dyn LogView) {
        let common_end = match &answer.content {
            FetchContent::Diverging(leader_end) => common_end(*leader_end, log),
            FetchContent::Records(none) if none.is_empty() && answer.high_watermark <= own.before.offset => {
                own.before.offset
            }
            FetchContent::Records(batches)
                if let Some(Ok((header, batch))) = Batches::of_bytes(batches).next()
                    && crc_is_valid(&batch) =>
            {
                if own.is_of(&header) {
                    return self.end_comparison(
                        own.end.offset,
                        |end_offset| Output::Rewind { end_offset },
                        log,
                    );
                }
                match header.partition_leader_epoch == own.end.epoch {
                    // Two leaders have had this epoch, so its earlier batches differ too.
                    true => log.end_offset_for_epoch(own.end.epoch - 1).offset,
                    false => own.before.offset,
                }
            }
            _ => return self.give_up_comparison(own.end.offset, log),
        };
        let common_end = common_end.min(own.before.offset);
        match (log.batch_before(common_end), &mut self.role) {
            (Some(earlier), QuorumRole::Follower(state)) => state.comparison = Comparison::Of(earlier),
            _ => self.give_up_comparison(common_end, log),
        }
    }

    /// One of the logs no longer has the batch before `end_offset`, so epochs and offsets have to do.
    pub(super) fn give_up_comparison(&mut self, end_offset: i64, log: &dyn LogView) {
        self.end_comparison(end_offset, |end_offset| Output::Truncate { end_offset }, log);
    }

    fn end_comparison(&mut self, end_offset: i64, cut: fn(i64) -> Output, log: &dyn LogView) {
        if let QuorumRole::Follower(state) = &mut self.role {
            state.comparison = Comparison::Done;
        }
        if end_offset < log.end_offset().offset {
            Arc::make_mut(&mut self.quorum).truncate_to(end_offset);
            self.output(cut(end_offset));
        }
    }

    /// A node that starts may know of an election which the voters have forgotten. It can follow only the
    /// leader of a later epoch, so it brings one about. Returns true if its own epoch has changed.
    pub(super) fn outbid_forgotten_election(
        &mut self,
        peer: &RaftEndpoint,
        heard: &CurrentLeader,
        log: &dyn LogView,
    ) -> bool {
        if self.high_watermark.is_some() || heard.leader_id.is_none() {
            return false;
        }
        if heard.epoch < self.epoch {
            self.peer_in_earlier_epoch = Some(peer.clone());
        }
        let has_two_leaders =
            heard.epoch == self.epoch && self.leader_id.is_some() && self.leader_id != heard.leader_id;
        has_two_leaders && self.adopt_leader(CurrentLeader::unknown(self.epoch + 1), log)
    }

    /// A voter takes over the epoch of a pre-vote, but not that of a fetch. Voters send pre-votes anyway. An
    /// observer names an empty log in its own, so that no voter on probation waits for its records.
    pub(super) fn announce_epoch(&mut self) {
        if let Some(peer) = self.peer_in_earlier_epoch.take()
            && self.quorum.last_voters().get(self.local.id).is_none()
        {
            self.send(RequestPurpose::AnnounceEpoch, peer, |node| {
                RaftRequest::Vote(Candidacy {
                    cluster_id: node.cluster_id(),
                    voter: None,
                    candidate: node.local,
                    candidate_epoch: node.epoch,
                    last_epoch: 0,
                    last_epoch_end_offset: 0,
                    pre_vote: true,
                    is_last_copy: false,
                })
            });
        }
    }
}
