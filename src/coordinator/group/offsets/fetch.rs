//! OffsetFetch for one group. Pure.
//!
//! An ordinary fetch reads the offsets as of the high watermark. A fetch of stable offsets (KIP-447) reads
//! the latest ones, waits until they are committed, and gets UNSTABLE_OFFSET_COMMIT where a transaction is
//! open.

use uuid::Uuid;

use super::{OffsetAndMetadata, OffsetKey};
use crate::coordinator::group::shard::GroupShard;
use crate::protocol::messages::TopicName;
use crate::protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use crate::protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use crate::protocol::{ApiError, ErrorCode, StrBytes};

impl GroupShard {
    /// `committed` is the high watermark for an ordinary fetch, and `None` for a fetch of stable offsets.
    pub fn fetch_offsets(
        &self,
        request: &OffsetFetchRequestGroup,
        committed: Option<i64>,
    ) -> Result<OffsetFetchResponseGroup, ApiError> {
        let mut response = OffsetFetchResponseGroup::default().with_group_id(request.group_id.clone());
        let (group_id, epoch) = (&request.group_id.0, request.member_epoch);
        // This is false for a share group, which keeps its progress elsewhere.
        let mut has_offsets = true;
        // A missing group is no shortcut, because its deletion may not be committed yet.
        if let Some(group) = self.groups.get(group_id) {
            group.validate_fetch(request.member_id.as_ref(), epoch)?;
            has_offsets = group.has_offsets();
        }
        response.topics = match &request.topics {
            None if has_offsets => self.all_offsets(group_id, committed),
            None => Vec::new(),
            Some(topics) => {
                let topics = topics.iter().map(|topic| {
                    let partitions = topic.partition_indexes.iter().map(|partition| {
                        let key = OffsetKey::new(group_id, &topic.name, *partition);
                        self.offset_response(&key, topic.topic_id, has_offsets, committed)
                    });
                    OffsetFetchResponseTopics::default()
                        .with_name(topic.name.clone())
                        .with_topic_id(topic.topic_id)
                        .with_partitions(partitions.collect())
                });
                topics.collect()
            }
        };
        Ok(response)
    }

    fn all_offsets(&self, group_id: &StrBytes, committed: Option<i64>) -> Vec<OffsetFetchResponseTopics> {
        let (range, read_at) = (OffsetKey::range_of(group_id), committed.unwrap_or(i64::MAX));
        let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
        for (key, _) in self.offsets.committed.range_at(range, read_at) {
            let partition = self.offset_response(key, Uuid::nil(), true, committed);
            match topics.last_mut() {
                Some(topic) if topic.name.0 == key.topic => topic.partitions.push(partition),
                _ => topics.push(
                    OffsetFetchResponseTopics::default()
                        .with_name(TopicName(key.topic.clone()))
                        .with_partitions(vec![partition]),
                ),
            }
        }
        topics
    }

    fn offset_response(
        &self,
        key: &OffsetKey,
        topic_id: Uuid,
        has_offsets: bool,
        committed: Option<i64>,
    ) -> OffsetFetchResponsePartitions {
        let no_offset = OffsetFetchResponsePartitions::default()
            .with_partition_index(key.partition)
            .with_committed_offset(-1)
            .with_committed_leader_epoch(-1)
            .with_metadata(Some(StrBytes::new()));
        if !has_offsets {
            return no_offset;
        }
        if committed.is_none() && self.offsets.is_in_open_transaction(key) {
            return no_offset.with_error_code(ErrorCode::UnstableOffsetCommit.code());
        }
        let of_another_topic = |value: &OffsetAndMetadata| {
            !value.topic_id.is_nil() && !topic_id.is_nil() && value.topic_id != topic_id
        };
        match self.offsets.committed.get_at(key, committed.unwrap_or(i64::MAX)) {
            Some(value) if !of_another_topic(value) => no_offset
                .with_committed_offset(value.committed_offset)
                .with_committed_leader_epoch(value.leader_epoch)
                .with_metadata(Some(value.metadata.clone())),
            _ => no_offset,
        }
    }
}
