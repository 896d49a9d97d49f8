//! One remote segment, as `__remote_log_metadata` describes it. Pure.

use std::ops::Range;

use bytes::Bytes;
use uuid::Uuid;

use kavka_concepts::TopicPartition;
use kavka_log::leader_epoch_cache::EpochEntry;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentState {
    CopyStarted = 0,
    /// Only in this state may a segment be read, or its local original be deleted in reliance on it.
    CopyFinished = 1,
    DeleteStarted = 2,
    DeleteFinished = 3,
}

/// These values cannot be trusted: whoever may write to the topic can have chosen them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteSegment {
    pub id: Uuid,
    pub topic_id: Uuid,
    pub partition: TopicPartition,
    /// The range is not empty, and not negative. What Kafka calls the end offset is `offsets.end - 1`.
    pub offsets: Range<i64>,
    /// The leader epochs within `offsets`, in order. There is at least one.
    pub epochs: Vec<EpochEntry>,
    pub max_timestamp_ms: i64,
    /// The size of the segment's file, before it is compressed or encrypted.
    pub size_bytes: u64,
    /// If this is false, no transaction was aborted in the segment.
    pub may_have_aborts: bool,
    pub custom_metadata: Option<Bytes>,
    /// The broker that began the copy, and when.
    pub broker_id: i32,
    pub began_ms: i64,
    pub state: SegmentState,
}

impl RemoteSegment {
    /// Makes a barrier. The records below `offset` are given up.
    ///
    /// Apache Kafka must be able to read the topic, so a barrier is written as an empty segment of no broker,
    /// which is announced and deleted in one batch.
    pub fn barrier(topic_id: Uuid, partition: TopicPartition, offset: i64, id: Uuid, now_ms: i64) -> Self {
        Self {
            id,
            topic_id,
            partition,
            offsets: offset..offset + 1,
            epochs: vec![EpochEntry {
                epoch: 0,
                start_offset: offset,
            }],
            max_timestamp_ms: now_ms,
            size_bytes: 0,
            may_have_aborts: false,
            custom_metadata: None,
            broker_id: -1,
            began_ms: now_ms,
            state: SegmentState::CopyStarted,
        }
    }

    pub(super) fn is_barrier(&self) -> bool {
        self.broker_id == -1 && self.size_bytes == 0
    }

    pub fn epoch_at(&self, offset: i64) -> Option<i32> {
        if !self.offsets.contains(&offset) {
            return None;
        }
        epoch_at(&self.epochs, offset)
    }

    pub fn last_epoch(&self) -> i32 {
        self.epochs.last().map_or(-1, |entry| entry.epoch)
    }

    /// The offset up to which, from `offset` on, this segment holds the records of a log with these epochs.
    ///
    /// An offset and a leader epoch identify a record. After an unclean election, the log may have other
    /// records than the segment, at all of its offsets or from some offset on.
    pub(crate) fn agrees_until(&self, offset: i64, epochs: &[EpochEntry]) -> i64 {
        let mut end = offset;
        while self
            .epoch_at(end)
            .is_some_and(|own| Some(own) == epoch_at(epochs, end))
        {
            let next_change = |entries: &[EpochEntry]| {
                let later = entries.get(entries.partition_point(|entry| entry.start_offset <= end));
                later.map_or(i64::MAX, |entry| entry.start_offset)
            };
            end = next_change(&self.epochs)
                .min(next_change(epochs))
                .min(self.offsets.end);
        }
        end
    }
}

pub(super) fn epoch_at(epochs: &[EpochEntry], offset: i64) -> Option<i32> {
    let begun = epochs.partition_point(|entry| entry.start_offset <= offset);
    Some(epochs.get(begun.checked_sub(1)?)?.epoch)
}
