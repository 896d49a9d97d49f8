//! Every unfenced replica that the controller may elect cleanly, from the ISR or the ELR, has all committed
//! records.
//!
//! A broker is unfenced only after it has loaded its logs, so the metadata already reflects what they lack.

use super::PartitionInvariants;
use kavka_metadata::MetadataImage;
use kavka_metadata::partition::LeaderRecoveryState;

pub(super) fn check(partition: &PartitionInvariants, image: &MetadataImage) {
    // `promised_end` leaves out the committed records that a fault was allowed to destroy.
    let (name, committed_end) = (&partition.name, partition.committed.promised_end());
    let Some(registration) = super::registration(image, name) else {
        return;
    };
    // A cluster without the ELR marks a partition like this when the last member of its ISR has returned
    // uncleanly. That member may lack records.
    if registration.leader_recovery_state == LeaderRecoveryState::Recovering && !registration.has_leader() {
        return;
    }
    for id in registration.isr.iter().chain(&registration.elr) {
        if let Some(replica) = partition.replicas.get(id)
            && image.cluster.is_active(*id)
        {
            let mut log_end = replica.partition.log().log_end_offset();
            // Before the only member of the ISR leads, it moves its log end past the records that are in
            // remote storage. So those count as its own.
            let is_about_to_lead_alone = registration.isr == [*id] && !replica.partition.is_leader();
            if log_end < committed_end && is_about_to_lead_alone {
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
