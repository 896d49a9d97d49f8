//! All nodes that know a leader of an epoch know the same one.

use std::collections::BTreeMap;

use kavka_raft::LeaderAndEpoch;

#[derive(Default)]
pub struct OneLeaderPerEpoch(BTreeMap<i32, i32>);

impl OneLeaderPerEpoch {
    /// Returns true if no node knew this leader before.
    pub fn check(&mut self, view: LeaderAndEpoch) -> bool {
        let Some(id) = view.leader_id else {
            return false;
        };
        let earlier = self.0.insert(view.epoch, id);
        assert_eq!(earlier.unwrap_or(id), id, "epoch {} has two leaders", view.epoch);
        earlier.is_none()
    }
}
