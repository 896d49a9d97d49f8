//! The parameters and results of Fetch and ListOffsets, and the rule by which a follower truncates.

use std::sync::Arc;

use crate::ReplicaError;
use kavka_io::disk::FileSlice;
use kavka_log::{AbortedTransaction, FetchIsolation};

/// The parameters that apply to all partitions of a fetch.
#[derive(Debug, Clone)]
pub struct FetchParams {
    /// -1 for consumers, a broker's id for its replica fetcher.
    pub replica_id: i32,
    /// The follower's broker epoch, or -1 if the request has none.
    pub replica_epoch: i64,
    pub max_wait_ms: u64,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub isolation: FetchIsolation,
    /// KIP-392: a consumer may read from a follower.
    pub allow_follower: bool,
    /// True if a client's quota may replace the result by an empty response. The read then does not count its
    /// bytes as sent: `ReplicaManager::record_sent` does, once the response is certain.
    pub may_be_withheld: bool,
    /// True for a consumer that may be unable to pass the fillers of a mirrored or restored log.
    pub hides_fillers: bool,
    /// The consumer's `client.rack`.
    pub rack: Option<Arc<str>>,
}

impl FetchParams {
    pub const ORDINARY_CONSUMER_ID: i32 = -1;

    pub fn is_from_follower(&self) -> bool {
        self.replica_id >= 0
    }
}

/// What a fetch wants of one partition (`FetchRequest.PartitionData`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPartition {
    pub fetch_offset: i64,
    /// The follower's log start offset; -1 for consumers.
    pub log_start_offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: Option<i32>,
    pub last_fetched_epoch: Option<i32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DivergingEpoch {
    pub epoch: i32,
    pub end_offset: i64,
}

impl DivergingEpoch {
    /// The offset to which a follower truncates when the leader answers with this (KIP-101, KIP-279).
    /// `own` is the follower's largest epoch up to `self.epoch`, with its end offset.
    ///
    /// The high watermark plays no part: a follower's lags behind, and records above it may be committed.
    pub(crate) fn truncation_offset(self, own: Option<(i32, i64)>) -> i64 {
        match own {
            Some((epoch, own_end)) if epoch == self.epoch => own_end.min(self.end_offset),
            // The follower lacks that epoch. It drops the later ones, and its next fetch checks the rest.
            Some((_, own_end)) => own_end,
            None => self.end_offset,
        }
    }
}

/// One partition's part of a Fetch response. Unknown offsets are -1.
#[derive(Debug, Clone)]
pub struct FetchPartitionData {
    pub error: Option<ReplicaError>,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_start_offset: i64,
    /// `None` unless the fetch was read_committed.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    pub diverging_epoch: Option<DivergingEpoch>,
    /// The broker that the consumer should read from instead, or -1.
    pub preferred_read_replica: i32,
    /// The records, as byte ranges of files, in order.
    pub records: Vec<FileSlice>,
}

impl FetchPartitionData {
    pub(crate) const INVALID_OFFSET: i64 = -1;

    pub fn failed(error: ReplicaError) -> Self {
        Self {
            error: Some(error),
            high_watermark: Self::INVALID_OFFSET,
            last_stable_offset: Self::INVALID_OFFSET,
            log_start_offset: Self::INVALID_OFFSET,
            aborted_transactions: None,
            diverging_epoch: None,
            preferred_read_replica: -1,
            records: Vec::new(),
        }
    }

    pub fn records_size(&self) -> usize {
        self.records.iter().map(|slice| slice.length).sum()
    }
}

/// What a ListOffsets asks for: the negative time stamps of the protocol, or a real one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    Latest,
    Earliest,
    MaxTimestamp,
    EarliestLocal,
    LatestTiered,
    EarliestPendingUpload,
    Timestamp(i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetResult {
    /// -1 unless the offset was found by time.
    pub timestamp: i64,
    /// -1 if there is no such offset.
    pub offset: i64,
    pub leader_epoch: Option<i32>,
}

/// A slice of no file in particular, for tests.
#[cfg(test)]
pub(crate) fn test_slice(length: usize) -> FileSlice {
    #[derive(Debug)]
    struct NoFile;
    impl kavka_io::disk::DiskFile for NoFile {
        fn read_at(&self, _: &mut [u8], _: u64) -> std::io::Result<usize> {
            Ok(0)
        }
        fn write_all_at(&self, _: &[u8], _: u64) -> std::io::Result<()> {
            Ok(())
        }
        fn write_all_vectored_at(&self, _: &[&[u8]], _: u64) -> std::io::Result<()> {
            Ok(())
        }
        fn len(&self) -> std::io::Result<u64> {
            Ok(0)
        }
        fn set_len(&self, _: u64) -> std::io::Result<()> {
            Ok(())
        }
        fn sync_data(&self) -> std::io::Result<()> {
            Ok(())
        }
        fn as_file(&self) -> Option<&std::fs::File> {
            None
        }
    }
    FileSlice {
        file: Arc::new(NoFile),
        position: 0,
        length,
        guard: Default::default(),
    }
}
