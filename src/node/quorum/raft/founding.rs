//! Decides whether a controller with a new, empty disk founds a quorum or joins one. Pure.
//!
//! The first controller is the one that `controller.quorum.bootstrap.servers` names first. Only it ever
//! founds, and it names all controllers as voters. So no leader is elected without the vote of another
//! controller, which keeps that epoch on its disk. If all others are still blank, there has been no leader,
//! and founding cannot make a second quorum.

use super::ReplicaKey;
use crate::machine::rpc::RaftRequest;

/// What a controller says about itself to the first controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumPast {
    /// It has no record, knows no voters and has heard of no election.
    Blank(ReplicaKey),
    /// It has been part of a quorum, or has heard of one.
    Member,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Founding {
    /// A controller that has not answered may hold the last copy of the metadata.
    Wait,
    Join,
    /// All others are blank, so a quorum is to be founded. These are their keys, in the order of `answers`.
    Found(Vec<ReplicaKey>),
}

impl Founding {
    /// `answers` has an entry for each other controller, which is `None` if that one has not answered.
    pub fn decide(answers: &[Option<QuorumPast>]) -> Self {
        if answers.contains(&Some(QuorumPast::Member)) {
            return Self::Join;
        }
        let keys = answers.iter().map(|answer| match answer {
            Some(QuorumPast::Blank(key)) => Some(*key),
            _ => None,
        });
        keys.collect::<Option<_>>().map_or(Self::Wait, Self::Found)
    }
}

/// If all controllers have lost their disks, only the fetches of the brokers show that there was a quorum.
pub(super) fn reveals_a_quorum(request: &RaftRequest, cluster_id: &str) -> bool {
    request.cluster_id() == Some(cluster_id)
        && matches!(request, RaftRequest::Fetch(fetch) if fetch.current_leader_epoch > 0)
}
