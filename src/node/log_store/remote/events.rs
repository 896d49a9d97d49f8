//! The records of `__remote_log_metadata`, and the partition of that topic to which they go. Pure.

use bytes::{Buf, Bytes, BytesMut};
use uuid::Uuid;

use super::{RemoteSegment, SegmentState};
use kavka_concepts::TopicPartition;
use kavka_log::leader_epoch_cache::EpochEntry;
use kavka_protocol::murmur2::partition_of_key;
use kavka_protocol::records::storage::remote_log_segment_metadata_record as announcement;
use kavka_protocol::records::storage::remote_log_segment_metadata_update_record as update;
use kavka_protocol::{Decodable, Encodable, StrBytes};

/// Each value begins with the version of this frame, the type of its message and the version of that.
const ANNOUNCEMENT: [u8; 3] = [1, 0, 0];
const UPDATE: [u8; 3] = [1, 1, 0];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A broker begins to copy a segment to remote storage.
    Announced(RemoteSegment),
    Updated(SegmentUpdate),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentUpdate {
    pub(crate) id: Uuid,
    pub(crate) topic_id: Uuid,
    pub(crate) partition: TopicPartition,
    pub(crate) state: SegmentState,
    /// An update replaces the segment's custom metadata with this, so each update has to repeat it.
    pub(crate) custom_metadata: Option<Bytes>,
    pub(crate) broker_id: i32,
    pub(crate) time_ms: i64,
}

/// Which of the `partitions` of `__remote_log_metadata` has the events of a tiered partition. The key is
/// Java's `Objects.hash` of the two halves of the topic id and the index, as in Kafka.
pub fn partition_of(topic_id: Uuid, partition: i32, partitions: usize) -> i32 {
    let (high, low) = topic_id.as_u64_pair();
    // Java's hash of a `long` is the XOR of its upper and lower 32 bits.
    let parts = [
        (low ^ (low >> 32)) as i32,
        (high ^ (high >> 32)) as i32,
        partition,
    ];
    let hash = parts
        .into_iter()
        .fold(1_i32, |hash, part| hash.wrapping_mul(31).wrapping_add(part));
    partition_of_key(&hash.to_be_bytes(), partitions) as i32
}

fn state_of(code: i8) -> Option<SegmentState> {
    use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
    [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished]
        .into_iter()
        .find(|state| *state as i8 == code)
}

impl Event {
    pub fn update_of(segment: &RemoteSegment, state: SegmentState, broker_id: i32, time_ms: i64) -> Self {
        Self::Updated(SegmentUpdate {
            id: segment.id,
            topic_id: segment.topic_id,
            partition: segment.partition.clone(),
            state,
            custom_metadata: segment.custom_metadata.clone(),
            broker_id,
            time_ms,
        })
    }

    /// Returns `None` for a value that is malformed, or of a type that brokers do not write.
    pub fn decode(value: &Bytes) -> Option<Self> {
        let mut body = value.clone();
        let frame = [
            body.try_get_u8().ok()?,
            body.try_get_u8().ok()?,
            body.try_get_u8().ok()?,
        ];
        match frame {
            ANNOUNCEMENT => segment_of(Decodable::decode(&mut body, 0).ok()?).map(Self::Announced),
            UPDATE => {
                let record = update::RemoteLogSegmentMetadataUpdateRecord::decode(&mut body, 0).ok()?;
                let owner = &record.remote_log_segment_id.topic_id_partition;
                Some(Self::Updated(SegmentUpdate {
                    id: record.remote_log_segment_id.id,
                    topic_id: owner.id,
                    partition: TopicPartition::new(owner.name.as_str(), owner.partition),
                    state: state_of(record.remote_log_segment_state)?,
                    custom_metadata: detached(record.custom_metadata),
                    broker_id: record.broker_id,
                    time_ms: record.event_timestamp_ms,
                }))
            }
            _ => None,
        }
    }

    pub fn encode(&self) -> Option<Bytes> {
        match self {
            Self::Announced(segment) => encode_announcement(segment),
            Self::Updated(change) => encode_update(change),
        }
    }
}

