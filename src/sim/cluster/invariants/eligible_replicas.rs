//! Every unfenced replica that the controller may elect cleanly, from the ISR or the ELR, has all committed
//! records.
//!
//! A broker is unfenced only after it has loaded its logs, so the metadata already reflects what they lack.

use super::PartitionInvariants;
use crate::metadata::{LeaderRecoveryState, MetadataImage};

pub(super) fn check(partition: &PartitionInvariants, image: &MetadataImage) {
    let (name, committed_end) = (&partition.name, partition.committed.promised_end());
    let Some(registration) = super::registration(image, name) else {
        return;
    };
    // Without the ELR, this marks a last member of the ISR that has returned uncleanly.
    if registration.leader_recovery_state == LeaderRecoveryState::Recovering && !registration.has_leader() {
        return;
    }
    for id in registration.isr.iter().chain(&registration.elr) {
        if let Some(replica) = partition
            .replicas
            .get(id)
            .filter(|_| image.cluster.is_active(*id))
        {
            let mut log_end = replica.partition.log().log_end_offset();
            // Before it leads alone, a replica goes on after the store's records.
            if log_end < committed_end && registration.isr == [*id] && !replica.partition.is_leader() {
                let stored = partition
                    .bucket
                    .batches(name, partition.topic_id, log_end..committed_end);
                log_end = stored
                    .values()
                    .last()
                    .map_or(log_end, |last| last.header.next_offset());
            }
            assert!(
                log_end >= committed_end,
                "broker {id} may lead {name} with {log_end} of {committed_end} committed records"
            );
        }
    }
}
