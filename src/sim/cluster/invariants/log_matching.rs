//! An offset and a leader epoch identify one record on all replicas, even after unclean elections. This holds
//! only if each epoch has one leader, which never writes an offset twice.

use std::collections::BTreeMap;

use super::{RecordId, StoredRecord};

#[derive(Default)]
pub struct RecordsByEpoch(BTreeMap<(i32, i64), RecordId>);

impl RecordsByEpoch {
    pub(super) fn check(&mut self, index: i32, record: StoredRecord) {
        let known = self
            .0
            .entry((record.leader_epoch, record.offset))
            .or_insert(record.id);
        assert_eq!(
            *known, record.id,
            "partition {index} has two versions of {record:?}"
        );
    }
}
