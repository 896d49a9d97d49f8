//! OffsetFetch for one group. Pure.
//!
//! An ordinary fetch reads the offsets as of the high watermark. A fetch of stable offsets (KIP-447) reads
//! the latest ones, and gets UNSTABLE_OFFSET_COMMIT where a transaction is open. The caller holds back that
//! response until the state that was read is committed.

use uuid::Uuid;

use super::{OffsetAndMetadata, OffsetKey};
use crate::group::shard::GroupShard;
use kavka_concepts::node_report::{EarlierOffset, add_last_rebalance, add_unchanged_since};
use kavka_metadata::MetadataImage;
use kavka_protocol::messages::TopicName;
use kavka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kavka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kavka_protocol::{ApiError, ErrorCode, StrBytes};

#[derive(Clone, Copy)]
struct OffsetView<'a> {
    /// It is `None` for a fetch of stable offsets.
    high_watermark: Option<i64>,
    image: &'a MetadataImage,
}

impl OffsetView<'_> {
    /// The offset of the log at which the store is read. `i64::MAX` gives its latest state.
    fn read_at(self) -> i64 {
        self.high_watermark.unwrap_or(i64::MAX)
    }
}

impl GroupShard {
    /// An ordinary fetch passes the `high_watermark` of the log, and a fetch of stable offsets passes `None`.
    pub fn fetch_offsets(
        &self,
        request: &OffsetFetchRequestGroup,
        high_watermark: Option<i64>,
        image: &MetadataImage,
    ) -> Result<OffsetFetchResponseGroup, ApiError> {
        let mut response = OffsetFetchResponseGroup::default().with_group_id(request.group_id.clone());
        let view = OffsetView {
            high_watermark,
            image,
        };
        let (group_id, epoch) = (&request.group_id.0, request.member_epoch);
        // This is false for a share group, which keeps its progress elsewhere.
        let mut has_offsets = true;
        // The offsets are read even if the group is missing. Its deletion may not be committed yet, and then
        // they still exist at the high watermark.
        if let Some(group) = self.groups.get(group_id) {
            group.validate_fetch(request.member_id.as_ref(), epoch)?;
            has_offsets = group.has_offsets();
        }
        response.topics = match &request.topics {
            None if has_offsets => self.all_offsets(group_id, view),
            None => Vec::new(),
            Some(topics) => topics
                .iter()
                .map(|topic| self.topic_response(group_id, topic, has_offsets, view))
                .collect(),
        };
        Ok(response)
    }

    /// Tells `kavka status` since when each offset has not moved, although members subscribe to its topic.
    /// A group that keeps restarting counts between its runs too. It also tells where the group stood
    /// earlier, and when it has last rebalanced.
    pub(in crate::group) fn add_standstills(&self, response: &mut OffsetFetchResponseGroup, now_ms: i64) {
        let group_id = &response.group_id.0;
        let group = self.groups.get(group_id).filter(|it| it.member_count() > 0);
        let restarts = self.rebalances.restarts(group_id, now_ms);
        let retried_since_ms = restarts.and_then(|it| it.retried_since_ms(now_ms));
        // A job that has just started is not to blame for the time in which it did not run.
        let started_ms = self.rebalances.started_ms(group_id).unwrap_or(i64::MIN);
        let started_ms = restarts.map_or(started_ms, |it| it.first_ms.min(started_ms));
        let rebalanced_ms = self.rebalances.last_ms(group_id).unwrap_or(0);
        add_last_rebalance(&mut response.unknown_tagged_fields, rebalanced_ms);
        let is_read = |topic: &StrBytes| match group {
            Some(group) => group.is_subscribed_to(topic),
            None => restarts.is_some_and(|it| it.topics.contains(topic)),
        };
        for topic in response.topics.iter_mut().filter(|it| is_read(&it.name)) {
            for partition in &mut topic.partitions {
                let key = OffsetKey::new(group_id, &topic.name, partition.partition_index);
                let (since_ms, mut earlier) = match (self.offsets.get(&key), partition.committed_offset) {
                    (Some(offset), _) => (
                        offset.unchanged_since_ms.max(started_ms),
                        offset.earlier_offset(now_ms),
                    ),
                    (None, ..0) => continue,
                    // The group has stood at its start ever since it has had members.
                    (None, offset) => {
                        let since_ms = if started_ms > i64::MIN {
                            started_ms
                        } else {
                            rebalanced_ms
                        };
                        (since_ms, EarlierOffset { offset, since_ms })
                    }
                };
                add_unchanged_since(&mut partition.unknown_tagged_fields, since_ms, retried_since_ms);
                // The present members are not to blame for the time before they had their partitions.
                earlier.since_ms = earlier.since_ms.max(rebalanced_ms);
                earlier.add_to(&mut partition.unknown_tagged_fields);
            }
        }
    }

    fn topic_response(
        &self,
        group_id: &StrBytes,
        topic: &OffsetFetchRequestTopics,
        has_offsets: bool,
        view: OffsetView,
    ) -> OffsetFetchResponseTopics {
        let partitions = topic.partition_indexes.iter().map(|&partition| {
            if !has_offsets {
                return no_offset(partition);
            }
            let key = OffsetKey::new(group_id, &topic.name, partition);
            self.partition_response(&key, topic.topic_id, view)
        });
        OffsetFetchResponseTopics::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    }

    fn all_offsets(&self, group_id: &StrBytes, view: OffsetView) -> Vec<OffsetFetchResponseTopics> {
        let range = OffsetKey::range_of(group_id);
        let mut topics: Vec<OffsetFetchResponseTopics> = Vec::new();
        // The keys are sorted, so the partitions of a topic follow one another.
        for (key, value) in self.offsets.committed.range_at(range, view.read_at()) {
            if value.is_of_former_topic(&key.topic, view.image) {
                continue;
            }
            let partition = self.partition_response(key, Uuid::nil(), view);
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

    /// An offset that was committed for another topic of the same name is not returned. `topic_id` is nil if
    /// the request names the topic.
    fn partition_response(
        &self,
        key: &OffsetKey,
        topic_id: Uuid,
        view: OffsetView,
    ) -> OffsetFetchResponsePartitions {
        let response = no_offset(key.partition);
        if view.high_watermark.is_none() && self.offsets.is_in_open_transaction(key) {
            return response.with_error_code(ErrorCode::UnstableOffsetCommit.code());
        }
        let is_of_topic = |value: &OffsetAndMetadata| match topic_id.is_nil() {
            true => !value.is_of_former_topic(&key.topic, view.image),
            false => value.is_of(topic_id),
        };
        match self.offsets.committed.get_at(key, view.read_at()) {
            Some(value) if is_of_topic(value) => response
                .with_committed_offset(value.committed_offset)
                .with_committed_leader_epoch(value.leader_epoch)
                .with_metadata(Some(value.metadata.clone())),
            _ => response,
        }
    }
}

pub(super) fn no_offset(partition: i32) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions::default()
        .with_partition_index(partition)
        .with_committed_offset(-1)
        .with_committed_leader_epoch(-1)
        .with_metadata(Some(StrBytes::new()))
}
