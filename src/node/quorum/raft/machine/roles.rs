//! The roles of a replica of the metadata log, and the transitions between them. Pure.
//!
//! | from | to | when |
//! | --- | --- | --- |
//! | any | Unattached | it hears of a higher epoch, but not of its leader |
//! | any | Follower | it hears of a leader that it did not know |
//! | Unattached, Follower, Candidate | Prospective | its timer expires |
//! | Prospective | Candidate (epoch + 1) | a majority grants the pre-vote |
//! | Prospective | Follower, Unattached | the pre-vote fails or times out |
//! | Candidate | Leader | a majority grants the vote |
//! | Leader | Resigned | it is asked to, shuts down, loses its majority, or its removal is committed |
//! | Resigned | Unattached (epoch + 1) | its timer expires |
//!
//! An observer never stands for election, so it stays Unattached or Follower.

use std::collections::BTreeMap;

use super::comparison::Comparison;
use super::replica_progress::LeaderState;
use super::voters::{ReplicaKey, VoterSet};
use crate::OffsetAndEpoch;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum QuorumRole {
    Unattached,
    Follower(FollowerState),
    Prospective(Ballot),
    Candidate(Ballot),
    Leader(Box<LeaderState>),
    Resigned {
        /// The other voters, longest log first.
        successors: Vec<ReplicaKey>,
        /// The voters that have not answered EndQuorumEpoch yet.
        uninformed: Vec<i32>,
    },
}

impl QuorumRole {
    /// The name in Kafka's metric `current-state`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Unattached => "unattached",
            Self::Follower(_) => "follower",
            Self::Prospective(_) => "prospective",
            Self::Candidate(_) => "candidate",
            Self::Leader(_) => "leader",
            Self::Resigned { .. } => "resigned",
        }
    }

    pub fn is_leader(&self) -> bool {
        matches!(self, Self::Leader(_))
    }

    pub fn may_become_in_same_epoch(&self, next: &Self) -> bool {
        match self {
            Self::Unattached => matches!(next, Self::Follower(_) | Self::Prospective(_)),
            Self::Follower(_) => matches!(next, Self::Prospective(_)),
            Self::Prospective(_) => matches!(next, Self::Unattached | Self::Follower(_)),
            Self::Candidate(_) => matches!(next, Self::Follower(_) | Self::Prospective(_) | Self::Leader(_)),
            Self::Leader(_) => matches!(next, Self::Resigned { .. }),
            Self::Resigned { .. } => false,
        }
    }
}

/// The outcome of a follower's last fetch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum LeaderContact {
    /// There was none yet, or none since a working connection was reset.
    #[default]
    Untried,
    Alive,
    Lost,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FollowerState {
    pub contact: LeaderContact,
    pub comparison: Comparison,
    /// The snapshot that is being downloaded, and the position of its next byte.
    pub download: Option<(OffsetAndEpoch, i64)>,
    /// True if the log reached the leader's high watermark with the last fetch.
    pub is_caught_up: bool,
    /// True once this leader has answered UpdateRaftVoter.
    pub has_updated_leader: bool,
}

/// The answers in one round of votes or pre-votes, by voter id: whether the vote was granted, or `None`
/// until the voter answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ballot(BTreeMap<i32, Option<bool>>);

impl Ballot {
    /// The candidate's own vote is granted from the start.
    pub fn new(voters: &VoterSet, candidate: &ReplicaKey) -> Self {
        let votes = voters
            .nodes()
            .map(|voter| (voter.key.id, voter.key.matches(candidate).then_some(true)));
        Self(votes.collect())
    }

    pub fn record(&mut self, voter_id: i32, granted: bool) {
        self.0.entry(voter_id).and_modify(|vote| *vote = Some(granted));
    }

    pub fn awaits(&self, voter_id: i32) -> bool {
        self.0.get(&voter_id) == Some(&None)
    }

    pub fn granting_voters(&self) -> Vec<i32> {
        self.0
            .iter()
            .filter(|(_, vote)| **vote == Some(true))
            .map(|(id, _)| *id)
            .collect()
    }

    pub fn is_won(&self) -> bool {
        self.granting_voters().len() > self.0.len() / 2
    }

    pub fn is_lost(&self) -> bool {
        let granted_or_awaited = self.0.values().filter(|vote| **vote != Some(false)).count();
        granted_or_awaited <= self.0.len() / 2
    }
}

/// What `quorum-state` keeps: the vote and the leader of the current epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ElectionState {
    pub epoch: i32,
    pub leader_id: Option<i32>,
    pub voted: Option<ReplicaKey>,
}
