//! What a partition does as a follower: it applies the leader's responses to its log, and repairs damage.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Partition;
use crate::log::{LogError, UnifiedLog};
use crate::record::{Batches, NO_PARTITION_LEADER_EPOCH, crc_is_valid};
use crate::replica::ReplicaError;
use crate::replica::fetcher::{FollowerPosition, LogChange, LogUpdate};
use crate::replica::handover::{HandoverAction, ReplicaHealth};

impl Partition {
    /// Applies the update and returns where to fetch next. `None` means that the fetcher has to pause.
    ///
    /// A response can arrive late. It counts only if the leader epoch and the offset of its request are still
    /// the partition's, because the leader has checked no other position against its own log.
    pub(crate) fn apply_update(&self, update: &LogUpdate) -> Result<Option<FollowerPosition>, ReplicaError> {
        let _locks = (self.role.read(), self.updating.lock());
        if self.checked_state(Some(update.leader_epoch), false)?.is_leader() || self.stopped.get().is_some() {
            return Ok(None);
        }
        let log = self.log.load();
        let verification_offset = self.handover.lock().verification_offset();
        let fetch_offset = verification_offset.unwrap_or(log.log_end_offset());
        // Another fetcher may have truncated the log already, and filled it up to the same offset again.
        let is_stale_truncation = verification_offset.is_none()
            && !matches!(update.change, LogChange::Append { .. })
            && update.last_fetched_epoch != epoch_of_last_record(&log);
        let is_current = |offset: i64| offset == fetch_offset && !is_stale_truncation;
        if update.fetch_offset.is_none_or(is_current) {
            match verification_offset {
                Some(offset) => self.verify_leader_copy(&log, offset, &update.change)?,
                None => self.change_log(&log, update)?,
            }
        }
        self.update_mirror()?;
        Ok(self.position(&log))
    }

    fn position(&self, log: &UnifiedLog) -> Option<FollowerPosition> {
        let is_throttled = self.is_throttled_as_follower.load(Ordering::Relaxed)
            && !self.state().isr().contains(&self.context.node_id);
        let handover = self.handover.lock();
        let (fetch_offset, last_fetched_epoch) = match handover.verification_offset() {
            Some(offset) => (offset, None),
            None => (log.log_end_offset(), epoch_of_last_record(log)),
        };
        let log_start_offset = log.log_start_offset();
        let position = FollowerPosition {
            fetch_offset,
            last_fetched_epoch,
            log_start_offset,
            is_throttled,
        };
        handover.may_fetch(self.context.now_ms()).then_some(position)
    }

    fn change_log(&self, log: &UnifiedLog, update: &LogUpdate) -> Result<(), ReplicaError> {
        let end_offset = log.log_end_offset();
        match update.change {
            LogChange::Append {
                ref records,
                high_watermark,
                log_start_offset,
            } => {
                // A leader cannot find a divergence below its log start. An unconfirmed tail of an earlier
                // leader must not become committed there, so the log starts anew, as if it were out of range.
                if log_start_offset >= end_offset
                    && log.high_watermark() < end_offset
                    && epoch_of_last_record(log) != Some(update.leader_epoch)
                {
                    log.truncate_fully_and_start_at(end_offset, None)?;
                }
                let appended = self.append_as_follower(log, records, update.leader_epoch);
                // On a full disk the log start offset still has to follow: that is what frees space.
                if follow_offsets(log, high_watermark, log_start_offset)? {
                    self.waiters.on_high_watermark(log.high_watermark());
                }
                return Ok(appended?);
            }
            // Old message formats have no epochs to find a divergence by, so only committed records are safe.
            LogChange::Start if epoch_of_last_record(log).is_none() && log.high_watermark() < end_offset => {
                log.truncate_to(log.high_watermark())?;
            }
            LogChange::Start => return Ok(()),
            LogChange::Diverged(diverging) => {
                log.truncate_to(diverging.truncation_offset(log.end_offset_for_epoch(diverging.epoch)))?;
            }
            LogChange::OutOfRange {
                leader_start,
                leader_end,
            } => {
                if leader_end < end_offset {
                    log.truncate_to(leader_end)?;
                } else if leader_start > end_offset {
                    log.truncate_fully_and_start_at(leader_start, None)?;
                }
            }
        }
        if log.log_end_offset() == end_offset {
            // The same fetch would get the same response, so the fetcher must back off.
            return Err(self.out_of_range(end_offset));
        }
        self.waiters.on_state_change();
        Ok(())
    }

    fn append_as_follower(
        &self,
        log: &UnifiedLog,
        records: &Bytes,
        leader_epoch: i32,
    ) -> Result<(), LogError> {
        let Some(Ok((first, _))) = Batches::of_bytes(records).next() else {
            return match records.is_empty() {
                true => Ok(()),
                false => Err(corrupt("the leader's records do not begin with a whole batch")),
            };
        };
        let epoch = first.partition_leader_epoch;
        if epoch != NO_PARTITION_LEADER_EPOCH && Some(epoch) < epoch_of_last_record(log) {
            return Err(corrupt(
                "the leader sent a batch of an older epoch than the last one in this log",
            ));
        }
        let bytes = append_replicated(log, records, leader_epoch)
            .inspect_err(|error| self.on_append_failure(error))?;
        if bytes == 0 {
            return Err(corrupt("the leader sent a batch of a newer epoch than its own"));
        }
        self.record_fetched_bytes(bytes);
        Ok(())
    }

