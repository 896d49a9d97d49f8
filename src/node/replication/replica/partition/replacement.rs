//! Fetches a follower's log anew, because it is damaged (a repair), or because it has missed a compaction:
//! it was away while the leader dropped a tombstone, and would keep the deleted value for ever.
//!
//! The records go to a replacement beside the old log. Until that has reached the old end, the old log
//! stays the partition's, unchanged: it is what a restart finds, what the controller is told about and what
//! an election gets. The leader takes this replica to hold every record below the replacement's fetch offset.
//! The old log does hold those records: a replacement begins only after the present leader has found that the
//! old log is a prefix of the leader's (`matched_epoch`), and no replacement outlasts that leader's epoch.
//!
//! The partition's `handover` decides when a damaged replica leaves the ISR for a repair, and when it
//! returns.

use std::sync::Arc;

use bytes::Bytes;

use super::Partition;
use super::follower::Following;
use super::missed_compaction::{
    FirstCopy, has_gap, has_only_copied_gaps, has_thinned_batch, may_hide_deletions,
};
use crate::ReplicaError;
use crate::fetcher::{LogChange, LogUpdate};
use kavka_log::UnifiedLog;
use kavka_telemetry::{info, warn};

pub(super) struct Replacement {
    log: Arc<UnifiedLog>,
    /// A repair is discarded when `handover` no longer asks for it.
    is_repair: bool,
    /// True if the fetched records have left out an offset.
    has_gap: bool,
}

impl Replacement {
    /// Comes before the records are appended.
    pub fn on_records(&mut self, records: &Bytes) {
        self.has_gap |= has_gap(records, self.log.log_end_offset());
    }
}

impl Partition {
    /// The log that the fetched records go to.
    pub(super) fn growing_log(&self, following: &Following) -> Arc<UnifiedLog> {
        let replacement = following.replacement.as_ref();
        replacement.map_or_else(|| self.log(), |replacement| replacement.log.clone())
    }

    /// True if the next fetched records may end in a swap of the logs, which syncs. This never waits: while
    /// an update holds the lock, the answer is true.
    pub(super) fn may_swap_logs(&self) -> bool {
        self.updating
            .try_lock()
            .is_none_or(|following| following.replacement.is_some())
    }

    /// True if the fetched records have a gap that may hide a dropped tombstone. Gaps are harmless during a
    /// first copy, which this call also begins and ends.
    pub(super) fn check_for_missed_compaction(
        &self,
        following: &mut Following,
        log: &UnifiedLog,
        change: &LogChange,
    ) -> bool {
        let LogChange::Append {
            records,
            high_watermark,
            ..
        } = change
        else {
            return false;
        };
        let config = log.config();
        let (leader, now_ms) = (self.state().registration().leader, self.context.now_ms());
        let (first_copy, end_offset) = (&mut following.first_copy, log.log_end_offset());
        if log.log_start_offset() == end_offset {
            first_copy.begin(leader, now_ms);
        }
        let age_ms = || {
            let last_write_ms = log.last_write_ms().unwrap_or(i64::MIN);
            self.context.clock.now_ms().saturating_sub(last_write_ms)
        };
        // A topic that is not compacted now may have been when the leader dropped a tombstone. The signs are
        // a batch that has lost records, or a checkpoint of the cleaner. Tiered logs are left out: they begin
        // after the store's records, so fetching them anew would meet the same gap again.
        let was_compacted = || {
            if log.tier_policy().is_some() || log.has_remote_part() {
                return false;
            }
            let cleaned_to = log.log_dir().cleaned_to(self.topic_partition());
            has_thinned_batch(records) || cleaned_to.is_ok_and(|offset| offset.is_some())
        };
        let is_first_copy = first_copy.on_response(leader, now_ms, config.delete_retention_ms);
        if is_first_copy {
            first_copy.on_progress(end_offset, *high_watermark, now_ms);
        }
        let is_copied = || {
            let end = (end_offset, log.epoch_for_offset(end_offset - 1));
            log.is_marked() && has_only_copied_gaps(records, end, *high_watermark, self.leader_epoch())
        };
        let has_suspect_gap = !is_first_copy && has_gap(records, end_offset) && !is_copied();
        // `may_hide_deletions` is always true for a small log. For a large one it is true only if its last
        // write is old enough for a tombstone to have expired since.
        let has_missed = has_suspect_gap
            && (config.is_compacted() || was_compacted())
            && may_hide_deletions(log.size_in_bytes(), age_ms(), config.delete_retention_ms);
        // The first copy ends with an empty response at the high watermark. That offset alone would not do:
        // the high watermark of a leader that has restarted can lie within its cleaned records.
        if records.is_empty() && end_offset >= *high_watermark {
            *first_copy = FirstCopy::default();
        }
        has_missed
    }

