//! Once a record is committed, no node that lacks it can win an election.
//!
//! This is checked at each commit, so the run need not contain the election that would lose the record.

use std::collections::BTreeMap;

use crate::raft::replica::RaftProcess;
use kavka_raft::{OffsetAndEpoch, ReplicaKey, VoterSet};

/// A node's log after its last turn, which is one round of work of its raft driver.
struct LogOutline {
    key: ReplicaKey,
    end: OffsetAndEpoch,
    /// Each epoch with its start offset.
    epochs: Vec<(i32, i64)>,
    voters: VoterSet,
}

impl LogOutline {
    /// `committed` is the end of the committed records, with the epoch of the last. A record before all known
    /// epochs is in a snapshot, and so is held.
    fn holds(&self, committed: OffsetAndEpoch) -> bool {
        let entry = self.epochs.iter().rfind(|(_, start)| *start < committed.offset);
        let has_same_epoch = entry.is_none_or(|(epoch, _)| *epoch == committed.epoch);
        self.end.offset >= committed.offset && has_same_epoch
    }
}

#[derive(Default)]
pub struct LeaderCompleteness(BTreeMap<i32, LogOutline>);

impl LeaderCompleteness {
    pub fn observe(&mut self, key: ReplicaKey, RaftProcess { log, client, .. }: &RaftProcess) {
        let epoch = log
            .latest_epoch()
            .or_else(|| client.latest_snapshot_id().map(|id| id.epoch));
        let end = OffsetAndEpoch::new(log.log_end_offset(), epoch.unwrap_or(0));
        if self.0.get(&key.id).is_none_or(|known| known.end != end) {
            self.0.insert(
                key.id,
                LogOutline {
                    key,
                    end,
                    epochs: log.leader_epochs(),
                    voters: client.voters(),
                },
            );
        }
    }

    /// The log of a node that dies in the middle of a turn is unknown until it starts again.
    pub fn forget(&mut self, id: i32) {
        self.0.remove(&id);
    }

    pub fn check(&self, committed: OffsetAndEpoch) {
        for (id, candidate) in self.0.iter().filter(|(_, log)| !log.holds(committed)) {
            // The ends compare by epoch and then by offset, as a voter compares logs.
            let would_grant =
                |log: &&LogOutline| candidate.voters.is_voter(&log.key) && log.end <= candidate.end;
            let votes = self.0.values().filter(would_grant).count();
            assert!(
                votes <= candidate.voters.len() / 2,
                "node {id} could be elected without the committed {committed}"
            );
        }
    }
}
