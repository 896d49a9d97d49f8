//! What must hold in every run, one invariant in each file. A violation panics.

mod committed_never_changes;
mod leader_completeness;
mod log_matching;
mod one_leader_per_epoch;
mod one_vote_per_epoch;
pub mod progress;

use super::quorum::Milestone;
use super::replica::{AppliedState, SimReplica};

#[derive(Default)]
pub struct RaftInvariants {
    pub votes: one_vote_per_epoch::OneVotePerEpoch,
    leaders: one_leader_per_epoch::OneLeaderPerEpoch,
    committed: committed_never_changes::CommittedNeverChanges,
    logs: log_matching::LogMatching,
    completeness: leader_completeness::LeaderCompleteness,
}

impl RaftInvariants {
    pub fn has_seen_a_commit(&self) -> bool {
        self.committed.end().is_some()
    }

    /// For a node that has lost its disk.
    pub fn forget_log(&mut self, id: i32) {
        self.completeness.forget(id);
    }

    /// Checks a node after a turn, which is one round of work of its raft driver. `has_survived` is false if
    /// the turn ended with an error. `states` are those that the node has reached by applying committed
    /// records in the turn. A new leader and a new commit are added to `milestones`.
    pub fn check_turn(
        &mut self,
        replica: &SimReplica,
        has_survived: bool,
        states: &[AppliedState],
        milestones: &mut Vec<Milestone>,
    ) {
        let (id, process) = (replica.config.node_id, replica.process.as_ref().unwrap());
        let committed_before = self.committed.end();
        for state in states {
            self.committed.check(id, *state);
        }
        let is_new_leader = self.leaders.check(process.client.leader_and_epoch());
        if is_new_leader {
            milestones.push(Milestone::Elected(id));
        }
        if has_survived {
            self.logs.check(id, &process.log);
        }
        // A voter that has lost records votes by other rules. If they fail, another record gets committed.
        if has_survived && !(replica.was_damaged && replica.is_on_probation()) {
            self.completeness.observe(replica.key(), process);
        } else {
            self.completeness.forget(id);
        }
        if let Some(end) = self.committed.end().filter(|end| Some(*end) != committed_before) {
            self.completeness.check(end);
            milestones.push(Milestone::Committed(id));
        }
    }
}