    pub(super) fn replace_after_missed_compaction(
        &self,
        following: &mut Following,
    ) -> Result<(), ReplicaError> {
        self.discard_replacement(following);
        let is_repair = false;
        self.begin_replacement(following, is_repair)?;
        // This doubles the least pause that the new copy survives, so that even a slow copy comes to an end.
        following.first_copy.on_new_attempt();
        Ok(())
    }

    fn begin_replacement(&self, following: &mut Following, is_repair: bool) -> Result<(), ReplicaError> {
        let log = self.context.logs.create_replacement(&self.log())?;
        let reason = match is_repair {
            true => "it is damaged",
            false => "the leader has compacted records that this replica never had",
        };
        warn!(partition = %self.topic_partition(), "the log is fetched again, because {reason}");
        following.replacement = Some(Replacement {
            log,
            is_repair,
            has_gap: false,
        });
        Ok(())
    }

    pub(super) fn discard_replacement(&self, following: &mut Following) {
        if let Some(replacement) = following.replacement.take() {
            self.context.logs.discard_replacement(&replacement.log);
            // It was the replacement that was copied from the start, and not the old log.
            following.first_copy.end();
        }
    }

    /// Begins, gives up or completes the replacement after an update. `applied` is the result of that update.
    pub(super) fn advance_replacement(
        &self,
        following: &mut Following,
        update: &LogUpdate,
        applied: Result<(), ReplicaError>,
    ) -> Result<(), ReplicaError> {
        let is_repairing = self.handover.lock().is_repairing();
        let advanced = self.step_replacement(following, update, &applied, is_repairing);
        if let Err(error) = &advanced {
            self.discard_replacement(following);
            if is_repairing {
                self.put_off_repair(error);
            }
        }
        advanced.and(applied)
    }

    /// Does the work of `advance_replacement`, which discards the replacement if this returns an error.
    fn step_replacement(
        &self,
        following: &mut Following,
        update: &LogUpdate,
        applied: &Result<(), ReplicaError>,
        is_repairing: bool,
    ) -> Result<(), ReplicaError> {
        let Some(replacement) = &following.replacement else {
            if is_repairing && following.matched_epoch == Some(update.leader_epoch) {
                self.begin_replacement(following, is_repairing)?;
            }
            return Ok(());
        };
        if replacement.is_repair && !is_repairing {
            self.discard_replacement(following);
            return Ok(());
        }
        // A second copy must not keep the disk full for all other partitions.
        if matches!(applied, Err(ReplicaError::Log(error)) if error.is_no_space()) {
            return applied.clone();
        }
        let end_offset = replacement.log.log_end_offset();
        let has_grown = update.fetch_offset.is_some_and(|offset| offset < end_offset);
        if has_grown {
            self.handover.lock().on_repair_progress(self.context.now_ms());
        }
        if end_offset >= self.log.load().log_end_offset() {
            self.swap_in_replacement(following)?;
        }
        Ok(())
    }

    fn put_off_repair(&self, error: &ReplicaError) {
        warn!(partition = %self.topic_partition(), %error, "the repair of the log is put off");
        let (mut handover, now_ms) = (self.handover.lock(), self.context.now_ms());
        match error {
            ReplicaError::Log(error) if error.is_no_space() => handover.on_repair_without_space(now_ms),
            _ => handover.on_repair_failed(now_ms),
        }
    }

    fn swap_in_replacement(&self, following: &mut Following) -> Result<(), ReplicaError> {
        let (Some(replacement), old) = (&following.replacement, self.log()) else {
            return Ok(());
        };
        // Without compaction a gap may mean that the leader has lost records which the old log still has.
        // The old log is then kept for the operator, as a stray.
        let keeps_old = replacement.has_gap && !old.config().is_compacted();
        replacement.log.store_commit_epoch(old.commit_epoch())?;
        self.context
            .logs
            .swap_in_replacement(&old, &replacement.log, keeps_old)?;
        self.swap_log(replacement.log.clone());
        following.replacement = None;
        // During a move between log directories, the mirror passes appends on to a copy of the old log. That
        // log is gone, so the mirror ends.
        *self.mirror.lock() = None;
        self.handover.lock().on_repaired();
        self.context.check_requested.notify_one();
        self.waiters.on_state_change();
        info!(partition = %self.topic_partition(), "the log that was fetched again has replaced the old one");
        Ok(())
    }
}
