//! A record that was acknowledged, or was below any replica's high watermark, never changes or disappears.

use std::collections::BTreeMap;

use super::{RecordId, StoredRecord};

#[derive(Default)]
pub struct CommittedRecords(BTreeMap<i64, RecordId>);

impl CommittedRecords {
    pub fn check(&mut self, index: i32, offset: i64, id: RecordId) {
        let known = self.0.entry(offset).or_insert(id);
        assert_eq!(
            *known, id,
            "committed offset {offset} of partition {index} has changed"
        );
    }

    pub(super) fn check_final_log(&self, index: i32, deleted_below: i64, log: &[StoredRecord]) {
        for (offset, id) in self.0.range(deleted_below..) {
            let found = log.get((offset - deleted_below) as usize).map(|record| record.id);
            assert_eq!(
                found,
                Some(*id),
                "committed offset {offset} of partition {index} is lost"
            );
        }
    }

    pub fn end_offset(&self) -> i64 {
        self.0.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }
}
