//! What a partition does as a follower: it applies the leader's responses to its log.
//!
//! If the leader lacks records that may have been committed, the follower does not drop them. It moves them
//! to a folder of their own.
//!
//! The lock `role` keeps the partition from changing its role during an update, and `updating` lets only one
//! fetcher apply a response at a time.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Partition;
use super::missed_compaction::FirstCopy;
use super::replacement::Replacement;
use crate::ReplicaError;
use crate::fetcher::{FollowerPosition, LogChange, LogUpdate};
use kavka_log::{LogError, PlannedAppend, UnifiedLog};
use kavka_record::{Batches, NO_PARTITION_LEADER_EPOCH};
use kavka_telemetry::error;

/// What a follower remembers between two responses.
pub(super) struct Following {
    /// The records below this may be committed even if they lie above the high watermark. After a start, the
    /// high watermark comes from a checkpoint, which can be seconds old.
    possibly_committed_end: i64,
    /// The leader of this epoch has found that the log is a prefix of its own.
    pub matched_epoch: Option<i32>,
    /// Whether the log is being copied from its start. Only then is a gap in the fetched offsets no sign that
    /// this follower has missed a tombstone which the leader's cleaner has since dropped.
    pub first_copy: FirstCopy,
    /// A log that is fetched anew beside the old one. While it exists, it gets the fetched records.
    pub replacement: Option<Replacement>,
    /// The leader of this epoch has denied its own records from this offset on, and they were set aside.
    denied: Option<(i32, i64)>,
}

impl Following {
    pub fn new(log: &UnifiedLog) -> Self {
        Self {
            possibly_committed_end: log.log_end_offset(),
            matched_epoch: None,
            first_copy: FirstCopy::default(),
            replacement: None,
            denied: None,
        }
    }

    /// The last leader may have acknowledged records without telling this follower.
    pub fn on_unclean_election(&mut self, log: &UnifiedLog) {
        self.possibly_committed_end = log.log_end_offset();
    }
}

impl Partition {
    /// True if the update must not run on a thread that partitions share, apart from `flush.messages`.
    pub(crate) fn update_may_wait(&self, change: &LogChange) -> bool {
        if self.may_swap_logs() || self.may_sync_in_write() || self.handover.lock().is_repairing() {
            return true;
        }
        let log = self.log.load();
        match change {
            LogChange::Start => has_tail_without_epoch(&log),
            LogChange::Diverged(_) | LogChange::OutOfRange { .. } => true,
            // A rising log start replaces files, for hundreds of partitions at once, and can empty the log.
            LogChange::Append { log_start_offset, .. } if *log_start_offset > log.log_start_offset() => true,
            LogChange::Append { records, .. } => log.replication_may_wait(&PlannedAppend::of(records)),
        }
    }

    /// Applies the update and returns where to fetch next. `None` means that the fetcher has to pause.
    ///
    /// A response can arrive late. It counts only if the leader epoch and the offset of its request are still
    /// the partition's, because the leader has checked no other position against its own log.
    pub(crate) fn apply_update(&self, update: &LogUpdate) -> Result<Option<FollowerPosition>, ReplicaError> {
        let (_role, mut following) = (self.role.read(), self.updating.lock());
        // The periodic check of health looks at the listed partitions, and must find this write if it hangs.
        self.list_for_check();
        let is_leader = self.state_in_epoch(update.leader_epoch)?.is_leader();
        if is_leader || self.stopped.get().is_some() {
            return Ok(None);
        }
        // This is the replacement if there is one, and otherwise the partition's log.
        let log = self.growing_log(&following);
        let mut applied = Ok(());
        if is_for_present_end(update, &log) {
            if matches!(update.change, LogChange::Append { .. }) {
                following.matched_epoch = Some(update.leader_epoch);
            }
            // A follower that may have missed a tombstone or a marker fetches its whole log anew.
            let has_missed = self.check_for_missed_compaction(&mut following, &log, &update.change);
            applied = match has_missed {
                true => self.replace_after_missed_compaction(&mut following),
                false => self.change_log(&mut following, &log, update),
            };
        }
        // A replacement is begun, given up or completed even after a failed change. So the error of `applied`
        // is returned only by this call.
        self.advance_replacement(&mut following, update, applied)?;
        // During a move to another log directory, the future log gets the same change.
        self.update_mirror()?;
        Ok(self.position(&self.growing_log(&following)))
    }

