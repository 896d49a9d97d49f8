//! When the faults end, the quorum commits a new record, and every voter and observer applies it.

use crate::network::LinkFaults;
use crate::raft::quorum::{QuorumEvent, SimQuorum};

const ATTEMPTS: usize = 30;
const ATTEMPT_MS: i64 = 300;

pub fn heal_and_check(quorum: &mut SimQuorum) {
    quorum.trace(format_args!("the faults end"));
    quorum.network.faults = LinkFaults::default();
    quorum.network.mend_cuts();
    for id in quorum.ids() {
        // This disk is still set to fail. Cutting the power also clears that fault.
        if quorum.replica(id).is_disk_doomed {
            quorum.cut_power(id);
        }
    }
    for _ in 0..ATTEMPTS {
        // A node may still be shutting down when the faults end.
        for id in quorum.ids() {
            quorum.scheduler.after(0, QuorumEvent::Start(id));
        }
        let committed = quorum.invariants.committed.end().map_or(0, |end| end.offset);
        let appended = quorum.leader().and_then(|leader| quorum.append(leader));
        // If no leader has taken a record, the goal is out of reach, and this attempt only lets time pass.
        let goal = appended.unwrap_or(i64::MAX).max(committed + 1);
        let is_applied = |quorum: &SimQuorum| {
            quorum
                .processes()
                .filter(|process| process.applied.end.offset >= goal)
                .count()
                == quorum.replicas.len()
        };
        if quorum.reaches(ATTEMPT_MS, is_applied) {
            return;
        }
    }
    panic!("the quorum makes no progress:\n{}", describe_nodes(quorum));
}

fn describe_nodes(quorum: &SimQuorum) -> String {
    let views = quorum.processes().map(|process| {
        let client = &process.client;
        let voters: Vec<_> = client.voters().ids().collect();
        let (id, leader, end) = (
            client.node_id(),
            client.leader_and_epoch(),
            client.log_end_offset(),
        );
        format!(
            "node {id}: {leader:?}, voters {voters:?}, log end {end}, applied {}",
            process.applied.end
        )
    });
    views.collect::<Vec<_>>().join("\n")
}
