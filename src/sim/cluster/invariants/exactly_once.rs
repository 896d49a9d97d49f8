//! Each producer's records are in the log once and in order, however often it retried at whichever leader.

use std::collections::BTreeMap;

use super::StoredRecord;

pub(super) fn check(index: i32, log: &[StoredRecord]) {
    let mut last_sequences = BTreeMap::new();
    for record in log {
        if let Some(last) = last_sequences.insert(record.id.producer_id, record.id.sequence) {
            assert_eq!(
                record.id.sequence,
                last + 1,
                "partition {index} has {record:?} out of order"
            );
        }
    }
}