    /// True if the log has or can get uncommitted records that the next leader lacks. This never waits.
    pub(crate) fn may_have_unmatched_tail(&self) -> bool {
        if self.is_leader() {
            return !self.is_only_replica();
        }
        let log = self.log.load();
        let is_all_committed = log.high_watermark() >= log.log_end_offset();
        if is_all_committed || !self.state().registration().has_leader() {
            return false;
        }
        let leader_epoch = Some(self.leader_epoch());
        self.updating
            .try_lock()
            .is_none_or(|following| following.matched_epoch != leader_epoch)
    }

    fn position(&self, log: &UnifiedLog) -> Option<FollowerPosition> {
        let is_throttled = self.is_throttled_as_follower.load(Ordering::Relaxed)
            && !self.state().isr().contains(&self.context.node_id);
        let position = FollowerPosition {
            fetch_offset: log.log_end_offset(),
            last_fetched_epoch: epoch_of_last_record(log),
            log_start_offset: log.log_start_offset(),
            is_throttled,
        };
        // The fetcher pauses while this replica cannot work, as on a full or stalled disk.
        self.handover
            .lock()
            .may_fetch(self.context.now_ms())
            .then_some(position)
    }

    fn change_log(
        &self,
        following: &mut Following,
        log: &UnifiedLog,
        update: &LogUpdate,
    ) -> Result<(), ReplicaError> {
        let end_offset = log.log_end_offset();
        match update.change {
            LogChange::Append {
                ref records,
                high_watermark,
                log_start_offset,
            } => {
                // A leader cannot find a divergence below its log start. If all of this log lies there, and
                // it ends with uncommitted records of an earlier leader, these must not become committed
                // unchecked. So the log starts anew, as if it were out of range.
                let is_below_leader_start = end_offset <= log_start_offset;
                let has_unchecked_tail = || {
                    log.high_watermark() < end_offset
                        && epoch_of_last_record(log) != Some(update.leader_epoch)
                };
                if is_below_leader_start && has_unchecked_tail() {
                    log.truncate_fully_and_start_at(end_offset, None)?;
                }
                if let Some(replacement) = &mut following.replacement {
                    replacement.on_records(records);
                }
                let appended = self.append_as_follower(log, records, update.leader_epoch);
                // On a full disk the log start offset still has to follow: that is what frees space.
                let has_risen = follow_offsets(log, high_watermark, log_start_offset)?;
                if has_risen {
                    self.waiters.on_high_watermark(self.log.load().high_watermark());
                }
                // The leader has no committed record left, and this log's own have expired. Emptying it makes
                // room for the few records that keep the leader from deleting its segment. A new leader may
                // know a lower high watermark, and this replica may be in the ELR, so it keeps its own.
                if high_watermark <= log_start_offset
                    && log.holds_full_disk_in_vain()
                    && !self.state().isr().contains(&self.context.node_id)
                {
                    log.truncate_fully_and_start_at(log.high_watermark(), None)?;
                }
                return Ok(appended?);
            }
            LogChange::Start if has_tail_without_epoch(log) => {
                self.truncate(following, log, log.high_watermark())?;
            }
            LogChange::Start => return Ok(()),
            LogChange::Diverged(diverging) => {
                let offset = diverging.truncation_offset(log.end_offset_for_epoch(diverging.epoch));
                self.truncate(following, log, offset)?;
            }
            LogChange::OutOfRange {
                leader_start,
                leader_end,
            } => {
                // No leader has had an epoch above the present one. Only damage gives a batch such an epoch.
                let of_real_epochs = log.end_offset_for_epoch(update.leader_epoch);
                let kept_end = of_real_epochs.map_or(leader_end, |(_, end)| end.min(leader_end));
                if kept_end < end_offset {
                    self.truncate(following, log, kept_end)?;
                } else if leader_start > end_offset && !self.asks_to_skip_tiered() {
                    log.truncate_fully_and_start_at(leader_start, None)?;
                    self.fruitless_joins.store(0, Ordering::Relaxed);
                }
            }
        }
        // Only a truncation or a new start gets here. If it has not moved the log end, the same fetch would
        // get the same response, so the fetcher must back off.
        if log.log_end_offset() == end_offset {
            return Err(self.out_of_range(end_offset));
        }
        self.waiters.on_state_change();
        Ok(())
    }

