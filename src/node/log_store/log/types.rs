//! The plain values that go into a log and come out of it. Pure.

use kavka_io::disk::FileSlice;

/// Says who appends, which decides the checks that apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AppendOrigin {
    /// A follower appends what it fetched. The offsets are set, and the leader has checked the producers.
    Replication,
    /// A coordinator appends transaction markers or its own records.
    Coordinator,
    /// A producer appends, and all checks apply.
    Client,
    /// The Raft leader appends to the metadata log.
    RaftLeader,
}

/// Says how far a read may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FetchIsolation {
    /// Replicas read up to the log end.
    LogEnd,
    /// Consumers with read_uncommitted read up to the high watermark.
    HighWatermark,
    /// Consumers with read_committed read up to the last stable offset, and get the aborted transactions.
    TxnCommitted,
}

pub(crate) const UNKNOWN_FILE_POSITION: i64 = -1;

/// An offset and the position of its batch on disk. Two of them tell how many bytes lie between.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOffsetMetadata {
    pub message_offset: i64,
    pub segment_base_offset: i64,
    /// `UNKNOWN_FILE_POSITION` when only the offset is known.
    pub relative_position_in_segment: i64,
}

impl LogOffsetMetadata {
    pub fn offset_only(message_offset: i64) -> Self {
        Self {
            message_offset,
            segment_base_offset: -1,
            relative_position_in_segment: UNKNOWN_FILE_POSITION,
        }
    }

    pub fn is_offset_only(&self) -> bool {
        self.relative_position_in_segment == UNKNOWN_FILE_POSITION
    }

    pub fn on_older_segment(&self, that: &LogOffsetMetadata) -> bool {
        self.segment_base_offset < that.segment_base_offset
    }
}

/// The result of an append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogAppendInfo {
    /// This is -1 if nothing was appended.
    pub first_offset: i64,
    pub last_offset: i64,
    pub last_leader_epoch: i32,
    pub max_timestamp: i64,
    /// The broker's time when the topic is LogAppendTime, else -1.
    pub log_append_time: i64,
    pub log_start_offset: i64,
    pub valid_bytes: usize,
    /// True if an idempotent producer retried a batch. Nothing was written, and the offsets and
    /// `log_append_time` are those of the first append.
    pub duplicate: bool,
    /// The log end offset after the append.
    pub log_end_offset: i64,
}

/// The result of a read. It names ranges of files and holds no records.
#[derive(Debug, Clone)]
pub struct FetchDataInfo {
    /// The ranges lie in one segment. There are none if there is nothing to read at the offset.
    pub slices: Vec<FileSlice>,
    /// The fetch offset and the position of the batch that holds it.
    pub fetch_offset_metadata: LogOffsetMetadata,
    /// The first batch does not fit in `max_bytes` and was cut (only without `min_one_message`).
    pub first_entry_incomplete: bool,
    /// The aborted transactions that overlap the ranges, if the isolation is `TxnCommitted`.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
}

impl FetchDataInfo {
    pub fn empty(fetch_offset_metadata: LogOffsetMetadata) -> Self {
        Self {
            slices: Vec::new(),
            fetch_offset_metadata,
            first_entry_incomplete: false,
            aborted_transactions: None,
        }
    }

    pub fn size_in_bytes(&self) -> usize {
        self.slices.iter().map(|slice| slice.length).sum()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// The answer to a search by time: the record's own timestamp and offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampAndOffset {
    pub timestamp: i64,
    pub offset: i64,
    pub leader_epoch: Option<i32>,
}

/// One active producer, for DescribeProducers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerStateSummary {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub last_sequence: i32,
    pub last_timestamp: i64,
    /// This is -1 until the producer's first marker.
    pub coordinator_epoch: i32,
    /// The first offset of the open transaction, or -1.
    pub current_txn_start_offset: i64,
}