    fn record_fetched_bytes(&self, bytes: usize) {
        self.context.counters.replication_bytes_in.add(bytes);
        if self.is_throttled_as_follower.load(Ordering::Relaxed) {
            self.context
                .follower_throttle
                .lock()
                .record(self.context.now_ms(), bytes);
        }
    }

    /// Checks the leader's records from `offset` on. When all are checked, it drops the damaged part.
    fn verify_leader_copy(
        &self,
        log: &UnifiedLog,
        offset: i64,
        change: &LogChange,
    ) -> Result<(), ReplicaError> {
        let verified = match change {
            LogChange::Append { records, .. } if !records.is_empty() => {
                self.record_fetched_bytes(records.len());
                let intact = Batches::of_bytes(records)
                    .map_while(Result::ok)
                    .take_while(|(_, batch)| crc_is_valid(batch));
                let (last, _) = intact
                    .last()
                    .ok_or_else(|| corrupt("the leader's copy is damaged, too"))?;
                last.last_offset().saturating_add(1)
            }
            LogChange::Append { .. } | LogChange::Start => offset,
            LogChange::OutOfRange { leader_start, .. } if *leader_start > offset => *leader_start,
            LogChange::OutOfRange { .. } | LogChange::Diverged(_) => return Err(self.out_of_range(offset)),
        };
        let health = self.health();
        if !health.is_withdrawn || health.is_relied_on {
            return Err(self.not_leader());
        }
        let repair_offset = self.handover.lock().on_verified(self.context.now_ms(), verified);
        if let Some(repair_offset) = repair_offset {
            tracing::warn!(partition = %self.topic_partition(), "the damaged log is fetched again from offset {repair_offset}");
            log.truncate_to(repair_offset)?;
            self.waiters.on_state_change();
        }
        Ok(())
    }

    pub(crate) fn check_handover(&self) -> Option<HandoverAction> {
        let health = self.health();
        self.handover.lock().check(self.context.now_ms(), &health)
    }

    fn health(&self) -> ReplicaHealth {
        let (log, node_id) = (self.log.load(), self.context.node_id);
        let config = log.config();
        // A compacted log is fetched again as a whole. The leader may have dropped a tombstone already, and
        // the value that it deleted would live on in the part that is kept.
        let repair_offset = log
            .first_damaged_offset()
            .map(|offset| match config.is_compacted() {
                true => offset.min(log.log_start_offset()),
                false => offset,
            });
        let state = self.state();
        ReplicaHealth {
            has_leader: state.registration().has_leader(),
            is_withdrawn: state.is_withdrawn(node_id),
            is_in_isr: state.isr().contains(&node_id),
            is_relied_on: state.isr().contains(&node_id) || state.registration().elr.contains(&node_id),
            other_isr_members: state
                .isr()
                .iter()
                .filter(|id| **id != node_id && !state.is_withdrawn(**id))
                .count(),
            min_isr: state.effective_min_isr(config.min_insync_replicas),
            is_disk_full: log.is_directory_full(),
            repair_offset,
            high_watermark: log.high_watermark(),
            log_end_offset: log.log_end_offset(),
        }
    }
}

fn corrupt(reason: &str) -> LogError {
    LogError::CorruptRecord {
        reason: reason.to_owned(),
    }
}

/// This differs from `latest_epoch` if this broker has since been the leader without appending anything.
fn epoch_of_last_record(log: &UnifiedLog) -> Option<i32> {
    log.epoch_for_offset(log.log_end_offset() - 1)
}

/// Appends batches of another replica up to the first one of an epoch above `leader_epoch`. Returns the
/// number of bytes appended.
pub(super) fn append_replicated(
    log: &UnifiedLog,
    records: &Bytes,
    leader_epoch: i32,
) -> Result<usize, LogError> {
    let appended = match log.append_as_follower(records, leader_epoch) {
        // DeleteRecords can put the log start offset in the middle of a batch. An empty log that starts there
        // has to start at the beginning of that batch instead.
        Err(LogError::UnexpectedAppendOffset {
            first_offset,
            expected,
            ..
        }) if (0..expected).contains(&first_offset) && log.log_start_offset() == log.log_end_offset() => {
            log.truncate_fully_and_start_at(first_offset, None)?;
            log.append_as_follower(records, leader_epoch)?
        }
        result => result?,
    };
    Ok(appended.valid_bytes)
}

/// Takes over another replica's offsets as far as this log reaches. Returns whether the high watermark rose.
///
/// A new leader can report a lower high watermark than its predecessor did. The records below the old one
/// are committed all the same, so only a truncation lowers it.
pub(super) fn follow_offsets(
    log: &UnifiedLog,
    high_watermark: i64,
    log_start_offset: i64,
) -> Result<bool, LogError> {
    let rises = high_watermark.min(log.log_end_offset()) > log.high_watermark();
    if rises {
        log.update_high_watermark(high_watermark);
    }
    let log_start_offset = log_start_offset.min(log.high_watermark());
    if log_start_offset > log.log_start_offset() {
        log.maybe_increment_log_start_offset(log_start_offset)?;
    }
    Ok(rises)
}

#[cfg(test)]
#[path = "follower_test.rs"]
mod follower_test;
