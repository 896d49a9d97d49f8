//! Removes offsets for OffsetDelete, and when their topic is deleted. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::{DeletedTopic, OffsetKey};
use crate::group::records::GroupRecord;
use crate::group::shard::{GroupOutcome, GroupShard};
use kavka_protocol::ErrorCode;
use kavka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kavka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

impl GroupShard {
    /// Deletes offsets of topics that the group does not consume. The handler has checked that the topics
    /// exist.
    pub fn delete_offsets(
        &self,
        request: &OffsetDeleteRequest,
    ) -> Result<GroupOutcome<OffsetDeleteResponse>, ErrorCode> {
        let group_id = &request.group_id.0;
        let group = self.groups.get(group_id).ok_or(ErrorCode::GroupIdNotFound)?;
        group.validate_offset_deletion()?;
        let (mut tombstones, mut deleted) = (Vec::new(), BTreeMap::<_, BTreeSet<i32>>::new());
        let mut response = OffsetDeleteResponse::default();
        for topic in &request.topics {
            let error = match group.is_subscribed_to(&topic.name.0) {
                true => ErrorCode::GroupSubscribedToTopic,
                false => ErrorCode::None,
            };
            let mut results = OffsetDeleteResponseTopic::default().with_name(topic.name.clone());
            for partition in &topic.partitions {
                results.partitions.push(
                    OffsetDeleteResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(error.code()),
                );
                let key = OffsetKey::new(group_id, &topic.name, partition.partition_index);
                let exists = self.offsets.get(&key).is_some() || self.offsets.is_in_open_transaction(&key);
                if error == ErrorCode::None {
                    deleted.entry(&topic.name.0).or_default().insert(key.partition);
                    tombstones.extend(exists.then(|| GroupRecord::offset_tombstone(&key)));
                }
            }
            response.topics.push(results);
        }
        let notes = deleted
            .iter()
            .filter_map(|(name, partitions)| self.note_deleted_offsets(group_id, name, partitions));
        let records = notes.chain(tombstones).collect();
        // The tombstones may be too many for one batch, and need not be written atomically.
        Ok(GroupOutcome::splittable(records).map(|()| response))
    }

    /// As in Kafka, tombstones that cannot be written are not tried again. The next topic of that name then
    /// inherits only the offsets that were stored without a topic id.
    pub(crate) fn on_topics_deleted(&self, topics: &[DeletedTopic]) -> GroupOutcome<()> {
        let mut records = self.note_lost_offsets(topics);
        records.extend(self.offsets.tombstones_of_topics(topics));
        GroupOutcome::splittable(records)
    }
}

#[cfg(test)]
#[path = "delete_test.rs"]
mod delete_test;
