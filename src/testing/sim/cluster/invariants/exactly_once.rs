//! Each producer's records are in the log once and in order, however often it retried at whichever leader.

use std::collections::BTreeMap;

use super::committed_records::CommittedRecords;
use kavka_concepts::TopicPartition;

pub fn check(name: &TopicPartition, committed: &CommittedRecords, deleted_below: i64) {
    // The group coordinator writes the offsets of all transactions with sequence 0, so internal topics are
    // not checked.
    if kavka_protocol::internal_topics::is_internal(&name.topic) {
        return;
    }
    let mut last_sequences = BTreeMap::new();
    let headers = committed
        .batches
        .values()
        .map(|committed| &committed.batch.header);
    for header in headers.filter(|header| header.has_sequence()) {
        let producer = (header.producer_id, header.producer_epoch);
        let last = last_sequences.insert(producer, (header.last_sequence(), header.last_offset()));
        let expected = last.map_or(0, |(sequence, _)| sequence + 1);
        // As in Kafka, a replica that began after deleted records does not know their producers. So it may
        // take a retry of such a batch for a new one.
        let is_deleted = last.is_some_and(|(_, offset)| offset < deleted_below);
        if is_deleted && header.base_sequence < expected {
            continue;
        }
        assert_eq!(
            header.base_sequence, expected,
            "{name} has {header:?} out of order"
        );
    }
}
