//! An offset and a leader epoch identify one batch on all replicas, even after unclean elections. This holds
//! only if each epoch has one leader, which never writes an offset twice.

use std::collections::BTreeMap;

use super::super::log_files::StoredBatch;
use kavka_concepts::TopicPartition;

/// Maps a batch's base offset and leader epoch to the fields of its header that compaction keeps.
#[derive(Default)]
pub struct BatchesByEpoch(BTreeMap<(i64, i32), (i64, i16, i32, i32)>);

impl BatchesByEpoch {
    pub fn check(&mut self, name: &TopicPartition, batch: &StoredBatch) {
        let header = &batch.header;
        let content = (
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
            header.last_offset_delta,
        );
        let known = self.0.entry(batch.id()).or_insert(content);
        assert_eq!(*known, content, "{name} has two versions of {header:?}");
    }
}