fn encode_announcement(segment: &RemoteSegment) -> Option<Bytes> {
    let mut record = announcement::RemoteLogSegmentMetadataRecord::default();
    record.remote_log_segment_id.id = segment.id;
    let owner = &mut record.remote_log_segment_id.topic_id_partition;
    (owner.name, owner.id) = (topic_name(&segment.partition), segment.topic_id);
    owner.partition = segment.partition.partition;
    // Kafka's end offset is the last offset of the segment, and not the one after it.
    (record.start_offset, record.end_offset) = (segment.offsets.start, segment.offsets.end - 1);
    (record.broker_id, record.event_timestamp_ms) = (segment.broker_id, segment.began_ms);
    record.max_timestamp_ms = segment.max_timestamp_ms;
    for entry in &segment.epochs {
        let mut encoded = announcement::SegmentLeaderEpochEntry::default();
        (encoded.leader_epoch, encoded.offset) = (entry.epoch, entry.start_offset);
        record.segment_leader_epochs.push(encoded);
    }
    record.segment_size_in_bytes = segment.size_bytes.try_into().ok()?;
    record.custom_metadata = segment.custom_metadata.clone();
    record.remote_log_segment_state = segment.state as i8;
    record.txn_index_empty = !segment.may_have_aborts;
    framed(ANNOUNCEMENT, &record)
}

fn encode_update(change: &SegmentUpdate) -> Option<Bytes> {
    let mut record = update::RemoteLogSegmentMetadataUpdateRecord::default();
    record.remote_log_segment_id.id = change.id;
    let owner = &mut record.remote_log_segment_id.topic_id_partition;
    (owner.name, owner.id) = (topic_name(&change.partition), change.topic_id);
    owner.partition = change.partition.partition;
    (record.broker_id, record.event_timestamp_ms) = (change.broker_id, change.time_ms);
    record.custom_metadata = change.custom_metadata.clone();
    record.remote_log_segment_state = change.state as i8;
    framed(UPDATE, &record)
}

fn topic_name(partition: &TopicPartition) -> StrBytes {
    StrBytes::from_string(partition.topic.to_string())
}

fn framed(frame: [u8; 3], message: &impl Encodable) -> Option<Bytes> {
    let mut value = BytesMut::from(&frame[..]);
    message.encode(&mut value, 0).ok()?;
    Some(value.freeze())
}

/// Copies the bytes, because a slice would keep the whole fetch response that they came in alive.
fn detached(bytes: Option<Bytes>) -> Option<Bytes> {
    bytes.map(|bytes| Bytes::copy_from_slice(&bytes))
}

/// Returns `None` for a record that makes no sense, such as one without offsets or leader epochs.
fn segment_of(record: announcement::RemoteLogSegmentMetadataRecord) -> Option<RemoteSegment> {
    let offsets = record.start_offset..record.end_offset.checked_add(1)?;
    let entries = record.segment_leader_epochs.iter();
    let mut epochs = Vec::from_iter(entries.map(|entry| EpochEntry {
        epoch: entry.leader_epoch,
        start_offset: entry.offset,
    }));
    epochs.sort_by_key(|entry| entry.epoch);
    let has_history = !epochs.is_empty() && epochs.is_sorted_by_key(|entry| entry.start_offset);
    let owner = &record.remote_log_segment_id.topic_id_partition;
    if offsets.start < 0 || offsets.is_empty() || !has_history {
        return None;
    }
    Some(RemoteSegment {
        id: record.remote_log_segment_id.id,
        topic_id: owner.id,
        partition: TopicPartition::new(owner.name.as_str(), owner.partition),
        offsets,
        epochs,
        max_timestamp_ms: record.max_timestamp_ms,
        size_bytes: record.segment_size_in_bytes.try_into().ok()?,
        may_have_aborts: !record.txn_index_empty,
        custom_metadata: detached(record.custom_metadata),
        broker_id: record.broker_id,
        began_ms: record.event_timestamp_ms,
        state: state_of(record.remote_log_segment_state)?,
    })
}

#[cfg(test)]
#[path = "events_test.rs"]
mod events_test;
