//! What a broker tells the controller about the log of a partition that has no leader. The controller
//! compares the reports of the replicas in order to choose one. Pure.
//!
//! Reports travel in a tagged field of BrokerHeartbeat, which Apache Kafka ignores. The field holds one
//! report after the other, with the members of [`LogReport`] in their order, big-endian.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

/// A report names only this many of a log's last leader epochs. That is enough, because the controller looks
/// only at the epochs since the end of the last leader's log.
pub const REPORTED_EPOCHS_MAX: usize = 100;
/// A log with damaged or missing batches reports this as its start offset, and so loses against a log that is
/// otherwise as good. A field of its own would break the controllers of 0.4.0.
pub const START_OF_A_DAMAGED_LOG: i64 = -1;
/// The commit epoch travels before the other epochs, with this as its start offset. That is where the
/// controllers of 0.4.0 look for it.
const START_OF_THE_COMMIT_EPOCH: i64 = i64::MAX;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogReport {
    pub topic_id: Uuid,
    pub partition: i32,
    /// The epoch in which the partition has no leader. Nothing is appended or truncated in that epoch.
    pub leader_epoch: i32,
    /// The broker that holds the log. It is not the sender if the report is for an Apache Kafka broker.
    pub broker_id: i32,
    /// The epoch of that broker. If it is the sender, the controller uses the heartbeat's epoch instead.
    pub broker_epoch: i64,
    /// The log has lost nothing since this broker last led the partition, not even unflushed records.
    pub is_intact: bool,
    pub log_start_offset: i64,
    pub high_watermark: i64,
    pub log_end_offset: i64,
    /// The last epochs with their start offsets, in order. A log whose records were all deleted names the
    /// epoch that it had reached, with its end as the start offset.
    pub epochs: Vec<(i32, i64)>,
    /// The broker has led in this epoch, and may have committed much older records in it. 0 says nothing.
    pub commit_epoch: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its reports of logs end in the middle of one")]
pub struct TruncatedReport;

impl From<bytes::TryGetError> for TruncatedReport {
    fn from(_: bytes::TryGetError) -> Self {
        Self
    }
}

impl LogReport {
    /// Sets the report's epochs to the last few of `epochs`. The report's offsets must be set already.
    ///
    /// An epoch that began at the log's end has no records. It is left out, so that this log does not look
    /// newer than one that has records of that epoch.
    pub fn with_epochs(mut self, mut epochs: Vec<(i32, i64)>) -> Self {
        // A log whose records were all deleted keeps such an epoch, because it has no other to name.
        let is_emptied = self.is_empty() && self.log_end_offset > 0;
        if !is_emptied {
            epochs.retain(|(_, start_offset)| *start_offset < self.log_end_offset);
        }
        epochs.drain(..epochs.len().saturating_sub(REPORTED_EPOCHS_MAX));
        self.epochs = epochs;
        self
    }

    pub fn is_empty(&self) -> bool {
        self.log_start_offset >= self.log_end_offset
    }

    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u128(self.topic_id.as_u128());
        out.put_i32(self.partition);
        out.put_i32(self.leader_epoch);
        out.put_i32(self.broker_id);
        out.put_i64(self.broker_epoch);
        out.put_u8(self.is_intact.into());
        out.put_i64(self.log_start_offset);
        out.put_i64(self.high_watermark);
        out.put_i64(self.log_end_offset);
        let has_commit_epoch = self.commit_epoch > 0 && !self.epochs.is_empty();
        let commit_epoch = has_commit_epoch.then_some((self.commit_epoch, START_OF_THE_COMMIT_EPOCH));
        out.put_u8(self.epochs.len() as u8 + u8::from(has_commit_epoch));
        for (epoch, start_offset) in commit_epoch.iter().chain(&self.epochs) {
            out.put_i32(*epoch);
            out.put_i64(*start_offset);
        }
    }

    pub fn decode_all(mut field: Bytes) -> Result<Vec<Self>, TruncatedReport> {
        let mut reports = Vec::new();
        while field.has_remaining() {
            let mut report = Self {
                topic_id: Uuid::from_u128(field.try_get_u128()?),
                partition: field.try_get_i32()?,
                leader_epoch: field.try_get_i32()?,
                broker_id: field.try_get_i32()?,
                broker_epoch: field.try_get_i64()?,
                is_intact: field.try_get_u8()? != 0,
                log_start_offset: field.try_get_i64()?,
                high_watermark: field.try_get_i64()?,
                log_end_offset: field.try_get_i64()?,
                epochs: (0..field.try_get_u8()?)
                    .map(|_| Ok((field.try_get_i32()?, field.try_get_i64()?)))
                    .collect::<Result<_, TruncatedReport>>()?,
                commit_epoch: 0,
            };
            if let [(epoch @ 1.., START_OF_THE_COMMIT_EPOCH), _, ..] = report.epochs[..] {
                report.commit_epoch = epoch;
                report.epochs.remove(0);
            }
            reports.push(report);
        }
        Ok(reports)
    }
}

#[cfg(test)]
#[path = "log_report_test.rs"]
mod log_report_test;
