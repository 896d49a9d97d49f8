//! The rules for a voter that may have lost records or its vote, as with a new or a damaged disk. Pure.
//!
//! Raft counts on each voter to remember both. So a voter on probation first replaces its memory:
//!
//! | it has lost | the danger | the rule |
//! | --- | --- | --- |
//! | its epoch | It helps a deposed leader to commit. | It counts once the others have named their epochs. |
//! | its vote | It votes twice. | It votes only in later epochs than those. |
//! | records | Its leader lacks them. | It votes once it has caught up, or for the longest of all logs. |
//!
//! A voter that has never had records cannot tell whether it is new, so it helps to found a quorum until it
//! hears of any record. It also elects a last copy, whose owner has seen that a majority has lost its logs.
//!
//! To count for a commit, a voter on probation needs the epochs of both other voters of three, or of three
//! other voters of five.

use std::collections::{BTreeMap, BTreeSet};

use super::node::{LogView, Output, RaftNode};
use super::outbox::RequestPurpose;
use super::roles::QuorumRole;
use super::rpc::Candidacy;
use super::voters::ReplicaKey;
use crate::{OffsetAndEpoch, RaftEndpoint};

pub(super) const NO_REPLICA_ID: i32 = -1;
/// The operator is told after so many refusals, which take a few seconds.
const REFUSALS_BEFORE_WARNING: u32 = 10;

#[derive(Debug)]
pub(crate) struct Probation {
    has_had_records: bool,
    /// The first epoch that each other voter has answered with.
    epochs: BTreeMap<i32, i32>,
    /// The voters whose logs are known to end at or before `longest`.
    compared: BTreeSet<i32>,
    longest: OffsetAndEpoch,
    /// True if the last fetch did not name this node.
    was_anonymous: bool,
    has_caught_up: bool,
    refusals: u32,
}

impl Probation {
    pub(crate) fn new(has_had_records: bool) -> Self {
        Self {
            has_had_records,
            epochs: BTreeMap::new(),
            compared: BTreeSet::new(),
            longest: OffsetAndEpoch::new(0, 0),
            was_anonymous: false,
            has_caught_up: false,
            refusals: 0,
        }
    }

    fn begins_anew(&self, end: OffsetAndEpoch, is_last_copy: bool) -> bool {
        end >= self.longest && (is_last_copy || (end.offset == 0 && !self.has_had_records))
    }
}

