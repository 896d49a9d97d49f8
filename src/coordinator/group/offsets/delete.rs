//! The three ways in which offsets are removed: OffsetDelete, the deletion of their topic, and expiry. Pure.

use super::{DeletedTopic, OffsetAndMetadata, OffsetKey};
use crate::coordinator::group::classic::group::ClassicGroupState::{Empty, Stable};
use crate::coordinator::group::records::GroupRecord;
use crate::coordinator::group::shard::groups::Group;
use crate::coordinator::group::shard::{GroupOutcome, GroupShard};
use crate::coordinator::group::unserved_group::UnservedKind;
use crate::protocol::ErrorCode;
use crate::protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use crate::protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

impl GroupShard {
    /// Deletes offsets of topics that the group does not consume. The handler has checked that they exist.
    pub fn delete_offsets(
        &self,
        request: &OffsetDeleteRequest,
    ) -> Result<GroupOutcome<OffsetDeleteResponse>, ErrorCode> {
        let group_id = &request.group_id.0;
        let group = self.groups.get(group_id).ok_or(ErrorCode::GroupIdNotFound)?;
        match group {
            // The subscriptions of other protocols are unknown, so any topic may be in use.
            Group::Classic(group) if !group.is_in(Empty) && !group.uses_consumer_group_protocol() => {
                return Err(ErrorCode::NonEmptyGroup);
            }
            Group::Unserved(group) if group.kind() == UnservedKind::Share => {
                return Err(ErrorCode::GroupIdNotFound);
            }
            _ => {}
        }
        let mut records = Vec::new();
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
                if error == ErrorCode::None && exists {
                    records.push(GroupRecord::offset_tombstone(&key));
                }
            }
            response.topics.push(results);
        }
        Ok(GroupOutcome::with_records(records, response))
    }

    /// As in Kafka, tombstones that cannot be written are not tried again. An OffsetFetch by name then
    /// returns the old offsets for the next topic of that name.
    pub fn on_topics_deleted(&self, topics: &[DeletedTopic]) -> GroupOutcome<()> {
        GroupOutcome::splittable(self.offsets.tombstones_of_topics(topics))
    }

    /// Returns tombstones for the expired offsets, and for each unused group that has no offset left.
    pub fn expire(&self, now_ms: i64) -> Vec<GroupRecord> {
        let mut records = Vec::new();
        for (group_id, group) in &self.groups {
            let mut all_expired = !self.offsets.has_open_transaction(group_id);
            for (key, offset) in self.offsets.of_group(group_id) {
                let is_expired = retention_start_ms(group, offset).is_some_and(|start_ms| {
                    let default_ms = start_ms.saturating_add(self.config.offsets_retention_ms);
                    now_ms >= offset.expire_timestamp_ms.unwrap_or(default_ms)
                });
                if is_expired
                    && !group.is_subscribed_to(&key.topic)
                    && !self.offsets.is_in_open_transaction(key)
                {
                    records.push(GroupRecord::offset_tombstone(key));
                } else {
                    all_expired = false;
                }
            }
            if all_expired && group.is_unused() {
                records.extend(group.tombstones());
            }
        }
        if !records.is_empty() {
            tracing::info!(tombstones = records.len(), "expired offsets and groups");
        }
        records
    }
}

/// The time from which an offset's retention is measured (KIP-211), or `None` if it cannot expire now.
fn retention_start_ms(group: &Group, offset: &OffsetAndMetadata) -> Option<i64> {
    let committed_ms = Some(offset.commit_timestamp_ms);
    match group {
        Group::Classic(group) if group.protocol_type().is_some() => match group.state() {
            Empty => group.current_state_timestamp_ms().or(committed_ms),
            Stable if group.knows_subscribed_topics() => committed_ms,
            _ => None,
        },
        _ => committed_ms,
    }
}

#[cfg(test)]
#[path = "delete_test.rs"]
mod delete_test;
