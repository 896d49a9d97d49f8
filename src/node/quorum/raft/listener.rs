//! What raft hands to the controller and to the metadata loader.

use super::{LeaderAndEpoch, MetadataRecord, OffsetAndEpoch, RaftError};

/// One committed batch of the metadata log, or one batch of a snapshot. A control batch has no `records`, but
/// it still advances the offset.
#[derive(Debug, Clone, PartialEq)]
pub struct CommittedBatch {
    pub base_offset: i64,
    pub last_offset: i64,
    pub epoch: i32,
    pub append_timestamp: i64,
    pub size_in_bytes: usize,
    pub records: Vec<MetadataRecord>,
}

/// The raft thread makes these calls, so they must be quick and should only hand over to a channel.
///
/// A listener learns that this node leads only after it has received every batch of the earlier epochs. It
/// learns of any other leader change at once. A snapshot replaces everything that it has received before.
pub trait RaftListener: Send + 'static {
    fn handle_commit(&mut self, batches: Vec<CommittedBatch>);
    fn handle_load_snapshot(&mut self, snapshot: SnapshotContents);
    fn handle_leader_change(&mut self, leader: LeaderAndEpoch);
    /// Raft has stopped because its disk failed or holds invalid data. The node must end.
    fn handle_fatal_error(&mut self, error: &RaftError);
    /// Raft has shut down cleanly. No call follows.
    fn begin_shutdown(&mut self) {}

    /// The number of calls that the listener has queued but not yet handled. While this backlog is long,
    /// raft hands nothing over. It later continues where it has stopped, so the listener misses nothing.
    fn backlog(&self) -> usize {
        0
    }
}

/// Reads a snapshot batch by batch, so that it is never in memory as a whole.
pub struct SnapshotContents {
    pub snapshot_id: OffsetAndEpoch,
    /// Append time of the last record that the snapshot covers.
    pub last_contained_log_timestamp: i64,
    batches: Box<dyn Iterator<Item = Result<CommittedBatch, RaftError>> + Send>,
}

impl SnapshotContents {
    /// `batches` must yield only data batches.
    pub fn new(
        snapshot_id: OffsetAndEpoch,
        last_contained_log_timestamp: i64,
        batches: Box<dyn Iterator<Item = Result<CommittedBatch, RaftError>> + Send>,
    ) -> Self {
        Self {
            snapshot_id,
            last_contained_log_timestamp,
            batches,
        }
    }

    pub fn last_contained_log_offset(&self) -> i64 {
        self.snapshot_id.offset - 1
    }
}

impl Iterator for SnapshotContents {
    type Item = Result<CommittedBatch, RaftError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.batches.next()
    }
}

impl std::fmt::Debug for SnapshotContents {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("SnapshotContents")
            .field("snapshot_id", &self.snapshot_id)
            .field("last_contained_log_timestamp", &self.last_contained_log_timestamp)
            .finish_non_exhaustive()
    }
}
