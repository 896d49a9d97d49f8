//! The append by which `kavka mirror` writes batches at given offsets. Pure.
//!
//! No batch is as small as the mark's limit, so Apache Kafka too refuses every producer on a marked topic,
//! while its followers ignore the limit. A config of kavka's own would not do, because Apache Kafka refuses
//! or drops unknown keys.
//!
//! A copy append is a Produce to a marked topic, with `acks=all` and empty records. Its batches travel in a
//! tagged field, so a broker that does not know it cannot store them at wrong offsets.
//!
//! A leader gives out a ticket on request. It holds until the next one is given out or the leader changes, so
//! whoever takes a ticket knows that no append with an older one can still arrive.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, TryGetError};
use uuid::Uuid;

use kavka_protocol::private_tags::{COPIED_BATCHES_TAG, COPY_TAG};

/// A mirror or a restore creates this topic before it copies anything. It is always marked.
pub const MIRROR_STATE_TOPIC: &str = "_kavka_mirrors";
pub const MARK_KEY: &str = "max.message.bytes";
pub const MARK: i32 = 27;
/// It is added to each copied producer id. No controller gives out ids that high.
pub const PRODUCER_ID_SHIFT: i64 = 1 << 48;
/// As the expected end, this asks for a ticket and writes nothing.
pub const TAKE_TICKET: i64 = -1;
/// With this as its ticket, an append depends on its expected end alone.
pub const NO_TICKET: u64 = 0;

type TaggedFields = BTreeMap<i32, Bytes>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("The tagged field of a copy append has the wrong size.")]
pub struct MalformedCopy;

impl From<TryGetError> for MalformedCopy {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyAppend {
    pub topic_id: Uuid,
    pub ticket: u64,
    pub expected_end: i64,
    /// The leader raises its log start to this, but not above its high watermark.
    pub log_start: i64,
    /// There may be none. Gaps may lie between them, but the first must begin at `expected_end`: a follower
    /// lets a leader epoch begin at its first batch, and must agree on that with the leader.
    pub batches: Bytes,
}

/// The log as the append has left it. It is sent once the high watermark has reached `log_end`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyAnswer {
    pub ticket: u64,
    pub leader_epoch: i32,
    /// The leader epoch in which the offset before `log_end` was written, or -1 if that is not known.
    pub last_epoch: i32,
    pub log_start: i64,
    pub log_end: i64,
    /// Where the oldest transaction without a marker begins, or else `log_end`.
    pub decided_end: i64,
    /// These are listed only with a new ticket.
    pub open_transactions: Vec<OpenTransaction>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenTransaction {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

impl CopyAppend {
    pub fn for_ticket(topic_id: Uuid) -> Self {
        Self {
            topic_id,
            expected_end: TAKE_TICKET,
            ..Self::default()
        }
    }

    pub fn to_tags(&self) -> TaggedFields {
        let mut field = self.topic_id.as_bytes().to_vec();
        field.put_u64(self.ticket);
        field.put_i64(self.expected_end);
        field.put_i64(self.log_start);
        [
            (COPY_TAG, field.into()),
            (COPIED_BATCHES_TAG, self.batches.clone()),
        ]
        .into()
    }

    pub fn in_tags(tags: &TaggedFields) -> Result<Option<Self>, MalformedCopy> {
        let Some(mut field) = tags.get(&COPY_TAG).map(|field| &field[..]) else {
            return Ok(None);
        };
        let append = Self {
            topic_id: Uuid::from_u128(field.try_get_u128()?),
            ticket: field.try_get_u64()?,
            expected_end: field.try_get_i64()?,
            log_start: field.try_get_i64()?,
            batches: tags.get(&COPIED_BATCHES_TAG).cloned().unwrap_or_default(),
        };
        field.is_empty().then_some(Some(append)).ok_or(MalformedCopy)
    }
}

impl CopyAnswer {
    pub fn to_tags(&self) -> TaggedFields {
        let mut field = Vec::new();
        field.put_u64(self.ticket);
        field.put_i32(self.leader_epoch);
        field.put_i32(self.last_epoch);
        field.put_i64(self.log_start);
        field.put_i64(self.log_end);
        field.put_i64(self.decided_end);
        for open in &self.open_transactions {
            field.put_i64(open.producer_id);
            field.put_i16(open.producer_epoch);
            field.put_i32(open.coordinator_epoch);
        }
        [(COPY_TAG, field.into())].into()
    }

    /// A broker that knows copy appends sends the field with an error too, so `None` means that it does not.
    pub fn in_tags(tags: &TaggedFields) -> Result<Option<Self>, MalformedCopy> {
        let Some(mut field) = tags.get(&COPY_TAG).map(|field| &field[..]) else {
            return Ok(None);
        };
        let mut answer = Self {
            ticket: field.try_get_u64()?,
            leader_epoch: field.try_get_i32()?,
            last_epoch: field.try_get_i32()?,
            log_start: field.try_get_i64()?,
            log_end: field.try_get_i64()?,
            decided_end: field.try_get_i64()?,
            open_transactions: Vec::new(),
        };
        while !field.is_empty() {
            answer.open_transactions.push(OpenTransaction {
                producer_id: field.try_get_i64()?,
                producer_epoch: field.try_get_i16()?,
                coordinator_epoch: field.try_get_i32()?,
            });
        }
        Ok(Some(answer))
    }
}
