//! A leader does not give up its partition when all who could take it over have long been dead.

use std::collections::BTreeMap;

use super::super::machine::Machine;
use super::PartitionInvariants;
use crate::isolation::now_ms;

/// A successor can die just after it has shown life, and the news of its life can be slow.
const EVIDENCE_AGE_MS_MAX: i64 = 2800;

impl PartitionInvariants {
    pub(super) fn observe_handover(&mut self, id: i32, machines: &BTreeMap<i32, Machine>) {
        let replica = self.replicas.get(&id).map(|seen| &seen.partition);
        let Some(replica) = replica.filter(|replica| replica.wants_to_be_withdrawn()) else {
            self.withdrawing.remove(&id);
            return;
        };
        let long_ago_ms = now_ms() - EVIDENCE_AGE_MS_MAX;
        let was_paused = machines[&id].node.as_ref().unwrap().paused_until_ms > long_ago_ms;
        if self.withdrawing.insert(id) && replica.is_leader() && !was_paused {
            let mut others = replica.state().isr().to_vec();
            others.retain(|other| *other != id);
            let is_dead = |id: &i32| machines[id].node.is_none() && machines[id].ended_ms < long_ago_ms;
            assert!(
                others.is_empty() || !others.iter().all(is_dead),
                "broker {id} hands {} over to the dead brokers {others:?}",
                self.name
            );
        }
    }
}
