//! Looks up a partition's offsets: by time or position (ListOffsets), and by leader epoch.

use super::Partition;
use crate::{OffsetResult, OffsetSpec, ReplicaError};
use kavka_log::FetchIsolation;
use kavka_record::NO_TIMESTAMP;
use kavka_record::effort::Allowance;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderOffsets {
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
    pub log_end_offset: i64,
}

impl Partition {
    /// The log's offsets if this broker leads the partition.
    pub fn leader_offsets(&self) -> Result<LeaderOffsets, ReplicaError> {
        let _state = self.leader_state()?;
        let log = self.log.load();
        Ok(LeaderOffsets {
            log_start_offset: log.log_start_offset(),
            last_stable_offset: log.last_stable_offset(),
            high_watermark: log.high_watermark(),
            log_end_offset: log.log_end_offset(),
        })
    }

    /// Returns `None` if no record matches. `isolation` is `None` for followers and the debugging consumer.
    /// Without `needs_leader`, a follower answers too. A search by time gives up when it has done the work
    /// that `allowance` permits.
    pub fn list_offset(
        &self,
        spec: OffsetSpec,
        isolation: Option<FetchIsolation>,
        current_leader_epoch: Option<i32>,
        needs_leader: bool,
        allowance: &Allowance,
    ) -> Result<Option<OffsetResult>, ReplicaError> {
        let role = self.role.read();
        let log = self.log.load();
        let checked_state = || self.checked_state(current_leader_epoch, needs_leader);
        let (leader_epoch, epoch_start_offset) = {
            let state = checked_state()?;
            (state.leader_epoch(), state.epoch_start_offset())
        };
        // A new leader's high watermark can be below the one that consumers saw on the previous leader. They
        // get an error instead of an offset that goes back (KIP-207). This is decided before the offset is
        // read, since the high watermark can rise in between.
        // On a follower `epoch_start_offset` is `None`, which compares as lower than any offset.
        let is_behind = isolation.is_some() && epoch_start_offset > Some(log.high_watermark());
        let visible_end = match isolation {
            Some(FetchIsolation::TxnCommitted) => log.last_stable_offset(),
            Some(FetchIsolation::HighWatermark) => log.high_watermark(),
            Some(FetchIsolation::LogEnd) | None => log.log_end_offset(),
        };
        let position = |offset, leader_epoch| {
            Ok(Some(OffsetResult {
                timestamp: NO_TIMESTAMP,
                offset,
                leader_epoch,
            }))
        };
        // A log that begins with old message formats has no epoch at its start.
        let with_epoch = |offset| position(offset, log.epoch_for_offset(offset));
        let timestamp = match spec {
            OffsetSpec::Latest if is_behind => return Err(self.offset_not_available()),
            OffsetSpec::Latest => return position(visible_end, Some(self.leader_epoch())),
            OffsetSpec::Earliest => return with_epoch(log.log_start_offset()),
            OffsetSpec::EarliestLocal => return with_epoch(log.local_log_start_offset()),
            OffsetSpec::LatestTiered => return with_epoch(self.tiered_offset(&log, spec)?),
            OffsetSpec::EarliestPendingUpload => {
                let mut offset = self.tiered_offset(&log, spec)?;
                if isolation.is_none() {
                    // A follower skips the records below this answer. So for a broker it is capped at the end
                    // of what remote storage has.
                    offset = self.pending_upload_for_broker(&log, offset)?;
                }
                return with_epoch(offset);
            }
            // Without a time, the search is for the largest one.
            OffsetSpec::MaxTimestamp => None,
            OffsetSpec::Timestamp(timestamp) => Some(timestamp),
        };
        // A search may have to decompress batches, and a change of the role must not wait for that. So it
        // runs without the lock, and fails afterwards if the leader epoch has changed.
        drop(role);
        let tiering = self.context.tiering.get();
        let is_in_store =
            |offsets| tiering.is_some_and(|it| it.may_have_whole((self.id.key(), &log), offsets));
        let found = log.search_by_time(timestamp, allowance, &is_in_store);
        if checked_state()?.leader_epoch() != leader_epoch {
            return Err(self.not_leader());
        }
        let found = found.map_err(|error| self.on_failed_read(&log, error))?;
        match found.filter(|found| found.offset < visible_end) {
            Some(found) => Ok(Some(OffsetResult {
                timestamp: found.timestamp,
                offset: found.offset,
                leader_epoch: found.leader_epoch,
            })),
            None if is_behind => Err(self.offset_not_available()),
            None => Ok(None),
        }
    }

    /// The largest epoch up to `leader_epoch` and its end offset, or `None` if the log does not know it.
    pub fn last_offset_for_leader_epoch(
        &self,
        current_leader_epoch: Option<i32>,
        leader_epoch: i32,
    ) -> Result<Option<(i32, i64)>, ReplicaError> {
        let _state = self.leader_state_in_epoch(current_leader_epoch)?;
        Ok(self.log.load().end_offset_for_epoch(leader_epoch))
    }
}