impl RaftNode {
    fn other_voter_ids(&self) -> impl Iterator<Item = i32> + '_ {
        self.quorum.last_voters().ids().filter(|id| *id != self.local.id)
    }

    /// The last epoch in which this node may have voted, once enough voters have answered to meet every
    /// majority. A silent voter can be one epoch ahead of them, but no more, as it needs their pre-votes.
    fn last_forgotten_epoch(&self, probation: &Probation) -> Option<i32> {
        let epochs = self.other_voter_ids().map(|id| probation.epochs.get(&id));
        let (silent, highest) = epochs.fold((0, 0), |(silent, highest), epoch| match epoch {
            Some(epoch) => (silent, highest.max(*epoch)),
            None => (silent + 1, highest),
        });
        match silent {
            0 => Some(highest),
            _ => (silent < self.quorum.last_voters().len() / 2).then(|| highest.saturating_add(1)),
        }
    }

    pub(super) fn note_epoch_of(&mut self, peer: &RaftEndpoint, epoch: i32) {
        if self.probation.is_none() || epoch < 0 {
            return;
        }
        let voter = self.other_voters().into_iter().find(|(_, at)| at == peer);
        if let (Some(probation), Some((voter, _))) = (&mut self.probation, voter) {
            probation.epochs.entry(voter.id).or_insert(epoch);
        }
    }

    /// The log of this voter ends at or before `end`.
    pub(super) fn note_log_of(&mut self, id: i32, end: OffsetAndEpoch) {
        if let Some(probation) = &mut self.probation {
            probation.longest = probation.longest.max(end);
            probation
                .compared
                .extend(self.quorum.last_voters().get(id).map(|_| id));
        }
    }

    /// On probation, a pre-vote names the longest log that this node has heard of. Whoever grants it has no
    /// longer one, and so even a node that never stands is compared.
    pub(super) fn end_in_pre_vote(&self, log: &dyn LogView) -> OffsetAndEpoch {
        let longest = self.probation.as_ref().map(|probation| probation.longest);
        longest.map_or(log.end_offset(), |longest| longest.max(log.end_offset()))
    }

    /// Whether a log that ends at `end` may get this node's vote in `epoch`. That holds for its own log too.
    /// A pre-vote binds nobody, and has no epoch here.
    pub(super) fn may_support(&self, end: OffsetAndEpoch, epoch: Option<i32>, is_last_copy: bool) -> bool {
        let Some(probation) = &self.probation else {
            return true;
        };
        // A log that was cut may know only of the time when this node was the sole voter.
        let is_longest_of_all = end >= probation.longest
            && !probation.compared.is_empty()
            && self.other_voter_ids().all(|id| probation.compared.contains(&id));
        let is_new_epoch = self
            .last_forgotten_epoch(probation)
            .is_some_and(|forgotten| epoch.is_none_or(|epoch| epoch > forgotten));
        probation.begins_anew(end, is_last_copy)
            || (is_new_epoch && (probation.has_caught_up || is_longest_of_all))
    }

    /// Notes the candidate's log, and returns whether the probation forbids to vote for it.
    pub(super) fn withholds_vote(&mut self, request: &Candidacy) -> bool {
        self.note_log_of(request.candidate.id, request.log_end());
        let epoch = (!request.pre_vote).then_some(request.candidate_epoch);
        if self.may_support(request.log_end(), epoch, request.is_last_copy) {
            return false;
        }
        if let Some(probation) = &mut self.probation {
            probation.refusals = probation.refusals.saturating_add(1);
            if probation.refusals == REFUSALS_BEFORE_WARNING {
                let compared = probation.compared.clone();
                let awaited = self.other_voter_ids().filter(|id| !compared.contains(id));
                self.output(Output::VoteWithheld(awaited.collect()));
            }
        }
        true
    }

    /// A quorum that begins anew has no past that this node could have forgotten.
    pub(super) fn on_vote_granted(&mut self, request: &Candidacy) {
        let begins_anew = |it: &Probation| it.begins_anew(request.log_end(), request.is_last_copy);
        if self.probation.as_ref().is_some_and(begins_anew) {
            self.end_probation();
        }
    }

    pub(super) fn end_probation(&mut self) {
        if self.probation.take().is_some() {
            self.output(Output::EndProbation);
        }
    }

    fn is_anonymous(&self) -> bool {
        let lacks_epochs = |probation| self.last_forgotten_epoch(probation).is_none();
        self.probation.as_ref().is_some_and(lacks_epochs) && self.is_voter()
    }

    /// The leader serves a fetch without an id, but does not count it.
    pub(super) fn fetching_replica(&self) -> ReplicaKey {
        let id = match self.is_anonymous() {
            true => NO_REPLICA_ID,
            false => self.local.id,
        };
        ReplicaKey { id, ..self.local }
    }

    /// Lets a follower ask the other voters for their epochs. Returns true if it has just got enough answers.
    /// It must then fetch anew, since the leader may still count what this node had before.
    pub(super) fn ask_for_epochs(&mut self, log: &dyn LogView) -> bool {
        let is_anonymous = self.is_anonymous();
        let Some(probation) = &mut self.probation else {
            return false;
        };
        let is_named_now = std::mem::replace(&mut probation.was_anonymous, is_anonymous) && !is_anonymous;
        if is_named_now {
            self.outbox.forget(RequestPurpose::Replicate);
        }
        if self.is_voter() {
            self.look_for_leader(log);
        }
        is_named_now
    }

    /// Follows each flush. A follower grants no vote in its leader's epoch, so reaching the last forgotten
    /// epoch is enough.
    pub(super) fn review_probation(&mut self) {
        let is_caught_up = matches!(&self.role, QuorumRole::Follower(state) if state.is_caught_up);
        let Some(probation) = &self.probation else {
            return;
        };
        if !is_caught_up || probation.was_anonymous || self.is_anonymous() {
            return;
        }
        let forgotten = self.last_forgotten_epoch(probation);
        if !self.is_voter() || forgotten.is_some_and(|forgotten| forgotten <= self.epoch) {
            self.end_probation();
        } else if let Some(probation) = &mut self.probation {
            probation.has_caught_up = true;
        }
    }
}
