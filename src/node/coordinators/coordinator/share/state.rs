//! A share partition, which is one partition as one share group reads it, and what can be done with its
//! stored state. Pure.

use std::fmt;

use uuid::Uuid;

use super::StateBatch;
use kavka_concepts::ids::uuid_text;
use kavka_protocol::{ApiKey, StrBytes};

/// The start offset that the partition's leader has yet to choose by `share.auto.offset.reset`.
pub const NO_OFFSET: i64 = -1;

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SharePartitionKey {
    pub group_id: StrBytes,
    pub topic_id: Uuid,
    pub partition: i32,
}

/// The key of FindCoordinator, whose hash selects the partition of `__share_group_state`.
impl fmt::Display for SharePartitionKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic_id = uuid_text(self.topic_id);
        write!(formatter, "{}:{topic_id}:{}", self.group_id, self.partition)
    }
}

/// What a partition's leader reads to build its window of records in flight. Each batch is a range of offsets
/// with its delivery state and its delivery count.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredState {
    pub state_epoch: i32,
    pub start_offset: i64,
    pub batches: Vec<StateBatch>,
}

/// What a partition's leader writes. It is merged into the stored state.
#[derive(Clone, Debug, PartialEq)]
pub struct StateUpdate {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    /// The number of finished records above the start offset, or -1 if it is not known.
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

/// One share partition's part of a request to the share coordinator, such as WriteShareGroupState.
#[derive(Clone, Debug, PartialEq)]
pub enum StateOperation {
    /// Creates the state or replaces it. This alone can move the start offset back.
    Initialize {
        state_epoch: i32,
        start_offset: i64,
    },
    /// Stores the leader epoch if it is higher, which fences the former leaders.
    Read {
        leader_epoch: i32,
    },
    Write(StateUpdate),
    Delete,
    ReadSummary,
}

impl StateOperation {
    pub(super) fn api_key(&self) -> ApiKey {
        match self {
            Self::Initialize { .. } => ApiKey::InitializeShareGroupState,
            Self::Read { .. } => ApiKey::ReadShareGroupState,
            Self::Write(_) => ApiKey::WriteShareGroupState,
            Self::Delete => ApiKey::DeleteShareGroupState,
            Self::ReadSummary => ApiKey::ReadShareGroupStateSummary,
        }
    }
}

/// The answer to any operation. A field that the operation's Kafka response lacks has its default.
#[derive(Clone, Debug, PartialEq)]
pub struct StateAnswer {
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
}

/// This is also the summary of a share partition without state.
impl Default for StateAnswer {
    fn default() -> Self {
        Self {
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: NO_OFFSET,
            delivery_complete_count: -1,
            batches: Vec::new(),
        }
    }
}