    fn truncate(&self, following: &mut Following, log: &UnifiedLog, offset: i64) -> Result<(), LogError> {
        // A leader acknowledges by offsets, which other records would get after a truncation.
        assert!(!self.is_leader(), "a leader never truncates its log");
        // While there is a replacement, that is `log`. Nothing needs to be kept of it, because the old log
        // has all its records.
        if following.replacement.is_some() {
            return log.truncate_to(offset).map(drop);
        }
        let (high_watermark, end_offset) = (log.high_watermark(), log.log_end_offset());
        // If any of the records from `first` on may be committed, they are kept in a folder of their own.
        let first = offset.max(log.log_start_offset());
        let possibly_committed_end = high_watermark
            .max(following.possibly_committed_end)
            .min(end_offset);
        // A leader whose epochs are damaged denies the very records that it has sent, again and again. They
        // are set aside once. After that, the error makes the fetcher pause.
        let leader_epoch = self.leader_epoch();
        let denies_own_records = following.matched_epoch == Some(leader_epoch);
        let is_repeat = following
            .denied
            .is_some_and(|(epoch, from)| epoch == leader_epoch && from <= first);
        if is_repeat {
            log.truncate_to(offset)?;
            return Err(corrupt(
                "the leader's epochs contradict the records that it has sent",
            ));
        }
        if first < possibly_committed_end {
            let folder = log.truncate_and_set_aside(offset)?;
            following.denied = denies_own_records.then_some((leader_epoch, first));
            self.context.logs.note_stray(&folder);
            let verdict = match first < high_watermark {
                true => "which include committed records",
                false => {
                    "and after a restart or an unclean election it is unknown whether they were committed"
                }
            };
            error!(
                partition = %self.topic_partition(),
                "the leader lacks offsets {first} to {}, {verdict}. They were set aside in {}, where \
                 kavka dump-log can read them",
                end_offset - 1,
                folder.display()
            );
        } else {
            log.truncate_to(offset)?;
        }
        following.possibly_committed_end = following.possibly_committed_end.min(offset);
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
        let appended = append_replicated(log, records, leader_epoch);
        if let Err(error) = &appended {
            self.on_append_failure(error);
        }
        let bytes = appended?;
        if bytes == 0 {
            return Err(corrupt("the leader sent a batch of a newer epoch than its own"));
        }
        self.record_fetched_bytes(bytes);
        self.sync_while_moving(log, bytes);
        Ok(())
    }

    fn record_fetched_bytes(&self, bytes: usize) {
        self.context
            .counters
            .traffic
            .own()
            .replication_bytes_in
            .add(bytes);
        if self.is_throttled_as_follower.load(Ordering::Relaxed) {
            self.context
                .follower_throttle
                .lock()
                .record(self.context.now_ms(), bytes);
        }
    }
}

/// False if the update answers a fetch from a position that is no longer the end of `log`.
fn is_for_present_end(update: &LogUpdate, log: &UnifiedLog) -> bool {
    // Only `LogChange::Start` has no offset, because it answers no fetch.
    let Some(fetch_offset) = update.fetch_offset else {
        return true;
    };
    // Another fetcher may have truncated the log already, and filled it up to the same offset again.
    let is_stale_truncation = !matches!(update.change, LogChange::Append { .. })
        && update.last_fetched_epoch != epoch_of_last_record(log);
    fetch_offset == log.log_end_offset() && !is_stale_truncation
}

/// Old message formats have no epochs to find a divergence by, so only committed records are safe.
fn has_tail_without_epoch(log: &UnifiedLog) -> bool {
    log.high_watermark() < log.log_end_offset() && epoch_of_last_record(log).is_none()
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
