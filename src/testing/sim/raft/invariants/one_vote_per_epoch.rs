//! A voter supports one candidate in an epoch, however often it restarts.

use std::collections::BTreeMap;

use kavka_raft::ReplicaKey;

/// Maps a voter and an epoch to the id of the candidate that got the vote.
#[derive(Default)]
pub struct OneVotePerEpoch(BTreeMap<(ReplicaKey, i32), i32>);

impl OneVotePerEpoch {
    /// Returns true if the vote is new.
    pub fn check(&mut self, voter: ReplicaKey, epoch: i32, candidate: i32) -> bool {
        let earlier = self.0.insert((voter, epoch), candidate);
        assert_eq!(
            earlier.unwrap_or(candidate),
            candidate,
            "{voter} has voted twice in epoch {epoch}"
        );
        earlier.is_none()
    }
}
