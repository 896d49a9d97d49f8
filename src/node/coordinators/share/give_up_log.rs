//! Writes a line to the broker's log output for the records that a share group gives up, with the reason.
//! Such records are never delivered again, although no member has accepted them.

use super::share_partition::SharePartition;
use super::window::{GiveUpReason, GivenUp};
use kavka_io::clock::MonotonicMs;
use kavka_telemetry::{info, log_limiter::LogLimiter, warn};

const LINES_PER_MINUTE: u32 = 1000;

pub(super) struct GiveUpLog {
    /// Members may reject many records on purpose, which must not crowd out the other lines.
    rejections: LogLimiter,
    others: LogLimiter,
}

impl GiveUpLog {
    pub(super) fn new() -> Self {
        Self {
            rejections: LogLimiter::new(LINES_PER_MINUTE, 60_000),
            others: LogLimiter::new(LINES_PER_MINUTE, 60_000),
        }
    }

    pub(super) fn write(&self, source: &SharePartition, records: &GivenUp, now_ms: MonotonicMs) {
        let is_rejected = records.reason == GiveUpReason::Rejected;
        let limiter = if is_rejected {
            &self.rejections
        } else {
            &self.others
        };
        // `left_out` counts the lines that the limit has suppressed since the last one.
        let Some(left_out) = limiter.admit(now_ms) else {
            return;
        };
        let reason = match records.reason {
            GiveUpReason::Rejected => "a member rejected them",
            GiveUpReason::Released => "a member released them at the delivery limit",
            GiveUpReason::LockExpired => "their lock expired at the delivery limit",
            GiveUpReason::SessionEnded => "their member's session ended at the delivery limit",
            GiveUpReason::Deleted => "they were deleted from the log",
        };
        let (group, partition) = (&*source.key.group_id, source.partition.topic_partition());
        let (first_offset, last_offset) = (records.offsets.start, records.offsets.end - 1);
        let (deliveries, lines_left_out) = (records.delivery_count, (left_out > 0).then_some(left_out));
        match is_rejected {
            true => info!(
                group, %partition, first_offset, last_offset, deliveries, lines_left_out,
                "a share group gives up records: {reason}"
            ),
            false => warn!(
                group, %partition, first_offset, last_offset, deliveries, lines_left_out,
                "a share group gives up records: {reason}"
            ),
        }
    }
}
