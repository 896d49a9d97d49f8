//! Compaction keeps the last committed value of each key, and no replica brings a deleted or an aborted one
//! back.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::log_files::StoredBatch;
use super::committed_records::CommittedRecords;
use kavka_concepts::TopicPartition;
use kavka_record::control_record::{ControlRecordType, control_type_of};
use kavka_record::{Record, records_of};

/// What a consumer with `read_committed` knows after it has read a whole log.
#[derive(Default)]
struct Table {
    /// The last record of each key.
    last: BTreeMap<Bytes, Record>,
    /// The records of the transactions that have no marker, by producer id.
    open: BTreeMap<i64, Vec<Record>>,
}

impl Table {
    fn of<'a>(batches: impl Iterator<Item = &'a StoredBatch>) -> Self {
        let mut table = Self::default();
        for StoredBatch { header, bytes } in batches.filter(|batch| batch.header.records_count > 0) {
            let records = records_of(bytes).unwrap().map(Result::unwrap);
            if header.is_control() {
                let ended = table.open.remove(&header.producer_id).unwrap_or_default();
                if control_type_of(bytes).unwrap() == ControlRecordType::Commit {
                    table.apply(ended);
                }
            } else if header.is_transactional() {
                table.open.entry(header.producer_id).or_default().extend(records);
            } else {
                table.apply(records);
            }
        }
        // A tombstone deletes its key.
        table.last.retain(|_, record| record.value.is_some());
        table
    }

    /// A transaction is applied only at its commit, so its records may be older than those applied before.
    fn apply(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            let key = record.key.clone().unwrap();
            if self.last.get(&key).is_none_or(|last| last.offset < record.offset) {
                self.last.insert(key, record);
            }
        }
    }
}

/// Compares the `log` of broker `id`, at the end of a run, with all batches that were ever committed. Batches
/// that lie wholly below the offset `deleted_below` are left out on both sides.
pub fn check_final_log(
    id: i32,
    name: &TopicPartition,
    committed: &CommittedRecords,
    deleted_below: i64,
    log: &[StoredBatch],
) {
    let is_kept = |batch: &&StoredBatch| batch.header.next_offset() > deleted_below;
    let expected = Table::of(
        committed
            .batches
            .values()
            .map(|committed| &committed.batch)
            .filter(is_kept),
    );
    let found = Table::of(log.iter().filter(is_kept));
    for key in expected.last.keys().chain(found.last.keys()) {
        let (found, expected) = (found.last.get(key), expected.last.get(key));
        // A key may be missing if compaction has removed this value for a newer one that was then lost, as
        // some faults allow. `went_on_at` is the offset at which the log went on after that loss.
        if found.is_none()
            && let Some(record) = expected
            && let Some(went_on_at) = committed.lost_keys.get(key)
            && record.offset < *went_on_at
        {
            continue;
        }
        assert_eq!(
            found, expected,
            "broker {id} has a wrong last value of {key:?} in {name}"
        );
    }
    // After a loss of committed records, the open transactions may differ: an abort marker may be lost when
    // the cleaner has already removed its transaction's records.
    assert!(
        committed.has_lost || found.open.keys().eq(expected.open.keys()),
        "broker {id} has other open transactions in {name}: {:?}",
        found.open
    );
}
