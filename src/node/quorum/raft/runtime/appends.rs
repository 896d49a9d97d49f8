//! The batches that the leader has accepted but not yet written, like Kafka's batch accumulator. Pure.

use bytes::Bytes;

use crate::RaftError;
use crate::files::control::ControlRecord;
use crate::files::records::{self, MAX_BATCH_SIZE_BYTES};
use kavka_protocol::records::VersionedRecord;

/// Kafka also lets ten full batches wait.
const PENDING_BYTES_MAX: usize = 10 * MAX_BATCH_SIZE_BYTES;

#[derive(Debug, Default)]
pub(super) struct AppendQueue {
    epoch: i32,
    /// The offset of the next record. It is `None` unless this node leads `epoch`.
    pub(crate) next_offset: Option<i64>,
    /// The reason why raft has stopped or is stopping.
    pub(crate) ended: Option<RaftError>,
    /// True once an upgrade of kraft.version was accepted in this epoch.
    pub(super) has_upgraded: bool,
    /// Each batch with its end offset.
    pending: Vec<(Bytes, i64)>,
    pending_bytes: usize,
}

impl AppendQueue {
    /// Drops the waiting batches: they belong to a leadership that has ended.
    pub(crate) fn reset(&mut self, epoch: i32, next_offset: Option<i64>) {
        *self = Self {
            epoch,
            next_offset,
            ended: self.ended.take(),
            ..Self::default()
        };
    }

    pub(super) fn next_offset_in(&self, epoch: i32) -> Result<i64, RaftError> {
        match self.next_offset {
            Some(next_offset) if epoch == self.epoch => Ok(next_offset),
            _ => Err(RaftError::NotLeader {
                epoch,
                current_epoch: self.epoch,
            }),
        }
    }

    /// Returns the offset of the last record.
    pub(super) fn push_data(
        &mut self,
        epoch: i32,
        now_ms: i64,
        records: &[VersionedRecord],
    ) -> Result<i64, RaftError> {
        if records.is_empty() {
            return Err(RaftError::EmptyBatch);
        }
        if let Some(error) = &self.ended {
            return Err(error.clone());
        }
        let base_offset = self.next_offset_in(epoch)?;
        let batch =
            records::encode_data_batch(base_offset, epoch, now_ms, records).map_err(RaftError::Log)?;
        if batch.len() > MAX_BATCH_SIZE_BYTES {
            return Err(RaftError::RecordBatchTooLarge {
                size: batch.len(),
                max: MAX_BATCH_SIZE_BYTES,
            });
        }
        if self.pending_bytes + batch.len() > PENDING_BYTES_MAX {
            return Err(RaftError::BufferFull {
                pending: self.pending_bytes,
            });
        }
        let end_offset = base_offset + records.len() as i64;
        self.push(batch, end_offset);
        Ok(end_offset - 1)
    }

    /// Queues raft's own records, such as a new set of voters. Only the leadership is checked: the limits on
    /// size and the refusal after `ended` are for data.
    pub(super) fn push_control(
        &mut self,
        epoch: i32,
        now_ms: i64,
        records: &[ControlRecord],
    ) -> Result<(), RaftError> {
        let base_offset = self.next_offset_in(epoch)?;
        let batch =
            records::encode_control_batch(base_offset, epoch, now_ms, records).map_err(RaftError::Log)?;
        self.push(batch, base_offset + records.len() as i64);
        Ok(())
    }

    fn push(&mut self, batch: Bytes, end_offset: i64) {
        self.next_offset = Some(end_offset);
        self.pending_bytes += batch.len();
        self.pending.push((batch, end_offset));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Removes the waiting batches, and returns each with its end offset.
    pub(crate) fn take(&mut self) -> Vec<(Bytes, i64)> {
        self.pending_bytes = 0;
        std::mem::take(&mut self.pending)
    }
}
