//! Every listener reaches the same state at the same offset, from the log or from a snapshot, on any node and
//! after any crash.

use std::collections::BTreeMap;

use crate::raft::replica::AppliedState;
use kavka_raft::OffsetAndEpoch;

/// The states that listeners have reached, by their end offsets.
#[derive(Default)]
pub struct CommittedNeverChanges(BTreeMap<i64, AppliedState>);

impl CommittedNeverChanges {
    pub fn check(&mut self, id: i32, state: AppliedState) {
        // If listeners have reached the offsets 5 and 9, a state at 5 or 9 must equal the known one. A state
        // at 7 fails, because it is compared with that at 9. Only a state beyond 9 is new.
        if let Some((_, known)) = self.0.range(state.end.offset..).next() {
            assert_eq!(state, *known, "node {id} has committed other records");
        }
        self.0.insert(state.end.offset, state);
    }

    pub fn end(&self) -> Option<OffsetAndEpoch> {
        self.0.last_key_value().map(|(_, state)| state.end)
    }
}
